//! Runs the turns of one key, until its queue is empty.

use super::{Active, Call, Job, KEEP_RECEIPT, Shard, alarms::RunningAlarm};
use crate::{
    StorageError, TARGET,
    committer::{Lineage, Writes},
    database::{Alarm, Receipt, Record, State, Table},
    lock,
    proxy::Attempt,
    receipt,
    turn::{Input, Outcome, truncate_error, turn_error},
};
use bytes::Bytes;
use leasehold_service::{
    Reason,
    extension::{Estimate, KeyedCall},
};
use std::{
    collections::HashMap,
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    task::Poll,
    time::Duration,
};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{Instrument, Span, field::Empty};

/// How often a key that is held up looks for calls that are cancelled, or that it can no longer answer in time.
const SHED_EVERY: Duration = Duration::from_millis(50);
/// How long a turn may hold up the handoff of its shard. It is then dropped, and runs again at the successor.
const FINISH_WITHIN: Duration = Duration::from_secs(1);
const LONGEST_ALARM_PAUSE: Duration = Duration::from_mins(5);

/// By call id: the text of its receipt, or that it has none.
type Replies = HashMap<Arc<str>, Option<Bytes>>;

pub(super) struct KeyTask {
    shard: Arc<Shard>,
    lineage: Arc<Lineage>,
    /// What is known of the queued calls.
    receipts: Replies,
    /// By variant. The task ends when the key is idle, and an overload ends with it.
    estimates: Mutex<HashMap<Option<&'static str>, Estimate>>,
}

impl KeyTask {
    pub(super) fn new(shard: Arc<Shard>, lineage: Arc<Lineage>) -> Self {
        Self { shard, lineage, receipts: Replies::new(), estimates: Mutex::default() }
    }

    pub(super) async fn run(mut self) {
        let next = |active: &mut Active| {
            let job = active.queue.pop_front();
            active.has_task = job.is_some();
            job
        };
        while let Some(job) = self.update(next) {
            match job {
                Job::Call(call) => self.call(call).await,
                // Boxed, because it is rare, and each active key has this future.
                Job::Alarm(alarm) => Box::pin(self.alarm(alarm)).await,
            }
            // A key that always has calls must not keep the thread.
            tokio::task::consume_budget().await;
        }
    }

    async fn call(&mut self, mut call: Call) {
        let span = self.span(Some(&call.parent), "call");
        let prepared = self
            .await_while_shedding(pin!(self.prepare(&call)), || self.refusal(&call))
            .instrument(span.clone())
            .await;
        let (stored, receipts) =
            match prepared.flatten().and_then(|prepared| self.refusal(&call).map_or(Ok(prepared), Err)) {
                Ok(prepared) => prepared,
                Err(reason) => return call.inner.refuse(reason),
            };
        if let Some(receipts) = receipts {
            self.receipts = receipts;
        }
        // The proxy's own ids belong to one request.
        let variant = call.variant.filter(|_| call.attempt == Attempt::Once);
        if let Some(Some(receipt)) = self.receipts.get(&call.id) {
            let reply = receipt::reply_for(receipt, variant).ok_or_else(|| {
                let variant = variant.unwrap_or_default();
                Reason::Malformed(format!(
                    "its call id was used for another request than `{variant}`: give each its own id"
                ))
            });
            self.report(&span, "call", if reply.is_ok() { "repeated" } else { "failed" }, Duration::ZERO);
            return self.submit(Writes::default(), Vec::new(), span, AfterCommit::Answer(call.inner, reply));
        }

        let began = Instant::now();
        let result = self.turn(stored, Some(&call.inner), &span).await;
        let (waited, took) = (began - call.arrived, began.elapsed());
        lock(&self.estimates).entry(call.variant).or_default().add(
            call.timeout(),
            waited,
            took,
            took,
            began + took,
        );
        match result {
            Ok(outcome) => {
                // A repetition leaves a receipt even without an effect, or an attempt that arrives later could still have one.
                let has_receipt = outcome.has_effect() || call.attempt != Attempt::First;
                let Outcome { state, alarm, events, reply } = outcome;
                let keep = match call.attempt {
                    Attempt::Once => self.shard.kind.settings.keep_receipts,
                    Attempt::First | Attempt::Repeated => KEEP_RECEIPT,
                };
                let receipt = has_receipt.then(|| Receipt {
                    id: call.id,
                    reply: receipt::encode(&reply, variant),
                    keep,
                });
                if let Some(receipt) = &receipt
                    && let Some(known) = self.receipts.get_mut(&receipt.id)
                {
                    *known = Some(receipt.reply.clone());
                }
                let alarm = alarm.map(|delay| delay.map(|delay| self.alarm_in(delay, 0)));
                let writes = Writes { state, alarm, receipt, held_bytes: reply.len() };
                call.inner.begin();
                self.submit(writes, events, span, AfterCommit::Answer(call.inner, Ok(reply)));
            }
            // An error can tell of the state, so it waits like a reply.
            Err(reason @ Reason::Turn(_)) => {
                self.submit(
                    Writes::default(),
                    Vec::new(),
                    span,
                    AfterCommit::Answer(call.inner, Err(reason)),
                );
            }
            Err(reason) => call.inner.refuse(reason),
        }
    }

