//! Runs the user's code for one turn or task: from JSON to JSON. Only this file knows its types.

use super::{
    json::{check_size, encode, encode_and_read, parse},
    outbox::Outbox,
};
use crate::{
    Entity, Run, Task, Turn,
    database::{
        State,
        messages::{Erasure, Message},
        slot_of,
    },
    error::{truncate_error, turn_error},
    key::{
        handler::{Failure, Input, Outcome, RunFacts, Runner, TaskCode, Trigger},
        receipt::KEEP_RECEIPT,
    },
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use leasehold::{
    extension::panic_text,
    store::{WallClock, causes},
};
use leasehold_service::{Protocol, Reason, extension::KeyedCall};
use std::{any::TypeId, error::Error, panic::AssertUnwindSafe, sync::Arc, time::Duration};

const MAX_EVENT_BYTES: usize = 1 << 20;
/// Each event is sent with its key.
const EVENT_OVERHEAD: usize = 256;

/// What a handler has asked for.
#[derive(Default)]
pub(crate) struct Effects {
    /// `Some(None)` cancels it.
    pub(crate) alarm: Option<Option<Duration>>,
    pub(crate) deletes: bool,
    pub(crate) erases: bool,
    pub(crate) outbox: Outbox,
    events: Vec<Bytes>,
    event_bytes: usize,
    failure: Option<String>,
}

impl Effects {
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
    /// `None` in a test of the handler alone, which can start any.
    pub(crate) tasks: Option<Vec<TaskEntry<E>>>,
}

pub(crate) struct TaskEntry<E: Entity> {
    pub(crate) kind: &'static str,
    pub(crate) type_id: TypeId,
    code: fn(Bytes, Run<E>) -> TaskCode,
}

impl<E: Entity> TaskEntry<E> {
    pub(crate) fn of<T: Task<Entity = E>>() -> Self {
        let code = |json: Bytes, run: Run<E>| {
            let ran = async move {
                let task: T = parse(&{ json }).map_err(|why| format!("the task cannot be read: {why}"))?;
                let result = task.run(&run).await.map_err(|error| with_causes(&*error))?;
                Ok((E::Protocol::VERSION.into(), encode("result", &result, None)?.unwrap_or_default()))
            };
            let caught = AssertUnwindSafe(ran).catch_unwind().map(|ran| {
                ran.unwrap_or_else(|panic| Err(panic_text("the task", &*panic).to_string()))
                    .map_err(truncate_error)
            });
            TaskCode { kind: T::KIND, timeout: T::TIMEOUT, run: caught.boxed() }
        };
        Self { kind: T::KIND, type_id: TypeId::of::<T>(), code }
    }
}

pub(crate) struct RunnerOf<E: Entity>(pub(crate) Arc<Setup<E>>);

impl<E: Entity> Runner for RunnerOf<E> {
    fn variant(&self, call: &KeyedCall) -> Option<&'static str> {
        call.variant::<E::Protocol>()
    }

    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Failure>> {
        let caught = AssertUnwindSafe(run::<E>(&self.0, input)).catch_unwind();
        caught
            .map(|ran| ran.unwrap_or_else(|panic| Err(turn_error(panic_text("the handler", &*panic)).into())))
            .boxed()
    }

    fn task(&self, kind: &str, json: Bytes, facts: RunFacts) -> TaskCode {
        let Some(task) = self.0.tasks.iter().flatten().find(|task| task.kind == kind) else {
            let why = format!("this program has not registered the task `{kind}` with `Host::task`");
            return TaskCode {
                kind: "unknown",
                timeout: Duration::MAX,
                run: std::future::ready(Err(why)).boxed(),
            };
        };
        (task.code)(json, Run { setup: self.0.clone(), facts })
    }
}

