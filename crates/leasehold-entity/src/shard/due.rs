//! Decides which keys of a kind read their due work next: their messages, timers, tasks and alarms.
//!
//! That work waits in the database, and there can be more than fits into memory. So a key reads it one *page*
//! at a time, and only when it has reserved memory in the [`MemoryBudget`] for that page and for its
//! state. This module queues the keys that are waiting for that memory. A *turn* is one run of a handler.
//!
//! ```text
//!         wake            memory is granted        the ticket is dropped
//! absent ──────► waiting ─────────────────► open ─────────────────────────► absent
//!                   ▲                         │
//!                   └─────────────────────────┘ the ticket is dropped after another wake-up
//! ```
//!
//! 1. A key is *woken* by a commit of this process, by a notification from another, by a free [`TaskPlace`],
//!    or by a search. It joins the end of the [`Line`] for that [class](WorkClass) of work. A key that is
//!    woken for several classes waits in several lines, with one [`PageRequest`].
//! 2. [`dispatch`] serves all lines side by side. It reserves memory for the first key of a line, removes
//!    that key from its lines, and hands a [`PageTicket`] to the shard of the key.
//! 3. The key is *open* while the ticket lives: it reads its page, runs the turns, and waits for their
//!    commits. An open key is in no line, because a second page would have the same rows again. If it is
//!    woken, that is only noted.
//! 4. When the ticket is dropped, a key that was woken meanwhile goes to the end of its lines. A key that has
//!    more than one page wakes itself, so keys with backlogs are served round-robin.
//!
//! A wake-up is advisory, and may be lost, as when a line is full. No work is lost with it: the rows stay in
//! the database, where a later search finds them.

use super::{Keys, Kind, TaskPlace};
use crate::{
    commit::{
        WorkClass,
        budget::{LARGE, MemoryBudget, NO_OWNER, Party},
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
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SetOnce, futures::Notified};

/// The byte limit of a read whose size is unknown. It is small, so that many keys fit into the memory budget.
/// If a row is larger, its key reserves more memory, and reads again.
pub(crate) const FIRST_ALLOWANCE: usize = 16 << 10;
/// The maximum number of keys per line that use the database at once. More would only queue up there.
const MAX_CONCURRENT_PAGES: usize = 512;
/// The length of a class's small [`Line`] at which wake-ups of new keys are dropped, unless they carry a
/// [`TaskPlace`]. A waiting key reserves nothing, so only this bounds the memory of a backlog.
pub(super) const MAX_WAITING: usize = 8 << 10;
/// The classes of stored work, by how the work was found. `Announced` covers new work, and tasks that have
/// been granted a place. The other classes are backlogs that a search found. Calls are not queued here.
const CLASSES: [WorkClass; 4] =
    [WorkClass::Announced, WorkClass::Mailbox, WorkClass::Timer, WorkClass::Alarm];
/// Each class has a small and a large [`Line`].
const LINES: usize = 2 * CLASSES.len();

/// Estimates the bytes of memory that a key with work needs, excluding its page.
pub(crate) const fn active_key_bytes(state_bytes: usize) -> usize {
    /// An estimate for the key's tokio task and the future of its handler.
    const TASK_BYTES: usize = 8 << 10;
    /// The state is in memory three times: as the stored bytes, the decoded value, and the bytes to write.
    const STATE_COPIES: usize = 3;
    TASK_BYTES + STATE_COPIES * state_bytes
}

/// Where a search looks for due work. Each source has a search of its own, because each can fail alone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The messages and the timers.
    Messages,
    Tasks,
    Alarms,
}

impl Source {
    pub(super) const ALL: [Self; 3] = [Self::Messages, Self::Tasks, Self::Alarms];
}

/// What a key is to read, with size hints from its previous page.
#[derive(Default)]
pub(crate) struct PageRequest {
    /// Whether the key is to read its messages, timers and tasks.
    pub(crate) rows: bool,
    /// Whether the key is to read its alarm.
    pub(crate) alarm: bool,
    /// The permits to run a task that the key has been granted. It reads one task for each.
    pub(crate) places: Vec<TaskPlace>,
    /// The size of the key's state. 0 if that is unknown.
    pub(crate) state_bytes: usize,
    /// The [allowance](Self::allowance) that the earlier page has asked for. 0 if there was none.
    pub(crate) page_bytes: usize,
    /// How many turns the pages just before this one have had.
    pub(crate) turns: u32,
}

