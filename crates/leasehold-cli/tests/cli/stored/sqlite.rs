//! Files of the releases, and of versions to come.

use super::*;
use leasehold::store::{BootClock, Clock};
use rusqlite::Connection;
use std::{fs::File, os::unix::fs::MetadataExt};
use tempfile::TempDir;

fn stored(release: &str) -> (TempDir, Connection, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("l.db");
    let db = Connection::open(&path).unwrap();
    db.pragma_update(None, "journal_mode", "WAL").unwrap();
    db.execute_batch(&fixture(release, "sqlite.sql")).unwrap();
    (dir, db, format!("sqlite:{}", path.display()))
}

#[test]
fn layout_2_opens_whole() {
    let (_dir, _db, url) = stored(LAYOUT_2);
    assert_whole(&url, LAYOUT_2, "sqlite");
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

#[cfg(target_os = "linux")]
#[test]
fn a_living_holder_or_a_closed_gate_stops_the_migration() {
    let (dir, db, url) = stored(LAYOUT_1);
    let [witness, gate] = ["l.db-witness", "l.db-gates"].map(|folder| {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
        File::create(dir.path().join(folder).join("1")).inspect(|file| file.lock().unwrap()).unwrap()
    });
    let id = format!("{:032}.{}", 7, witness.metadata().unwrap().ino());
    let witnesses = dir.path().join("l.db-witness");
    std::fs::rename(witnesses.join("1"), witnesses.join(&id)).unwrap();
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let hold = "UPDATE lease SET boot = ?1, until = ?2 + 3600000000000, witness = ?3 WHERE name = 'expired'";
    db.execute(hold, (boot.trim(), BootClock.now().as_nanos().cast_signed(), id)).unwrap();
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
