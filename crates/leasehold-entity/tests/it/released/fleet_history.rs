//! Both versions append to the same histories, erase them, and pass the ids of their calls on.

use super::{
    ROLE, Replica,
    fleet::{install, install_release, released, until_it_leads_all},
    history_program::LEDGER,
};
use crate::cluster::Cluster;
use leasehold_testkit::process::Process;

const MESSAGES: &str = "SELECT count(*) FROM @message";
/// So many calls at once share commits.
const ORDERS: usize = 50;

async fn take_all(to: &mut Replica, from: &mut Replica) {
    to.ask("weight 1").await;
    from.ask("weight 0").await;
    until_it_leads_all(to).await;
}

/// `first` begins the history of a new key, and `second` continues it. Each is called by the other.
async fn share_a_history(cluster: &Cluster, first: &mut Replica, second: &mut Replica, key: &str) {
    take_all(first, second).await;
    assert_eq!(second.ask(&format!("add {key} tea")).await, "1");
    assert_eq!(second.ask(&format!("echo {key} 30000")).await, "true", "a call and its reply in parts");
    second.ask(&format!("watch {key}")).await;
    second.ask(&format!("start {key} milk")).await;
    for progress in ["1 texts", r#"TaskStarted("milk")"#, r#"Event("milk")"#] {
        assert_eq!(second.ask("progress").await, progress);
    }
    cluster.until(MESSAGES, "0").await;

    take_all(second, first).await;
    first.ask(&format!("send sender salt {key}")).await;
    cluster.until(MESSAGES, "0").await;
    assert_eq!(first.ask(&format!("add {key} rice")).await, "4");
    let wanted = format!(
        "1 call Add tea, 2 call Start, 3 result Add (journal {key}) milk, 4 message Add (journal sender) salt, 5 call Add rice"
    );
    for reader in [first, second] {
        assert_eq!(reader.ask(&format!("history {key}")).await, wanted);
    }
}

/// `first` erases a history that is too long for one commit, and `second` goes on behind its tombstone.
async fn share_an_erasure(cluster: &Cluster, first: &mut Replica, second: &mut Replica, key: &str) {
    take_all(second, first).await;
    first.ask(&format!("add {key} secret")).await;
    cluster.sql(&format!(
        "WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < 12000)
        INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger, recorded)
        SELECT i, committed_at, expires_at, bytes, kind, key, trigger, recorded FROM n, @history WHERE key = '{key}'"
    ));
    take_all(first, second).await;
    second.ask(&format!("erase {key}")).await;
    assert_eq!(second.ask(&format!("history {key}")).await, "");

    take_all(second, first).await;
    assert_eq!(first.ask(&format!("add {key} new")).await, "1");
    // Its number depends on whether the sweep has got to the tombstone.
    let history = first.ask(&format!("history {key}")).await;
    assert_eq!(history.split_once(' ').map(|(_, rest)| rest), Some("call Add new"));
    cluster.until(&format!("SELECT count(*) FROM @history WHERE key = '{key}'"), "1").await;
}

/// The handler of each order hands the id of its call to a task, which calls the ledger with `once`.
async fn book_orders(cluster: &Cluster, owner: &mut Replica, caller: &mut Replica, name: &str) {
    take_all(owner, caller).await;
    caller.ask(&format!("orders {name} {ORDERS}")).await;
    cluster.until(MESSAGES, "0").await;
    let ledger = caller.ask(&format!("texts {LEDGER}")).await;
    let mut booked: Vec<usize> = ledger
        .split(' ')
        .filter_map(|text| text.strip_prefix(name)?.strip_prefix('-')?.parse().ok())
        .collect();
    booked.sort_unstable();
    assert_eq!(booked, Vec::from_iter(1..=ORDERS), "I14: a confirmed booking was lost or doubled");
}

async fn upgrade_and_roll_back(cluster: &Cluster) {
    let (url, owner) = &install_release(cluster).await;
    let mut old = Replica::start(released("histories"), "old", url).await;
    let mut new = Replica::with_histories("new", url).await;
    // The first round is on the tables as they are, and the last on those that the release has installed again.
    for (round, installer) in
        [None, Some(Process::role(ROLE)), Some(released("entities"))].into_iter().enumerate()
    {
        if let Some(installer) = installer {
            install(installer, owner).await;
        }
        book_orders(cluster, &mut old, &mut new, &format!("at{round}old")).await;
        book_orders(cluster, &mut new, &mut old, &format!("at{round}new")).await;
        share_a_history(cluster, &mut new, &mut old, &format!("ada-{round}")).await;
        share_a_history(cluster, &mut old, &mut new, &format!("bob-{round}")).await;
    }
    share_an_erasure(cluster, &mut old, &mut new, "cyd").await;
    share_an_erasure(cluster, &mut new, &mut old, "dan").await;

    new.stop().await;
    old.ask("weight 1").await;
    assert_eq!(old.ask("add bob-0 last").await, "5");
    assert!(old.ask("history bob-0").await.ends_with("5 call Add rice, 6 call Add last"));
    old.stop().await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_sqlite() {
    Box::pin(upgrade_and_roll_back(&Cluster::sqlite())).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and the programs of the last release"]
async fn extended_on_postgres() {
    Box::pin(upgrade_and_roll_back(&Cluster::postgres().await)).await;
}
