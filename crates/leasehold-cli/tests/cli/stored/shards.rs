//! The loads and the invitations of a release.

use super::{
    LAYOUT_2, WITH_BARRIERS, WITH_GROUPS, WITH_SHARERS, fixture, includes,
    sqlite::{insert_live, live_entries, stored},
};
use crate::launch::{Running, on, status};
use leasehold_testkit::steps::{PATIENCE, blocking_eventually, blocking_poll_within};
use rusqlite::Connection;
use serde_json::json;
use std::time::Duration;

/// Each of its workers prints `runs`.
fn member(url: &str, options: &str) -> Running {
    let line = format!("elect feeds --shards=2 --ttl=60s --grace=20s --settle=1ms {options} -- sh -c");
    let words: Vec<_> = line.split(' ').chain(["echo runs; exec sleep 100"]).collect();
    Running::start(on(url, &words))
}

fn leader_of_both(url: &str, options: &str) -> Running {
    let leader = member(url, options);
    leader.expect_line("runs");
    leader.expect_line("runs");
    leader
}

fn is_in_roster(db: &Connection, roster: &str, replica: &str) -> bool {
    live_entries(db, roster).iter().any(|line| line.starts_with("candidate|") && line.contains(replica))
}

fn campaigns_for_both(db: &Connection, replica: &str) -> bool {
    ["feeds/shard/0", "feeds/shard/1"].iter().all(|shard| is_in_roster(db, shard, replica))
}

#[test]
fn the_loads_of_a_release_are_shown() {
    let (_dir, db, url) = stored(WITH_GROUPS);
    insert_live(&db, &fixture(WITH_SHARERS, "loads.txt"));
    insert_live(&db, &fixture(WITH_BARRIERS, "quiet.txt"));
    let feeds = status(&url, "feeds");
    let shown = json!({
        "loads": {"0": 0.5, "1": 20.5},
        "replicas": [{"replica": "member", "balance_by_load": true, "load": 21.0}],
    });
    assert!(includes(&feeds, &shown), "{feeds}");
}

/// A holder publishes inherited loads with its first sample, and those of its workers only after a minute.
#[test]
fn the_loads_of_a_release_are_inherited_and_published_in_the_same_way() {
    let (_dir, db, url) = stored(LAYOUT_2);
    let recorded = fixture(WITH_SHARERS, "loads.txt");
    let entries: Vec<_> = recorded.lines().filter(|line| line.contains("|loads~")).collect();
    let [page, flag] = entries[..] else { panic!("{recorded}") };
    let column = |line: &str, at| line.split('|').nth(at).unwrap().to_owned();
    insert_live(&db, page);
    let _member = leader_of_both(&url, "--balance-by-load --replica=member");

    let published = || live_entries(&db, &column(page, 1));
    let same = "SELECT 1 FROM entry WHERE name = ?1 AND value ->> 'priority' > 1 AND json_set(value, '$.priority', 1) = ?2";
    let mut same = db.prepare(same).unwrap();
    blocking_eventually("its page is the recorded one, with a higher priority", || {
        same.exists([column(page, 1), column(page, 3)]).unwrap()
    });
    let id = column(live_entries(&db, "feeds/members").last().unwrap(), 2);
    let flag = flag.replace(&column(flag, 2), &id);
    assert!(published().contains(&flag), "{flag} is not in {:?}", published());
}

#[test]
#[ignore = "takes long"]
fn extended_quiet_traffic_is_announced_as_a_release_did() {
    let (_dir, db, url) = stored(LAYOUT_2);
    let loads = fixture(WITH_BARRIERS, "loads.txt");
    insert_live(&db, loads.lines().find(|line| line.contains("|loads~")).unwrap());
    let script = r#"echo 0 >"$LEASEHOLD_LOAD_OUT"; exec sleep 1000"#;
    let words = ["elect", "feeds", "--shards=2", "--ttl=60s", "--balance-by-load", "--", "sh", "-c", script];
    let _member = Running::start(on(&url, &words));
    let recorded = fixture(WITH_BARRIERS, "quiet.txt");
    let [_, roster, _, value] = recorded.trim().split('|').collect::<Vec<_>>()[..] else {
        panic!("{recorded}")
    };
    let find = || live_entries(&db, roster).into_iter().find(|line| line.ends_with(value));
    // The first reports of a worker do not count.
    let found = blocking_poll_within(Duration::from_mins(1) + PATIENCE, find);
    assert!(found.is_some(), "{value} is not in {:?}", live_entries(&db, roster));
}

/// The members are those by which `write.sh` has made `invitation.txt`.
#[test]
fn an_invitation_is_written_as_a_release_wrote_it() {
    let (_dir, db, url) = stored(LAYOUT_2);
    // The receiver removes a message at once, so a trigger copies it.
    let copy = "CREATE TABLE sent (name, value); CREATE TRIGGER copy AFTER INSERT ON entry \
                WHEN new.collection = 'message' BEGIN INSERT INTO sent VALUES (new.name, new.value); END";
    db.execute_batch(copy).unwrap();
    let mut leaving = leader_of_both(&url, "--weight=100 --replica=leaving");
    let _invited = member(&url, "--replica=invited");
    blocking_eventually("it stands by", || campaigns_for_both(&db, "invited"));
    leaving.stop();
    let first = "SELECT value FROM sent WHERE name = 'invited' AND value ->> 'kind' = 'shards-offered' ORDER BY rowid";
    let written: String = db.query_row(first, (), |row| row.get(0)).unwrap();
    assert_eq!(written, fixture(WITH_SHARERS, "invitation.txt").trim().rsplit('|').next().unwrap());
}

#[test]
fn an_invitation_of_a_release_makes_a_member_campaign_against_its_plan() {
    let (_dir, db, url) = stored(LAYOUT_2);
    // With these weights, the plan makes the third member neither holder nor standby.
    let _leaving = leader_of_both(&url, "--weight=1000 --replica=leaving");
    let _standby = member(&url, "--weight=30 --replica=standby");
    blocking_eventually("it stands by", || campaigns_for_both(&db, "standby"));
    let _invited = member(&url, "--replica=invited");
    blocking_eventually("it has joined", || is_in_roster(&db, "feeds/members", "invited"));
    assert!(!campaigns_for_both(&db, "invited"));
    let invitation = fixture(WITH_SHARERS, "invitation.txt");
    blocking_eventually("it campaigns for both shards", || {
        // An invitation lasts only seconds, so a leaving member repeats it, too.
        if live_entries(&db, "invited").is_empty() {
            insert_live(&db, &invitation);
        }
        campaigns_for_both(&db, "invited")
    });
}
