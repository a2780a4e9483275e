//! Copies a partitioned feed into PostgreSQL, each record once. Each shard has a supervision tree, which commits a record together
//! with its offset. Start it in several terminals, and then kill or pause processes, or restart the database.
//!
//! `cargo run --example ledger -- --database postgres://postgres@localhost/postgres`
//!
//! Its tables stay in the schema `ledger_example`; drop that to start again. The marks are in the schema `leasehold`.
//! Also needs the feature `postgres` of `leasehold-fence`, and `deadpool-postgres`, `tokio-postgres`, `clap`, `humantime` and
//! `tracing-subscriber`.

use clap::Parser;
use deadpool_postgres::{Manager, Object, Pool};
use leasehold::{BoxError, Node, Term, Tree, shutdown};
use leasehold_fence::postgres::{self, Database, Opened};
use ractor::{Actor, ActorRef};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Config, NoTls};

/// No constraint keeps a record from being entered twice here, so that you can see the fence do it.
const TABLES: &str = "
    SELECT pg_advisory_xact_lock(hashtext('ledger_example'));
    CREATE SCHEMA IF NOT EXISTS leasehold;
    CREATE SCHEMA IF NOT EXISTS ledger_example;
    CREATE TABLE IF NOT EXISTS ledger_example.entry (id bigserial, shard bigint, position bigint, cents bigint, fence bigint);
    CREATE TABLE IF NOT EXISTS ledger_example.progress (shard bigint PRIMARY KEY, next bigint NOT NULL)";
const READ_OFFSET: &str = "SELECT coalesce(max(next), 0) FROM ledger_example.progress WHERE shard = $1";
const ADD_ENTRY: &str = "INSERT INTO ledger_example.entry VALUES (DEFAULT, $1, $2, $3, $4)";
const SAVE_OFFSET: &str =
    "INSERT INTO ledger_example.progress VALUES ($1, $2) ON CONFLICT (shard) DO UPDATE SET next = $2";

/// A statement on a silent connection would never return. A transaction may be dropped at any point.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Parser)]
struct Args {
    /// The store of the leases
    #[arg(long, value_name = "URL", default_value = "sqlite:leases.db")]
    store: String,
    /// The database of the ledger
    #[arg(long, value_name = "URL", default_value = "postgres://postgres@localhost/postgres")]
    database: String,
    /// How many partitions the feed has
    #[arg(long, default_value_t = 8)]
    shards: u32,
    /// The time between two records of a partition
    #[arg(long, default_value = "500ms", value_parser = humantime::parse_duration)]
    interval: Duration,
    /// How long the others wait after a crash
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    ttl: Duration,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr).init();
    let db = connect(&args.database).await?;
    let node = Node::connect(&args.store).await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(20));

    let group = node.shards("ledger", args.shards).ttl(args.ttl).lead_tree(move |shard, term| {
        Tree::new(Root, Copier { shard: shard.into(), term, db: db.clone(), interval: args.interval })
    });
    let _group = group.await?;
    println!("joined as {}", node.replica());
    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

async fn connect(url: &str) -> Result<Database<Object>, BoxError> {
    let mut config: Config = url.parse()?;
    config.connect_timeout(Duration::from_secs(5));
    let pool = Pool::builder(Manager::new(config, NoTls)).max_size(8).build()?;

    // In production, a migration and `leasehold doctor --migrate` do this.
    let mut client = pool.get().await?;
    client.batch_execute(TABLES).await?;
    postgres::install_marks(&mut client, &"leasehold".try_into()?).await?;

    let db = Database::new(pool, async |pool| pool.get().await, |connection| connection);
    Ok(db.discard_with(|connection| drop(Object::take(connection))))
}

/// The root of a shard's tree. If its child fails, the term ends.
struct Root;

impl Actor for Root {
    type Msg = ();
    type State = ();
    type Arguments = Copier;

    async fn pre_start(&self, myself: ActorRef<()>, copier: Copier) -> Result<(), BoxError> {
        Actor::spawn_linked(None, copier, (), myself.get_cell()).await?;
        Ok(())
    }

    async fn post_stop(&self, myself: ActorRef<()>, (): &mut ()) -> Result<(), BoxError> {
        myself.stop_children_and_wait(None, None).await;
        Ok(())
    }
}

/// Copies one partition.
struct Copier {
    shard: i64,
    term: Term,
    db: Database<Object>,
    interval: Duration,
}

impl Actor for Copier {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        // Opening waits out an outage, so it belongs into a handler, where it does not delay the start.
        Ok(myself.cast(())?)
    }

    async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Result<(), BoxError> {
        println!("shard {} starts under fence {}", self.shard, self.term.fence());
        let ledger = self.term.open("ledger", self.db.clone()).await?;
        // After an error, the last record may or may not be committed. The stored offset says which.
        while let Err(error) = self.copy(&ledger).await {
            eprintln!("shard {} reads its offset again: {error}", self.shard);
            if timeout(Duration::from_millis(100), self.term.quiescing()).await.is_ok() {
                break;
            }
        }
        Ok(())
    }
}

impl Copier {
    /// Copies records from the stored offset on, until the term is asked to stop.
    async fn copy(&self, ledger: &Opened<Object>) -> Result<(), BoxError> {
        let mut offset = self.read_offset(ledger).await?;
        loop {
            let cents = tokio::select! {
                cents = self.fetch(offset) => cents,
                _ = self.term.quiescing() => return Ok(()),
            };
            // The wait for a busy pool must not use up the time of the transaction.
            let tx = ledger.begin().await?;
            timeout(TRANSACTION_TIMEOUT, self.commit(tx, offset, cents)).await??;
            println!("shard {} has entered record {offset}", self.shard);
            offset += 1;
        }
    }

    async fn read_offset(&self, ledger: &Opened<Object>) -> Result<i64, BoxError> {
        let tx = ledger.begin().await?;
        Ok(timeout(TRANSACTION_TIMEOUT, tx.query_one(READ_OFFSET, &[&self.shard])).await??.get(0))
    }

    /// Stands for a feed that can be read from any offset, such as a partition of Kafka.
    async fn fetch(&self, offset: i64) -> i64 {
        sleep(self.interval).await;
        100 * self.shard + offset % 100
    }

    async fn commit(
        &self,
        tx: postgres::Transaction<Object>,
        offset: i64,
        cents: i64,
    ) -> Result<(), BoxError> {
        tx.execute(ADD_ENTRY, &[&self.shard, &offset, &cents, &i64::from(self.term.fence())]).await?;
        tx.execute(SAVE_OFFSET, &[&self.shard, &(offset + 1)]).await?;
        Ok(tx.commit().await?)
    }
}
