//! Trouble in one table, or in one maintenance job, concerns only the work that needs it.

use crate::{
    agent::{Agents, Msg, Step, World, note, send},
    cluster::{Cluster, MINUTE, SECOND, assert_failed, on_both},
};
use leasehold_entity::{
    Storage,
    extension::{admin::Admin, in_memory},
};
use leasehold_service::{CallError, Reason};
use std::{
    sync::{Arc, Mutex},
    time::SystemTime,
};
use tokio::time::sleep;
use tracing_subscriber::{Layer, layer::Context, prelude::*};

on_both!(receipts_are_swept_while_histories_cannot_be, histories_are_swept_while_receipts_cannot_be);

const EXPIRED_RECEIPTS: &str = "SELECT count(*) FROM @receipt WHERE call_id = 'old'";
const EXPIRED_ENTRIES: &str = "SELECT count(*) FROM @history WHERE key = 'old'";

/// Serves as the role `app` on PostgreSQL, with one receipt and one entry that have expired. Nothing can be deleted from the table.
async fn serve_without_deletions(cluster: &Cluster, table: &str) -> Agents {
    let mut storage = cluster.storage().await;
    let long_ago = if cluster.url().starts_with("sqlite") {
        cluster.sql(&format!(
            "CREATE TRIGGER keep BEFORE DELETE ON @{table} BEGIN SELECT RAISE(ABORT, 'kept'); END"
        ));
        "1000"
    } else {
        let url = url_of_app(cluster, &format!("REVOKE DELETE ON @{table} FROM app")).await;
        storage = Storage::connect(&url).await.unwrap();
        "'2000-01-01'"
    };
    cluster.sql(&format!("INSERT INTO @receipt VALUES ('old', 'agent', 'old', 'null', {long_ago})"));
    cluster.sql(&format!(
        "INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger)
        VALUES (1, {long_ago}, {long_ago}, 0, 'agent', 'old', 'call')"
    ));
    Agents::on::<false>(cluster, storage, "a", &World::new(0), |host| host).await
}

/// Installs the tables, and makes a role with all rights that a replica needs. Then it runs the statement.
async fn url_of_app(cluster: &Cluster, statement: &str) -> String {
    cluster.storage().await;
    cluster.sql(&format!(
        "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA leasehold_entity TO app;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA leasehold_entity TO app; {statement}"
    ));
    cluster.url().replacen("//postgres", "//app", 1)
}

/// One kind with a history, and one without.
async fn serve_both_kinds(cluster: &Cluster, url: &str) -> (Agents, Agents) {
    let world = World::new(0);
    let storage = Storage::connect(url).await.unwrap();
    let audited =
        Agents::on::<false>(cluster, storage.clone(), "a", &world, |host| host.keep_history(60 * MINUTE))
            .await;
    let plain = Agents::on::<true>(cluster, storage, "b", &world, |host| host).await;
    (audited, plain)
}

async fn receipts_are_swept_while_histories_cannot_be(cluster: Cluster) {
    let _agents = serve_without_deletions(&cluster, "history").await;
    cluster.until(EXPIRED_RECEIPTS, "0").await;
    assert_eq!(cluster.sql(EXPIRED_ENTRIES), "1");
}

async fn histories_are_swept_while_receipts_cannot_be(cluster: Cluster) {
    let _agents = serve_without_deletions(&cluster, "receipt").await;
    cluster.until(EXPIRED_ENTRIES, "0").await;
    assert_eq!(cluster.sql(EXPIRED_RECEIPTS), "1");
}

/// Collects the messages of the warnings.
struct Warnings(Arc<Mutex<Vec<String>>>);

