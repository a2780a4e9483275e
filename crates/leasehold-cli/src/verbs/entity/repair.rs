//! The commands that repair the messages, timers, tasks and alarms of entities.
//!
//! A *dead letter* is work that is kept but no longer attempted. `set-aside` turns work into dead letters,
//! and `revive` turns them back. `retry` skips the backoff after a failure, and `drop` deletes work.

use super::{
    EntityCommands, ROWS_PER_PAGE, print, print_change, render, selection::to_admin_filter, usage_error,
};
use crate::{
    cli::{OrderedRepair, Repair},
    exit::Exit,
    say,
};
use leasehold_entity::extension::admin::{
    Action, Filter, MOST_COUNTED, Message, Options, Page, Progress, Scope, Selection,
};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const NOTHING_CHANGED: &str = "nothing was changed, because this command applies to none of the selected \
    work; `leasehold entity failures` lists what has failed, and `show` lists the work of a key";

/// A repair reports its progress once it has examined this many rows. Smaller ones take under a second.
const LONG_REPAIR_ROWS: u64 = 1000;
/// How often a long repair reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the error message for an `id` that names no work to which `action` applies.
fn unknown_id_message(action: Action, kind: &str, id: impl std::fmt::Display) -> String {
    match action {
        Action::List => format!("the kind `{kind}` has no dead letter {id}"),
        Action::Revive => {
            format!("the kind `{kind}` has no dead letter, and no work that has failed, with the id {id}")
        }
        Action::Drop => {
            format!("the kind `{kind}` has no dead letter, and no waiting work, with the id {id}")
        }
        Action::Retry => format!("the kind `{kind}` has no waiting work that has failed with the id {id}"),
        Action::SetAside => format!("the kind `{kind}` has no waiting work with the id {id}"),
    }
}

impl EntityCommands {
    /// Runs `retry` or `revive`.
    pub(super) async fn repair_in_order(&self, action: Action, args: &OrderedRepair) -> Result<(), Exit> {
        // A filter can select a message without an earlier dead letter of the same key. Such a message is
        // held back to keep the order, unless `--overtake` is given. Without a filter, nothing is held back.
        let keeps_order = !args.overtake && !to_admin_filter(&args.repair.filter).is_empty();
        self.repair(action, &args.repair, Options { keeps_order, ..Options::default() }).await
    }

    /// Runs `set-aside`. Unless ids are given, it applies to:
    ///
    /// - all waiting work that matches the filter, if `includes_waiting` is set;
    /// - else, if the filter is just a key, that key's *mailbox*: its waiting messages, whether or not they
    ///   have failed, but not its timers and tasks;
    /// - else the matching work that has failed.
    pub(super) async fn set_aside(&self, repair: &Repair, includes_waiting: bool) -> Result<(), Exit> {
        let has_only_key = repair.filter.key.is_some() && to_admin_filter(&repair.filter).is_empty();
        let scope = if includes_waiting {
            Scope::Waiting
        } else if has_only_key {
            Scope::Mailbox
        } else {
            Scope::Failing
        };
        self.repair(Action::SetAside, repair, Options { scope, ..Options::default() }).await
    }

    /// Applies `action` to the work that `repair` selects by ids or by a filter, and reports the result.
    pub(super) async fn repair(&self, action: Action, repair: &Repair, options: Options) -> Result<(), Exit> {
        let kind = &*repair.kind;
        self.require_kind(kind).await?;
        let options =
            Options { filter: to_admin_filter(&repair.filter), is_dry_run: repair.dry_run, ..options };
        if !repair.ids.is_empty() {
            return self.repair_by_ids(action, repair, &options).await;
        }

        let selection = Selection { kind, key: repair.filter.key.as_deref(), id: None };
        let progress = self.apply_to_all(&selection, action, &options).await?;
        self.report_totals(&progress, &options)?;

        if progress.changed == 0
            && let Some(group) = &repair.filter.group
            && self.lacks_group(kind, group).await?
        {
            say::note(format_args!(
                "nothing was changed, because the kind `{kind}` has no group {group}, or no longer has it; \
                 `leasehold entity failures` lists its groups"
            ));
            // The documented procedure is `revive` followed by `retry`. The group may be gone after `revive`,
            // so `retry` must not fail for that reason.
            return if action == Action::Retry { Ok(()) } else { Err(Exit::Usage) };
        }

        if repair.dry_run {
            return Ok(());
        }
        if progress.changed == 0 && progress.held_back == 0 {
            say::note(NOTHING_CHANGED);
        } else if progress.examined >= LONG_REPAIR_ROWS {
            self.report_remaining(kind, &progress).await;
        }
        Ok(())
    }

