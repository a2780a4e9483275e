//! A test can read, signal and pause processes, and they end with it.
#![cfg(unix)]

use leasehold_core::{LeaseState, LeaseStore, ManualClock, MemoryStore, Renew, Scope};
use leasehold_testkit::{
    process::{Process, Signal, is_role},
    steps::{PATIENCE, blocking_eventually, eventually, expire, renew, until, win, within},
};
use std::{
    io::{BufRead, Write},
    os::unix::process::ExitStatusExt,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

fn sh(script: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]);
    command
}

fn is_alive(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !stat.is_empty() && !stat.contains(") Z ")
}

async fn until_gone(pid: u32) {
    eventually(&format!("process {pid} is gone"), async || !is_alive(pid)).await;
}

/// A script whose input and output are pipes.
fn piped(script: &str) -> Process {
    Process::spawn_as_given(sh(script).stdin(Stdio::piped()).stdout(Stdio::piped())).unwrap()
}

#[test]
fn a_piped_input_takes_lines_until_it_is_closed_and_no_runtime_is_needed() {
    let mut child = piped("cat");
    let mut output = child.stdout();
    child.write_line("one").unwrap();
    child.write_line("two").unwrap();
    assert_eq!(output.blocking_find(PATIENCE, |line| line != "one").as_deref(), Some("two"));
    // The program lives, so these end by their time limit.
    assert_eq!(output.blocking_find(Duration::from_millis(10), |_| true), None);
    assert_eq!(output.blocking_to_end(Duration::from_millis(10)), None);

    child.close_input();
    assert!(child.write_line("three").is_err());
    assert!(child.blocking_exit(PATIENCE).success());
    assert_eq!(output.blocking_to_end(PATIENCE).as_deref(), Some("one\ntwo\n"));
    assert_eq!(output.blocking_find(Duration::from_hours(1), |_| true), None, "the output has ended");
    assert_eq!(child.stderr().blocking_to_end(PATIENCE).as_deref(), Some(""), "it is no pipe");
}

#[tokio::test]
async fn each_reader_has_its_own_position_and_outlives_the_process() {
    let mut child = Process::spawn(&mut sh("echo one; echo two; echo three")).unwrap();
    child.line("three", PATIENCE).await;
    let (mut first, mut second) = (child.stdout(), child.stdout());
    drop(child);
    assert_eq!(within(first.next_line()).await.as_deref(), Some("one"));
    let mut clone = first.clone();
    assert_eq!(first.find("three", PATIENCE).await.as_deref(), Some("three"));
    assert_eq!(within(first.next_line()).await, None);
    assert_eq!(within(clone.next_line()).await.as_deref(), Some("two"));
    assert_eq!(within(second.next_line()).await.as_deref(), Some("one"));
    assert_eq!(first.all(), ["one", "two", "three"]);
}

#[test]
fn a_last_line_without_a_line_ending_counts_when_the_output_ends() {
    let mut child = piped(r"printf 'one\r\n\377\n\nlast'; cat");
    let mut output = child.stdout();
    blocking_eventually("all is printed", || output.text().ends_with("last"));
    assert_eq!(output.all(), ["one", "\u{fffd}", ""]);
    child.close_input();
    assert_eq!(output.blocking_find(PATIENCE, |line| line == "last").as_deref(), Some("last"));
    assert_eq!(output.text(), "one\r\n\u{fffd}\n\nlast");
}

#[test]
fn all_output_is_visible_right_after_the_exit() {
    // More than a pipe holds, on both streams.
    let mut child = Process::spawn(&mut sh("seq 50000; seq 50000 >&2")).unwrap();
    assert!(child.blocking_exit(PATIENCE).success());
    assert!(child.stderr().blocking_find(Duration::ZERO, |line| line == "50000").is_some());
    assert!(child.stdout().all().into_iter().eq((1..=50_000).map(|number| number.to_string())));
}

#[tokio::test]
async fn an_expired_lease_is_lost_to_its_holder_and_its_watchers_are_notified() {
    // The clock stands still, so nothing else can end the lease.
    let store = MemoryStore::new(Arc::new(ManualClock::default()));
    let claim = win(&store, "feed").await.claim;
    let mut watch = store.watch(Scope::All).await.unwrap();
    until(&mut watch, |record| record.claim() == Some(&claim)).await;

    expire(store.driver(), "feed").await;
    until(&mut watch, |record| record.state == LeaseState::Vacant).await;
    assert!(matches!(renew(&store, &claim).await, Renew::NotHolder(_)));
    let predecessor = win(&store, "feed").await.predecessor;
    assert_eq!((predecessor.end_reason().as_str(), predecessor.fence()), ("expired", Some(claim.fence)));
}

