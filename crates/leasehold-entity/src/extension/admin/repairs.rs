//! Lists, revives, retries, drops or sets aside stored work, while replicas keep serving it.
//! [`Admin::pages`] applies an [`Action`] to a [`Selection`].
//!
//! *Setting a row aside* makes it a *dead letter*, which is kept but no longer delivered. *Reviving* it
//! undoes that.
//!
//! A replica may already have read a row that is changed here. That is safe: its commit cannot handle or
//! update a row that is gone or set aside. If the row is a running task, it is cancelled within seconds.

use super::{Admin, Filter, Message, Result, Work, check_key};
use crate::database::admin::{
    Tables,
    rows::Operation,
    work::{KeyRange, Search, Source},
};
use std::collections::VecDeque;

/// How many rows a search with a filter reads at once. They come without their bodies, so each has under
/// 2 KiB.
pub(super) const SEARCH_PAGE_ROWS: usize = 1000;

/// Selects all work of a kind, or only the work with the given key or id.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    pub kind: &'a str,
    pub key: Option<&'a str>,
    pub id: Option<i64>,
}

/// What is done with the selected work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Reads dead letters.
    List,
    /// Makes dead letters due again. With [`Selection::id`], it also accepts a waiting row that has failed.
    Revive,
    /// Deletes dead letters. With [`Selection::id`], it accepts any row.
    Drop,
    /// Skips the remaining backoff of waiting rows and alarms that have failed.
    Retry,
    /// Turns the waiting rows of a [`Scope`] into dead letters. With [`Selection::id`], it accepts any
    /// waiting row.
    SetAside,
}

/// Which rows [`Action::SetAside`] looks at.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scope {
    /// The waiting messages of [`Selection::key`], excluding timers and tasks. Selects nothing if no key is
    /// given.
    #[default]
    Mailbox,
    /// The waiting rows that have failed.
    Failing,
    /// All waiting rows.
    Waiting,
}

/// The options of [`Admin::pages_with`].
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Narrows the selection to the work that matches.
    pub filter: Filter,
    /// Which rows [`Action::SetAside`] looks at. Other actions ignore it.
    pub scope: Scope,
    /// Whether to skip retrying or reviving a message while an earlier message of its key remains a dead
    /// letter. This avoids delivering the two out of order.
    pub keeps_order: bool,
    /// Whether to only count the matching work in [`Progress`], without changing it. All pages are then
    /// empty.
    pub is_dry_run: bool,
}

/// The rows and alarms that one step acted on, in their updated state.
#[derive(Debug, Default)]
pub struct Page {
    pub rows: Vec<Message>,
    /// The keys of the alarms.
    pub alarms: Vec<String>,
}

/// What an action has done so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// The rows and alarms that the action has looked at.
    pub examined: u64,
    /// The rows and alarms that the action has acted on, or would have in a dry run.
    pub changed: u64,
    /// The number of messages skipped because of [`Options::keeps_order`].
    pub held_back: u64,
    /// The number of selected messages that will be delivered out of order, because an earlier message of
    /// their key remains a dead letter.
    pub overtaking: u64,
    /// Whether there were too many postponed tasks to examine all of them.
    pub is_partial: bool,
}

/// A cursor that applies an [`Action`] to a [`Selection`], one page at a time. Do not use it after an error:
/// create a new one with [`Admin::pages`].
#[allow(missing_debug_implementations, reason = "internal API, and `dyn Database` is not `Debug`")]
pub struct Pages<'a> {
    tables: Tables<'a>,
    selection: Selection<'a>,
    action: Action,
    options: Options,
    /// The maximum number of rows in a page.
    limit: usize,
    /// The remaining searches. The first one is under way.
    searches: VecDeque<Search<'a>>,
    /// The rows that are selected, and not yet acted on.
    ids: VecDeque<i64>,
    /// The tasks that are selected to be set aside. A separate statement skips those that have finished.
    task_ids: VecDeque<i64>,
    /// The keys of the selected alarms, in ranges that are never empty. The keys of a range are adjacent
    /// among the failing alarms, so one statement can retry them.
    alarm_ranges: VecDeque<Vec<String>>,
    /// The most recent key with a dead message that the filter rejected. Reviving a later message of this key
    /// would overtake that one.
    key_with_dead_letter: Option<String>,
    progress: Progress,
}

