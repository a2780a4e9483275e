//! The messages, timers, tasks and named checkpoints of the release go on, and its store of leases is known.

use super::{
    Replica, fixture,
    mail_program::{Inbox, SHARDS},
};
use crate::cluster::{Cluster, Database, MINUTE, group, network};
use leasehold::store::{BootClock, Clock};
use leasehold_entity::{
    Storage,
    extension::admin::{Action, Admin, Selection},
};
use std::os::unix::fs::MetadataExt;
use tempfile::TempDir;

const BINDINGS: &str = "SELECT kind, lease, id FROM @lease_store WHERE kind IN ('cart', 'inbox')
    OR lease IN ('consumer', 'feeder') ORDER BY kind, lease";

fn inode(dir: &TempDir) -> u64 {
    dir.path().join("app.db").metadata().unwrap().ino()
}

/// Makes a restored dump pass for the database itself, within the day for which its store keeps its id. In a copy, the table
/// `lease_store` does not count.
pub(super) fn pass_for_the_original(cluster: &Cluster) {
    let (instance, unexpired) = match &cluster.database {
        Database::Sqlite(dir) => {
            leasehold_testkit::needs::linux();
            let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
            let until = BootClock.now().after(60 * MINUTE).as_nanos();
            (format!("'{}'", inode(dir)), format!("entry SET boot = '{}', until = {until}", boot.trim()))
        }
        _ => (
            "(SELECT 'postgres/' || system_identifier FROM pg_control_system())".into(),
            "leasehold.entry SET expires_at = '3000-01-01'".into(),
        ),
    };
    cluster.sql(&format!("UPDATE @lease_store SET instance = {instance}"));
    cluster.sql(&format!("UPDATE {unexpired} WHERE name = 'leasehold/store-id'"));
}

/// The store of the cluster's own nodes is not the recorded one.
pub(super) async fn assert_another_store_is_refused(cluster: &Cluster, url: &str) {
    let (node, storage) = (cluster.node("stranger").await, Storage::connect(url).await.unwrap());
    let (network, host) = (network(&node).await, storage.host::<Inbox>("stranger".into()));
    let error = host.serve(&network, group(&node, "inboxes", SHARDS)).await.unwrap_err().to_string();
    assert!(error.contains("another store of leases"), "{error}");
}

/// Each letter as `TEXT (SENDER)`.
async fn letters(replica: &mut Replica, key: &str) -> Vec<String> {
    replica.letters(key).await.iter().map(|letter| format!("{} ({})", letter.text, letter.from)).collect()
}

/// `write.sh` has the orders that made the rows.
pub(super) async fn assert_mail_goes_on(cluster: &Cluster, url: &str, release: &str) {
    let id_of = |task| cluster.sql(&format!("SELECT task_id FROM @message WHERE name = '{task}'"));
    let [hanging, failing] =
        ["hanging", "failing"].map(|task| format!("{task} {} (inbox {task})", id_of(task)));
    let bindings = cluster.sql(BINDINGS);
    assert_eq!(bindings.lines().count(), 4, "{bindings}");

    let mut replica = Replica::with_mail("new", url).await;
    cluster.until("SELECT key FROM @message WHERE kind = 'inbox' ORDER BY key", "dead\nlater").await;
    for (key, wanted) in [
        // The first of them had failed, and held up the others.
        (
            "blocked",
            &[
                "refused (inbox ada)",
                "\"mïlk\"\\ (inbox ada)",
                "left-2 (checkpoint feeder\tleft)",
                "second (inbox {ö}'%)",
                "sql ()",
            ][..],
        ),
        ("{ö}'%", &["sql ()"]),
        ("fed", &["left-1 (checkpoint feeder\tleft)", "rïght-1 (checkpoint feeder\trïght)"]),
        ("due", &["rings (inbox due)"]),
        ("later", &[]),
        ("hanging", &[&hanging]),
        ("failing", &[&failing]),
        ("result", &["refused (inbox result)"]),
        ("dead", &[]),
    ] {
        assert_eq!(letters(&mut replica, key).await, wanted, "{key}");
    }

    assert_eq!(replica.ask("feed left again").await, "3");
    assert_eq!(replica.ask("feed rïght again").await, "2");
    replica.ask("cancel later waits").await;
    let (admin, all) =
        (Admin::open(url, false).await.unwrap(), Selection { kind: "inbox", key: None, id: None });
    let dead = admin.act(&all, Action::List, 10).await.unwrap();
    let dead: Vec<_> = dead.iter().map(|row| (&*row.key, row.failures, row.error.as_deref())).collect();
    assert_eq!(dead, [("dead", 1, Some("not \"here\" ä"))]);
    admin.act(&all, Action::Revive, 10).await.unwrap();
    cluster.until("SELECT count(*) FROM @message WHERE kind = 'inbox'", "0").await;
    assert_eq!(letters(&mut replica, "dead").await, ["refused (inbox ada)"]);
    assert_eq!(letters(&mut replica, "again").await.len(), 2);
    assert_eq!(letters(&mut replica, "later").await, [""; 0]);

    // Replicas of two releases refuse each other unless these are the same.
    if let Database::Sqlite(dir) = &cluster.database {
        let live = "SELECT DISTINCT name, value FROM entry WHERE boot != 'an earlier boot'
            AND name IN ('inboxes/database', 'inboxes/kind', 'leasehold/store-id') ORDER BY name";
        let recorded = fixture(release, "rosters.txt");
        // The id of the database ends with the inode of its file.
        let recorded = recorded.replace("INODE", &inode(dir).to_string());
        cluster.until(live, recorded.trim()).await;
    }
    replica.stop().await;
    assert_eq!(cluster.sql(BINDINGS), bindings, "the store keeps its id");
}
