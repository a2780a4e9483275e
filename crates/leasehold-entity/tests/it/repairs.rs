//! Stuck work is found and repaired beside its running owner.

use crate::{
    agent::{Agent, Agents, Job, JobOf, Step, World, note, send, start, timer},
    cluster::{Cluster, MINUTE, SECOND, network, on_both},
};
use leasehold::observe::Measurement;
use leasehold_entity::extension::admin::{
    Action, Admin, Failures, Filter, Group, Message, Options, Order, Page, Pages, Scope, Selection,
};
use leasehold_service::{CallError, Reason};
use leasehold_testkit::steps::eventually;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

on_both!(
    the_guide_corrects_a_malformed_message_in_its_place,
    the_keys_that_fail_wait_or_are_full_are_listed_and_retried,
    a_message_that_is_set_aside_during_its_turn_has_no_effect_until_it_is_revived,
    a_task_that_succeeds_after_it_was_selected_keeps_its_result,
    #[ignore = "takes long"]
    a_running_task_is_shown_and_gives_up_its_place_when_it_is_set_aside_or_dropped,
);

const fn by_id(id: i64) -> Selection<'static> {
    Selection { kind: "agent", key: None, id: Some(id) }
}

async fn rows(admin: &Admin, key: &str) -> [Vec<Message>; 4] {
    admin.entity("agent", key, 100).await.unwrap().rows
}

/// All pages as one.
async fn go_through(mut pages: Pages<'_>) -> Page {
    let mut all = Page::default();
    while let Some(page) = pages.next().await.unwrap() {
        all.rows.extend(page.rows);
        all.alarms.extend(page.alarms);
    }
    all
}

async fn the_keys_that_fail_wait_or_are_full_are_listed_and_retried(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(9)).await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    agents.tell("x", [send("oldest", [Step::Fail]), timer("later", 60 * MINUTE, [])]).await.unwrap();
    let paused = Job(1, vec![Step::RetryIn(60 * MINUTE), note("result")]);
    agents.tell("task", [Step::Start("j".into(), paused)]).await.unwrap();
    agents.tell("alarm", [Step::Alarm]).await.unwrap();
    agents
        .tell(
            "x",
            [vec![send("the fullest", [Step::Fail])], vec![send("the fullest", [note(1)]); 149]].concat(),
        )
        .await
        .unwrap();
    eventually("four have failed", async || admin.backlog("agent").await.unwrap().failing == 4).await;

    let backlog = admin.backlog("agent").await.unwrap();
    assert_eq!(
        (backlog.messages, backlog.tasks, backlog.dead_letters, backlog.is_partial),
        (151, 1, 0, false)
    );
    assert_eq!(backlog.oldest_due_at_ms, rows(&admin, "oldest").await[2][0].sent_at_ms);
    let stuck = async |order, limit| admin.stuck("agent", order, limit).await.unwrap().keys;
    let mut failing = stuck(Order::Failures, 9).await;
    assert!(failing.is_sorted_by(|a, b| a.failures >= b.failures));
    failing.sort_by(|a, b| a.key.cmp(&b.key));
    let wanted = [
        ("alarm", 1, "does not implement"),
        ("oldest", 1, "told"),
        ("task", 1, "a panic"),
        ("the fullest", 150, "told"),
    ];
    assert_eq!(failing.len(), wanted.len());
    for (found, (key, waiting, error)) in failing.iter().zip(wanted) {
        assert!(
            (&*found.key, found.waiting) == (key, waiting) && found.error.as_ref().unwrap().contains(error),
            "{found:?}"
        );
    }
    assert_eq!(
        [&stuck(Order::Oldest, 1).await[0].key, &stuck(Order::Most, 1).await[0].key],
        ["oldest", "the fullest"]
    );

    assert_eq!(stuck(Order::Oldest, 9).await.len(), wanted.len());
    assert!(admin.stuck("agent", Order::Failures, 3).await.unwrap().has_more);
    let filtered = admin.stuck_with_prefix("agent", "the", Order::Oldest, 1).await.unwrap();
    assert!(filtered.keys[0].key == "the fullest" && !filtered.has_more, "{filtered:?}");
    let some = admin.failures("agent", None, &Filter::default(), 1).await.unwrap();
    let whole = admin.failures("agent", None, &Filter::default(), 3).await.unwrap();
    let count = |failures: &Failures| failures.groups.iter().map(Group::count).sum::<u64>();
    assert_eq!([(count(&some), some.is_partial), (count(&whole), whole.is_partial)], [(2, true), (4, false)]);

    // A timer that has not failed is never early.
    let later = rows(&admin, "x").await[0][0].id;
    assert!(admin.act(&by_id(later), Action::Retry, 1).await.unwrap().is_empty());
    let all = Selection { kind: "agent", key: None, id: None };
    let retried = go_through(admin.pages(&all, Action::Retry, 9)).await;
    assert_eq!((retried.rows.len(), retried.alarms), (3, vec!["alarm".to_owned()]));
    agents.until("task", &["result"]).await;

    let first = rows(&admin, "the fullest").await[2][0].id;
    assert!(
        admin
            .act(&Selection { kind: "other", ..by_id(first) }, Action::SetAside, 1)
            .await
            .unwrap()
            .is_empty()
    );
    admin.act(&by_id(first), Action::Drop, 1).await.unwrap();
    agents.until("the fullest", &["1"; 149]).await;
    let of_key = Selection { key: Some("oldest"), ..all };
    assert_eq!(admin.act(&of_key, Action::SetAside, 9).await.unwrap().len(), 1);
    assert_eq!(rows(&admin, "oldest").await.map(|rows| rows.len()), [0, 0, 0, 1]);
}

