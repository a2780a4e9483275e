//! An entry exists exactly if its turn has committed. The faults of replicas and servers are in the simulation.

use crate::{
    agent::{Agent, Agents, JobOf, Msg, Step, World, note, send, start, timer},
    cluster::{Cluster, MINUTE, SECOND, SHARDS, assert_failed, group, network, on_both},
};
use futures_util::future::{join_all, try_join_all};
use leasehold::store::{SystemWallClock, WallClock};
use leasehold_entity::{History, HistoryEntry, StorageError, TestEntity, extension::admin::Admin};
use leasehold_service::call;
use leasehold_testkit::steps::eventually;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

on_both!(
    each_turn_with_an_effect_has_one_entry,
    #[ignore = "takes long"]
    the_entries_have_the_order_of_the_state_through_a_handoff_and_come_in_pages,
    an_erasure_removes_the_history_and_a_deletion_does_not,
    #[ignore = "takes long"]
    a_long_history_is_hidden_by_its_erasure_and_deleted_later,
    entries_expire_in_their_order_and_no_number_returns,
    an_entry_that_is_refused_takes_its_turn_with_it,
);

fn record(text: impl ToString) -> Step {
    Step::Record(text.to_string())
}

async fn keeping(cluster: &Cluster, id: &str, world: &Arc<World>, time: Duration) -> Agents {
    Agents::with::<false>(cluster, id, world, |host| host.task::<JobOf<false>>().keep_history(time)).await
}

async fn all(history: &History) -> Vec<HistoryEntry<String>> {
    let mut all: Vec<HistoryEntry<String>> = Vec::new();
    loop {
        let page = history.after(all.last().map_or(0, |last| last.sequence), 70).await.unwrap();
        if page.is_empty() {
            return all;
        }
        all.extend(page);
    }
}

/// Repeats the only entry of a key.
fn lengthen(cluster: &Cluster, key: &str, length: u32) {
    cluster.sql(&format!(
        "WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < {length})
        INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger, recorded)
        SELECT i, committed_at, expires_at, bytes, kind, key, trigger, recorded FROM n, @history WHERE key = '{key}'"
    ));
}

async fn each_turn_with_an_effect_has_one_entry(cluster: Cluster) {
    let (agents, began) = (keeping(&cluster, "a", &World::new(1), 60 * MINUTE).await, SystemWallClock.time());
    let once = agents.all.key("x").once("1");
    for _ in 0..2 {
        once.tell(Msg::Do(vec![note("secret")])).await.unwrap();
    }
    // This one has the shortest way to the database.
    agents.tell("x", [note("secret")]).await.unwrap();
    call!(agents.all.key("x").once("read"), Msg::Log).unwrap();
    assert_failed(agents.tell("x", [record("never"), Step::Fail]).await, "told");
    assert_failed(agents.tell("x", vec![record("é".repeat(70_000)); 2]).await, "list of recorded values");
    agents.tell("x", [record("a\0"), record("b")]).await.unwrap();
    agents
        .tell("y", [send("x", [timer("t", Duration::ZERO, [start("j", [record("done")])])])])
        .await
        .unwrap();
    cluster.until("SELECT count(*) FROM @history WHERE key = 'x'", "6").await;

    let entries = all(&agents.storage.history::<Agent>("x")).await;
    let line = |entry: &HistoryEntry<String>| {
        assert!(
            entry.variant.as_deref() == Some("Do")
                && entry.time + SECOND > began
                && entry.time < began + 2 * MINUTE,
            "{entry:?}"
        );
        format!(
            "{} {} {:?} {}",
            entry.sequence,
            entry.trigger,
            entry.sender.as_ref().map(|(_, key)| key),
            entry.values.join("+")
        )
    };
    let wanted = [
        "1 call None ",
        "2 call None ",
        "3 call None a\0+b",
        r#"4 message Some("y") "#,
        r#"5 timer Some("x") "#,
        r#"6 result Some("x") done"#,
    ];
    assert_eq!(entries.iter().map(line).collect::<Vec<_>>(), wanted);
    assert!(!cluster.sql("SELECT * FROM @history").contains("secret"));
    assert_eq!(cluster.sql("SELECT recorded ->> 0 FROM @history WHERE trigger = 'result'"), "done");

    let typed = agents.storage.history::<Agent>("x").after::<u64>(0, 10).await;
    assert!(matches!(&typed, Err(StorageError::Unreadable(why)) if why.contains("entry 3")), "{typed:?}");
    assert!(matches!(
        agents.storage.history::<Agent>("").after::<u64>(0, 1).await,
        Err(StorageError::Config(_))
    ));

    let without = Agents::with::<true>(&cluster, "b", &World::new(0), |host| host).await;
    without.tell("x", [note(1)]).await.unwrap();
    assert_failed(without.tell("x", [record(1)]).await, "keep_history");
    assert_eq!(all(&without.storage.history::<Agent<true>>("x")).await, []);
}

