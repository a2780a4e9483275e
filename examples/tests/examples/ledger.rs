//! The example `ledger` enters each record once, whatever happens to its processes and its database.

use super::{STORE, interrupt, start};
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{Postgres, PostgresServer},
    process::{Process, Signal},
    steps::PATIENCE,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::time::Duration;
use tempfile::{TempDir, tempdir};
use tokio::time::sleep;

/// Counts the entries that are doubled, follow a gap or a higher token, or have the wrong amount, and the wrong offsets.
const WRONG: &str = "SELECT count(*) FILTER (WHERE is_wrong) FROM (
      SELECT position + 1 <> row_number() OVER shard OR fence < lag(fence) OVER shard
        OR cents <> 100 * shard + position % 100 AS is_wrong
      FROM ledger_example.entry WINDOW shard AS (PARTITION BY shard ORDER BY id)
    UNION ALL
      SELECT p.position <> (SELECT (count(*) - 1)::text FROM ledger_example.entry WHERE 'payments:' || shard = p.source)
      FROM leasehold.progress p
    ) checks";

/// Most faults then meet a commit that is under way.
const SLOW_COMMITS: &str = "
    CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.3); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON ledger_example.entry INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()";

async fn join(database: &str, flags: &[&str], dir: &TempDir) -> Process {
    let mut replica = start("ledger", &[&["--store", STORE, "--database", database], flags].concat(), dir);
    replica.line("joined", PATIENCE).await;
    replica
}

/// Waits for a new entry of each shard, and checks all rows.
async fn assert_progress(server: &PostgresServer, shards: u32) {
    let mut session = server.session();
    let last = session.sql("SELECT last_value FROM ledger_example.entry_id_seq").await;
    let writing = format!("SELECT count(DISTINCT shard) FROM ledger_example.entry WHERE id > {last}");
    server.until(&writing, &shards.to_string()).await;
    assert_eq!(session.sql(WRONG).await, "0", "wrong rows");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_second_run_goes_on_from_the_offsets() {
    let server = Postgres::new().start().await.unwrap();
    let dir = tempdir().unwrap();
    for _ in 0..2 {
        let replica = join(&server.url(), &["--ttl=180s", "--shards=2", "--interval=20ms"], &dir).await;
        assert_progress(&server, 2).await;
        interrupt(replica).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn extended_chaos_loses_and_doubles_no_record() {
    const FLAGS: &[&str] = &["--ttl=5s", "--shards=8", "--interval=20ms"];
    let seed = std::env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let mut server = Postgres::new().start().await.unwrap();
    let dir = tempdir().unwrap();
    let mut replicas = Vec::new();
    for _ in 0..3 {
        let proxy = Proxy::start(server.addr()).await.unwrap();
        replicas.push((join(&server.url_at(proxy.addr()), FLAGS, &dir).await, proxy));
    }
    server.session().sql(SLOW_COMMITS).await;

    for fault in ["cut", "stop", "pause", "delay", "kill", "crash of the database"].repeat(6) {
        assert_progress(&server, 8).await;
        let (replica, proxy) = &mut replicas[random.random_range(0..3)];
        let duration = Duration::from_millis(random.random_range(500..10_000));
        println!("{fault}, {duration:?}");
        assert!(replica.is_running(), "{}", replica.report());
        match fault {
            "cut" => proxy.reset(),
            "stop" | "kill" => {
                replica.signal(if fault == "stop" { Signal::TERM } else { Signal::KILL });
                replica.exit(PATIENCE).await;
                *replica = join(&server.url_at(proxy.addr()), FLAGS, &dir).await;
            }
            "pause" => {
                replica.pause();
                sleep(duration).await;
                replica.resume();
            }
            "delay" => {
                proxy.hold(Direction::Up);
                sleep(duration).await;
                proxy.heal();
            }
            _ => {
                server.kill().await;
                server.restart().await.unwrap();
            }
        }
    }
    assert_progress(&server, 8).await;
    println!(
        "entries|terms: {}",
        server.sql("SELECT count(*), count(DISTINCT (shard, fence)) FROM ledger_example.entry")
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn extended_outage_of_two_minutes_ends_no_term_of_64_shards() {
    const FLAGS: &[&str] = &["--ttl=60s", "--shards=64", "--interval=1s"];
    let mut server = Postgres::new().start().await.unwrap();
    let dir = tempdir().unwrap();
    let first = join(&server.url(), FLAGS, &dir).await;
    assert_progress(&server, 64).await;
    let mut second = join(&server.url(), FLAGS, &dir).await;
    let terms = |replica: &Process| replica.stdout().text().matches("starts under fence").count();
    while terms(&second) < 32 {
        second.line("starts under fence", PATIENCE).await;
    }
    assert_progress(&server, 64).await;

    server.stop().await;
    sleep(Duration::from_secs(120)).await;
    server.restart().await.unwrap();
    assert_progress(&server, 64).await;
    // A replica that recovers first must not take shards afterwards, either.
    for _ in 0..10 {
        assert_progress(&server, 64).await;
    }

    assert_eq!([terms(&first), terms(&second)], [64, 32]);
    for replica in [first, second] {
        let log = replica.stderr().text();
        assert!(
            log.lines().any(|line| line.contains("WARN") && line.contains("Connection refused")),
            "{log}"
        );
        assert!(!log.contains("quarantine"), "{log}");
    }
}
