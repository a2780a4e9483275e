//! A group of one version replaces a group of the other, and is rolled back.

use super::{
    CHANGE_ROLE, Replica,
    fleet::{install_release, released},
};
use crate::cluster::Cluster;
use leasehold_testkit::{process::Process, steps::eventually};
use std::process::Command;

async fn replace_and_roll_back(cluster: &Cluster, mut former: Command, mut successor: Command) {
    let (url, _) = &install_release(cluster).await;
    former.env("SHARDS", "2");
    let mut former = Replica::start(former, "former", url).await;
    assert_eq!(former.ask("add ada 1 first").await, "1");
    let broken = former.ask("import 3").await;
    assert!(broken.contains("the source is broken"), "{broken}");

    successor.env("SHARDS", "4").env("REPLACING", "tallies-2");
    let mut successor = Replica::start(successor, "successor", url).await;
    assert_eq!(successor.ask("add ada 1 second").await, "2");
    cluster.until("SELECT count(*) FROM @owner WHERE lease LIKE 'tallies-4/shard/%'", "4").await;
    assert_eq!(successor.ask("add ada 1 first").await, "1", "the receipt answers");
    assert_eq!(former.ask("add ada 1 third").await, "3", "a caller of the former group follows the kind");
    assert_eq!(successor.ask("import").await, "4");

    successor.stop().await;
    eventually("the former group has the kind again", async || former.ask("add ada 1 fourth").await == "4")
        .await;
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert_eq!(former.ask("add imported 0 read").await, "10", "a row was lost or doubled");
    former.stop().await;
}

async fn in_both_directions(cluster: impl AsyncFn() -> Cluster) {
    let old = || released("changes");
    let new = || Process::role(CHANGE_ROLE);
    replace_and_roll_back(&cluster().await, old(), new()).await;
    replace_and_roll_back(&cluster().await, new(), old()).await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_sqlite() {
    Box::pin(in_both_directions(async || Cluster::sqlite())).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and the programs of the last release"]
async fn extended_on_postgres() {
    Box::pin(in_both_directions(Cluster::postgres)).await;
}
