//! The entity of the tests of messages, timers and tasks: it does what it is told, and keeps a log.

use crate::cluster::{Cluster, SHARDS, group, network};
use leasehold::{BoxError, Node, shards::Shards};
use leasehold_entity::{Entities, Entity, Host, Run, Storage, Task, Turn};
use leasehold_service::{CallError, Network, Reply, call, protocol};
use leasehold_testkit::steps::{blocking_eventually, count_down, eventually};
use serde::{Deserialize, Serialize};
use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use tokio::sync::Semaphore;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Agent<const IS_OTHER: bool = false> {
    log: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    Do(Vec<Step>),
    Log(Reply<Vec<String>>),
    Last(Reply<Option<String>>),
}

protocol!(Msg, name = "agent", event = String);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    Note(String),
    NoteOrigin,
    NoteCallId,
    /// In milliseconds since 1970.
    NoteSentAt,
    Record(String),
    /// Sends the steps as often as there is room, and notes how often.
    Flood(Vec<Self>),
    /// Its turn always fails.
    Alarm,
    /// In a job: the pause after each of its failures.
    RetryIn(Duration),
    Send(String, Vec<Self>),
    SendToOtherKind(Vec<Self>),
    Timer(String, Duration, Vec<Self>),
    TimerAtNowPlus(String, Duration, Vec<Self>),
    TimerAt(String, SystemTime, Vec<Self>),
    /// Notes the number of the present period since 1970, and comes again at the beginning of each of so many next ones.
    Tick(Duration, u32),
    Start(String, Job),
    StartChatter(String),
    Cancel(String),
    Publish(String),
    /// Does the steps, and sets itself as a timer without a delay, until the log has "stop".
    Repeat(Vec<Self>),
    AwaitCommit,
    Delete,
    Erase,
    Fail,
    Sleep(Duration),
    /// For a permit of the gate.
    Wait,
}

/// Fails so often, then waits for the gate, and returns the steps.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Job(pub(crate) u32, pub(crate) Vec<Step>);

pub(crate) struct World {
    pub(crate) gate: Semaphore,
    /// The id of each run, and a reference that lives as long.
    pub(crate) runs: Mutex<Vec<(String, Arc<()>)>>,
}

impl World {
    pub(crate) fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self { gate: Semaphore::new(permits), runs: Mutex::default() })
    }

    pub(crate) async fn until_running(&self, count: usize) {
        let running =
            || self.runs.lock().unwrap().iter().filter(|(_, run)| Arc::strong_count(run) > 1).count();
        count_down(&format!("{count} tasks run"), async || running().abs_diff(count)).await;
    }
}

