//! A rolling upgrade and its rollback: replicas of a release and of this version serve one group.

use super::{
    LAST, LAST_WITHOUT_MESSAGES, ROLE, Replica,
    program::{BUSY_KEYS, SHARDS},
    url_of,
};
use crate::cluster::{Cluster, Database};
use leasehold::shards::Layout;
use leasehold_testkit::{
    process::Process,
    steps::{PATIENCE, eventually},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{path::PathBuf, process::Command};

const ACCOUNTS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

/// `release` is the variable that names one of its programs.
pub(super) fn released(release: &str, example: &str) -> Command {
    let Some(program) = std::env::var_os(release) else {
        eprintln!("\nunmet need: the programs of a release; run `cargo xtask release` in a full git clone");
        panic!("{release} is not set");
    };
    Command::new(PathBuf::from(program).with_file_name("examples").join(example))
}

pub(super) async fn install(mut program: Command, url: &str) {
    let mut process = Process::spawn(program.env("DATABASE", url).env("INSTALL", "1")).unwrap();
    assert!(process.exit(PATIENCE).await.success(), "{}", process.report());
}

/// This version starts on the tables of the last release as they are, and needs older ones migrated.
pub(super) async fn migrate_if_too_old(release: &str, owner: &str) {
    if release != LAST {
        install(Process::role(ROLE), owner).await;
    }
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

async fn upgrade_and_roll_back(cluster: &Cluster, release: &str) {
    let released = || released(release, "entities");
    let (url, owner) = &install_release(cluster, release).await;
    let mut old = Replica::start(released(), "old", url).await;
    until_it_leads_all(&mut old).await;
    old.ask("write").await;
    migrate_if_too_old(release, owner).await;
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

/// Who has paid which amount to whom.
type Transfer = (&'static str, String, &'static str);

/// Tries 100 random transfers, and returns those that were confirmed. The others must have had no effect.
async fn transfer(replica: &mut Replica, random: &mut StdRng) -> Vec<Transfer> {
    let mut confirmed = Vec::new();
    for _ in 0..50 {
        let [a, b] = ACCOUNTS.sample_array(random).unwrap();
        for (from, to) in [(a, b), (b, a)] {
            let amount = random.random_range(1..1_000_000).to_string();
            let answer = replica.ask(&format!("transfer {from} {amount} {to}")).await;
            confirmed.extend((answer == "Ok(())").then_some((from, amount, to)));
        }
    }
    confirmed
}

/// Release 0.1.4 refuses transfers, and leaves the messages to its shards waiting.
async fn upgrade_with_transfers(cluster: &Cluster) {
    let released = || released(LAST_WITHOUT_MESSAGES, "entities");
    let (url, owner) = &install_release(cluster, LAST_WITHOUT_MESSAGES).await;
    let (random, layout) = (&mut StdRng::seed_from_u64(1), Layout::new("carts", SHARDS).unwrap());
    let mut first = Replica::start(released(), "old", url).await;
    first.ask("write").await;
    install(Process::role(ROLE), owner).await;
    stop_writer(first, "old").await;
    let mut old = Replica::start(released(), "old", url).await;
    until_it_leads_all(&mut old).await;
    let mut new = Replica::of_this_version("new", url).await;
    eventually("each leads a shard", async || new.ask("leading").await == "1").await;

    let mut confirmed = transfer(&mut new, random).await;
    let of_new = layout.shard_of(confirmed[0].0);
    let waiting = confirmed.iter().filter(|(_, _, to)| layout.shard_of(to) != of_new).count();
    assert!(0 < waiting && waiting < confirmed.len(), "{confirmed:?}");
    cluster.until("SELECT count(*) FROM @message", &waiting.to_string()).await;

    // The release starts beside waiting messages, gets the shard that they wait for, and is then replaced.
    let mut last_old = Replica::start(released(), "old-again", url).await;
    confirmed.extend(tokio::join!(transfer(&mut new, random), old.stop()).0);
    eventually("it leads a shard", async || last_old.ask("leading").await == "1").await;
    confirmed.extend(transfer(&mut new, random).await);
    let mut last_new = Replica::of_this_version("new-again", url).await;
    confirmed.extend(tokio::join!(transfer(&mut new, random), last_old.stop()).0);
    let after_rollout = transfer(&mut last_new, random).await;
    assert_eq!(after_rollout.len(), 100);
    confirmed.extend(after_rollout);

    cluster.until("SELECT count(*) FROM @message", "0").await;
    for key in ACCOUNTS {
        let debits =
            confirmed.iter().filter(|(from, ..)| *from == key).map(|(_, amount, _)| format!("-{amount}"));
        let credits = confirmed.iter().filter(|(.., to)| *to == key).map(|(_, amount, _)| amount.clone());
        let (mut expected, mut stored) = (debits.chain(credits).collect::<Vec<_>>(), cluster.stored(key));
        expected.sort();
        stored.sort();
        assert_eq!(stored, expected, "a transfer of {key} was lost or doubled");
    }
    tokio::join!(new.stop(), last_new.stop());
}

/// Lets the release install its tables. Returns the addresses for replicas and for the owner of the tables.
pub(super) async fn install_release(cluster: &Cluster, release: &str) -> (String, String) {
    let released = || released(release, "entities");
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
    upgrade_and_roll_back(&Cluster::sqlite(), LAST).await;
}

#[tokio::test]
#[ignore = "needs the programs of release 0.1.4"]
async fn extended_with_0_1_4_on_sqlite() {
    upgrade_and_roll_back(&Cluster::sqlite(), LAST_WITHOUT_MESSAGES).await;
    upgrade_with_transfers(&Cluster::sqlite()).await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_postgres() {
    upgrade_and_roll_back(&Cluster::postgres().await, LAST).await;
}

#[tokio::test]
#[ignore = "needs the programs of release 0.1.4"]
async fn extended_with_0_1_4_on_postgres() {
    upgrade_and_roll_back(&Cluster::postgres().await, LAST_WITHOUT_MESSAGES).await;
    upgrade_with_transfers(&Cluster::postgres().await).await;
}
