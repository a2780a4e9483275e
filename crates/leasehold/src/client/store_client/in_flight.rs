//! The state of the store client, and its message handlers. Each request runs in its own task.
//!
//! An *attempt* is one try to acquire a lease, whose request may be repeated under the same id. If it is
//! granted, the store records a *claim*. To *undo* an attempt is to release any claim that it has left.

use super::{
    AcquireCall, AcquireMode, Acquired, ReleaseRequest, Shared, StoreClientArgs, StoreClientMsg, acquire,
    leftovers::Leftovers,
    release,
    renewals::{DueRenewal, Renewals, end_of_trust},
    settle::{self, MIN_TIMEOUT},
    undo::{self, AttemptState},
    urgent::{self, RenewalAnswer, Urgent, UrgentSender},
};
use crate::{
    client::{admission::MAX_LIMIT, calls::Calls, watcher::WatcherMsg},
    support::reply::Reply,
};
use leasehold_core::{
    Acquire, AttemptId, LeaseName, LeaseRecord, Moment, ReplicaId, StoreError, StoreErrorKind, Verb,
    driver::link::as_renewal, store::SharedRecord,
};
use ractor::ActorRef;
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{mpsc::UnboundedReceiver, oneshot, watch};
use tracing::Instrument;

/// The largest number of renewals in one request.
const MAX_BATCH: usize = 512;

/// The store client's requests in progress, and its schedule of renewals.
pub(crate) struct InFlight {
    me: ActorRef<StoreClientMsg>,
    shared: Arc<Shared>,
    watcher: ActorRef<WatcherMsg>,
    /// The tasks of the requests.
    calls: Calls,
    /// The unanswered acquire requests, whether sent or queued.
    acquiring: HashMap<AttemptId, PendingAcquire>,
    /// The acquire requests that wait because too many are in flight, each with the time at which it was
    /// queued. A request that is no longer in `acquiring` has been undone.
    unsent: VecDeque<(AcquireCall, Moment)>,
    /// How many requests of `acquiring` have been sent.
    sent_count: usize,
    renewals: Renewals,
    urgent_rx: UnboundedReceiver<Urgent>,
    urgent_tx: UrgentSender,
    /// The callers that wait for each record.
    inspecting: HashMap<LeaseName, Vec<Reply<Result<LeaseRecord, StoreError>>>>,
    /// The callers of `Close`. Each is told whether every acquire request has ended.
    close_replies: Vec<Reply<bool>>,
}

/// A request without an answer yet.
struct PendingAcquire {
    name: LeaseName,
    ttl: Duration,
    /// Whether an earlier request of the same attempt may have been granted.
    is_repeat: bool,
    is_sent: bool,
    recipient: AnswerRecipient,
}

/// Where the answer to an acquire request goes.
enum AnswerRecipient {
    Caller(Reply<Option<Acquired>>),
    /// The caller has left. Dropping the sender stops the task that looks in the store for a claim of this
    /// attempt.
    Undo {
        _answer_tx: oneshot::Sender<()>,
    },
}

impl InFlight {
    pub(super) fn new(
        me: ActorRef<StoreClientMsg>,
        args: StoreClientArgs,
        watcher: ActorRef<WatcherMsg>,
    ) -> Self {
        let (urgent_tx, urgent_rx) = urgent::channel(me.clone());
        let renewals = Renewals::new(urgent_tx.clone(), &args);
        let shared = Shared {
            short_timeout_store: args.store.with_min_limit(MIN_TIMEOUT),
            store: args.store,
            floors: args.floors,
            clock: args.clock,
            events: args.events,
            meters: args.meters,
            traces: args.traces,
            leftover_claims: Leftovers::new(),
            leftover_attempts: Leftovers::new(),
            worst_outcome: args.worst_outcome,
            is_closing: watch::Sender::new(false),
        };
        Self {
            me,
            shared: Arc::new(shared),
            watcher,
            calls: Calls::default(),
            acquiring: HashMap::new(),
            unsent: VecDeque::new(),
            sent_count: 0,
            renewals,
            urgent_rx,
            urgent_tx,
            inspecting: HashMap::new(),
            close_replies: Vec::new(),
        }
    }

    /// Sends an acquire request, or queues it if too many are in flight. Repetitions, the requests of
    /// elections, and requests that carry a release are never queued.
    pub(super) fn acquire(&mut self, call: AcquireCall, is_repeat: bool, done: Reply<Option<Acquired>>) {
        let request = &call.request;
        let recipient = AnswerRecipient::Caller(done);
        let pending = PendingAcquire {
            name: request.name.clone(),
            ttl: request.ttl,
            is_repeat,
            is_sent: false,
            recipient,
        };
        self.acquiring.insert(request.attempt, pending);

        let skips_queue =
            is_repeat || matches!(call.mode, AcquireMode::Candidate { .. } | AcquireMode::After(..));
        if skips_queue || self.sent_count < MAX_LIMIT {
            self.send_acquire(call);
        } else {
            self.unsent.push_back((call, self.shared.clock.now()));
        }
    }

