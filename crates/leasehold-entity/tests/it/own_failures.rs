//! Only the user's own failures count as failures, and every wait ends with its term.

use crate::{
    agent::{Agents, Msg, Step, World, note, send, start},
    checkpoints::lead,
    cluster::{Cluster, MINUTE, SECOND},
};
use leasehold_entity::{
    Storage, StorageError,
    extension::{Failure, Fate, Verb, intercept},
};
use leasehold_service::{CallError, Reason};
use leasehold_testkit::steps::{eventually, within};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;
use tracing_subscriber::{Layer, layer::Context, prelude::*};

/// What becomes of the requests with a verb.
type Trouble = Arc<Mutex<Option<(Verb, Duration, Option<Failure>)>>>;

async fn troubled(cluster: &Cluster) -> (Storage, Trouble) {
    let trouble = Trouble::default();
    let current = trouble.clone();
    let storage = intercept(&cluster.storage().await, move |request| {
        let (_, takes, failure) = current
            .lock()
            .unwrap()
            .filter(|(verb, ..)| *verb == request.verb)
            .unwrap_or((request.verb, Duration::ZERO, None));
        Fate { runs_after: failure.is_none().then_some(takes), answers_after: takes, failure }
    });
    (storage, trouble)
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_slow_database_is_not_the_time_of_a_handler() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let (storage, trouble) = troubled(&cluster).await;
    let agents =
        Agents::on::<false>(&cluster, storage, "a", &world, |host| host.turn_timeout(SECOND).max_failures(1))
            .await;
    let _other = Agents::with::<true>(&cluster, "b", &world, |host| host).await;
    *trouble.lock().unwrap() = Some((Verb::Commit, 3 * SECOND, None));
    agents
        .tell("x", [send("y", [note(1)]), send("y", [Step::AwaitCommit, Step::AwaitCommit, note(2)])])
        .await
        .unwrap();
    agents.until("y", &["1", "2"]).await;

    // The first message to a kind asks whether that exists.
    *trouble.lock().unwrap() = Some((Verb::Other, 3 * SECOND, None));
    agents.tell("x", [send("y", [Step::SendToOtherKind(vec![]), note(3)])]).await.unwrap();
    agents.until("y", &["1", "2", "3"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_handler_waits_for_a_failing_database_is_told_why() {
    let (cluster, world) = (Cluster::memory().await, World::new(0));
    let (storage, trouble) = troubled(&cluster).await;
    let agents = Agents::on::<false>(&cluster, storage, "a", &world, |host| host).await;
    agents.tell("x", [note(1)]).await.unwrap();
    let hasty = agents.all.key("x").timeout(4 * SECOND);
    let (called, ()) =
        tokio::join!(hasty.tell(Msg::Do(vec![Step::Sleep(SECOND), Step::AwaitCommit, note(2)])), async {
            sleep(SECOND / 2).await;
            *trouble.lock().unwrap() = Some((Verb::Commit, Duration::ZERO, Some(Failure::Unavailable)));
        });
    assert!(matches!(called, Err(CallError::NotDelivered(Reason::Database(_)))), "{called:?}");
    *trouble.lock().unwrap() = None;
    assert_eq!(agents.log("x").await, ["1"]);
}

/// Counts the warnings that name a full disk.
struct DiskWarnings(Arc<Mutex<u32>>);

impl<S: tracing::Subscriber> Layer<S> for DiskWarnings {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() == tracing::Level::WARN {
            event.record(&mut |_: &tracing::field::Field, value: &dyn std::fmt::Debug| {
                *self.0.lock().unwrap() += u32::from(format!("{value:?}").contains("full disk"));
            });
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_full_disk_moves_no_shard_and_stays_in_the_log() {
    let (cluster, world, warnings) = (Cluster::memory().await, World::new(0), Arc::default());
    let _log = tracing_subscriber::registry().with(DiskWarnings(Arc::clone(&warnings))).set_default();
    let (storage, trouble) = troubled(&cluster).await;
    let a = Agents::on::<false>(&cluster, storage, "a", &world, |host| host).await;
    let _b = Agents::start(&cluster, "b", &world).await;
    sleep(MINUTE).await;
    *trouble.lock().unwrap() = Some((Verb::Commit, Duration::ZERO, Some(Failure::Full)));
    for _ in 0..100 {
        for key in ["x", "y", "z", "w"] {
            let _ = a.tell(key, [note(2)]).await;
        }
        sleep(SECOND).await;
    }
    assert_eq!((a.shards.leading().len(), *warnings.lock().unwrap()), (1, 4));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_lock_of_a_stranger_makes_no_dead_letter_and_repeats_no_task() {
    let (cluster, world) = (Cluster::postgres().await, World::new(0));
    let agents = Agents::with::<false>(&cluster, "a", &world, |host| {
        host.task::<crate::agent::JobOf<false>>().max_failures(1)
    })
    .await;
    agents.tell("y", [note("call")]).await.unwrap();
    agents.tell("z", [start("job", [note("result")])]).await.unwrap();
    world.until_running(1).await;
    let (client, connection) = tokio_postgres::connect(&cluster.url(), tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    let lock = "BEGIN; SELECT FROM leasehold_entity.state FOR UPDATE; SELECT FROM leasehold_entity.message FOR UPDATE";
    client.batch_execute(lock).await.unwrap();
    world.gate.add_permits(1);
    world.until_running(0).await;
    agents.tell("x", [send("y", [Step::Wait, note("message")])]).await.unwrap();
    for _ in 0..2 {
        world.gate.add_permits(1);
        eventually("the message has had another turn", async || world.gate.available_permits() == 0).await;
    }
    assert_eq!(cluster.sql("SELECT sum(failures) FROM @message"), "0");

    client.batch_execute("COMMIT").await.unwrap();
    world.gate.add_permits(100);
    agents.until("y", &["call", "message"]).await;
    agents.until("z", &["result"]).await;
    assert_eq!(world.runs.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_checkpoint_ends_with_its_term() {
    let cluster = Cluster::memory().await;
    let ((storage, trouble), node) = (troubled(&cluster).await, cluster.node("a").await);
    let (election, term) = lead(&node).await;
    *trouble.lock().unwrap() = Some((Verb::Read, Duration::ZERO, Some(Failure::Unavailable)));
    let (claimed, _) = tokio::join!(within(storage.checkpoint(&term)), async {
        sleep(SECOND).await;
        election.stop(MINUTE).await
    });
    assert!(matches!(claimed, Err(StorageError::Lost(_))), "{claimed:?}");
}
