//! What the tests share.

use leasehold_fence::postgres::{Identifier, marks_sql};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
pub(crate) use leasehold_testkit::steps::within;
use tokio_postgres::{Client, NoTls};

pub(crate) async fn server() -> PostgresServer {
    Postgres::new().start().await.expect("a server")
}

pub(crate) async fn with_layout() -> PostgresServer {
    let server = server().await;
    server.sql(&format!(
        "CREATE SCHEMA leasehold; {}",
        marks_sql(&Identifier::new("leasehold").expect("a name"))
    ));
    server
}

pub(crate) async fn client(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.expect("the server is up");
    // Its end is the client's to notice.
    tokio::spawn(async move { drop(connection.await) });
    client
}