async fn a_message_that_is_set_aside_during_its_turn_has_no_effect_until_it_is_revived(cluster: Cluster) {
    let world = World::new(0);
    let agents = Agents::start(&cluster, "a", &world).await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    for (key, last) in [("succeeds", note("aside")), ("fails", Step::Fail)] {
        world.gate.add_permits(1);
        agents
            .tell("x", [send(key, [Step::Wait, Step::Wait, last]), send(key, [note("next")])])
            .await
            .unwrap();
        eventually("its turn has begun", async || world.gate.available_permits() == 0).await;
        let id = rows(&admin, key).await[2][0].id;
        assert_eq!(admin.act(&by_id(id), Action::SetAside, 1).await.unwrap().len(), 1);
        // This call has its turn next, and builds on the one that will be rejected. It must not fail for that.
        let (behind, ()) = tokio::join!(biased; agents.tell(key, [send("x", [])]), async {
            agents.tell("x", [note("later than the call")]).await.unwrap();
            world.gate.add_permits(1);
        });
        behind.unwrap();
        cluster.until("SELECT count(*) FROM @message WHERE due_at IS NOT NULL", "0").await;
        agents.until(key, &["next"]).await;
        assert_eq!(
            rows(&admin, key).await[3].iter().map(|row| (row.id, row.failures)).collect::<Vec<_>>(),
            [(id, 0)]
        );
    }
    world.gate.add_permits(2);
    admin.act(&by_id(rows(&admin, "succeeds").await[3][0].id), Action::Revive, 1).await.unwrap();
    agents.until("succeeds", &["next", "aside"]).await;
}

async fn a_task_that_succeeds_after_it_was_selected_keeps_its_result(cluster: Cluster) {
    let world = World::new(0);
    let agents = Agents::start(&cluster, "a", &world).await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    for key in ["fails", "succeeds"] {
        let job = Job(1, vec![Step::RetryIn(60 * MINUTE), Step::Wait, note("result")]);
        agents.tell(key, [Step::Start("j".into(), job)]).await.unwrap();
    }
    cluster.until("SELECT count(*) FROM @message WHERE failures > 0", "2").await;
    let filter = Filter { trigger: Some("task".into()), ..Filter::default() };
    let options = Options { filter, scope: Scope::Failing, ..Options::default() };
    let mut pages =
        admin.pages_with(&Selection { kind: "agent", key: None, id: None }, Action::SetAside, options, 1);
    assert_eq!(pages.next().await.unwrap().unwrap().rows[0].key, "fails");

    // The task takes this permit, so the turn of its result waits, and the row stays.
    world.gate.add_permits(1);
    admin.act(&by_id(rows(&admin, "succeeds").await[1][0].id), Action::Retry, 1).await.unwrap();
    cluster.until("SELECT count(*) FROM @message WHERE task IS NULL", "1").await;
    let rest = go_through(pages).await.rows;
    assert!(rest.is_empty(), "{rest:?}");
    world.gate.add_permits(1);
    agents.until("succeeds", &["result"]).await;
}

