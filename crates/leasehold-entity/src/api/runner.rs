//! Implements [`Runner`] for the user's types. It parses the stored JSON, runs a handler or a task, and
//! serializes the outcome, so that the layers below need no type parameters.
//!
//! One run of a handler is a *turn*. It writes nothing itself: it returns an [`Outcome`], which the caller
//! commits. Before the handler runs, the stored JSON is compared with the user's types, so that unknown
//! fields are reported, or preserved if they are *blank* (empty, zero or `false`).

use super::{
    bulk::is_sent_to_all,
    json::{INITIAL_CAPACITY, check_size, round_trip_if_changed},
    mismatch::{Comparison, Finding, Mismatches},
    outbox::{Outbox, result_body},
    reading::{
        dropped_of_message, dropped_of_state, dropped_of_task, needs_upgrade, read_message, read_state,
        read_task, unregistered_task,
    },
    refused::ParsedRow,
    writing::{NewRow, PreviousRow, new_row},
};
use crate::{
    Entity, Run, Task, Turn,
    database::{
        State,
        history::{Head, NewEntry},
        messages::{Erasure, Message},
        slot_of,
    },
    error::{truncate_error, turn_error, with_causes},
    key::{
        CallId,
        handler::{
            AlarmChange, Failure, Input, Outcome, RunContext, Runner, StateChange, TaskCode, TaskError,
            TaskOutput, Trigger, Unreadable, Value,
        },
        receipt::KEEP_RECEIPT,
    },
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use leasehold_core::WallClock;
use leasehold_runtime::extension::panic_text;
use leasehold_service::{
    Protocol, Reason,
    extension::{HeldReply, KeyedCall, variant},
};
use std::{any::TypeId, panic::AssertUnwindSafe, sync::Arc, time::Duration};

/// How many bytes the events of one turn may have. They wait in memory until its commit.
const MAX_EVENT_BYTES: usize = 1 << 20;
/// The bytes charged for an event in addition to its JSON. Each is sent with its key, which has up to 200
/// bytes.
const EVENT_OVERHEAD: usize = 256;

/// The side effects that a handler has requested during its turn.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) alarm: AlarmChange,
    /// Whether the handler has called [`Turn::delete`].
    pub(crate) deletes: bool,
    /// Whether the handler has called [`Turn::erase`].
    pub(crate) erases: bool,
    pub(crate) outbox: Outbox,
    /// The values for the history, as a JSON array without its closing bracket.
    recorded: Vec<u8>,
    events: Vec<Bytes>,
    /// The size of the events so far, including [`EVENT_OVERHEAD`] for each.
    event_bytes: usize,
    /// The latest error of `record` or `publish`. It fails the turn once the handler has returned.
    failure: Option<String>,
}

impl Effects {
    /// Adds a value to the turn's history entry. An error or an exceeded limit fails the turn later.
    pub(crate) fn record(&mut self, json: Result<Bytes, String>) {
        if let Err(why) = json.and_then(|json| self.try_record(&json)) {
            self.failure = Some(why);
        }
    }

    fn try_record(&mut self, json: &[u8]) -> Result<(), String> {
        // The two extra bytes are the leading `[` or `,`, and the closing bracket.
        check_size("list of recorded values", self.recorded.len() + json.len() + 2)?;
        let separator = if self.recorded.is_empty() { b'[' } else { b',' };
        self.recorded.push(separator);
        self.recorded.extend_from_slice(json);
        Ok(())
    }

    /// Queues an event until the commit. An error or an exceeded limit fails the turn later.
    pub(crate) fn publish(&mut self, json: serde_json::Result<Vec<u8>>) {
        self.event_bytes += EVENT_OVERHEAD + json.as_ref().map_or(0, Vec::len);
        match json {
            _ if self.event_bytes > MAX_EVENT_BYTES => {
                self.failure = Some(format!("its events exceed {MAX_EVENT_BYTES} bytes"));
            }
            Ok(json) => self.events.push(json.into()),
            Err(error) => self.failure = Some(format!("an event cannot be written as JSON: {error}")),
        }
    }
}

