//! What the releases have stored opens whole. `tests/stored/write.sh` has made the fixtures with their programs.

mod postgres;
mod redis;
mod sqlite;

use crate::{anywhere::on, launch::output};
use serde_json::Value;

const LAYOUT_1: &str = "883b39d";
const LAYOUT_2: &str = "393a635";
const NOTED: &str = "noted {ä}%";
const RESOURCE: &str = "disk:{ö}";
const MIGRATE: &[&str] = &["doctor", "--migrate"];

fn fixture(release: &str, file: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/stored/{release}/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[track_caller]
fn done(url: &str, args: &[&str]) -> String {
    let (code, out, err) = output(&mut on(url, args));
    assert_eq!(code, 0, "{args:?}: {out}{err}");
    out
}

#[track_caller]
fn refused(url: &str, args: &[&str], why: &str) {
    let (code, out, err) = output(&mut on(url, args));
    assert!(code == 69 && out.is_empty() && err.contains(why), "{args:?}: {code} {out}{err}");
}

fn check(url: &str, token: u64) -> i32 {
    output(&mut on(url, &["fence", "check", RESOURCE, &token.to_string(), "--lease", NOTED])).0
}

fn lease(status: &str, name: &str) -> Value {
    let mut all = status.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    all.find(|lease| lease["lease"] == name).expect(status)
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
        then => now == then,
    }
}

fn assert_whole(url: &str, release: &str, store: &str) {
    let (then, now) = (fixture(release, &format!("{store}.status.json")), done(url, &["status", "--json"]));
    for name in [NOTED, "forced", "expired"] {
        assert!(includes(&lease(&now, name), &lease(&then, name)), "{name}:\n{now}\n{then}");
    }
    let last = token(release, store);
    assert_eq!((check(url, last - 1), check(url, last)), (77, 0));
    let script = r#"printf '%s ' $LEASEHOLD_FENCE $LEASEHOLD_PREDECESSOR; cat "$LEASEHOLD_NOTE_IN"; true"#;
    let next = |name| done(url, &["run", name, "--try", "--", "sh", "-c", script]);
    let noted = next(NOTED);
    let (token, inherited) = noted.split_once(' ').unwrap();
    assert!(token.parse::<u64>().unwrap() > last, "{token}");
    assert_eq!(inherited, "released a\r\n\0ä\n");
    assert!(next("expired").ends_with(" expired "), "I9: the term that expired had been given the note");
    if release == LAYOUT_2 {
        let slot = |at| output(&mut on(url, &["slot", "nightly", "--at", at, "--", "echo", "ran"])).1;
        assert_eq!([slot("2020-03-01T02:00Z"), slot("2020-03-02T02:00Z")], ["", "ran\n"]);
    }
}
