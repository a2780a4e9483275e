//! What the tests share.

use deadpool_postgres::{Manager, Object, Pool};
use leasehold_fence::{
    Fence, FencedError, Mark,
    postgres::{self, Identifier, grants_sql, marks_sql},
};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
pub(crate) use leasehold_testkit::steps::within;
use std::net::SocketAddr;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};
use tokio_postgres::{Client, NoTls};

pub(crate) async fn server() -> PostgresServer {
    Postgres::new().start().await.expect("a server")
}

/// Empties a shared server, and gives it the marks.
pub(crate) fn with_marks(server: &PostgresServer) -> &PostgresServer {
    let marks = marks_sql(&Identifier::new("leasehold").expect("a name"));
    server.reset().sql(&format!("CREATE SCHEMA leasehold; {marks}"));
    server
}

pub(crate) async fn client(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.expect("the server is up");
    // Its end is the client's to notice.
    tokio::spawn(async move { drop(connection.await) });
    client
}

/// Empties a shared server. The role `keeper`, which is no superuser, owns the marks. The roles `app` and `other` have the documented
/// rights.
pub(crate) fn with_roles(server: &PostgresServer) -> &PostgresServer {
    let schema = Identifier::new("leasehold").expect("a name");
    let (marks, app, other) = (marks_sql(&schema), grants_sql(&schema, "app"), grants_sql(&schema, "other"));
    server.reset().sql(&format!(
        "CREATE ROLE keeper LOGIN; CREATE ROLE app LOGIN; CREATE ROLE other LOGIN;
         CREATE TABLE invoice (fence bigint); GRANT ALL ON invoice TO PUBLIC;
         CREATE SCHEMA leasehold AUTHORIZATION keeper; SET ROLE keeper; {marks}; {app}; {other}"
    ));
    server
}

pub(crate) fn url_of(server: &PostgresServer, role: &str) -> String {
    format!("postgres://{role}@{}/postgres?sslmode=disable&application_name=billing", server.addr())
}

/// The same address, for sessions that give up a wait soon.
pub(crate) fn impatient(url: &str) -> String {
    format!("{url}&options=-c%20lock_timeout%3D300ms")
}

pub(crate) fn deadpool(url: &str, size: u8) -> postgres::Database<Object> {
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(size.into());
    let db = postgres::Database::new(pool.build().unwrap(), async |pool| pool.get().await, |c| c);
    db.discard_with(|connection| drop(Object::take(connection)))
}

/// Forwards each new connection to the current target, like the address of a managed database.
pub(crate) struct Endpoint {
    pub(crate) addr: SocketAddr,
    target: watch::Sender<SocketAddr>,
}

impl Endpoint {
    pub(crate) async fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (target, current) = watch::channel(target);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let target = *current.borrow();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(target).await?;
                    client.set_nodelay(true)?;
                    server.set_nodelay(true)?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Self { addr, target }
    }

    pub(crate) fn point_at(&self, target: SocketAddr) {
        self.target.send_replace(target);
    }
}

/// The clients that the adapters are for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Adapter {
    Tokio,
    #[cfg(feature = "sqlx")]
    Sqlx,
}

pub(crate) const ADAPTERS: &[Adapter] = &[
    Adapter::Tokio,
    #[cfg(feature = "sqlx")]
    Adapter::Sqlx,
];

#[cfg(feature = "sqlx")]
pub(crate) fn database(url: &str) -> leasehold_fence::sqlx::Database {
    // Of one connection, so that each call finds what the one before has left.
    let pool = sqlx::postgres::PgPoolOptions::new().max_connections(1).connect_lazy(url);
    leasehold_fence::sqlx::Database::new(pool.expect("an address"))
}

impl Adapter {
    /// A fenced write on a new connection. It runs `meanwhile`, and then inserts its fence.
    pub(crate) async fn write(
        self,
        url: &str,
        mark: &Mark,
        fence: Fence,
        meanwhile: impl Future,
    ) -> Result<(), FencedError> {
        let insert = format!("INSERT INTO invoice (fence) VALUES ({})", fence.get());
        match self {
            Self::Tokio => {
                postgres::write(&mut client(url).await, mark, fence, async |tx| {
                    meanwhile.await;
                    tx.batch_execute(&insert).await
                })
                .await
            }
            #[cfg(feature = "sqlx")]
            Self::Sqlx => {
                database(url)
                    .write(mark, fence, async |tx| {
                        meanwhile.await;
                        sqlx::Executor::execute(tx, sqlx::AssertSqlSafe(insert)).await.map(drop)
                    })
                    .await
            }
        }
    }
}
