//! What each replica runs: the offices, a feed whose saves are cancelled, and a loop that publishes.

use crate::{MS, SECOND};
use leasehold::Term;
use leasehold_entity::prelude::*;
use leasehold_service::Publisher;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime},
};
use tokio::time::{sleep, timeout};

pub(super) const READER: &str = "reader";
/// The clocks of two processes differ by up to a tick.
const TICK: Duration = Duration::from_millis(25);

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) replicas: usize,
    pub(super) keys: usize,
    pub(super) shards: u32,
    pub(super) ttl: Duration,
    pub(super) cached: usize,
    pub(super) places: usize,
    pub(super) padding: usize,
    pub(super) restores: bool,
    /// That of the first replica does not know the task.
    pub(super) has_older_program: bool,
}

pub(super) struct Shared {
    pub(super) settings: Settings,
    record: Mutex<Record>,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) has_older_program: bool,
    pub(super) has_paused: bool,
    pub(super) violations: Vec<String>,
    /// The number of the latest event of the loop, over all its terms.
    ticks: u64,
    highest_fence: u64,
    /// By id: how often a note has failed.
    failures: BTreeMap<u64, u32>,
}

impl Shared {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            record: Record { has_older_program: settings.has_older_program, ..Record::default() }.into(),
        }
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Msg {
    /// With an id.
    Do(u64, Deed),
    /// With its id, its number among those of its sender, and how often it fails.
    Note(u64, u32, u32),
    Relayed(u64),
    /// From the timer or task of a name, with its id.
    Ring(u8, u64),
    Record(u64),
    Read(Reply<Office>),
    Count(Reply<u32>),
}
protocol!(Msg, name = "office", event = u32);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Deed {
    Sleep(Duration),
    Count,
    Alarm(Option<Duration>),
    Timer(u8, Duration),
    Task(u8, Duration),
    Cancel(u8),
    /// Three, of which the second fails so often.
    Notes(String, u32),
    /// It changes no state.
    Relay(String),
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct Office {
    pub(super) alarm: Option<SystemTime>,
    /// The id of each timer or task, and its earliest time.
    pub(super) names: BTreeMap<u8, (u64, SystemTime)>,
    /// The numbers of notes, by receiver and by sender.
    pub(super) sent: BTreeMap<String, u32>,
    pub(super) received: BTreeMap<String, u32>,
    pub(super) relayed: BTreeSet<u64>,
    pub(super) violation: Option<String>,
    count: u32,
    offset: u64,
    padding: String,
}

impl Office {
    fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        self.violation = self.violation.take().or_else(|| (!holds).then(violation));
    }

    fn note(&mut self, turn: &mut Turn<Self>, to: &str, id: u64, fails: u32) {
        let number = self.sent.entry(to.into()).or_default();
        turn.send::<Self>(to, Msg::Note(id, *number, fails));
        *number += 1;
    }

    async fn act(&mut self, id: u64, deed: Deed, turn: &mut Turn<Self>) {
        match deed {
            Deed::Sleep(time) => sleep(time).await,
            Deed::Count => {
                (self.count, self.padding) = (self.count + 1, "x".repeat(turn.shared().settings.padding));
                turn.publish(&self.count);
            }
            Deed::Alarm(delay) => {
                self.alarm = delay.map(|delay| turn.now() + delay);
                match delay {
                    Some(delay) => turn.alarm_in(delay),
                    None => turn.cancel_alarm(),
                }
            }
            Deed::Timer(name, delay) => {
                self.names.insert(name, (id, turn.now() + delay));
                turn.timer(name.to_string(), delay, Msg::Ring(name, id));
            }
            Deed::Task(name, takes) => {
                self.names.insert(name, (id, turn.now() + takes));
                turn.start(name.to_string(), Errand(name, id, takes));
            }
            Deed::Cancel(name) => {
                self.names.remove(&name);
                turn.cancel(name.to_string());
            }
            Deed::Notes(to, fails) => {
                [0, fails, 0].into_iter().for_each(|fails| self.note(turn, &to, id, fails));
            }
            Deed::Relay(to) => turn.send::<Self>(to, Msg::Relayed(id)),
        }
    }
}

