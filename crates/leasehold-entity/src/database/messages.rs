//! The rows of the table `message`. The sender's commit inserts a row, and the receiver's commit deletes it.
//!
//! A *timer* is a row with a name, from an entity to itself. A *task* is such a row until it has a result,
//! which makes it a due timer. The rows of a key that have no name are its *mailbox*.
//!
//! A *dead letter* is a row that is kept but no longer delivered. A *page* is the due rows of one key that
//! one read returns. A key's *slot* is a hash of it, from which its shard is derived.
//!
//! Two related things have their own tables: an entity's *alarm*, which is its unnamed timer, and *receipts*,
//! which are the stored replies to calls.

use bytes::Bytes;
use leasehold_core::TraceContext;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

/// The maximum number of messages in a page, and likewise of timers and of tasks. See also [`PAGE_BYTES`].
pub(crate) const PAGE_ROWS: u32 = 256;
/// The soft size limit of a page, for each of those types. The row that reaches it is still included.
pub(crate) const PAGE_BYTES: u32 = 64 << 10;
/// The assumed overhead of a row in addition to its body, in memory and in the database.
pub(crate) const ROW_BYTES: usize = 256;
/// The number of waiting messages at which a key's mailbox is full. Messages beyond this number do not count
/// towards the limit for the whole kind.
pub(crate) const MAX_WAITING_PER_KEY: u32 = 10_000;
/// The maximum number of messages that a query for a [`Backlog`] counts.
pub(crate) const MAX_COUNTED: u32 = 2_000_000;

/// The ids of the receipts that keep the errors of alarms begin with this.
pub(crate) const ALARM_ERROR: &str = "\x7falarm-";
/// The id of the receipt whose reply is the time of an alarm's first failure, in Unix milliseconds.
#[cfg_attr(not(feature = "sqlite"), allow(dead_code, reason = "PostgreSQL has it in `commits.sql`"))]
pub(crate) const FAILING_SINCE: &str = "\x7ffailing-since";

/// The changes of one turn (a run of a handler) to the table. They are applied in the order of the fields.
#[derive(Default)]
pub(crate) struct Mail {
    pub(crate) update: Option<Update>,
    /// The id of the row that the turn has handled, and that is deleted. If that row is gone or has become a
    /// dead letter, the change is rejected.
    pub(crate) handled: Option<i64>,
    pub(crate) erasure: Option<Erasure>,
    /// Whether all timers and tasks of the key are deleted.
    pub(crate) cancels_all: bool,
    /// The names of the timers and tasks to delete. The names in `sent` are included, so that a new row
    /// replaces an old one of the same name.
    pub(crate) cancelled: Vec<Arc<str>>,
    pub(crate) sent: Vec<NewMessage>,
    /// The trace context of the new rows, or of the result.
    pub(crate) trace: Option<String>,
    /// The length of the chain of messages that the new rows continue.
    pub(crate) hops: i64,
}

impl Mail {
    /// An estimate of the memory that these changes use.
    pub(crate) fn bytes(&self) -> usize {
        let result_bytes = match &self.update {
            Some(Update::Result { body, .. }) => body.len(),
            _ => 0,
        };
        let cancelled_bytes = self.cancelled.len() * ROW_BYTES;
        let sent_bytes: usize = self.sent.iter().map(|row| ROW_BYTES + row.body.len()).sum();
        result_bytes + cancelled_bytes + sent_bytes
    }

    pub(crate) fn cancels(&self, name: &str) -> bool {
        self.cancels_all || self.cancelled.iter().any(|cancelled| &**cancelled == name)
    }
}

/// A change to an existing row.
pub(crate) enum Update {
    /// An attempt has failed. Without a pause, the row becomes a dead letter.
    Failure { id: i64, failures: i64, error: String, pause: Option<Duration> },
    /// A task has finished, and its row becomes the result.
    Result { id: i64, version: i64, body: Bytes },
}

impl Update {
    /// Creates an [`Update::Failure`]. Truncates `error`, and replaces its NUL characters.
    pub(crate) fn failure(id: i64, failures: i64, error: &str, pause: Option<Duration>) -> Self {
        // PostgreSQL cannot store a NUL.
        Self::Failure {
            id,
            failures,
            error: crate::error::truncate_error(error.replace('\0', "\u{fffd}")),
            pause,
        }
    }
}

/// Removes the mailbox, the dead letters and the history of a key, and empties its receipts.
pub(crate) struct Erasure {
    pub(crate) slot: u32,
    /// The id of the call that requested the erasure. Its receipt is kept intact.
    pub(crate) call_id: Option<Arc<str>>,
    /// How long the empty receipts stay at most.
    pub(crate) keep: Duration,
}

