//! The places for the tasks of a kind, shared by the rule of I21.
//!
//! A key may take another while it holds fewer than are left for it. So may a type of tasks, if there are several. There can be any
//! number of keys, so the last quarter is kept for those that have none. A free place goes to the type that holds the fewest, and
//! there to the next key in line. That key is woken, and reads a task for the place.

use super::{Wanted, due::Due};
use crate::{
    commit::Sort,
    database::messages::{KnownTasks, Mail},
    lock,
};
use hashlink::LinkedHashMap;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::Instant;

/// The keys in the line of a type. Further tasks wait in the database. New ones fill only half of it, so that the search can always
/// bring in the oldest.
const MAX_WAITING: usize = 1024;

pub(crate) struct Places {
    ledger: Mutex<Ledger>,
    due: Weak<Due>,
}

/// It is kept for its key until a task occupies it, and is free when it is dropped.
pub(crate) struct Place {
    /// The type. The empty text stands for any.
    pub(crate) task: Arc<str>,
    key: Arc<str>,
    row: Option<i64>,
    places: Arc<Places>,
}

struct Ledger {
    free: usize,
    registered_types: usize,
    types: HashMap<Arc<str>, OfType>,
    grants: u64,
}

#[derive(Default)]
struct OfType {
    held: usize,
    /// The number of its latest grant.
    served: u64,
    /// With how many tasks each has.
    line: LinkedHashMap<Arc<str>, usize>,
    holders: HashMap<Arc<str>, Holder>,
}

#[derive(Default)]
struct Holder {
    held: usize,
    running: Vec<Running>,
}

/// A task that runs, or whose result is uncommitted.
pub(crate) struct Running {
    pub(crate) row: i64,
    pub(crate) name: Arc<str>,
    pub(crate) failures: i64,
    pub(crate) began: Instant,
    pub(crate) timeout: Duration,
    /// Called if a committed turn cancels the name, or the row is gone.
    pub(crate) cancel: Box<dyn Fn() + Send>,
}

impl Ledger {
    /// Returns false if the line is full.
    fn add(&mut self, task: &str, key: Arc<str>, most_keys: usize) -> bool {
        let line = &mut self.types.entry(task.into()).or_default().line;
        let has_room = line.len() < most_keys;
        match line.get_mut(&key) {
            Some(count) => *count += 1,
            None if has_room => drop(line.insert(key, 1)),
            None => return false,
        }
        true
    }

    /// Returns the type and the key that get the next place.
    fn grant(&mut self) -> Option<(Arc<str>, Arc<str>)> {
        let (free, is_shared) = (self.free, self.registered_types > 1);
        let candidates = self.types.iter_mut().filter_map(|(task, of)| {
            let left = if is_shared { free.saturating_sub(of.held).div_ceil(2) } else { free };
            let may_take = |key: &&Arc<str>| {
                of.holders.get(*key).is_none_or(|holder| holder.held < left && left > (of.held + left) / 4)
            };
            let key = (left > 0).then(|| of.line.keys().find(may_take))??.clone();
            Some((task, of, key))
        });
        let (task, of, key) = candidates.min_by_key(|(_, of, _)| (of.held, of.served))?;
        if let Some(count) = of.line.remove(&key).filter(|count| *count > 1) {
            of.line.insert(key.clone(), count - 1);
        }
        of.holders.entry(key.clone()).or_default().held += 1;
        (self.free, self.grants) = (free - 1, self.grants + 1);
        (of.held, of.served) = (of.held + 1, self.grants);
        Some((task.clone(), key))
    }

    fn give_back(&mut self, task: &str, key: &str, row: Option<i64>) {
        let Some(of) = self.types.get_mut(task) else { return };
        let Some(holder) = of.holders.get_mut(key) else { return };
        (self.free, of.held, holder.held) = (self.free + 1, of.held - 1, holder.held - 1);
        holder.running.retain(|running| Some(running.row) != row);
        if holder.held == 0 {
            of.holders.remove(key);
        }
    }

    fn running<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Running> {
        self.types.values().filter_map(move |of| of.holders.get(key)).flat_map(|holder| &holder.running)
    }

