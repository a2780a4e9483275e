//! What each replica runs. It reports what it does to a record that does not rely on the library.

use super::messages::{Errand, Letter, MAX_FAILURES, Post, READER, RECORD_EVERY};
use crate::{MS, SECOND};
use leasehold::{
    BoxError, Node, Term,
    ractor::{Actor, ActorRef},
    schedule::{AtMostOnce, Run},
};
use leasehold_entity::{Entity, Host, Storage, Turn};
use leasehold_service::{Network, Reply, protocol};
use leasehold_test_cluster::{Replica, extension::sql};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

pub(super) const SHARDS: u32 = 2;
pub(super) const GROUPS: [&str; 2] = ["orders", "accounts"];
/// Low, so that few calls reach it.
pub(super) const MAX_CALLS: usize = 48;
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(5);
/// The entry that an alarm adds.
pub(super) const ALARM: u64 = 0;

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) replicas: usize,
    pub(super) ttl: Duration,
    pub(super) cached: usize,
    pub(super) crash_witness: bool,
    pub(super) keeps_history: bool,
}

pub(super) struct Shared {
    pub(super) settings: Settings,
    /// The replica that holds the lease `turns` without a break, while each other asks for it once.
    pub(super) hog: watch::Sender<Option<String>>,
    record: Mutex<Record>,
    began: Instant,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) violations: Vec<String>,
    /// The ids of the calls that the elected actor has handled.
    pub(super) handled: BTreeSet<u64>,
    /// By shard: the last offset whose save was confirmed.
    pub(super) offsets: [u64; SHARDS as usize],
    pub(super) slots: BTreeSet<String>,
    /// By replica: how often it has held the lease `turns`.
    pub(super) holds: BTreeMap<String, u32>,
    /// By id: how often the handler of a letter has run.
    pub(super) runs: BTreeMap<u64, u32>,
    /// By idempotency key: the id of its errand.
    pub(super) tasks: BTreeMap<String, u64>,
    /// The keys for which a call has led to a message, a timer, a task and its result.
    pub(super) probed: BTreeSet<String>,
    /// By lease: the highest fencing token with which a term has worked.
    fences: BTreeMap<String, u64>,
}

impl Shared {
    pub(super) fn new(settings: Settings) -> Self {
        Self { settings, hog: watch::Sender::default(), record: Mutex::default(), began: Instant::now() }
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn require(&self, holds: bool, violation: impl FnOnce() -> String) {
        self.record()
            .violations
            .extend((!holds).then(|| format!("at {:?}: {}", self.began.elapsed(), violation())));
    }

    /// A term that trusts its lease must be the latest.
    fn work(&self, term: &Term) {
        if term.check().is_ok() {
            let own = term.fence().get();
            let highest = *self
                .record()
                .fences
                .entry(term.name().to_string())
                .and_modify(|highest| *highest = own.max(*highest))
                .or_insert(own);
            self.require(own == highest, || {
                format!("I2, I4: {} works with the token {own} after {highest}", term.name())
            });
        }
    }
}

/// Returns what must be kept.
pub(super) async fn start(replica: Replica, shared: Arc<Shared>) -> Result<impl Sized, BoxError> {
    let (node, storage, settings) = (replica.node.clone(), replica.storage.clone(), shared.settings);
    let network: Network = replica.network.max_admitted_calls(MAX_CALLS);
    let group = |name| {
        node.shards(name, SHARDS).ttl(settings.ttl).crash_witness(settings.crash_witness).settle(5 * SECOND)
    };
    let (orders, accounts) =
        (host::<0>(&storage, &shared).max_cached(settings.cached), host::<1>(&storage, &shared));
    let [of_desk, of_feed, of_job] = [(); 3].map(|()| shared.clone());
    let job = move |run: Run| {
        let is_new = of_job.record().slots.insert(run.id().to_string());
        of_job.require(is_new, || format!("I12: the slot {} runs again", run.id()));
        std::future::ready(Ok::<_, BoxError>(()))
    };
    tokio::spawn(take_turns(node.clone(), shared));
    Ok((
        orders.serve(&network, group(GROUPS[0])).await?,
        accounts.serve(&network, group(GROUPS[1])).await?,
        network
            .serve_actor(node.election("desk").ttl(settings.ttl), move |term, _| {
                (Desk(term, of_desk.clone()), ())
            })
            .await?,
        group("feed").lead(move |shard, term| feed(shard, term, storage.clone(), of_feed.clone())).await?,
        node.schedule("job", AtMostOnce).every(5 * SECOND).ttl(settings.ttl).run(job).await?,
    ))
}

fn host<const KIND: usize>(storage: &Storage, shared: &Arc<Shared>) -> Host<Log<KIND>> {
    let host = storage.host(shared.clone()).turn_timeout(TURN_TIMEOUT);
    let host = if shared.settings.keeps_history { host.keep_history(Duration::from_hours(24)) } else { host };
    host.task::<Errand<KIND>>().max_failures(MAX_FAILURES[KIND])
}

/// An entity that keeps the ids of its calls in their order.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Log<const KIND: usize> {
    entries: Vec<u64>,
    padding: String,
    alarm_at: Duration,
    post: Post,
    /// With a history: the number of its turns that were no reads.
    turns: u64,
}

