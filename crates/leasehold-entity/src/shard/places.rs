//! Limits how many tasks of one kind of entity run at once. Each running task holds a *place*, like the
//! permit of a semaphore. These rules keep any key or task type from starving the others (I21 in
//! `docs/invariants.md`):
//!
//! * A key gets another place only if it holds fewer places than its task type can still take.
//! * If there are several task types, a type gets another place only if it holds fewer places than are free.
//! * The last quarter of a type's places is reserved for keys that hold none.
//! * A free place goes to the type that holds the fewest, and within that type to the first eligible key in
//!   the queue.
//!
//! The key is then woken, and reads a task from the database for that place.

use super::{PageRequest, due::DueKeys};
use crate::{
    commit::WorkClass,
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

/// How many keys may wait in the queue of a type. Further tasks wait in the database, and cost no memory.
const MAX_WAITING: usize = 1024;
/// Newly started tasks may fill only half of a queue. The other half is kept for the older tasks that the
/// database search finds.
const MAX_WAITING_FOR_NEW: usize = MAX_WAITING / 2;

/// The places of one kind in this process.
pub(crate) struct TaskPlaces {
    allocation: Mutex<Allocation>,
    due: Weak<DueKeys>,
}

/// A permit to run one task. It is reserved for its key until a task occupies it, and is released on drop.
pub(crate) struct TaskPlace {
    /// The type of the task.
    pub(crate) task: Arc<str>,
    key: Arc<str>,
    /// The row of the task that occupies the place.
    row: Option<i64>,
    places: Arc<TaskPlaces>,
}

/// Who holds the places, and who waits for one.
struct Allocation {
    free: usize,
    /// How many task types the kind has. `types` has only those for which a task has been queued.
    registered_types: usize,
    types: HashMap<Arc<str>, TypeShare>,
    /// How many places were handed out. This numbers the grants.
    grants: u64,
}

/// The places that one task type holds, and the keys that wait for one.
#[derive(Default)]
struct TypeShare {
    held: usize,
    /// The number of the type's latest grant. Of two types that hold equally many places, the one with the
    /// older grant goes first.
    last_grant: u64,
    /// The keys that wait, each with the number of its tasks.
    queue: LinkedHashMap<Arc<str>, usize>,
    holders: HashMap<Arc<str>, Holder>,
}

/// A place that has been assigned to a key, for one type of task.
struct Grant {
    task: Arc<str>,
    key: Arc<str>,
}

/// The places of one key for one type.
#[derive(Default)]
struct Holder {
    /// The number of places, including those that no task occupies yet.
    held: usize,
    running: Vec<RunningTask>,
}

impl TypeShare {
    /// The first queued key that may take one of the places that are `available` for this type.
    fn next_key(&self, available: usize) -> Option<&Arc<str>> {
        if available == 0 {
            return None;
        }
        // The last quarter is reserved for keys that hold no place.
        let is_last_quarter = available <= (self.held + available) / 4;
        let may_take = |key: &&Arc<str>| match self.holders.get(*key) {
            Some(holder) => holder.held < available && !is_last_quarter,
            None => true,
        };
        self.queue.keys().find(may_take)
    }
}

/// A task that runs, or whose result is uncommitted.
pub(crate) struct RunningTask {
    /// The id of the task's row in the database.
    pub(crate) row: i64,
    pub(crate) name: Arc<str>,
    pub(crate) failures: i64,
    pub(crate) began: Instant,
    pub(crate) timeout: Duration,
    /// Called if a committed turn cancels the name, or the row is gone.
    pub(crate) cancel: Box<dyn Fn() + Send>,
}

impl Allocation {
    /// Queues one more task for a key. Returns false if the key is new, and the queue already has `max_keys`.
    fn enqueue(&mut self, task: &str, key: Arc<str>, max_keys: usize) -> bool {
        let queue = &mut self.types.entry(task.into()).or_default().queue;
        let has_room = queue.len() < max_keys;
        match queue.get_mut(&key) {
            Some(count) => *count += 1,
            None if has_room => {
                queue.insert(key, 1);
            }
            None => return false,
        }
        true
    }

    /// Hands out one place, if any key may take it.
    fn grant(&mut self) -> Option<Grant> {
        let free = self.free;
        let is_shared = self.registered_types > 1;
        let candidates = self.types.iter_mut().filter_map(|(task, share)| {
            // With several types, a type stops growing once it holds as many places as are free. Each grant
            // narrows that gap by two: with 10 free and 4 held, the type can take 3 more.
            let available = if is_shared { free.saturating_sub(share.held).div_ceil(2) } else { free };
            let key = share.next_key(available)?.clone();
            Some((task, share, key))
        });
        let (task, share, key) = candidates.min_by_key(|(_, share, _)| (share.held, share.last_grant))?;
        // A key with further tasks goes to the end of the queue.
        let waiting_tasks = share.queue.remove(&key).unwrap_or(0);
        if waiting_tasks > 1 {
            share.queue.insert(key.clone(), waiting_tasks - 1);
        }
        share.holders.entry(key.clone()).or_default().held += 1;
        share.held += 1;
        self.free -= 1;
        self.grants += 1;
        share.last_grant = self.grants;
        Some(Grant { task: task.clone(), key })
    }

    /// Frees a place. `row` is the id of the task that has occupied it, if any has.
    fn release(&mut self, task: &str, key: &str, row: Option<i64>) {
        let Some(share) = self.types.get_mut(task) else { return };
        let Some(holder) = share.holders.get_mut(key) else { return };
        self.free += 1;
        share.held -= 1;
        holder.held -= 1;
        holder.running.retain(|running| Some(running.row) != row);
        if holder.held == 0 {
            share.holders.remove(key);
        }
    }

    fn running<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a RunningTask> {
        self.types.values().filter_map(move |share| share.holders.get(key)).flat_map(|holder| &holder.running)
    }

    /// The task types whose queues accept no further key.
    fn full_types(&self) -> impl Iterator<Item = &Arc<str>> {
        self.types.iter().filter(|(_, share)| share.queue.len() >= MAX_WAITING).map(|(task, _)| task)
    }
}

impl TaskPlaces {
    pub(super) fn new(count: usize, registered_types: usize, due: &Arc<DueKeys>) -> Arc<Self> {
        let allocation = Allocation { free: count, registered_types, types: HashMap::new(), grants: 0 };
        Arc::new(Self { allocation: allocation.into(), due: Arc::downgrade(due) })
    }

    /// Changes the allocation, grants the places that this allows, and wakes their keys after unlocking.
    fn update_and_grant<T>(self: &Arc<Self>, change: impl FnOnce(&mut Allocation) -> T) -> T {
        let due = self.due.upgrade();
        let mut allocation = lock(&self.allocation);
        let result = change(&mut allocation);
        let Some(due) = due else { return result };
        let grants: Vec<_> = std::iter::from_fn(|| allocation.grant()).collect();
        drop(allocation);
        for Grant { task, key } in grants {
            let places = vec![TaskPlace { task, key: key.clone(), row: None, places: self.clone() }];
            due.wake(WorkClass::Announced, key, PageRequest { places, ..PageRequest::rows() });
        }
        result
    }

    /// Cancels the running tasks of `key` as `mail` asks. `mail` holds what a committed *turn* (a run of a
    /// handler) has sent and cancelled.
    pub(crate) fn cancel(&self, key: &str, mail: &Mail) {
        if !mail.cancels_all && mail.cancelled.is_empty() {
            return;
        }
        let allocation = lock(&self.allocation);
        for running in allocation.running(key) {
            if mail.cancels(&running.name) {
                (running.cancel)();
            }
        }
    }

    /// Queues the tasks that a committed turn has started, and grants them places if possible.
    pub(crate) fn add_started(self: &Arc<Self>, key: &Arc<str>, mail: &Mail) {
        let mut tasks = mail.sent.iter().filter_map(|new| new.task.as_ref()).peekable();
        if tasks.peek().is_some() {
            self.update_and_grant(|allocation| {
                for (task, _id) in tasks {
                    // If the queue is full, the task stays in the database, where the search finds it.
                    allocation.enqueue(task, key.clone(), MAX_WAITING_FOR_NEW);
                }
            });
        }
    }

    /// Queues the tasks that a search has found, given as `(key, task type)`. Returns whether any could join
    /// its queue.
    pub(super) fn add_found(self: &Arc<Self>, found: Vec<(String, String)>) -> bool {
        self.update_and_grant(|allocation| {
            let mut has_any_joined = false;
            for (key, task) in found {
                let has_joined = allocation.enqueue(&task, key.as_str().into(), MAX_WAITING);
                has_any_joined |= has_joined;
            }
            has_any_joined
        })
    }

    pub(super) fn are_all_queues_full(&self) -> bool {
        let allocation = lock(&self.allocation);
        allocation.full_types().count() >= allocation.registered_types.max(1)
    }

    /// The tasks that the database search can skip, because they are running or queued, or their queue is
    /// full.
    pub(super) fn known(&self) -> KnownTasks {
        let allocation = lock(&self.allocation);
        let mut known_tasks = KnownTasks {
            types: allocation.full_types().map(ToString::to_string).collect(),
            ..KnownTasks::default()
        };
        for (task, share) in &allocation.types {
            let running = share.holders.values().flat_map(|holder| &holder.running);
            known_tasks.running.extend(running.map(|running| running.row));
            // A key with a place that no task occupies has been woken, and is about to read its task.
            let woken = share.holders.iter().filter(|(_, holder)| holder.held > holder.running.len());
            let keys = share.queue.keys().chain(woken.map(|(key, _)| key));
            known_tasks.of_keys.extend(keys.map(|key| (task.to_string(), key.to_string())));
        }
        known_tasks
    }

    /// Calls `visit` for each running task while the allocation is locked, and collects the results.
    pub(super) fn visit<T>(&self, visit: impl FnMut(&RunningTask) -> T) -> Vec<T> {
        let allocation = lock(&self.allocation);
        let holders = allocation.types.values().flat_map(|share| share.holders.values());
        holders.flat_map(|holder| &holder.running).map(visit).collect()
    }

    /// The rows of the running tasks of a key.
    pub(crate) fn running(&self, key: &str) -> Vec<i64> {
        lock(&self.allocation).running(key).map(|running| running.row).collect()
    }
}

impl TaskPlace {
    /// Registers the task that runs in this place, so that it can be listed and cancelled.
    pub(crate) fn occupy(&mut self, running: RunningTask) {
        self.row = Some(running.row);
        let mut allocation = lock(&self.places.allocation);
        if let Some(holder) =
            allocation.types.get_mut(&self.task).and_then(|share| share.holders.get_mut(&self.key))
        {
            holder.running.push(running);
        }
    }
}

impl Drop for TaskPlace {
    fn drop(&mut self) {
        self.places.update_and_grant(|allocation| allocation.release(&self.task, &self.key, self.row));
    }
}
