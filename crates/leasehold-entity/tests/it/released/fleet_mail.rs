//! A rolling upgrade and its rollback, while both versions send and handle messages, timers and tasks.

use super::{
    ROLE, Replica,
    fleet::{install, install_release, released, until_it_leads_all},
    mail_program::{Letter, RING},
};
use crate::cluster::Cluster;
use leasehold_testkit::{process::Process, steps::eventually};

/// A replica that has been writing since its start.
struct Writer {
    name: &'static str,
    replica: Replica,
}

impl Writer {
    /// Names that begin with `old` are those of the release.
    async fn start(name: &'static str, url: &str) -> Self {
        let mut replica = if name.starts_with("old") {
            Replica::start(released("messages"), name, url).await
        } else {
            Replica::with_mail(name, url).await
        };
        replica.ask("write").await;
        Self { name, replica }
    }

    /// Returns its name, and how many rounds it was told are committed.
    async fn stop(mut self) -> (&'static str, usize) {
        let rounds = self.replica.ask("written").await.parse().unwrap();
        self.replica.stop().await;
        (self.name, rounds)
    }

    async fn take_all_from(&mut self, other: &mut Self) {
        self.replica.ask("weight 1").await;
        other.replica.ask("weight 0").await;
        until_it_leads_all(&mut self.replica).await;
    }
}

/// Each leads one shard, until messages have crossed in both directions.
async fn share(a: &mut Writer, b: &mut Writer) {
    a.replica.ask("weight 1").await;
    b.replica.ask("weight 1").await;
    eventually("each leads a shard", async || {
        a.replica.ask("leading").await == "1" && b.replica.ask("leading").await == "1"
    })
    .await;
    let mut crossed = async || {
        let mut letters = Vec::new();
        for (key, _) in RING {
            letters.extend(a.replica.letters(key).await);
        }
        letters.retain(|letter| letter.text.ends_with("first"));
        [(a.name, b.name), (b.name, a.name)]
            .map(|(by, at)| letters.iter().filter(|letter| letter.by == by && letter.at == at).count())
    };
    let before = crossed().await;
    eventually("messages cross", async || crossed().await.iter().zip(before).all(|(now, then)| *now > then))
        .await;
}

/// `from` leaves a row of each sort that only `to` can finish, and hands all shards over. `key` is new.
async fn hand_over(cluster: &Cluster, from: &mut Writer, to: &mut Writer, key: &str) {
    from.take_all_from(to).await;
    for order in [
        "send source refused KEY",
        "send source behind KEY",
        "timer KEY rings 3600",
        "timer KEY cancelled 3600",
        "start KEY hanging",
        "start KEY failing",
        "start KEY refused-result",
    ] {
        from.replica.ask(&order.replace("KEY", key)).await;
    }
    let rows = format!("FROM @message WHERE key = '{key}'");
    cluster.until(&format!("SELECT count(*) {rows} AND failures > 0"), "3").await;
    let id_of =
        |task| format!("{task} {}", cluster.sql(&format!("SELECT task_id {rows} AND name = '{task}'")));
    let (hanging, failing) = (id_of("hanging"), id_of("failing"));
    from.replica.ask("feed shared fed").await;

    to.take_all_from(from).await;
    from.replica.ask(&format!("cancel {key} cancelled")).await;
    cluster.until(&format!("SELECT name {rows}"), "rings").await;
    from.replica.ask(&format!("watch {key}")).await;
    assert_eq!(from.replica.ask("update").await, "5 letters");
    cluster.sql(&format!("UPDATE @message SET due_at = sent_at WHERE key = '{key}'"));
    assert_eq!(from.replica.ask("update").await, "rings");

    let letters = from.replica.letters(key).await;
    assert!(letters.iter().all(|letter| letter.by == from.name && letter.at == to.name), "{letters:?}");
    assert_eq!(texts(&letters, |letter| letter.from == "inbox source"), ["refused", "behind"]);
    let mut own = texts(&letters, |letter| letter.from == format!("inbox {key}"));
    own.sort_unstable();
    assert_eq!(own, [&failing, &hanging, "refused-result", "rings"]);
}

fn texts(letters: &[Letter], is_wanted: impl Fn(&Letter) -> bool) -> Vec<&str> {
    letters.iter().filter(|letter| is_wanted(letter)).map(|letter| letter.text.as_str()).collect()
}

/// `written` has each writer, and its count of rounds.
async fn assert_all_arrived_once(replica: &mut Replica, written: &[(&str, usize)]) {
    for (sender, key) in RING {
        let letters = replica.letters(key).await;
        assert_eq!(letters.len(), written.iter().map(|(_, rounds)| 4 * rounds).sum::<usize>(), "{key}");
        for &(writer, rounds) in written {
            let wanted = |sorts: [&str; 2]| -> Vec<_> {
                (0..rounds).flat_map(|round| sorts.map(|sort| format!("{writer} {round} {sort}"))).collect()
            };
            let from = |sender| {
                let sender = format!("inbox {sender}");
                texts(&letters, |letter| {
                    letter.from == sender && letter.text.split(' ').next() == Some(writer)
                })
            };
            assert_eq!(
                from(sender),
                wanted(["first", "second"]),
                "a message to {key} was lost, doubled or reordered"
            );
            let (mut own, mut wanted) = (from(key), wanted(["timer", "task"]));
            own.sort_unstable();
            wanted.sort();
            assert_eq!(own, wanted, "a timer or a result of {key} was lost or doubled");
        }
    }
}

async fn upgrade_and_roll_back(cluster: &Cluster) {
    let (url, owner) = &install_release(cluster).await;
    let mut old = Writer::start("old", url).await;
    let mut new = Writer::start("new", url).await;
    share(&mut old, &mut new).await;
    hand_over(cluster, &mut old, &mut new, "ada").await;
    share(&mut old, &mut new).await;
    install(Process::role(ROLE), owner).await;
    share(&mut old, &mut new).await;
    hand_over(cluster, &mut new, &mut old, "bob").await;

    // Each version starts on the tables that this one has installed, and the upgrade is completed.
    let mut written = vec![new.stop().await];
    let mut new = Writer::start("new-again", url).await;
    written.push(old.stop().await);
    until_it_leads_all(&mut new.replica).await;
    let mut old = Writer::start("old-again", url).await;
    hand_over(cluster, &mut old, &mut new, "cyd").await;

    // The release installs its own again, and ends alone.
    share(&mut old, &mut new).await;
    install(released("entities"), owner).await;
    share(&mut old, &mut new).await;
    hand_over(cluster, &mut new, &mut old, "dan").await;
    share(&mut old, &mut new).await;
    written.extend([old.stop().await, new.stop().await]);
    let mut last = Replica::start(released("messages"), "old", url).await;
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert_all_arrived_once(&mut last, &written).await;
    assert_eq!(texts(&last.letters("fed").await, |_| true), ["shared-1", "shared-2", "shared-3", "shared-4"]);
    last.stop().await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_sqlite() {
    Box::pin(upgrade_and_roll_back(&Cluster::sqlite())).await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_on_postgres() {
    Box::pin(upgrade_and_roll_back(&Cluster::postgres().await)).await;
}