impl<S: tracing::Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
            if *event.metadata().level() == tracing::Level::WARN && field.name() == "message" {
                self.0.lock().unwrap().push(format!("{value:?}"));
            }
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_of_upkeep_that_is_refused_warns_once_and_makes_no_replica_unfit() {
    let refusals: [&[&str]; 3] = [
        &[
            "CREATE TRIGGER keep BEFORE DELETE ON @receipt BEGIN SELECT RAISE(ABORT, 'kept'); END",
            "INSERT INTO @receipt VALUES ('old', 'agent', 'old', 'null', 1)",
        ],
        &["ALTER TABLE @history RENAME COLUMN expires_at TO other"],
        &["ALTER TABLE @lease_store RENAME COLUMN is_contested TO other"],
    ];
    for refusal in refusals {
        let cluster = Cluster::memory().await;
        let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH + MINUTE).await.unwrap();
        let agents = Agents::on::<false>(&cluster, storage, "a", &World::new(0), |host| host).await;
        let warnings = Arc::default();
        let _log = tracing_subscriber::registry().with(Warnings(Arc::clone(&warnings))).set_default();
        sql(refusal).unwrap();
        sleep(MINUTE).await;
        agents.tell("x", [note(1)]).await.unwrap();
        assert_eq!(*warnings.lock().unwrap(), ["a job of upkeep has failed; calls go on"], "{refusal:?}");
        assert_eq!(agents.node.shutdown(MINUTE).await, leasehold::Stopped::Clean);
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_of_the_kind_that_keeps_failing_keeps_warning() {
    let cluster = Cluster::memory().await;
    let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH + MINUTE).await.unwrap();
    let _agents = Agents::on::<false>(&cluster, storage, "a", &World::new(0), |host| host).await;
    let (warnings, _captured) = crate::failures::logs::Warnings::capture();
    sql(&["ALTER TABLE @lease_store RENAME COLUMN address TO other"]).unwrap();
    sleep(2 * MINUTE).await;
    assert_eq!(warnings.values("step"), [r#""checking the store of a kind""#; 2]);
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_history_that_may_only_grow_refuses_only_its_own_erasure() {
    let cluster = Cluster::postgres().await;
    let url = url_of_app(&cluster, "REVOKE UPDATE, DELETE ON @history FROM app").await;
    let (audited, plain) = serve_both_kinds(&cluster, &url).await;
    for agents in [&audited, &plain] {
        agents.tell("x", [note(1)]).await.unwrap();
    }
    plain.tell("x", [Step::Erase]).await.unwrap();
    assert_failed(audited.tell("x", [Step::Erase]).await, "its history cannot be erased");
    assert_eq!(cluster.sql("SELECT kind FROM @state"), "agent");

    cluster.sql("REVOKE INSERT ON @history FROM app");
    plain.tell("y", [note(1)]).await.unwrap();
    plain.tell("y", [Step::Erase]).await.unwrap();
    assert_failed(audited.tell("x", [note(2)]).await, "permission denied");

    plain.tell("z", [note(1)]).await.unwrap();
    let admin = Admin::open(&url, false).await.unwrap();
    let lease = admin.entity("other", "z", 1).await.unwrap().lease;
    assert_eq!(admin.erase("other", &lease, &["z".into()]).await.unwrap(), [true]);
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_policy_that_shows_all_rows_of_one_table_fails_no_call() {
    let cluster = Cluster::postgres().await;
    let url = url_of_app(&cluster, "").await;
    for table in ["history", "history_floor", "message", "suspect", "task_run", "lease_store"] {
        cluster.sql(&format!(
            "ALTER TABLE @{table} ENABLE ROW LEVEL SECURITY; CREATE POLICY open ON @{table} USING (true)"
        ));
        // Each has sessions of its own, and so begins with the cheaper check.
        let (audited, plain) = serve_both_kinds(&cluster, &url).await;
        audited.tell(table, [send(table, [note("message")])]).await.unwrap();
        audited.until(table, &["message"]).await;
        audited.tell(table, [Step::Erase]).await.unwrap();
        for agents in [audited, plain] {
            assert_eq!(agents.node.shutdown(MINUTE).await, leasehold::Stopped::Clean);
        }
        cluster.sql(&format!("ALTER TABLE @{table} DISABLE ROW LEVEL SECURITY"));
    }
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_policy_that_hides_entries_is_named_and_fails_only_the_work_that_needs_them() {
    let cluster = Cluster::postgres().await;
    let url = url_of_app(&cluster, "").await;
    let (audited, plain) = serve_both_kinds(&cluster, &url).await;
    audited.tell("x", [note(1)]).await.unwrap();
    cluster.sql("ALTER TABLE @history ENABLE ROW LEVEL SECURITY");

    plain.tell("x", [note(1)]).await.unwrap();
    assert_failed(plain.tell("x", [Step::Erase]).await, "history has row security");
    let told = audited.all.key("y").timeout(5 * SECOND).tell(Msg::Do(vec![note(1)])).await;
    assert!(
        matches!(&told, Err(CallError::NotDelivered(Reason::Database(why))) if why.contains("history has row security")),
        "{told:?}"
    );
    let admin = Admin::open(&url, false).await.unwrap();
    let findings = admin.diagnose().await.unwrap();
    assert!(findings.iter().any(|finding| finding.code == "row-security"), "{findings:?}");
    let lease = admin.entity("agent", "x", 1).await.unwrap().lease;
    let erased = admin.erase("agent", &lease, &["x".into()]).await;
    assert!(
        erased.as_ref().is_err_and(|error| error.to_string().contains("row security")),
        "I28: {erased:?}"
    );
    assert_eq!(cluster.sql("SELECT count(*) FROM @state WHERE kind = 'agent'"), "1");
}

#[tokio::test(start_paused = true)]
async fn a_mailbox_does_not_stay_full_because_it_can_no_longer_be_counted() {
    let cluster = Cluster::memory().await;
    let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH + MINUTE).await.unwrap();
    let agents = Agents::on::<false>(&cluster, storage, "a", &World::new(0), |host| host).await;
    sql(&["WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
        INSERT INTO @message (kind, key, slot, body, sent_at, due_at, failures) SELECT 'agent', 'full', 0, '', 0, 1 << 50, 1 FROM n"])
    .unwrap();
    sleep(5 * SECOND).await;
    let tell = async || agents.tell("x", [send("full", [])]).await;
    assert_eq!(tell().await, Err(CallError::NotDelivered(Reason::Overloaded)));

    sql(&["ALTER TABLE @assignment RENAME COLUMN shards TO other", "DELETE FROM @message"]).unwrap();
    sleep(2 * MINUTE).await;
    tell().await.unwrap();
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lock_on_histories_holds_up_other_kinds_only_once() {
    // A lone call without messages tries two functions.
    count_waits_for_lock("history", note(1), "2").await;
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lock_on_messages_holds_up_other_kinds_only_once() {
    count_waits_for_lock("message", send("y", []), "1").await;
}

/// All commits wait while one waits for a lock, so that must not happen for each key. `step` needs the table.
#[cfg(feature = "_all-tests")]
async fn count_waits_for_lock(table: &str, step: Step, expected: &str) {
    let cluster = Cluster::postgres().await;
    cluster.storage().await;
    let (audited, plain) = serve_both_kinds(&cluster, &cluster.url()).await;
    // A sequence also counts the commits that are rolled back.
    cluster.sql(
        "CREATE SEQUENCE public.attempts;
        CREATE FUNCTION count_attempt() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.attempts'); RETURN NEW; END $$;
        CREATE TRIGGER counted BEFORE INSERT ON @state FOR EACH ROW WHEN (NEW.key LIKE 'waits-%') EXECUTE FUNCTION count_attempt()",
    );
    let attempts = "SELECT last_value FROM attempts WHERE is_called";
    let call = async |key: String, timeout| {
        audited.all.key(key).timeout(timeout).tell(Msg::Do(vec![note(0), step.clone()])).await
    };
    let mut locker = cluster.connect();
    locker.sql(&format!("BEGIN; LOCK @{table} IN SHARE MODE")).await;
    let beside = async {
        cluster.until(attempts, expected).await;
        for number in 0..5 {
            call(format!("waits-{number}"), SECOND / 20).await.unwrap_err();
            plain.tell("x", [note(number)]).await.unwrap();
        }
        assert_eq!(cluster.sql(attempts), expected);
        locker.sql("COMMIT").await;
    };
    let (first, ()) = tokio::join!(call("waits-first".into(), MINUTE), beside);
    // It is given up if the lock has lasted for five seconds.
    if first.is_err() {
        assert_failed(first, "is locked by another transaction");
    }
    call("later".into(), MINUTE).await.unwrap();
}
