//! Files of the releases, and of versions to come.

use super::*;
use leasehold::store::{BootClock, Clock};
use leasehold_testkit::steps::{PATIENCE, blocking_eventually, blocking_poll_within};
use rusqlite::Connection;
use serde_json::json;
use std::{fs::File, os::unix::fs::MetadataExt};
use tempfile::TempDir;

pub(super) fn stored(release: &str) -> (TempDir, Connection, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("l.db");
    let db = Connection::open(&path).unwrap();
    db.pragma_update(None, "journal_mode", "WAL").unwrap();
    db.busy_timeout(PATIENCE).unwrap();
    db.execute_batch(&fixture(release, "sqlite.sql")).unwrap();
    (dir, db, format!("sqlite:{}?busy_timeout=30s", path.display()))
}

/// As the columns `boot` and `until` have it.
fn an_hour_from_now() -> (String, i64) {
    leasehold_testkit::needs::linux();
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    (boot.trim().to_owned(), BootClock.now().as_nanos().cast_signed() + 3_600_000_000_000)
}

#[test]
fn layout_2_opens_whole() {
    for release in [
        LAYOUT_2,
        WITH_GROUPS,
        WITH_HISTORY,
        WITH_JOB_VERSIONS,
        WITH_CAUSES,
        WITH_DRAINS,
        WITH_SHARERS,
        WITH_BARRIERS,
        WITH_FAILURES,
        WITH_DEPLOYS,
    ] {
        let (_dir, _db, url) = stored(release);
        assert_whole(&url, release, "sqlite");
    }
}

/// Inserts lines of `collection|name|item|value`, as if their programs were running.
pub(super) fn insert_live(db: &Connection, lines: &str) {
    let (boot, until) = an_hour_from_now();
    for line in lines.lines() {
        let parts: Vec<_> = line.split('|').collect();
        let insert =
            "REPLACE INTO entry (collection, name, item, value, boot, until) VALUES (?, ?, ?, ?, ?, ?)";
        db.execute(insert, (parts[0], parts[1], parts[2], parts[3], &boot, until)).unwrap();
    }
}

