//! [`TestEntity`], for unit tests of handlers. It runs the turns of one entity, and keeps in memory what a
//! commit would store.

use super::{
    history,
    json::to_json,
    mismatch::Mismatches,
    reading::read_state,
    runner::{RunnerOf, Setup},
};
use crate::{
    Entity, HistoryEntry, Task,
    commit::{Lineage, WorkClass},
    database::{
        State,
        history::{HistoryRow, NewEntry},
        messages::{Due, Message, NewMessage, RowType},
    },
    key::{
        CallId,
        handler::{AlarmChange, Failure, Input, Outcome, Runner, StateChange, Trigger},
    },
};
use bytes::Bytes;
use leasehold_core::{SystemWallClock, TestWallClock, WallClock};
use leasehold_service::{
    CallError, Protocol, Reason, Reply,
    extension::{KeyedCall, decode},
};
use serde::de::{DeserializeOwned, IgnoredAny};
use std::{
    collections::HashMap,
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

/// One entity without a node, network or storage, to test its handlers. [`call!`](leasehold_service::call)
/// works with it.
///
/// A turn (one run of a handler) works as in production: all values pass through JSON, the size limits apply,
/// no field may be lost in a round trip, and a turn that fails changes nothing. But it has no time limit, and
/// [`Turn::committed`](crate::Turn::committed) returns at once. To deliver a message from another entity,
/// pass it to [`receive`](Self::receive).
///
/// ```
/// # use leasehold::BoxError;
/// # use leasehold::entity::{Entity, TestEntity, Turn};
/// # use leasehold::service::{Reply, call, protocol};
/// # use std::time::Duration;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # enum Msg { Add(u8, Reply<u8>) }
/// # protocol!(Msg, name = "counter", event = u8);
/// # #[derive(Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u8);
/// # impl Entity for Counter {
/// #     const KIND: &str = "counter";
/// #     type Protocol = Msg;
/// #     type Shared = ();
/// #     async fn handle(&mut self, Msg::Add(n, reply): Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
/// #         turn.committed().await?;
/// #         turn.publish(&n);
/// #         turn.alarm_in(Duration::from_secs(n.into()));
/// #         self.0 = self.0.checked_add(n).ok_or("too much")?;
/// #         Ok(reply.send(self.0))
/// #     }
/// #     async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> { Ok(turn.delete()) }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), BoxError> {
/// let mut counter = TestEntity::new("ada", ()).with_state(&Counter(2));
/// assert_eq!(call!(counter, Msg::Add, 5)?, 7);
/// assert!(call!(counter, Msg::Add, 255).is_err());
/// assert_eq!(counter.state(), Some(Counter(7)));
/// assert_eq!(counter.take_events(), [5]);
/// assert_eq!(counter.alarm(), Some(Duration::from_secs(5)));
///
/// counter.run_alarm().await?; // deletes the entity
/// assert_eq!((counter.state(), counter.alarm()), (None, None));
/// # Ok(())
/// # }
/// ```
pub struct TestEntity<E: Entity> {
    runner: RunnerOf<E>,
    /// Supplies the key. In production, it also tracks the key's uncommitted changes.
    lineage: Arc<Lineage>,
    stored: Option<State>,
    alarm: Option<Duration>,
    events: Vec<Bytes>,
    /// The pending timers and tasks, and the sent messages that `take_messages` has not removed yet.
    rows: Vec<NewMessage>,
    /// When each timer and task was set, by its name.
    set_at: HashMap<Arc<str>, SystemTime>,
    history: Vec<HistoryRow>,
}

impl<E: Entity> TestEntity<E> {
    /// Creates an entity with no stored state. `shared` is available to its handlers, as with
    /// [`Storage::host`](crate::Storage::host).
    pub fn new(key: impl AsRef<str>, shared: E::Shared) -> Self {
        let clock = Arc::new(TestWallClock::starting_at(SystemWallClock.time()));
        let setup = Setup {
            shared,
            clock,
            tasks: None,
            keep_history: Some(Duration::MAX),
            mismatches: Mismatches::new(E::KIND),
        };
        Self {
            runner: RunnerOf { setup: Arc::new(setup) },
            lineage: Lineage::new(key.as_ref().into(), WorkClass::Call),
            stored: None,
            alarm: None,
            events: Vec::new(),
            rows: Vec::new(),
            set_at: HashMap::new(),
            history: Vec::new(),
        }
    }

    /// Sets the stored state of the entity.
    ///
    /// # Panics
    /// If a turn could not store that state.
    #[must_use]
    pub fn with_state(self, state: &E) -> Self {
        let json = to_json("state", state).expect("a state that can be stored");
        Self { stored: Some(State { version: E::VERSION.into(), json }), ..self }
    }

    /// Runs one turn, like [`EntityRef::ask`](crate::EntityRef::ask).
    ///
    /// # Errors
    /// [`CallError::Failed`] if the turn fails; [`CallError::NotDelivered`] if the request does not
    /// round-trip through JSON, and [`CallError::Unknown`] if the reply does not.
    pub async fn ask<T: DeserializeOwned>(
        &mut self,
        request: impl FnOnce(Reply<T>) -> E::Protocol,
    ) -> Result<T, CallError> {
        let call = KeyedCall::detached(&request(Reply::none())).map_err(CallError::NotDelivered)?;
        let reply = self.turn(Trigger::Call(&call, &CallId::generate())).await?;
        decode(&reply).map_err(CallError::Unknown)
    }

    /// Like [`ask`](Self::ask), for a request without a [`Reply`].
    ///
    /// # Errors
    /// Like [`ask`](Self::ask).
    pub async fn tell(&mut self, request: E::Protocol) -> Result<(), CallError> {
        self.ask::<IgnoredAny>(|_| request).await.map(drop)
    }

    /// Runs the turn of a message from the entity of type `From` with the key `sender`, which was sent at
    /// `sent_at`.
    ///
    /// # Errors
    /// [`CallError::Failed`] if the turn fails; [`CallError::NotDelivered`] if the message does not
    /// round-trip through JSON.
    pub async fn receive<From: Entity>(
        &mut self,
        sender: &str,
        sent_at: SystemTime,
        message: E::Protocol,
    ) -> Result<(), CallError> {
        // The braces move the message, so that it is dropped before the `await`.
        let json = to_json("message", &{ message })
            .map_err(|why| CallError::NotDelivered(Reason::Malformed(why)))?;
        let row = Message {
            sender: Some((From::KIND.into(), sender.into())),
            body: json,
            sent_at: Some(sent_at),
            ..Message::default()
        };
        self.turn(Trigger::Row(&row)).await.map(drop)
    }

    /// Runs [`Entity::alarm`] now, whether or not an alarm is set. It never runs by itself.
    ///
    /// # Errors
    /// [`CallError::Failed`] if the turn fails.
    pub async fn run_alarm(&mut self) -> Result<(), CallError> {
        self.turn(Trigger::Row(&Message::alarm(Duration::ZERO, 0))).await.map(drop)
    }

    /// Runs the turn of a timer now. Timers never run by themselves.
    ///
    /// # Errors
    /// [`CallError::Failed`] if the turn fails; [`CallError::NotDelivered`] if there is no timer of that
    /// name.
    pub async fn run_timer(&mut self, name: &str) -> Result<(), CallError> {
        let timer = self.find_timer(name).ok_or_else(|| not_found("timer", name))?;
        let body = timer.body.clone();
        self.deliver(name, RowType::Timer { name: name.into() }, body).await
    }

    /// Completes the task `name` by delivering `result` to the handler. A `TestEntity` never runs the task
    /// itself.
    ///
    /// # Errors
    /// [`CallError::Failed`] if the turn fails; [`CallError::NotDelivered`] if there is no task of that name,
    /// or the result does not round-trip through JSON.
    pub async fn finish_task(&mut self, name: &str, result: E::Protocol) -> Result<(), CallError> {
        // The braces move the result, so that it is dropped before the `await`.
        let json =
            to_json("result", &{ result }).map_err(|why| CallError::NotDelivered(Reason::Malformed(why)))?;
        let is_task = self.find_row(name).is_some_and(|row| row.task.is_some());
        if !is_task {
            return Err(not_found("task", name));
        }
        self.deliver(name, RowType::Result { name: name.into() }, json).await
    }

    /// Runs the turn of the timer or task result `name`, whose sender is the entity itself.
    async fn deliver(&mut self, name: &str, row_type: RowType, body: Bytes) -> Result<(), CallError> {
        let message = Message {
            row_type,
            sender: Some((E::KIND.into(), self.lineage.key.clone())),
            body,
            sent_at: self.set_at.get(name).copied(),
            ..Message::default()
        };
        self.turn(Trigger::Row(&message)).await.map(drop)
    }

    fn find_timer(&self, name: &str) -> Option<&NewMessage> {
        self.find_row(name).filter(|row| row.task.is_none())
    }

    /// Finds the timer or task of this name.
    fn find_row(&self, name: &str) -> Option<&NewMessage> {
        self.rows.iter().find(|row| row.name.as_deref() == Some(name))
    }

    /// Returns the delay with which the timer `name` was set, if it exists. For a timer with an absolute
    /// deadline, returns the time remaining.
    #[must_use]
    pub fn timer(&self, name: &str) -> Option<Duration> {
        let due: Due = self.find_timer(name)?.due;
        Some(due.delay(self.runner.setup.clock.time()))
    }

    /// The task of that name, if it is a `T`, and has been neither cancelled nor finished.
    #[must_use]
    pub fn task<T: Task<Entity = E>>(&self, name: &str) -> Option<T> {
        let row = self.find_row(name)?;
        let (kind, _) = row.task.as_ref()?;
        if *kind == T::KIND { decode(&row.body).ok() } else { None }
    }

    /// Removes and returns the messages that were sent to entities of the type `To`, with their keys.
    pub fn take_messages<To: Entity>(&mut self) -> Vec<(String, To::Protocol)> {
        let rows = self.rows.extract_if(.., |row| row.name.is_none() && row.kind == To::KIND);
        // Decoding cannot fail, because the turn has decoded each message before sending it.
        rows.filter_map(|row| Some((row.key.to_string(), decode(&row.body).ok()?))).collect()
    }

    /// The stored state of the entity. `None` before its first change, and after a deletion.
    #[must_use]
    pub fn state(&self) -> Option<E> {
        // Reading cannot fail, because the state was read back before it was stored.
        Some(read_state::<E>(self.stored.as_ref()?).ok()?.value)
    }

    /// The delay with which its alarm was set, if it has one.
    #[must_use]
    pub const fn alarm(&self) -> Option<Duration> {
        self.alarm
    }

    /// Removes and returns the events that were published so far.
    ///
    /// # Panics
    /// If an event cannot be read from its JSON.
    pub fn take_events(&mut self) -> Vec<<E::Protocol as Protocol>::Event> {
        self.events.drain(..).map(|json| decode(&json).expect("an event that subscribers can read")).collect()
    }

    /// Returns all entries of the entity's [history](crate::History), the oldest first. History is always
    /// enabled for a `TestEntity`.
    ///
    /// # Panics
    /// If a recorded value is not a `V`.
    #[must_use]
    pub fn history<V: DeserializeOwned>(&self) -> Vec<HistoryEntry<V>> {
        self.history
            .iter()
            .map(|row| history::parse_entry(row.clone()).expect("values of this type"))
            .collect()
    }

    fn append_history(
        &mut self,
        NewEntry { trigger, variant, sender, trace_id, recorded, .. }: NewEntry,
        now: SystemTime,
    ) {
        let (sender_kind, sender_key) = sender.map(|(kind, key)| (kind.to_string(), key.to_string())).unzip();
        self.history.push(HistoryRow {
            sequence: self.history.last().map_or(1, |last| last.sequence + 1),
            at_ms: now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64,
            trigger: trigger.into(),
            variant: variant.map(Into::into),
            sender_kind,
            sender_key,
            trace_id,
            values: recorded.map(|json| String::from_utf8_lossy(&json).into_owned()),
        });
    }

    /// Runs the handler, and applies its outcome if it succeeds. Returns the JSON of the reply.
    async fn turn(&mut self, trigger: Trigger<'_>) -> Result<Bytes, CallError> {
        let stored = self.stored.clone();
        let input = Input {
            owner: None,
            lineage: &self.lineage,
            stored,
            value: None,
            skips_field_check: true,
            trigger,
        };
        let result = self.runner.run(input).await;
        match result {
            Ok(outcome) => Ok(self.commit(trigger, outcome)),
            Err(Failure { reason: reason @ Reason::Turn(_), .. }) => Err(CallError::Failed(reason)),
            Err(Failure { reason, .. }) => Err(CallError::NotDelivered(reason)),
        }
    }

    /// Applies an outcome in memory, as a commit would in the database. Returns the JSON of the reply.
    fn commit(&mut self, trigger: Trigger<'_>, outcome: Outcome) -> Bytes {
        let Outcome { state, alarm, mail, events, entry, reply, .. } = outcome;
        match state {
            StateChange::Keep => {}
            StateChange::Set(new) => self.stored = Some(new),
            StateChange::Delete => self.stored = None,
        }
        let has_alarm_run = matches!(trigger, Trigger::Row(row) if row.is_alarm());
        self.alarm = match alarm {
            AlarmChange::Set(delay) => Some(delay),
            AlarmChange::Keep if !has_alarm_run => self.alarm,
            AlarmChange::Keep | AlarmChange::Cancel => None,
        };
        let mail = mail.unwrap_or_default();
        let is_handled = |name: &str| matches!(trigger, Trigger::Row(row) if row.name() == Some(name));
        self.rows.retain(|row| match row.name.as_deref() {
            Some(name) => !mail.cancels(name) && !is_handled(name),
            None => true,
        });
        let now = self.runner.setup.clock.time();
        for row in &mail.sent {
            if let Some(name) = &row.name {
                self.set_at.insert(name.clone(), now);
            }
        }
        if mail.erasure.is_some() {
            self.history.clear();
        }
        if let Some(entry) = entry {
            self.append_history(*entry, now);
        }
        self.rows.extend(mail.sent);
        self.events.extend(events);
        reply
    }
}

fn not_found(what: &str, name: &str) -> CallError {
    CallError::NotDelivered(Reason::Malformed(format!("there is no {what} `{name}`")))
}

impl<E: Entity> fmt::Debug for TestEntity<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TestEntity({})", E::KIND)
    }
}
