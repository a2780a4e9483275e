//! The user's code as a key sees it: from JSON to JSON. It gets a copy of the state, and changes nothing itself.

use crate::{
    commit::{Lineage, Owner},
    database::{
        State,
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

/// A state as it was read from its JSON, before any handler has touched it.
pub(crate) type Value = Box<dyn Any + Send>;

pub(crate) trait Runner: Send + Sync {
    fn variant(&self, call: &KeyedCall) -> Option<&'static str>;

    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Failure>>;

    fn task(&self, kind: &str, json: Bytes, facts: RunFacts) -> TaskCode;
}

pub(crate) struct Input<'a> {
    /// `None` in a test of the handler alone.
    pub(crate) owner: Option<&'a Arc<Owner>>,
    pub(crate) lineage: &'a Arc<Lineage>,
    pub(crate) stored: Option<State>,
    /// It saves reading `stored`.
    pub(crate) value: Option<Value>,
    pub(crate) trigger: Trigger<'a>,
}

#[derive(Clone, Copy)]
pub(crate) enum Trigger<'a> {
    /// With its id.
    Call(&'a KeyedCall, &'a Arc<str>),
    Row(&'a Message),
}

/// What a turn that has succeeded asks for.
#[derive(Default)]
pub(crate) struct Outcome {
    /// `None` if it is unchanged; `Some(None)` if it is deleted.
    pub(crate) state: Option<Option<State>>,
    /// Of the new state.
    pub(crate) value: Option<Value>,
    /// `Some(None)` cancels it.
    pub(crate) alarm: Option<Option<Duration>>,
    pub(crate) mail: Option<Box<Mail>>,
    pub(crate) events: Vec<Bytes>,
    pub(crate) reply: Bytes,
}

impl Outcome {
    pub(super) const fn has_effect(&self) -> bool {
        self.state.is_some() || self.alarm.is_some() || self.mail.is_some() || !self.events.is_empty()
    }
}

/// Only [`Reason::Turn`] is a failure of the user's code. After any other, the turn is as if it had not begun.
pub(crate) struct Failure {
    pub(crate) reason: Reason,
    /// Whether the stored state is the cause.
    pub(crate) is_unreadable: bool,
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Self { reason, is_unreadable: false }
    }
}

pub(crate) struct TaskCode {
    /// For telemetry.
    pub(crate) kind: &'static str,
    pub(crate) timeout: Duration,
    /// Yields the version and the JSON of the result, or an error.
    pub(crate) run: BoxFuture<'static, Result<(i64, Bytes), String>>,
}

pub(crate) struct RunFacts {
    pub(crate) key: Arc<str>,
    pub(crate) id: String,
    pub(crate) failures: i64,
    pub(crate) events: RunEvents,
}

/// The way of a task's events, until it is cancelled.
#[derive(Clone)]
pub(crate) struct RunEvents(Arc<Mutex<Option<Outlet>>>);

impl RunEvents {
    pub(super) fn new(outlet: Outlet) -> Self {
        Self(Arc::new(Some(outlet).into()))
    }

    /// Under the lock, so that no event comes after those of the turn that cancels.
    pub(crate) fn publish(&self, publish: impl FnOnce(&Outlet)) {
        lock(&self.0).as_ref().map(publish);
    }

    pub(super) fn close(&self) {
        lock(&self.0).take();
    }
}