impl PageRequest {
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

    /// Returns the byte limit of each part of the page. The messages are one part, the timers another, and
    /// each task type adds one.
    pub(crate) fn allowance(&self) -> usize {
        self.page_bytes.max(FIRST_ALLOWANCE)
    }

    /// Returns the bytes to reserve for all parts of the page.
    pub(crate) fn memory_for_page(&self) -> usize {
        if !self.rows {
            return 0;
        }
        // Messages and timers are two parts.
        let parts = 2 + self.tasks().len();
        self.allowance() * parts
    }

    /// The memory that the key must get before it is opened.
    fn memory_needed(&self) -> usize {
        active_key_bytes(self.state_bytes.max(FIRST_ALLOWANCE)) + self.memory_for_page()
    }

    /// Merges a further wake-up, so that one page serves both.
    fn merge(&mut self, other: Self) {
        self.rows |= other.rows;
        self.alarm |= other.alarm;
        self.places.extend(other.places);
        self.state_bytes = self.state_bytes.max(other.state_bytes);
        self.page_bytes = self.page_bytes.max(other.page_bytes);
        self.turns = self.turns.max(other.turns);
    }
}

/// The keys of a kind that wait or are open.
#[derive(Default)]
pub(crate) struct DueKeys {
    /// No [`TaskPlace`] may be dropped under this lock. A free place goes to the next key and wakes it, which
    /// takes this lock again.
    state: Mutex<State>,
    /// Tells the dispatcher that a key has joined a line, by [`Line::index`].
    key_queued: [Notify; LINES],
    /// Tells the searches that a key has left its lines, so that they may bring more.
    pub(super) key_dequeued: Notify,
    /// Ends the pause of a search early, by [`Source`].
    search_requests: [Notify; Source::ALL.len()],
    /// Set when the kind is gone.
    is_closed: SetOnce<()>,
}

#[derive(Default)]
struct State {
    /// Each key that waits or is open.
    keys: HashMap<Arc<str>, DueKey>,
    /// The keys that wait, in their order, by [`Line::index`].
    lines: [LinkedHashSet<Arc<str>>; LINES],
}

/// A key that waits or is open.
#[derive(Default)]
struct DueKey {
    /// What the key's next page is to read.
    request: PageRequest,
    /// For each of [`CLASSES`], whether the key is queued for it, or will be once it is no longer open.
    classes: [bool; CLASSES.len()],
    /// What the key's current page reads. `None` while the key is waiting.
    open: Option<PageContents>,
}

/// What the page of an open key reads, as in [`PageRequest`].
#[derive(Clone, Copy)]
struct PageContents {
    rows: bool,
    alarm: bool,
}

/// Identifies a *line*, a FIFO queue of keys. Each line is a separate [`Party`] in the memory budget, so its
/// keys are held up neither by another class nor by keys that need much more memory.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Line {
    class: WorkClass,
    /// Whether its keys needed more than [`LARGE`] bytes when they joined.
    is_large: bool,
}

impl Line {
    fn all() -> impl Iterator<Item = Self> {
        (0..LINES).map(|index| Self { class: CLASSES[index / 2], is_large: index % 2 == 1 })
    }

    const fn small(class: WorkClass) -> Self {
        Self { class, is_large: false }
    }

    fn for_request(class: WorkClass, request: &PageRequest) -> Self {
        Self { class, is_large: request.memory_needed() > LARGE }
    }

    /// The line's position in the arrays of lines. The small line of each class is followed by its large one.
    fn index(self) -> usize {
        2 * class_index(self.class) + usize::from(self.is_large)
    }
}

/// The position of a class in [`CLASSES`]. Only calls are not listed there, and they never get here.
fn class_index(class: WorkClass) -> usize {
    CLASSES.iter().position(|other| *other == class).unwrap_or_default()
}

impl DueKey {
    fn is_woken_for(&self, class: WorkClass) -> bool {
        self.classes[class_index(class)]
    }

