//! `entity failures` and `entity dead-letters`, which list the failed messages, timers, tasks and alarms of
//! a *kind*, that is, of all entities of one type.
//!
//! A *dead letter* is work that is kept but no longer attempted, usually because it has failed too often.

use super::{EntityCommands, ROWS_PER_PAGE, print, render, selection::to_admin_filter};
use crate::{
    cli,
    exit::Exit,
    say,
    verbs::status::table::{self, none},
};
use leasehold_entity::extension::admin::{Action, Entity, Filter, Group, MOST_COUNTED, Options, Selection};
use serde_json::json;

impl EntityCommands {
    /// Prints the failures grouped by cause, for the `limit` largest groups.
    pub(super) async fn failures(&self, kind: &str, filter: &cli::Filter, limit: usize) -> Result<(), Exit> {
        self.require_kind(kind).await?;
        let failures =
            self.admin.failures(kind, filter.key.as_deref(), &to_admin_filter(filter), MOST_COUNTED).await?;
        let (groups, omitted) = failures.groups.split_at(limit.min(failures.groups.len()));
        if self.json {
            print(&groups.iter().map(|group| format!("{}\n", json!(group))).collect::<String>())?;
        } else {
            let headings =
                ["GROUP", "TRIGGER", "VARIANT", "FAILING", "DEAD LETTERS", "SINCE", "OLDEST KEY", "ERROR"];
            print(&table::render(headings, groups.iter().map(table_row)))?;
        }
        if !omitted.is_empty() {
            let count: u64 = omitted.iter().map(Group::count).sum();
            say::note(format!(
                "smaller groups are not shown: {}, with {count} failures; raise --limit",
                omitted.len()
            ));
        }
        if failures.is_partial {
            say::note(
                "the search has stopped after 100,000 rows of one sort, so there may be more: narrow it with \
                 --prefix",
            );
        }
        Ok(())
    }

    /// Returns the `limit` largest groups of an entity's failures if `entity show` truncates one of its
    /// lists, and otherwise nothing. Without this summary, the only row with an error could be cut off.
    pub(super) async fn causes_if_truncated(
        &self,
        entity: &Entity,
        limit: usize,
    ) -> Result<Vec<Group>, Exit> {
        if entity.rows.iter().all(|rows| rows.len() <= limit) {
            return Ok(Vec::new());
        }
        let mut failures =
            self.admin.failures(&entity.kind, Some(&entity.key), &Filter::default(), MOST_COUNTED).await?;
        failures.groups.truncate(limit);
        Ok(failures.groups)
    }

    /// Prints the matching dead letters page by page, up to `limit`.
    pub(super) async fn dead_letters(
        &self,
        kind: &str,
        filter: &cli::Filter,
        limit: Option<usize>,
    ) -> Result<(), Exit> {
        self.require_kind(kind).await?;
        let selection = Selection { kind, key: filter.key.as_deref(), id: None };
        let options = Options { filter: to_admin_filter(filter), ..Options::default() };
        let mut pages = self.admin.pages_with(&selection, Action::List, options, ROWS_PER_PAGE);
        let mut remaining = limit.unwrap_or(usize::MAX);
        while let Some(page) = pages.next().await? {
            let (rows, omitted) = page.rows.split_at(remaining.min(page.rows.len()));
            print(&self.message_lines(rows))?;
            remaining -= rows.len();
            if !omitted.is_empty() {
                say::note(
                    "there are more dead letters: raise --limit, or see all causes with `leasehold entity \
                     failures`",
                );
                break;
            }
        }
        Ok(())
    }
}

/// Returns the table row for one group of failures.
fn table_row(group: &Group) -> [String; 8] {
    [
        group.id.clone(),
        group.trigger.clone(),
        group.variant.clone().unwrap_or_else(none),
        group.failing.to_string(),
        group.dead_letters.to_string(),
        render::time(group.since_at_ms),
        group.examples.first().map_or_else(none, |work| render::key(&work.key)),
        if group.error.is_empty() { none() } else { group.error.clone() },
    ]
}
