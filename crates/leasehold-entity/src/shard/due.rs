//! Decides which keys of a kind read a page of their due work.
//!
//! A key is *woken* by a commit of this process, by a hint of another, by a free place for a task, or by a search. It waits in the
//! line of that sort for room, and is then *open* until its page is committed. After that it goes to the end of the line, if it has
//! more. Waking proves nothing, and may be lost: the page is what counts, and the searches find the rest.

use super::{Kind, Place, search::Source};
use crate::{
    commit::{
        Sort,
        room::{LARGE, Party, Room},
    },
    database::slot_of,
    lock,
};
use futures_util::future::join_all;
use hashlink::LinkedHashSet;
use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{Arc, Mutex, Weak},
};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SetOnce};

/// The bytes that a read may bring while their size is unknown. For more, the key takes more room, and reads again.
pub(crate) const FIRST_ALLOWANCE: usize = 16 << 10;
/// How many keys of a line wait for the database at once. More would only lengthen its queues.
const AT_DATABASE: usize = 512;
/// Of each line.
pub(super) const MAX_WAITING: usize = 8 << 10;
const SORTS: [Sort; 4] = [Sort::Announced, Sort::Mailbox, Sort::Timer, Sort::Alarm];
/// Each sort has one for small pages and states, and one for large ones.
const LINES: usize = 2 * SORTS.len();

/// The room of a key with work: for its task and its handler, and for its state as it is stored, as a value, and as it is written.
pub(crate) const fn weight(state_bytes: usize) -> usize {
    (8 << 10) + 3 * state_bytes
}

/// What a key is to read, and what its earlier page has shown.
#[derive(Default)]
pub(crate) struct Wanted {
    /// Its messages, timers and tasks.
    pub(crate) rows: bool,
    pub(crate) alarm: bool,
    pub(crate) places: Vec<Place>,
    pub(crate) state_bytes: usize,
    pub(crate) page_bytes: usize,
    /// How many turns the pages just before this one have had.
    pub(crate) turns: u32,
}

impl Wanted {
    pub(crate) fn rows() -> Self {
        Self { rows: true, ..Self::default() }
    }

    pub(super) fn alarm() -> Self {
        Self { alarm: true, ..Self::default() }
    }

    /// How many tasks of each type can start.
    pub(crate) fn tasks(&self) -> Vec<(Arc<str>, u32)> {
        let mut tasks: Vec<(Arc<str>, u32)> = Vec::new();
        for place in &self.places {
            match tasks.iter_mut().find(|(task, _)| *task == place.task) {
                Some((_, count)) => *count += 1,
                None => tasks.push((place.task.clone(), 1)),
            }
        }
        tasks
    }

    /// For its messages, its timers and each type of its tasks.
    pub(crate) fn allowance(&self) -> usize {
        self.page_bytes.max(FIRST_ALLOWANCE)
    }

    pub(crate) fn room_for_page(&self) -> usize {
        if self.rows { self.allowance() * (2 + self.tasks().len()) } else { 0 }
    }

    fn room(&self) -> usize {
        weight(self.state_bytes.max(FIRST_ALLOWANCE)) + self.room_for_page()
    }

    fn add(&mut self, other: Self) {
        self.rows |= other.rows;
        self.alarm |= other.alarm;
        self.places.extend(other.places);
        self.state_bytes = self.state_bytes.max(other.state_bytes);
        self.page_bytes = self.page_bytes.max(other.page_bytes);
        self.turns = self.turns.max(other.turns);
    }
}

#[derive(Default)]
pub(crate) struct Due {
    /// No [`Place`] may be dropped under this lock, because the next one wakes a key.
    lines: Mutex<Lines>,
    has_joined: [Notify; LINES],
    pub(super) has_advanced: Notify,
    pub(super) search_soon: [Notify; Source::ALL.len()],
    /// Set when the kind is gone.
    pub(super) is_closed: SetOnce<()>,
}

#[derive(Default)]
struct Lines {
    keys: HashMap<Arc<str>, Woken>,
    lines: [LinkedHashSet<Arc<str>>; LINES],
}

#[derive(Default)]
struct Woken {
    wanted: Wanted,
    /// The sorts in whose lines it waits, or will when it is no longer open.
    sorts: [bool; SORTS.len()],
    open: Option<Open>,
}

#[derive(Clone, Copy)]
struct Open {
    rows: bool,
    alarm: bool,
}

fn number_of(sort: Sort) -> usize {
    SORTS.iter().position(|known| *known == sort).unwrap_or_default()
}

fn line_of(sort: usize, wanted: &Wanted) -> usize {
    2 * sort + usize::from(wanted.room() > LARGE)
}

/// A key is open while this lives.
pub(crate) struct Ticket {
    pub(crate) key: Arc<str>,
    pub(crate) sort: Sort,
    pub(crate) wanted: Wanted,
    at_database: Mutex<Option<OwnedSemaphorePermit>>,
    due: Arc<Due>,
}

impl Ticket {
    /// The key waits for something other than the database, so that the next one may begin. It keeps its room.
    pub(crate) fn step_aside(&self) {
        lock(&self.at_database).take();
    }