    /// Whether the key is open with a page that has the work of this class.
    fn is_open_for(&self, class: WorkClass) -> bool {
        self.open.is_some_and(|open| if class == WorkClass::Alarm { open.alarm } else { open.rows })
    }
}

/// A permit for a key to read one page. The key stays open until the ticket is dropped.
pub(crate) struct PageTicket {
    pub(crate) key: Arc<str>,
    /// The class of the line from which the key was dispatched.
    pub(crate) class: WorkClass,
    pub(crate) request: PageRequest,
    /// One of the [`MAX_CONCURRENT_PAGES`] permits of that line, until the key releases it.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    due: Arc<DueKeys>,
}

impl PageTicket {
    /// Releases the concurrency permit, so that the next key in the line can start. Call this when the key
    /// waits for something other than the database. The key stays open, and keeps its memory reservation.
    pub(crate) fn release_permit(&self) {
        *lock(&self.permit) = None;
    }

    /// Queues the key for another page, behind the keys that are already waiting.
    pub(crate) fn request_next_page(&self, class: WorkClass, request: PageRequest) {
        self.due.wake(class, self.key.clone(), request);
    }
}

impl Drop for PageTicket {
    fn drop(&mut self) {
        self.due.end_page(&self.key);
    }
}

/// The life cycle of a key: from a wake-up, through its lines, to the end of its page.
impl DueKeys {
    /// Queues a key to read the work in `request`, or merges that into its pending request. The wake-up may
    /// be dropped if the line is full: see [`MAX_WAITING`].
    pub(crate) fn wake(&self, class: WorkClass, key: Arc<str>, request: PageRequest) {
        self.wake_locked(&mut lock(&self.state), class, key, request);
    }

    /// Like [`wake`](Self::wake) for each key, but takes the lock only once.
    pub(super) fn wake_all(
        &self,
        class: WorkClass,
        keys: Vec<impl Into<Arc<str>>>,
        request: fn() -> PageRequest,
    ) {
        let mut state = lock(&self.state);
        for key in keys {
            self.wake_locked(&mut state, class, key.into(), request());
        }
    }

    /// Records a wake-up, and queues the key unless it is open or already waits for `class`.
    fn wake_locked(
        &self,
        State { keys, lines }: &mut State,
        class: WorkClass,
        key: Arc<str>,
        request: PageRequest,
    ) {
        // If the line is full, drop the wake-up of a new key; a search finds the key later. A request that
        // carries task places is always queued, because dropping it would lose those places.
        let is_full = lines[Line::small(class).index()].len() >= MAX_WAITING;
        if is_full && request.places.is_empty() && !keys.contains_key(&key) {
            return;
        }

        let due_key = keys.entry(key.clone()).or_default();
        due_key.request.merge(request);
        if due_key.is_woken_for(class) {
            // The key keeps its position.
            return;
        }
        due_key.classes[class_index(class)] = true;
        if due_key.open.is_none() {
            self.enqueue(lines, Line::for_request(class, &due_key.request), key);
        }
    }

    fn enqueue(&self, lines: &mut [LinkedHashSet<Arc<str>>; LINES], line: Line, key: Arc<str>) {
        lines[line.index()].insert(key);
        self.key_queued[line.index()].notify_one();
    }

    /// The memory that the first key of a line needs. `None` if the line is empty.
    fn memory_for_first(&self, line: Line) -> Option<usize> {
        let state = lock(&self.state);
        let first = state.lines[line.index()].front()?;
        Some(state.keys.get(first)?.request.memory_needed())
    }

    /// Opens the first key of a line. Its page serves all classes for which it was woken, so it leaves its
    /// other lines too.
    fn open_first(self: &Arc<Self>, line: Line, permit: Option<OwnedSemaphorePermit>) -> Option<PageTicket> {
        let State { keys, lines } = &mut *lock(&self.state);
        let key = lines[line.index()].pop_front()?;
        let due_key = keys.get_mut(&key)?;
        // Reset the entry, so that it collects the wake-ups that arrive while the key is open.
        let DueKey { request, classes, .. } = std::mem::take(due_key);
        due_key.open = Some(PageContents { rows: request.rows, alarm: request.alarm });

        for other in Line::all() {
            if other != line && classes[class_index(other.class)] {
                lines[other.index()].remove(&key);
            }
        }
        self.key_dequeued.notify_waiters();
        Some(PageTicket { key, class: line.class, request, permit: Mutex::new(permit), due: self.clone() })
    }

