//! Sends the numbered requests of an opened resource to `requests.lua`.
//!
//! A client may send a command again by itself, as that of a Cluster does after an I/O error. So a reply only
//! tells what the last copy did, and the server has to remember the others.

use super::{
    answer,
    error::{for_retry, is_connection_dropped, map_request_error},
    keys,
    script::{FencedScript, one_command},
};
use ::redis::{
    Cmd, ToRedisArgs, Value,
    aio::{ConnectionLike, MultiplexedConnection},
};
use leasehold_core::{Fence, FencedError, Mark, Writer, fenced::MAX_JUMP, resource::Access};
use std::{any::TypeId, sync::Arc};

/// The steps of `requests.lua`.
#[derive(Clone, Copy)]
pub(super) enum Step {
    Open,
    Read,
    Write,
    Settle,
    Cancel,
    Probe,
}

impl Step {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Read => "read",
            Self::Write => "write",
            Self::Settle => "settle",
            Self::Cancel => "cancel",
            Self::Probe => "probe",
        }
    }
}

/// The fencing token of one lease, and the mark with which it is compared.
struct Token {
    fence: Fence,
    mark: Mark,
    key: String,
}

/// One term's requests to one resource.
#[derive(Clone)]
pub(super) struct Requests<C> {
    connection: C,
    pub(super) access: Access,
    /// The token of the term's own lease comes first.
    tokens: Arc<[Token]>,
    record_key: String,
    /// The token alone would not do, because a store that has lost its counter issues it again.
    term_id: String,
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Requests<C> {
    pub(super) fn new(connection: C, access: Access) -> Self {
        let mark = access.mark();
        let attempt = access.live_grant().map(|grant| grant.claim().attempt.to_string());
        let to_token = |(mark, fence): &(Mark, Fence)| Token {
            fence: *fence,
            mark: mark.clone(),
            key: keys::mark(mark),
        };
        let mut tokens: Vec<_> = access.tokens().iter().map(to_token).collect();
        tokens.sort_by_key(|token| token.mark != *mark);
        Self {
            connection,
            tokens: tokens.into(),
            record_key: keys::requests(mark),
            term_id: format!("{} {}", access.fence(), attempt.unwrap_or_default()),
            access,
        }
    }

    /// Makes one attempt at a step that leaves the user's data alone.
    pub(super) async fn update_record(&self, step: Step, number: u64) -> Result<(), FencedError> {
        let no_keys: [&str; 0] = [];
        let call = self.begin(one_command(), &no_keys, step, number)?;
        self.attempt(call).await.map(drop)
    }

    /// Reads a string once earlier writes are settled, and waits out an outage.
    pub(super) async fn get(&self, key: impl ToRedisArgs) -> Result<Value, FencedError> {
        let mut call = self.begin(one_command(), &[key], Step::Read, 0)?;
        call.arg("GET");
        self.access.request().await?;
        self.access.retry(|| self.attempt(call.clone())).await
    }

    /// Runs `script` at most once.
    pub(super) async fn write(
        &self,
        script: &FencedScript,
        keys: &[impl ToRedisArgs],
        args: &[impl ToRedisArgs],
    ) -> Result<Value, FencedError> {
        let request = self.access.request().await?;
        let number = request.number();
        let mut call = self.begin(script, keys, Step::Write, number)?;
        for arg in args {
            call.arg(arg);
        }
        request.send(self.send_write(script, call, number)).await
    }

    async fn send_write(&self, script: &FencedScript, call: Cmd, number: u64) -> Result<Value, FencedError> {
        let reply = self.send(script, call).await;
        let has_run = reply.as_ref().is_ok_and(answer::is_error_of_work);
        match reply.and_then(|reply| self.read_reply(script, reply)) {
            Err(error) if !has_run && !error.is_unknown() => Err(self.confirm_refusal(error, number).await),
            result => result,
        }
    }

    /// Returns `refusal` if no other copy of the write has run, or can run. Otherwise the outcome is unknown.
    async fn confirm_refusal(&self, refusal: FencedError, number: u64) -> FencedError {
        if self.update_record(Step::Cancel, number).await.is_ok() {
            return refusal;
        }
        match refusal {
            FencedError::Stale(stale) => {
                self.access.refused(self.access.mark(), stale);
                FencedError::unknown(stale.to_string())
            }
            FencedError::Failed(cause) => FencedError::Unknown(cause),
            _ => FencedError::unknown(format!("the mark of {} has changed unexpectedly", self.access.mark())),
        }
    }

    /// Sends a step that may be repeated. The error is `Unknown` if that is worthwhile.
    async fn attempt(&self, call: Cmd) -> Result<Value, FencedError> {
        let never_reconnects = TypeId::of::<C>() == TypeId::of::<MultiplexedConnection>();
        match self.send(one_command(), call).await {
            Err(error) if never_reconnects && is_connection_dropped(&error) => Err(FencedError::failed(
                "the connection to Redis is broken, and a MultiplexedConnection never reconnects: use a \
                 ConnectionManager, or `Database::from_url`",
            )),
            reply => reply.and_then(|reply| self.read_reply(one_command(), reply)).map_err(for_retry),
        }
    }

    fn begin(
        &self,
        script: &FencedScript,
        keys: &[impl ToRedisArgs],
        step: Step,
        number: u64,
    ) -> Result<Cmd, FencedError> {
        let own = &self.tokens[0];
        let others = &self.tokens[1..];
        let mut own_keys = vec![own.key.as_str(), &self.record_key];
        own_keys.extend(others.iter().map(|token| token.key.as_str()));

        let mut call = script.numbered.begin(&own_keys, keys)?;
        call.arg(own.fence.get()).arg(MAX_JUMP).arg(step.as_str()).arg(&self.term_id).arg(number);
        call.arg(others.len());
        for token in others {
            call.arg(token.fence.get());
        }
        Ok(call)
    }

    async fn send(&self, script: &FencedScript, call: Cmd) -> Result<Value, FencedError> {
        script.numbered.send(&mut self.connection.clone(), call).await.map_err(map_request_error)
    }

    fn read_reply(&self, script: &FencedScript, reply: Value) -> Result<Value, FencedError> {
        let token = self.tokens.get(answer::position_of_token(&reply)).unwrap_or(&self.tokens[0]);
        answer::read(reply, token.fence, &token.mark, &token.key, script.is_one_command())
    }
}

/// Runs a script that needs what a term's requests need, and changes nothing.
pub(super) async fn probe(
    connection: &mut (impl ConnectionLike + Send),
    mark: &Mark,
) -> Result<(), FencedError> {
    let script = &one_command().numbered;
    let key = keys::mark(mark);
    let mut call = script.begin(&[&key, &keys::requests(mark)], &[""; 0])?;
    call.arg(Fence::FIRST.get()).arg(MAX_JUMP).arg(Step::Probe.as_str()).arg("").arg(0).arg(0);
    let reply = script.send(connection, call).await.map_err(map_request_error)?;
    answer::read(reply, Fence::FIRST, mark, &key, true).map(drop)
}
