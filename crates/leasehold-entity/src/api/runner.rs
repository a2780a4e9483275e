//! Runs the user's code for one turn or task: from JSON to JSON. Only this file knows its types.

use crate::{
    Entity, Run, Task, Turn,
    committer::{Lineage, Owner},
    database::{
        State,
        messages::{Erasure, Mail, Message},
        slot_of,
    },
    error::{truncate_error, turn_error},
    json::{check_size, encode, encode_and_read, parse},
    outbox::Outbox,
    pacer::Lane,
    receipt::KEEP_RECEIPT,
    task::RunFacts,
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use leasehold::{
    extension::panic_text,
    store::{WallClock, causes},
};
use leasehold_service::{Protocol, Reason, extension::KeyedCall};
use std::{
    any::{Any, TypeId},
    error::Error,
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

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

/// The result of a turn that has succeeded.
#[derive(Default)]
pub(crate) struct Outcome {
    /// `None` if it is unchanged; `Some(None)` if it is deleted.
    pub(crate) state: Option<Option<State>>,
    pub(crate) memo: Option<Box<Memo>>,
    pub(crate) alarm: Option<Option<Duration>>,
    pub(crate) mail: Option<Box<Mail>>,
    pub(crate) events: Vec<Bytes>,
    pub(crate) reply: Bytes,
}

impl Outcome {
    pub(crate) const fn has_effect(&self) -> bool {
        self.state.is_some() || self.alarm.is_some() || self.mail.is_some() || !self.events.is_empty()
    }
}

/// What a turn has learnt about the large state that it leaves, so that the next one reads and writes its JSON only once each.
pub(crate) struct Memo {
    /// As it was read back. The handler's own value may have fields that are not stored.
    pub(crate) entity: Option<Box<dyn Any + Send>>,
    /// Whether writing it is expected to give the stored JSON. If that is wrong, a turn that only reads stores an equal state.
    is_stable: bool,
}

impl Memo {
    /// For a small state, the memory would cost more than the time.
    pub(crate) const fn pays(json: &[u8]) -> bool {
        json.len() >= 1024
    }
}

pub(crate) struct Input<'a> {
    /// `None` in a test of the handler alone.
    pub(crate) owner: Option<&'a Arc<Owner>>,
    pub(crate) lineage: &'a Arc<Lineage>,
    pub(crate) stored: Option<State>,
    pub(crate) memo: Option<Box<Memo>>,
    /// Paces the writing of the state, if the handler has waited.
    pub(crate) end: Option<&'a Lane>,
    pub(crate) trigger: Trigger<'a>,
    pub(crate) on_unreadable: &'a (dyn Fn() + Sync),
}

#[derive(Clone, Copy)]
pub(crate) enum Trigger<'a> {
    /// With its id.
    Call(&'a KeyedCall, &'a Arc<str>),
    Alarm,
    Message(&'a Message),
}

impl Trigger<'_> {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Call(..) => "call",
            Self::Alarm => "alarm",
            Self::Message(Message { name: None, .. }) => "message",
            Self::Message(Message { task_id: None, .. }) => "timer",
            Self::Message(_) => "result",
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

/// Yields the version and the JSON of the result, or an error.
type TaskRun = BoxFuture<'static, Result<(i64, Bytes), String>>;

pub(crate) struct TaskEntry<E: Entity> {
    pub(crate) kind: &'static str,
    pub(crate) type_id: TypeId,
    run: fn(Bytes, Run<E>) -> TaskRun,
}

impl<E: Entity> TaskEntry<E> {
    pub(crate) fn of<T: Task<Entity = E>>() -> Self {
        let run = |json: Bytes, run: Run<E>| {
            let ran = async move {
                let task: T = parse(&json).map_err(|why| format!("the task cannot be read: {why}"))?;
                let ran = timeout(T::TIMEOUT, task.run(&run)).await;
                let result = ran.map_err(|_| format!("it took longer than {:?}", T::TIMEOUT))?;
                let json = encode("result", &result.map_err(|error| with_causes(&*error))?, None)?;
                Ok((E::Protocol::VERSION.into(), json.unwrap_or_default()))
            };
            let caught = AssertUnwindSafe(ran).catch_unwind();
            caught
                .map(|ran| {
                    ran.unwrap_or_else(|panic| Err(panic_text("the task", &*panic).to_string()))
                        .map_err(truncate_error)
                })
                .boxed()
        };
        Self { kind: T::KIND, type_id: TypeId::of::<T>(), run }
    }
}

pub(crate) trait Runner: Send + Sync {
    fn variant(&self, call: &KeyedCall) -> Option<&'static str>;

    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Reason>>;

    /// Also returns the kind, for telemetry.
    fn task(&self, kind: &str, json: Bytes, facts: RunFacts) -> (&'static str, TaskRun);
}

pub(crate) struct RunnerOf<E: Entity>(pub(crate) Arc<Setup<E>>);

impl<E: Entity> Runner for RunnerOf<E> {
    fn variant(&self, call: &KeyedCall) -> Option<&'static str> {
        call.variant::<E::Protocol>()
    }

    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Reason>> {
        let caught = AssertUnwindSafe(run::<E>(&self.0, input)).catch_unwind();
        caught
            .map(|ran| ran.unwrap_or_else(|panic| Err(turn_error(panic_text("the handler", &*panic)))))
            .boxed()
    }

    fn task(&self, kind: &str, json: Bytes, facts: RunFacts) -> (&'static str, TaskRun) {
        let Some(task) = self.0.tasks.iter().flatten().find(|task| task.kind == kind) else {
            let why = format!("this program has not registered the task `{kind}` with `Host::task`");
            return ("unknown", std::future::ready(Err(why)).boxed());
        };
        (task.kind, (task.run)(json, Run { setup: self.0.clone(), facts }))
    }
}

async fn run<E: Entity>(setup: &Arc<Setup<E>>, input: Input<'_>) -> Result<Outcome, Reason> {
    let Input { owner, lineage, stored, memo, end, trigger, on_unreadable } = input;
    let (request, reply, call_id, sender) = match trigger {
        Trigger::Call(call, id) => {
            call.request().map(|(request, reply)| (Some(request), reply, Some(id.clone()), None))?
        }
        Trigger::Alarm => (None, None, None, None),
        Trigger::Message(row) => {
            (Some(read_message::<E>(row).map_err(turn_error)?), None, None, row.sender.clone())
        }
    };
    let (kept, was_stable) = memo.map_or((None, false), |memo| (memo.entity, memo.is_stable));
    let mut entity: E = match kept.and_then(|kept| kept.downcast().ok()) {
        Some(kept) => *kept,
        None => {
            let entity = stored.as_ref().map_or_else(|| Ok(E::default()), read);
            entity.inspect_err(|_| on_unreadable()).map_err(turn_error)?
        }
    };
    // The stored JSON may be that of an older version, and each hash map has an order of its own.
    let stored_json = stored.as_ref().map(|stored| stored.json.clone());
    let before =
        if was_stable { stored_json.clone() } else { serde_json::to_vec(&entity).ok().map(Bytes::from) };

    let (setup, owner, lineage) = (setup.clone(), owner.cloned(), lineage.clone());
    let mut turn = Turn::<E> { setup, owner, lineage, call_id, sender, effects: Effects::default() };
    let mut has_waited = false;
    let handled = match request {
        Some(request) => note_wait(pin!(entity.handle(request, &mut turn)), &mut has_waited).await,
        None => note_wait(pin!(entity.alarm(&mut turn)), &mut has_waited).await,
    };
    handled.map_err(|error| turn_error(with_causes(&*error)))?;
    let Effects { alarm, deletes, erases, outbox, events, failure, .. } = turn.effects;
    let mut mail = failure.map_or_else(|| outbox.finish(), Err).map_err(turn_error)?;
    if let Some(mail) = mail.as_mut().filter(|_| erases) {
        mail.erasure =
            Some(Erasure { slot: slot_of(&turn.lineage.key), call_id: turn.call_id, keep: KEEP_RECEIPT });
    }

    let reply = match reply.map(|reply| reply.take()) {
        None => Bytes::from_static(b"null"),
        Some(Ok(json)) => check_size("reply", json.len()).map(|()| json).map_err(turn_error)?,
        Some(Err(Reason::NoReply)) => {
            return Err(turn_error("the handler returned without sending its reply"));
        }
        Some(Err(Reason::LeaderLost)) => return Err(Reason::NotReady),
        Some(Err(reason)) => return Err(turn_error(format_args!("its reply cannot be sent: {reason}"))),
    };
    if deletes {
        return Ok(Outcome { state: Some(None), memo: None, alarm, mail, events, reply });
    }
    let version = stored.map_or(0, |stored| stored.version).max(E::VERSION.into());
    let end = end.filter(|_| has_waited);
    if let Some(end) = end {
        end.ready().await;
    }
    let write = || encode_and_read("state", &entity, before.as_deref());
    let (json, again) = end.map_or_else(write, |end| end.measure(write)).map_err(turn_error)?.unzip();
    let memo = json.as_ref().or(stored_json.as_ref()).filter(|json| Memo::pays(json)).map(|_| {
        let is_stable =
            (was_stable || before == stored_json) && !may_be_reordered(json.as_ref(), stored_json.as_ref());
        Box::new(Memo { entity: again.map(|again| Box::new(again) as _), is_stable })
    });
    Ok(Outcome { state: json.map(|json| Some(State { version, json })), memo, alarm, mail, events, reply })
}

fn note_wait<F: Future + Unpin>(mut work: F, has_waited: &mut bool) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let polled = work.poll_unpin(cx);
        *has_waited |= polled.is_pending();
        polled
    })
}

/// Whether two texts could be the same bytes in another order.
fn may_be_reordered(new: Option<&Bytes>, old: Option<&Bytes>) -> bool {
    let sum = |json: &Bytes| json.iter().fold(0, |sum: u16, byte| sum.wrapping_add((*byte).into()));
    new.zip(old).is_some_and(|(new, old)| new.len() == old.len() && sum(new) == sum(old))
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