async fn run<E: Entity>(setup: &Arc<Setup<E>>, input: Input<'_>) -> Result<Outcome, Failure> {
    let Input { owner, lineage, stored, value, trigger } = input;
    let (request, reply, call_id, sender) = match trigger {
        Trigger::Call(call, id) => {
            call.request().map(|(request, reply)| (Some(request), reply, Some(id.clone()), None))?
        }
        Trigger::Row(row) if row.is_alarm() => (None, None, None, None),
        Trigger::Row(row) => {
            (Some(read_message::<E>(row).map_err(turn_error)?), None, None, row.sender.clone())
        }
    };
    let mut entity: E = match (value.and_then(|value| value.downcast().ok()), &stored) {
        (Some(value), _) => *value,
        (None, Some(stored)) => {
            read(stored).map_err(|why| Failure { reason: turn_error(why), is_unreadable: true })?
        }
        (None, None) => E::default(),
    };
    // Only this very value shows whether the handler changes it. The stored JSON may be that of an older version, and each hash
    // map has an order of its own.
    let mut before = Vec::with_capacity(stored.as_ref().map_or(128, |stored| stored.json.len()));
    let before = serde_json::to_writer(&mut before, &entity).ok().map(|()| before);

    let (setup, owner, lineage) = (setup.clone(), owner.cloned(), lineage.clone());
    let mut turn = Turn::<E> { setup, owner, lineage, call_id, sender, effects: Effects::default() };
    let handled = match request {
        Some(request) => entity.handle(request, &mut turn).await,
        None => entity.alarm(&mut turn).await,
    };
    handled.map_err(|error| turn_error(with_causes(&*error)))?;
    let Effects { alarm, deletes, erases, outbox, events, failure, .. } = turn.effects;
    let mut mail = failure.map_or_else(|| outbox.finish(), Err).map_err(turn_error)?;
    if let Some(mail) = mail.as_mut().filter(|_| erases) {
        mail.erasure =
            Some(Erasure { slot: slot_of(&turn.lineage.key), call_id: turn.call_id, keep: KEEP_RECEIPT });
    }

    let reply = match reply.map(|reply| reply.take()) {
        None => Ok(Bytes::from_static(b"null")),
        Some(Ok(json)) => check_size("reply", json.len()).map(|()| json).map_err(turn_error),
        Some(Err(Reason::NoReply)) => Err(turn_error("the handler returned without sending its reply")),
        Some(Err(Reason::LeaderLost)) => Err(Reason::NotReady),
        Some(Err(reason)) => Err(turn_error(format_args!("its reply cannot be sent: {reason}"))),
    }?;
    if deletes {
        return Ok(Outcome { state: Some(None), value: None, alarm, mail, events, reply });
    }
    let version = stored.map_or(0, |stored| stored.version).max(E::VERSION.into());
    let (json, again) = encode_and_read("state", &entity, before.as_deref()).map_err(turn_error)?.unzip();
    let (state, value) =
        (json.map(|json| Some(State { version, json })), again.map(|again| Box::new(again) as _));
    Ok(Outcome { state, value, alarm, mail, events, reply })
}

fn read_message<E: Entity>(row: &Message) -> Result<E::Protocol, String> {
    match row.version {
        Some(version) if !version.try_into().is_ok_and(E::Protocol::accepts) => Err(format!(
            "the message has version {version} of the protocol, which this program does not accept"
        )),
        _ => parse(&row.body).map_err(|why| format!("the message cannot be read: {why}")),
    }
}

pub(crate) fn read<E: Entity>(State { version, json }: &State) -> Result<E, String> {
    let newest = E::READS_UP_TO.max(E::VERSION);
    let read = match u32::try_from(*version) {
        Ok(old) if old < E::VERSION => {
            let json = str::from_utf8(json).map_err(|error| error.to_string());
            json.and_then(|json| E::upgrade(old, json).map_err(|error| with_causes(&*error)))
        }
        Ok(known) if known <= newest => parse(json),
        _ => Err(format!("this program reads versions up to {newest}")),
    };
    read.map_err(|why| format!("the stored state, of version {version}, cannot be read: {why}"))
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let text = error.to_string();
    let causes = error.source().map(|source| causes(&text, source));
    text + &causes.unwrap_or_default()
}