    /// Waits for room, and reads what the call needs. If that is its receipt, those of all queued calls are read with it.
    async fn prepare(&self, call: &Call) -> Result<(Option<State>, Option<Replies>), Reason> {
        let needs_receipt = call.attempt != Attempt::First && !self.receipts.contains_key(&call.id);
        let (state, mut receipts) = self.update(|active| {
            (active.state.clone(), needs_receipt.then(|| active.uncommitted_replies(&call.id)))
        });
        // A receipt that was not among the uncommitted turns is in the table by now, or does not exist.
        let mut unknown: Vec<_> =
            receipts.iter_mut().flatten().filter(|(_, reply)| reply.is_none()).collect();
        let tables = unknown.iter().map(|(id, _)| Table::Receipt((*id).clone())).collect();
        let (state, found) = self.read(state, tables).await?;
        for ((_, reply), found) in unknown.iter_mut().zip(found) {
            if let Some(Record::Reply(json)) = found {
                **reply = Some(json);
            }
        }
        self.shard.owner.room().await;
        Ok((state, receipts))
    }

    async fn alarm(&self, running: RunningAlarm) {
        let prepare = async {
            // An uncommitted turn may have moved or cancelled the alarm.
            let (state, is_settled) =
                self.update(|active| (active.state.clone(), active.uncommitted.is_empty()));
            if !is_settled {
                self.shard.owner.confirm(&self.lineage).await.ok()?;
            }
            let (state, mut found) = self.read(state, vec![Table::Alarm]).await.ok()?;
            self.shard.owner.room().await;
            Some((state, found.pop()??))
        };
        let prepared = self.await_while_shedding(pin!(prepare), || self.shard.refusal()).await.ok().flatten();
        let Some((stored, Record::Alarm { late, failures })) =
            prepared.filter(|_| self.shard.refusal().is_none())
        else {
            return;
        };
        let (kind, span) = (self.shard.kind.clone(), self.span(None, "alarm"));
        kind.instruments.entity_alarm(kind.layout.name(), late);
        let again = self.alarm_in(alarm_pause(failures), failures.saturating_add(1));
        match self.turn(stored, None, &span).await {
            Ok(Outcome { state, alarm, events, .. }) => {
                let alarm = Some(alarm.flatten().map(|delay| self.alarm_in(delay, 0)));
                self.submit(
                    Writes { state, alarm, ..Writes::default() },
                    events,
                    span,
                    AfterCommit::Release(running, again),
                );
            }
            Err(Reason::Turn(error)) => {
                let lease = self.shard.owner.term.name();
                tracing::warn!(target: TARGET, %lease, error, failures = again.failures, "an alarm has failed, and will come again");
                let writes = Writes { alarm: Some(Some(again)), ..Writes::default() };
                self.submit(writes, Vec::new(), span, AfterCommit::Release(running, again));
            }
            Err(_) => {}
        }
    }

    /// Reads `tables`, and the state unless it is known.
    async fn read(
        &self,
        known: Option<Option<State>>,
        mut tables: Vec<Table>,
    ) -> Result<(Option<State>, Vec<Option<Record>>), Reason> {
        let kind = &self.shard.kind;
        tables.extend(known.is_none().then_some(Table::State));
        let mut found = match tables.is_empty() {
            true => Vec::new(),
            false => Box::pin(self.shard.owner.read(&self.lineage, tables)).await.map_err(|error| {
                self.shard.end(error);
                self.shard.refusal().unwrap_or(Reason::NotReady)
            })?,
        };
        let state = known.unwrap_or_else(|| {
            let state = if let Some(Some(Record::State(state))) = found.pop() { Some(state) } else { None };
            kind.loads.fetch_add(1, Relaxed);
            self.update(|active| active.state = Some(state.clone()));
            state
        });
        Ok((state, found))
    }