    /// Returns `true` if no failure belongs to `group`, the id of a cause as `entity failures` lists it.
    /// Returns `false` if the search was incomplete.
    async fn lacks_group(&self, kind: &str, group: &str) -> Result<bool, Exit> {
        let filter = Filter { group: Some(group.to_owned()), ..Filter::default() };
        let failures = self.admin.failures(kind, None, &filter, MOST_COUNTED).await?;
        Ok(failures.groups.is_empty() && !failures.is_partial)
    }

    /// Repairs each id. An unknown id makes the command fail, but the other ids are still repaired.
    async fn repair_by_ids(&self, action: Action, repair: &Repair, options: &Options) -> Result<(), Exit> {
        let kind = &*repair.kind;
        let mut totals = Progress::default();
        let mut result = Ok(());
        for &id in &repair.ids {
            let selection = Selection { kind, key: None, id: Some(id) };
            let progress = self.apply_to_all(&selection, action, options).await?;
            totals.changed += progress.changed;
            totals.overtaking += progress.overtaking;
            if progress.changed > 0 {
                continue;
            }
            let is_dead_letter =
                action == Action::Retry && !self.admin.act(&selection, Action::List, 1).await?.is_empty();
            let hint =
                if is_dead_letter { "; it is a dead letter, so use `leasehold entity revive`" } else { "" };
            result = Err(usage_error(&(unknown_id_message(action, kind, id) + hint)));
        }
        self.report_totals(&totals, options)?;
        result
    }

    /// Applies the action page by page, and prints each row that it changes, or would change in a dry run.
    /// A long repair also reports its progress on standard error.
    async fn apply_to_all(
        &self,
        selection: &Selection<'_>,
        action: Action,
        options: &Options,
    ) -> Result<Progress, Exit> {
        let mut pages = self.admin.pages_with(selection, action, options.clone(), ROWS_PER_PAGE);
        let mut next_report_at = Instant::now();
        loop {
            let page = pages.next().await;
            let progress = pages.progress();
            let Progress { examined, changed, .. } = progress;
            match page {
                Ok(Some(page)) => print_change(&self.page_lines(&page))?,
                Ok(None) => return Ok(progress),
                Err(error) => {
                    if changed > 0 && !options.is_dry_run {
                        say::note(format!(
                            "stopped after {changed} changes; repeat the command for the rest"
                        ));
                    }
                    return Err(error.into());
                }
            }

            if examined >= LONG_REPAIR_ROWS && Instant::now() >= next_report_at {
                let what = if options.is_dry_run { "selected" } else { "changed" };
                say::note(format!("{examined} examined and {changed} {what} so far"));
                next_report_at = Instant::now() + PROGRESS_INTERVAL;
            }
        }
    }

    /// Prints the counts of a dry run, and says what the repair has left out or reordered.
    fn report_totals(&self, progress: &Progress, options: &Options) -> Result<(), Exit> {
        let Progress { changed, held_back, overtaking, is_partial, .. } = *progress;
        if options.is_dry_run {
            let counts = json!({ "would_change": changed, "held_back": held_back, "overtaking": overtaking });
            print(&self.line(&counts, &format!("would change {changed}")))?;
        }
        if held_back > 0 {
            say::note(format!(
                "messages that are left out, because they would overtake a dead letter of their key: \
                 {held_back}; revive or drop those dead letters and repeat this, or add --overtake"
            ));
        }
        if overtaking > 0 {
            say::note(format!(
                "messages that overtake a dead letter of their key: {overtaking}; to keep the order, run \
                 `leasehold entity revive` first"
            ));
        }
        if is_partial {
            say::note(
                "only the first 100,000 postponed tasks were examined, so some tasks may have been missed",
            );
        }
        Ok(())
    }

    /// Prints the totals of a long repair, and how many failures the kind still has.
    async fn report_remaining(&self, kind: &str, progress: &Progress) {
        let Progress { examined, changed, .. } = progress;
        let summary = format!("done: {examined} examined and {changed} changed");
        // The repair has already succeeded, so if the backlog cannot be read, print the summary without it.
        let Ok(backlog) = self.admin.backlog(kind).await else { return say::note(summary) };
        let [failing, dead] = [backlog.failing, backlog.dead_letters]
            .map(|count| if count >= MOST_COUNTED { format!("at least {count}") } else { count.to_string() });
        say::note(format!(
            "{summary}; the kind has {dead} dead letters, and {failing} work items whose latest attempt has \
             failed: see `leasehold entity failures`"
        ));
    }

    /// Formats each row as a line of text or JSON.
    pub(super) fn message_lines(&self, rows: &[Message]) -> String {
        let render_row = if self.json { render::message_json } else { render::message_text };
        rows.iter().map(|row| render_row(row) + "\n").collect()
    }

    /// Formats the rows of a page, followed by its alarms.
    fn page_lines(&self, page: &Page) -> String {
        let mut lines = self.message_lines(&page.rows);
        for key in &page.alarms {
            let object = json!({ "key": key, "trigger": "alarm" });
            lines += &self.line(&object, &format!("the alarm of {}", render::key(key)));
        }
        lines
    }
}
