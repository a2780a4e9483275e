//! A rolling upgrade and its rollback: the program of the last release and this one work on the same store.

use crate::launch::{JOB, Running, Store, eventually, leasehold, output, program, with_env_of};
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use rustix::process::Signal;
use serde_json::Value;
use std::{collections::BTreeSet, fs, process::Command};
use tokio::runtime::Runtime;

/// Prints its token, its predecessor and the note that it got, and leaves a note when it is asked to end.
const LEADS: &str = r#"trap 'echo "from $LEASEHOLD_REPLICA" >"$LEASEHOLD_NOTE_OUT"; exit 0' TERM
    echo $LEASEHOLD_FENCE $LEASEHOLD_PREDECESSOR $(cat "${LEASEHOLD_NOTE_IN-/dev/null}")
    while :; do sleep 0.05; done"#;

struct Host<'a> {
    name: &'static str,
    program: String,
    url: &'a str,
}

impl Host<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = program(&self.program);
        with_env_of(&mut command, &leasehold());
        command.env("LEASEHOLD_STORE", self.url).args(line.split(' '));
        command
    }

    #[track_caller]
    fn exits(&self, status: i32, line: &str) -> String {
        let (code, out, err) = output(&mut self.command(line));
        assert_eq!(code, status, "{} program, `{line}`: {out}{err}", self.name);
        out
    }

    fn start(&self, line: &str, script: &str) -> Running {
        let mut command = self.command(line);
        command.args(["--ttl=60s", "--grace=20s", "--replica", self.name, "--", "sh", "-c", script]);
        Running::start(command)
    }

    fn sees_waiting(&self, other: &Self) {
        eventually("the other program is a candidate", || {
            let status: Value = serde_json::from_str(&self.exits(0, "status job --json")).unwrap();
            status["replica"] == self.name && status["candidates"][0]["replica"] == other.name
        });
    }
}

fn stop(mut running: Running) {
    running.signal(Signal::TERM);
    assert_eq!(running.code(), 0, "{}", running.stderr());
}

/// The token of the term that begins next, which must be above `before`.
#[track_caller]
fn leads(running: &Running, before: u64, inherited: &str) -> u64 {
    let line = running.line();
    let (token, rest) = line.split_once(' ').unwrap();
    let token = token.parse().unwrap();
    assert!(token > before && rest == inherited, "after token {before}, expected `{inherited}`: {line}");
    token
}

fn share_an_election(old: &Host<'_>, new: &Host<'_>) {
    let check = |token| format!("fence check books {token} --lease {JOB}");
    let on_old = old.start("elect job", LEADS);
    let first = leads(&on_old, 0, "none");
    old.exits(0, &check(first));
    new.exits(0, "doctor --migrate");
    new.exits(75, "run job --try -- true");

    let on_new = new.start("elect job", LEADS);
    old.sees_waiting(new);
    new.exits(0, "handoff job --to=new");
    let second = leads(&on_new, first, "handed-off from old");
    old.exits(75, "run job --try -- true");
    new.exits(0, &check(second));
    old.exits(77, &check(first));

    new.sees_waiting(old);
    old.exits(0, "handoff job --to=old");
    let third = leads(&on_old, second, "handed-off from new");
    old.exits(0, &check(third));
    new.exits(77, &check(second));

    // The upgrade is completed, and then rolled back: the old program opens what the new one has left.
    old.sees_waiting(new);
    stop(on_old);
    let fourth = leads(&on_new, third, "handed-off from old");
    stop(on_new);
    let on_old = old.start("elect job", LEADS);
    leads(&on_old, fourth, "released from new");
    stop(on_old);
}

fn share_a_schedule(old: &Host<'_>, new: &Host<'_>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let job = format!("echo $LEASEHOLD_SLOT $LEASEHOLD_REPLICA >>'{}'", file.path().display());
    let cron = |host: &Host<'_>| host.start("cron tick --every=1s --promise=at-most-once", &job);
    let runs = || fs::read_to_string(file.path()).unwrap();
    let two_more_runs = || {
        let before = runs().lines().count();
        eventually("two more slots are run", || runs().lines().count() >= before + 2);
    };
    let mut running = cron(old);
    two_more_runs();
    for next in [new, old] {
        let joined = cron(next);
        two_more_runs();
        stop(std::mem::replace(&mut running, joined));
        two_more_runs();
        assert!(runs().trim_end().ends_with(next.name), "{}", runs());
    }
    new.exits(0, "pause tick --reason=maintenance");
    assert!(old.exits(0, "status tick --json").contains("maintenance"));
    old.exits(0, "resume tick");
    assert!(!new.exits(0, "status tick --json").contains("maintenance"));
    two_more_runs();
    stop(running);
    let runs = runs();
    let slots: BTreeSet<_> = runs.lines().map(|run| run.split(' ').next()).collect();
    assert_eq!(slots.len(), runs.lines().count(), "a slot was run twice:\n{runs}");
}

fn upgrade_and_roll_back(url: &str) {
    let Ok(released) = std::env::var("LEASEHOLD_RELEASED") else {
        eprintln!(
            "unmet need: the last release's program; run `cargo xtask test fleet::` in a full git clone"
        );
        panic!("LEASEHOLD_RELEASED is not set");
    };
    let old = Host { name: "old", program: released, url };
    let new = Host { name: "new", program: env!("CARGO_BIN_EXE_leasehold").to_owned(), url };
    assert_ne!(old.exits(0, "--version"), new.exits(0, "--version"));
    if url.starts_with("postgres") {
        old.exits(0, "doctor --migrate");
    }
    share_an_election(&old, &new);
    share_a_schedule(&old, &new);
}

#[test]
#[ignore = "needs the program of the last release"]
fn two_releases_share_sqlite() {
    upgrade_and_roll_back(&Store::new().url());
}

#[test]
#[ignore = "needs the program of the last release"]
fn two_releases_share_redis() {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Redis::new().start()).unwrap();
    upgrade_and_roll_back(&server.url());
}

#[test]
#[ignore = "needs the program of the last release"]
fn two_releases_share_postgres() {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Postgres::new().start()).unwrap();
    upgrade_and_roll_back(&server.url());
}