    async fn turn(
        &self,
        stored: Option<State>,
        call: Option<&KeyedCall>,
        span: &Span,
    ) -> Result<Outcome, Reason> {
        let Shard { kind, owner, outlet, .. } = &*self.shard;
        let (began, limit, mut closed) = (Instant::now(), kind.settings.turn_timeout, None);
        let is_cut = || {
            closed = outlet.is_closed().then(|| closed.unwrap_or_else(Instant::now));
            closed.is_some_and(|since| since.elapsed() >= FINISH_WITHIN).then_some(Reason::NotReady)
        };
        // So that a row which somebody has repaired is found at once.
        let on_unreadable = &|| self.update(|active| drop(active.state.take_if(|_| !active.has_changed)));
        let turn = timeout(
            limit,
            kind.runner.run(Input {
                owner: Some(owner),
                lineage: &self.lineage,
                stored,
                call,
                on_unreadable,
            }),
        );
        let result = self.await_while_shedding(pin!(turn), is_cut).instrument(span.clone()).await?;
        let result =
            result.unwrap_or_else(|_| Err(turn_error(format_args!("it took longer than {limit:?}"))));

        let outcome = match &result {
            Ok(outcome) if outcome.has_effect() => "changed",
            Ok(_) => "read",
            Err(reason) => {
                span.record("otel.status_code", "ERROR");
                span.record("otel.status_description", tracing::field::display(reason));
                "failed"
            }
        };
        self.report(span, if call.is_some() { "call" } else { "alarm" }, outcome, began.elapsed());
        result
    }