/// A message, timer or task that a commit inserts.
pub(crate) struct NewMessage {
    pub(crate) kind: &'static str,
    pub(crate) key: Arc<str>,
    pub(crate) slot: u32,
    /// The name of a timer or task. `None` for a message.
    pub(crate) name: Option<Arc<str>>,
    /// The kind of a task, and its idempotency key.
    pub(crate) task: Option<(&'static str, String)>,
    pub(crate) version: i64,
    pub(crate) body: Bytes,
    pub(crate) due: Due,
}

impl NewMessage {
    /// Whether the row goes to a mailbox, as opposed to being a timer or a task.
    pub(crate) const fn is_message(&self) -> bool {
        self.name.is_none()
    }
}

/// When a new row is to be delivered.
#[derive(Clone, Copy)]
pub(crate) enum Due {
    /// The delay is counted from the commit.
    After(Duration),
    At(SystemTime),
    /// The row is a dead letter.
    Never,
}

impl Due {
    /// The delay of `After` or the Unix time of `At`, in milliseconds. `None` for `Never`.
    pub(super) fn millis(self) -> Option<i64> {
        match self {
            Self::After(delay) => Some(super::millis(delay)),
            Self::At(time) => {
                Some(super::millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
            }
            Self::Never => None,
        }
    }

    /// The time from `now` until delivery, if the row were committed now. [`Duration::MAX`] for `Never`.
    pub(crate) fn delay(self, now: SystemTime) -> Duration {
        match self {
            Self::After(delay) => delay,
            Self::Never => Duration::MAX,
            Self::At(time) => time.duration_since(now).unwrap_or_default(),
        }
    }
}

/// The due rows of a key that fit into the byte limit, or *allowance*, of one read.
#[derive(Default)]
pub(crate) struct Rows {
    pub(crate) rows: Vec<Message>,
    /// The bytes of the largest row that was left out because it exceeded the allowance.
    pub(crate) withheld: Option<usize>,
    /// Whether one of the rows that were left out is a task.
    pub(crate) withholds_task: bool,
}

impl Rows {
    /// Records that a row of this size was left out, because it exceeded the allowance.
    pub(super) fn withhold(&mut self, bytes: usize, is_task: bool) {
        self.withheld = self.withheld.max(Some(bytes));
        self.withholds_task |= is_task;
    }
}

/// The type of a due row. It is not stored: [`RowType::of`] derives it from which columns are NULL.
#[derive(Default)]
pub(crate) enum RowType {
    #[default]
    Message,
    Timer {
        name: Arc<str>,
    },
    /// A task that has no result yet. Its `id` is its idempotency key.
    Task {
        name: Arc<str>,
        kind: String,
        id: String,
    },
    /// The result of a task.
    Result {
        name: Arc<str>,
    },
    /// The row of the key in the table of alarms.
    Alarm,
    /// An alarm that had become a dead letter, and so has a row in this table. The row's name is empty, which
    /// is not a valid name for a user's timer.
    RevivedAlarm,
}

impl RowType {
    /// Derives the type from the columns of the same names. A result keeps its `task_id`, but has no `task`.
    pub(crate) fn of(name: Option<Arc<str>>, task: Option<String>, task_id: Option<String>) -> Self {
        let Some(name) = name else { return Self::Message };
        if name.is_empty() {
            return Self::RevivedAlarm;
        }
        match (task, task_id) {
            (Some(kind), id) => Self::Task { name, kind, id: id.unwrap_or_default() },
            (None, Some(_)) => Self::Result { name },
            (None, None) => Self::Timer { name },
        }
    }
}

/// A due row of any [`RowType`]: a message, timer, task, task result or alarm.
#[derive(Default)]
pub(crate) struct Message {
    /// The id of the row, or 0 for a row of the alarm table, which has none.
    pub(crate) id: i64,
    pub(crate) row_type: RowType,
    /// The kind and the key of the sender.
    pub(crate) sender: Option<(Arc<str>, Arc<str>)>,
    /// The version of the protocol. Messages from SQL have none.
    pub(crate) version: Option<i64>,
    pub(crate) body: Bytes,
    pub(crate) trace: Option<String>,
    /// The length of the chain of messages that has led to this row.
    pub(crate) hops: i64,
    pub(crate) failures: i64,
    /// How long the row had been due when it was read.
    pub(crate) late: Duration,
    /// When the row was sent. `None` for a row of the alarm table.
    pub(crate) sent_at: Option<SystemTime>,
}

impl Message {
    pub(crate) fn alarm(late: Duration, failures: i64) -> Self {
        Self { row_type: RowType::Alarm, late, failures, ..Self::default() }
    }

    /// Whether the row waits in the mailbox of its key.
    pub(crate) const fn is_message(&self) -> bool {
        matches!(self.row_type, RowType::Message)
    }

    /// Whether the row is in the table of alarms.
    pub(crate) const fn is_in_alarm_table(&self) -> bool {
        matches!(self.row_type, RowType::Alarm)
    }

