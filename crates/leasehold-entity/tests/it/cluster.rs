//! Several replicas in this process, with their leases in memory and their entities in any database.

use crate::cart::{Cart, Msg, Probe};
use leasehold::{
    MemoryStore, Node, NodeBuilder,
    shards::{Shards, ShardsBuilder},
    store::TokioClock,
};
use leasehold_entity::{Entities, EntityRef, Host, Storage};
use leasehold_service::{CallError, Network, Reason, Transport, call};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer, Session},
    steps::{TTL, eventually, until_answer},
};
use std::{
    fmt::Debug,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tempfile::TempDir;
use tokio::{sync::Semaphore, task::spawn_blocking};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const SHARDS: u32 = 2;

/// Makes a test for each database of each function that takes a [`Cluster`].
macro_rules! on_both {
    ($($(#[$mark:meta])* $case:ident),* $(,)?) => {
        mod sqlite {$(
            #[tokio::test]
            $(#[$mark])*
            async fn $case() {
                Box::pin(super::$case(super::Cluster::sqlite())).await;
            }
        )*}

        #[cfg(feature = "_all-tests")]
        mod postgres {$(
            #[tokio::test]
            $(#[$mark])*
            async fn $case() {
                Box::pin(super::$case(super::Cluster::postgres().await)).await;
            }
        )*}
    };
}
pub(crate) use on_both;

pub(crate) enum Database {
    Memory(Storage),
    Sqlite(TempDir),
    Postgres(Box<PostgresServer>),
}

pub(crate) struct Cluster {
    pub(crate) database: Database,
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) probe: Arc<Probe>,
    clock: Arc<TokioClock>,
}

pub(crate) struct Replica {
    pub(crate) node: Node,
    pub(crate) network: Network,
    pub(crate) shards: Shards,
    pub(crate) carts: Entities<Msg>,
}

impl Cluster {
    /// For a paused clock.
    pub(crate) async fn memory() -> Self {
        Self::new(Database::Memory(Storage::connect("memory:").await.unwrap()))
    }

    pub(crate) fn sqlite() -> Self {
        Self::new(Database::Sqlite(tempfile::tempdir().unwrap()))
    }

    pub(crate) async fn postgres() -> Self {
        Self::new(Database::Postgres(Box::new(Postgres::new().start().await.unwrap())))
    }

    pub(crate) fn new(database: Database) -> Self {
        let (clock, probe) =
            (Arc::new(TokioClock::new()), Probe { turns: 0.into(), gate: Semaphore::new(0) });
        Self { database, store: Arc::new(MemoryStore::new(clock.clone())), probe: Arc::new(probe), clock }
    }

    pub(crate) fn server(&self) -> &PostgresServer {
        let Database::Postgres(server) = &self.database else { panic!("not PostgreSQL") };
        server
    }

    pub(crate) fn url(&self) -> String {
        match &self.database {
            Database::Memory(_) => "memory:".into(),
            Database::Sqlite(dir) => format!("sqlite:{}/app.db", dir.path().display()),
            Database::Postgres(server) => server.url(),
        }
    }

    pub(crate) async fn storage(&self) -> Storage {
        match &self.database {
            Database::Memory(storage) => storage.clone(),
            _ => Storage::install(&self.url()).await.unwrap(),
        }
    }

    /// Runs a statement with the database's own client. `@` stands for what the names of the tables begin with.
    ///
    /// No replica on this thread goes on meanwhile, so it shows what was stored when a reply came. For that reason a wait must use
    /// [`Self::until`] or [`Self::connect`].
    pub(crate) fn sql(&self, sql: &str) -> String {
        match &self.database {
            Database::Sqlite(dir) => on_sqlite(&dir.path().join("app.db"), sql),
            _ => self.server().sql(&sql.replace('@', "leasehold_entity.")),
        }
    }

    pub(crate) fn connect(&self) -> Connection {
        match &self.database {
            Database::Sqlite(dir) => Connection::Sqlite(dir.path().join("app.db")),
            _ => Connection::Postgres(Box::new(self.server().session())),
        }
    }

    /// A number may take as long as it keeps coming closer.
    pub(crate) async fn until(&self, sql: &str, wanted: &str) {
        let mut connection = self.connect();
        until_answer(sql, wanted, async || connection.sql(sql).await).await;
        if let Connection::Postgres(session) = connection {
            session.close().await;
        }
    }

    /// The items of a cart, as its row has them.
    pub(crate) fn stored(&self, key: &str) -> Vec<String> {
        items_in(&self.sql(&state_of(key)))
    }

    pub(crate) fn builder(&self, id: &str) -> NodeBuilder {
        Node::builder(self.store.clone()).replica(id).clock(self.clock.clone())
    }

    pub(crate) async fn node(&self, id: &str) -> Node {
        self.builder(id).start().await.unwrap()
    }

    /// Returns when it leads a shard.
    pub(crate) async fn replica(&self, id: &str) -> Replica {
        self.serve(self.node(id).await, &self.storage().await, |host| host).await
    }

    pub(crate) async fn serve(
        &self,
        node: Node,
        storage: &Storage,
        set: impl FnOnce(Host<Cart>) -> Host<Cart>,
    ) -> Replica {
        let network = network(&node).await;
        let carts = Entities::new(&network, "carts", SHARDS).unwrap();
        let host = set(storage.host::<Cart>((self.probe.clone(), carts.clone())));
        let shards = host.serve(&network, group(&node, "carts", SHARDS)).await.unwrap();
        eventually("it leads a shard", async || !shards.leading().is_empty()).await;
        Replica { node, network, shards, carts }
    }
}

/// Leaves the thread to the replicas while the database works.
pub(crate) enum Connection {
    Sqlite(PathBuf),
    Postgres(Box<Session>),
}

impl Connection {
    /// As [`Cluster::sql`].
    pub(crate) async fn sql(&mut self, sql: &str) -> String {
        match self {
            Self::Sqlite(file) => {
                let file = file.clone();
                let sql = sql.to_owned();
                spawn_blocking(move || on_sqlite(&file, &sql)).await.unwrap()
            }
            Self::Postgres(session) => session.sql(&sql.replace('@', "leasehold_entity.")).await,
        }
    }

    /// As [`Cluster::stored`].
    pub(crate) async fn stored(&mut self, key: &str) -> Vec<String> {
        items_in(&self.sql(&state_of(key)).await)
    }
}

fn on_sqlite(file: &Path, sql: &str) -> String {
    let db = rusqlite::Connection::open(file).unwrap();
    db.busy_timeout(MINUTE).unwrap();
    let mut statement = db.prepare(&sql.replace('@', "leasehold_entity_")).unwrap();
    let columns = statement.column_count();
    let text = |value| match value {
        rusqlite::types::Value::Text(text) => text,
        rusqlite::types::Value::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    };
    let line = |row: &rusqlite::Row<'_>| {
        Ok((0..columns).map(|column| text(row.get(column).unwrap())).collect::<Vec<_>>().join("|"))
    };
    statement.query_map([], line).unwrap().map(Result::unwrap).collect::<Vec<_>>().join("\n")
}

fn state_of(key: &str) -> String {
    format!("SELECT state FROM @state WHERE kind = 'cart' AND key = '{key}'")
}

fn items_in(state: &str) -> Vec<String> {
    let state: serde_json::Value = serde_json::from_str(state).unwrap_or_default();
    serde_json::from_value(state["items"].clone()).unwrap_or_default()
}

pub(crate) async fn network(node: &Node) -> Network {
    Network::builder(node, Transport::in_process()).start().await.unwrap()
}

pub(crate) fn group(node: &Node, name: &str, count: u32) -> ShardsBuilder {
    node.shards(name, count).ttl(TTL).settle(Duration::ZERO)
}

impl Replica {
    /// Moves all shards to `other`.
    pub(crate) async fn drain_to(&self, other: &Self) {
        other.shards.set_weight(1);
        self.shards.set_weight(0);
        eventually("all shards have moved", async || other.shards.leading().len() == SHARDS as usize).await;
    }
}

pub(crate) async fn add(cart: &EntityRef<Msg>, item: impl Into<String>) -> Result<usize, CallError> {
    call!(cart, Msg::Add, item.into())
}

pub(crate) async fn items(cart: &EntityRef<Msg>) -> Vec<String> {
    call!(cart, Msg::Items).unwrap()
}

#[track_caller]
pub(crate) fn assert_failed<T: Debug>(result: Result<T, CallError>, cause: &str) {
    assert!(
        matches!(&result, Err(CallError::Failed(Reason::Turn(why))) if why.contains(cause)),
        "{cause}: {result:?}"
    );
}
