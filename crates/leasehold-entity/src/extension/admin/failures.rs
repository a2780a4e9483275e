//! Implements `leasehold entity failures`, which groups the failures of a kind (a type of entity) by cause.
//! It covers work that is still being retried, and *dead letters*, which no longer are.

use super::{Admin, Filter, Result, Work, cause::Cause, check_key, repairs::SEARCH_PAGE_ROWS};
use crate::database::admin::{
    backlog::earlier,
    work::{KeyRange, Search, Source},
};
use serde::Serialize;
use std::{cmp::Reverse, collections::BTreeMap};

/// The maximum number of examples per group, chosen to fit on one screen.
const MAX_EXAMPLES: usize = 20;

/// The failing work and the dead letters of a kind.
#[derive(Debug, Serialize)]
pub struct Failures {
    /// The groups, the largest first.
    pub groups: Vec<Group>,
    /// Whether the search hit its row limit. If so, the counts are lower bounds, and groups may be
    /// missing.
    pub is_partial: bool,
}

/// A group of failures with a common cause: the same trigger, the same variant, and the same error apart from
/// ids and numbers.
#[derive(Debug, Serialize)]
pub struct Group {
    /// The id of the group, in eight hexadecimal digits. It stays the same when failing work becomes a dead
    /// letter.
    #[serde(rename = "group")]
    pub id: String,
    /// The type of the work: `message`, `timer`, `task`, `result` or `alarm`.
    pub trigger: String,
    /// The name of the message's enum variant, or the type of the task.
    pub variant: Option<String>,
    /// The beginning of the error, with `#` for ids and numbers.
    pub error: String,
    /// The number of failed items that will be retried.
    pub failing: u64,
    /// The number of items that are no longer retried.
    pub dead_letters: u64,
    /// The earliest first failure, in Unix milliseconds.
    pub since_at_ms: Option<i64>,
    /// Up to 20 of the group's items, the oldest first.
    pub examples: Vec<Work>,
}

impl Group {
    /// Creates an empty group for failures like `work`, which the caller must still [`add`](Self::add).
    fn new(cause: Cause, work: &Work) -> Self {
        Self {
            id: cause.id,
            trigger: work.trigger.clone(),
            variant: work.variant.clone(),
            error: cause.error,
            failing: 0,
            dead_letters: 0,
            since_at_ms: None,
            examples: Vec::new(),
        }
    }

    /// The size of the group: its failing work and its dead letters.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.failing + self.dead_letters
    }

    /// Counts `work`, and keeps it as an example if it is among the oldest.
    fn add(&mut self, work: Work) {
        if work.is_dead {
            self.dead_letters += 1;
        } else {
            self.failing += 1;
        }
        self.since_at_ms = earlier(self.since_at_ms, work.since_at_ms);
        // Work without a time sorts last.
        let since = |work: &Work| work.since_at_ms.unwrap_or(i64::MAX);
        let index = self.examples.partition_point(|example| since(example) <= since(&work));
        self.examples.insert(index, work);
        self.examples.truncate(MAX_EXAMPLES);
    }
}

impl Admin {
    /// Groups the failures of `kind` that match `filter`, restricted to `key` if one is given.
    ///
    /// The limit `most_rows` applies separately to each of four sources: failing rows, postponed tasks,
    /// failing alarms and dead letters. The reads do not share a snapshot, so work that changes meanwhile can
    /// be missed or counted twice.
    pub async fn failures(
        &self,
        kind: &str,
        key: Option<&str>,
        filter: &Filter,
        most_rows: u64,
    ) -> Result<Failures> {
        if let Some(key) = key {
            check_key(key)?;
        }
        let keys = KeyRange::new(key, filter.prefix.as_deref());
        let mut groups = BTreeMap::new();
        let mut is_partial = false;
        for source in [Source::Failing, Source::PutOffTasks, Source::FailingAlarms, Source::DeadLetters] {
            let mut search = Search::new(self.tables(), kind, keys.clone(), source);
            while search.examined < most_rows {
                let limit = (most_rows - search.examined).min(SEARCH_PAGE_ROWS as u64) as usize;
                let Some(page) = search.next(limit).await? else { break };
                for work in page.into_iter().filter(|work| work.has_failed() && filter.selects(work)) {
                    let cause = Cause::of(&work);
                    groups.entry(cause.id.clone()).or_insert_with(|| Group::new(cause, &work)).add(work);
                }
            }
            // Ask for one more row, to learn whether `most_rows` has cut the search short.
            let has_more = search.next(1).await?.is_some();
            is_partial |= has_more || search.is_partial;
        }
        let mut groups: Vec<_> = groups.into_values().collect();
        groups.sort_by_key(|group| (Reverse(group.count()), group.since_at_ms));
        Ok(Failures { groups, is_partial })
    }
}