impl Pages<'_> {
    /// Applies the action to the next page of work, and returns what was affected.
    ///
    /// Keep calling this until it returns `None`. An empty page does not mean the end.
    pub async fn next(&mut self) -> Result<Option<Page>> {
        if let Some(key) = self.selection.key {
            check_key(key)?;
        }
        if self.ids.is_empty() && self.task_ids.is_empty() && self.alarm_ranges.is_empty() {
            let Some(found) = self.search().await? else { return Ok(None) };
            self.select(found);
        }
        let mut page = Page::default();
        if self.options.is_dry_run {
            let alarms: usize = self.alarm_ranges.drain(..).map(|range| range.len()).sum();
            self.progress.changed += (self.ids.len() + self.task_ids.len() + alarms) as u64;
            self.ids.clear();
            self.task_ids.clear();
        } else if !self.ids.is_empty() {
            let ids = take_first(&mut self.ids, self.limit);
            page.rows = self.tables.apply(self.operation(), self.selection.kind, &ids).await?;
        } else if !self.task_ids.is_empty() {
            let ids = take_first(&mut self.task_ids, self.limit);
            page.rows = self.tables.apply(Operation::SetAsideTasks, self.selection.kind, &ids).await?;
        } else if let Some(range) = self.alarm_ranges.pop_front() {
            page.alarms =
                self.tables.retry_alarms(self.selection.kind, &range[0], &range[range.len() - 1]).await?;
        }
        self.progress.changed += (page.rows.len() + page.alarms.len()) as u64;
        Ok(Some(page))
    }

    /// Returns the totals of all pages so far.
    #[must_use]
    pub const fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns the next page of candidates, or `None` when all searches have ended.
    async fn search(&mut self) -> Result<Option<Vec<Work>>> {
        // A filter may select few of many rows, so read larger pages with one.
        let limit = if self.options.filter.is_empty() { self.limit } else { SEARCH_PAGE_ROWS };
        while let Some(search) = self.searches.front_mut() {
            let examined_before = search.examined;
            let found = search.next(limit).await?;
            self.progress.examined += search.examined - examined_before;
            self.progress.is_partial |= search.is_partial;
            if found.is_some() {
                return Ok(found);
            }
            self.searches.pop_front();
        }
        Ok(None)
    }

    /// Queues the `found` rows and alarms that [`decide`](Self::decide) selects.
    fn select(&mut self, found: Vec<Work>) {
        // A task can finish before it is set aside. Its result then has the same id, and must be left alone
        // unless the operator has named that id.
        let spares_results = self.action == Action::SetAside && self.selection.id.is_none();
        let mut alarm_range = Vec::new();
        for work in found {
            let is_selected = self.decide(&work);
            let Some(id) = work.id else {
                // Only alarms have no id. One that is not selected ends the current range.
                if is_selected {
                    alarm_range.push(work.key);
                } else if !alarm_range.is_empty() {
                    self.alarm_ranges.push_back(std::mem::take(&mut alarm_range));
                }
                continue;
            };
            if !is_selected {
                continue;
            }
            if spares_results && work.trigger == "task" {
                self.task_ids.push_back(id);
            } else {
                self.ids.push_back(id);
            }
        }
        if !alarm_range.is_empty() {
            self.alarm_ranges.push_back(alarm_range);
        }
    }

    /// Returns whether to select this work, and counts it in `progress` if it would overtake a dead letter.
    ///
    /// It also updates `key_with_dead_letter`, so it must see the dead letters of a key in order.
    fn decide(&mut self, work: &Work) -> bool {
        if !self.applies_to(work) {
            return false;
        }
        let is_dead_message = work.is_dead && work.trigger == "message";
        if !self.options.filter.selects(work) {
            if is_dead_message {
                self.key_with_dead_letter = Some(work.key.clone());
            }
            return false;
        }
        let overtakes = match self.action {
            Action::Retry => work.follows_dead_letter,
            Action::Revive => is_dead_message && self.key_with_dead_letter.as_ref() == Some(&work.key),
            Action::List | Action::Drop | Action::SetAside => false,
        };
        if overtakes && self.options.keeps_order {
            self.progress.held_back += 1;
            return false;
        }
        if overtakes {
            self.progress.overtaking += 1;
        }
        true
    }

    /// Whether the action can apply to this work. The statement of the operation checks this again, under the
    /// lock of the row.
    const fn applies_to(&self, work: &Work) -> bool {
        let has_id = self.selection.id.is_some();
        match self.action {
            Action::List => work.is_dead,
            Action::Revive => work.is_dead || (has_id && work.failures > 0),
            Action::Drop => work.is_dead || has_id,
            Action::Retry => !work.is_dead && work.has_failed(),
            Action::SetAside => !work.is_dead,
        }
    }

    const fn operation(&self) -> Operation {
        match self.action {
            Action::List => Operation::ReadDeadLetters,
            Action::Revive => Operation::Revive,
            Action::Drop if self.selection.id.is_some() => Operation::DeleteAny,
            Action::Drop => Operation::DeleteDeadLetters,
            Action::Retry => Operation::Retry,
            Action::SetAside => Operation::SetAside,
        }
    }
}