    /// Forgets an open key, or puts it at the end of the lines for which it was woken meanwhile.
    fn end_page(&self, key: &Arc<str>) {
        let State { keys, lines } = &mut *lock(&self.state);
        let Entry::Occupied(mut entry) = keys.entry(key.clone()) else { return };
        let was_woken = entry.get().classes.contains(&true);
        if !was_woken {
            entry.remove();
            return;
        }

        let due_key = entry.get_mut();
        due_key.open = None;
        for class in CLASSES {
            if due_key.is_woken_for(class) {
                self.enqueue(lines, Line::for_request(class, &due_key.request), key.clone());
            }
        }
    }

    /// Ends the dispatcher.
    pub(super) fn close(&self) {
        let _ = self.is_closed.set(());
    }
}

/// What the searches need to know.
impl DueKeys {
    /// Asks a search to end its pause, because there is reason to expect work.
    pub(super) fn request_search(&self, source: Source) {
        self.search_requests[source as usize].notify_one();
    }

    pub(super) fn search_requested(&self, source: Source) -> Notified<'_> {
        self.search_requests[source as usize].notified()
    }

    /// How many keys wait in the small line of a class. A key that a search brings joins that line, because
    /// its size is unknown.
    pub(super) fn waiting(&self, class: WorkClass) -> usize {
        lock(&self.state).lines[Line::small(class).index()].len()
    }

    /// The keys that a search for this class need not find, because they are woken or open for it.
    pub(super) fn known(&self, class: WorkClass) -> Vec<String> {
        let state = lock(&self.state);
        let entries = state
            .keys
            .iter()
            .filter(|(_, due_key)| due_key.is_woken_for(class) || due_key.is_open_for(class));
        entries.map(|(key, _)| key.to_string()).collect()
    }

    /// Removes the keys that are open for `class` from a search result. The search has probably found the
    /// same rows that those keys are already handling.
    pub(super) fn remove_open(&self, class: WorkClass, found: &mut Vec<String>) {
        let state = lock(&self.state);
        let is_open = |key: &str| state.keys.get(key).is_some_and(|due_key| due_key.is_open_for(class));
        found.retain(|key| !is_open(key));
    }
}

/// Opens waiting keys until the kind is dropped.
///
/// This cannot be done in `PageTicket::drop`, because tickets are dropped under locks that opening a key also
/// needs. It therefore runs as a separate task.
pub(super) async fn dispatch(kind: Weak<Kind>, due: Arc<DueKeys>, budget: Arc<MemoryBudget>) {
    tokio::select! {
        biased;
        _ = due.is_closed.wait() => {}
        _ = join_all(Line::all().map(|line| serve_line(line, &kind, &due, &budget))) => {}
    }
}

/// Opens the keys of one line in order, each as soon as a permit and its memory are available. Never returns.
async fn serve_line(line: Line, kind: &Weak<Kind>, due: &Arc<DueKeys>, budget: &Arc<MemoryBudget>) {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES));
    loop {
        let Some(bytes) = due.memory_for_first(line) else {
            due.key_queued[line.index()].notified().await;
            continue;
        };

        // The semaphore is never closed, so this always yields a permit.
        let permit = permits.clone().acquire_owned().await.ok();
        let reservation = budget.take(Party::new(NO_OWNER, line.class, bytes), bytes).await;

        // During these waits, another line may have opened that key. The next one then gets the reservation.
        let Some(ticket) = due.open_first(line, permit) else { continue };
        // If the shard is no longer served here, the ticket is dropped, and the search of the next owner
        // finds the work.
        if let Some(keys) = keys_of_shard(kind, &ticket.key) {
            keys.open(ticket, reservation);
        }
    }
}

/// The keys of the shard to which `key` belongs, if turns can begin in that shard here.
fn keys_of_shard(kind: &Weak<Kind>, key: &str) -> Option<Arc<dyn Keys>> {
    let kind = kind.upgrade()?;
    let shard = kind.serving_shard(slot_of(key))?;
    shard.keys.upgrade()
}
