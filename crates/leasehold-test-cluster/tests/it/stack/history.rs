//! The caller. It records each call and each event, and compares them with the final states.

use super::service::{ALARM, Entry, GROUPS, Job, MAX_CALLS, SHARDS, Shared, Then};
use crate::SECOND;
use futures_util::future::try_join_all;
use leasehold::{BoxError, shards::Layout};
use leasehold_entity::{Entities, Update};
use leasehold_service::{CallError, Proxy, Reason, call};
use leasehold_test_cluster::{Cluster, extension::reach};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

/// The index of a kind, and a key.
pub(super) type Key = (usize, String);

/// The keys that are called all the time, and have a subscriber and a watch.
pub(super) fn hot_keys() -> [Key; 3] {
    [(0, "ada".into()), (0, "bob".into()), (1, "eve".into())]
}

pub(super) const OVERLOAD: &str = "a call that is refused for overload";
pub(super) const UNKNOWN: &str = "a call with an unknown outcome";
pub(super) const GAP: &str = "a gap in a subscription";

/// `None` is a gap.
type Events = Arc<Mutex<Vec<Option<(usize, u64)>>>>;

pub(super) struct Client<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) shared: Arc<Shared>,
    pub(super) desk: Proxy<Job>,
    pub(super) entities: [Entities<Entry>; 2],
    /// Orders the beginnings and the ends of calls, and gives them their ids.
    clock: Cell<u64>,
    keys: RefCell<BTreeMap<Key, History>>,
    undelivered: RefCell<Vec<u64>>,
}

#[derive(Default)]
struct History {
    /// By id, which is also the time at which the call began.
    appends: BTreeMap<u64, (Then, Outcome)>,
    /// When each began, and what it saw.
    reads: Vec<(u64, Vec<u64>)>,
    events: Events,
    /// The entries, as the replies and events of a watch tell them.
    watched: Arc<Mutex<Vec<u64>>>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Unknown,
    NoEffect,
    Answered { at: u64, position: usize },
}

impl<'a> Client<'a> {
    pub(super) fn new(cluster: &'a Cluster, shared: Arc<Shared>) -> Result<Self, BoxError> {
        let network = cluster.network.max_pending_calls(2 * MAX_CALLS);
        let entities =
            [Entities::new(&network, GROUPS[0], SHARDS)?, Entities::new(&network, GROUPS[1], SHARDS)?];
        let (desk, keys, undelivered) = (network.proxy("desk")?, RefCell::default(), RefCell::default());
        Ok(Self { cluster, shared, desk, entities, clock: Cell::new(ALARM), keys, undelivered })
    }

    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }

    fn history<T>(&self, key: &Key, change: impl FnOnce(&mut History) -> T) -> T {
        change(self.keys.borrow_mut().entry(key.clone()).or_default())
    }

    /// A key of this shard that was never called.
    pub(super) fn new_key(&self, kind: usize, shard: u32) -> Key {
        let layout = Layout::new(GROUPS[kind], SHARDS).unwrap();
        let mut keys = std::iter::repeat_with(|| format!("k{}", self.tick()));
        (kind, keys.find(|key| layout.shard_of(key) == shard).unwrap())
    }

    pub(super) async fn append(&self, key: &Key, then: Then, timeout: Duration) -> Result<(), CallError> {
        let id = self.tick();
        self.history(key, |history| history.appends.insert(id, (then, Outcome::Unknown)));
        let result = call!(self.entities[key.0].key(&key.1).timeout(timeout), Entry::Append, id, then);
        let outcome = match &result {
            Ok(position) => Outcome::Answered { at: self.tick(), position: *position },
            Err(error) if error.is_unknown() => Outcome::Unknown,
            Err(_) => Outcome::NoEffect,
        };
        match &result {
            Err(CallError::Unknown(_)) => reach(UNKNOWN),
            Err(CallError::NotDelivered(Reason::Overloaded)) => reach(OVERLOAD),
            _ => {}
        }
        self.history(key, |history| history.appends.insert(id, (then, outcome)));
        result.map(drop)
    }

    pub(super) async fn read(&self, key: &Key, timeout: Duration) -> Result<Vec<u64>, CallError> {
        let began = self.tick();
        let entries = call!(self.entities[key.0].key(&key.1).timeout(timeout), Entry::Read)?;
        self.history(key, |history| history.reads.push((began, entries.clone())));
        Ok(entries)
    }

    /// Has the elected actor work for one time before it answers, and for another after that.
    pub(super) async fn work(
        &self,
        before: Duration,
        after: Duration,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let id = self.tick();
        let result = call!(self.desk.timeout(timeout), Job::Work, id, before, after);
        self.undelivered.borrow_mut().extend(matches!(result, Err(CallError::NotDelivered(_))).then_some(id));
        result
    }

    pub(super) async fn follow_events(&self) -> Result<(), BoxError> {
        for key in hot_keys() {
            let mut subscription = self.entities[key.0].key(&key.1).subscribe().await?;
            let events = self.history(&key, |history| history.events.clone());
            tokio::spawn(async move {
                loop {
                    let event = subscription.recv().await.inspect_err(|_| reach(GAP));
                    events.lock().unwrap().push(event.ok().map(|event| event.value));
                }
            });
            let mut watch = self.entities[key.0].key(&key.1).watch(Entry::Read).await?;
            let (shared, watched) =
                (self.shared.clone(), self.history(&key, |history| history.watched.clone()));
            tokio::spawn(async move {
                loop {
                    let Ok(update) = watch.recv().await else {
                        sleep(SECOND).await;
                        continue;
                    };
                    let mut watched = watched.lock().unwrap();
                    let (follows, entries) = match update {
                        Update::Reply(entries) => (entries.starts_with(&watched), entries),
                        Update::Event((position, id)) => {
                            (position == watched.len(), [&watched[..], &[id]].concat())
                        }
                    };
                    shared.require(follows, || {
                        format!("I26: a watch of {key:?} skips or repeats after {watched:?}")
                    });
                    *watched = entries;
                }
            });
        }
        Ok(())
    }

    /// The faults must have ended.
    pub(super) async fn check_history(&self) -> Result<(), BoxError> {
        let keys: Vec<_> = self.keys.borrow().keys().cloned().collect();
        for some in keys.chunks(MAX_CALLS / 2) {
            try_join_all(some.iter().map(async |key| {
                let entries =
                    super::progress::eventually(self, &format!("{key:?}"), async || self.settled(key).await)
                        .await?;
                self.history(key, |history| history.check(&entries))
                    .map_err(|why| format!("{why}; {key:?} has {entries:?}"))
            }))
            .await?;
        }
        let record = self.shared.record();
        if let Some(id) = self.undelivered.borrow().iter().find(|id| record.handled.contains(id)) {
            return Err(format!("I13: the call {id} was handled, but ended as not delivered").into());
        }
        record.violations.first().map_or(Ok(()), |violation| Err(violation.clone().into()))
    }

    /// The entries of a key, once its alarm has run and its subscriber has caught up.
    async fn settled(&self, key: &Key) -> Result<Vec<u64>, String> {
        let entries = self.read(key, 10 * SECOND).await.map_err(|error| error.to_string())?;
        let sets_alarm =
            |id| self.history(key, |history| matches!(history.appends.get(id), Some((Then::Alarm(_), _))));
        if entries.last().is_some_and(sets_alarm) {
            return Err("I17: its alarm has not run".into());
        }
        if hot_keys().contains(key) {
            sleep(SECOND).await;
            let last = self.history(key, |history| history.events.lock().unwrap().last().copied());
            if last != Some(None) && last.flatten().map_or(0, |(position, _)| position + 1) < entries.len() {
                return Err(format!(
                    "I13: the last of its {} events is missing without a gap",
                    entries.len()
                ));
            }
            if !self.history(key, |history| history.watched.lock().unwrap().starts_with(&entries)) {
                return Err("I26: its watch is behind, or differs".into());
            }
        }
        Ok(entries)
    }
}

