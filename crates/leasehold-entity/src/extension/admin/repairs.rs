//! Lists and repairs the rows of the table `message`, beside their owners.
//!
//! An owner may have read a row before. But its commit cannot handle or change one that is gone or set aside, and it drops the run
//! of such a task within seconds.
//!
//! A page is found first, and then changed by its ids. An owner or another operator can take any of its rows away meanwhile. So only
//! what was found tells whether there is more, and never what was changed.

use super::{Admin, Message, Result, check_key, rows::messages};
use crate::database::{columns::Columns, slot_of};
use serde_json::json;

/// Finds the first `$5` rows with a condition, behind the key `$2` and the id `$3`, and up to the key `$4`. The index on PostgreSQL has
/// no ids, so the rows are sorted. The subquery finds the last key that the page can need, so that no later one is read.
macro_rules! page {
    ($condition:literal) => {
        concat!(
            "SELECT key, id FROM @message WHERE kind = $1 AND ",
            $condition,
            " AND (key, id) > ($2, CAST($3 AS bigint)) AND key <= coalesce((SELECT key FROM @message WHERE kind = $1 AND ",
            $condition,
            " AND key > $2 AND key <= $4 ORDER BY key LIMIT 1 OFFSET CAST($5 AS bigint)), $4) ORDER BY key, id LIMIT CAST($5 AS bigint)"
        )
    };
}

/// The messages of the key `$2`, which has the slot `$3`.
macro_rules! mailbox {
    () => {
        " FROM @message WHERE kind = $1 AND slot = CAST($3 AS bigint) AND key BETWEEN $2 AND $2 AND name IS NULL AND due_at IS NOT NULL"
    };
}

/// The rows with the ids `$2` that meet a condition. No index but that of the ids fits this form.
macro_rules! by_ids {
    ($condition:literal) => {
        concat!(" WHERE id = @each($2) AND kind || '' = $1 AND (", $condition, ") IS TRUE")
    };
}

/// Changes those rows. The condition is checked under their locks.
macro_rules! change {
    ($verb:literal, $condition:literal) => {
        messages!(concat!($verb, by_ids!($condition), " RETURNING"), "")
    };
}

/// The rows of a kind, or those with this key or id.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    pub kind: &'a str,
    pub key: Option<&'a str>,
    pub id: Option<i64>,
}

/// What is done with the selected rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Only dead letters.
    List,
    /// Dead letters, or by its id a waiting row that has failed.
    Revive,
    /// Dead letters, or by its id any row.
    Drop,
    /// Ends the pause of waiting rows that have failed.
    Retry,
    /// Makes waiting rows dead letters. Without an id, these are the messages of the key, and not its timers and tasks.
    SetAside,
}

/// An action that goes through its rows, by key and id. It only advances, so a message that fails again is not met twice.
#[allow(missing_debug_implementations, reason = "only the program has one")]
pub struct Pages<'a> {
    admin: &'a Admin,
    which: Selection<'a>,
    action: Action,
    limit: usize,
    /// The key and the id of the last row that was found.
    after: Option<(String, i64)>,
    /// The last message that was waiting when a mailbox began to be set aside. Its senders may never stop.
    last_id: Option<i64>,
}

