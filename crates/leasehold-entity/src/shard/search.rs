//! Polls the database for due work in this process's shards, and wakes the keys that have some. Each key then
//! reads its rows itself, so an outdated result is harmless.
//!
//! Most keys are woken sooner, by a local commit or a notification from another replica. The searches find
//! the rest: timers that have become due, messages inserted with SQL, work that a former leader has left, and
//! lost wake-ups.
//!
//! A woken key waits in a *line*, the queue for its [`WorkClass`]. Each [`Source`] has a task that searches,
//! and then pauses. If a search has reached its row limit, the task only waits until a line is short again.

use super::{
    Kind, PageRequest, Shard,
    due::{DueKeys, MAX_WAITING, Source},
    newest::Newest,
};
use crate::{
    TARGET,
    commit::{
        WorkClass,
        health::Check,
        limit::{Limit, LimitedAnswer},
    },
    database::{
        AlarmSearch, Answer,
        messages::{Found, MessageSearch, Position, TaskSearch},
    },
};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of keys of each class that one search returns. While this many keys are queued, the
/// next search waits for up to [`LONGEST_PAUSE`], because it would only lengthen the line.
const MAX_KEYS_PER_SEARCH: usize = 256;
/// Scales the pause between searches, which is the longer of these two, up to [`LONGEST_PAUSE`]:
///
/// * The search time multiplied by this ratio, so that searching takes about a tenth of the time. A search of
///   20 ms gives 200 ms.
/// * The idle time divided by this ratio, so that polling slows down while nothing is found. An idle time of
///   5 s gives 500 ms.
const PAUSE_RATIO: u32 = 10;
/// The minimum pause between searches for messages or tasks. It applies even if a search is requested, so
/// that the loop cannot spin.
const MIN_PAUSE: Duration = Duration::from_millis(5);
/// The longest pause of a search. It bounds the polling delay for work that comes without a notification.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The name of a search in the log.
pub(super) const fn name(source: Source) -> &'static str {
    match source {
        Source::Messages => "the search for messages",
        Source::Tasks => "the search for tasks",
        Source::Alarms => "the search for alarms",
    }
}

/// Polls `source` for due work until the kind is dropped.
pub(super) async fn run(source: Source, kind: Weak<Kind>, due: Arc<DueKeys>, check: Check) {
    let mut search = Search {
        limit: Limit::new(MAX_KEYS_PER_SEARCH),
        after: Position::default(),
        newest: Newest::default(),
        found_at: None,
        check,
    };
    // The time of the searches since the last pause.
    let mut search_time = Duration::ZERO;
    loop {
        let Some(kind) = kind.upgrade() else { return };
        let began = Instant::now();
        let unfinished_classes = search.search_once(source, &kind).await.unwrap_or_default();
        drop(kind);
        search_time += began.elapsed();

        if unfinished_classes.is_empty() {
            let idle = search.found_at.map_or(Duration::MAX, |at| at.elapsed());
            pause(source, &due, search_time, idle).await;
            search_time = Duration::ZERO;
        } else {
            // The wait is limited, because another class may have work by then.
            let _ = timeout(LONGEST_PAUSE, until_line_is_short(&due, &unfinished_classes)).await;
        }
    }
}

/// Pauses between searches. The pause grows with `search_time`, and with `idle`, the time since work was last
/// found. A request for a search cuts it short, but not below a minimum.
async fn pause(source: Source, due: &DueKeys, search_time: Duration, idle: Duration) {
    // Alarms are polled at a fixed interval, which not even a request shortens.
    let shortest = if source == Source::Alarms { LONGEST_PAUSE } else { MIN_PAUSE };
    let min_pause = search_time.clamp(shortest, LONGEST_PAUSE);
    let max_pause = (idle / PAUSE_RATIO).max(search_time * PAUSE_RATIO).clamp(min_pause, LONGEST_PAUSE);
    let _ = tokio::join!(sleep(min_pause), timeout(max_pause, due.search_requested(source)));
}

/// Waits until the line of one of `classes` is shorter than [`MAX_KEYS_PER_SEARCH`].
async fn until_line_is_short(due: &DueKeys, classes: &[WorkClass]) {
    loop {
        let key_dequeued = due.key_dequeued.notified();
        if classes.iter().any(|class| due.waiting(*class) < MAX_KEYS_PER_SEARCH) {
            return;
        }
        key_dequeued.await;
    }
}

/// The state of the task that polls one [`Source`].
struct Search {
    /// The adaptive row limit of the query.
    limit: Limit,
    /// The last mailbox that was visited. They are visited round-robin, so that neither a long nor a blocked
    /// one hides others.
    after: Position,
    /// The search for new messages, which lets them bypass a backlog.
    newest: Newest,
    /// When the search last found messages, timers or tasks. The search for alarms does not set it.
    found_at: Option<Instant>,
    /// The health check to which failures are reported.
    check: Check,
}

impl Search {
    /// Searches once, and wakes the keys that have due work. Returns the classes that may have more due work,
    /// or `None` if the search was skipped or failed. Failures are recorded in the health check.
    async fn search_once(&mut self, source: Source, kind: &Kind) -> Option<Vec<WorkClass>> {
        // The tasks of a shard that is being handed over cannot start, and would be found again and again.
        let is_served = |shard: &&Arc<Shard>| {
            shard.refusal().is_none() && !(source == Source::Tasks && shard.outlet.is_draining())
        };
        let shards: Vec<_> =
            kind.led_shards().iter().filter(is_served).map(|shard| i64::from(shard.index)).collect();
        // A failed query is retried even without shards. Only its success clears the health check, and lets
        // this replica get shards again.
        if shards.is_empty() && !self.limit.has_failed() {
            return None;
        }

        match source {
            Source::Alarms => self.search_alarms(kind, shards).await,
            Source::Tasks if kind.places.are_all_queues_full() => None,
            Source::Tasks => self.search_tasks(kind, shards).await,
            Source::Messages => self.search_messages(kind, shards).await,
        }
    }

