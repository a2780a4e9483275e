//! The interface between a key and the user's code, with the user's types erased to JSON. The code gets a
//! copy of the state, and only returns the changes that it wants. `api/runner.rs` implements it.
//!
//! One run of a handler is a *turn*. A *task* is slow work that a turn has stored, and that runs outside of
//! the turns.

use super::CallId;
use crate::{
    commit::{Lineage, Owner, RowChange},
    database::{
        State,
        history::NewEntry,
        messages::{Mail, Message},
    },
    lock,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use leasehold_service::{
    Reason,
    extension::{KeyedCall, Outlet},
};
use std::{
    any::Any,
    sync::{Arc, Mutex},
    time::Duration,
};

/// A deserialized state with its type erased, before any handler has touched it.
pub(crate) type Value = Box<dyn Any + Send>;

/// Runs the handlers and tasks of one kind of entity.
pub(crate) trait Runner: Send + Sync {
    /// Returns the name of the request's enum variant, if it can be determined.
    fn variant(&self, call: &KeyedCall) -> Option<&'static str>;

    /// Runs one turn. A panic of the handler becomes a [`Failure`].
    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Failure>>;

    /// Returns the time limit for one run of a task of this type.
    fn task_timeout(&self, task_type: &str) -> Duration;

    /// Prepares one run of a stored task. If its type is not registered, that run fails as unreadable.
    fn task(&self, task_type: &str, json: Bytes, context: RunContext) -> TaskCode;
}

/// The input of one turn.
pub(crate) struct Input<'a> {
    /// The claim on the shard's rows. `None` in a test of the handler alone.
    pub(crate) owner: Option<&'a Arc<Owner>>,
    /// The key, and its chain of changes that build on each other.
    pub(crate) lineage: &'a Arc<Lineage>,
    /// The current state, or `None` if the entity has none.
    pub(crate) stored: Option<State>,
    /// The deserialized form of `stored`, if it is cached.
    pub(crate) value: Option<Value>,
    /// Whether the turn can skip the search of `stored` for fields that the user's type lacks, because an
    /// earlier turn has found none to preserve.
    pub(crate) skips_field_check: bool,
    pub(crate) trigger: Trigger<'a>,
}

/// What has started a turn.
#[derive(Clone, Copy)]
pub(crate) enum Trigger<'a> {
    /// A caller's request, and its id.
    Call(&'a KeyedCall, &'a CallId),
    /// A stored message, timer, task result or alarm.
    Row(&'a Message),
}

/// What a turn does to the stored state.
pub(crate) type StateChange = RowChange<State>;

/// What a turn does to the entity's alarm.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum AlarmChange {
    #[default]
    Keep,
    /// The alarm becomes due this long after the commit.
    Set(Duration),
    Cancel,
}

/// The changes, events and reply of a successful turn.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) state: StateChange,
    /// The deserialized form of the new state, which saves the next turn from parsing it.
    pub(crate) value: Option<Value>,
    /// Whether the stored state may have *blank* fields: unknown ones that are empty, zero or `false`. The
    /// next turn must then look for them again, in order to preserve them.
    pub(crate) has_blanks: bool,
    pub(crate) alarm: AlarmChange,
    /// The messages, timers and tasks to add or cancel.
    pub(crate) mail: Option<Box<Mail>>,
    pub(crate) events: Vec<Bytes>,
    /// The entry for the history. If the kind keeps one, each turn of a row or with an effect has an entry.
    pub(crate) entry: Option<Box<NewEntry>>,
    pub(crate) reply: Bytes,
}

impl Outcome {
    /// Whether the turn writes or publishes anything. A history entry counts only if it has recorded values.
    pub(crate) const fn has_effect(&self) -> bool {
        let has_recorded = matches!(&self.entry, Some(entry) if entry.recorded.is_some());
        self.state.is_write()
            || !matches!(self.alarm, AlarmChange::Keep)
            || self.mail.is_some()
            || !self.events.is_empty()
            || has_recorded
    }
}

/// Why a turn has not succeeded. Only [`Reason::Turn`] is a failure of the user's code. With any other
/// reason, the turn is treated as if it had never started.
pub(crate) struct Failure {
    pub(crate) reason: Reason,
    /// Which input could not be deserialized, if that is why the handler has not run.
    pub(crate) unreadable: Option<Unreadable>,
}

/// The input of a turn that this program cannot deserialize.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// The stored state.
    State,
    /// The message that has triggered the turn.
    Message,
    /// The program is strict, and would drop a field of the state or of the message.
    Field,
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Self { reason, unreadable: None }
    }
}

/// One run of a task, ready to be polled.
pub(crate) struct TaskCode {
    /// The type of the task, as spans and metrics show it.
    pub(crate) kind: &'static str,
    pub(crate) run: BoxFuture<'static, Result<TaskOutput, TaskError>>,
}

/// The result of a task, which is delivered to its entity as a message.
pub(crate) struct TaskOutput {
    /// The version of the entity's protocol.
    pub(crate) version: i64,
    pub(crate) body: Bytes,
}

/// Why a run of a task has no result.
pub(crate) enum TaskError {
    /// The task has run, and has failed or timed out.
    Failed(String),
    /// The task has not run, because this program lacks its type, or cannot read it.
    Unreadable(String),
}

/// The part of a task's `Run` that does not depend on the type of its entity.
pub(crate) struct RunContext {
    pub(crate) key: Arc<str>,
    /// The idempotency key, which is the same in all runs of the task.
    pub(crate) id: String,
    /// How many earlier runs have failed.
    pub(crate) failures: i64,
    pub(crate) events: RunEvents,
    /// The retry delay that the task has requested, should this run fail.
    pub(crate) pause: Arc<Mutex<Option<Duration>>>,
}

/// Publishes the events of a task's run, until the task is cancelled.
#[derive(Clone)]
pub(crate) struct RunEvents {
    /// `None` once the task has been cancelled.
    publisher: Arc<Mutex<Option<Publisher>>>,
}

struct Publisher {
    outlet: Outlet,
    key: Arc<str>,
    /// The name of the task, until subscribers have been told that this run has begun.
    name: Option<Arc<str>>,
}

impl RunEvents {
    pub(super) fn new(outlet: Outlet, key: Arc<str>, name: Arc<str>) -> Self {
        let publisher = Publisher { outlet, key, name: Some(name) };
        Self { publisher: Arc::new(Mutex::new(Some(publisher))) }
    }

    pub(crate) fn publish(&self, event: &Bytes) {
        self.with_outlet(|outlet, key| outlet.publish(key, event));
    }

    /// Tells subscribers that an event is missing.
    pub(crate) fn publish_gap(&self) {
        self.with_outlet(|outlet, _key| outlet.publish_gap());
    }

    /// Calls `send` unless the task is cancelled, and announces the run before its first event. The lock is
    /// held throughout, so that nothing follows the events of the turn that cancels the task.
    fn with_outlet(&self, send: impl FnOnce(&Outlet, &Arc<str>)) {
        let Some(Publisher { outlet, key, name }) = &mut *lock(&self.publisher) else { return };
        if let Some(name) = name.take() {
            outlet.mark(key, &name);
        }
        send(outlet, key);
    }

    /// Discards all further events of this run.
    pub(super) fn close(&self) {
        *lock(&self.publisher) = None;
    }
}