impl Pages<'_> {
    /// Acts on the next rows, and returns them as they are then. `None` when no row is left.
    pub async fn next(&mut self) -> Result<Option<Vec<Message>>> {
        self.which.key.map_or(Ok(()), check_key)?;
        loop {
            let mut found = self.find().await?;
            let ids: Vec<_> = found.iter().map(|(_, id)| *id).collect();
            let Some(last) = found.pop() else { return Ok(None) };
            let values = [self.which.kind, &json!(ids).to_string()];
            let mut page = self.admin.messages(self.statement(), &values).await?;
            self.after = Some(last);
            if !page.is_empty() {
                // `RETURNING` promises no order.
                page.sort_by(|a, b| (&a.key, a.id).cmp(&(&b.key, b.id)));
                return Ok(Some(page));
            }
        }
    }

    /// The keys and the ids of the next page.
    async fn find(&mut self) -> Result<Vec<(String, i64)>> {
        let Selection { kind, key, id } = self.which;
        let sql = match (id, self.action, key) {
            (Some(id), ..) if self.after.is_none() => return Ok(vec![(String::new(), id)]),
            (Some(_), ..) | (None, Action::SetAside, None) => return Ok(Vec::new()),
            (None, Action::SetAside, Some(key)) => return self.find_in_mailbox(key).await,
            (None, Action::List | Action::Revive | Action::Drop, _) => page!("due_at IS NULL"),
            (None, Action::Retry, _) => page!("failures > 0 AND due_at IS NOT NULL"),
        };
        let (after_key, after_id) = match &self.after {
            Some((key, id)) => (key.as_str(), *id),
            None => (key.unwrap_or_default(), 0),
        };
        let values = [kind, after_key, &after_id.to_string(), &last_key(key), &self.limit.to_string()];
        self.admin.query(sql, &values, key_and_id).await
    }

    async fn find_in_mailbox(&mut self, key: &str) -> Result<Vec<(String, i64)>> {
        const LAST: &str = concat!("SELECT id", mailbox!(), " ORDER BY key DESC, id DESC LIMIT 1");
        const PAGE: &str = concat!(
            "SELECT key, id",
            mailbox!(),
            " AND id > CAST($4 AS bigint) ORDER BY key, id LIMIT CAST($5 AS bigint)"
        );
        let kind = self.which.kind;
        let slot = slot_of(key).to_string();
        if self.last_id.is_none() {
            self.last_id = self.admin.query(LAST, &[kind, key, &slot], Columns::get).await?.pop();
        }
        let Some(last_id) = self.last_id else { return Ok(Vec::new()) };
        let after_id = self.after.as_ref().map_or(0, |(_, id)| *id);
        let values = [kind, key, &slot, &after_id.to_string(), &self.limit.to_string()];
        let mut found = self.admin.query(PAGE, &values, key_and_id).await?;
        found.retain(|(_, id)| *id <= last_id);
        Ok(found)
    }

    const fn statement(&self) -> &'static str {
        match self.action {
            Action::List => messages!("SELECT", concat!("FROM @message", by_ids!("due_at IS NULL"))),
            Action::Revive => {
                change!("UPDATE @message SET due_at = @now, failures = 0", "due_at IS NULL OR failures > 0")
            }
            Action::Drop if self.which.id.is_some() => change!("DELETE FROM @message", "1 = 1"),
            Action::Drop => change!("DELETE FROM @message", "due_at IS NULL"),
            Action::Retry => change!(
                "UPDATE @message SET due_at = @now",
                "due_at IS NOT NULL AND (failures > 0 OR error IS NOT NULL)"
            ),
            Action::SetAside => change!(
                "UPDATE @message SET due_at = NULL, error = coalesce(error, 'an operator has set it aside')",
                "due_at IS NOT NULL"
            ),
        }
    }
}

fn key_and_id(row: &mut Columns) -> (String, i64) {
    (row.get(), row.get())
}

/// The bound of a page without a key is beyond all keys, which have at most 200 bytes.
fn last_key(key: Option<&str>) -> String {
    key.map_or_else(|| char::MAX.to_string().repeat(51), str::to_owned)
}

impl Admin {
    /// Acts on all selected rows, in pages of up to `limit`.
    #[must_use]
    pub const fn pages<'a>(&'a self, which: &Selection<'a>, action: Action, limit: usize) -> Pages<'a> {
        Pages { admin: self, which: *which, action, limit, after: None, last_id: None }
    }

    /// Acts on the first page only.
    pub async fn act(&self, which: &Selection<'_>, action: Action, limit: usize) -> Result<Vec<Message>> {
        Ok(self.pages(which, action, limit).next().await?.unwrap_or_default())
    }

    /// Ends the pause of the first alarms behind the key `after` that have failed. Returns their keys, in their order. There are none
    /// only if no such alarm is left.
    pub async fn retry_alarms(
        &self,
        kind: &str,
        key: Option<&str>,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>> {
        const FIND: &str = "SELECT key FROM @alarm @indexed_by(alarm_failing)
            WHERE kind = $1 AND failures > 0 AND key >= $2 AND key <= $3 ORDER BY key LIMIT CAST($4 AS bigint)";
        const RETRY: &str = "UPDATE @alarm @indexed_by(alarm_failing) SET due_at = @now
            WHERE kind = $1 AND failures > 0 AND key >= $2 AND key <= $3 RETURNING key";
        let mut after = after.to_owned();
        loop {
            // No key has a NUL, so this is the next text.
            let next = format!("{after}\u{1}");
            let first = key.unwrap_or_default().max(&next);
            let values = [kind, first, &last_key(key), &limit.to_string()];
            let Some(last) = self.query(FIND, &values, Columns::get::<String>).await?.pop() else {
                return Ok(Vec::new());
            };
            let mut keys = self.query(RETRY, &[kind, first, &last], Columns::get::<String>).await?;
            if !keys.is_empty() {
                keys.sort();
                return Ok(keys);
            }
            after = last;
        }
    }
}