async fn a_running_task_is_shown_and_gives_up_its_place_when_it_is_set_aside_or_dropped(cluster: Cluster) {
    let world = World::new(0);
    let agents =
        Agents::with::<false>(&cluster, "a", &world, |host| host.task::<JobOf<false>>().max_running_tasks(1))
            .await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    let task = async |key| rows(&admin, key).await[1].pop().unwrap();
    let until_shown = async |key| eventually("it is shown to run", async || task(key).await.is_running).await;
    agents.tell("x", [start("j", [note("x")])]).await.unwrap();
    until_shown("x").await;
    agents.tell("y", [start("j", [note("y")])]).await.unwrap();
    let (x, y) = (task("x").await, task("y").await);
    assert!(
        x.run.is_some_and(|run| run.replica == "a" && run.began_at_ms + 1000 > x.sent_at_ms.unwrap())
            && !y.is_running
    );

    admin.act(&by_id(x.id), Action::SetAside, 1).await.unwrap();
    until_shown("y").await;
    admin.act(&by_id(y.id), Action::Drop, 1).await.unwrap();
    world.until_running(0).await;
    cluster.until("SELECT count(*) FROM @task_run", "0").await;

    world.gate.add_permits(1);
    admin.act(&by_id(x.id), Action::Revive, 1).await.unwrap();
    agents.until("x", &["x"]).await;
    let ids: Vec<_> = world.runs.lock().unwrap().iter().map(|(id, _)| id.clone()).collect();
    assert!(ids.len() == 3 && ids[0] == ids[2] && agents.log("y").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiting_and_hanging_tasks_and_a_kind_that_nobody_serves_are_measured() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let gone = Agents::with::<true>(&cluster, "gone", &world, |host| host).await;
    let _ = gone.node.shutdown(MINUTE).await;
    drop(gone);
    let latest = Arc::new(Mutex::new(([0; 3], Duration::ZERO, Duration::ZERO)));
    let seen = latest.clone();
    let builder = cluster.builder("a").measure(move |measurement| {
        let (counts, waited, unserved) = &mut *seen.lock().unwrap();
        match *measurement {
            Measurement::EntityTasks { running, slow, waiting, oldest, .. } => {
                (*counts, *waited) = ([running, slow, waiting], oldest);
            }
            Measurement::EntityUnserved { group, waited, .. } => {
                assert_eq!(group.as_str(), "other");
                *unserved = waited;
            }
            _ => {}
        }
    });
    let node = builder.start().await.unwrap();
    let set = |host: leasehold_entity::Host<Agent>| host.task::<JobOf<false>>().max_running_tasks(2);
    let agents =
        Agents::serve(node.clone(), network(&node).await, cluster.storage().await, &world, set).await;
    for key in 0..22 {
        agents.tell(&key.to_string(), [start("j", []), Step::SendToOtherKind(vec![])]).await.unwrap();
    }
    for (minutes, wanted) in [(3, [2, 0, 20]), (6, [2, 2, 20])] {
        sleep(3 * MINUTE).await;
        let (counts, waited, unserved) = *latest.lock().unwrap();
        assert!(counts == wanted && waited.abs_diff(minutes * MINUTE) < 10 * SECOND, "{counts:?} {waited:?}");
        assert!(unserved.abs_diff(minutes * MINUTE) < 40 * SECOND, "{unserved:?}");
    }
}

/// A trigger raises the server's own error, because a full disk would need root.
#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_full_disk_names_itself_and_reads_go_on() {
    let (cluster, world) = (Cluster::postgres().await, World::new(0));
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let seen = outcomes.clone();
    let builder = cluster.builder("a").measure(move |measurement| match *measurement {
        Measurement::EntityCommit { outcome, .. } => seen.lock().unwrap().push(outcome),
        Measurement::EntityDiskFull { .. } => seen.lock().unwrap().push("full"),
        _ => {}
    });
    let node = builder.start().await.unwrap();
    let set = |host: leasehold_entity::Host<Agent>| host.max_failures(1);
    let agents =
        Agents::serve(node.clone(), network(&node).await, cluster.storage().await, &world, set).await;
    agents.tell("x", [note("before"), send("y", [Step::Wait, note("message")])]).await.unwrap();
    cluster.sql(
        "CREATE FUNCTION no_room() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full USING MESSAGE = 'No space left'; END $$;
        CREATE TRIGGER no_room BEFORE INSERT OR UPDATE ON @state FOR EACH ROW EXECUTE FUNCTION no_room()",
    );
    outcomes.lock().unwrap().clear();
    world.gate.add_permits(100);
    for key in ["x", "a", "b", "c", "d", "x"] {
        let told = agents.tell(key, [note("never")]).await;
        assert!(
            matches!(&told, Err(CallError::NotDelivered(Reason::Database(why))) if why.contains("No space left")),
            "{told:?}"
        );
    }
    let outcomes = outcomes.lock().unwrap().clone();
    assert!(outcomes.contains(&"full") && !outcomes.contains(&"ok"), "{outcomes:?}");
    assert_eq!(agents.log("x").await, ["before"]);

    cluster.sql("DROP FUNCTION no_room CASCADE");
    cluster.until("SELECT count(*) FROM @message", "0").await;
    agents.tell("x", [note("after")]).await.unwrap();
    assert_eq!([agents.log("x").await, agents.log("y").await].concat(), ["before", "after", "message"]);
}