#[tokio::test]
#[should_panic(expected = "feed is not live")]
async fn expiring_a_lease_that_nobody_holds_fails_the_test() {
    expire(MemoryStore::default().driver(), "feed").await;
}

#[tokio::test]
async fn lines_are_waited_for_and_given_once_in_their_order() {
    let mut child =
        Process::spawn(&mut sh("echo one; echo two; echo two again; echo oops >&2; exit 7")).unwrap();
    assert_eq!(child.line("two", PATIENCE).await, "two");
    assert_eq!(child.line("two", PATIENCE).await, "two again");
    assert_eq!(child.error_line("oops", PATIENCE).await, "oops");
    assert_eq!(child.exit(PATIENCE).await.code(), Some(7));
    assert_eq!(child.printed(), ("one\ntwo\ntwo again".to_owned(), "oops".to_owned()));
}

#[tokio::test]
#[should_panic(expected = "the reason is printed here")]
async fn a_line_that_never_comes_is_a_failure_with_all_that_was_printed() {
    let mut child = Process::spawn(&mut sh("echo the reason is printed here")).unwrap();
    child.line("ready", PATIENCE).await;
}

#[tokio::test]
async fn signals_reach_the_program() {
    let script =
        "trap 'echo hup' HUP; trap 'echo bye; exit 3' TERM; echo ready; while :; do sleep 0.01; done";
    let mut child = Process::spawn(&mut sh(script)).unwrap();
    child.line("ready", PATIENCE).await;
    child.signal(Signal::HUP);
    child.line("hup", PATIENCE).await;
    child.signal(Signal::TERM);
    assert_eq!(child.exit(PATIENCE).await.code(), Some(3));
    child.signal(Signal::TERM); // gone already: nobody is hit
}

/// A child in a group of its own is frozen and killed too, as a machine would freeze and take it along.
#[tokio::test]
async fn a_pause_freezes_the_whole_family_and_a_kill_ends_it() {
    let script = "i=0; set -m; (while :; do echo child $((i=i+1)); sleep 0.005; done) & echo pid $!; wait";
    let mut child = Process::spawn(&mut sh(script)).unwrap();
    let grandchild = child.line("pid ", PATIENCE).await[4..].parse().unwrap();
    child.line("child", PATIENCE).await;
    child.pause();
    // Stopped, or in the kernel on the way there.
    let frozen = |pid: u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.contains(") T ") || stat.contains(") D ")
    };
    eventually("the grandchild is frozen", async || frozen(grandchild)).await;
    assert!(frozen(child.id()) && child.is_running());
    let printed = child.printed().0.lines().count();
    child.resume();
    child.line(&format!("child {}", printed + 5), PATIENCE).await;
    child.kill();
    assert_eq!(child.exit(PATIENCE).await.signal(), Some(9));
    until_gone(grandchild).await;
}

#[tokio::test]
async fn a_dropped_process_is_gone_with_all_that_it_started() {
    let mut child = Process::spawn(&mut sh("sleep 1000 & echo pid $!; wait")).unwrap();
    let grandchild: u32 = child.line("pid ", PATIENCE).await[4..].parse().unwrap();
    let id = child.id();
    child.pause(); // a frozen one too
    drop(child);
    assert!(!is_alive(id));
    until_gone(grandchild).await;
}

/// No destructor runs when the test process itself is killed.
#[tokio::test]
async fn a_process_does_not_outlive_a_killed_test_process() {
    let mut parent = Process::spawn(&mut Process::role("process::role_of_a_parent")).unwrap();
    let line = parent.line("started ", PATIENCE).await;
    let family: Vec<u32> = line.split(' ').skip(1).map(|id| id.parse().unwrap()).collect();
    assert!(family.len() == 2 && family.iter().all(|id| is_alive(*id)));
    // The parent alone, as an out-of-memory kill would: the grandchild is in a group of its own.
    parent.signal(Signal::KILL);
    assert_eq!(parent.exit(PATIENCE).await.signal(), Some(9));
    for id in family {
        until_gone(id).await;
    }
}

#[tokio::test]
#[ignore = "a role that another test runs as a process"]
async fn role_of_a_parent() {
    if !is_role("process::role_of_a_parent") {
        return;
    }
    // One that it started is in a group of its own, and frozen, as a server's child can be.
    let script = "set -m; sleep 1000 & child=$!; set +m; kill -s STOP $child; echo $child; sleep 1000";
    let mut child = Process::spawn(&mut sh(script)).unwrap();
    println!("started {} {}", child.id(), child.line("", PATIENCE).await);
    std::io::stdout().flush().unwrap();
    // Until it is killed.
    for _ in std::io::stdin().lock().lines() {}
    std::future::pending::<()>().await;
}
