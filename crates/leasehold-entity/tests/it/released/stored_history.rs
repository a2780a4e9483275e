//! What came with release 0.1.6 means the same today: histories, tombstones, the floor, suspects, packs of receipts and eras.
//!
//! `fill_journals` in `write.sh` has the orders that made the rows.

use super::{
    Replica, WITH_HISTORIES,
    history_program::{Journal, Msg, SHARDS, entries},
};
use crate::cluster::{Cluster, Database};
use leasehold::Node;
use leasehold_entity::{
    Storage,
    extension::admin::{Action, Admin, Selection},
};
use leasehold_service::{
    Network, Reply, Transport,
    extension::{self, Attempt, Header},
};
use std::time::{Duration, SystemTime};

const ALL: Selection<'_> = Selection { kind: "journal", key: None, id: None };
const WAITING: &str = "SELECT count(*) FROM @message WHERE kind = 'journal' AND due_at IS NOT NULL";
const OWNERS: &str = "SELECT era FROM @owner WHERE kind = 'journal' ORDER BY lease";

pub(super) async fn assert_journals_go_on(cluster: &Cluster, url: &str, release: &str) {
    let is_postgres = matches!(cluster.database, Database::Postgres(_));
    let admin = Admin::open(url, false).await.unwrap();
    // Old marks are forgotten, and an old list of runs is not believed.
    let now = if is_postgres { "now()" } else { "1000 * unixepoch()" };
    cluster.sql(&format!("UPDATE @suspect SET marked_at = {now}"));
    cluster.sql(&format!("UPDATE @task_run SET seen_at = {now}"));
    assert_troubles_are_shown(&admin).await;
    assert_histories_are_read(cluster, url).await;
    let eras = is_postgres.then(|| eras_of(cluster));

    let mut replica = Replica::with_histories("new", url).await;
    assert_numbers_go_on(cluster, &mut replica).await;
    assert_suspects_are_set_aside(cluster, &admin, &mut replica).await;
    if let Some(before) = eras {
        if release == WITH_HISTORIES {
            assert_a_pack_answers_only_repetitions(cluster, url, &mut replica).await;
        }
        let after = eras_of(cluster);
        assert!(before.iter().all(|era| *era > 0), "{before:?}");
        assert!(after.len() == 2 && after.iter().zip(&before).all(|(now, then)| now >= then), "{after:?}");
    }
    replica.stop().await;
}

fn eras_of(cluster: &Cluster) -> Vec<u64> {
    cluster.sql(OWNERS).lines().map(|era| era.parse().unwrap()).collect()
}

async fn assert_troubles_are_shown(admin: &Admin) {
    let [_, tasks, ..] = admin.entity("journal", "hanging", 9).await.unwrap().rows;
    assert_eq!(tasks[0].run.as_ref().map(|run| &*run.replica), Some("web-3"));
    let alarm = admin.entity("journal", "failing", 9).await.unwrap().alarm.unwrap();
    assert_eq!(alarm.error.as_deref(), Some("no \"ink\" ä"));
    assert_eq!(dead_letters(admin).await, ["crashing-dead alarm"]);
}

/// Each as `KEY TRIGGER`.
async fn dead_letters(admin: &Admin) -> Vec<String> {
    let rows = admin.act(&ALL, Action::List, 9).await.unwrap();
    for row in &rows {
        assert!(row.error.as_ref().unwrap().contains("its process has ended 4 times"), "{row:?}");
    }
    rows.iter().map(|row| format!("{} {}", row.key, row.trigger)).collect()
}