fn take_first(ids: &mut VecDeque<i64>, limit: usize) -> Vec<i64> {
    ids.drain(..limit.min(ids.len())).collect()
}

/// Returns the sources in which an action looks for work.
fn sources(selection: &Selection<'_>, action: Action, scope: Scope) -> Vec<Source> {
    if let Some(id) = selection.id {
        return vec![Source::Id(id)];
    }
    let has_key = selection.key.is_some();
    match (action, scope) {
        (Action::List | Action::Revive | Action::Drop, _) => vec![Source::DeadLetters],
        (Action::Retry, _) => vec![Source::Failing, Source::PutOffTasks, Source::FailingAlarms],
        (Action::SetAside, Scope::Failing) => vec![Source::Failing, Source::PutOffTasks],
        (Action::SetAside, Scope::Mailbox) if has_key => vec![Source::Mailbox],
        (Action::SetAside, Scope::Mailbox) => Vec::new(),
        (Action::SetAside, Scope::Waiting) if has_key => vec![Source::Mailbox, Source::Named],
        (Action::SetAside, Scope::Waiting) => vec![Source::AllRows],
    }
}

impl Admin {
    /// Prepares to apply `action` to `which`, in pages of at most `limit` rows. Nothing happens until
    /// [`Pages::next`] is called.
    #[must_use]
    pub fn pages<'a>(&'a self, which: &Selection<'a>, action: Action, limit: usize) -> Pages<'a> {
        self.pages_with(which, action, Options::default(), limit)
    }

    /// Like [`pages`](Self::pages), with a filter or other options.
    #[must_use]
    pub fn pages_with<'a>(
        &'a self,
        which: &Selection<'a>,
        action: Action,
        options: Options,
        limit: usize,
    ) -> Pages<'a> {
        let tables = self.tables();
        let keys = KeyRange::new(which.key, options.filter.prefix.as_deref());
        let search = |source| Search::new(tables, which.kind, keys.clone(), source);
        Pages {
            tables,
            selection: *which,
            action,
            searches: sources(which, action, options.scope).into_iter().map(search).collect(),
            options,
            limit: limit.max(1),
            ids: VecDeque::new(),
            task_ids: VecDeque::new(),
            alarm_ranges: VecDeque::new(),
            key_with_dead_letter: None,
            progress: Progress::default(),
        }
    }

    /// Applies `action` to the first non-empty page of `which`, and returns the affected rows, at most
    /// `limit`. Use [`pages`](Self::pages) to process the whole selection.
    pub async fn act(&self, which: &Selection<'_>, action: Action, limit: usize) -> Result<Vec<Message>> {
        let mut pages = self.pages(which, action, limit);
        while let Some(page) = pages.next().await? {
            if pages.progress().changed > 0 {
                return Ok(page.rows);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the first `limit` dead letters that the filter selects, sorted by key and id.
    pub async fn dead_letters(&self, kind: &str, filter: &Filter, limit: usize) -> Result<Vec<Message>> {
        let options = Options { filter: filter.clone(), ..Options::default() };
        let mut pages =
            self.pages_with(&Selection { kind, key: None, id: None }, Action::List, options, limit);
        let mut rows = Vec::new();
        while rows.len() < limit
            && let Some(page) = pages.next().await?
        {
            rows.extend(page.rows);
        }
        rows.truncate(limit);
        Ok(rows)
    }
}