    fn send_acquire(&mut self, call: AcquireCall) {
        let attempt = call.request.attempt;
        let Some(pending) = self.acquiring.get_mut(&attempt) else { return };
        pending.is_sent = true;
        self.sent_count += 1;
        let shared = self.shared.clone();
        let me = self.me.clone();
        let done = move |acquired| drop(me.cast(StoreClientMsg::AcquireDone { attempt, acquired }));
        self.spawn(acquire::run(shared, call, done));
    }

    /// Sends the next queued acquire request. Time in the queue counts towards a request's timeout, and a
    /// request with less than a quarter of it left is refused.
    fn send_next_unsent(&mut self) {
        while let Some((mut call, queued_at)) = self.unsent.pop_front() {
            let attempt = call.request.attempt;
            let waited = self.shared.clock.now().since(queued_at);
            let within = call.within.min(self.shared.store.limit(Verb::Acquire));
            let has_enough_time = waited < within - within / 4;
            if has_enough_time && self.acquiring.contains_key(&attempt) {
                call.within = within - waited;
                return self.send_acquire(call);
            }
            // The request has timed out or was undone. Only in the first case does a caller still wait.
            if let Some(PendingAcquire { name, recipient: AnswerRecipient::Caller(done), .. }) =
                self.acquiring.remove(&attempt)
            {
                let error = StoreError::new(
                    StoreErrorKind::TimedOut(waited),
                    Verb::Acquire,
                    self.shared.store.address(),
                );
                let answer = Acquire::Refused(error.on(&name).with_unknown(false));
                done.send(Some(Acquired { sent: queued_at, answer, trace: call.request.trace }));
            }
        }
    }

    /// Passes the answer of an acquire to its caller, or cleans up if the attempt was undone meanwhile.
    ///
    /// Also sends the next queued request, and tells admission control whether the caller was still waiting.
    pub(super) fn on_acquire_done(&mut self, attempt: AttemptId, acquired: Option<Acquired>) {
        self.sent_count -= 1;
        // Each answer admits one queued request, so that requests which skip the queue cannot starve it.
        self.send_next_unsent();
        let Some(PendingAcquire { name, ttl, is_repeat, recipient, .. }) = self.acquiring.remove(&attempt)
        else {
            return;
        };
        self.shared.store.admission().on_acquire_done(matches!(recipient, AnswerRecipient::Undo { .. }));
        if let AnswerRecipient::Caller(done) = recipient {
            return done.send(acquired);
        }

        // The attempt was undone while in flight. Clean up if it may have left a claim in the store.
        let state = match acquired.map(|acquired| acquired.answer) {
            Some(Acquire::Granted(granted)) => AttemptState::Granted(granted.claim),
            Some(Acquire::Unknown(_)) => AttemptState::Unknown,
            // This request won nothing, but an earlier one of the same attempt may have been granted.
            _ if is_repeat => AttemptState::Unknown,
            Some(Acquire::Held(_) | Acquire::Refused(_)) | None => return,
        };
        self.start_undo(name, attempt, ttl, state);
    }

    /// Undoes an attempt: drops its request if that is unsent, and otherwise releases any claim in the
    /// background.
    pub(super) fn undo(&mut self, name: LeaseName, attempt: AttemptId, ttl: Duration) {
        let state = match self.acquiring.get_mut(&attempt) {
            Some(pending) if pending.is_sent => {
                let (answer_tx, answer_rx) = oneshot::channel();
                pending.recipient = AnswerRecipient::Undo { _answer_tx: answer_tx };
                AttemptState::Unanswered(answer_rx)
            }
            Some(_) => {
                // The request was never sent, so it has left nothing in the store.
                self.acquiring.remove(&attempt);
                return;
            }
            // The request has already ended, so only the store can tell whether it has left a claim.
            None => AttemptState::Unknown,
        };
        self.start_undo(name, attempt, ttl, state);
    }

    fn start_undo(&mut self, name: LeaseName, attempt: AttemptId, ttl: Duration, state: AttemptState) {
        let shared = self.shared.clone();
        self.spawn(async move { undo::run(&shared, &name, attempt, ttl, state).await });
    }

    /// Handles the renewal timer and the answers to renewals, which take priority over the mailbox. Sends the
    /// renewals that become due as a result.
    pub(super) fn handle_urgent(&mut self) {
        while let Ok(msg) = self.urgent_rx.try_recv() {
            match msg {
                Urgent::RenewalsDue => self.renewals.wake(),
                Urgent::RenewalsAnswered(answers) => self.renewals.on_answers(answers),
            }
            self.send_renewals();
        }
    }

    /// Applies `update` to the renewals, and schedules the sending of those that have become due.
    pub(super) fn update_renewals(&mut self, update: impl FnOnce(&mut Renewals)) {
        let was_due = self.renewals.is_due();
        update(&mut self.renewals);
        if self.renewals.is_due() && !was_due {
            // Messages that are already in the mailbox are handled first, so that renewals that are due
            // together share one request.
            let _ = self.me.cast(StoreClientMsg::SendRenewals);
        }
    }

