//! Runs the turns of one key, until its queue is empty.

mod delivery;

use super::{Active, Call, Job, Shard, Timing, Uncommitted, alarms::RunningAlarm, mailboxes::SEARCH_PAUSE};
use crate::{
    StorageError, TARGET,
    committer::{Lineage, Writes},
    database::{
        Alarm, Receipt, Record, State, Table,
        messages::{Mail, trace_text},
        slot_of,
    },
    error::{truncate_error, turn_error},
    lock,
    receipt::{self, KEEP_RECEIPT},
    turn::{Input, Memo, Outcome, Trigger},
};
use bytes::Bytes;
use delivery::{Delivery, Page};
use futures_util::future::{Either, select};
use leasehold_service::{
    Reason,
    extension::{Attempt, Estimate, KeyedCall},
};
use std::{
    collections::HashMap,
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    task::Poll,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tracing::{Instrument, Span, field::Empty};

/// How often a key that is held up looks for calls that are cancelled, or that it can no longer answer in time.
const SHED_EVERY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// That pause grows by this with each key that is held up. Otherwise thousands of them would keep the threads busy.
const SHED_SPACING: Duration = Duration::from_micros(500);
/// How long a turn may hold up the handoff of its shard. It is then dropped, and runs again at the successor.
const FINISH_WITHIN: Duration = Duration::from_secs(1);
const LONGEST_RETRY_PAUSE: Duration = Duration::from_mins(5);

/// By call id: the text of its receipt, or that it has none.
type Replies = HashMap<Arc<str>, Option<Bytes>>;

pub(super) struct KeyTask {
    shard: Arc<Shard>,
    lineage: Arc<Lineage>,
    /// What is known of the queued calls.
    receipts: Replies,
    /// Of the call that has left the queue, until its turn begins.
    preparing: Option<Timing>,
    page: Option<Page>,
    /// Whether the last turn has erased the entity.
    has_erased: bool,
    /// By variant. The task ends when the key is idle, and an overload ends with it.
    estimates: Mutex<Vec<(Option<&'static str>, Estimate)>>,
}

impl KeyTask {
    pub(super) fn new(shard: Arc<Shard>, lineage: Arc<Lineage>) -> Self {
        Self {
            shard,
            lineage,
            receipts: Replies::new(),
            preparing: None,
            page: None,
            has_erased: false,
            estimates: Mutex::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let next = |active: &mut Active| {
            let job = active.queue.pop_front();
            active.has_task = job.is_some();
            job
        };
        while let Some(job) = self.update(next) {
            match job {
                // Boxed, because each active key has this future, and an allocator is much slower above 1 KiB.
                Job::Call(call) => Box::pin(self.call(call)).await,
                Job::Alarm(alarm) => Box::pin(self.alarm(alarm)).await,
                Job::Page(open) => Box::pin(self.read_page(open)).await,
                Job::Row => Box::pin(self.deliver(false)).await,
            }
            if std::mem::take(&mut self.has_erased) {
                // No later turn may find an erased reply or message, or have its own erased.
                let erased = Box::pin(self.shard.owner.confirm(&self.lineage));
                let _ = self.await_while_shedding(pin!(erased), || None).await;
                self.receipts.clear();
            }
            // A key that always has calls must not keep the thread.
            tokio::task::consume_budget().await;
        }
    }

    async fn call(&mut self, mut call: Box<Call>) {
        let span = self.span(Some(&call.parent), "call");
        self.preparing = Some(call.timing);
        let prepared = self
            .await_while_shedding(pin!(self.prepare(&call)), || self.refusal(&call))
            .instrument(span.clone())
            .await;
        self.preparing = None;
        let (stored, receipts) =
            match prepared.flatten().and_then(|prepared| self.refusal(&call).map_or(Ok(prepared), Err)) {
                Ok(prepared) => prepared,
                Err(reason) => return call.inner.refuse(reason),
            };
        call.inner.admit();
        if let Some(receipts) = receipts {
            self.receipts = receipts;
        }
        // The proxy's own ids belong to one request.
        let variant = call.timing.variant.filter(|_| call.attempt == Attempt::Once);
        if let Some(Some(receipt)) = self.receipts.get(&call.id) {
            let reply = receipt::reply_for(receipt, variant);
            self.report(&span, "call", if reply.is_ok() { "repeated" } else { "failed" }, Duration::ZERO);
            return self.submit(Submission::default(), span, AfterCommit::Answer(call.inner, reply));
        }

        if call.is_watch {
            // It must never look like a change.
            self.update(|active| active.memo = None);
        }
        let began = Instant::now();
        let result = self.turn(stored, Trigger::Call(&call.inner, &call.id), &span).await;
        let (waited, took) = (began - call.timing.arrived, began.elapsed());
        self.estimate(call.timing.variant, |estimate| {
            estimate.add(call.timing.timeout, waited, took, took, began + took);
        });
        match result {
            Ok(outcome) if call.is_watch => {
                let then = match outcome.has_effect() {
                    true => AfterCommit::Answer(
                        call.inner,
                        Err(turn_error("the request of a watch must have no effect")),
                    ),
                    false => AfterCommit::Watch(call.inner, outcome.reply),
                };
                self.submit(Submission::default(), span, then);
            }
            Ok(outcome) => {
                // A repetition leaves a receipt even without an effect, or an attempt that arrives later could still have one.
                let has_receipt = outcome.has_effect() || call.attempt != Attempt::First;
                let reply = outcome.reply.clone();
                let mut submission = self.submission(outcome, &span);
                let is_kept = call.attempt == Attempt::Once
                    && submission.writes.mail.as_ref().is_none_or(|mail| mail.erasure.is_none());
                let keep = if is_kept { self.shard.kind.settings.keep_receipts } else { KEEP_RECEIPT };
                submission.writes.receipt = has_receipt.then(|| Receipt {
                    id: call.id.clone(),
                    reply: receipt::encode(&reply, variant),
                    keep,
                });
                submission.writes.held_bytes = reply.len();
                call.inner.begin();
                self.submit(submission, span, AfterCommit::Answer(call.inner, Ok(reply)));
            }
            // An error may reveal uncommitted state, so it waits like a reply.
            Err(reason @ Reason::Turn(_)) => {
                self.submit(Submission::default(), span, AfterCommit::Answer(call.inner, Err(reason)));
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
        self.shard.kind.storage.0.health.until_up().await;
        self.room(state.as_ref()).await;
        Ok((state, receipts))
    }

    /// Waits until both the committer and the runtime have room for a turn.
    async fn room(&self, state: Option<&State>) {
        let Shard { kind, owner, .. } = &*self.shard;
        loop {
            owner.room().await;
            kind.starts.lane(state).ready().await;
            if !owner.is_full() {
                return;
            }
        }
    }

    async fn alarm(&mut self, running: RunningAlarm) {
        let prepare = async {
            // An uncommitted turn may have moved or cancelled the alarm.
            let (state, is_settled) =
                self.update(|active| (active.state.clone(), active.uncommitted.is_empty()));
            if !is_settled {
                self.shard.owner.confirm(&self.lineage).await.ok()?;
            }
            let (state, mut found) = self.read(state, vec![Table::Alarm]).await.ok()?;
            self.room(state.as_ref()).await;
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
        kind.instruments.entity_attempt(kind.layout.name(), "alarm", failures);
        let again = self.alarm_in(retry_pause(failures), failures.saturating_add(1));
        match self.turn(stored, Trigger::Alarm, &span).await {
            Ok(mut outcome) => {
                outcome.alarm.get_or_insert(None);
                self.submit(self.submission(outcome, &span), span, AfterCommit::Release(running, again));
            }
            Err(Reason::Turn(error)) => {
                let lease = self.shard.owner.term.name();
                tracing::warn!(target: TARGET, %lease, error, failures = again.failures, "an alarm has failed, and will come again");
                let writes = Writes { alarm: Some(Some(again)), ..Writes::default() };
                self.submit(writes.into(), span, AfterCommit::Release(running, again));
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
        trigger: Trigger<'_>,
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
        let is_large = stored.as_ref().is_some_and(|stored| Memo::pays(&stored.json));
        let memo = if is_large { self.update(|active| active.memo.take()) } else { None };
        let (start, end) = (kind.starts.lane(stored.as_ref()), Some(kind.ends.lane(stored.as_ref())));
        let input =
            Input { owner: Some(owner), lineage: &self.lineage, stored, memo, end, trigger, on_unreadable };
        let turn = timeout(limit, async {
            let mut run = kind.runner.run(input);
            let mut outcome = match poll_fn(|cx| Poll::Ready(start.measure(|| run.as_mut().poll(cx)))).await {
                Poll::Ready(ran) => ran?,
                Poll::Pending => run.await?,
            };
            if outcome.mail.is_some() {
                Box::pin(self.admit(&mut outcome.mail, trigger)).await?;
            }
            Ok(outcome)
        });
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
        self.report(span, trigger.name(), outcome, began.elapsed());
        result
    }

    /// Checks that the rows of a turn can be stored, and are wanted.
    async fn admit(&self, mail: &mut Option<Box<Mail>>, trigger: Trigger<'_>) -> Result<(), Reason> {
        let storage = &self.shard.kind.storage;
        // Without the table, there is nothing to cancel.
        let only_cancels = mail.as_ref().is_some_and(|mail| mail.sent.is_empty() && mail.erasure.is_none());
        if only_cancels && !storage.has_messages().await {
            *mail = None;
        }
        let Some(mail) = mail else { return Ok(()) };
        storage.check_destinations(&mail.sent).await.map_err(turn_error)?;
        // Other turns are never refused, because two full mailboxes could then block each other.
        if matches!(trigger, Trigger::Call(..)) && storage.0.destinations.is_full(&mail.sent) {
            return Err(Reason::Overloaded);
        }
        Ok(())
    }

    /// Without the turn's receipt.
    fn submission(
        &self,
        Outcome { state, memo, alarm, mail, events, .. }: Outcome,
        span: &Span,
    ) -> Submission {
        let mail = mail.map(|mut mail| {
            if !mail.sent.is_empty() {
                mail.trace = trace_text(&self.shard.kind.instruments.context_of(span));
                mail.hops = mail.hops.max(1);
            }
            Arc::from(mail)
        });
        let alarm = alarm.map(|delay| delay.map(|delay| self.alarm_in(delay, 0)));
        Submission { writes: Writes { state, alarm, mail, ..Writes::default() }, memo, events }
    }

    /// Awaits `work` until `give_up` has a reason. Meanwhile, queued calls that can no longer be answered are refused.
    async fn await_while_shedding<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = T>>,
        give_up: impl FnMut() -> Option<Reason>,
    ) -> Result<T, Reason> {
        // Most work is done at once, and needs no timer.
        if let Poll::Ready(value) = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
            return Ok(value);
        }
        // A busy handler can use up the task's budget in each poll, and the timers would then never fire.
        match select(work, Box::pin(tokio::task::unconstrained(self.shed_until(give_up)))).await {
            Either::Left((value, _)) => Ok(value),
            Either::Right((reason, _)) => Err(reason),
        }
    }

    async fn shed_until(&self, mut give_up: impl FnMut() -> Option<Reason>) -> Reason {
        sleep(SHED_EVERY.0).await;
        let held_up = self.shard.kind.held_up.clone();
        loop {
            let (now, (wake, woken)) = (Instant::now(), oneshot::channel());
            let pause = SHED_SPACING * Arc::strong_count(&held_up) as u32;
            let mut next = now + pause.clamp(SHED_EVERY.0, SHED_EVERY.1);
            // The refusal of a call with a short timeout must not be late too.
            let mut wake_for =
                |timing| next = next.min(self.latest_start(timing, now).max(now + SHED_EVERY.0 / 10));
            self.preparing.into_iter().for_each(&mut wake_for);
            self.update(|active| {
                active.wake = (!self.shard.outlet.is_closed()).then_some(wake);
                for job in std::mem::take(&mut active.queue) {
                    match job {
                        Job::Call(call) if let Some(reason) = self.refusal(&call) => {
                            call.inner.refuse(reason);
                        }
                        Job::Call(call) => {
                            wake_for(call.timing);
                            active.queue.push_back(Job::Call(call));
                        }
                        other => active.queue.push_back(other),
                    }
                }
            });
            if let Some(reason) = give_up() {
                return reason;
            }
            if timeout_at(next, woken).await.is_ok() {
                sleep_until(next.min(now + SHED_EVERY.0)).await;
            }
        }
    }

    /// Why a call that has not begun is not to begin.
    fn refusal(&self, call: &Call) -> Option<Reason> {
        let failure =
            || self.shard.kind.storage.0.health.failure().or_else(|| lock(&self.lineage.read_error).clone());
        let cause = || failure().map_or(Reason::Overloaded, |why| Reason::Database(truncate_error(why)));
        let is_late = || (call.inner.is_cancelled() || self.is_late(call.timing)).then(cause);
        self.obstacle().or_else(is_late)
    }

    /// Why no turn of this key may begin.
    fn obstacle(&self) -> Option<Reason> {
        self.shard.refusal().or_else(|| self.lineage.rejection.get().map(turn_error))
    }

    fn is_late(&self, call: Timing) -> bool {
        let now = Instant::now();
        let is_late = now > self.latest_start(call, now);
        if is_late {
            self.estimate(call.variant, |estimate| estimate.on_late(call.timeout, now));
        }
        is_late
    }

    fn latest_start(&self, call: Timing, now: Instant) -> Instant {
        call.arrived + self.estimate(call.variant, |estimate| estimate.allowed_wait(call.timeout, now))
    }

    fn estimate<T>(&self, variant: Option<&'static str>, change: impl FnOnce(&mut Estimate) -> T) -> T {
        let estimates = &mut *lock(&self.estimates);
        let at = estimates.iter().position(|(known, _)| *known == variant).unwrap_or_else(|| {
            // Most tasks see one call.
            estimates.reserve_exact(1);
            estimates.push((variant, Estimate::default()));
            estimates.len() - 1
        });
        change(&mut estimates[at].1)
    }

    /// Makes the turn's state the key's, and passes the turn to the committer.
    fn submit(&mut self, Submission { mut writes, memo, events }: Submission, span: Span, then: AfterCommit) {
        if let Some(receipt) = &writes.receipt
            && let Some(known) = self.receipts.get_mut(&receipt.id)
        {
            *known = Some(receipt.reply.clone());
        }
        self.update(|active| {
            active.memo = memo.or_else(|| active.memo.take());
            active.state = writes.state.clone().or_else(|| active.state.take());
            active.has_changed |= writes.state.is_some();
            active
                .uncommitted
                .push_back(Uncommitted { receipt: writes.receipt.clone(), mail: writes.mail.clone() });
        });
        let mail = writes.mail.clone();
        if let Some(mail) = &mail {
            self.page.iter_mut().for_each(|page| page.forget(mail));
            self.has_erased = mail.erasure.is_some();
        }
        writes.held_bytes += events.iter().map(Bytes::len).sum::<usize>();
        if !events.is_empty() {
            self.shard.outlet.promise();
        }
        let (shard, lineage) = (self.shard.clone(), self.lineage.clone());
        self.shard.owner.submit(&self.lineage, writes, span, move |result| {
            // While the key is still active, so that no later turn can have set the alarm.
            let (key, is_rejected) = (&lineage.key, matches!(result, Err(StorageError::Invalid(_))));
            let is_cause = is_rejected && !lineage.is_blamed.swap(true, Relaxed);
            let then = then.put_off_if_rejected(&shard, &result, is_cause);
            let mail = mail.filter(|_| result.is_ok());
            mail.iter().for_each(|mail| shard.kind.tasks.cancel(key, mail));
            shard.update(key, |active| active.uncommitted.pop_front());
            mail.iter().for_each(|mail| wake_when_due(&shard, key, mail));
            match &result {
                Ok(()) if !events.is_empty() => shard.outlet.settle(key, &events),
                Err(StorageError::Invalid(_)) if !events.is_empty() => shard.outlet.settle(key, &[]),
                _ => {}
            }
            match (then, result) {
                (Some(AfterCommit::Answer(call, Ok(reply))), Ok(())) => call.answer(reply),
                (Some(AfterCommit::Answer(call, Err(reason))), Ok(())) => call.refuse(reason),
                (Some(AfterCommit::Watch(call, reply)), Ok(())) => {
                    call.answer(shard.outlet.with_position(&reply));
                }
                (
                    Some(AfterCommit::Answer(call, _) | AfterCommit::Watch(call, _)),
                    Err(StorageError::Invalid(why)),
                ) => {
                    call.refuse(turn_error(why));
                }
                (_, Ok(()) | Err(StorageError::Invalid(_))) => {}
                // A call is dropped, so its proxy repeats it.
                (_, Err(error)) => shard.end(error),
            }
        });
    }

    fn alarm_in(&self, delay: Duration, failures: i64) -> Alarm {
        Alarm { slot: slot_of(&self.lineage.key), delay, failures }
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
        for receipt in self.uncommitted.iter().filter_map(|turn| turn.receipt.as_ref()) {
            if let Some(reply) = replies.get_mut(&receipt.id) {
                *reply = Some(receipt.reply.clone());
            }
        }
        replies
    }
}

/// All that a turn leaves. The key knows none of it until it is submitted, so it can be dropped at any time.
#[derive(Default)]
struct Submission {
    writes: Writes,
    memo: Option<Box<Memo>>,
    events: Vec<Bytes>,
}

impl From<Writes> for Submission {
    fn from(writes: Writes) -> Self {
        Self { writes, ..Self::default() }
    }
}

/// What follows the commit of a turn.
enum AfterCommit {
    Answer(KeyedCall, Result<Bytes, Reason>),
    /// The reply is to say which events come after it.
    Watch(KeyedCall, Bytes),
    /// If its turn is the cause of a rejection, that counts as a failure.
    Delivered(Delivery),
    /// The alarm may be found again. If its turn is rejected, it is moved as after any failure.
    Release(RunningAlarm, Alarm),
}

impl AfterCommit {
    fn put_off_if_rejected(
        self,
        shard: &Shard,
        commit: &Result<(), StorageError>,
        is_cause: bool,
    ) -> Option<Self> {
        match (self, commit) {
            (Self::Release(running, again), Err(StorageError::Invalid(_))) => {
                let writes = Writes { alarm: Some(Some(again)), ..Writes::default() };
                shard
                    .owner
                    .submit(&Lineage::new(running.key.clone()), writes, Span::none(), |_| drop(running));
                None
            }
            (Self::Delivered(delivery), Err(StorageError::Invalid(why))) if is_cause => {
                let (writes, lineage) =
                    (delivery.failure(shard, why), Lineage::new(delivery.open.key.clone()));
                shard.owner.submit(&lineage, writes, Span::none(), |_| drop(delivery));
                None
            }
            (other, _) => Some(other),
        }
    }
}

/// Wakes the key for its tasks, and for timers that the search would find too late.
fn wake_when_due(shard: &Shard, key: &Arc<str>, mail: &Mail) {
    let (storage, mailboxes) = (&shard.kind.storage.0, &shard.kind.mailboxes);
    let named = mail.sent.iter().filter(|new| new.name.is_some());
    for delay in named
        .map(|new| new.due.delay(storage.database.clock().time()))
        .filter(|delay| *delay <= SEARCH_PAUSE.1)
    {
        let (mailboxes, key) = (mailboxes.clone(), key.clone());
        if delay.is_zero() {
            mailboxes.wake([key]);
            continue;
        }
        shard.owner.term.spawn(async move {
            // The database rounds its times.
            sleep(delay + Duration::from_millis(2)).await;
            mailboxes.wake([key]);
        });
    }
}

/// 1 s, 2 s, 4 s, and so on.
pub(super) fn retry_pause(failures: i64) -> Duration {
    Duration::from_secs(1 << failures.clamp(0, 16)).min(LONGEST_RETRY_PAUSE)
}
