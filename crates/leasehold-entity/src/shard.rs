//! One term of one shard, and the turns of its keys.
//!
//! ```text
//! call or alarm ──► the key's queue ──► read, if needed ──► turn ──► committer ──► reply and events
//! ```
//!
//! A key with queued work has a task, which runs its turns in order. The next turn does not wait for the commit of the one before.
//! A key is *active* until its last turn is committed. Then only its state is kept, in the cache.

use crate::{
    StorageError, TARGET,
    alarms::RunningAlarm,
    committer::{Lineage, Owner, Writes},
    database::{Alarm, Found, Read, Receipt, State, Table},
    host::{KEEP_RECEIPT, Kind},
    lock,
    proxy::{Attempt, Header},
    turn::{Input, Outcome, failed},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hashlink::LinkedHashMap;
use leasehold::{
    BoxError, Term,
    extension::{self, Handler},
    ractor::ActorRef,
};
use leasehold_service::{
    Reason,
    extension::{KeyedCall, Outlet, decode},
};
use std::{
    any::Any,
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tracing::{Instrument, Span, field::Empty};

/// The calls that may wait for one key: half of what a shard admits by default.
const MAX_WAITING: usize = 512;
/// How often a key that is held up refuses the calls that it can no longer answer in time.
const SHED_EVERY: Duration = Duration::from_millis(50);
/// How long a turn may hold up the handoff of its shard. It is then dropped, and runs again at the successor.
const FINISH_WITHIN: Duration = Duration::from_secs(1);
/// A term that cannot claim its rows makes way for another replica.
const CLAIM_WITHIN: Duration = Duration::from_secs(10);
const LONGEST_ALARM_PAUSE: Duration = Duration::from_mins(5);

pub(crate) struct Shard {
    kind: Arc<Kind>,
    index: u32,
    /// Tells this term's entries in the cache from those of others.
    number: u64,
    owner: Arc<Owner>,
    outlet: Outlet,
    actor: OnceLock<ActorRef<extension::Input>>,
    keys: Mutex<Keys>,
    is_idle: Notify,
}

#[derive(Default)]
struct Keys {
    active: HashMap<Arc<str>, Active>,
    /// The ids of repeated calls, and their arrival. A first attempt that comes after its repetition must find the receipt too.
    /// It can only come to this term: an earlier one could not commit it.
    repeated: LinkedHashMap<Arc<str>, Instant>,
}

struct Active {
    lineage: Arc<Lineage>,
    /// With the changes of all its turns so far. `None` until it is read; `Some(None)` without a row.
    state: Option<Option<State>>,
    queue: VecDeque<Job>,
    has_task: bool,
    /// Its uncommitted turns, with their receipts.
    uncommitted: VecDeque<Option<Receipt>>,
}

enum Job {
    Call(Call),
    Alarm(RunningAlarm),
}

struct Call {
    inner: KeyedCall,
    id: Arc<str>,
    attempt: Attempt,
    /// The rest of the caller's time is for the turn and its commit, or for a refusal.
    latest_start: Instant,
    parent: Span,
}

impl Call {
    fn is_late(&self, expected: Duration) -> bool {
        let now = Instant::now();
        self.inner.is_cancelled() || now > self.latest_start || now + expected * 3 / 2 > self.inner.deadline()
    }
}

impl Shard {
    pub(crate) fn new(kind: Arc<Kind>, index: u32, term: Term, outlet: Outlet) -> Arc<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let served = Some((outlet.clone(), kind.instruments.clone()));
        let owner = Owner::new(&kind.storage, kind.name.clone(), term, served);
        let (number, actor, keys) = (NEXT.fetch_add(1, Relaxed), OnceLock::new(), Mutex::default());
        Arc::new(Self { kind, index, number, owner, outlet, actor, keys, is_idle: Notify::new() })
    }

    /// Why no turn may begin.
    pub(crate) fn refusal(&self) -> Option<Reason> {
        match self.owner.check() {
            Err(error) if self.owner.is_retired() => Some(Reason::Layout(error.to_string())),
            Ok(()) if !self.outlet.is_closed() => None,
            _ => Some(Reason::NotReady),
        }
    }

    pub(crate) fn queue_alarm(self: &Arc<Self>, alarm: RunningAlarm) {
        self.queue(alarm.key.clone(), Job::Alarm(alarm));
    }

    fn queue(self: &Arc<Self>, key: Arc<str>, mut job: Job) {
        let mut keys = lock(&self.keys);
        if let Job::Call(call) = &mut job {
            keys.note_repetition(call);
        }
        let active = keys.active.entry(key).or_insert_with_key(|key| Active {
            lineage: Lineage::new(key.clone()),
            state: lock(&self.kind.cache).take(&(self.number, key.clone())),
            queue: VecDeque::with_capacity(1),
            has_task: false,
            uncommitted: VecDeque::new(),
        });
        match job {
            Job::Call(call) if active.queue.len() >= MAX_WAITING => {
                return call.inner.refuse(Reason::Overloaded);
            }
            job => active.queue.push_back(job),
        }
        if !std::mem::replace(&mut active.has_task, true) {
            let lineage = active.lineage.clone();
            drop(keys);
            let task =
                KeyTask { shard: self.clone(), lineage, receipts: HashMap::new(), took: [Duration::ZERO; 2] };
            self.owner.term.spawn(task.run());
        }
    }

    /// Changes an active key, and moves it to the cache if that leaves it idle.
    fn update<T>(&self, key: &Arc<str>, change: impl FnOnce(&mut Active) -> T) -> T {
        let mut keys = lock(&self.keys);
        let active = keys.active.get_mut(key).expect("a key is active while it has a task or a turn");
        let result = change(active);
        if !active.has_task
            && active.uncommitted.is_empty()
            && let Some(idle) = keys.active.remove(key)
        {
            // After a rejection, the state has changes that the row lacks.
            if let Some(state) = idle.state.filter(|_| idle.lineage.rejection.get().is_none()) {
                lock(&self.kind.cache).put((self.number, key.clone()), state);
            }
            if keys.active.is_empty() && self.outlet.is_closed() {
                self.is_idle.notify_one();
            }
        }
        result
    }

    /// The owner can commit no more. A replaced group stays, so that its callers are told why they fail.
    fn end(&self, error: StorageError) {
        if self.owner.is_retired() {
            let log = || tracing::error!(target: TARGET, %error, "this replica refuses all calls to these entities");
            self.kind.retirement.call_once(log);
        } else if let Some(actor) = self.actor.get() {
            let _ = actor.cast(extension::Input::Fail(error.into()));
        }
    }
}

impl Keys {
    fn note_repetition(&mut self, call: &mut Call) {
        match call.attempt {
            Attempt::First if self.repeated.contains_key(&call.id) => call.attempt = Attempt::Repeated,
            Attempt::Repeated => drop(self.repeated.insert(call.id.clone(), Instant::now())),
            Attempt::First | Attempt::Once => {}
        }
        while self.repeated.front().is_some_and(|(_, arrived)| arrived.elapsed() > KEEP_RECEIPT) {
            self.repeated.pop_front();
        }
    }
}

impl Handler for Shard {
    fn start(self: Arc<Self>, actor: ActorRef<extension::Input>) -> BoxFuture<'static, Result<(), BoxError>> {
        Box::pin(async move {
            let late = |_| format!("the database did not confirm the claim within {CLAIM_WITHIN:?}");
            match timeout(CLAIM_WITHIN, self.owner.claim()).await.map_err(late)? {
                Err(error) if self.owner.is_retired() => self.end(error),
                claimed => claimed?,
            }
            self.actor.get_or_init(|| actor);
            lock(&self.kind.shards).insert(self.index, Arc::downgrade(&self));
            Ok(())
        })
    }

    fn handle(self: Arc<Self>, request: Box<dyn Any + Send>) {
        let Ok(inner) = request.downcast::<KeyedCall>().map(|call| *call) else { return };
        match decode(inner.header()).and_then(Header::checked) {
            // Two owners of one key would overwrite each other.
            Ok(Header { key, .. }) if self.kind.layout.shard_of(&*key) != self.index => {
                inner.refuse(Reason::Layout("the key belongs to another shard".into()));
            }
            Ok(Header { key, id, attempt }) => {
                let now = Instant::now();
                let latest_start = now + inner.deadline().saturating_duration_since(now) * 3 / 4;
                self.queue(
                    key,
                    Job::Call(Call { inner, id, attempt, latest_start, parent: Span::current() }),
                );
            }
            Err(reason) => inner.refuse(reason),
        }
    }

    /// The calls are answered by now, but alarms may still be running.
    fn stop(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !lock(&self.keys).active.is_empty() {
                self.is_idle.notified().await;
            }
        })
    }
}