/// What all turns and tasks of a kind share.
pub(crate) struct Setup<E: Entity> {
    pub(crate) shared: E::Shared,
    pub(crate) clock: Arc<dyn WallClock>,
    /// The registered types of tasks. `None` in a test of the handler alone, which can start any.
    pub(crate) tasks: Option<Vec<TaskEntry<E>>>,
    pub(crate) keep_history: Option<Duration>,
    pub(crate) mismatches: Mismatches,
}

impl<E: Entity> Setup<E> {
    pub(crate) fn can_start<T: Task>(&self) -> bool {
        self.tasks.as_ref().is_none_or(|tasks| tasks.iter().any(|task| task.type_id == TypeId::of::<T>()))
    }

    fn task(&self, kind: &str) -> Option<&TaskEntry<E>> {
        self.tasks.iter().flatten().find(|task| task.kind == kind)
    }
}

/// A registered type of task, with the functions that run and compare its JSON.
pub(crate) struct TaskEntry<E: Entity> {
    pub(crate) kind: &'static str,
    pub(crate) type_id: TypeId,
    timeout: Duration,
    /// Builds the future for one run of a stored task.
    code: fn(Bytes, Run<E>) -> TaskCode,
    /// Parses a stored task without running it, and returns the fields that this program would drop.
    pub(super) compare: CompareTask,
}

/// The type of [`TaskEntry::compare`].
pub(super) type CompareTask = fn(&[u8]) -> Result<Vec<Finding>, String>;

impl<E: Entity> TaskEntry<E> {
    pub(crate) fn of<T: Task<Entity = E>>() -> Self {
        let compare = |json: &[u8]| Ok(dropped_of_task(json, &read_task::<T>(json)?).findings);
        Self {
            kind: T::KIND,
            type_id: TypeId::of::<T>(),
            timeout: T::TIMEOUT,
            code: task_code::<E, T>,
            compare,
        }
    }
}

/// Builds the future that parses a task, runs it, and serializes its result. A panic becomes a failure.
fn task_code<E: Entity, T: Task<Entity = E>>(json: Bytes, run: Run<E>) -> TaskCode {
    let attempt = async move {
        let mismatches = &run.setup.mismatches;
        let unreadable_task = |why| TaskError::Unreadable(truncate_error(why));
        let task: T = read_task(&json).map_err(unreadable_task)?;
        mismatches.admit_work("task", &dropped_of_task(&json, &task)).map_err(unreadable_task)?;
        drop(json);
        let result = task.run(&run).await.map_err(|error| task_failure(with_causes(&*error)))?;
        let body = result_body::<E>(&result, mismatches).map_err(task_failure)?;
        Ok(TaskOutput { version: E::Protocol::VERSION.into(), body })
    };
    let guarded = AssertUnwindSafe(attempt).catch_unwind().map(|result| {
        result.unwrap_or_else(|panic| Err(task_failure(panic_text("the task", &*panic).to_string())))
    });
    TaskCode { kind: T::KIND, run: guarded.boxed() }
}

fn task_failure(error: String) -> TaskError {
    TaskError::Failed(truncate_error(error))
}

fn unreadable(what: Unreadable, why: String) -> Failure {
    Failure { reason: turn_error(why), unreadable: Some(what) }
}

/// The [`Runner`] for entities of type `E`.
pub(crate) struct RunnerOf<E: Entity> {
    pub(crate) setup: Arc<Setup<E>>,
}