    fn full_types(&self) -> impl Iterator<Item = &Arc<str>> {
        self.types.iter().filter(|(_, of)| of.line.len() >= MAX_WAITING).map(|(task, _)| task)
    }
}

impl Places {
    pub(super) fn new(count: usize, registered_types: usize, due: &Arc<Due>) -> Arc<Self> {
        let ledger = Ledger { free: count, registered_types, types: HashMap::new(), grants: 0 };
        Arc::new(Self { ledger: ledger.into(), due: Arc::downgrade(due) })
    }

    /// Changes the ledger, and hands out the places that this allows.
    fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let (due, mut ledger) = (self.due.upgrade(), lock(&self.ledger));
        let result = change(&mut ledger);
        let Some(due) = due else { return result };
        let granted: Vec<_> = std::iter::from_fn(|| ledger.grant()).collect();
        drop(ledger);
        for (task, key) in granted {
            let places = vec![Place { task, key: key.clone(), row: None, places: self.clone() }];
            due.wake(Sort::Announced, key, Wanted { places, ..Wanted::rows() });
        }
        result
    }

    /// Drops the runs that a committed turn has cancelled.
    pub(crate) fn cancel(&self, key: &str, mail: &Mail) {
        if mail.cancels_all || !mail.cancelled.is_empty() {
            lock(&self.ledger)
                .running(key)
                .filter(|running| mail.cancels(&running.name))
                .for_each(|running| (running.cancel)());
        }
    }

    /// Lets the new tasks of a committed turn wait for places.
    pub(crate) fn add_started(self: &Arc<Self>, key: &Arc<str>, mail: &Mail) {
        let mut tasks = mail.sent.iter().filter_map(|new| new.task.as_ref()).peekable();
        if tasks.peek().is_some() {
            self.change(|ledger| {
                tasks.for_each(|(task, _)| _ = ledger.add(task, key.clone(), MAX_WAITING / 2));
            });
        }
    }

    /// Takes the key and the type of each task that a search has found. Returns whether any could join its line.
    pub(super) fn add_found(self: &Arc<Self>, found: Vec<(String, String)>) -> bool {
        self.change(|ledger| {
            found.into_iter().filter(|(key, task)| ledger.add(task, key.as_str().into(), MAX_WAITING)).count()
                > 0
        })
    }

    pub(super) fn are_all_lines_full(&self) -> bool {
        let ledger = lock(&self.ledger);
        ledger.full_types().count() >= ledger.registered_types.max(1)
    }

    pub(super) fn known(&self) -> KnownTasks {
        let ledger = lock(&self.ledger);
        let mut known = KnownTasks {
            types: ledger.full_types().map(ToString::to_string).collect(),
            ..KnownTasks::default()
        };
        for (task, of) in &ledger.types {
            known
                .running
                .extend(of.holders.values().flat_map(|holder| &holder.running).map(|running| running.row));
            let are_woken = of
                .holders
                .iter()
                .filter(|(_, holder)| holder.held > holder.running.len())
                .map(|(key, _)| key);
            known
                .of_keys
                .extend(of.line.keys().chain(are_woken).map(|key| (task.to_string(), key.to_string())));
        }
        known
    }

    /// Looks at each running task.
    pub(super) fn visit<T>(&self, visit: impl FnMut(&Running) -> T) -> Vec<T> {
        let ledger = lock(&self.ledger);
        ledger
            .types
            .values()
            .flat_map(|of| of.holders.values())
            .flat_map(|holder| &holder.running)
            .map(visit)
            .collect()
    }

    /// The rows of the running tasks of a key.
    pub(crate) fn running(&self, key: &str) -> Vec<i64> {
        lock(&self.ledger).running(key).map(|running| running.row).collect()
    }
}

impl Place {
    pub(crate) fn occupy(&mut self, running: Running) {
        self.row = Some(running.row);
        let mut ledger = lock(&self.places.ledger);
        if let Some(holder) = ledger.types.get_mut(&self.task).and_then(|of| of.holders.get_mut(&self.key)) {
            holder.running.push(running);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.change(|ledger| ledger.give_back(&self.task, &self.key, self.row));
    }
}