    /// Sends the due renewals, in batches of at most [`MAX_BATCH`].
    pub(super) fn send_renewals(&mut self) {
        let mut due = self.renewals.take_due().into_iter();
        while due.len() > 0 {
            self.send_batch(due.by_ref().take(MAX_BATCH).collect());
        }
    }

    fn send_batch(&mut self, batch: Vec<DueRenewal>) {
        let store = self.shared.store.clone();
        let urgent_tx = self.urgent_tx.clone();
        let span = self.shared.traces.renew_batch(batch.len());
        let give_up = end_of_trust(&batch, self.shared.is_closing.subscribe());
        self.spawn(
            async move {
                // Limit the request to the longest ttl, because a later answer could extend no lease. Each
                // lease also times out its own renewal separately.
                let within = batch.iter().map(|due| due.renewal.ttl).max().unwrap_or_default();
                let (ids_and_times, renewals): (Vec<_>, Vec<_>) =
                    batch.into_iter().map(|due| ((due.id, due.sent), due.renewal)).unzip();
                let answers = as_renewal(store.renew_until(&renewals, within, give_up)).await;
                let results = ids_and_times
                    .into_iter()
                    .zip(answers)
                    .map(|((id, sent), answer)| RenewalAnswer { id, sent, answer });
                urgent_tx.send(Urgent::RenewalsAnswered(results.collect()));
            }
            .instrument(span),
        );
    }

    pub(super) fn release(&mut self, request: ReleaseRequest) {
        self.spawn(release::run(self.shared.clone(), request));
    }

    /// Raises the store's fencing counter to the highest known token, after a resource has refused the token
    /// of a term of `lease`.
    pub(super) fn on_outranked(&mut self, lease: LeaseName, replica: ReplicaId) {
        let Some(floor) = self.shared.floors.get(&lease) else { return };
        let store = self.shared.short_timeout_store.clone();
        self.spawn(async move { settle::raise_counter(&store, lease, replica, floor).await });
    }

    /// Reads a lease. If such a read is already in flight, shares its answer and its timeout instead.
    pub(super) fn inspect(
        &mut self,
        name: LeaseName,
        within: Duration,
        done: Reply<Result<LeaseRecord, StoreError>>,
    ) {
        let callers = self.inspecting.entry(name.clone()).or_default();
        callers.push(done);
        if callers.len() > 1 {
            // Candidates of one lease often ask at the same moment, when the claim may have expired. One
            // request serves them all. The watch reports later changes.
            return;
        }
        let store = self.shared.store.with_min_limit(within);
        let me = self.me.clone();
        self.spawn(async move {
            let answer = store.inspect(&name).await;
            let _ = me.cast(StoreClientMsg::Inspected { name, answer });
        });
    }

    /// Reads a lease with its sharers, without reusing a read in flight.
    pub(super) fn inspect_anew(&mut self, name: LeaseName, done: Reply<Result<SharedRecord, StoreError>>) {
        let store = self.shared.short_timeout_store.clone();
        self.spawn(async move { done.send(store.inspect_shared(&name).await) });
    }

    pub(super) fn on_inspected(&mut self, name: &LeaseName, answer: &Result<LeaseRecord, StoreError>) {
        let callers = self.inspecting.remove(name).unwrap_or_default();
        for done in callers {
            done.send(answer.clone());
        }
        if let Ok(record) = answer {
            // Other candidates in this process then need not ask.
            let _ = self.watcher.cast(WatcherMsg::Inspected(record.clone()));
        }
    }

    fn spawn(&mut self, call: impl Future<Output = ()> + Send + 'static) {
        // Tasks are not limited here. Their requests have timeouts, and `acquire` limits new attempts.
        self.calls.start(call);
    }

    pub(super) fn on_drained(&mut self) {
        self.calls.on_drained();
        self.reply_if_closed();
    }

    /// Sends the due renewals, and answers `Close` if all tasks have ended. Otherwise `Drained` arrives
    /// later, and repeats this check.
    fn reply_if_closed(&mut self) {
        self.send_renewals();
        let me = self.me.clone();
        let is_drained = self.calls.drain(move || drop(me.cast(StoreClientMsg::Drained)));
        if is_drained {
            // An acquire is left only if its task has panicked.
            let is_settled = self.acquiring.is_empty();
            for done in self.close_replies.drain(..) {
                done.send(is_settled);
            }
        }
    }

    pub(super) fn close(&mut self, done: Reply<bool>) {
        self.close_replies.push(done);
        self.shared.is_closing.send_replace(true);
        self.reply_if_closed();
    }

    /// Aborts all tasks, and stops the renewal timer.
    pub(super) fn abort(&mut self) {
        self.calls.abort();
        self.renewals.alarm.clear();
    }
}