impl<const IS_OTHER: bool> Entity for Agent<IS_OTHER> {
    const KIND: &str = if IS_OTHER { "other" } else { "agent" };
    type Protocol = Msg;
    type Shared = Arc<World>;

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let steps = match msg {
            Msg::Do(steps) => steps,
            Msg::Log(reply) => {
                reply.send(self.log.clone());
                Vec::new()
            }
            Msg::Last(reply) => {
                turn.cancel("nothing");
                reply.send(self.log.last().cloned());
                Vec::new()
            }
        };
        for step in steps {
            match step {
                Step::Note(text) => self.log.push(text),
                Step::NoteOrigin => self.log.push(format!("{:?} {:?}", turn.sender(), turn.call_id())),
                Step::NoteCallId => self.log.extend(turn.call_id().map(str::to_owned)),
                Step::NoteSentAt => {
                    let since =
                        turn.sent_at().map(|time| time.duration_since(SystemTime::UNIX_EPOCH)).transpose()?;
                    self.log.push(since.map(|time| time.as_millis().to_string()).unwrap_or_default());
                }
                Step::Record(text) => turn.record(&text),
                Step::Flood(steps) => {
                    let count = turn.room_for(&Msg::Do(steps.clone()));
                    (0..count).for_each(|_| turn.send::<Agent>("flooded", Msg::Do(steps.clone())));
                    self.log.push(count.to_string());
                }
                Step::Alarm => turn.alarm_in(Duration::ZERO),
                Step::RetryIn(_) => {}
                Step::Send(key, steps) => turn.send::<Agent>(key, Msg::Do(steps)),
                Step::SendToOtherKind(steps) => turn.send::<Agent<true>>("o", Msg::Do(steps)),
                Step::Timer(name, delay, steps) => turn.timer(name, delay, Msg::Do(steps)),
                Step::TimerAtNowPlus(name, delay, steps) => {
                    turn.timer_at(name, turn.now() + delay, Msg::Do(steps));
                }
                Step::TimerAt(name, time, steps) => turn.timer_at(name, time, Msg::Do(steps)),
                Step::Tick(period, more) => {
                    let number =
                        turn.now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() / period.as_millis();
                    self.log.push(number.to_string());
                    if more > 0 {
                        let next = Duration::from_millis(((number + 1) * period.as_millis()).try_into()?);
                        turn.timer_at(
                            "tick",
                            SystemTime::UNIX_EPOCH + next,
                            Msg::Do(vec![Step::Tick(period, more - 1)]),
                        );
                    }
                }
                Step::Start(name, job) => turn.start(name, JobOf(job)),
                Step::StartChatter(name) => turn.start(name, Chatter::<IS_OTHER>),
                Step::Publish(event) => turn.publish(&event),
                Step::Repeat(_) if self.log.iter().any(|note| note == "stop") => {}
                Step::Repeat(steps) => {
                    let again = [steps.clone(), vec![Step::Repeat(steps)]].concat();
                    turn.timer("repeat", Duration::ZERO, Msg::Do(again));
                }
                Step::AwaitCommit => turn.committed().await?,
                Step::Cancel(name) => turn.cancel(name),
                Step::Delete => turn.delete(),
                Step::Erase => turn.erase(),
                Step::Fail => return Err("as it was\0told".into()),
                Step::Sleep(time) => tokio::time::sleep(time).await,
                Step::Wait => turn.shared().gate.acquire().await?.forget(),
            }
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct JobOf<const IS_OTHER: bool>(pub(crate) Job);

impl<const IS_OTHER: bool> Task for JobOf<IS_OTHER> {
    const KIND: &str = "job";
    type Entity = Agent<IS_OTHER>;

    async fn run(self, run: &Run<Self::Entity>) -> Result<Msg, BoxError> {
        let (Job(failures, steps), alive) = (self.0, Arc::new(()));
        run.shared().runs.lock().unwrap().push((run.id().into(), alive.clone()));
        run.publish(&format!("run {} of {}", run.failures(), run.key()));
        if let Some(Step::RetryIn(pause)) = steps.first() {
            run.retry_in(*pause);
        }
        assert!(run.failures() >= failures, "a panic is a failure too");
        run.shared().gate.acquire().await?.forget();
        Ok(Msg::Do(steps))
    }
}

/// Publishes an event before it gets a permit of the gate, and one after. It keeps its thread meanwhile.
#[derive(Serialize, Deserialize)]
pub(crate) struct Chatter<const IS_OTHER: bool = false>;

impl<const IS_OTHER: bool> Task for Chatter<IS_OTHER> {
    const KIND: &str = "chatter";
    type Entity = Agent<IS_OTHER>;

    async fn run(self, run: &Run<Self::Entity>) -> Result<Msg, BoxError> {
        let gate = &run.shared().gate;
        run.publish(&"before".into());
        tokio::task::block_in_place(|| {
            blocking_eventually("the gate opens", || gate.available_permits() > 0);
        });
        run.publish(&"after".into());
        gate.forget_permits(1);
        Ok(Msg::Do(Vec::new()))
    }
}

pub(crate) struct Agents {
    pub(crate) node: Node,
    pub(crate) storage: Storage,
    pub(crate) shards: Shards,
    pub(crate) all: Entities<Msg>,
}

impl Agents {
    pub(crate) async fn start(cluster: &Cluster, id: &str, world: &Arc<World>) -> Self {
        Self::with(cluster, id, world, Host::task::<JobOf<false>>).await
    }

    pub(crate) async fn with<const IS_OTHER: bool>(
        cluster: &Cluster,
        id: &str,
        world: &Arc<World>,
        set: impl FnOnce(Host<Agent<IS_OTHER>>) -> Host<Agent<IS_OTHER>>,
    ) -> Self {
        Self::on(cluster, cluster.storage().await, id, world, set).await
    }

    pub(crate) async fn on<const IS_OTHER: bool>(
        cluster: &Cluster,
        storage: Storage,
        id: &str,
        world: &Arc<World>,
        set: impl FnOnce(Host<Agent<IS_OTHER>>) -> Host<Agent<IS_OTHER>>,
    ) -> Self {
        let node = cluster.node(id).await;
        Self::serve(node.clone(), network(&node).await, storage, world, set).await
    }

    pub(crate) async fn serve<const IS_OTHER: bool>(
        node: Node,
        network: Network,
        storage: Storage,
        world: &Arc<World>,
        set: impl FnOnce(Host<Agent<IS_OTHER>>) -> Host<Agent<IS_OTHER>>,
    ) -> Self {
        let (name, host) = (Agent::<IS_OTHER>::KIND, set(storage.host(world.clone())));
        let shards = host.serve(&network, group(&node, name, SHARDS)).await.unwrap();
        eventually("it leads a shard", async || !shards.leading().is_empty()).await;
        Self { node, storage, shards, all: Entities::new(&network, name, SHARDS).unwrap() }
    }

    /// Moves all shards to `other`.
    pub(crate) async fn drain_to(&self, other: &Self) {
        other.shards.set_weight(1);
        self.shards.set_weight(0);
        eventually("all shards have moved", async || other.shards.leading().len() == SHARDS as usize).await;
    }

    pub(crate) async fn tell(&self, key: &str, steps: impl Into<Vec<Step>>) -> Result<(), CallError> {
        self.all.key(key).tell(Msg::Do(steps.into())).await
    }

    pub(crate) async fn log(&self, key: &str) -> Vec<String> {
        call!(self.all.key(key), Msg::Log).unwrap()
    }

    /// Waits until the log is so long, and compares it.
    pub(crate) async fn until(&self, key: &str, log: &[impl AsRef<str>]) {
        count_down("the log has grown", async || log.len().saturating_sub(self.log(key).await.len())).await;
        assert_eq!(self.log(key).await, log.iter().map(AsRef::as_ref).collect::<Vec<_>>());
    }
}

pub(crate) fn note(text: impl ToString) -> Step {
    Step::Note(text.to_string())
}

pub(crate) fn send(key: &str, steps: impl Into<Vec<Step>>) -> Step {
    Step::Send(key.into(), steps.into())
}

pub(crate) fn timer(name: &str, delay: Duration, steps: impl Into<Vec<Step>>) -> Step {
    Step::Timer(name.into(), delay, steps.into())
}

pub(crate) fn start(name: &str, steps: impl Into<Vec<Step>>) -> Step {
    Step::Start(name.into(), Job(0, steps.into()))
}
