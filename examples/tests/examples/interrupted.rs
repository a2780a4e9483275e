//! The examples with a server, when a process is paused or cut off in the middle of a write.

use super::{finish, start};
use leasehold::ReplicaId;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{Postgres, PostgresServer, Session},
    process::Process,
    redis::Redis,
    steps::{PATIENCE, eventually},
};
use tempfile::{TempDir, tempdir};

const RESULTS: &str = "SELECT count(*), count(DISTINCT job) FROM job_queue_example.result";
const INVOICES: &str = "SELECT count(*), count(DISTINCT customer) FROM invoices_example.invoice";

/// An example's process that waits at the end of its first insert, until the test lets it go on.
struct Halted {
    process: Process,
    lock: Session,
}

impl Halted {
    async fn start(server: &PostgresServer, table: &str, start: impl FnOnce() -> Process) -> Self {
        let mut lock = server.session();
        lock.sql(&format!(
            "CREATE FUNCTION halt() RETURNS trigger LANGUAGE plpgsql
                 AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
             CREATE TRIGGER halt AFTER INSERT ON {table} EXECUTE FUNCTION halt();
             SELECT pg_advisory_lock(1)"
        ))
        .await;
        let process = start();
        server.until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", "1").await;
        Self { process, lock }
    }

    /// Leaves the process paused, and its transaction open.
    async fn pause(self) -> Process {
        self.process.pause();
        self.lock.close().await;
        self.process
    }

    async fn cut(self, server: &PostgresServer) -> Process {
        assert!(server.terminate_clients() > 0);
        self.lock.close().await;
        self.process
    }
}

async fn force_release(url: &str, lease: &str) {
    let store = leasehold::connect(url).await.unwrap();
    let _ = store.force_release(&lease.try_into().unwrap(), &ReplicaId::generate(), "paused").await;
}

async fn succeed(mut process: Process) {
    assert!(process.exit(PATIENCE).await.success(), "{}", process.report());
}

fn worker(server: &PostgresServer, jobs: &str, ttl: &str, dir: &TempDir) -> Process {
    start("job_queue", &["--workers=1", "--jobs", jobs, "--ttl", ttl, "--store", &server.url()], dir)
}

/// Starts a queue of five jobs, whose results have a key.
async fn halted_worker(ttl: &str) -> (PostgresServer, TempDir, Halted) {
    let (server, dir) = (Postgres::new().start().await.unwrap(), tempdir().unwrap());
    succeed(worker(&server, "0", "180s", &dir)).await;
    server.sql("ALTER TABLE job_queue_example.result ADD PRIMARY KEY (job)");
    let halted = Halted::start(&server, "job_queue_example.result", || worker(&server, "5", ttl, &dir)).await;
    (server, dir, halted)
}

fn expire_claims(server: &PostgresServer) {
    server.sql(
        "UPDATE job_queue_example.job SET claimed_until = now() WHERE id IN (
             SELECT id FROM job_queue_example.job WHERE claimed_until IS NOT NULL FOR UPDATE SKIP LOCKED)",
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_paused_worker_keeps_only_its_own_job() {
    let (server, dir, halted) = halted_worker("180s").await;
    let paused = halted.pause().await;
    expire_claims(&server);
    let other = worker(&server, "0", "180s", &dir);
    server.until(RESULTS, "4|4").await;
    paused.resume();
    tokio::join!(succeed(paused), succeed(other));
    assert_eq!(server.sql(RESULTS), "5|5");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_paused_worker_loses_its_job_after_the_ttl() {
    let (server, dir, halted) = halted_worker("3s").await;
    let paused = halted.pause().await;
    succeed(worker(&server, "0", "180s", &dir)).await;
    paused.resume();
    succeed(paused).await;
    assert_eq!(server.sql(RESULTS), "5|5");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_goes_on_after_its_connection_was_cut() {
    let (server, _dir, halted) = halted_worker("3s").await;
    succeed(halted.cut(&server).await).await;
    assert_eq!(server.sql(RESULTS), "5|5");
}

fn billing(server: &PostgresServer, customers: &str, dir: &TempDir) -> Process {
    start("invoices", &["--ttl=180s", "--customers", customers, "--store", &server.url()], dir)
}

async fn halted_billing() -> (PostgresServer, TempDir, Halted) {
    let (server, dir) = (Postgres::new().start().await.unwrap(), tempdir().unwrap());
    finish(billing(&server, "0", &dir)).await;
    let halted = Halted::start(&server, "invoices_example.invoice", || billing(&server, "5", &dir)).await;
    (server, dir, halted)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_billing_that_was_paused_in_a_transaction_adds_nothing_to_its_successors() {
    let (server, dir, halted) = halted_billing().await;
    let mut paused = halted.pause().await;
    force_release(&server.url(), "invoice-run").await;
    finish(billing(&server, "5", &dir)).await;
    paused.resume();
    assert!(!paused.exit(PATIENCE).await.success(), "{}", paused.report());
    assert_eq!(server.sql(INVOICES), "5|5", "I34");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_next_billing_completes_one_that_was_cut_off() {
    let (server, dir, halted) = halted_billing().await;
    let mut cut = halted.cut(&server).await;
    assert!(!cut.exit(PATIENCE).await.success(), "{}", cut.report());
    force_release(&server.url(), "invoice-run").await;
    finish(billing(&server, "5", &dir)).await;
    assert_eq!(server.sql(INVOICES), "5|5");
}

/// The token and the version of each value that a replica of `shared_cache` has read.
fn readings(replica: &Process) -> Vec<(u64, u64)> {
    let reading = |line: &String| {
        let (version, token) = line.strip_prefix("read version ")?.split_once(" of fence token ")?;
        Some((token.parse().unwrap(), version.parse().unwrap()))
    };
    replica.stdout().all().iter().filter_map(reading).collect()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_delayed_write_of_a_paused_leader_does_not_turn_the_cache_back() {
    let (server, dir) = (Redis::new().start().await.unwrap(), tempdir().unwrap());
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let replica = |url: &str| start("shared_cache", &["--ttl=180s", "--store", url], &dir);
    let mut old = replica(&format!("redis://{}", proxy.addr()));
    old.line("read version", PATIENCE).await;
    let new = replica(&server.url());

    // The reader and the writer each send one request, and wait.
    proxy.hold(Direction::Up);
    let sent = proxy.commands();
    eventually("the write is on its way", async || proxy.commands() >= sent + 2).await;
    old.pause();
    force_release(&server.url(), "shared-cache").await;
    let old_token = readings(&old)[0].0;
    let has_read_successor = |replica| readings(replica).iter().any(|(token, _)| *token > old_token);
    eventually("the successor writes", async || has_read_successor(&new)).await;

    // From now on, only the late write could change the cache.
    new.pause();
    proxy.heal();
    old.resume();
    eventually("the former leader reads again", async || has_read_successor(&old)).await;
    let count = readings(&old).len();
    eventually("it reads after its write", async || readings(&old).len() > count).await;
    assert!(readings(&old).is_sorted(), "{}", old.report());
}