impl<E: Entity> Runner for RunnerOf<E> {
    fn variant(&self, call: &KeyedCall) -> Option<&'static str> {
        call.variant::<E::Protocol>()
    }

    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Failure>> {
        let guarded = AssertUnwindSafe(run_turn::<E>(&self.setup, input)).catch_unwind();
        guarded
            .map(|result| {
                result.unwrap_or_else(|panic| Err(turn_error(panic_text("the handler", &*panic)).into()))
            })
            .boxed()
    }

    fn task_timeout(&self, kind: &str) -> Duration {
        // An unregistered task fails immediately, so it needs no timeout.
        self.setup.task(kind).map_or(Duration::MAX, |task| task.timeout)
    }

    fn task(&self, kind: &str, json: Bytes, context: RunContext) -> TaskCode {
        let Some(task) = self.setup.task(kind) else {
            let why = unregistered_task(kind);
            return TaskCode {
                kind: "unknown",
                run: std::future::ready(Err(TaskError::Unreadable(why))).boxed(),
            };
        };
        (task.code)(json, Run { setup: self.setup.clone(), context })
    }
}

/// A state as it is read from its row.
struct LoadedState<E> {
    entity: E,
    /// Whether `entity` is known to be written as exactly the JSON of the row.
    is_exact: bool,
}

impl<E: Entity> LoadedState<E> {
    /// Returns the cached value if there is one, and otherwise parses `stored`. If preserved fields make the
    /// row [unreadable](super::refused), they are logged and removed from `stored`.
    fn new(
        cached: Option<Value>,
        stored: Option<&mut State>,
        mismatches: &Mismatches,
    ) -> Result<Self, String> {
        if let Some(cached) = cached.and_then(|value| value.downcast().ok()) {
            return Ok(*cached);
        }
        let Some(stored) = stored else { return Ok(Self { entity: E::default(), is_exact: false }) };
        let ParsedRow { value: entity, json, refused } = read_state::<E>(stored)?;
        mismatches.log_lost("state", &refused);
        stored.json = json;
        Ok(Self { entity, is_exact: false })
    }

    /// Returns the JSON of the loaded value, which later shows whether the handler has changed it. The stored
    /// JSON cannot always serve for that: it may be of an older version, or list a hash map in another order.
    /// Returns `None` if the value cannot be serialized.
    fn json(&self, stored: Option<&State>) -> Option<Bytes> {
        if self.is_exact {
            return stored.map(|stored| stored.json.clone());
        }
        let mut json = Vec::with_capacity(stored.map_or(INITIAL_CAPACITY, |stored| stored.json.len()));
        serde_json::to_writer(&mut json, &self.entity).ok()?;
        Some(json.into())
    }
}

/// The state before the handler ran, which shows whether it has changed, and which fields to preserve.
struct Baseline {
    /// What the program writes for the unchanged state. With `None`, any state counts as changed.
    json: Option<Bytes>,
    /// The stored row and its blank fields. Empty unless this turn has compared it.
    row: PreviousRow,
}

impl Baseline {
    /// Compares `stored` with the `entity` that was read from it, and remembers its blank fields. Returns
    /// whether the row is outdated: of an older version, or with a field that is declared as removed.
    ///
    /// Fields that would be dropped are logged, and are an error in strict mode. Without a baseline JSON,
    /// nothing is compared, and the result is `false`.
    fn compare<E: Entity>(
        &mut self,
        stored: &State,
        entity: &E,
        mismatches: &Mismatches,
    ) -> Result<bool, Failure> {
        let Some(written) = &self.json else { return Ok(false) };
        let Comparison { findings, blanks, has_removed } =
            dropped_of_state(stored.version, &stored.json, entity, written);
        mismatches.admit(&findings).map_err(|why| unreadable(Unreadable::Field, why))?;
        self.row = PreviousRow { stored: stored.json.clone(), written: written.clone(), blanks };
        Ok(has_removed || needs_upgrade::<E>(stored))
    }

