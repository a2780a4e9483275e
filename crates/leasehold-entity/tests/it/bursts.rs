//! However many keys are busy or wait, the runtime keeps time for its other tasks, such as renewals.

use crate::cluster::{Cluster, SECOND, group, network};
use futures_util::{FutureExt, future::join_all};
use leasehold::{BoxError, shards::Shards};
use leasehold_entity::{
    Entities, Entity, Storage, Turn,
    extension::{Failure, Fate, Verb, intercept},
};
use leasehold_service::{CallError, Reason, Reply, call, protocol};
use serde::{Deserialize, Serialize, Serializer};
use std::{cell::Cell, future::pending, time::Duration};
use tokio::{
    sync::Barrier,
    task::JoinHandle,
    time::{advance, sleep},
};
use tracing::{Subscriber, span::Id};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt},
};

const KEYS: usize = 60;

thread_local! {
    /// Counts the writes of costly states, or how often the task of a turn is woken.
    static WORK: Cell<usize> = const { Cell::new(0) };
}

/// Lets time pass on the paused clock while no other task runs, as work on a large state does.
pub(crate) fn keep_the_thread(time: Duration) {
    // The first poll moves the clock. The second would only end a yield.
    let _ = advance(time).now_or_never();
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Change(Reply<()>),
    /// Waits for the turns of all keys first.
    ChangeTogether(Reply<()>),
    Hang(Reply<()>),
}

protocol!(Msg, name = "costly");

#[derive(Default, Serialize, Deserialize)]
struct Costly(#[serde(serialize_with = "write_slowly")] bool);

fn write_slowly<S: Serializer>(is_changed: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    if *is_changed {
        WORK.set(WORK.get() + 1);
        keep_the_thread(Duration::from_millis(5));
    }
    serializer.serialize_bool(*is_changed)
}

impl Entity for Costly {
    const KIND: &str = "costly";
    type Protocol = Msg;
    type Shared = Barrier;

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match msg {
            Msg::Change(reply) => reply.send(()),
            Msg::ChangeTogether(reply) => {
                turn.shared().wait().await;
                reply.send(());
            }
            Msg::Hang(_reply) => pending().await,
        }
        self.0 = true;
        Ok(())
    }
}

async fn serve(cluster: &Cluster) -> (Entities<Msg>, Shards, leasehold::Node) {
    serve_from(cluster, cluster.storage().await).await
}

async fn serve_from(cluster: &Cluster, storage: Storage) -> (Entities<Msg>, Shards, leasehold::Node) {
    let node = cluster.node("a").await;
    let network = network(&node).await;
    let host = storage.host::<Costly>(Barrier::new(KEYS));
    let shards = host.serve(&network, group(&node, "costly", 4)).await.unwrap();
    (Entities::new(&network, "costly", 4).unwrap(), shards, node)
}

fn burst(
    all: &Entities<Msg>,
    keys: usize,
    msg: fn(Reply<()>) -> Msg,
) -> JoinHandle<Vec<Result<(), CallError>>> {
    let entities = (0..keys).map(|n| all.key(n.to_string()));
    tokio::spawn(join_all(entities.map(|entity| async move { entity.ask(msg).await })))
}

async fn assert_others_run_during(msg: fn(Reply<()>) -> Msg) {
    let (all, _shards, _node) = serve(&Cluster::memory().await).await;
    let (calls, mut most) = (burst(&all, KEYS, msg), 0);
    while !calls.is_finished() {
        // This yields. The paused clock does not move by itself while a task is ready.
        advance(Duration::from_micros(100)).await;
        most = most.max(WORK.take());
    }
    assert_eq!(calls.await.unwrap(), vec![Ok(()); KEYS]);
    assert!((1..=6).contains(&most), "{most} turns ran in a row");
}

#[tokio::test(start_paused = true)]
async fn other_tasks_run_between_costly_turns() {
    assert_others_run_during(Msg::Change).await;
}

#[tokio::test(start_paused = true)]
async fn other_tasks_run_between_costly_turns_whose_handlers_wake_together() {
    assert_others_run_during(Msg::ChangeTogether).await;
}

#[tokio::test(start_paused = true)]
async fn a_turn_that_has_waited_for_the_runtime_does_not_begin_in_an_outage() {
    let cluster = Cluster::memory().await;
    let storage = intercept(&cluster.storage().await, |request| {
        let failure = (request.verb == Verb::Commit && WORK.get() >= 5).then_some(Failure::Unavailable);
        Fate {
            runs_after: failure.is_none().then_some(Duration::ZERO),
            answers_after: Duration::ZERO,
            failure,
        }
    });
    let (all, _shards, _node) = serve_from(&cluster, storage).await;
    let calls = (0..300).map(async |n| call!(all.key(n.to_string()).timeout(4 * SECOND), Msg::Change));
    join_all(calls).await;
    assert!((5..50).contains(&WORK.get()), "{} turns have begun", WORK.get());
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn thousands_of_keys_that_wait_wake_rarely_and_still_refuse_in_time() {
    /// The span of a turn is entered whenever its task is polled.
    struct Polls;
    impl<S: Subscriber> Layer<S> for Polls {
        fn on_enter(&self, _: &Id, _: Context<'_, S>) {
            WORK.set(WORK.get() + 1);
        }
    }
    // If there were only one, other threads would turn the spans off.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _polls = tracing::subscriber::set_default(tracing_subscriber::registry().with(Polls));
    let (all, _shards, node) = serve(&Cluster::memory().await).await;
    call!(all.key("first"), Msg::Change).unwrap();
    let _calls = burst(&all, 2000, Msg::Hang);
    sleep(2 * SECOND).await;
    WORK.take();
    sleep(2 * SECOND).await;
    assert!((2000..20_000).contains(&WORK.get()), "{} polls", WORK.get());
    for n in 0..5 {
        let hasty = all.key(n.to_string()).timeout(SECOND / 4);
        assert_eq!(call!(hasty, Msg::Change), Err(CallError::NotDelivered(Reason::Overloaded)));
    }
    let began = tokio::time::Instant::now();
    let _ = node.shutdown(30 * SECOND).await;
    assert!(began.elapsed() < SECOND * 5 / 4, "the turns were dropped after {:?}", began.elapsed());
}
