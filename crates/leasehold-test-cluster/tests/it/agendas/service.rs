//! The agendas. Each attempt at a turn notes what it has seen and done, and records the number of that note in the history.

use crate::{
    MS, SECOND,
    support::{
        keys::{Address, KINDS},
        time::{HOUR, since_1970},
        waits::TTL,
    },
};
use leasehold_entity::prelude::*;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::sleep;

/// A statement that looks for one of them must not take the next one, or one that begins like it.
const NAMES: [&str; 4] = ["a", "ab", "b", "c"];
/// By side. They differ from each other, and from that of the protocol.
pub(super) const VERSIONS: [u32; 2] = [2, 5];
/// A state or a message of this size is beyond the allowance of a first read.
const LARGE: usize = 17_000;

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) shards: u32,
    pub(super) is_cached: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Nothing fails, so nothing may be late.
    Calm,
    /// Some handlers and tasks fail too.
    Faults,
    /// Turns cause no further work.
    End,
}

pub(super) struct Shared(Mutex<Record>);

pub(super) struct Record {
    pub(super) phase: Phase,
    pub(super) attempts: Vec<Attempt>,
    /// By the id of its item: each task that has run.
    pub(super) runs: BTreeMap<u32, TaskRun>,
    last_id: u32,
    rng: StdRng,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TaskRun {
    pub(super) entity: Address,
    id: String,
}

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) entity: Address,
    pub(super) cause: Cause,
    /// The attempt that has written the state with which it began.
    pub(super) previous: Option<usize>,
    pub(super) sender: Option<Address>,
    pub(super) sent_at: Option<i64>,
    pub(super) began_at: i64,
    pub(super) deeds: Vec<Deed>,
    pub(super) fails: bool,
    /// The length of the padding that it has left in the state.
    padding: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Cause {
    Call(u32),
    /// A message, a timer or a result.
    Item(u32),
    Alarm,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Deed {
    Timer {
        name: &'static str,
        id: u32,
        delay: Duration,
    },
    /// At so long after the beginning of the turn.
    TimerAt {
        name: &'static str,
        id: u32,
        delay: Duration,
    },
    Start {
        name: &'static str,
        id: u32,
        takes: Duration,
    },
    Cancel(&'static str),
    Alarm(Duration),
    CancelAlarm,
    Send {
        to: Address,
        id: u32,
    },
    Delete,
}

impl Shared {
    pub(super) fn new(seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self(
            Record { phase: Phase::Calm, attempts: Vec::new(), runs: BTreeMap::new(), last_id: 0, rng }
                .into(),
        )
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap()
    }
}

impl Record {
    pub(super) const fn next_id(&mut self) -> u32 {
        self.last_id += 1;
        self.last_id
    }

    fn draw_failure(&mut self) -> bool {
        self.phase == Phase::Faults && self.rng.random_bool(0.08)
    }

    /// Only calls cause more work than they are, so it ends with them.
    fn draw_deeds(&mut self, cause: Cause) -> Vec<Deed> {
        let counts: &[usize] = match cause {
            _ if self.phase == Phase::End => &[0],
            Cause::Call(_) => &[0, 1, 1, 2, 5],
            Cause::Item(_) | Cause::Alarm => &[0, 0, 0, 1, 2],
        };
        (0..*counts.choose(&mut self.rng).unwrap()).map(|_| self.draw_deed()).collect()
    }

    fn draw_deed(&mut self) -> Deed {
        let id = self.next_id();
        let name = NAMES.choose(&mut self.rng).unwrap();
        let delay = *[Duration::ZERO, 40 * MS, 700 * MS, 2 * SECOND, HOUR].choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..30) {
            0..3 => Deed::Timer { name, id, delay },
            3..5 => Deed::TimerAt { name, id, delay },
            5..9 => Deed::Start { name, id, takes: delay },
            9..12 => Deed::Cancel(name),
            // An alarm is often replaced while it is due, and so between its search and its read.
            12..21 => Deed::Alarm(delay),
            21 => Deed::CancelAlarm,
            22 => Deed::Delete,
            _ => Deed::Send { to: *Address::all().choose(&mut self.rng).unwrap(), id },
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Msg {
    Call(u32, Reply<usize>),
    Item(Item),
    Nothing,
}
protocol!(Msg, name = "agenda");

#[derive(Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) id: u32,
    pub(super) padding: String,
}

impl Item {
    fn new(id: u32) -> Self {
        Self { id, padding: "x".repeat(if id.is_multiple_of(25) { LARGE } else { 0 }) }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Agenda<const SIDE: usize> {
    /// The attempt that has written it.
    pub(super) last: Option<usize>,
    padding: String,
}

impl<const SIDE: usize> Entity for Agenda<SIDE> {
    const KIND: &str = KINDS[SIDE];
    const VERSION: u32 = VERSIONS[SIDE];
    type Protocol = Msg;
    type Shared = Arc<Shared>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Call(number, reply) => reply.send(self.attempt(Cause::Call(number), turn)?),
            Msg::Item(item) => _ = self.attempt(Cause::Item(item.id), turn)?,
            Msg::Nothing => {}
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        self.attempt(Cause::Alarm, turn).map(drop)
    }
}

impl<const SIDE: usize> Agenda<SIDE> {
    /// Returns its number.
    fn attempt(&mut self, cause: Cause, turn: &mut Turn<Self>) -> Result<usize, BoxError> {
        let shared = turn.shared().clone();
        let mut record = shared.record();
        let written = self.last.map_or(0, |last| record.attempts[last].padding);
        assert_eq!(self.padding.len(), written, "I16: the state is not whole");
        if record.rng.random_bool(0.15) {
            self.padding = "x".repeat(*[0, 0, 0, 0, 2500, LARGE].choose(&mut record.rng).unwrap());
        }
        let address = |(kind, key)| Address::of(usize::from(kind == KINDS[1]), key);
        let attempt = Attempt {
            entity: Address::of(SIDE, turn.key()),
            cause,
            previous: self.last,
            sender: turn.sender().map(address),
            sent_at: turn.sent_at().map(since_1970),
            began_at: since_1970(turn.now()),
            deeds: record.draw_deeds(cause),
            fails: record.draw_failure(),
            padding: self.padding.len(),
        };
        attempt.deeds.iter().for_each(|deed| Self::act(*deed, turn));
        let number = record.attempts.len();
        let result = if attempt.fails { Err("planned".into()) } else { Ok(number) };
        record.attempts.push(attempt);
        turn.record(&number);
        self.last = Some(number);
        result
    }

    fn act(deed: Deed, turn: &mut Turn<Self>) {
        let item = |id| Msg::Item(Item::new(id));
        match deed {
            Deed::Timer { name, id, delay } => turn.timer(name, delay, item(id)),
            Deed::TimerAt { name, id, delay } => turn.timer_at(name, turn.now() + delay, item(id)),
            Deed::Start { name, id, takes } if id.is_multiple_of(2) => {
                turn.start(name, Errand::<SIDE, 0> { id, takes });
            }
            Deed::Start { name, id, takes } => turn.start(name, Errand::<SIDE, 1> { id, takes }),
            Deed::Cancel(name) => turn.cancel(name),
            Deed::Alarm(delay) => turn.alarm_in(delay),
            Deed::CancelAlarm => turn.cancel_alarm(),
            Deed::Send { to, id } if to.side == 0 => turn.send::<Agenda<0>>(to.key, item(id)),
            Deed::Send { to, id } => turn.send::<Agenda<1>>(to.key, item(id)),
            Deed::Delete => turn.delete(),
        }
    }
}

/// By the parity of its id: the type of a task.
pub(super) const TASKS: [&str; 2] = ["even", "odd"];

#[derive(Serialize, Deserialize)]
struct Errand<const SIDE: usize, const TYPE: usize> {
    id: u32,
    takes: Duration,
}

impl<const SIDE: usize, const TYPE: usize> Task for Errand<SIDE, TYPE> {
    const KIND: &str = TASKS[TYPE];
    type Entity = Agenda<SIDE>;

    async fn run(self, run: &Run<Agenda<SIDE>>) -> Result<Msg, BoxError> {
        let own = TaskRun { entity: Address::of(SIDE, run.key()), id: run.id().into() };
        let fails = {
            let mut record = run.shared().record();
            let first = record.runs.insert(self.id, own.clone());
            assert!(
                first.is_none() || record.phase != Phase::Calm,
                "I25: the task {} has run twice",
                self.id
            );
            assert!(first.is_none_or(|first| first == own), "I25: the task {} has changed its id", self.id);
            let sharers = record.runs.values().filter(|other| other.id == own.id).count();
            assert_eq!(sharers, 1, "I25: the task {} has no id of its own", self.id);
            record.draw_failure()
        };
        sleep(self.takes).await;
        if fails { Err("planned".into()) } else { Ok(Msg::Item(Item::new(self.id))) }
    }
}

/// Returns what must be kept.
pub(super) async fn start(
    replica: Replica,
    settings: Settings,
    shared: Arc<Shared>,
) -> Result<impl Sized, BoxError> {
    Ok((serve::<0>(&replica, settings, shared.clone()).await?, serve::<1>(&replica, settings, shared).await?))
}

async fn serve<const SIDE: usize>(
    replica: &Replica,
    settings: Settings,
    shared: Arc<Shared>,
) -> Result<Entities<Msg>, BoxError> {
    let host =
        replica.storage.host::<Agenda<SIDE>>(shared).task::<Errand<SIDE, 0>>().task::<Errand<SIDE, 1>>();
    let host = host.keep_history(HOUR).max_failures(u32::MAX);
    let host = if settings.is_cached { host } else { host.max_cached_bytes(0) };
    let group = replica.node.shards(KINDS[SIDE], settings.shards).ttl(TTL).settle(SECOND);
    Ok(replica.serve_entities(group, host).await?)
}
