//! A rolling upgrade and its rollback: the program of a release and this one work on the same store.

mod crontab;

use crate::{
    launch::{JOB, Running, Store, json_lines, leasehold, output, program, with_env_of},
    site::patient,
};
use leasehold_testkit::{postgres::Postgres, redis::Redis, steps::blocking_eventually};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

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
        command.args(["--ttl=180s", "--grace=20s", "--replica", self.name, "--", "sh", "-c", script]);
        Running::start(command)
    }

    fn sees_waiting(&self, other: &Self) {
        blocking_eventually("the other program is a candidate", || {
            let status: Value = serde_json::from_str(&self.exits(0, "status job --json")).unwrap();
            status["replica"] == self.name && status["candidates"][0]["replica"] == other.name
        });
    }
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
    let mut on_old = old.start("elect job", LEADS);
    let first = leads(&on_old, 0, "none");
    old.exits(0, &check(first));
    new.exits(0, "doctor --migrate");
    new.exits(75, "run job --try -- true");

    let mut on_new = new.start("elect job", LEADS);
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
    on_old.stop();
    let fourth = leads(&on_new, third, "handed-off from old");
    on_new.stop();
    let mut on_old = old.start("elect job", LEADS);
    leads(&on_old, fourth, "released from new");
    on_old.stop();
}

fn share_a_schedule(old: &Host<'_>, new: &Host<'_>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let job = format!("echo $LEASEHOLD_SLOT $LEASEHOLD_REPLICA >>'{}'", file.path().display());
    let cron = |host: &Host<'_>| host.start("cron tick --every=1s --promise=at-most-once", &job);
    let runs = || fs::read_to_string(file.path()).unwrap();
    let two_more_runs = || {
        let before = runs().lines().count();
        blocking_eventually("two more slots are run", || runs().lines().count() >= before + 2);
    };
    let mut running = cron(old);
    two_more_runs();
    for next in [new, old] {
        let joined = cron(next);
        two_more_runs();
        std::mem::replace(&mut running, joined).stop();
        two_more_runs();
        assert!(runs().trim_end().ends_with(next.name), "{}", runs());
    }
    new.exits(0, "pause tick --reason=maintenance");
    assert!(old.exits(0, "status tick --json").contains("maintenance"));
    old.exits(0, "resume tick");
    assert!(!new.exits(0, "status tick --json").contains("maintenance"));
    two_more_runs();
    running.stop();
    let runs = runs();
    let slots: BTreeSet<_> = runs.lines().map(|run| run.split(' ').next()).collect();
    assert_eq!(slots.len(), runs.lines().count(), "a slot was run twice:\n{runs}");
}

/// `first` creates the group. One shard moves to `second` for balance, and the other when `first` leaves.
fn share_a_group(first: &Host<'_>, second: &Host<'_>) {
    let elect = |count| format!("elect feeds-of-{} --shards={count} --settle=1ms", first.name);
    // The shard is printed in place of the predecessor.
    let script = format!("LEASEHOLD_PREDECESSOR=$LEASEHOLD_SHARD; {LEADS}");
    let mut on_first = first.start(&elect(2), &script);
    let began = |running: &Running| {
        let line = running.line();
        let (token, shard_and_note) = line.split_once(' ').unwrap();
        (shard_and_note.to_owned(), token.parse::<u64>().unwrap())
    };
    let before = BTreeMap::from([began(&on_first), began(&on_first)]);
    second.exits(64, &format!("{} -- true", elect(3)));

    let mut on_second = second.start(&elect(2), &script);
    let balanced = began(&on_second);
    on_first.stop();
    let after = BTreeMap::from([balanced, began(&on_second)]);
    for shard in ["0", "1"] {
        let with_note = format!("{shard} from {}", first.name);
        assert!(after.get(&with_note) > Some(&before[shard]), "{before:?}, then {after:?}");
    }
    on_second.stop();
}