    /// Runs `query` with the current row limit. A failure is recorded in the health check, because a replica
    /// that cannot find due work cannot serve its shards.
    async fn fetch_page<'a, T>(
        limit: &mut Limit,
        check: &Check,
        query: impl Fn(u32) -> Answer<'a, T>,
        count: fn(&T) -> usize,
    ) -> Option<LimitedAnswer<T>> {
        match limit.page(check, query, count).await {
            Ok(page) => Some(page),
            Err(fault) => {
                check.record_failure(&fault.why);
                None
            }
        }
    }

    /// Wakes the keys whose alarms are due. Returns the same as [`Self::search_once`].
    async fn search_alarms(&mut self, kind: &Kind, shards: Vec<i64>) -> Option<Vec<WorkClass>> {
        let query = |limit| {
            kind.backend.database.due(AlarmSearch {
                kind: kind.name.clone(),
                shard_count: kind.layout.count(),
                shards: shards.clone(),
                except: kind.due.known(WorkClass::Alarm),
                limit,
            })
        };
        let LimitedAnswer { answer: alarms, is_full } =
            Self::fetch_page(&mut self.limit, &self.check, query, Vec::len).await?;
        let served_alarms = alarms.into_iter().filter(|(_, slot)| kind.serving_shard(*slot).is_some());
        let keys = served_alarms.map(|(key, _)| key).collect();
        kind.due.wake_all(WorkClass::Alarm, keys, PageRequest::alarm);
        Some(if is_full { vec![WorkClass::Alarm] } else { Vec::new() })
    }

    /// Queues due tasks for *places*, the permits to run. Returns the same as [`Self::search_once`].
    async fn search_tasks(&mut self, kind: &Kind, shards: Vec<i64>) -> Option<Vec<WorkClass>> {
        let query = |limit| {
            kind.backend.database.due_tasks(TaskSearch {
                kind: kind.name.clone(),
                shard_count: kind.layout.count(),
                shards: shards.clone(),
                except: kind.places.known(),
                limit,
            })
        };
        let LimitedAnswer { answer: tasks, is_full } =
            Self::fetch_page(&mut self.limit, &self.check, query, Vec::len).await?;
        if !tasks.is_empty() {
            self.found_at = Some(Instant::now());
        }
        let has_joined = kind.places.add_found(tasks);
        // A key that gets a place is woken as `Announced`.
        Some(if is_full && has_joined { vec![WorkClass::Announced] } else { Vec::new() })
    }

    /// Wakes the keys with due messages or timers, and advances the round through the mailboxes. Returns the
    /// same as [`Self::search_once`].
    async fn search_messages(&mut self, kind: &Kind, shards: Vec<i64>) -> Option<Vec<WorkClass>> {
        let query = |limit| {
            kind.backend.database.search(MessageSearch {
                kind: kind.name.clone(),
                shard_count: kind.layout.count(),
                shards: shards.clone(),
                after: self.after.clone(),
                except: kind.due.known(WorkClass::Timer),
                limit,
            })
        };
        let old_limit = self.limit.get();
        let count = |found: &Found| found.mailboxes.len().max(found.timers.len());
        let Found { mailboxes, timers } =
            Self::fetch_page(&mut self.limit, &self.check, query, count).await?.answer;

        // A short page ends the round through the mailboxes. `fetch_page` may have changed the limit, so the
        // page counts as short only if it is below both the old and the new one.
        let is_round_complete = mailboxes.len() < old_limit.min(self.limit.get());
        let mut unfinished_classes = Vec::new();
        if !is_round_complete {
            unfinished_classes.push(WorkClass::Mailbox);
        }
        if timers.len() >= old_limit {
            unfinished_classes.push(WorkClass::Timer);
        }

        // If the line cannot take all these keys, the next search begins at the same position, so that no
        // mailbox is skipped.
        let line_has_capacity = kind.due.waiting(WorkClass::Mailbox) + mailboxes.len() <= MAX_WAITING;
        if line_has_capacity {
            self.after = match mailboxes.last() {
                Some(last) if !is_round_complete => last.position.clone(),
                _ => Position::default(),
            };
        }

        let due_mailboxes = mailboxes.into_iter().filter(|mailbox| mailbox.is_due);
        let keys = due_mailboxes.map(|mailbox| mailbox.position.key).collect();
        self.wake(kind, WorkClass::Mailbox, keys);
        self.wake(kind, WorkClass::Timer, timers);

        let has_backlog = !is_round_complete || kind.due.waiting(WorkClass::Mailbox) >= MAX_KEYS_PER_SEARCH;
        if has_backlog {
            self.wake_newest(kind, &shards).await;
        }
        Some(unfinished_classes)
    }

    /// Lets the keys of new messages bypass a backlog. A failure only delays them, so it does not fail the
    /// health check.
    async fn wake_newest(&mut self, kind: &Kind, shards: &[i64]) {
        match self.check.wait(self.newest.search(kind, shards, self.limit.get())).await {
            Ok(keys) => self.wake(kind, WorkClass::Announced, keys),
            Err(fault) => {
                tracing::debug!(target: TARGET, error = fault.why, "the search for new messages has failed");
            }
        }
    }

    /// Wakes the keys, except for those that are already handling work of this class.
    fn wake(&mut self, kind: &Kind, class: WorkClass, mut keys: Vec<String>) {
        kind.due.remove_open(class, &mut keys);
        if !keys.is_empty() {
            self.found_at = Some(Instant::now());
        }
        kind.due.wake_all(class, keys, PageRequest::rows);
    }
}