async fn the_entries_have_the_order_of_the_state_through_a_handoff_and_come_in_pages(cluster: Cluster) {
    let world = World::new(0);
    let (a, b) = (
        keeping(&cluster, "a", &world, 60 * MINUTE).await,
        keeping(&cluster, "b", &world, 60 * MINUTE).await,
    );
    let write = async |writer: usize| {
        for n in 0..20 {
            let (key, text) = (["x", "y", "z"][n % 3], format!("{writer}.{n}"));
            let steps = [note(&text), record(&text)];
            if writer.is_multiple_of(2) {
                a.tell(key, steps).await
            } else {
                b.tell("sender", [send(key, steps)]).await
            }
            .unwrap();
        }
    };
    tokio::join!(join_all((0..16).map(write)), async {
        a.drain_to(&b).await;
        b.drain_to(&a).await;
    });
    cluster.until("SELECT count(*) FROM @message", "0").await;
    for key in ["x", "y", "z"] {
        let (history, log) = (b.storage.history::<Agent>(key), a.log(key).await);
        let entries = all(&history).await;
        assert!(log.len() > 70 && entries.iter().map(|entry| entry.sequence).eq(1..=log.len() as u64));
        assert_eq!(entries.iter().flat_map(|entry| entry.values.clone()).collect::<Vec<_>>(), log);
        assert!(history.before::<String>(u64::MAX, 2).await.unwrap().iter().eq(entries.iter().rev().take(2)));
        assert!(history.before::<String>(3, 9).await.unwrap().iter().eq(entries[..2].iter().rev()));
    }

    try_join_all((0..8).map(|_| a.tell("large", [record("x".repeat(250_000))]))).await.unwrap();
    let history = a.storage.history::<Agent>("large");
    assert_eq!((history.after::<String>(0, 99).await.unwrap().len(), all(&history).await.len()), (5, 8));
}

async fn an_erasure_removes_the_history_and_a_deletion_does_not(cluster: Cluster) {
    let agents = keeping(&cluster, "a", &World::new(0), 60 * MINUTE).await;
    for key in ["deleted", "erased", "long"] {
        agents.tell(key, [record("secret")]).await.unwrap();
    }
    agents.tell("deleted", [Step::Delete]).await.unwrap();
    // These are committed together.
    let steps = [vec![record("secret")], vec![record("secret"), Step::Erase], vec![record("new")]];
    try_join_all(steps.map(|steps| agents.tell("erased", steps))).await.unwrap();

    lengthen(&cluster, "long", 12_000);
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    for (lease, keys) in admin.by_shard("agent", vec!["long".into()]).await.unwrap() {
        admin.erase("agent", &lease, &keys).await.unwrap();
    }
    let rest = cluster.sql("SELECT key, coalesce(recorded ->> 0, '') FROM @history ORDER BY key, sequence");
    assert_eq!(rest, "deleted|secret\ndeleted|\nerased|new");
}