impl History {
    fn check(&self, entries: &[u64]) -> Result<(), String> {
        let require = |holds: bool, violation: String| if holds { Ok(()) } else { Err(violation) };
        let mut alarms = 0;
        for (position, id) in entries.iter().enumerate() {
            let call = self.appends.get(id);
            alarms += i32::from(matches!(call, Some((Then::Alarm(_), _)))) - i32::from(*id == ALARM);
            require(alarms >= 0, "I17: an alarm has run twice".into())?;
            require(
                *id == ALARM || !entries[..position].contains(id),
                format!("I15: {id} has taken effect twice"),
            )?;
            let is_void = matches!(
                call,
                None | Some((Then::Hang | Then::Fail | Then::Panic, _) | (_, Outcome::NoEffect))
            );
            require(*id == ALARM || !is_void, format!("I15: {id} has taken effect after {call:?}"))?;
        }
        for (id, (_, outcome)) in &self.appends {
            let Outcome::Answered { at, position } = *outcome else { continue };
            require(
                entries.get(position) == Some(id),
                format!("I14: {id} was confirmed at the position {position}"),
            )?;
            require(
                entries[..position].iter().all(|before| *before < at),
                format!("I16: a later call has overtaken {id}"),
            )?;
            let is_seen = self.reads.iter().all(|(began, seen)| *began < at || seen.len() > position);
            require(is_seen, format!("I16: a later read has not seen {id}"))?;
        }
        for (_, seen) in &self.reads {
            require(entries.starts_with(seen), format!("I14: a read has seen {seen:?}"))?;
        }
        let (mut next, mut has_gap) = (0, false);
        for event in &*self.events.lock().unwrap() {
            if let Some((position, id)) = *event {
                // A call that arrives late may be committed after the last read.
                require(
                    entries.get(position).is_none_or(|entry| *entry == id),
                    format!("I14: {id} was published at {position}"),
                )?;
                require(
                    position == next || has_gap && position > next,
                    format!("I13: the event {position} came in place of {next}"),
                )?;
                next = position + 1;
            }
            has_gap = event.is_none();
        }
        Ok(())
    }
}
