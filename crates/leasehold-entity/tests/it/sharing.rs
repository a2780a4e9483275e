//! I21: everybody gets a turn, among the sorts of work of a key, among keys, and among the types of tasks.

use crate::{
    agent::{Agents, Step, World, note, send},
    cart,
    cluster::{Cluster, MINUTE, SECOND, add, group, items, network, on_both},
};
use futures_util::future::join_all;
use leasehold::{BoxError, Node, shards::Shards};
use leasehold_entity::{
    Entities, Entity, Run, Task, Turn,
    extension::{Fate, Verb, intercept},
};
use leasehold_service::protocol;
use leasehold_testkit::steps::eventually;
use serde::{Deserialize, Serialize};
use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

on_both!(a_successor_finds_the_task_behind_all_those_of_another_type);

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Starts so many tasks of the type `Errand<true>` or `Errand<false>`, which take so long, or hang.
    Start(bool, u32, Option<Duration>),
    /// Sets the alarm, and whether its handler hangs.
    Alarm(Duration, bool),
    /// Sends `Hang` to so many keys.
    Spread(u32),
    Hang,
    Send(String),
    Done,
}
protocol!(Msg, name = "worker");

/// The keys of the alarms, messages and results that were handled, in their order.
type Done = Arc<Mutex<Vec<String>>>;

#[derive(Default, Serialize, Deserialize)]
struct Worker {
    hangs: bool,
}

impl Entity for Worker {
    const KIND: &str = "worker";
    type Protocol = Msg;
    type Shared = Done;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Start(true, count, takes) => {
                (0..count).for_each(|n| turn.start(format!("a{n}"), Errand::<true>(takes)));
            }
            Msg::Start(false, count, takes) => {
                (0..count).for_each(|n| turn.start(format!("b{n}"), Errand::<false>(takes)));
            }
            Msg::Alarm(delay, hangs) => {
                self.hangs = hangs;
                turn.alarm_in(delay);
            }
            Msg::Spread(count) => {
                let from = turn.key().to_owned();
                (0..count).for_each(|n| turn.send::<Self>(format!("{from} {n}"), Msg::Hang));
            }
            Msg::Hang => pending().await,
            Msg::Send(to) => turn.send::<Self>(to, Msg::Done),
            Msg::Done => turn.shared().lock().unwrap().push(turn.key().into()),
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        self.handle(if self.hangs { Msg::Hang } else { Msg::Done }, turn).await
    }
}

#[derive(Serialize, Deserialize)]
struct Errand<const IS_FIRST: bool>(Option<Duration>);

impl<const IS_FIRST: bool> Task for Errand<IS_FIRST> {
    const KIND: &str = if IS_FIRST { "first" } else { "second" };
    type Entity = Worker;

    async fn run(self, _: &Run<Worker>) -> Result<Msg, BoxError> {
        match self.0 {
            Some(time) => sleep(time).await,
            None => pending().await,
        }
        Ok(Msg::Done)
    }
}

struct Workers {
    all: Entities<Msg>,
    done: Done,
    node: Node,
    _shards: Shards,
}

impl Workers {
    async fn start(cluster: &Cluster, id: &str, places: usize, has_both_types: bool) -> Self {
        let (node, done) = (cluster.node(id).await, Done::default());
        let host = cluster
            .storage()
            .await
            .host::<Worker>(done.clone())
            .max_running_tasks(places)
            .task::<Errand<true>>();
        let (host, network) =
            (if has_both_types { host.task::<Errand<false>>() } else { host }, network(&node).await);
        let shards = host.serve(&network, group(&node, "workers", 4)).await.unwrap();
        Self { all: Entities::new(&network, "workers", 4).unwrap(), done, node, _shards: shards }
    }

    async fn tell(&self, key: impl AsRef<str>, message: Msg) {
        self.all.key(key).tell(message).await.unwrap();
    }