async fn a_long_history_is_hidden_by_its_erasure_and_deleted_later(cluster: Cluster) {
    let world = World::new(0);
    let a = keeping(&cluster, "a", &world, 60 * MINUTE).await;
    for key in ["x", "other"] {
        a.tell(key, [record("old")]).await.unwrap();
    }
    let b = keeping(&cluster, "b", &world, 60 * MINUTE).await;
    lengthen(&cluster, "x", 12_000);
    a.drain_to(&b).await;
    // This stands for a sweep that has not got so far.
    let is_sqlite = cluster.url().starts_with("sqlite");
    cluster.sql(match is_sqlite {
        true => "CREATE TRIGGER stay BEFORE DELETE ON @history WHEN OLD.sequence BETWEEN 5001 AND 11999 BEGIN SELECT RAISE(IGNORE); END",
        false => "CREATE FUNCTION stay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
            CREATE TRIGGER stay BEFORE DELETE ON @history FOR EACH ROW WHEN (OLD.sequence BETWEEN 5001 AND 11999) EXECUTE FUNCTION stay()",
    });
    let history = b.storage.history::<Agent>("x");
    let values = |entries: Vec<HistoryEntry<String>>| {
        entries.into_iter().flat_map(|entry| entry.values).collect::<Vec<_>>()
    };
    for (text, [from, to]) in [("erased again", [&b, &a]), ("new", [&a, &b])] {
        from.tell("x", [Step::Erase]).await.unwrap();
        assert_eq!(all(&history).await, []);
        // Only the tables tell the next owner where to go on.
        from.drain_to(to).await;
        to.tell("x", [record(text)]).await.unwrap();
        assert_eq!(values(all(&history).await), [text]);
        assert_eq!(values(history.before(u64::MAX, 9).await.unwrap()), [text]);
    }
    assert_eq!(all(&b.storage.history::<Agent>("other")).await.len(), 1);
    assert_eq!(
        cluster.sql("SELECT count(*) FROM @history WHERE trigger = 'erasure' AND recorded IS NULL"),
        "2"
    );

    cluster.sql(if is_sqlite { "DROP TRIGGER stay" } else { "DROP FUNCTION stay CASCADE" });
    cluster.until("SELECT count(*) FROM @history", "2").await;
    assert_eq!(cluster.sql("SELECT key, recorded ->> 0 FROM @history ORDER BY key"), "other|old\nx|new");

    // The sweep must not pause between the tombstones of many short histories.
    let epoch = if is_sqlite { "0" } else { "timestamptz 'epoch'" };
    cluster.sql(&format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
        INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger)
        SELECT 1, {epoch}, {epoch}, 0, 'agent', 'short ' || i, 'erasure' FROM n"
    ));
    cluster.until("SELECT count(*) FROM @history", "2").await;
}

/// The commit holds up all keys of its replica. The trigger counts the entries that go with the state.
#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_commit_of_an_erasure_deletes_a_bounded_number_of_entries() {
    let cluster = Cluster::postgres().await;
    cluster.storage().await;
    let agents = keeping(&cluster, "a", &World::new(0), 60 * MINUTE).await;
    let keys = ["a", "b", "c", "d", "e", "f"];
    for key in keys {
        agents.tell(key, [note(1)]).await.unwrap();
        lengthen(&cluster, key, 5100);
    }
    cluster.sql(
        "CREATE TABLE deleted (source name, xid xid8);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN INSERT INTO public.deleted VALUES (TG_TABLE_NAME, pg_current_xact_id()); RETURN NULL; END $$;
        CREATE TRIGGER note AFTER DELETE ON @history FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER note AFTER DELETE ON @state FOR EACH ROW EXECUTE FUNCTION note()",
    );
    try_join_all(keys.map(|key| agents.tell(key, [Step::Erase]))).await.unwrap();
    let commits = "SELECT count(*) FILTER (WHERE source = 'state') AS keys, count(*) FILTER (WHERE source = 'history') AS entries
        FROM deleted GROUP BY xid";
    let bounds = format!(
        "SELECT max(keys) > 1, min(entries) > 4990, max(entries) <= 5000 FROM ({commits}) commits WHERE keys > 0"
    );
    assert_eq!(cluster.sql(&bounds), "t|t|t");
    cluster.until("SELECT count(*) FROM @history", "0").await;
}

async fn entries_expire_in_their_order_and_no_number_returns(cluster: Cluster) {
    let world = World::new(0);
    let long = keeping(&cluster, "a", &world, 60 * MINUTE).await;
    long.tell("kept", [record(1)]).await.unwrap();
    let short = keeping(&cluster, "b", &world, SECOND).await;
    long.drain_to(&short).await;
    for key in ["kept", "x", "x", "x"] {
        short.tell(key, [record(2)]).await.unwrap();
    }
    cluster.until("SELECT key, count(*) FROM @history GROUP BY key", "kept|2").await;
    short.drain_to(&long).await;
    for key in ["kept", "x"] {
        long.tell(key, [record(3)]).await.unwrap();
    }
    assert_eq!(
        cluster.sql("SELECT key, sequence FROM @history ORDER BY key, sequence"),
        "kept|1\nkept|2\nkept|3\nx|4"
    );
}

