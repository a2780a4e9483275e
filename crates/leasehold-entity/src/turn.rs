//! Runs the user's code for one turn: from the JSON of a state to the JSON of the next. Only this file knows its types.

use crate::{
    Entity, MAX_JSON_BYTES, Turn,
    committer::{Lineage, Owner},
    database::State,
    null_options,
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use leasehold::{extension::panic_text, store::causes};
use leasehold_service::{
    Reason,
    extension::{KeyedCall, decode},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{error::Error, fmt::Display, panic::AssertUnwindSafe, sync::Arc, time::Duration};

const MAX_EVENT_BYTES: usize = 1 << 20;
/// Each event is sent with its key.
const EVENT_OVERHEAD: usize = 256;
/// An error travels in a header of HTTP/2.
const MAX_ERROR_BYTES: usize = 500;

/// What a handler has asked for.
#[derive(Default)]
pub(crate) struct Effects {
    /// `Some(None)` cancels it.
    pub(crate) alarm: Option<Option<Duration>>,
    pub(crate) deletes: bool,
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
    pub(crate) alarm: Option<Option<Duration>>,
    pub(crate) events: Vec<Bytes>,
    pub(crate) reply: Bytes,
}

impl Outcome {
    pub(crate) const fn has_effect(&self) -> bool {
        self.state.is_some() || self.alarm.is_some() || !self.events.is_empty()
    }
}

pub(crate) struct Input<'a> {
    /// `None` in a test of the handler alone.
    pub(crate) owner: Option<&'a Arc<Owner>>,
    pub(crate) lineage: &'a Arc<Lineage>,
    pub(crate) stored: Option<State>,
    /// `None` for an alarm.
    pub(crate) call: Option<&'a KeyedCall>,
    pub(crate) on_unreadable: &'a (dyn Fn() + Sync),
}

pub(crate) trait Runner: Send + Sync {
    fn variant(&self, call: &KeyedCall) -> Option<&'static str>;

    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Outcome, Reason>>;
}

pub(crate) struct RunnerOf<E: Entity>(pub(crate) Arc<E::Shared>);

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
}

async fn run<E: Entity>(shared: &Arc<E::Shared>, input: Input<'_>) -> Result<Outcome, Reason> {
    let Input { owner, lineage, stored, call, on_unreadable } = input;
    let (request, reply) = call.map(KeyedCall::request::<E::Protocol>).transpose()?.unzip();
    let entity = stored.as_ref().map_or_else(|| Ok(E::default()), read);
    let mut entity: E = entity.inspect_err(|_| on_unreadable()).map_err(turn_error)?;
    // Not the stored JSON: it may be that of an older version, and each hash map has an order of its own.
    let before = serde_json::to_vec(&entity).ok();

    let (shared, owner, lineage) = (shared.clone(), owner.cloned(), lineage.clone());
    let mut turn = Turn::<E> { shared, owner, lineage, effects: Effects::default() };
    let handled = match request {
        Some(request) => entity.handle(request, &mut turn).await,
        None => entity.alarm(&mut turn).await,
    };
    handled.map_err(|error| turn_error(with_causes(&*error)))?;
    let Effects { alarm, deletes, events, failure, .. } = turn.effects;
    failure.map_or(Ok(()), |why| Err(turn_error(why)))?;

    let reply = match reply.flatten().map(|reply| reply.take()) {
        None => Bytes::from_static(b"null"),
        Some(Ok(json)) => check_size("reply", json.len()).map(|()| json).map_err(turn_error)?,
        Some(Err(Reason::NoReply)) => {
            return Err(turn_error("the handler returned without sending its reply"));
        }
        Some(Err(Reason::LeaderLost)) => return Err(Reason::NotReady),
        Some(Err(reason)) => return Err(turn_error(format_args!("its reply cannot be sent: {reason}"))),
    };
    let state = if deletes {
        Some(None)
    } else {
        let version = stored.map_or(0, |stored| stored.version).max(E::VERSION.into());
        let json = encode("state", &entity, before.as_deref()).map_err(turn_error)?;
        json.map(|json| Some(State { version, json }))
    };
    Ok(Outcome { state, alarm, events, reply })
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

/// Its error quotes no value.
pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    decode(json).map_err(|reason| match reason {
        Reason::Malformed(why) => why,
        other => other.to_string(),
    })
}

/// The JSON of a value that is to be stored, or `None` if that is `unchanged`.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(
    what: &str,
    value: &T,
    unchanged: Option<&[u8]>,
) -> Result<Option<Bytes>, String> {
    let json =
        serde_json::to_vec(value).map_err(|why| format!("the {what} cannot be written as JSON: {why}"))?;
    let null_options =
        if memchr::memmem::find(&json, b"null").is_some() { null_options::count(value) } else { 0 };
    let is_unchanged = unchanged == Some(&json);
    if is_unchanged && null_options == 0 {
        return Ok(None);
    }
    check_size(what, json.len())?;
    // A NaN, for example, is written as `null`.
    let again = parse::<T>(&json).map_err(|why| format!("the {what} could not be read again: {why}"))?;
    // A type may have its own way to read them.
    if null_options > 0 && null_options::count(&again) < null_options {
        return Err(format!(
            "the {what} has a `Some` that JSON writes as `null`, such as `Some(None)` or `Some(f64::NAN)`; it would be read again \
             as `None`"
        ));
    }
    Ok((!is_unchanged).then(|| json.into_boxed_slice().into()))
}

fn check_size(what: &str, bytes: usize) -> Result<(), String> {
    if bytes > MAX_JSON_BYTES {
        return Err(format!("the {what} has {bytes} bytes as JSON, but may have {MAX_JSON_BYTES}"));
    }
    Ok(())
}

pub(crate) fn turn_error(why: impl Display) -> Reason {
    Reason::Turn(truncate_error(why.to_string()))
}

pub(crate) fn truncate_error(mut why: String) -> String {
    why.truncate(why.floor_char_boundary(MAX_ERROR_BYTES));
    why
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let text = error.to_string();
    let causes = error.source().map(|source| causes(&text, source));
    text + &causes.unwrap_or_default()
}
