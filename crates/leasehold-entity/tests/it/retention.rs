//! Corrects the expiries of histories beside a running owner.

use crate::{
    agent::{Agent, Agents, Step, World, note},
    cluster::{Cluster, Database, MINUTE, on_both},
};
use leasehold_entity::extension::admin::{Admin, Error, Retention, RetentionPreview, Shortening};
use std::{cell::Cell, time::Duration};

on_both!(
    a_shorter_time_lasts_beside_the_owner_and_no_number_returns,
    a_longer_time_holds_before_the_deploy_and_brings_nothing_back,
    #[ignore = "takes long"]
    expiries_keep_their_order_at_each_step_beside_a_busy_key,
);

const HOUR: Duration = Duration::from_hours(1);
const YEAR: Duration = Duration::from_hours(365 * 24);

async fn keeping(cluster: &Cluster, time: Duration) -> (Agents, Admin) {
    let agents = Agents::with::<false>(cluster, "a", &World::new(0), |host| host.keep_history(time)).await;
    let admin = Admin::beside(&agents.storage).await.unwrap();
    (agents, admin)
}

async fn correct(admin: &Admin, time: Duration, shortening: Shortening) -> Retention {
    admin.keep_history("agent", time, shortening, drop).await.unwrap()
}

/// The SQL for so many minutes after the present moment.
fn in_minutes(cluster: &Cluster, minutes: i64) -> String {
    match cluster.database {
        Database::Postgres(_) => format!("now() + interval '{minutes} min'"),
        _ => format!("(unixepoch() + 60 * {minutes}) * 1000"),
    }
}

/// Stores the entries from 1 to `last`, as an earlier program has left them. Their times are in minutes from now.
fn store(cluster: &Cluster, kind: &str, key: &str, last: u32, committed: i64, expires: i64) {
    cluster.sql(&format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {last})
        INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger)
        SELECT i, {}, {}, 0, '{kind}', '{key}', 'call' FROM n",
        in_minutes(cluster, committed),
        in_minutes(cluster, expires),
    ));
}

/// For each key, how many of its entries last for more than a day.
fn lasting(cluster: &Cluster) -> String {
    let tomorrow = in_minutes(cluster, 24 * 60);
    cluster.sql(&format!(
        "SELECT key, count(*) FROM @history WHERE expires_at > {tomorrow} GROUP BY key ORDER BY key"
    ))
}

async fn numbers(agents: &Agents, key: &str) -> Vec<u64> {
    let entries = agents.storage.history::<Agent>(key).after::<String>(0, 100).await.unwrap();
    entries.iter().map(|entry| entry.sequence).collect()
}

async fn a_shorter_time_lasts_beside_the_owner_and_no_number_returns(cluster: Cluster) {
    let (agents, admin) = keeping(&cluster, HOUR).await;
    store(&cluster, "agent", "x", 3, -120, 500_000);
    store(&cluster, "agent", "idle", 7, -120, 500_000);
    store(&cluster, "other", "of another kind", 1, -120, 500_000);
    // The owner now has the long expiry in memory.
    agents.tell("x", [note(4)]).await.unwrap();
    assert_eq!(lasting(&cluster), "idle|7\nof another kind|1\nx|4");

    let preview = async |shortening| admin.preview_retention("agent", HOUR, shortening).await.unwrap();
    let nothing = RetentionPreview::default();
    assert_eq!(preview(Shortening::Forbidden).await, RetentionPreview { kept_longer: 11, ..nothing });
    assert_eq!(
        preview(Shortening::Allowed).await,
        RetentionPreview { would_shorten: 11, would_delete: 10, ..nothing }
    );
    let refused = correct(&admin, HOUR, Shortening::Forbidden).await;
    assert_eq!(refused, Retention { kept_longer: 11, ..Retention::default() });
    let allowed = correct(&admin, HOUR, Shortening::Allowed).await;
    assert_eq!(allowed, Retention { shortened: 11, ..Retention::default() });
    agents.tell("x", [note(5)]).await.unwrap();
    assert_eq!(lasting(&cluster), "of another kind|1");
    assert_eq!(numbers(&agents, "x").await, [4, 5], "I28");
    assert_eq!(correct(&admin, HOUR, Shortening::Allowed).await, Retention::default());
    assert_eq!(preview(Shortening::Allowed).await, nothing);

    cluster.until("SELECT count(*) FROM @history WHERE key = 'idle'", "0").await;
    agents.tell("idle", [note(8)]).await.unwrap();
    assert_eq!(numbers(&agents, "idle").await, [8], "I28");

    let unknown = admin.keep_history("agnet", HOUR, Shortening::Allowed, drop).await;
    assert!(matches!(unknown, Err(Error::Usage(_))), "{unknown:?}");
}

async fn a_longer_time_holds_before_the_deploy_and_brings_nothing_back(cluster: Cluster) {
    let (agents, admin) = keeping(&cluster, 10 * MINUTE).await;
    for key in ["x", "x", "erased"] {
        agents.tell(key, [note(1)]).await.unwrap();
    }
    agents.tell("erased", [Step::Erase]).await.unwrap();
    store(&cluster, "agent", "expired", 2, -20, -10);
    store(&cluster, "agent", "tombstone", 1, 0, 0);
    let epoch = if matches!(cluster.database, Database::Postgres(_)) { "'epoch'" } else { "0" };
    cluster.sql(&format!(
        "UPDATE @history SET expires_at = {epoch}, trigger = 'erasure' WHERE key = 'tombstone'"
    ));

    assert_eq!(
        correct(&admin, YEAR, Shortening::Forbidden).await,
        Retention { extended: 2, ..Retention::default() }
    );
    // The owner still has the short time, but its next entry must not expire before those.
    agents.tell("x", [note(3)]).await.unwrap();
    assert_eq!(lasting(&cluster), "x|3", "I28");
}

async fn expiries_keep_their_order_at_each_step_beside_a_busy_key(cluster: Cluster) {
    const DISORDER: &str = "SELECT count(*) FROM (
        SELECT expires_at, lag(expires_at) OVER (PARTITION BY key ORDER BY sequence) AS earlier FROM @history) pairs
        WHERE expires_at < earlier";
    let (agents, admin) = keeping(&cluster, HOUR).await;
    store(&cluster, "agent", "busy", 1200, -1, 59);
    store(&cluster, "agent", "quiet", 700, -1, 59);
    let steps = Cell::new(0);
    let check = |_| {
        assert_eq!(cluster.sql(DISORDER), "0", "I28");
        steps.set(steps.get() + 1);
    };
    let corrections = async {
        admin.keep_history("agent", YEAR, Shortening::Allowed, check).await.unwrap();
        assert!(lasting(&cluster).ends_with("quiet|700"));
        admin.keep_history("agent", HOUR, Shortening::Allowed, check).await.unwrap();
    };
    let calls = async {
        loop {
            let call = || agents.tell("busy", [Step::Record(String::new())]);
            tokio::try_join!(call(), call(), call()).unwrap();
        }
    };
    tokio::select! {
        () = corrections => {}
        never = calls => never,
    }
    agents.tell("busy", [note("last")]).await.unwrap();
    assert!(steps.get() >= 16, "{} steps", steps.get());
    assert_eq!(cluster.sql(DISORDER), "0", "I28");
    assert_eq!(lasting(&cluster), "");
}
