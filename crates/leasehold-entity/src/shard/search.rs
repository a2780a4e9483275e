//! Finds the due work of this process's shards, and wakes its keys. Their pages check it again.

use super::{
    Kind, Shard, Wanted,
    due::{Due, MAX_WAITING},
};
use crate::{
    commit::{Sort, health::Check, limit::Limit},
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

/// How many keys of each sort one search finds. It pauses while so many of them wait.
const SEARCH_KEYS: usize = 256;
/// The pause of a search is a tenth of the time since it has last found something, within these bounds.
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Each has a search of its own, because each can fail alone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// With the timers.
    Messages,
    Tasks,
    Alarms,
}

impl Source {
    pub(super) const ALL: [Self; 3] = [Self::Messages, Self::Tasks, Self::Alarms];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Messages => "the search for messages",
            Self::Tasks => "the search for tasks",
            Self::Alarms => "the search for alarms",
        }
    }
}

pub(super) async fn run(source: Source, kind: Weak<Kind>, due: Arc<Due>, check: Check) {
    let mut search =
        Search { limit: Limit::new(SEARCH_KEYS), after: Position::default(), found_at: None, check };
    let shortest = if source == Source::Alarms { LONGEST_PAUSE } else { SHORTEST_PAUSE };
    // Of the searches since the last pause.
    let mut took = Duration::ZERO;
    loop {
        let (Some(kind), began) = (kind.upgrade(), Instant::now()) else { return };
        let unfinished = search.next(source, &kind).await.unwrap_or_default();
        drop(kind);
        took += began.elapsed();
        if unfinished.is_empty() {
            // Commits and hints do most of the work, so searches get a tenth of the time unless they are asked for.
            let (idle, took) =
                (search.found_at.map_or(Duration::MAX, |at| at.elapsed()), std::mem::take(&mut took));
            let least = took.clamp(shortest, LONGEST_PAUSE);
            let pause = (idle / 10).max(took * 10).clamp(least, LONGEST_PAUSE);
            let _ = tokio::join!(sleep(least), timeout(pause, due.search_soon[source as usize].notified()));
            continue;
        }
        let has_room = async {
            loop {
                let has_advanced = due.has_advanced.notified();
                if unfinished.iter().any(|sort| due.waiting(*sort) < SEARCH_KEYS) {
                    return;
                }
                has_advanced.await;
            }
        };
        // Not for ever, because another sort may have work by then.
        let _ = timeout(LONGEST_PAUSE, has_room).await;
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
    /// Returns the sorts of which more may be due.
    async fn next(&mut self, source: Source, kind: &Kind) -> Option<Vec<Sort>> {
        // The tasks of a shard that is being handed over cannot start, and would be found again and again.
        let is_served = |shard: &&Arc<Shard>| {
            shard.refusal().is_none() && !(source == Source::Tasks && shard.outlet.is_draining())
        };
        let shards: Vec<_> =
            kind.led_shards().iter().filter(is_served).map(|shard| i64::from(shard.index)).collect();
        // A search that fails goes on without shards, so that the replica gets none back until it works.
        if shards.is_empty() && !self.limit.has_failed() {
            return None;
        }
        let unfinished = match source {
            Source::Alarms => return self.alarms(kind, shards).await,
            _ if !kind.backend.destinations.has_table() => return None,
            Source::Tasks if kind.places.are_all_lines_full() => return None,
            Source::Tasks => self.tasks(kind, shards).await,
            Source::Messages => self.messages(kind, shards).await,
        };
        if unfinished.is_none() {
            // A restore may have removed the table. The search has reported any other failure.
            let _ = kind.backend.find_messages().await;
        }
        unfinished
    }

    /// A replica whose search fails cannot serve its shards, so that is evidence against it.
    async fn page<'a, T>(
        limit: &mut Limit,
        check: &Check,
        ask: impl Fn(u32) -> Answer<'a, T>,
        count: fn(&T) -> usize,
    ) -> Option<(T, bool)> {
        let page = limit.page(check, ask, count).await;
        page.inspect_err(|fault| check.record(Some(&fault.why))).ok()
    }

    async fn alarms(&mut self, kind: &Kind, shards: Vec<i64>) -> Option<Vec<Sort>> {
        let ask = |limit| {
            let (count, shards, except) = (kind.layout.count(), shards.clone(), kind.due.known(Sort::Alarm));
            kind.backend.database.due(AlarmSearch { kind: kind.name.clone(), count, shards, except, limit })
        };
        let (due, is_full) = Self::page(&mut self.limit, &self.check, ask, Vec::len).await?;
        let keys = due.into_iter().filter_map(|(key, slot)| kind.open_shard(slot).map(|_| key)).collect();
        kind.due.wake_all(Sort::Alarm, keys, Wanted::alarm);
        Some(is_full.then_some(Sort::Alarm).into_iter().collect())
    }

    async fn tasks(&mut self, kind: &Kind, shards: Vec<i64>) -> Option<Vec<Sort>> {
        let ask = |limit| {
            let (count, shards, except) = (kind.layout.count(), shards.clone(), kind.places.known());
            kind.backend.database.due_tasks(TaskSearch {
                kind: kind.name.clone(),
                count,
                shards,
                except,
                limit,
            })
        };
        let (due, is_full) = Self::page(&mut self.limit, &self.check, ask, Vec::len).await?;
        self.found_at = (!due.is_empty()).then(Instant::now).or(self.found_at);
        let has_joined = kind.places.add_found(due);
        Some((is_full && has_joined).then_some(Sort::Announced).into_iter().collect())
    }

    async fn messages(&mut self, kind: &Kind, shards: Vec<i64>) -> Option<Vec<Sort>> {
        let ask = |limit| {
            let (count, shards, after) = (kind.layout.count(), shards.clone(), self.after.clone());
            let except = kind.due.known(Sort::Timer);
            kind.backend.database.search(MessageSearch {
                kind: kind.name.clone(),
                count,
                shards,
                after,
                except,
                limit,
            })
        };
        let (size, count) = (self.limit.get(), |found: &Found| found.mailboxes.len().max(found.timers.len()));
        let (Found { mailboxes, timers }, _) = Self::page(&mut self.limit, &self.check, ask, count).await?;
        let is_round = mailboxes.len() < size.min(self.limit.get());
        let unfinished =
            [(!is_round).then_some(Sort::Mailbox), (timers.len() >= size).then_some(Sort::Timer)];
        // No mailbox is passed over for lack of room.
        if kind.due.waiting(Sort::Mailbox) + mailboxes.len() <= MAX_WAITING {
            self.after =
                mailboxes.last().filter(|_| !is_round).map(|(last, _)| last.clone()).unwrap_or_default();
        }
        let due = mailboxes.into_iter().filter_map(|((_, key), is_due)| is_due.then_some(key)).collect();
        for (sort, mut found) in [(Sort::Mailbox, due), (Sort::Timer, timers)] {
            kind.due.remove_open(&mut found);
            self.found_at = (!found.is_empty()).then(Instant::now).or(self.found_at);
            kind.due.wake_all(sort, found, Wanted::rows);
        }
        Some(unfinished.into_iter().flatten().collect())
    }
}