    /// Awaits `work` until `give_up` has a reason. Meanwhile, queued calls that can no longer be answered are refused.
    async fn await_while_shedding<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = T>>,
        mut give_up: impl FnMut() -> Option<Reason>,
    ) -> Result<T, Reason> {
        // Most work is done at once, and needs no timer.
        if let Poll::Ready(value) = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
            return Ok(value);
        }
        let mut next = Instant::now() + SHED_EVERY;
        loop {
            if let Ok(value) = Box::pin(timeout_at(next, work.as_mut())).await {
                return Ok(value);
            }
            let now = Instant::now();
            next = now + SHED_EVERY;
            self.update(|active| {
                for job in std::mem::take(&mut active.queue) {
                    match job {
                        Job::Call(call) if let Some(reason) = self.refusal(&call) => {
                            call.inner.refuse(reason);
                        }
                        Job::Call(call) => {
                            // The refusal of a call with a short timeout must not be late too.
                            next = next.min(self.latest_start(&call, now).max(now + SHED_EVERY / 10));
                            active.queue.push_back(Job::Call(call));
                        }
                        alarm @ Job::Alarm(_) => active.queue.push_back(alarm),
                    }
                }
            });
            if let Some(reason) = give_up() {
                return Err(reason);
            }
        }
    }

    /// Why a call that has not begun is not to begin.
    fn refusal(&self, call: &Call) -> Option<Reason> {
        let failure =
            || self.shard.kind.storage.0.health.failure().or_else(|| lock(&self.lineage.read_error).clone());
        let cause = || failure().map_or(Reason::Overloaded, |why| Reason::Database(truncate_error(why)));
        let is_late = || (call.inner.is_cancelled() || self.is_late(call)).then(cause);
        self.shard.refusal().or_else(|| self.lineage.rejection.get().map(turn_error)).or_else(is_late)
    }

    fn is_late(&self, call: &Call) -> bool {
        let now = Instant::now();
        let is_late = now > self.latest_start(call, now);
        if is_late {
            lock(&self.estimates).entry(call.variant).or_default().on_late(call.timeout(), now);
        }
        is_late
    }

    fn latest_start(&self, call: &Call, now: Instant) -> Instant {
        call.arrived
            + lock(&self.estimates).entry(call.variant).or_default().allowed_wait(call.timeout(), now)
    }

    /// Makes the turn's state the key's, and passes the turn to the committer.
    fn submit(&self, mut writes: Writes, events: Vec<Bytes>, span: Span, then: AfterCommit) {
        self.update(|active| {
            active.state = writes.state.clone().or_else(|| active.state.take());
            active.has_changed |= writes.state.is_some();
            active.uncommitted.push_back(writes.receipt.clone());
        });
        writes.held_bytes += events.iter().map(Bytes::len).sum::<usize>();
        if !events.is_empty() {
            self.shard.outlet.promise();
        }
        let (shard, key) = (self.shard.clone(), self.lineage.key.clone());
        self.shard.owner.submit(&self.lineage, writes, span, move |result| {
            // While the key is still active, so that no later turn can have set the alarm.
            let then = then.put_off_rejected_alarm(&shard, &result);
            shard.update(&key, |active| active.uncommitted.pop_front());
            match &result {
                Ok(()) if !events.is_empty() => shard.outlet.settle(&key, &events),
                Err(StorageError::Invalid(_)) if !events.is_empty() => shard.outlet.settle(&key, &[]),
                _ => {}
            }
            match (then, result) {
                (Some(AfterCommit::Answer(call, Ok(reply))), Ok(())) => call.answer(reply),
                (Some(AfterCommit::Answer(call, Err(reason))), Ok(())) => call.refuse(reason),
                (Some(AfterCommit::Answer(call, _)), Err(StorageError::Invalid(why))) => {
                    call.refuse(turn_error(why));
                }
                (_, Ok(()) | Err(StorageError::Invalid(_))) => {}
                // A call is dropped, so its proxy repeats it.
                (_, Err(error)) => shard.end(error),
            }
        });
    }

    fn alarm_in(&self, delay: Duration, failures: i64) -> Alarm {
        Alarm { slot: self.shard.kind.slots.shard_of(&*self.lineage.key), delay, failures }
    }

    /// It lasts until the commit, and is linked to it. It has no key, which may be a secret.
    fn span(&self, parent: Option<&Span>, trigger: &'static str) -> Span {
        tracing::info_span!(
            target: TARGET, parent: parent.and_then(Span::id), "entity.turn",
            kind = &*self.shard.kind.name, lease = %self.shard.owner.term.name(), trigger, outcome = Empty,
            otel.status_code = Empty, otel.status_description = Empty,
        )
    }

    fn report(&self, span: &Span, trigger: &'static str, outcome: &'static str, took: Duration) {
        span.record("outcome", outcome);
        self.shard.kind.instruments.entity_turn(self.shard.kind.layout.name(), trigger, outcome, took);
    }

    fn update<T>(&self, change: impl FnOnce(&mut Active) -> T) -> T {
        self.shard.update(&self.lineage.key, change)
    }
}

impl Active {
    /// For `id` and the ids of all queued calls that may have a receipt: the reply, if it is among the uncommitted turns.
    fn uncommitted_replies(&self, id: &Arc<str>) -> Replies {
        let queued = self.queue.iter().filter_map(|job| match job {
            Job::Call(call) if call.attempt != Attempt::First => Some(&call.id),
            _ => None,
        });
        let mut replies: HashMap<_, _> = queued.chain([id]).map(|id| (id.clone(), None)).collect();
        for receipt in self.uncommitted.iter().flatten() {
            if let Some(reply) = replies.get_mut(&receipt.id) {
                *reply = Some(receipt.reply.clone());
            }
        }
        replies
    }
}

/// What follows the commit of a turn.
enum AfterCommit {
    Answer(KeyedCall, Result<Bytes, Reason>),
    /// The alarm may be found again. If its turn is rejected, it is moved as after any failure.
    Release(RunningAlarm, Alarm),
}

impl AfterCommit {
    fn put_off_rejected_alarm(self, shard: &Shard, commit: &Result<(), StorageError>) -> Option<Self> {
        match (self, commit) {
            (Self::Release(running, again), Err(StorageError::Invalid(_))) => {
                let writes = Writes { alarm: Some(Some(again)), ..Writes::default() };
                shard
                    .owner
                    .submit(&Lineage::new(running.key.clone()), writes, Span::none(), |_| drop(running));
                None
            }
            (other, _) => Some(other),
        }
    }
}

/// 1 s, 2 s, 4 s, and so on.
fn alarm_pause(failures: i64) -> Duration {
    Duration::from_secs(1 << failures.clamp(0, 16)).min(LONGEST_ALARM_PAUSE)
}
