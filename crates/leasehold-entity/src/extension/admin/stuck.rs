//! Finds the keys whose work does not go on. Each statement follows one index, up to a bound.

use super::{Admin, Result};
use crate::database::{columns::Columns, slot_of};
use serde::Serialize;
use std::{cmp::Reverse, collections::BTreeSet};

/// Each count of a backlog stops here.
pub const MOST_COUNTED: u64 = 100_000;
/// How many rows of each sort a search for keys reads. With so many messages, a kind is full.
const MOST_SEARCHED: u64 = 1_000_000;

/// The rows of one sort, up to `$2` of them.
#[rustfmt::skip]
macro_rules! rows {
    (mailboxes) => { rows!("slot, key, id", "@message", "name IS NULL AND due_at IS NOT NULL", "slot, key, id") };
    (timers) => { rows!("key, due_at", "@message", "(task IS NULL) = (SELECT 1 = 1) AND name IS NOT NULL AND due_at <= (SELECT @now)", "due_at") };
    (due_tasks) => { rows!("key, due_at", "@message", "(task IS NULL) = (SELECT 1 = 0) AND name IS NOT NULL AND due_at <= (SELECT @now)", "due_at") };
    (tasks) => { rows!("key", "@message", "(task IS NULL) = (SELECT 1 = 0) AND name IS NOT NULL AND due_at IS NOT NULL", "due_at") };
    (alarms) => { rows!("key, due_at", "@alarm", "due_at <= (SELECT @now)", "due_at") };
    (dead) => { rows!("key", "@message", "due_at IS NULL", "key") };
    (failing) => { rows!("key, failures, id", "@message", "failures > 0 AND due_at IS NOT NULL", "key") };
    // A task pauses without a failure while no program can read it, and after crashes.
    (put_off_tasks) => { concat!(rows!(paused_tasks), " WHERE failures = 0") };
    (paused_tasks) => { rows!("key, id, failures", "@message", "(task IS NULL) = (SELECT 1 = 0) AND name IS NOT NULL AND due_at > (SELECT @now)", "due_at") };
    (failing_alarms) => { rows!("key, failures", "@alarm @indexed_by(alarm_failing)", "failures > 0", "key") };
    ($columns:literal, $table:literal, $condition:literal, $order:literal) => {
        concat!(
            "(SELECT ", $columns, " FROM ", $table, " WHERE kind = $1 AND ", $condition, " ORDER BY ", $order,
            " LIMIT (SELECT CAST($2 AS bigint))) found"
        )
    };
}

/// The first `$3` keys of those rows by a measure, each with the number of all rows.
macro_rules! keys {
    ($sort:ident, $group:literal, $order:literal) => {
        concat!(
            "SELECT key, CAST(sum(count(*)) OVER () AS bigint) FROM ",
            rows!($sort),
            " GROUP BY ",
            $group,
            " ORDER BY ",
            $order,
            ", key LIMIT CAST($3 AS bigint)"
        )
    };
}

/// The work of a kind.
#[derive(Debug, Default, Serialize)]
pub struct Backlog {
    pub messages: u64,
    /// Those that are due, with the results of tasks and the due alarms.
    pub timers: u64,
    /// Whether they run, wait or pause.
    pub tasks: u64,
    pub dead_letters: u64,
    /// The messages, timers, tasks and alarms whose latest attempt has failed.
    pub failing: u64,
    /// Of a message, timer or alarm, counted from 1970.
    pub oldest_due_at_ms: Option<i64>,
    /// Whether a count has stopped at its bound.
    pub is_partial: bool,
}

/// Which keys come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Those whose work has failed most often in a row. Other keys are left out.
    Failures,
    Oldest,
    Most,
}

/// A key with messages, or with timers, tasks or an alarm that are due or have failed. A running task counts too.
#[derive(Debug, Serialize)]
pub struct Stuck {
    pub key: String,
    /// How many of these it has.
    pub waiting: u64,
    /// Of the one that has failed most often.
    pub failures: i64,
    /// When its oldest work was sent or due, counted from 1970.
    pub since_ms: Option<i64>,
    pub error: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct StuckKeys {
    pub keys: Vec<Stuck>,
    /// Whether the search has stopped at its bound, so that other keys may be worse.
    pub is_partial: bool,
}

impl Admin {
    pub async fn backlog(&self, kind: &str) -> Result<Backlog> {
        #[rustfmt::skip]
        const COUNTS: [&str; 8] = [
            concat!(
                "SELECT count, (SELECT CAST(@millis(sent_at) AS bigint) FROM @message WHERE id = first_id)
                FROM (SELECT count(*) AS count, min(id) AS first_id FROM ", rows!(mailboxes), ") counted"
            ),
            concat!("SELECT count(*), CAST(@millis(min(due_at)) AS bigint) FROM ", rows!(timers)),
            concat!("SELECT count(*), CAST(@millis(min(due_at)) AS bigint) FROM ", rows!(alarms)),
            concat!("SELECT count(*), NULL FROM ", rows!(tasks)),
            concat!("SELECT count(*), NULL FROM ", rows!(dead)),
            concat!("SELECT count(*), NULL FROM ", rows!(failing)),
            concat!("SELECT count(*), NULL FROM ", rows!(failing_alarms)),
            concat!("SELECT count(*), NULL FROM ", rows!(put_off_tasks)),
        ];
        let mut found = [(0, None); COUNTS.len()];
        for (found, sql) in found.iter_mut().zip(COUNTS) {
            let read = |row: &mut Columns| (row.get::<u64>(), row.optional::<i64>());
            *found =
                self.query(sql, &[kind, &MOST_COUNTED.to_string()], read).await?.pop().unwrap_or_default();
        }
        let counts @ [messages, timers, alarms, tasks, dead_letters, failing, failing_alarms, put_off_tasks] =
            found.map(|(count, _)| count);
        Ok(Backlog {
            messages,
            timers: timers + alarms,
            tasks,
            dead_letters,
            failing: failing + failing_alarms + put_off_tasks,
            oldest_due_at_ms: found.iter().filter_map(|(_, since)| *since).min(),
            is_partial: counts.contains(&MOST_COUNTED),
        })
    }

