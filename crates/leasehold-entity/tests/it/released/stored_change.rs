//! What came with release 0.1.7 means the same today: a replaced group, and the checkpoints and messages of bulk sends.
//!
//! `fill_tallies` in `write.sh` has the orders that made the rows.

use super::{CHANGE_ROLE, Replica};
use crate::cluster::Cluster;
use leasehold_testkit::process::Process;

const WAITING: &str = "SELECT count(*) FROM @message WHERE kind = 'tally'";

pub(super) async fn assert_bulk_sends_go_on(cluster: &Cluster, url: &str) {
    assert_eq!(cluster.sql(WAITING), "4");
    cluster.sql("DELETE FROM @state WHERE kind = 'tally' AND key = 'gone'");
    let mut program = Process::role(CHANGE_ROLE);
    program.env("SHARDS", "4").env("REPLACING", "tallies-2");
    let mut replica = Replica::start(program, "new", url).await;
    assert_eq!(replica.ask("import").await, "4");
    assert_eq!(replica.ask("bonus").await, "2");
    cluster.until(WAITING, "0").await;
    assert_eq!(replica.ask("add imported 0 read").await, "10", "the import goes on behind its second row");
    assert_eq!(replica.ask("add kept 0 read").await, "101", "the bonus is paid once");
    assert_eq!(replica.ask("add gone 0 read").await, "0", "a deleted entity stays deleted");
    replica.stop().await;
}
