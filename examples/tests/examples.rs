//! Each example, run as its first lines say, in an empty folder.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

use leasehold_testkit::{
    collector::Collector,
    process::{Process, Signal},
};
use std::{process::Command, time::Duration};
use tempfile::{TempDir, tempdir};

const PATIENCE: Duration = Duration::from_secs(60);

fn start(name: &str, args: &[&str], dir: &TempDir) -> Process {
    // This test is target/PROFILE/deps/NAME.
    let this = std::env::current_exe().unwrap();
    let program = this.ancestors().nth(2).unwrap().join("examples").join(name);
    Process::spawn(Command::new(program).args(args).current_dir(dir)).unwrap()
}

/// Waits for a successful end, and returns the output up to the shutdown of the node.
async fn finish(mut example: Process) -> String {
    example.line("stopped: Clean", PATIENCE).await;
    assert!(example.exit(PATIENCE).await.success(), "{:?}", example.printed());
    example.printed().0
}

async fn interrupt(example: Process) -> String {
    example.signal(Signal::INT);
    finish(example).await
}

/// The last word of each line that contains `text`.
fn values<'a>(output: &'a str, text: &str) -> Vec<&'a str> {
    output.lines().filter(|line| line.contains(text)).filter_map(|line| line.rsplit(' ').next()).collect()
}

fn numbers(output: &str, text: &str) -> Vec<u64> {
    values(output, text).iter().map(|value| value.parse().unwrap()).collect()
}

/// The outputs of a leader that is interrupted and of its successor, both of which have printed `work`.
async fn succession(name: &str, work: &str) -> (String, String) {
    let dir = tempdir().unwrap();
    let mut first = start(name, &[], &dir);
    first.line(work, PATIENCE).await;
    let mut second = start(name, &[], &dir);
    first.line(work, PATIENCE).await;
    let first = interrupt(first).await;
    second.line(work, PATIENCE).await;
    (first, interrupt(second).await)
}

#[tokio::test]
async fn the_second_holder_of_a_lease_starts_after_the_release() {
    let dir = tempdir().unwrap();
    let mut first = start("lease", &[], &dir);
    first.line("sending", PATIENCE).await;
    let second = finish(start("lease", &[], &dir)).await;
    assert_eq!(values(&second, "previous term"), ["released"]);
    assert!(numbers(&finish(first).await, "sending")[2] < numbers(&second, "sending")[0]);
}

#[tokio::test]
async fn the_actor_of_an_election_moves_to_the_other_replica() {
    let (first, second) = succession("election", "indexing").await;
    assert!(numbers(&first, "indexing").last() < numbers(&second, "indexing").first(), "{first}{second}");
}

#[tokio::test]
async fn a_handoff_neither_skips_nor_repeats_an_offset() {
    let (first, second) = succession("handoff", "delivering").await;
    let offsets = numbers(&(first + &second), "delivering");
    assert_eq!(offsets, (0..).take(offsets.len()).collect::<Vec<u64>>());
}

#[tokio::test]
async fn another_replica_continues_a_schedule_with_a_later_slot() {
    let dir = tempdir().unwrap();
    let mut output = String::new();
    for _ in 0..2 {
        let mut replica = start("schedule", &[], &dir);
        replica.line("importing", PATIENCE).await;
        output += &interrupt(replica).await;
    }
    assert!(values(&output, "importing").is_sorted_by(|a, b| a < b), "{output}");
}

#[tokio::test]
async fn a_late_write_leaves_the_price_of_the_last_holder() {
    let dir = tempdir().unwrap();
    finish(start("fenced_write", &[], &dir)).await;
    let db = rusqlite::Connection::open(dir.path().join("prices.db")).unwrap();
    assert_eq!(db.query_row("SELECT cents FROM price", [], |row| row.get(0)), Ok(350));
}

#[tokio::test]
async fn a_handoff_is_printed_and_exported_as_one_trace() {
    let dir = tempdir().unwrap();
    let printed = finish(start("telemetry", &[], &dir)).await;
    assert!(printed.contains("b leads") && printed.contains("handoff.commit"), "{printed}");

    let collector = Collector::start().unwrap();
    finish(start("telemetry", &[&collector.url()], &dir)).await;
    let spans = collector.spans();
    let root = spans.iter().find(|span| span.name == "roll out").unwrap();
    for step in ["handoff.commit", "handoff.assume", "lease.acquire"] {
        assert!(spans.iter().any(|span| span.name == step && span.trace == root.trace), "{step}: {spans:?}");
    }
}

#[tokio::test]
async fn each_shard_continues_at_its_next_event_on_another_replica() {
    let dir = tempdir().unwrap();
    let mut first = start("sharded_fanout", &[], &dir);
    for _ in 0..4 {
        first.line("event 0", PATIENCE).await;
    }
    let mut second = start("sharded_fanout", &[], &dir);
    second.line("event", PATIENCE).await;
    let output = interrupt(first).await + "\n" + &interrupt(second).await;
    for shard in 0..4 {
        let mut events = numbers(&output, &format!("shard {shard},"));
        events.sort_unstable();
        assert!(events.iter().copied().eq(0..events.len().max(1) as u64), "{output}");
    }
}
