//! What came with release 0.1.8 means the same today: the marks of kept fields, and the roster of a group's rivals.
//!
//! `fill_guests` and `fill_tallies` in `write.sh` have the orders that made the recordings.

use super::{
    CHANGE_ROLE, FIELDS_ROLE, Replica, WITH_KEPT_FIELDS, fixture, stored::sqlite_of,
    stored_mail::pass_for_the_original,
};
use crate::cluster::Cluster;
use leasehold_testkit::process::Process;

/// A tab marks each field that the earlier program lacks.
const KEPT: &str =
    "{\"points\":5,\"visits\":[{\"id\":1,\t\"floor\":0},{\"id\":2}],\t\"consent\":false,\t\"credit\":0}";

async fn start_later(url: &str) -> Replica {
    let mut program = Process::role(FIELDS_ROLE);
    program.env("LATER", "1");
    Replica::start(program, "later", url).await
}

/// `read` is what the replica must find, in the state and in the checkpoint of this name.
async fn visit(replica: &mut Replica, name: &str, read: &str) {
    for stored in ["state", "checkpoint"] {
        assert_eq!(replica.ask(&format!("{stored} {name}")).await, read, "{stored} {name}");
    }
}

pub(super) async fn assert_kept_fields_are_read_and_written_alike(cluster: &Cluster, url: &str) {
    let rows =
        |key| cluster.sql(&format!("SELECT kind, state FROM @state WHERE key = '{key}' ORDER BY kind"));
    let recorded = rows("rolled-back");
    assert_eq!(recorded, format!("checkpoint|{KEPT}\nguest|{KEPT}"));

    let mut later = start_later(url).await;
    visit(&mut later, "today", r#"{"credit":0,"consent":null,"visits":[]}"#).await;
    later.stop().await;

    let mut earlier = Replica::start(Process::role(FIELDS_ROLE), "earlier", url).await;
    visit(&mut earlier, "today", r#"{"points":0,"visits":[{"id":1}]}"#).await;
    earlier.stop().await;
    assert_eq!(rows("today"), recorded);

    let mut later = start_later(url).await;
    // The kept `credit` gives way to its alias, and the other kept fields return.
    let read = r#"{"credit":5,"consent":false,"visits":[{"id":1,"floor":0},{"id":2,"floor":null}]}"#;
    visit(&mut later, "rolled-back", read).await;
    later.stop().await;
}

#[tokio::test]
async fn a_rival_is_announced_as_the_release_announced_it() {
    let (cluster, url) = sqlite_of(WITH_KEPT_FIELDS);
    pass_for_the_original(&cluster);
    let recorded = fixture(WITH_KEPT_FIELDS, "rivals.txt");
    assert_eq!(recorded.trim(), r#"tallies-2/rivals|{"replica":"4 tallies-4","priority":0}"#);
    let mut program = Process::role(CHANGE_ROLE);
    program.env("SHARDS", "4").env("REPLACING", "tallies-2");
    let replica = Replica::start(program, "new", &url).await;
    let live = "SELECT name, value FROM entry WHERE name LIKE '%/rivals' AND boot != 'an earlier boot'";
    cluster.until(live, recorded.trim()).await;
    replica.stop().await;
}