impl<const KIND: usize> Log<KIND> {
    fn count(&mut self, turn: &mut Turn<Self>) {
        if turn.shared().settings.keeps_history {
            self.turns += 1;
            turn.record(&self.turns);
        }
    }
}

/// Compares the tables, in which the state of each key says how many entries its history must have, and what is in them.
///
/// The numbers need not begin at 1, because a key that stays active during its erasure counts on.
pub(super) fn check_histories() -> Result<(), BoxError> {
    let differ = "SELECT (SELECT count(*) FROM @state s WHERE kind <> 'checkpoint'
            AND CAST(state ->> 'turns' AS bigint) <> (SELECT count(*) FROM @history WHERE kind = s.kind AND key = s.key))
        + (SELECT count(*) FROM @history h WHERE CAST(recorded ->> 0 AS bigint)
            IS DISTINCT FROM sequence + 1 - (SELECT min(sequence) FROM @history WHERE kind = h.kind AND key = h.key)
            OR NOT EXISTS (SELECT 1 FROM @state WHERE kind = h.kind AND key = h.key))";
    match sql(&[differ])? {
        Some(0) => Ok(()),
        rows => Err(format!("I28: {rows:?} states and entries of histories do not agree").into()),
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Entry {
    /// Is answered with its position.
    Append(u64, Then, Reply<usize>),
    Read(Reply<Vec<u64>>),
    Post(Letter),
    ReadPost(Reply<Post>),
}

protocol!(Entry, name = "log", event = (usize, u64));

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Then {
    Nothing,
    Sleep(Duration),
    Hang,
    Fail,
    Panic,
    Pad(usize),
    Alarm(Duration),
}

impl<const KIND: usize> Entity for Log<KIND> {
    const KIND: &str = GROUPS[KIND];
    type Protocol = Entry;
    type Shared = Arc<Shared>;

    async fn handle(&mut self, request: Entry, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        if matches!(request, Entry::Append(..) | Entry::Post(_)) {
            self.count(turn);
        }
        let (id, then, reply) = match request {
            Entry::Append(id, then, reply) => (id, then, reply),
            Entry::Read(reply) => {
                reply.send(self.entries.clone());
                return Ok(());
            }
            Entry::Post(letter) => return self.post.handle(letter, turn),
            Entry::ReadPost(reply) => {
                reply.send(self.post.clone());
                return Ok(());
            }
        };
        turn.publish(&(self.entries.len(), id));
        reply.send(self.entries.len());
        self.entries.push(id);
        match then {
            Then::Nothing => {}
            Then::Sleep(time) => sleep(time).await,
            Then::Hang => pending().await,
            Then::Fail => return Err("planned".into()),
            // This prints nothing.
            Then::Panic => std::panic::resume_unwind(Box::new("planned")),
            Then::Pad(bytes) => self.padding = "x".repeat(bytes),
            Then::Alarm(delay) => {
                self.alarm_at = turn.shared().began.elapsed() + delay;
                turn.alarm_in(delay);
                // Only one kind, because probes cost much of the time of a run.
                if KIND == 1 {
                    let key = turn.key().to_owned();
                    turn.send::<Log<0>>(key, Entry::Post(Letter::ProbeByMessage));
                }
            }
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        // The clocks of two processes differ by up to a tick.
        let early = self.alarm_at.saturating_sub(turn.shared().began.elapsed());
        turn.shared()
            .require(early < 25 * MS, || format!("I17: the alarm of {} is {early:?} early", turn.key()));
        self.entries.push(ALARM);
        self.count(turn);
        Ok(())
    }
}

struct Desk(Term, Arc<Shared>);

#[derive(Serialize, Deserialize)]
pub(super) enum Job {
    /// Works for one time before it answers, and for another after that.
    Work(u64, Duration, Duration, Reply<()>),
    /// A task answers.
    Defer(Duration, Reply<()>),
    /// Is never answered.
    Poll(Reply<()>),
}

protocol!(Job, name = "desk");

impl Actor for Desk {
    type Msg = Job;
    type State = Vec<Reply<()>>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Job>, (): ()) -> Result<Self::State, BoxError> {
        Ok(Vec::new())
    }

    async fn handle(&self, _: ActorRef<Job>, job: Job, polls: &mut Self::State) -> Result<(), BoxError> {
        let Self(term, shared) = self;
        shared.work(term);
        polls.retain(|poll| !poll.is_abandoned());
        match job {
            Job::Work(id, before, after, reply) => {
                let is_new = shared.record().handled.insert(id);
                shared.require(is_new, || format!("I13: the call {id} is handled again"));
                sleep(before).await;
                reply.send(());
                sleep(after).await;
            }
            Job::Defer(time, reply) => term.spawn(async move {
                sleep(time).await;
                reply.send(());
            }),
            Job::Poll(reply) => polls.push(reply.long_poll()),
        }
        Ok(())
    }
}

async fn feed(shard: u32, term: Term, storage: Storage, shared: Arc<Shared>) -> Result<(), BoxError> {
    let (shard, confirmed) = (shard as usize, shared.record().offsets);
    let mut checkpoint = storage.checkpoint(&term).await?;
    let mut offset = checkpoint.load(1)?.unwrap_or(0);
    shared.require(offset >= confirmed[shard], || {
        format!("I18: {} loads {offset}, of {confirmed:?}", term.name())
    });
    while !term.is_quiescing() {
        shared.work(&term);
        offset += 1;
        if offset % RECORD_EVERY == 0 {
            checkpoint.send::<Log<{ READER.0 }>>(READER.1, Entry::Post(Letter::Record(shard, offset)));
        }
        checkpoint.save(1, &offset).await?;
        let before = shared.record().offsets[shard];
        shared.record().offsets[shard] = before.max(offset);
        let _ = tokio::time::timeout(2 * SECOND, term.quiescing()).await;
    }
    Ok(())
}

async fn take_turns(node: Node, shared: Arc<Shared>) {
    let (mut hog, me) = (shared.hog.subscribe(), node.replica().to_string());
    let hold = async || {
        let lease = node.lease("turns").ttl(shared.settings.ttl).wait(600 * SECOND);
        let work = async |term| {
            shared.work(&term);
            *shared.record().holds.entry(me.clone()).or_default() += 1;
            sleep(100 * MS).await;
            shared.work(&term);
            Ok::<_, BoxError>(())
        };
        if Box::pin(lease.hold_scoped(work)).await.is_err() {
            sleep(SECOND).await;
        }
    };
    hog.mark_changed();
    while hog.changed().await.is_ok() {
        let is_hog = || shared.hog.borrow().as_ref() == Some(&me);
        let without_break = async || {
            while is_hog() {
                hold().await;
            }
        };
        if is_hog() {
            tokio::join!(without_break(), without_break(), without_break());
        } else {
            hold().await;
        }
    }
}
