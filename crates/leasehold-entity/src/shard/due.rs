//! Decides which keys of a kind read a page of their due messages, timers and tasks.
//!
//! A key is *woken* by a commit of this process, by a hint of another, or by the search. It then waits for its place, and is
//! *open* until its page is committed. Waking proves nothing, and may be lost: the page is what counts, and the search finds the rest.

use super::{Job, Kind};
use crate::{
    database::{
        messages::{Found, MessageSearch, Position},
        slot_of,
    },
    health::Check,
    limit::Limit,
    lock,
};
use hashlink::LinkedHashSet;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

/// Of each lane. A key whose handler hangs keeps its place until the timeout of its turn.
const PLACES: usize = 512;
const MAX_WAITING: usize = 8 << 10;
/// How many keys of each sort one search finds. It pauses while so many of them wait.
const SEARCH_KEYS: usize = 256;
/// The pause of the search is a tenth of the time since it has last found something, within these bounds.
pub(super) const SEARCH_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

#[derive(Default)]
pub(crate) struct Mailboxes {
    keys: Mutex<Keys>,
    has_changed: Notify,
    has_room: Notify,
    must_search: Notify,
}

/// Each has places of its own, so that none waits for a backlog in another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// Mailboxes that the search has found, and further pages.
    Backlog,
    /// Timers and tasks that the search has found.
    Named,
    /// What a commit or a hint has announced.
    New,
}

#[derive(Default)]
struct Keys {
    /// And how they were woken again.
    open: HashMap<Arc<str>, Option<Lane>>,
    /// By lane.
    waiting: [LinkedHashSet<Arc<str>>; 3],
    places_taken: [usize; 3],
}

/// The place of an open key.
pub(super) struct OpenMailbox {
    pub(super) key: Arc<str>,
    lane: Lane,
    all: Arc<Mailboxes>,
}

impl OpenMailbox {
    /// Another page is to follow, behind those of the keys that wait.
    pub(super) fn wake_again(&self) {
        self.all.wake_in(Lane::Backlog, [self.key.clone()]);
    }
}

impl Drop for OpenMailbox {
    fn drop(&mut self) {
        let mut keys = lock(&self.all.keys);
        keys.places_taken[self.lane as usize] -= 1;
        if let Some(Some(again)) = keys.open.remove(&self.key) {
            keys.waiting[again as usize].replace(self.key.clone());
        }
        if keys.waiting.iter().any(|lane| !lane.is_empty()) {
            self.all.has_changed.notify_one();
        }
    }
}

impl Mailboxes {
    pub(crate) fn wake(&self, woken: impl IntoIterator<Item = Arc<str>>) {
        self.wake_in(Lane::New, woken);
    }

    fn wake_in(&self, lane: Lane, woken: impl IntoIterator<Item = Arc<str>>) {
        let mut keys = lock(&self.keys);
        for key in woken {
            if let Some(again) = keys.open.get_mut(&key) {
                *again = Some(lane).max(*again);
            } else if keys.waiting[lane as usize].len() < MAX_WAITING {
                // Unlike `insert`, this lets a key keep its place.
                keys.waiting[lane as usize].replace(key);
                self.has_changed.notify_one();
            }
        }
    }

    pub(super) fn search_soon(&self) {
        self.must_search.notify_one();
    }

    /// Lets the tasks below notice that their kind is gone.
    pub(super) fn close(&self) {
        [&self.has_changed, &self.has_room, &self.must_search].into_iter().for_each(Notify::notify_one);
    }

    fn open_next(self: &Arc<Self>) -> Option<OpenMailbox> {
        let mut keys = lock(&self.keys);
        let Keys { open, waiting, places_taken } = &mut *keys;
        let mut free = [Lane::New, Lane::Named, Lane::Backlog]
            .into_iter()
            .filter(|lane| places_taken[*lane as usize] < PLACES);
        let (lane, key) = free.find_map(|lane| Some((lane, waiting[lane as usize].pop_front()?)))?;
        waiting.iter_mut().for_each(|waiting| _ = waiting.remove(&key));
        places_taken[lane as usize] += 1;
        open.insert(key.clone(), None);
        if waiting[lane as usize].len() < SEARCH_KEYS && lane != Lane::New {
            self.has_room.notify_one();
        }
        Some(OpenMailbox { key, lane, all: self.clone() })
    }

    fn waiting(&self, lane: Lane) -> usize {
        lock(&self.keys).waiting[lane as usize].len()
    }
}