async fn an_entry_that_is_refused_takes_its_turn_with_it(cluster: Cluster) {
    let agents = keeping(&cluster, "a", &World::new(0), MINUTE).await;
    cluster.sql(match cluster.url().starts_with("sqlite") {
        true => "CREATE TRIGGER no BEFORE INSERT ON @history WHEN NEW.recorded LIKE '%bad%' BEGIN SELECT RAISE(ABORT, 'no'); END",
        false => "ALTER TABLE @history ADD CONSTRAINT no CHECK (recorded::text NOT LIKE '%bad%')",
    });
    assert_failed(agents.tell("x", [note("bad"), record("bad")]).await, "no");
    agents.tell("x", [note("good"), record("good")]).await.unwrap();
    assert_eq!(
        (agents.log("x").await, cluster.sql("SELECT sequence FROM @history")),
        (vec!["good".into()], "1".into())
    );

    // An owner that is outranked writes nothing, whichever function it calls.
    for steps in [vec![note(1)], vec![record(1)], vec![send("y", [])]] {
        let count = || cluster.sql("SELECT count(*) FROM @history WHERE key = 'x'").parse::<u32>().unwrap();
        let before = count();
        cluster.sql("UPDATE @owner SET fence = fence + 1");
        agents.tell("x", steps).await.unwrap();
        assert_eq!(count(), before + 1);
    }
}

#[tokio::test]
async fn a_history_needs_a_time_in_range() {
    let cluster = Cluster::memory().await;
    let (storage, node) = (cluster.storage().await, cluster.node("a").await);
    let network = network(&node).await;
    let serve = async |time| {
        let host = storage.host::<Agent>(World::new(0)).keep_history(time);
        host.serve(&network, group(&node, "agent", SHARDS)).await.unwrap_err().to_string()
    };
    assert!(serve(Duration::ZERO).await.contains("from 1 s to 100 years"));
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_not_read_after_its_time() {
    let cluster = Cluster::memory().await;
    let agents = keeping(&cluster, "a", &World::new(0), MINUTE).await;
    agents.tell("x", [record(1)]).await.unwrap();
    let history = agents.storage.history::<Agent>("x");
    tokio::time::sleep(59 * SECOND).await;
    assert_eq!(all(&history).await.len(), 1);
    tokio::time::sleep(SECOND + SECOND / 100).await;
    assert_eq!(all(&history).await, []);
    agents.tell("x", [record(2)]).await.unwrap();
    eventually("the number goes on", async || all(&history).await[0].sequence == 2).await;
}

#[tokio::test]
async fn a_test_entity_has_the_same_history() {
    let mut agent = TestEntity::<Agent>::new("x", World::new(0));
    agent.tell(Msg::Do(vec![record("a"), timer("t", MINUTE, []), start("j", [])])).await.unwrap();
    call!(agent, Msg::Log).unwrap();
    agent.tell(Msg::Do(vec![record("never"), Step::Fail])).await.unwrap_err();
    agent
        .receive::<Agent<true>>("o", SystemTime::UNIX_EPOCH + SECOND, Msg::Do(vec![Step::NoteSentAt]))
        .await
        .unwrap();
    agent.run_timer("t").await.unwrap();
    agent.finish_task("j", Msg::Do(vec![record("b")])).await.unwrap();
    let line = |entry: HistoryEntry<String>| {
        format!("{} {} {}", entry.sequence, entry.trigger, entry.values.concat())
    };
    assert_eq!(
        agent.history().into_iter().map(line).collect::<Vec<_>>(),
        ["1 call a", "2 message ", "3 timer ", "4 result b"]
    );
    assert_eq!(agent.history::<String>()[1].sender, Some(("other".into(), "o".into())));
    assert_eq!(call!(agent, Msg::Log).unwrap(), ["1000"]);
    agent.tell(Msg::Do(vec![record("c"), Step::Erase])).await.unwrap();
    assert_eq!(agent.history::<String>(), []);
}
