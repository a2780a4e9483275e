//! A rolling upgrade and its rollback: replicas of a release and of this version serve one group.

use super::{
    ROLE, Replica,
    program::{BUSY_KEYS, SHARDS},
    url_of,
};
use crate::cluster::{Cluster, Database};
use leasehold_testkit::{
    process::Process,
    steps::{PATIENCE, eventually},
};
use std::{path::PathBuf, process::Command};

/// A program of the last release, which `cargo xtask release` builds.
pub(super) fn released(example: &str) -> Command {
    let Some(program) = std::env::var_os("LEASEHOLD_RELEASED") else {
        eprintln!("\nunmet need: the programs of a release; run `cargo xtask release` in a full git clone");
        panic!("LEASEHOLD_RELEASED is not set");
    };
    Command::new(PathBuf::from(program).with_file_name("examples").join(example))
}

pub(super) async fn install(mut program: Command, url: &str) {
    let mut process = Process::spawn(program.env("DATABASE", url).env("INSTALL", "1")).unwrap();
    assert!(process.exit(PATIENCE).await.success(), "{}", process.report());
}

pub(super) async fn until_it_leads_all(replica: &mut Replica) {
    eventually("it leads all shards", async || replica.ask("leading").await == SHARDS.to_string()).await;
}

/// `from` hands all shards to `to`, and then calls it. `key` is new.
async fn hand_over(from: &mut Replica, to: &mut Replica, key: &str) {
    assert_eq!(from.ask(&format!("add {key} tea order-1")).await, "1");
    from.ask(&format!("subscribe {key}")).await;
    let count: u64 = from.ask("count").await.parse().unwrap();
    to.ask("weight 1").await;
    from.ask("weight 0").await;
    until_it_leads_all(to).await;

    assert_eq!(from.ask(&format!("add {key} tea order-1")).await, "1", "the receipt answers");
    assert_eq!(from.ask(&format!("add {key} milk")).await, "2");
    assert_eq!(from.ask("event").await, "milk");
    let failed = from.ask(&format!("fail {key}")).await;
    assert!(failed.to_lowercase().contains("failed") && failed.contains("out of stock"), "{failed}");
    assert_eq!(from.ask(&format!("remind {key} 0")).await, "Ok(())");
    let items = format!("items {key}");
    eventually("the alarm has run", async || from.ask(&items).await == "tea milk reminded").await;
    assert_eq!(to.ask("count").await, (count + 1).to_string());
}

/// Stops a replica that has been writing. Returns what it was told is committed, for each busy key.
async fn stop_writer(mut replica: Replica, name: &str) -> Vec<String> {
    let rounds: usize = replica.ask("written").await.parse().unwrap();
    assert!(rounds > 0, "{name} has written nothing");
    replica.stop().await;
    (0..rounds).map(|round| format!("{name}-{round}")).collect()
}

async fn upgrade_and_roll_back(cluster: &Cluster) {
    let released = || released("entities");
    let (url, owner) = &install_release(cluster).await;
    let mut old = Replica::start(released(), "old", url).await;
    until_it_leads_all(&mut old).await;
    old.ask("write").await;
    let mut new = Replica::of_this_version("new", url).await;
    new.ask("write").await;
    hand_over(&mut old, &mut new, "ada").await;
    install(Process::role(ROLE), owner).await;
    hand_over(&mut new, &mut old, "bob").await;

    // Each version starts on the tables that this one has installed. The release installs its own again.
    let mut written = stop_writer(new, "new").await;
    let mut new = Replica::of_this_version("new-again", url).await;
    new.ask("write").await;
    written.extend(stop_writer(old, "old").await);
    until_it_leads_all(&mut new).await;
    install(released(), owner).await;
    let mut old = Replica::start(released(), "old-again", url).await;
    old.ask("write").await;
    hand_over(&mut new, &mut old, "cyd").await;
    hand_over(&mut old, &mut new, "dan").await;

    // The rollback ends with the release alone, on what this version has left.
    written.extend(stop_writer(old, "old-again").await);
    written.extend(stop_writer(new, "new-again").await);
    let mut old = Replica::start(released(), "old", url).await;
    written.sort();
    for key in BUSY_KEYS {
        let items = old.ask(&format!("items {key}")).await;
        let mut items: Vec<_> = items.split(' ').collect();
        items.sort_unstable();
        assert_eq!(items, written, "a change of {key} was lost or doubled");
    }
    for key in ["ada", "bob", "cyd", "dan"] {
        assert_eq!(old.ask(&format!("add {key} tea order-1")).await, "1");
        assert_eq!(old.ask(&format!("items {key}")).await, "tea milk reminded");
    }
    assert_eq!(old.ask("count").await, "9");
    old.stop().await;
}

/// Lets the release install its tables. Returns the addresses for replicas and for the owner of the tables.
pub(super) async fn install_release(cluster: &Cluster) -> (String, String) {
    let released = || released("entities");
    let Database::Postgres(server) = &cluster.database else {
        let url = format!("{}?busy_timeout=30s", cluster.url());
        install(released(), &url).await;
        return (url.clone(), url);
    };
    let owner = url_of(server, "postgres");
    install(released(), &owner).await;
    server.sql(concat!("CREATE ROLE app LOGIN;", include_str!("../../stored/grants.sql")));
    (url_of(server, "app"), owner)
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_sqlite() {
    upgrade_and_roll_back(&Cluster::sqlite()).await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_postgres() {
    upgrade_and_roll_back(&Cluster::postgres().await).await;
}