/// Members of both programs share the lease that their shards replace. Its election leads only when both have stopped.
fn share_a_replaced_lease(first: &Host<'_>, second: &Host<'_>) {
    let name = format!("former-of-{}", first.name);
    let member = format!("elect {name} --shards=2 --settle=1ms --replacing-lease");
    let mut on_first = first.start(&member, LEADS);
    leads(&on_first, 0, "none");
    leads(&on_first, 0, "none");
    let mut on_second = second.start(&member, LEADS);
    let handed_off = format!("handed-off from {}", first.name);
    leads(&on_second, 0, &handed_off);
    on_first.stop();
    leads(&on_second, 0, &handed_off);
    first.exits(75, &format!("run {name} --try -- true"));
    on_second.stop();
    let mut single = first.start(&format!("elect {name}"), LEADS);
    leads(&single, 0, "released");
    single.stop();
}

/// `second` joins the shared term of `first`, and ends it. A writer of `first` waits for that, and keeps later sharers out.
fn share_a_term(first: &Host<'_>, second: &Host<'_>) {
    const PRINTS_TOKEN: &str = "trap 'exit 0' TERM; echo $LEASEHOLD_FENCE; while :; do sleep 0.05; done";
    let name = format!("repo-of-{}", first.name);
    let share = format!("run {name} --shared");
    let status = || json_lines(&second.exits(0, &format!("status {name} --json"))).remove(0);
    let mut on_first = first.start(&share, PRINTS_TOKEN);
    let token = on_first.line();
    let mut on_second = second.start(&share, PRINTS_TOKEN);
    on_second.expect_line(&token);
    let mut writer = first.start(&format!("run {name}"), LEADS);
    blocking_eventually("the writer waits", || status()["candidates"][0]["replica"] == first.name);
    second.exits(75, &format!("{share} --try -- true"));
    on_first.stop();
    assert_eq!(status()["shared"]["seats"], json!([second.name]), "I29");
    on_second.stop();
    leads(&writer, token.parse().unwrap(), "released");
    writer.stop();
}

/// Each holds one of two places. A waiter of `second` then gets the place of `first`.
fn share_a_semaphore(first: &Host<'_>, second: &Host<'_>) {
    let name = format!("exports-of-{}", first.name);
    let run = format!("run {name} --limit=2");
    let mut on_first = first.start(&run, LEADS);
    let token = leads(&on_first, 0, "none");
    let mut on_second = second.start(&run, LEADS);
    leads(&on_second, 0, "none");
    for host in [first, second] {
        host.exits(75, &format!("{run} --try -- true"));
    }
    let mut waiter = second.start(&run, LEADS);
    blocking_eventually("the other program waits", || {
        let status: Value = serde_json::from_str(&first.exits(0, &format!("status {name} --json"))).unwrap();
        status["waiters"][0]["replica"] == second.name
    });
    on_first.stop();
    leads(&waiter, token, &format!("released from {}", first.name));
    waiter.stop();
    on_second.stop();
}

/// The old program reads and writes a ledger with failed attempts and their output.
fn share_failures(old: &Host<'_>, new: &Host<'_>) {
    new.exits(
        2,
        "slot failing --at=2026-03-01T02:00Z --ttl=180s --attempts=2 --keep-stderr=5 -- ls /no/such",
    );
    old.exits(0, "slot failing --at=2026-03-02T02:00Z --ttl=180s -- true");
    let history = new.exits(0, "schedule history failing --json --stderr");
    let runs: Vec<Value> = history.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((runs.len(), &runs[0]["outcome"]), (2, &"done".into()), "{history}");
    assert!(runs[1]["failed_attempts"][1]["stderr"].as_str().unwrap().contains("/no/such"), "{history}");
}

/// `cargo xtask release` builds the program of the last release.
fn released_program() -> String {
    std::env::var("LEASEHOLD_RELEASED").unwrap_or_else(|_| {
        eprintln!("\nunmet need: the program of a release; run `cargo xtask release` in a full git clone");
        panic!("LEASEHOLD_RELEASED is not set");
    })
}