    fn done(&self) -> Vec<String> {
        self.done.lock().unwrap().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_timers_keep_it_busy_gets_its_messages() {
    let agents = Agents::start(&Cluster::memory().await, "a", &World::new(0)).await;
    agents.tell("busy", [Step::Repeat(vec![Step::Sleep(SECOND * 3 / 10)])]).await.unwrap();
    sleep(SECOND).await;
    // Quick messages get as much time as the slow timer, not only as many turns.
    agents
        .tell("x", [vec![send("busy", []); 200], vec![send("busy", [note("stop")])]].concat())
        .await
        .unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(agents.log("busy").await, ["stop"]);
}

#[tokio::test(start_paused = true)]
async fn keys_whose_tasks_hang_leave_places_for_the_others() {
    let workers = Workers::start(&Cluster::memory().await, "a", 256, false).await;
    for hog in 0..12 {
        workers.tell(hog.to_string(), Msg::Start(true, 150, None)).await;
        sleep(SECOND).await;
    }
    workers.tell("z", Msg::Start(true, 1, Some(Duration::ZERO))).await;
    sleep(SECOND / 10).await;
    assert_eq!(workers.done(), ["z"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn keys_take_turns_in_the_places_however_many_older_tasks_wait() {
    let workers = Workers::start(&Cluster::memory().await, "a", 2, false).await;
    for hog in ["w", "x", "y"] {
        workers.tell(hog, Msg::Start(true, 100, Some(SECOND))).await;
    }
    sleep(5 * SECOND).await;
    let before = workers.done().len();
    workers.tell("z", Msg::Start(true, 1, Some(SECOND))).await;
    sleep(5 * SECOND).await;
    let since = workers.done().split_off(before);
    assert!(["w", "x", "y", "z"].iter().all(|key| since.iter().any(|done| done == key)), "{since:?}");
    sleep(3 * MINUTE).await;
    assert_eq!(workers.done().len(), 301);
}

#[tokio::test(start_paused = true)]
async fn a_type_of_tasks_that_hangs_leaves_places_for_the_others() {
    let workers = Workers::start(&Cluster::memory().await, "a", 8, true).await;
    join_all((0..20).map(|hog| workers.tell(hog.to_string(), Msg::Start(true, 1, None)))).await;
    workers.tell("0", Msg::Start(false, 1, Some(Duration::ZERO))).await;
    sleep(SECOND / 10).await;
    assert_eq!(workers.done(), ["0"]);
}

/// No commit announces it there. More keys wait than a line takes, and its own key has more older tasks than a page.
async fn a_successor_finds_the_task_behind_all_those_of_another_type(cluster: Cluster) {
    let a = Workers::start(&cluster, "a", 1, true).await;
    a.tell("x", Msg::Start(true, 300, None)).await;
    let _ = a.node.shutdown(Duration::ZERO).await;
    cluster.sql(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1500)
        INSERT INTO @message (kind, key, slot, name, task, body, sent_at, due_at)
        SELECT kind, 'hog ' || i, slot, name, task, body, sent_at, due_at FROM @message, n WHERE name = 'a0'",
    );
    cluster.sql(
        r#"INSERT INTO @message (kind, key, slot, name, task, body, sent_at, due_at)
        SELECT kind, key, slot, 'b0', 'second', '{"secs":0,"nanos":0}', sent_at, due_at FROM @message WHERE name = 'a299'"#,
    );
    // With another store, so that the leases need not expire.
    let cluster = Cluster::new(cluster.database);
    let b = Workers::start(&cluster, "b", 4, true).await;
    eventually("the task has run", async || b.done() == ["x"]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn five_thousand_alarms_that_hang_delay_no_other() {
    let workers = Workers::start(&Cluster::memory().await, "a", 1, false).await;
    for keys in (0..5000).collect::<Vec<_>>().chunks(500) {
        join_all(keys.iter().map(|key| workers.tell(key.to_string(), Msg::Alarm(2 * SECOND, true)))).await;
    }
    workers.tell("healthy", Msg::Alarm(3 * SECOND, false)).await;
    sleep(5 * SECOND).await;
    assert_eq!(workers.done(), ["healthy"]);
}

#[tokio::test(start_paused = true)]
async fn thousands_of_messages_that_hang_delay_no_other() {
    let workers = Workers::start(&Cluster::memory().await, "a", 1, false).await;
    for sender in ["x", "y"] {
        workers.tell(sender, Msg::Spread(1000)).await;
    }
    workers.tell("z", Msg::Send("healthy".into())).await;
    sleep(SECOND).await;
    assert_eq!(workers.done(), ["healthy"]);
}

/// The clock is simulated, and a commit takes 10 ms, and a millisecond more for every five states.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_call_beside_a_backlog_waits_only_for_short_batches() {
    let cluster = Cluster::memory().await;
    let storage = intercept(&cluster.storage().await, |request| {
        let states = if request.verb == Verb::Commit { request.keys.len() as u64 } else { 0 };
        let takes = Duration::from_millis(10 + states / 5);
        Fate { runs_after: Some(takes), answers_after: takes, failure: None }
    });
    let a = cluster.serve(cluster.node("a").await, &storage, |host| host).await;
    let ada = a.carts.key("ada");
    add(&ada, "tea").await.unwrap();
    let due = Instant::now() + 5 * SECOND;
    for keys in (0..3000).collect::<Vec<_>>().chunks(500) {
        let alarm = || cart::Msg::SetAlarm(due - Instant::now(), Vec::new());
        join_all(keys.iter().map(async |key| a.carts.key(key.to_string()).tell(alarm()).await.unwrap()))
            .await;
    }
    let mut longest = Duration::ZERO;
    while Instant::now() < due + 4 * SECOND {
        sleep(SECOND / 20).await;
        let sent = Instant::now();
        add(&ada, "tea").await.unwrap();
        longest = longest.max(sent.elapsed());
    }
    assert!(longest <= Duration::from_millis(60), "{longest:?}");
    assert_eq!(items(&a.carts.key("2999")).await, ["alarm"]);
}