    /// Another page is to follow, behind those of the keys that wait.
    pub(crate) fn again(&self, sort: Sort, wanted: Wanted) {
        self.due.wake(sort, self.key.clone(), wanted);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Lines { keys, lines } = &mut *lock(&self.due.lines);
        let Entry::Occupied(mut woken) = keys.entry(self.key.clone()) else { return };
        if !woken.get().sorts.contains(&true) {
            return drop(woken.remove());
        }
        let Woken { wanted, sorts, open } = woken.get_mut();
        *open = None;
        for line in (0..SORTS.len()).filter(|sort| sorts[*sort]).map(|sort| line_of(sort, wanted)) {
            lines[line].insert(self.key.clone());
            self.due.has_joined[line].notify_one();
        }
    }
}

impl Due {
    pub(crate) fn wake(&self, sort: Sort, key: Arc<str>, wanted: Wanted) {
        self.enter(&mut lock(&self.lines), number_of(sort), key, wanted);
    }

    pub(super) fn wake_all(&self, sort: Sort, keys: Vec<impl Into<Arc<str>>>, wanted: fn() -> Wanted) {
        let lines = &mut lock(&self.lines);
        keys.into_iter().for_each(|key| self.enter(lines, number_of(sort), key.into(), wanted()));
    }

    fn enter(&self, Lines { keys, lines }: &mut Lines, sort: usize, key: Arc<str>, wanted: Wanted) {
        // A search finds the key later. It would not find its places.
        if lines[2 * sort].len() >= MAX_WAITING && wanted.places.is_empty() && !keys.contains_key(&key) {
            return;
        }
        let woken = keys.entry(key.clone()).or_default();
        woken.wanted.add(wanted);
        if !std::mem::replace(&mut woken.sorts[sort], true) && woken.open.is_none() {
            let line = line_of(sort, &woken.wanted);
            lines[line].insert(key);
            self.has_joined[line].notify_one();
        }
    }

    /// How many small ones of a sort wait. The large ones have been open before, and so are no news to a search.
    pub(super) fn waiting(&self, sort: Sort) -> usize {
        lock(&self.lines).lines[2 * number_of(sort)].len()
    }

    /// The keys that a search for this sort need not find.
    pub(super) fn known(&self, sort: Sort) -> Vec<String> {
        let is_read = |open: Open| if sort == Sort::Alarm { open.alarm } else { open.rows };
        let is_known = |woken: &Woken| woken.sorts[number_of(sort)] || woken.open.is_some_and(is_read);
        lock(&self.lines)
            .keys
            .iter()
            .filter(|(_, woken)| is_known(woken))
            .map(|(key, _)| key.to_string())
            .collect()
    }

    /// Removes the keys whose rows are being handled. The search has probably seen those.
    pub(super) fn remove_open(&self, found: &mut Vec<String>) {
        let lines = lock(&self.lines);
        found
            .retain(|key| !lines.keys.get(&**key).and_then(|woken| woken.open).is_some_and(|open| open.rows));
    }

    fn room_for_first(&self, line: usize) -> Option<usize> {
        let Lines { keys, lines } = &*lock(&self.lines);
        Some(keys.get(lines[line].front()?)?.wanted.room())
    }

    fn open_first(self: &Arc<Self>, line: usize, permit: Option<OwnedSemaphorePermit>) -> Option<Ticket> {
        let Lines { keys, lines } = &mut *lock(&self.lines);
        let key = lines[line].pop_front()?;
        let woken = keys.get_mut(&key)?;
        let Woken { wanted, sorts, .. } = std::mem::take(woken);
        woken.open = Some(Open { rows: wanted.rows, alarm: wanted.alarm });
        for other in (0..LINES).filter(|other| sorts[other / 2] && *other != line) {
            lines[other].remove(&key);
        }
        self.has_advanced.notify_waiters();
        Some(Ticket { key, sort: SORTS[line / 2], wanted, at_database: permit.into(), due: self.clone() })
    }
}

/// Opens the keys that wait. It is a task, because tickets end under the locks that this needs.
pub(super) async fn dispatch(kind: Weak<Kind>, due: Arc<Due>, room: Arc<Room>) {
    tokio::select! {
        biased;
        _ = due.is_closed.wait() => {}
        _ = join_all((0..LINES).map(|line| serve_line(line, &kind, &due, &room))) => {}
    }
}

async fn serve_line(line: usize, kind: &Weak<Kind>, due: &Arc<Due>, room: &Arc<Room>) {
    let at_database = Arc::new(Semaphore::new(AT_DATABASE));
    loop {
        let Some(bytes) = due.room_for_first(line) else {
            due.has_joined[line].notified().await;
            continue;
        };
        let permit = at_database.clone().acquire_owned().await.ok();
        let share = room.take(Party::new(0, SORTS[line / 2], bytes), bytes).await;
        if let Some(ticket) = due.open_first(line, permit)
            && let Some(keys) =
                kind.upgrade().and_then(|kind| kind.open_shard(slot_of(&ticket.key))?.keys.upgrade())
        {
            keys.open(ticket, share);
        }
    }
}