/// The entries of a name that have not been ended, in the form and the order of the recorded lines.
pub(super) fn live_entries(db: &Connection, name: &str) -> Vec<String> {
    let query = "SELECT format('%s|%s|%s|%s', collection, name, item, value) FROM entry \
                 WHERE name = ? AND until IS NOT NULL ORDER BY collection, value";
    let mut query = db.prepare(query).unwrap();
    query.query_map([name], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

#[test]
fn a_drain_is_announced_as_a_release_did() {
    let (_dir, db, url) = stored(WITH_DRAINS);
    let words = ["elect", "slow", "--drain=1h", "--grace=2s", "--replica=draining", "--", "sleep", "100"];
    let _draining = Running::start(on(&url, &words));
    let recorded = fixture(WITH_DRAINS, "drain.txt");
    let mut same = db.prepare("SELECT 1 FROM entry WHERE name || '|' || value = ?1").unwrap();
    blocking_eventually("its entry is the recorded one", || same.exists([recorded.trim()]).unwrap());
}

#[test]
fn the_cause_of_a_quarantine_that_a_release_has_announced_is_shown() {
    let (_dir, db, url) = stored(WITH_CAUSES);
    insert_live(&db, &fixture(WITH_CAUSES, "quarantine.txt"));
    let feeds = objects(&done(&url, &["status", "feeds", "--json"])).next().unwrap();
    let cause = "shards fail here that work on other replicas";
    let members = json!([
        {"replica": "broken", "state": "quarantined", "cause": cause},
        {"replica": "sound", "state": "active", "cause": null},
    ]);
    assert!(includes(&feeds["replicas"], &members), "{feeds}");
}

#[test]
fn members_holders_and_waiters_of_a_release_are_respected() {
    let (_dir, db, url) = stored(WITH_GROUPS);
    insert_live(&db, &fixture(WITH_HISTORY, "running.txt"));
    let run = |limit| on(&url, &["run", "exports", limit, "--try", "--", "printenv", "LEASEHOLD_PLACE"]);
    assert_eq!(output(&mut run("--limit=1")).0, 75);
    assert_eq!(output(&mut run("--limit=2")).1, "1\n");
    let status = |name| objects(&done(&url, &["status", name, "--json"])).next().unwrap();
    let (exports, feeds) = (status("exports"), status("feeds"));
    assert!(includes(&exports["holders"][0], &json!({"place": 0, "replica": "holder"})), "{exports}");
    assert!(includes(&exports["waiters"][0], &json!({"replica": "waiter", "priority": 0})), "{exports}");
    let member = json!({"replica": "member", "state": "active", "weight": 3, "shards": [0, 1]});
    assert!(includes(&feeds["replicas"][0], &member) && feeds["replicas"][1].is_null(), "{feeds}");
}

/// The commands are those by which `write.sh` has made `running.txt`.
#[test]
fn members_holders_and_waiters_are_written_as_a_release_wrote_them() {
    let (_dir, db, url) = stored(LAYOUT_2);
    let start = |line: &str| {
        let words: Vec<_> = line.split(' ').chain(["--ttl=60s", "--", "sleep", "100"]).collect();
        Running::start(on(&url, &words))
    };
    let _member = start("elect feeds --shards=2 --weight=3 --settle=1h --replica=member");
    let _holder = start("run exports --limit=1 --replica=holder");
    blocking_eventually("the place is held", || done(&url, &["status", "exports"]).contains("holder"));
    let _waiter = start("run exports --limit=1 --replica=waiter");

    // Without what differs from run to run.
    let shape = |line: &str| {
        let parts: Vec<_> = line.split('|').collect();
        let mut value: Value = serde_json::from_str(parts[3]).unwrap();
        for varies in ["/owner/holder/attempt", "/owner/holder/since"] {
            value.pointer_mut(varies).map(Value::take);
        }
        if let Some(token) = value.get_mut("fence") {
            *token = token.is_u64().into();
        }
        format!("{} {} {value}", parts[0], parts[1])
    };
    let recorded: Vec<_> = fixture(WITH_HISTORY, "running.txt").lines().map(shape).collect();
    let query = "SELECT format('%s|%s||%s', collection, name, value) FROM entry WHERE name != 'expired' \
                 AND collection IN ('lease', 'candidate') AND until IS NOT NULL ORDER BY collection, name, value";
    let mut query = db.prepare(query).unwrap();
    let mut written = Vec::new();
    blocking_poll_within(PATIENCE, || {
        let rows = query.query_map((), |row| row.get::<_, String>(0)).unwrap();
        written = rows.map(|line| shape(&line.unwrap())).collect();
        (written == recorded).then_some(())
    });
    assert_eq!(written, recorded);

    // The release refuses the group, or creates it again, unless it finds the same marker of the count.
    let markers =
        "SELECT group_concat(name) FROM entry WHERE collection = 'lease' AND name LIKE 'feeds/layout/%'";
    let markers = |db: &Connection| db.query_row(markers, (), |row| row.get::<_, String>(0)).unwrap();
    assert_eq!(markers(&db), markers(&stored(WITH_GROUPS).1));
}

/// The commands are those by which `write.sh` has made `rosters.txt` and `versions.txt`. Replicas of two releases find each other only under
/// the same hashes.
#[test]
fn definitions_job_versions_starts_and_digests_are_announced_as_a_release_announced_them() {
    let (_dir, db, url) = stored(LAYOUT_2);
    let elect = |options: &str| {
        let line = format!("elect large --shards=65 --ttl=60s {options} -- sleep 100");
        Running::start(on(&url, &line.split(' ').collect::<Vec<_>>()))
    };
    let _cron =
        Running::start(on(&url, &["cron", "yearly", "--schedule=0 3 1 1 *", "--replica=cron", "--", "true"]));
    let _all = elect("--settle=1ms --replica=all");
    let _others = [1, 2, 3, 4].map(|n| elect(&format!("--weight=0 --replica=none-{n}")));

    let files = [
        (WITH_HISTORY, "rosters.txt"),
        (WITH_JOB_VERSIONS, "rosters.txt"),
        (WITH_JOB_VERSIONS, "versions.txt"),
        (WITH_DEPLOYS, "rosters.txt"),
        (WITH_DEPLOYS, "versions.txt"),
    ];
    let recorded = files.map(|(release, file)| fixture(release, file)).concat();
    let find = "SELECT count(*) > 0 FROM entry WHERE collection = 'candidate' \
                AND ? IN (name || '|' || value, name || '|' || item || '|' || value)";
    let is_announced = |line: &str| db.query_row(find, [line], |row| row.get::<_, bool>(0)).unwrap();
    let mut missing = Vec::new();
    blocking_poll_within(PATIENCE, || {
        missing = recorded.lines().filter(|line| !is_announced(line)).collect();
        missing.is_empty().then_some(())
    });
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn layout_1_is_migrated_whole_and_closed_to_old_programs() {
    let (_dir, db, url) = stored(LAYOUT_1);
    assert_needs_migration(&url);
    migrate(&url);
    assert_whole(&url, LAYOUT_1, "sqlite");
    db.execute_batch("UPDATE lease SET counter = counter + 1").unwrap_err();
}

#[test]
fn a_migration_that_fails_at_its_last_step_changes_nothing() {
    let (_dir, db, url) = stored(LAYOUT_1);
    let negate = || db.execute_batch("UPDATE lease SET counter = -counter WHERE name = 'forced'").unwrap();
    negate();
    refused(&url, MIGRATE, "row \"forced\"");
    negate();
    done(&url, MIGRATE);
    assert_whole(&url, LAYOUT_1, "sqlite");
}

#[test]
fn a_living_holder_or_a_closed_gate_stops_the_migration() {
    leasehold_testkit::needs::linux();
    let (dir, db, url) = stored(LAYOUT_1);
    let [witness, gate] = ["l.db-witness", "l.db-gates"].map(|folder| {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
        File::create(dir.path().join(folder).join("1")).inspect(|file| file.lock().unwrap()).unwrap()
    });
    let id = format!("{:032}.{}", 7, witness.metadata().unwrap().ino());
    let witnesses = dir.path().join("l.db-witness");
    std::fs::rename(witnesses.join("1"), witnesses.join(&id)).unwrap();
    let (boot, until) = an_hour_from_now();
    let hold = "UPDATE lease SET boot = ?1, until = ?2, witness = ?3 WHERE name = 'expired'";
    db.execute(hold, (boot, until, id)).unwrap();
    refused(&url, MIGRATE, "lease \"expired\" is held");
    witness.unlock().unwrap();
    refused(&url, MIGRATE, "the gate of resource");
    gate.unlock().unwrap();
    done(&url, MIGRATE);
    assert_eq!(done(&url, &["run", "expired", "--", "printenv", "LEASEHOLD_PREDECESSOR"]), "crashed\n");
}

#[test]
fn later_fields_are_kept_and_later_formats_ask_for_an_upgrade() {
    let (_dir, db, url) = stored(LAYOUT_2);
    let set = |value: &str, collections: &str| {
        db.execute(&format!("UPDATE entry SET value = {value} WHERE collection IN ({collections})"), ())
            .unwrap()
    };
    let changed = set("json_set(value, '$.later', 7)", "'lease', 'schedule'");
    assert_whole(&url, LAYOUT_2, "sqlite");
    let kept = "SELECT count(*) FROM entry WHERE value LIKE '%\"later\":7%'";
    assert_eq!(db.query_row(kept, (), |row| row.get::<_, u16>(0)).map(usize::from).unwrap(), changed);
    for (collection, args) in [
        ("'fence'", &["fence", "check", RESOURCE, "1", "--lease", NOTED][..]),
        ("'schedule'", &["pause", "nightly", "--reason=repair"]),
        ("'lease'", &["elect", NOTED, "--", "echo", "ran"]),
    ] {
        set(r#"'{"fence":[],"v":2}'"#, collection);
        let (code, _, err) = output(&mut on(&url, args));
        assert!(
            code == 69 && err.contains("upgrade this program") && !err.contains("remove"),
            "{code} {err}"
        );
    }
}