impl Entity for Office {
    const KIND: &str = "office";
    type Protocol = Msg;
    type Shared = Arc<Shared>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Do(id, deed) => self.act(id, deed, turn).await,
            Msg::Note(id, number, fails) => {
                if *turn.shared().record().failures.entry(id).or_default() < fails {
                    *turn.shared().record().failures.entry(id).or_default() += 1;
                    return Err("planned".into());
                }
                let from = turn.sender().map_or("", |(_, key)| key).to_owned();
                let expected = self.received.insert(from, number + 1).unwrap_or(0);
                self.require(number == expected, || {
                    format!("I22, I23: the note {number} came in place of {expected}")
                });
            }
            Msg::Relayed(id) => {
                let is_new = self.relayed.insert(id);
                self.require(is_new, || format!("I15, I22: the call {id} has sent its message twice"));
            }
            Msg::Ring(name, id) => {
                let awaited = self.names.remove(&name);
                let is_right = awaited.is_some_and(|(awaited, due)| awaited == id && due < turn.now() + TICK);
                self.require(is_right, || format!("I24, I25: {id} came at {:?} for {awaited:?}", turn.now()));
            }
            Msg::Record(offset) => {
                let last = std::mem::replace(&mut self.offset, offset);
                self.require(offset == last + 1, || {
                    format!("I18, I22: the record {offset} came after {last}")
                });
            }
            Msg::Read(reply) => reply.send(self.clone()),
            Msg::Count(reply) => reply.send(self.count),
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let due = self.alarm.take();
        self.require(due.is_some_and(|due| due < turn.now() + TICK), || {
            format!("I17: an alarm came at {:?} for {due:?}", turn.now())
        });
        self.note(turn, READER, 0, 0);
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Errand(u8, u64, Duration);

impl Task for Errand {
    const KIND: &str = "errand";
    type Entity = Office;

    async fn run(self, _: &Run<Office>) -> Result<Msg, BoxError> {
        sleep(self.2).await;
        Ok(Msg::Ring(self.0, self.1))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Ticker {}
protocol!(Ticker, name = "ticker", event = u64);

/// The ticks are published to these keys in turn.
pub(super) const TICKER_KEYS: [Option<&str>; 4] = [None, Some("a"), Some("b"), Some("b")];

/// Returns what must be kept.
pub(super) async fn start(replica: Replica, shared: Arc<Shared>) -> Result<impl Sized, BoxError> {
    let (node, storage, settings) = (&replica.node, replica.storage.clone(), shared.settings);
    let host =
        storage.host::<Office>(shared.clone()).max_cached(settings.cached).max_running_tasks(settings.places);
    let is_older = shared.record().has_older_program && node.replica().as_str() == "r1";
    let host = if is_older { host } else { host.task::<Errand>() }.max_failures(u32::MAX);
    let group =
        node.shards("offices", settings.shards).ttl(settings.ttl).settle(2 * SECOND).crash_witness(true);
    let offices = Box::pin(host.serve(&replica.network, group)).await?;
    let work = move |term: Term, events: Publisher<Ticker>| {
        let (shared, storage) = (shared.clone(), storage.clone());
        async move {
            tokio::select! {
                _ = term.quiescing() => Ok::<_, BoxError>(()),
                () = tick(&term, &events, &shared) => Ok(()),
                fed = feed(&term, &storage) => fed,
            }
        }
    };
    Ok((offices, replica.network.serve_events(node.election("ticker").ttl(settings.ttl), work).await?))
}

async fn tick(term: &Term, events: &Publisher<Ticker>, shared: &Shared) {
    loop {
        if term.check().is_ok() {
            let (record, own) = (&mut *shared.record(), term.fence().get());
            record.highest_fence = record.highest_fence.max(own);
            record.violations.extend(
                (own < record.highest_fence)
                    .then(|| format!("I4: the ticker works with the old token {own}")),
            );
            let tick = record.ticks + 1;
            let result = match TICKER_KEYS[tick as usize % TICKER_KEYS.len()] {
                Some(key) => events.publish_to(key, &tick),
                None => events.publish(&tick),
            };
            record.ticks += u64::from(result.is_ok());
        }
        sleep(400 * MS).await;
    }
}

/// It gives up each third save at once, and claims its checkpoint again while that is on its way.
async fn feed(term: &Term, storage: &Storage) -> Result<(), BoxError> {
    loop {
        let mut checkpoint = storage.checkpoint(term).await?;
        let first: u64 = checkpoint.load(1)?.unwrap_or(0);
        for (offset, patience) in (first + 1..).zip([20 * SECOND, 20 * SECOND, MS]) {
            sleep(2 * SECOND).await;
            checkpoint.send::<Office>(READER, Msg::Record(offset));
            let Ok(saved) = timeout(patience, checkpoint.save(1, &offset)).await else { break };
            saved?;
        }
    }
}