    pub(crate) const fn is_alarm(&self) -> bool {
        matches!(self.row_type, RowType::Alarm | RowType::RevivedAlarm)
    }

    /// The kind of a task that has no result yet.
    pub(crate) fn task_kind(&self) -> Option<&str> {
        match &self.row_type {
            RowType::Task { kind, .. } => Some(kind),
            _ => None,
        }
    }

    /// The name by which a turn cancels the row. It is empty for an alarm, and `None` for a message.
    pub(crate) fn name(&self) -> Option<&str> {
        match &self.row_type {
            RowType::Message => None,
            RowType::Timer { name } | RowType::Task { name, .. } | RowType::Result { name } => Some(name),
            RowType::Alarm | RowType::RevivedAlarm => Some(""),
        }
    }

    /// The name of the row's type in logs and metrics.
    pub(crate) const fn trigger(&self) -> &'static str {
        match self.row_type {
            RowType::Message => "message",
            RowType::Timer { .. } => "timer",
            RowType::Task { .. } => "task",
            RowType::Result { .. } => "result",
            RowType::Alarm | RowType::RevivedAlarm => "alarm",
        }
    }

    pub(crate) fn trace(&self) -> TraceContext {
        let text = self.trace.as_deref().unwrap_or_default();
        let (parent, state) = text.split_once(' ').unwrap_or((text, ""));
        TraceContext::parse(parent).with_tracestate(state)
    }
}

/// Formats a trace context for the column `trace`. [`Message::trace`] parses it.
pub(crate) fn trace_text(trace: &TraceContext) -> Option<String> {
    let parent = trace.traceparent()?;
    Some(trace.tracestate().map_or_else(|| parent.to_owned(), |state| format!("{parent} {state}")))
}

/// The arguments for reading the due rows of a key.
///
/// The mailbox is always read from its lowest id, because ids can commit out of order. The read stops before
/// the first message that is still waiting for its retry.
#[derive(Clone)]
pub(crate) struct PageRead {
    pub(crate) slot: u32,
    /// How many tasks of each type can start.
    pub(crate) tasks: Vec<(Arc<str>, u32)>,
    /// The ids of the running tasks, which are left out.
    pub(crate) running: Vec<i64>,
}

/// The position of a mailbox in the order of the search. The default precedes all mailboxes.
#[derive(Clone, Default)]
pub(crate) struct Position {
    pub(crate) slot: u32,
    pub(crate) key: String,
}

/// The arguments of a search for keys with messages or due timers.
pub(crate) struct MessageSearch {
    pub(crate) kind: Arc<str>,
    /// The total number of shards, of which only `shards` are searched.
    pub(crate) shard_count: u32,
    pub(crate) shards: Vec<i64>,
    /// The search visits each mailbox after this position once.
    pub(crate) after: Position,
    /// The keys whose timers the search skips.
    pub(crate) except: Vec<String>,
    /// The search finds up to this many mailboxes, and as many timers.
    pub(crate) limit: u32,
}

/// The arguments of a search for due tasks.
pub(crate) struct TaskSearch {
    pub(crate) kind: Arc<str>,
    /// The total number of shards, of which only `shards` are searched.
    pub(crate) shard_count: u32,
    pub(crate) shards: Vec<i64>,
    pub(crate) except: KnownTasks,
    pub(crate) limit: u32,
}

/// The tasks that a search leaves out.
#[derive(Default)]
pub(crate) struct KnownTasks {
    /// The ids of the running tasks.
    pub(crate) running: Vec<i64>,
    /// The types of which all tasks are left out.
    pub(crate) types: Vec<String>,
    /// Each pair of a type and a key leaves out the tasks of that type which belong to that key.
    pub(crate) of_keys: Vec<(String, String)>,
}

/// A mailbox that a search has found.
pub(crate) struct Mailbox {
    pub(crate) position: Position,
    /// Whether its first message is due. If not, that message is waiting for a retry.
    pub(crate) is_due: bool,
}

/// The result of a [`MessageSearch`].
#[derive(Default)]
pub(crate) struct Found {
    /// The mailboxes in their order.
    pub(crate) mailboxes: Vec<Mailbox>,
    /// The key of each due timer.
    pub(crate) timers: Vec<String>,
}

/// The counts of a kind's messages.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) waiting: i64,
    /// The number of waiting messages, counting at most [`MAX_WAITING_PER_KEY`] for each key.
    pub(crate) admitted: i64,
    /// The number of dead letters.
    pub(crate) dead: i64,
    /// How long the oldest message or due timer has waited.
    pub(crate) oldest: Duration,
    /// The keys that have reached [`MAX_WAITING_PER_KEY`].
    pub(crate) full_keys: Vec<String>,
}