fn upgrade_and_roll_back(url: &str) {
    let old = Host { name: "old", program: released_program(), url };
    let new = Host { name: "new", program: env!("CARGO_BIN_EXE_leasehold").to_owned(), url };
    assert_ne!(old.exits(0, "--version"), new.exits(0, "--version"));
    if url.starts_with("postgres") {
        old.exits(0, "doctor --migrate");
    }
    share_an_election(&old, &new);
    share_a_schedule(&old, &new);
    share_failures(&old, &new);
    for (first, second) in [(&old, &new), (&new, &old)] {
        share_a_term(first, second);
        share_a_replaced_lease(first, second);
        share_a_group(first, second);
        share_a_semaphore(first, second);
    }
}

/// Lines up waiters of both programs in turn, so many that the last new ones sleep, and lets each run once.
/// `sleepers` asks the server how many processes listen for wake-ups.
fn share_a_long_queue(url: &str, sleepers: impl Fn() -> usize) {
    const WAITERS: usize = 28;
    let old = Host { name: "old", program: released_program(), url };
    let new = Host { name: "new", program: env!("CARGO_BIN_EXE_leasehold").to_owned(), url };
    if url.starts_with("postgres") {
        old.exits(0, "doctor --migrate");
    }
    let mut holder = old.start("run job", LEADS);
    let first = leads(&holder, 0, "none");

    let dir = tempfile::tempdir().unwrap();
    let job = format!(
        "cd '{}' && mkdir held && echo $LEASEHOLD_FENCE >>tokens && rmdir held",
        dir.path().display()
    );
    let mut waiters = Vec::new();
    for host in [&new, &old].into_iter().cycle().take(WAITERS) {
        waiters.push(host.start("run job", &job));
        blocking_eventually("the old program reads every entry", || {
            let status: Value = serde_json::from_str(&old.exits(0, "status job --json")).unwrap();
            status["candidates"].as_array().unwrap().len() == waiters.len()
        });
    }
    // The first eight of the new program stay awake.
    blocking_eventually("the others sleep", || sleepers() >= WAITERS / 2 - 8);

    holder.stop();
    for waiter in &mut waiters {
        assert_eq!(waiter.code(), 0, "I1: {}", waiter.stderr());
    }
    let tokens = fs::read_to_string(dir.path().join("tokens")).unwrap();
    let tokens: Vec<u64> = tokens.lines().map(|token| token.parse().unwrap()).collect();
    assert_eq!(tokens.len(), WAITERS);
    assert!(first < tokens[0] && tokens.is_sorted_by(|a, b| a < b), "I2: {tokens:?}");
}

#[tokio::test]
#[ignore = "needs Redis, and the program of a release"]
async fn extended_waiters_sleep_beside_those_of_the_last_release_on_redis() {
    let server = Redis::new().start().await.unwrap();
    let sleepers = || server.cli(&["PUBSUB", "CHANNELS", "*{wake~*"]).text().lines().count();
    share_a_long_queue(&patient(&server.url()), sleepers);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and the program of a release"]
async fn extended_waiters_sleep_beside_those_of_the_last_release_on_postgres() {
    let server = Postgres::new().config("max_connections", "200").start().await.unwrap();
    let listeners = "SELECT count(*) FROM pg_locks \
        WHERE locktype = 'advisory' AND objsubid = 2 AND objid::bigint BETWEEN 1000 AND 1999";
    share_a_long_queue(&patient(&server.url()), || server.sql(listeners).parse().unwrap());
}

#[test]
#[ignore = "needs the program of a release"]
fn extended_with_the_last_release_on_sqlite() {
    upgrade_and_roll_back(&Store::new().url());
}

#[tokio::test]
#[ignore = "needs Redis, and the program of a release"]
async fn extended_with_the_last_release_on_redis() {
    let server = Redis::new().start().await.unwrap();
    upgrade_and_roll_back(&patient(&server.url()));
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and the program of a release"]
async fn extended_with_the_last_release_on_postgres() {
    let server = Postgres::new().start().await.unwrap();
    upgrade_and_roll_back(&patient(&server.url()));
}
