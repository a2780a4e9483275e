//! Timers and tasks, which share their names.

use crate::{
    agent::{Agents, Chatter, Job, JobOf, Msg, Step, World, note, send, start, timer},
    cluster::{Cluster, MINUTE, SECOND, assert_failed, on_both},
};
use futures_util::future::try_join_all;
use leasehold_entity::{Progress, Update};
use leasehold_testkit::steps::{eventually, within};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

on_both!(
    the_rows_are_those_of_a_map_of_names,
    a_timer_that_was_read_does_not_come_after_its_cancellation,
    a_task_keeps_its_id_and_its_result_and_does_not_hold_up_its_key,
    a_handler_sees_when_its_message_was_sent_and_how_much_it_can_send,
);

const NOW: Duration = Duration::ZERO;

/// The calls of a round are committed together.
async fn the_rows_are_those_of_a_map_of_names(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    let (mut random, mut model) = (StdRng::seed_from_u64(7), BTreeMap::new());
    for round in 0..25 {
        let mut step = |n: u32| {
            let name = ["a", "ab", "b"][random.random_range(0..3)];
            match random.random_range(0..8) {
                0 => (model.clear(), Step::Delete).1,
                1 | 2 => (model.remove(name), Step::Cancel(name.into())).1,
                _ => {
                    (model.insert(name, 100 * round + n), timer(name, 60 * MINUTE, [note(100 * round + n)])).1
                }
            }
        };
        let calls: Vec<_> =
            (0..3).map(|call| agents.tell("x", [step(2 * call), step(2 * call + 1)])).collect();
        try_join_all(calls).await.unwrap();
        let rows: Vec<_> =
            model.iter().map(|(name, n)| format!(r#"{name}|{{"Do":[{{"Note":"{n}"}}]}}"#)).collect();
        assert_eq!(
            cluster.sql("SELECT name, body FROM @message ORDER BY name"),
            rows.join("\n"),
            "round {round}"
        );
    }
}

async fn a_timer_that_was_read_does_not_come_after_its_cancellation(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    let again = Step::TimerAtNowPlus("a".into(), SECOND / 10, vec![note("again")]);
    let first = [Step::NoteOrigin, Step::Cancel("a".into()), again, Step::Cancel("b".into())];
    agents.tell("x", [timer("a", NOW, first), timer("b", NOW, [note("never")])]).await.unwrap();
    cluster.until("SELECT count(*) FROM @message", "0").await;
    agents.until("x", &[r#"Some(("agent", "x")) None"#, "again"]).await;
}

async fn a_task_keeps_its_id_and_its_result_and_does_not_hold_up_its_key(cluster: Cluster) {
    let world = World::new(0);
    let agents = Agents::start(&cluster, "a", &world).await;
    let mut events = agents.all.key("x").subscribe().await.unwrap();
    agents.tell("x", [Step::Start("j".into(), Job(1, vec![Step::Fail]))]).await.unwrap();
    for event in ["run 0 of x", "run 1 of x"] {
        assert_eq!(within(events.recv()).await.unwrap().value, event);
    }
    agents.tell("x", [note("call")]).await.unwrap();
    world.gate.add_permits(1);
    cluster.until("SELECT failures FROM @message WHERE task IS NULL", "2").await;

    agents.tell("x", [start("j", [note("never")])]).await.unwrap();
    world.until_running(1).await;
    agents.tell("x", [start("j", [note("result")])]).await.unwrap();
    eventually("the next task runs", async || world.runs.lock().unwrap().len() == 4).await;
    world.until_running(1).await;
    world.gate.add_permits(1);
    agents.until("x", &["call", "result"]).await;
    let mut ids: Vec<_> = world.runs.lock().unwrap().iter().map(|(id, _)| id.clone()).collect();
    assert_eq!((ids.len(), &ids[0]), (4, &ids[1]));
    ids.dedup();
    assert_eq!(ids.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_timer_is_never_early_and_at_most_a_second_late() {
    let cluster = Cluster::memory().await;
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    for (n, delay) in [SECOND / 100, SECOND, 3 * SECOND / 2, 10 * MINUTE].into_iter().enumerate() {
        let at = Step::TimerAtNowPlus("at".into(), delay, vec![note("")]);
        agents.tell("x", [timer("in", delay, [note("")]), at]).await.unwrap();
        sleep(delay.saturating_sub(SECOND / 1000)).await;
        assert_eq!(agents.log("x").await.len(), 2 * n);
        sleep(if delay <= SECOND { SECOND / 100 } else { SECOND + SECOND / 100 }).await;
        assert_eq!(agents.log("x").await.len(), 2 * n + 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_gets_half_of_the_places_that_are_left_and_the_other_tasks_wait() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let agents =
        Agents::with(&cluster, "a", &world, |host| host.task::<JobOf<false>>().max_running_tasks(4)).await;
    for (key, running) in [("x", 2), ("y", 3), ("z", 4)] {
        agents.tell(key, ["a", "b", "c"].map(|name| start(name, [note("")]))).await.unwrap();
        sleep(3 * SECOND).await;
        assert_eq!(world.runs.lock().unwrap().len(), running);
    }
    world.gate.add_permits(9);
    for key in ["x", "y", "z"] {
        agents.until(key, &[""; 3]).await;
    }
    assert_eq!(world.runs.lock().unwrap().len(), 9);

    let other = Agents::with::<true>(&cluster, "b", &world, |host| host).await;
    assert_failed(other.tell("x", [start("j", [])]).await, "add it with `Host::task`");
}

/// The task is within one step while it is cancelled, so it cannot be dropped yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_task_publishes_nothing_after_the_events_of_the_turn_that_cancels_it() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let agents = Agents::with::<false>(&cluster, "a", &world, |host| host.task::<Chatter>()).await;
    let mut events = agents.all.key("x").subscribe().await.unwrap();
    agents.tell("x", [Step::StartChatter("c".into())]).await.unwrap();
    assert_eq!(within(events.recv()).await.unwrap().value, "before");
    agents.tell("x", [Step::Cancel("c".into()), Step::Publish("cancelled".into())]).await.unwrap();
    world.gate.add_permits(1);
    eventually("the task has gone on", async || world.gate.available_permits() == 0).await;
    agents.tell("x", [Step::Publish("last".into())]).await.unwrap();
    for event in ["cancelled", "last"] {
        assert_eq!(within(events.recv()).await.unwrap().value, event);
    }
}

#[tokio::test(start_paused = true)]
async fn a_planned_stop_lets_a_task_finish_and_the_successor_runs_one_that_takes_too_long() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let a = Agents::start(&cluster, "a", &world).await;
    let b = Agents::start(&cluster, "b", &world).await;
    b.shards.set_weight(0);
    eventually("all shards have moved", async || a.shards.leading().len() == 2).await;
    a.tell("x", [start("quick", [note("quick")]), start("slow", [note("slow")])]).await.unwrap();
    world.until_running(2).await;
    b.shards.set_weight(1);
    let meanwhile = async {
        let began = Instant::now();
        sleep(5 * SECOND).await;
        b.tell("x", [note("call")]).await.unwrap();
        world.gate.add_permits(1);
        assert!(began.elapsed() < 6 * SECOND);
    };
    let _ = tokio::join!(a.node.shutdown(30 * SECOND), meanwhile);
    world.until_running(1).await;
    world.gate.add_permits(1);
    b.until("x", &["call", "quick", "slow"]).await;
    assert_eq!(world.runs.lock().unwrap().len(), 3);
}

async fn a_handler_sees_when_its_message_was_sent_and_how_much_it_can_send(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    agents.tell("x", [Step::NoteSentAt, timer("t", 60 * MINUTE, [Step::NoteSentAt])]).await.unwrap();
    // As a message that has waited since 2001, and whose retry is due.
    let [sent, due] =
        [1_000_000_000, 1_500_000_000].map(|seconds| match cluster.url().starts_with("sqlite") {
            true => format!("{seconds}000"),
            false => format!("to_timestamp({seconds})"),
        });
    cluster.sql(&format!("UPDATE @message SET name = NULL, failures = 1, sent_at = {sent}, due_at = {due}"));
    agents.until("x", &["", "1000000000000"]).await;

    let flood = |bytes: usize| Step::Flood(vec![Step::Publish("x".repeat(bytes))]);
    agents.tell("y", [flood(300_000), send("z", []), flood(100_000), flood(0), flood(0)]).await.unwrap();
    assert_eq!(agents.log("y").await, ["0", "10", "1013", "0"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_task_chooses_its_pause_and_a_watcher_learns_of_each_run() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let (a, b) = (Agents::start(&cluster, "a", &world).await, Agents::start(&cluster, "b", &world).await);
    b.drain_to(&a).await;
    let entity = b.all.key("x");
    let (mut watch, mut plain) =
        (entity.watch(Msg::Log).await.unwrap(), entity.watch(Msg::Log).await.unwrap());
    let mut events = entity.subscribe().await.unwrap();
    let began = Instant::now();
    a.tell("x", [Step::Start("answer".into(), Job(2, vec![Step::RetryIn(7 * MINUTE)]))]).await.unwrap();
    assert_eq!(
        (watch.recv_progress().await, plain.recv().await),
        (Ok(Progress::Reply(vec![])), Ok(Update::Reply(vec![])))
    );
    for (run, failures) in [0, 1, 2, 2].into_iter().enumerate() {
        if run == 3 {
            a.drain_to(&b).await;
        }
        let event = format!("run {failures} of x");
        assert_eq!(watch.recv_progress().await, Ok(Progress::TaskStarted("answer".into())));
        assert_eq!(watch.recv_progress().await, Ok(Progress::Event(event.clone())));
        assert_eq!(
            (events.recv().await.unwrap().value, plain.recv().await),
            (event.clone(), Ok(Update::Event(event)))
        );
        assert_eq!(began.elapsed().as_secs() / 60, 7 * failures);
    }
    let runs = world.runs.lock().unwrap();
    assert!(runs.len() == 4 && runs.iter().all(|(id, _)| *id == runs[0].0));
}
