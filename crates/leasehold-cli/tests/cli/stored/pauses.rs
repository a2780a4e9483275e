//! The strikes and pauses of a release.

use super::{
    WITH_BARRIERS, done, fixture, includes,
    sqlite::{insert_live, live_entries, stored},
};
use crate::launch::{Running, nth_token, on, status};
use leasehold_testkit::steps::blocking_eventually;
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeSet;

fn member(url: &str, ttl: &str) -> Running {
    let line = "elect fatal --shards=1 --pause-after-crashes --crash-witness --replica=victim --ttl";
    let words: Vec<_> = line.split(' ').chain([ttl, "--", "sh", "-c", "echo runs; exec sleep 100"]).collect();
    Running::start(on(url, &words))
}

#[test]
fn a_shard_that_a_release_has_paused_waits_until_it_is_resumed() {
    let (_dir, db, url) = stored(WITH_BARRIERS);
    insert_live(&db, &fixture(WITH_BARRIERS, "paused.txt"));
    // The last holder is dead.
    db.execute("UPDATE entry SET until = NULL WHERE collection = 'lease' AND name LIKE 'fatal/%'", ())
        .unwrap();
    let mut member = member(&url, "10s");
    member.expect_error("the shard is paused");
    let then: Value = serde_json::from_str(&fixture(WITH_BARRIERS, "paused.status.json")).unwrap();
    let now = status(&url, "fatal");
    assert!(includes(&now["paused"], &then["paused"]), "{now}");
    done(&url, &["resume", "fatal"]);
    member.expect_line("runs");
}

/// An entry without what is random: the id of its member, and the length of a pause.
fn shape(line: &str) -> String {
    let value: Value = serde_json::from_str(line.rsplit('|').next().unwrap()).unwrap();
    let (term, member) = value["replica"].as_str().unwrap().rsplit_once('.').unwrap();
    format!("{term}, {} digits, {}", member.len(), value["priority"].as_i64().unwrap().max(-1))
}

/// The members are those by which `write.sh` has made `paused.txt`.
#[test]
fn strikes_and_pauses_are_written_as_a_release_wrote_them() {
    let (_dir, db, url) = stored(WITH_BARRIERS);
    let recorded = fixture(WITH_BARRIERS, "paused.txt");
    let entries: Vec<_> = recorded.lines().filter(|line| line.contains("|suspects~")).collect();
    let roster = entries[0].split('|').nth(1).unwrap();
    // Above the clock, tokens are counted, as the release has counted them from 1.
    done(&url, &["fence", "raise", "fatal", &nth_token(0).to_string(), "--shards=1"]);
    let counted = |line: &String| {
        shape(&(2..=3).fold(line.clone(), |line, n| line.replace(&nth_token(n).to_string(), &n.to_string())))
    };
    let written = || live_entries(&db, roster).iter().map(counted).collect::<BTreeSet<_>>();
    // The second holder stores a strike, and the third a strike and a pause.
    for count in [0, 1, 3] {
        let mut holder = member(&url, "5m");
        holder.expect_line("runs");
        blocking_eventually("its entries are stored", || written().len() >= count);
        holder.signal(Signal::KILL);
        holder.wait();
    }
    assert_eq!(written(), entries.into_iter().map(shape).collect());
}