/// Runs the turns of one key, until its queue is empty.
struct KeyTask {
    shard: Arc<Shard>,
    lineage: Arc<Lineage>,
    /// What is known of the ids of queued calls: the reply, or that there has been none.
    receipts: HashMap<Arc<str>, Option<Bytes>>,
    /// The times of the last two turns. The shorter is expected of the next, so that one stall refuses nothing.
    took: [Duration; 2],
}

impl KeyTask {
    async fn run(mut self) {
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
        let prepared =
            self.attend(self.prepare(&call), || self.refusal(&call)).instrument(span.clone()).await;
        let (stored, receipts) =
            match prepared.and_then(|prepared| self.refusal(&call).map_or(Ok(prepared), Err)) {
                Ok(prepared) => prepared,
                Err(reason) => return call.inner.refuse(reason),
            };
        if let Some(receipts) = receipts {
            self.receipts = receipts;
        }
        if let Some(Some(reply)) = self.receipts.get(&call.id) {
            self.report(&span, "call", "repeated", Duration::ZERO);
            return self.submit(
                Writes::default(),
                Vec::new(),
                span,
                Then::Answer(call.inner, Ok(reply.clone())),
            );
        }

        match self.turn(stored, Some(&call.inner), &span).await {
            Ok(outcome) => {
                // A repetition leaves a receipt even without an effect, or an attempt that arrives later could still have one.
                let has_receipt = outcome.has_effect() || call.attempt != Attempt::First;
                let Outcome { state, alarm, events, reply } = outcome;
                if let Some(known) = self.receipts.get_mut(&call.id).filter(|_| has_receipt) {
                    *known = Some(reply.clone());
                }
                let keep = match call.attempt {
                    Attempt::Once => self.shard.kind.settings.keep_receipts,
                    Attempt::First | Attempt::Repeated => KEEP_RECEIPT,
                };
                let receipt = has_receipt.then(|| Receipt { id: call.id, reply: reply.clone(), keep });
                let alarm = alarm.map(|delay| delay.map(|delay| self.alarm_in(delay, 0)));
                let writes = Writes { state, alarm, receipt, held_bytes: reply.len() };
                call.inner.begin();
                self.submit(writes, events, span, Then::Answer(call.inner, Ok(reply)));
            }
            // An error can tell of the state, so it waits like a reply.
            Err(reason @ Reason::Turn(_)) => {
                self.submit(Writes::default(), Vec::new(), span, Then::Answer(call.inner, Err(reason)));
            }
            Err(reason) => call.inner.refuse(reason),
        }
    }