    /// Adds `entity` to `outcome` as the new state, unless it equals the baseline. The baseline's blank
    /// fields are carried over.
    fn store_if_changed<E: Entity>(
        &self,
        entity: &E,
        version: i64,
        mismatches: &Mismatches,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let Some((json, read_back)) = round_trip_if_changed("state", entity, self.json.as_deref())? else {
            return Ok(());
        };
        let compare = |row: &[u8], value: &E, written: &[u8]| dropped_of_state(version, row, value, written);
        let NewRow { json, is_exact, has_blanks } =
            new_row("state", json, &read_back, &self.row, mismatches, compare)?;
        outcome.state = StateChange::Set(State { version, json });
        outcome.value = Some(Box::new(LoadedState { entity: read_back, is_exact }));
        outcome.has_blanks |= has_blanks;
        Ok(())
    }
}

/// Parses a stored message. Fails if it is unreadable, or if a strict program would drop one of its fields.
fn admit_message<E: Entity>(row: &Message, mismatches: &Mismatches) -> Result<E::Protocol, Failure> {
    let message =
        read_message::<E>(row.version, &row.body).map_err(|why| unreadable(Unreadable::Message, why))?;
    let comparison = dropped_of_message::<E>(&row.body, &message);
    mismatches.admit_work("message", &comparison).map_err(|why| unreadable(Unreadable::Field, why))?;
    Ok(message)
}

/// What a turn takes from its [`Trigger`]. For an alarm, all fields are `None`.
struct ParsedTrigger<'a, P> {
    request: Option<P>,
    /// Receives the handler's reply, if the request is a call that has one.
    held_reply: Option<HeldReply>,
    call_id: Option<CallId>,
    /// The stored message, timer or task result.
    row: Option<&'a Message>,
}

/// Deserializes the request of a call or of a stored row. An alarm has none.
fn parse_trigger<'a, E: Entity>(
    trigger: Trigger<'a>,
    mismatches: &Mismatches,
) -> Result<ParsedTrigger<'a, E::Protocol>, Failure> {
    match trigger {
        Trigger::Call(call, id) => {
            let (request, held_reply) = call.request::<E::Protocol>()?;
            Ok(ParsedTrigger { request: Some(request), held_reply, call_id: Some(id.clone()), row: None })
        }
        Trigger::Row(row) if row.is_alarm() => {
            Ok(ParsedTrigger { request: None, held_reply: None, call_id: None, row: None })
        }
        Trigger::Row(row) => {
            let request = admit_message::<E>(row, mismatches)?;
            Ok(ParsedTrigger { request: Some(request), held_reply: None, call_id: None, row: Some(row) })
        }
    }
}

