//! The barriers and lulls of a release.

use super::{
    WITH_BARRIERS, done, fixture,
    sqlite::{insert_live, live_entries, stored},
};
use crate::launch::{block_on, exits, on, status};
use leasehold::{LeaseName, store::Candidacy};
use serde_json::{Value, json};

const SHARE: &[&str] =
    &["run", "repo", "--shared", "--try", "--ttl=180s", "--", "printenv", "LEASEHOLD_FENCE"];

#[test]
fn a_barrier_of_a_release_keeps_sharers_out_until_its_term_is_renewed() {
    let (_dir, db, url) = stored(WITH_BARRIERS);
    insert_live(&db, &fixture(WITH_BARRIERS, "barrier.txt"));
    assert_eq!(status(&url, "repo")["candidates"][0], Value::Null);
    exits(&mut on(&url, SHARE), 75, "");
    let renew = "UPDATE entry SET value = json_set(value, ?1, (value ->> ?1) + 1) \
                 WHERE collection = 'lease' AND name = 'repo'";
    db.execute(renew, ["$.owner.holder.shared.writes"]).unwrap();
    assert_eq!(done(&url, SHARE), "1\n");
}

#[test]
fn the_dead_seat_of_a_release_gets_the_barrier_that_the_release_has_set() {
    let (_dir, db, url) = stored(WITH_BARRIERS);
    let recorded = fixture(WITH_BARRIERS, "barrier.txt");
    let [barrier, lease] = recorded.lines().collect::<Vec<_>>()[..] else { panic!("{recorded}") };
    let (key, value) = lease.rsplit_once('|').unwrap();
    let mut value: Value = serde_json::from_str(value).unwrap();
    // The recorded time counts from a boot, so it could be close to that of this machine.
    for record in value["owner"]["holder"]["shared"]["own"].as_object_mut().unwrap().values_mut() {
        record["at"] = json!(1_u64 << 50);
    }
    insert_live(&db, &format!("{key}|{value}"));
    exits(&mut on(&url, &["run", "repo", "--try", "--", "true"]), 75, "");
    let written = live_entries(&db, "repo");
    assert!(written.iter().any(|line| line == barrier), "{barrier} is not in {written:?}");
}

#[test]
fn a_lull_of_a_release_is_recognised_and_written_in_the_same_way() {
    let (_dir, db, url) = stored(WITH_BARRIERS);
    insert_live(&db, &fixture(WITH_BARRIERS, "lull.txt"));
    let name = LeaseName::new("repo").unwrap();
    let roster = block_on(async { leasehold::connect(&url).await.unwrap().candidates(&name).await }).unwrap();
    assert!(roster[0].is_lull(), "{roster:?}");
    // The middle of the id is random.
    let shape = |Candidacy { id, replica, priority, .. }: &Candidacy| {
        format!("{:?} {:?} {replica} {priority}", &id.as_bytes()[..4], &id.as_bytes()[13..])
    };
    assert_eq!(shape(&Candidacy::lull(&name)), shape(&roster[0]));
}