/// The open transaction stands for the commit of an owner, or for a second operator. It takes a whole page away, and a part of the next.
#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_repair_goes_on_behind_the_rows_that_others_take_away_meanwhile() {
    const BLOCKED: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid'";
    let cluster = Cluster::postgres().await;
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    let _ = agents.node.shutdown(MINUTE).await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    let mut other = cluster.connect();
    for (action, rows) in [
        (Action::SetAside, "failures = 0"),
        (Action::Retry, "failures = 1"),
        (Action::Revive, "due_at = NULL"),
        (Action::Drop, "due_at = NULL"),
    ] {
        cluster.sql(&format!(
            "TRUNCATE @message RESTART IDENTITY; SELECT @send('agent', 'x', '1') FROM generate_series(1, 35); UPDATE @message SET {rows}"
        ));
        other.sql("BEGIN; DELETE FROM @message WHERE id <= 15").await;
        let repair = async {
            let mut pages = admin.pages(&Selection { kind: "agent", key: Some("x"), id: None }, action, 10);
            let mut changed = Vec::new();
            while let Some(page) = pages.next().await.unwrap() {
                changed.extend(page.rows.iter().map(|row| row.id));
                // A sender that never stops must not keep the repair going.
                cluster.sql("SELECT @send('agent', 'x', '1')");
            }
            changed
        };
        let (changed, _) = tokio::join!(repair, async {
            cluster.until(BLOCKED, "1").await;
            other.sql("COMMIT").await
        });
        assert_eq!(changed, Vec::from_iter(16..=35), "{action:?}");
    }

    cluster.sql("INSERT INTO @alarm SELECT 'agent', key, 0, now(), 1 FROM unnest('{a,b,c}'::text[]) key");
    other.sql("BEGIN; DELETE FROM @alarm WHERE key < 'c'").await;
    let all = Selection { kind: "agent", key: None, id: None };
    let (retried, _) = tokio::join!(go_through(admin.pages(&all, Action::Retry, 2)), async {
        cluster.until(BLOCKED, "1").await;
        other.sql("COMMIT").await
    });
    assert_eq!(retried.alarms, ["c"]);
}

async fn the_guide_corrects_a_malformed_message_in_its_place(cluster: Cluster) {
    const GUIDE: &str = include_str!("../../../../docs/guide/operating-entities.md");
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    for body in [r#"{"Do":[{"Notes":"1"}]}"#, r#"{"Do":[{"Note":"2"}]}"#, r#"{"Do":[{"Notes":"3"}]}"#] {
        admin.send("agent", "x", body).await.unwrap();
    }
    cluster.until("SELECT count(*) FROM @message WHERE failures > 0", "1").await;

    let recipe = &GUIDE[GUIDE.find("UPDATE leasehold_entity.message").unwrap()..];
    let recipe = recipe.split(';').next().unwrap().replace("leasehold_entity.", "@");
    cluster.sql(&recipe.replace("'cart'", "'agent'").replace("Append", "Notes").replace("Add", "Note"));
    go_through(admin.pages(&Selection { kind: "agent", key: None, id: None }, Action::Retry, 9)).await;
    agents.until("x", &["1", "2", "3"]).await;
}