/// Runs one turn: reads the request and the state, calls the handler, and returns what is to be committed.
async fn run_turn<E: Entity>(setup: &Arc<Setup<E>>, input: Input<'_>) -> Result<Outcome, Failure> {
    let Input { owner, lineage, mut stored, value, skips_field_check, trigger } = input;
    let is_broadcast = matches!(trigger, Trigger::Row(row) if is_sent_to_all(row));
    if is_broadcast && stored.is_none() {
        // The entity was deleted after `send_to_all` had listed it. Skip the handler, so that it stays
        // deleted.
        return Ok(Outcome::default());
    }
    let ParsedTrigger { request, held_reply, call_id, row } = parse_trigger::<E>(trigger, &setup.mismatches)?;
    let loaded = LoadedState::<E>::new(value, stored.as_mut(), &setup.mismatches)
        .map_err(|why| unreadable(Unreadable::State, why))?;
    let mut baseline = Baseline { json: loaded.json(stored.as_ref()), row: PreviousRow::default() };
    let mut entity = loaded.entity;
    let needs_comparison = !skips_field_check || is_broadcast;
    if needs_comparison && let Some(stored) = &stored {
        let is_outdated = baseline.compare(stored, &entity, &setup.mismatches)?;
        // Only `send_to_all` forces an outdated row to be rewritten. Any other turn that changes nothing
        // leaves it as it is, so that the former program can still read it after a rollback.
        if is_broadcast && is_outdated {
            baseline.json = None;
        }
    }

    let mut turn = Turn::<E> {
        setup: setup.clone(),
        owner: owner.cloned(),
        lineage: lineage.clone(),
        call_id,
        sender: row.and_then(|row| row.sender.clone()),
        sent_at: row.and_then(|row| row.sent_at),
        effects: Effects::default(),
    };
    let result = match request {
        Some(request) => entity.handle(request, &mut turn).await,
        None => entity.alarm(&mut turn).await,
    };
    result.map_err(|error| turn_error(with_causes(&*error)))?;

    // The handler has succeeded. Validate its effects, and collect them in the outcome.
    let Effects { alarm, deletes, erases, outbox, recorded, events, failure, .. } = turn.effects;
    if let Some(why) = failure {
        return Err(turn_error(why).into());
    }
    let mut mail = outbox.finish().map_err(turn_error)?;
    // An erasure also cancels all timers, so it always has mail.
    if erases && let Some(mail) = &mut mail {
        let call_id = turn.call_id.as_ref().map(|id| id.stored().clone());
        mail.erasure = Some(Erasure { slot: slot_of(&turn.lineage.key), call_id, keep: KEEP_RECEIPT });
    }

    let reply = match held_reply {
        Some(held) => check_reply(held.take())?,
        None => Bytes::from_static(b"null"),
    };
    let has_blanks = !baseline.row.blanks.is_empty();
    let mut outcome = Outcome { has_blanks, alarm, mail, events, reply, ..Outcome::default() };
    if deletes {
        outcome.state = StateChange::Delete;
    } else {
        // Never lower the version: a newer program would run `upgrade` on the row a second time.
        let version = stored.map_or(0, |stored| stored.version).max(E::VERSION.into());
        baseline.store_if_changed(&entity, version, &setup.mismatches, &mut outcome).map_err(turn_error)?;
    }
    // Consuming a stored row is an effect too, even if the handler has changed nothing.
    let has_effect = outcome.has_effect() || !recorded.is_empty() || matches!(trigger, Trigger::Row(_));
    if has_effect
        && !erases
        && let Some(keep) = turn.setup.keep_history
    {
        outcome.entry = Some(Box::new(history_entry::<E>(trigger, recorded, keep)));
    }
    Ok(outcome)
}

/// Takes what a handler has sent as its reply. Returns the JSON, or why the turn fails.
fn check_reply(sent: Result<Bytes, Reason>) -> Result<Bytes, Reason> {
    match sent {
        Ok(json) => {
            check_size("reply", json.len()).map_err(turn_error)?;
            Ok(json)
        }
        Err(Reason::NoReply) => Err(turn_error("the handler returned without sending its reply")),
        // Nothing has been committed, so report a refusal that the caller can safely retry.
        Err(Reason::LeaderLost) => Err(Reason::NotReady),
        Err(reason) => Err(turn_error(format_args!("its reply cannot be sent: {reason}"))),
    }
}

/// Builds the entry of a turn in the history of its key.
fn history_entry<E: Entity>(trigger: Trigger<'_>, mut recorded: Vec<u8>, keep: Duration) -> NewEntry {
    let base_entry = |trigger| NewEntry {
        head: Head::default(),
        trigger,
        variant: None,
        sender: None,
        trace_id: None,
        recorded: None,
        keep,
    };
    let mut entry = match trigger {
        Trigger::Call(call, _) => NewEntry { variant: call.variant::<E::Protocol>(), ..base_entry("call") },
        Trigger::Row(row) if row.is_alarm() => base_entry("alarm"),
        Trigger::Row(row) => NewEntry {
            variant: variant::<E::Protocol>(&row.body),
            sender: row.sender.clone(),
            ..base_entry(row.trigger())
        },
    };
    if !recorded.is_empty() {
        recorded.push(b']');
        entry.recorded = Some(recorded.into());
    }
    entry
}