    /// Waits for room, and reads what the call needs. If that is its receipt, those of all queued calls are read with it.
    async fn prepare(&self, call: &Call) -> (Option<State>, Option<HashMap<Arc<str>, Option<Bytes>>>) {
        let needs_receipt = call.attempt != Attempt::First && !self.receipts.contains_key(&call.id);
        let (state, mut receipts) = self.update(|active| {
            (active.state.clone(), needs_receipt.then(|| active.uncommitted_replies(&call.id)))
        });
        // A receipt that was not among the uncommitted turns is in the table by now, or does not exist.
        let mut unknown: Vec<_> =
            receipts.iter_mut().flatten().filter(|(_, reply)| reply.is_none()).collect();
        let tables = unknown.iter().map(|(id, _)| Table::Receipt((*id).clone())).collect();
        let (state, found) = self.read(state, tables).await;
        for ((_, reply), found) in unknown.iter_mut().zip(found) {
            if let Some(Found::Reply(json)) = found {
                **reply = Some(json);
            }
        }
        self.shard.kind.storage.0.committer.room().await;
        (state, receipts)
    }

    async fn alarm(&mut self, running: RunningAlarm) {
        let prepare = async {
            // An uncommitted turn may have moved or cancelled the alarm.
            let (state, is_settled) =
                self.update(|active| (active.state.clone(), active.uncommitted.is_empty()));
            if !is_settled {
                self.shard.owner.confirm(&self.lineage).await.ok()?;
            }
            let (state, mut found) = self.read(state, vec![Table::Alarm]).await;
            self.shard.kind.storage.0.committer.room().await;
            Some((state, found.pop()??))
        };
        let prepared = self.attend(prepare, || self.shard.refusal()).await.ok().flatten();
        let Some((stored, Found::Alarm { late, failures })) =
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
                    Then::Release(running, again),
                );
            }
            Err(Reason::Turn(error)) => {
                let lease = self.shard.owner.term.name();
                tracing::warn!(target: TARGET, %lease, error, failures = again.failures, "an alarm has failed, and will come again");
                let writes = Writes { alarm: Some(Some(again)), ..Writes::default() };
                self.submit(writes, Vec::new(), span, Then::Release(running, again));
            }
            Err(_) => {}
        }
    }

    /// Reads `tables`, and the state unless it is known.
    async fn read(
        &self,
        known: Option<Option<State>>,
        mut tables: Vec<Table>,
    ) -> (Option<State>, Vec<Option<Found>>) {
        let kind = &self.shard.kind;
        tables.extend(known.is_none().then_some(Table::State));
        let read = |of| Read { kind: kind.name.clone(), key: self.lineage.key.clone(), of };
        let mut found = match tables.is_empty() {
            true => Vec::new(),
            false => kind.storage.read(tables.into_iter().map(read).collect()).await,
        };
        let state = known.unwrap_or_else(|| {
            let state = if let Some(Some(Found::State(state))) = found.pop() { Some(state) } else { None };
            kind.loads.fetch_add(1, Relaxed);
            self.update(|active| active.state = Some(state.clone()));
            state
        });
        (state, found)
    }

    async fn turn(
        &mut self,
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
        let turn = timeout(limit, kind.runner.run(Input { owner, lineage: &self.lineage, stored, call }));
        let result = self.attend(turn, is_cut).instrument(span.clone()).await?;
        let result = result.unwrap_or_else(|_| Err(failed(format_args!("it took longer than {limit:?}"))));

        let outcome = match &result {
            Ok(outcome) if outcome.has_effect() => "changed",
            Ok(_) => "read",
            Err(reason) => {
                span.record("otel.status_code", "ERROR");
                span.record("otel.status_description", tracing::field::display(reason));
                "failed"
            }
        };
        self.took = [self.took[1], began.elapsed()];
        self.report(span, if call.is_some() { "call" } else { "alarm" }, outcome, self.took[1]);
        result
    }

    /// Awaits `work` until `give_up` has a reason. Meanwhile, queued calls that can no longer be answered are refused.
    async fn attend<T>(
        &self,
        work: impl Future<Output = T>,
        mut give_up: impl FnMut() -> Option<Reason>,
    ) -> Result<T, Reason> {
        let watch = async {
            loop {
                sleep(SHED_EVERY).await;
                self.update(|active| {
                    for job in std::mem::take(&mut active.queue) {
                        match job {
                            Job::Call(call) if let Some(reason) = self.refusal(&call) => {
                                call.inner.refuse(reason)
                            }
                            job => active.queue.push_back(job),
                        }
                    }
                });
                if let Some(reason) = give_up() {
                    return reason;
                }
            }
        };
        tokio::select! {
            biased;
            value = work => Ok(value),
            reason = watch => Err(reason),
        }
    }

    /// Why a call that has not begun is not to begin.
    fn refusal(&self, call: &Call) -> Option<Reason> {
        let is_late = || call.is_late(self.took[0].min(self.took[1])).then_some(Reason::Overloaded);
        self.shard.refusal().or_else(|| self.lineage.rejection.get().map(failed)).or_else(is_late)
    }

    /// Makes the turn's state the key's, and passes the turn to the committer.
    fn submit(&self, mut writes: Writes, events: Vec<Bytes>, span: Span, then: Then) {
        self.update(|active| {
            active.state = writes.state.clone().or_else(|| active.state.take());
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
                (Some(Then::Answer(call, Ok(reply))), Ok(())) => call.answer(reply),
                (Some(Then::Answer(call, Err(reason))), Ok(())) => call.refuse(reason),
                (Some(Then::Answer(call, _)), Err(StorageError::Invalid(why))) => call.refuse(failed(why)),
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
    fn uncommitted_replies(&self, id: &Arc<str>) -> HashMap<Arc<str>, Option<Bytes>> {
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
enum Then {
    Answer(KeyedCall, Result<Bytes, Reason>),
    /// The alarm may be found again. If its turn is rejected, it is moved as after any failure.
    Release(RunningAlarm, Alarm),
}

impl Then {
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