    /// The first `limit` keys.
    pub async fn stuck(&self, kind: &str, order: Order, limit: usize) -> Result<StuckKeys> {
        let searches: &[&str] = match order {
            Order::Failures => &[
                keys!(failing, "key", "max(failures) DESC"),
                keys!(failing_alarms, "key", "max(failures) DESC"),
                keys!(put_off_tasks, "key", "min(id)"),
            ],
            Order::Oldest => &[
                keys!(mailboxes, "slot, key", "min(id)"),
                keys!(timers, "key", "min(due_at)"),
                keys!(due_tasks, "key", "min(due_at)"),
                keys!(alarms, "key", "min(due_at)"),
                keys!(failing, "key", "min(id)"),
                keys!(put_off_tasks, "key", "min(id)"),
                keys!(failing_alarms, "key", "max(failures) DESC"),
            ],
            Order::Most => &[
                keys!(mailboxes, "slot, key", "count(*) DESC"),
                keys!(timers, "key", "count(*) DESC"),
                keys!(due_tasks, "key", "count(*) DESC"),
                keys!(failing, "key", "count(*) DESC"),
            ],
        };
        let (mut candidates, mut is_partial) = (BTreeSet::<String>::new(), false);
        for sql in searches {
            let values = [kind, &MOST_SEARCHED.to_string(), &limit.to_string()];
            for (key, rows) in self.query(sql, &values, |row| (row.get(), row.get::<u64>())).await? {
                candidates.insert(key);
                is_partial |= rows >= MOST_SEARCHED;
            }
        }
        let mut keys = Vec::new();
        for key in candidates {
            keys.extend(self.describe(kind, key).await?);
        }
        match order {
            Order::Failures => keys.sort_by_key(|key| Reverse(key.failures)),
            Order::Oldest => keys.sort_by_key(|key| key.since_ms.unwrap_or(i64::MAX)),
            Order::Most => keys.sort_by_key(|key| Reverse(key.waiting)),
        }
        keys.truncate(limit);
        Ok(StuckKeys { keys, is_partial })
    }

    /// `None` if its work has been done meanwhile.
    pub(crate) async fn describe(&self, kind: &str, key: String) -> Result<Option<Stuck>> {
        // Only the first message of a mailbox can have failed, unless dead letters were revived before it.
        const WORK: &str = "SELECT (SELECT count(*) FROM @message WHERE kind = $1 AND slot = CAST($3 AS bigint) AND key = $2
                AND name IS NULL AND due_at IS NOT NULL) + count(name) OVER (),
            failures, CAST(@millis(min(since) OVER ()) AS bigint), CASE WHEN failures > 0 OR is_put_off THEN error END FROM (
            SELECT * FROM (SELECT name, failures, sent_at AS since, error, 1 = 0 AS is_put_off FROM @message WHERE kind = $1 AND slot = CAST($3 AS bigint)
                AND key BETWEEN $2 AND $2 AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id LIMIT 100) mailbox
            UNION ALL
            SELECT name, failures, CASE WHEN task IS NOT NULL THEN sent_at WHEN due_at <= @now THEN due_at END, error,
                due_at > @now
            FROM (SELECT * FROM @message WHERE kind = $1 AND key BETWEEN $2 AND $2 AND name IS NOT NULL
                AND (due_at <= @now OR (failures > 0 OR task IS NOT NULL) AND due_at IS NOT NULL) IS TRUE ORDER BY key, name) named) work
            ORDER BY failures DESC, is_put_off DESC LIMIT 1";
        const IS_DUE: &str = "SELECT key FROM @alarm WHERE kind = $1 AND key BETWEEN $2 AND $2 AND (due_at <= @now) IS TRUE ORDER BY key";
        let mut stuck = Stuck { key, waiting: 0, failures: 0, since_ms: None, error: None };
        let read = |row: &mut Columns| (row.get(), row.get(), row.optional(), row.optional());
        if let Some(work) =
            self.query(WORK, &[kind, &stuck.key, &slot_of(&stuck.key).to_string()], read).await?.pop()
        {
            (stuck.waiting, stuck.failures, stuck.since_ms, stuck.error) = work;
        }
        if let Some(alarm) = self.alarm(kind, &stuck.key).await? {
            let is_due = !self.query(IS_DUE, &[kind, &stuck.key], |_| ()).await?.is_empty();
            stuck.waiting += u64::from(is_due || alarm.failures > 0);
            stuck.since_ms = stuck.since_ms.into_iter().chain(alarm.due_at_ms.filter(|_| is_due)).min();
            if alarm.failures > stuck.failures {
                (stuck.failures, stuck.error) = (alarm.failures, alarm.error);
            }
        }
        Ok((stuck.waiting > 0).then_some(stuck))
    }
}
