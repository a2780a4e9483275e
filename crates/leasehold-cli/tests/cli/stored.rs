//! What the releases have stored opens whole. `tests/stored/write.sh` has made the fixtures with their programs.

mod deploys;
mod failures;
mod hints;
mod pauses;
mod postgres;
mod redis;
mod shards;
mod sharers;
mod sqlite;

use crate::launch::{Running, exits, on, output, succeeds};
use serde_json::Value;

const LAYOUT_1: &str = "883b39d";
const LAYOUT_2: &str = "393a635";
/// Also of layout 2. It adds groups of shards and semaphores.
const WITH_GROUPS: &str = "f1cb9cc";
/// It adds the failed attempts of a slot, and rosters.
const WITH_HISTORY: &str = "dcc7307";
/// It adds the versions of a schedule's job.
const WITH_JOB_VERSIONS: &str = "7c64444";
/// It adds the causes of quarantines, and long turns.
const WITH_CAUSES: &str = "dd4909c";
/// It adds the announcement of a drain.
const WITH_DRAINS: &str = "427325e";
/// It adds shared terms, the loads of shards, and invitations.
const WITH_SHARERS: &str = "cdfd798";
/// It adds the records of seats, barriers, lulls, quiet traffic, and the strikes and pauses of shards.
const WITH_BARRIERS: &str = "b141436";
/// It adds the failures of workers, and the labels by which waiters are woken.
const WITH_FAILURES: &str = "402b3d5";
/// It adds the order of a schedule's deploys, the rosters of crontabs, and the run of a Redis server.
const WITH_DEPLOYS: &str = "762faac";
const NOTED: &str = "noted {ä}%";
const RESOURCE: &str = "disk:{ö}";
const MIGRATE: &[&str] = &["doctor", "--migrate"];

fn fixture(release: &str, file: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/stored/{release}/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[track_caller]
fn done(url: &str, args: &[&str]) -> String {
    succeeds(&mut on(url, args))
}

#[track_caller]
fn refused(url: &str, args: &[&str], why: &str) {
    exits(&mut on(url, args), 69, why);
}

fn check(url: &str, token: u64) -> i32 {
    output(&mut on(url, &["fence", "check", RESOURCE, &token.to_string(), "--lease", NOTED])).0
}

fn objects(status: &str) -> impl Iterator<Item = Value> {
    status.lines().map(|line| serde_json::from_str(line).unwrap())
}

fn lease(status: &str, name: &str) -> Value {
    objects(status).find(|lease| lease["lease"] == name).expect(status)
}

/// The last token of the lease with the note, which is also the mark.
fn token(release: &str, store: &str) -> u64 {
    lease(&fixture(release, &format!("{store}.status.json")), NOTED)["fence"].as_u64().unwrap()
}

fn assert_needs_migration(url: &str) {
    refused(url, &["run", NOTED, "--try", "--", "echo", "ran"], "leasehold doctor --migrate");
    refused(url, &["fence", "check", RESOURCE, "1", "--lease", NOTED], "leasehold doctor --migrate");
}

/// Three at once, and then once more.
fn migrate(url: &str) {
    std::thread::scope(|scope| (0..3).for_each(|_| drop(scope.spawn(|| done(url, MIGRATE)))));
    done(url, MIGRATE);
}

fn includes(now: &Value, then: &Value) -> bool {
    match then {
        Value::Object(then) => then.iter().all(|(name, then)| includes(&now[name], then)),
        Value::Array(then) => now.as_array().is_some_and(|now| {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| includes(now, then))
        }),
        then => now == then,
    }
}

#[track_caller]
fn assert_included(now: &str, then: &str) {
    for then in objects(then) {
        assert!(objects(now).any(|now| includes(&now, &then)), "{then} is not in\n{now}");
    }
}

fn assert_whole(url: &str, release: &str, store: &str) {
    let (then, now) = (fixture(release, &format!("{store}.status.json")), done(url, &["status", "--json"]));
    assert_included(&now, &then);
    let last = token(release, store);
    assert_eq!((check(url, last - 1), check(url, last)), (77, 0));
    let script = r#"printf '%s ' $LEASEHOLD_FENCE $LEASEHOLD_PREDECESSOR; cat "$LEASEHOLD_NOTE_IN"; true"#;
    let next = |name| done(url, &["run", name, "--try", "--ttl=60s", "--", "sh", "-c", script]);
    let noted = next(NOTED);
    let (token, inherited) = noted.split_once(' ').unwrap();
    assert!(token.parse::<u64>().unwrap() > last, "{token}");
    assert_eq!(inherited, "released a\r\n\0ä\n");
    assert!(next("expired").ends_with(" expired "), "I9: the term that expired had been given the note");
    if release != LAYOUT_1 {
        let slot =
            |at| output(&mut on(url, &["slot", "nightly", "--at", at, "--ttl=60s", "--", "echo", "ran"])).1;
        assert_eq!([slot("2020-03-01T02:00Z"), slot("2020-03-02T02:00Z")], ["", "ran\n"]);
    }
    if ![LAYOUT_1, LAYOUT_2].contains(&release) {
        assert_group_and_semaphore_are_whole(url, &then);
    }
    if ![LAYOUT_1, LAYOUT_2, WITH_GROUPS].contains(&release) {
        // The ledger is written again, and keeps what it had.
        done(url, &["slot", "failing", "--at=2020-03-02T02:00Z", "--attempts=2", "--ttl=60s", "--", "true"]);
        let now = done(url, &["schedule", "history", "failing", "--json", "--stderr"]);
        assert_included(&now, &fixture(release, &format!("{store}.history.json")));
    }
    if [WITH_SHARERS, WITH_BARRIERS, WITH_FAILURES, WITH_DEPLOYS].contains(&release) {
        for (name, end) in [("shared-released", "released"), ("shared-expired", "expired")] {
            let printed = next(name);
            let (token, predecessor) = printed.trim().split_once(' ').unwrap();
            assert!(
                token.parse::<u64>().unwrap() > lease(&then, name)["fence"].as_u64().unwrap(),
                "{printed}"
            );
            assert_eq!(predecessor, end);
        }
    }
}

/// `then` is the status that the release printed.
fn assert_group_and_semaphore_are_whole(url: &str, then: &str) {
    let script = r#"echo $LEASEHOLD_FENCE $LEASEHOLD_NAME $(cat "$LEASEHOLD_NOTE_IN"); exec sleep 100"#;
    let start = |line: &str| {
        let words: Vec<_> = line.split(' ').chain(["--ttl=60s", "--", "sh", "-c", script]).collect();
        Running::start(on(url, &words))
    };
    // Each note is the name of its lease.
    let continued = |running: &Running| {
        let line = running.line();
        let [token, name, note] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("no note: {line}") };
        assert!(note == name && token.parse().ok() > lease(then, name)["fence"].as_u64(), "{line}");
        name.to_owned()
    };
    let sorted = |mut names: [String; 2]| {
        names.sort();
        names
    };

    exits(&mut on(url, &["elect", "feeds", "--shards=3", "--", "true"]), 64, "has 2 shards, not 3");
    let member = start("elect feeds --shards=2");
    assert_eq!(sorted([&member; 2].map(continued)), ["feeds/shard/0", "feeds/shard/1"]);

    let holders = [(); 2].map(|()| start("run exports --limit=2"));
    assert_eq!(sorted(holders.each_ref().map(continued)), ["exports/place/0", "exports/place/1"]);
    assert_eq!(output(&mut on(url, &["run", "exports", "--limit=2", "--try", "--", "true"])).0, 75);
}