/// Opens the keys that wait. It is a task, because places are given up under the locks that this needs.
pub(super) async fn dispatch(kind: Weak<Kind>, all: Arc<Mailboxes>) {
    while let Some(kind) = kind.upgrade() {
        while let Some(open) = all.open_next() {
            if let Some(shard) = kind.open_shard(slot_of(&open.key)) {
                shard.queue(open.key.clone(), Job::Page(open));
            }
        }
        drop(kind);
        all.has_changed.notified().await;
    }
}

pub(super) async fn search(kind: Weak<Kind>, all: Arc<Mailboxes>, check: Check) {
    let mut search =
        Search { limit: Limit::new(SEARCH_KEYS), after: Position::default(), found_at: None, check };
    // Of the searches since the last pause.
    let mut took = Duration::ZERO;
    loop {
        let (Some(kind), began) = (kind.upgrade(), Instant::now()) else { return };
        let unfinished = search.next(&kind).await;
        drop(kind);
        took += began.elapsed();
        if unfinished.is_empty() {
            // Hints do most of the work, so searches get a tenth of the time unless they are asked for.
            let (idle, took) =
                (search.found_at.map_or(Duration::MAX, |at| at.elapsed()), std::mem::take(&mut took));
            let least = took.clamp(SEARCH_PAUSE.0, SEARCH_PAUSE.1);
            let pause = (idle / 10).max(took * 10).clamp(least, SEARCH_PAUSE.1);
            let _ = tokio::join!(sleep(least), timeout(pause, all.must_search.notified()));
            continue;
        }
        let room = async {
            while unfinished.iter().all(|lane| all.waiting(*lane) >= SEARCH_KEYS) {
                all.has_room.notified().await;
            }
        };
        // Not for ever, because the other lane may have work by then.
        let _ = timeout(SEARCH_PAUSE.1, room).await;
    }
}

struct Search {
    limit: Limit,
    /// The mailboxes are visited in a circle, so that neither a long nor a blocked one hides others.
    after: Position,
    found_at: Option<Instant>,
    check: Check,
}

impl Search {
    /// Returns the lanes for which more may be due.
    async fn next(&mut self, kind: &Kind) -> Vec<Lane> {
        let open: Vec<_> = kind.open_shards().collect();
        // Its tasks cannot start, and would be found again and again.
        let is_draining = open.iter().any(|shard| shard.outlet.is_draining());
        let shards: Vec<_> = open.into_iter().map(|shard| i64::from(shard.index)).collect();
        // A search that fails goes on without shards, so that the replica gets none back until it works.
        if shards.is_empty() && !self.limit.has_failed() || !kind.storage.0.destinations.has_table() {
            return Vec::new();
        }
        let (keys, after) = (&kind.mailboxes.keys, &self.after);
        let ask = |limit| {
            let tasks = kind.tasks.unwanted().filter(|_| !is_draining);
            let except = {
                let keys = lock(keys);
                keys.open.keys().chain(&keys.waiting[Lane::Named as usize]).map(ToString::to_string).collect()
            };
            let (name, count, shards, after) =
                (kind.name.clone(), kind.layout.count(), shards.clone(), after.clone());
            kind.storage.0.database.search(MessageSearch {
                kind: name,
                count,
                shards,
                after,
                except,
                tasks,
                limit,
            })
        };
        let (size, count) = (self.limit.get(), |found: &Found| found.mailboxes.len().max(found.named.len()));
        let Some((Found { mailboxes, named }, _)) = self.limit.page(&self.check, ask, count).await else {
            // A restore may have removed the table.
            let _ = kind.storage.find_messages().await;
            return Vec::new();
        };
        let is_round = mailboxes.len() < size.min(self.limit.get());
        let unfinished = [(!is_round).then_some(Lane::Backlog), (named.len() >= size).then_some(Lane::Named)];
        // No mailbox is passed over for lack of room.
        if kind.mailboxes.waiting(Lane::Backlog) + mailboxes.len() <= MAX_WAITING {
            self.after =
                mailboxes.last().filter(|_| !is_round).map(|(last, _)| last.clone()).unwrap_or_default();
        }
        let due = mailboxes.into_iter().filter_map(|((_, key), is_due)| is_due.then_some(key)).collect();
        for (lane, mut found) in [(Lane::Backlog, due), (Lane::Named, named)] {
            let keys = lock(keys);
            found.retain(|key| !keys.open.contains_key(&**key));
            drop(keys);
            if !found.is_empty() {
                self.found_at = Some(Instant::now());
            }
            kind.mailboxes.wake_in(lane, found.into_iter().map(Into::into));
        }
        unfinished.into_iter().flatten().collect()
    }
}