/// No replica runs yet, so the entries behind the tombstone are still there.
async fn assert_histories_are_read(cluster: &Cluster, url: &str) {
    let storage = Storage::connect(url).await.unwrap();
    let history = |key| storage.history::<Journal>(key);
    assert_eq!(
        entries(&history("ada")).await.unwrap(),
        [
            "1 call Add \"mïlk\"\\",
            "2 message Add (journal {ö}'%) letter",
            "3 call Timer",
            "4 timer Add (journal ada) rings",
            "5 call Start",
            "6 result Add (journal ada) done",
            "7 call Alarm",
            "8 alarm ding dong",
        ]
    );
    let latest = history("ada").before::<String>(u64::MAX, 1).await.unwrap().remove(0);
    let days = latest
        .time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap()
        .div_duration_f64(Duration::from_hours(24));
    assert!(latest.sequence == 8 && (2019.0..2100.0).contains(&(1970.0 + days / 365.0)), "{latest:?}");

    assert_eq!(entries(&history("erased")).await.unwrap(), ["4 call Add new"]);
    assert_eq!(entries(&history("expired")).await.unwrap(), [""; 0]);
    let erased = cluster.sql("SELECT trigger FROM @history WHERE key = 'erased' ORDER BY sequence");
    assert_eq!(erased, "call\ncall\nerasure\ncall");
}

async fn assert_numbers_go_on(cluster: &Cluster, replica: &mut Replica) {
    for (order, answer) in [
        ("texts ada", "\"mïlk\"\\ letter rings done ding dong"),
        ("add ada more", "7"),
        ("add erased newer", "2"),
        ("history erased", "4 call Add new, 5 call Add newer"),
        // The floor keeps the numbers of its three expired entries from returning.
        ("add expired d", "4"),
        ("history expired", "4 call Add d"),
    ] {
        assert_eq!(replica.ask(order).await, answer, "{order}");
    }
    assert!(replica.ask("history ada").await.ends_with(", 8 alarm ding dong, 9 call Add more"));
    cluster.until("SELECT sequence FROM @history WHERE key = 'erased' ORDER BY sequence", "4\n5").await;
}

/// Nothing crashes in this replica, so only the marks of the release keep their work from running.
async fn assert_suspects_are_set_aside(cluster: &Cluster, admin: &Admin, replica: &mut Replica) {
    cluster.until("SELECT key FROM @alarm WHERE kind = 'journal'", "failing").await;
    cluster.until(WAITING, "0").await;
    cluster.until("SELECT count(*) FROM @suspect", "0").await;
    assert_eq!(
        dead_letters(admin).await,
        ["crashing-alarm alarm", "crashing-dead alarm", "crashing-timer timer"]
    );
    admin.act(&ALL, Action::Revive, 9).await.unwrap();
    cluster.until(WAITING, "0").await;
    for (key, texts) in [
        ("crashing-alarm", "ding dong"),
        ("crashing-dead", "ding dong"),
        ("crashing-timer", "never"),
        ("hanging", "late"),
    ] {
        assert_eq!(replica.ask(&format!("texts {key}")).await, texts, "{key}");
    }
}

/// The calls 1 to 8 of one proxy have added to the key `packed`, and each has got its number as its reply.
async fn assert_a_pack_answers_only_repetitions(cluster: &Cluster, url: &str, replica: &mut Replica) {
    let pack = cluster.sql("SELECT call_id FROM @receipt WHERE kind = '' AND reply LIKE '%;077;088'");
    assert!(pack.starts_with('\x7f'), "{pack:?}");
    let node = Node::builder(leasehold::connect(url).await.unwrap()).replica("old").start().await.unwrap();
    let network = Network::builder(&node, Transport::loopback()).start().await.unwrap();
    let shards = network.sharded::<Msg>("journals", SHARDS).unwrap();
    let add = async |key: &str, number: usize, attempt| -> usize {
        let id = format!("{pack}{number:02x}");
        let header = Header { key: key.into(), id: id.into(), attempt, watch: false };
        extension::call(&shards.key(key), Msg::Add("again".into(), Reply::none()), &header).await.unwrap()
    };
    for number in 1..=7 {
        assert_eq!(add("packed", number, Attempt::Repeated).await, number, "I15");
    }
    assert_eq!(replica.ask("texts packed").await, "n-1 n-2 n-3 n-4 n-5 n-6 n-7 n-8", "I15");
    // A first attempt that its repetition has overtaken counts as one, so this has an id that was not repeated.
    assert_eq!(add("packed", 8, Attempt::First).await, 9, "I14");
    // A task of the release passes the id of a call on to `once` as it is.
    assert_eq!(add("other", 7, Attempt::Once).await, 1, "I14");
    assert_eq!(replica.ask("texts other").await, "again", "I14");
}
