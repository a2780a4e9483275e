//! The order of a schedule's deploys and the roster of a crontab, as a release has stored them. `write.sh` has the
//! commands that made them.

use super::{
    WITH_DEPLOYS, fixture,
    sqlite::{insert_live, stored},
};
use crate::launch::{Running, exits, on};
use leasehold_testkit::steps::blocking_poll;
use serde_json::{Value, json};

#[test]
fn the_later_deploy_of_a_release_is_recognised_and_ends_the_fallback() {
    let (_dir, db, url) = stored(WITH_DEPLOYS);
    let recorded = fixture(WITH_DEPLOYS, "deploys.json");
    let insert = "INSERT INTO entry (collection, name, item, value) VALUES ('schedule', 'yearly', '', ?1)";
    db.execute(insert, [recorded.trim()]).unwrap();
    let deploys_in = |ledger: &str| serde_json::from_str::<Value>(ledger).unwrap()["deploys"].take();
    let then = deploys_in(&recorded);
    assert_eq!(then["fallback"]["to"], then["known"][1]);

    let _second = Running::start(on(
        &url,
        &["cron", "yearly", "--schedule=0 3 1 1 *", "--tz=UTC", "--", "echo", "second"],
    ));
    let now = blocking_poll("the deploys change", || {
        let query = "SELECT value FROM entry WHERE collection = 'schedule' AND name = 'yearly'";
        let now = deploys_in(&db.query_row(query, (), |row| row.get::<_, String>(0)).unwrap());
        (now != then).then_some(now)
    });
    assert_eq!(now, json!({"known": then["known"]}));
}

#[test]
fn a_crontab_of_a_release_admits_its_line_only_with_the_same_variables() {
    let (dir, db, url) = stored(WITH_DEPLOYS);
    insert_live(&db, &fixture(WITH_DEPLOYS, "crontab.txt"));
    let crontab = |database: &str| {
        let path = dir.path().join(database);
        std::fs::write(&path, format!("CRON_TZ=UTC\nDB={database}\n0 3 1 1 * true\n")).unwrap();
        on(&url, &["crontab", path.to_str().unwrap(), "--log=info"])
    };
    exits(&mut crontab("south"), 64, "other variables");
    Running::start(crontab("north")).expect_error("the crontab is loaded");
}
