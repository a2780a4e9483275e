//! The live shared terms of a release, and their waiters.

use super::{
    WITH_BARRIERS, WITH_SHARERS, done, fixture, includes,
    sqlite::{insert_live, live_entries, stored},
};
use crate::launch::{Running, exits, on, status};
use leasehold_testkit::steps::blocking_eventually;
use rusqlite::Connection;
use serde_json::{Value, json};

/// The value of an entry, without the fields that release 0.1.8 only carries along.
fn value_of(line: &str) -> Value {
    let mut value: Value = serde_json::from_str(line.rsplit('|').next().unwrap()).unwrap();
    if let Some(Value::Object(term)) = value.pointer_mut("/owner/holder/shared") {
        term.retain(|field, _| !["own", "visits", "crowded"].contains(&field.as_str()));
    }
    value
}

/// Joins the recorded term with a shorter ttl and leaves it, which must change only the count of its writes.
fn join_and_leave(db: &Connection, url: &str, name: &str) {
    let entry = || value_of(live_entries(db, name).last().unwrap());
    let mut expected = entry();
    let words = ["run", name, "--shared", "--try", "--ttl=180s", "--", "printenv", "LEASEHOLD_FENCE"];
    assert_eq!(done(url, &words), "1\n");
    let mut written = entry();
    let take_writes =
        |lease: &mut Value| lease["owner"]["holder"]["shared"]["writes"].take().as_u64().unwrap();
    assert!(take_writes(&mut written) > take_writes(&mut expected));
    assert_eq!(written["owner"], expected["owner"]);
    exits(&mut on(url, &["run", name, "--try", "--", "true"]), 75, "");
}

#[test]
fn a_term_of_a_release_is_joined_unless_its_writer_waits() {
    for release in [WITH_SHARERS, WITH_BARRIERS] {
        let (_dir, db, url) = stored(release);
        insert_live(&db, &fixture(release, "sharers.txt"));
        let repo = status(&url, "repo");
        let shown = json!({
            "state": "held",
            "shared": {"seats": ["first", "second"], "more": false},
            "candidates": [{"replica": "late", "shared": true}, {"replica": "writer", "shared": null}],
        });
        assert!(includes(&repo, &shown), "{repo}");
        exits(&mut on(&url, &["run", "repo", "--shared", "--try", "--", "true"]), 75, "");
        db.execute("DELETE FROM entry WHERE name = 'repo' AND value ->> 'replica' = 'writer'", ()).unwrap();
        join_and_leave(&db, &url, "repo");
    }
}

#[test]
fn a_term_of_a_release_keeps_its_sharers_without_a_seat() {
    for release in [WITH_SHARERS, WITH_BARRIERS] {
        let (_dir, db, url) = stored(release);
        insert_live(&db, &fixture(release, "crowded.txt"));
        assert_eq!(status(&url, "crowded")["shared"]["more"], true);
        join_and_leave(&db, &url, "crowded");
    }
}

/// An entry without what differs from run to run. Of a sharer's id, only the end is not random.
fn shape(line: &str) -> String {
    const RANDOM_DIGITS: usize = 26;
    let mut value = value_of(line);
    let Some(holder) = value.pointer_mut("/owner/holder") else {
        let id = line.split('|').nth(2).unwrap();
        return format!("{value}, ends with `shr`: {}", id.ends_with("736872"));
    };
    holder["since"].take();
    holder["attempt"] = holder["attempt"].as_str().unwrap()[RANDOM_DIGITS..].into();
    let seats = holder["shared"]["seats"].as_object().unwrap();
    let mut seats: Vec<_> =
        seats.iter().map(|(id, replica)| format!("{} {replica}", &id[RANDOM_DIGITS..])).collect();
    seats.sort();
    holder["shared"]["seats"] = seats.into();
    // The release has counted its tokens.
    value["fence"] = value["fence"].is_u64().into();
    value.to_string()
}

/// The fields that [`value_of`] leaves out, without ids and times.
fn seat_records(line: &str) -> Value {
    let lease: Value = serde_json::from_str(line.rsplit('|').next().unwrap()).unwrap();
    let term = &lease["owner"]["holder"]["shared"];
    let record = |seat: &String| json!([term["own"][seat]["ttl"], term["own"][seat]["at"].is_u64()]);
    let records: Vec<_> = term["seats"].as_object().unwrap().keys().map(record).collect();
    json!([records, term["visits"], term["crowded"]])
}

/// The commands are those by which `write.sh` has made `sharers.txt`.
#[test]
fn sharers_and_their_waiters_are_written_as_a_release_wrote_them() {
    let (_dir, db, url) = stored(WITH_SHARERS);
    let start = |options: &str| {
        let line = format!("run repo --ttl=1h {options} -- sh -c");
        let words: Vec<_> = line.split(' ').chain(["echo runs; exec sleep 100"]).collect();
        Running::start(on(&url, &words))
    };
    let first = start("--shared --replica=first");
    first.expect_line("runs");
    let second = start("--shared --replica=second");
    second.expect_line("runs");
    let waits = |replica| {
        blocking_eventually("it waits", || live_entries(&db, "repo").concat().contains(replica));
    };
    let _writer = start("--replica=writer");
    waits("writer");
    let _late = start("--shared --replica=late");
    waits("late");
    let written: Vec<_> = live_entries(&db, "repo").iter().map(|line| shape(line)).collect();
    assert_eq!(written, fixture(WITH_SHARERS, "sharers.txt").lines().map(shape).collect::<Vec<_>>());
    assert_eq!(
        seat_records(live_entries(&db, "repo").last().unwrap()),
        seat_records(fixture(WITH_BARRIERS, "sharers.txt").lines().last().unwrap())
    );
}
