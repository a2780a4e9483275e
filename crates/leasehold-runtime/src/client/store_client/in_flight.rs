//! The state of the store client, and its message handlers. The acquire requests and releases that are
//! ready together share a task, and each other request has its own.
//!
//! An *attempt* is one try to acquire a lease, whose request may be repeated under the same id. If it is
//! granted, the store records a *claim*. To *undo* an attempt is to release any claim that it has left.

use super::{
    AcquireCall, AcquireMode, Acquired, READ_WITHIN, Shared, StoreClientArgs, StoreClientMsg, StoreClientRef,
    acquire,
    cleanup::{Cleanup, Leftover},
    lasting_names::LastingNames,
    mailbox::{RenewalAnswer, Urgent},
    release,
    renewals::{DueRenewal, Renewals, end_of_trust},
    settle::{self, MIN_TIMEOUT},
};
use crate::{
    client::{
        admission::{Class, Lane, UnsentRequest},
        calls::Calls,
        watcher::WatcherMsg,
    },
    observe::measurement::Measurement,
    support::reply::Reply,
};
use leasehold_core::{
    Acquire, AttemptId, LeaseName, LeaseRecord, ReplicaId, StoreError, StoreErrorKind, Verb,
    internal::link::as_renewal, store::SharedRecord,
};
use ractor::ActorRef;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::{oneshot, watch};
use tracing::Instrument;

/// The largest number of renewals in one request.
const MAX_BATCH: usize = 512;
/// How long an undone request is given beyond twice the usual latency. Without an answer by then, the lease
/// is read to learn whether the attempt was granted.
const ANSWER_MARGIN: Duration = Duration::from_millis(250);

/// The store client's requests in progress, and its schedule of renewals.
pub(crate) struct InFlight {
    me: StoreClientRef,
    shared: Arc<Shared>,
    watcher: ActorRef<WatcherMsg>,
    /// The tasks of the requests.
    calls: Calls,
    /// The tasks of the reads for waiters. Closing ends them, because their callers have left, and they may
    /// have long to wait for their permits.
    reads: Calls,
    /// The unanswered acquire requests, whether sent or queued.
    acquiring: HashMap<AttemptId, PendingAcquire>,
    cleanup: Cleanup,
    /// The limit of admission that the meters know, or `None` if there are no meters.
    reported_limit: Option<i64>,
    renewals: Renewals,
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
    /// Set if the request has had to wait for its permit. Dropping it ends that wait.
    cancel_tx: Option<oneshot::Sender<()>>,
    recipient: AnswerRecipient,
}

/// Where the answer to an acquire request goes.
enum AnswerRecipient {
    Caller(Reply<Option<Acquired>>),
    /// The caller has left.
    Undo {
        /// Its lane, and how long it had waited.
        caller: (Lane, Duration),
        /// The search for the attempt's claim, which begins if the answer is late.
        search: u64,
    },
}

impl InFlight {
    pub(super) fn new(me: StoreClientRef, args: StoreClientArgs, watcher: ActorRef<WatcherMsg>) -> Self {
        let renewals = Renewals::new(me.clone(), &args);
        let short_timeout_store = args.store.with_min_limit(MIN_TIMEOUT);
        let shared = Shared {
            client: me.clone(),
            retry_store: short_timeout_store.with_class(Class::Retry),
            short_timeout_store,
            store: args.store,
            floors: args.floors,
            clock: args.clock,
            events: args.events,
            meters: args.meters,
            traces: args.traces,
            worst_outcome: args.worst_outcome,
            lasting_names: LastingNames::default(),
            is_closing: watch::Sender::new(false),
        };
        let shared = Arc::new(shared);
        Self {
            me,
            cleanup: Cleanup::new(shared.clone()),
            shared,
            watcher,
            calls: Calls::default(),
            reads: Calls::default(),
            acquiring: HashMap::new(),
            reported_limit: args.is_metered.then_some(0),
            renewals,
            inspecting: HashMap::new(),
            close_replies: Vec::new(),
        }
    }

    /// Handles a message. The requests that it leads to may wait for [`Self::start_requests`].
    pub(super) fn on(&mut self, msg: StoreClientMsg) {
        match msg {
            StoreClientMsg::Acquire { call, unsent, is_repeat, has_failed, done } => {
                self.acquire(call, unsent, is_repeat, has_failed, done);
            }
            StoreClientMsg::AcquireDone { attempt, acquired } => self.on_acquire_done(attempt, acquired),
            StoreClientMsg::Undo { name, attempt, ttl, caller } => self.undo(name, attempt, ttl, caller),
            StoreClientMsg::CleanUp(leftover) => self.update_cleanup(|cleanup| cleanup.add(*leftover)),
            StoreClientMsg::CleanupTried { number, outcome } => {
                self.update_cleanup(|cleanup| cleanup.on_tried(number, outcome));
            }
            StoreClientMsg::CleanupDue => self.update_cleanup(Cleanup::on_timer),
            StoreClientMsg::CleanupResumed => self.update_cleanup(Cleanup::on_pause_end),
            StoreClientMsg::StartRenewing { job, actions } => {
                self.update_renewals(|renewals| renewals.add(job, actions));
            }
            StoreClientMsg::Forget(id) => self.update_renewals(|renewals| renewals.forget(id)),
            StoreClientMsg::Recheck(id) => self.update_renewals(|renewals| renewals.recheck(id)),
            // The actor empties its mailbox after each message of ractor.
            StoreClientMsg::Wake => {}
            StoreClientMsg::SendRenewals => self.send_renewals(),
            StoreClientMsg::Release(request) => {
                self.calls.start_with_others(release::run(self.shared.clone(), request));
            }
            StoreClientMsg::Outranked { lease, replica } => self.on_outranked(lease, replica),
            StoreClientMsg::Inspect { name, within, done } => {
                self.inspect(name, within, Class::Ongoing, done);
            }
            StoreClientMsg::InspectForQueue { name, done } => {
                self.inspect(name, READ_WITHIN, Class::Hold, done);
            }
            StoreClientMsg::InspectAnew { name, done } => self.inspect_anew(name, done),
            StoreClientMsg::Inspected { name, answer } => self.on_inspected(&name, &answer),
            StoreClientMsg::Drained => self.on_drained(),
            StoreClientMsg::Close { done } => self.close(done),
        }
    }

    /// Starts the requests that have waited for others with which to share their task.
    pub(super) fn start_requests(&mut self) {
        self.calls.flush();
    }

    /// Sends an acquire request, as soon as it has its permit.
    fn acquire(
        &mut self,
        mut call: AcquireCall,
        mut unsent: Option<UnsentRequest>,
        is_repeat: bool,
        has_failed: bool,
        done: Reply<Option<Acquired>>,
    ) {
        let class = match call.mode {
            AcquireMode::After(..) => Class::Urgent,
            AcquireMode::Candidate { .. } => Class::Ongoing,
            _ if is_repeat || has_failed => Class::Retry,
            _ => Class::Hold,
        };
        let attempt = call.request.attempt;
        let mut pending = PendingAcquire {
            name: call.request.name.clone(),
            ttl: call.request.ttl,
            is_repeat,
            cancel_tx: None,
            recipient: AnswerRecipient::Caller(done),
        };
        let shared = self.shared.clone();

        // A retry needs a turn, and must not stand in its own way.
        if class == Class::Retry {
            unsent = None;
        }
        if let Some(permit) = shared.store.admission().try_permit(class) {
            drop(unsent);
            self.calls.start_with_others(acquire::run(shared, call, permit));
        } else {
            let (cancel_tx, cancel_rx) = oneshot::channel();
            pending.cancel_tx = Some(cancel_tx);
            self.spawn(async move {
                // From here on, the request waits ahead of new holds.
                drop(unsent);
                let store = &shared.store;
                let queued_at = shared.clock.now();
                let within = call.within.min(store.limit(Verb::Acquire));
                let permit = tokio::select! {
                    biased;
                    _ = cancel_rx => Err(StoreError::new(StoreErrorKind::Closed, Verb::Acquire, store.address())),
                    permit = store.permit(class, Verb::Acquire, within) => permit,
                };
                match permit {
                    Ok((permit, time_left)) => {
                        call.within = time_left;
                        Box::pin(acquire::run(shared, call, permit)).await;
                    }
                    Err(error) => {
                        let answer = Acquire::Refused(error.on(&call.request.name).with_unknown(false));
                        let acquired = Acquired { sent: queued_at, answer, trace: call.request.trace };
                        shared.on_acquire_done(attempt, Some(acquired));
                    }
                }
            });
        }
        self.acquiring.insert(attempt, pending);
    }

    /// Passes the answer of an acquire to its caller, or cleans up if the attempt was undone meanwhile. Also
    /// tells admission control whether the caller was still waiting.
    fn on_acquire_done(&mut self, attempt: AttemptId, acquired: Option<Acquired>) {
        let Some(PendingAcquire { name, ttl, is_repeat, recipient, .. }) = self.acquiring.remove(&attempt)
        else {
            return;
        };
        if self.reported_limit.is_some() {
            self.report_limit(self.shared.store.admission().limit());
        }
        let admission = self.shared.store.admission();
        let search = match recipient {
            AnswerRecipient::Caller(done) => {
                admission.on_answer_used();
                return done.send(acquired);
            }
            AnswerRecipient::Undo { caller: (lane, waited), search } => {
                admission.on_answer_wasted(lane, waited);
                search
            }
        };

        let may_have_claim = match acquired.map(|acquired| acquired.answer) {
            Some(Acquire::Granted(granted)) => {
                let shared = self.shared.clone();
                self.spawn(async move { settle::undo_grant(&shared, &granted.claim, ttl).await });
                false
            }
            Some(Acquire::Unknown(_)) => true,
            // This request won nothing, but an earlier one of the same attempt may have been granted.
            Some(Acquire::Held(_) | Acquire::Refused(_)) | None => is_repeat,
        };
        self.update_cleanup(|cleanup| {
            cleanup.cancel(search);
            if may_have_claim {
                cleanup.add(Leftover::unknown_attempt(name, attempt, ttl));
            }
        });
    }

    /// Undoes an attempt: drops its request if that is unsent, and releases any claim in the background.
    fn undo(&mut self, name: LeaseName, attempt: AttemptId, ttl: Duration, caller: (Lane, Duration)) {
        match self.acquiring.get_mut(&attempt) {
            Some(pending) => {
                let delay = ANSWER_MARGIN + self.shared.store.admission().latency() * 2;
                let search = self.cleanup.add_after(delay, Leftover::answered_attempt(name, attempt, ttl));
                pending.recipient = AnswerRecipient::Undo { caller, search };
                pending.cancel_tx = None;
            }
            // The request has already ended, so only the store can tell whether it has left a claim.
            None => self.cleanup.add(Leftover::unknown_attempt(name, attempt, ttl)),
        }
        self.update_cleanup(|_| {});
    }

    /// Applies `update` to the clean-up, and starts the tries that are due.
    fn update_cleanup(&mut self, update: impl FnOnce(&mut Cleanup)) {
        update(&mut self.cleanup);
        self.cleanup.advance(&mut self.calls);
        if !self.close_replies.is_empty() {
            self.reply_if_closed();
        }
    }

    fn report_limit(&mut self, limit: usize) {
        let Some(reported) = &mut self.reported_limit else { return };
        let change = limit as i64 - std::mem::replace(reported, limit as i64);
        if change != 0 {
            self.shared.meters.record(&Measurement::AdmissionLimit { change });
        }
    }

    /// Handles the renewal timer and the answers to renewals, which take priority over the mailbox. Sends the
    /// renewals that become due as a result.
    pub(super) fn on_urgent(&mut self, msg: Urgent) {
        match msg {
            Urgent::RenewalsDue => self.renewals.wake(),
            Urgent::RenewalsAnswered(answers) => self.renewals.on_answers(answers),
        }
        self.send_renewals();
    }

    /// Applies `update` to the renewals, and schedules the sending of those that have become due.
    fn update_renewals(&mut self, update: impl FnOnce(&mut Renewals)) {
        let was_due = self.renewals.is_due();
        update(&mut self.renewals);
        if self.renewals.is_due() && !was_due {
            // Messages that are already in the mailbox are handled first, so that renewals that are due
            // together share one request.
            let _ = self.me.cast(StoreClientMsg::SendRenewals);
        }
    }

    /// Sends the due renewals, in batches of at most [`MAX_BATCH`].
    fn send_renewals(&mut self) {
        let mut due = self.renewals.take_due().into_iter();
        while due.len() > 0 {
            self.send_batch(due.by_ref().take(MAX_BATCH).collect());
        }
    }

    fn send_batch(&mut self, batch: Vec<DueRenewal>) {
        let store = self.shared.store.clone();
        let me = self.me.clone();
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
                me.cast_urgent(Urgent::RenewalsAnswered(results.collect()));
            }
            .instrument(span),
        );
    }

    /// Raises the store's fencing counter to the highest known token, after a resource has refused the token
    /// of a term of `lease`.
    fn on_outranked(&mut self, lease: LeaseName, replica: ReplicaId) {
        let Some(floor) = self.shared.floors.get(&lease) else { return };
        let shared = self.shared.clone();
        self.spawn(async move { settle::raise_counter(&shared, lease, replica, floor).await });
    }

    /// Reads a lease. If such a read is already in flight, shares its answer and its timeout instead.
    fn inspect(
        &mut self,
        name: LeaseName,
        within: Duration,
        class: Class,
        done: Reply<Result<LeaseRecord, StoreError>>,
    ) {
        let callers = self.inspecting.entry(name.clone()).or_default();
        callers.push(done);
        if callers.len() > 1 {
            // Candidates of one lease often ask at the same moment, when the claim may have expired. One
            // request serves them all. The watch reports later changes.
            return;
        }
        let store = self.shared.store.with_min_limit(within).with_class(class);
        let me = self.me.clone();
        self.reads.start(async move {
            let answer = store.inspect(&name).await;
            let _ = me.cast(StoreClientMsg::Inspected { name, answer });
        });
    }

    /// Reads a lease with its sharers, without reusing a read in flight.
    fn inspect_anew(&mut self, name: LeaseName, done: Reply<Result<SharedRecord, StoreError>>) {
        let store = self.shared.short_timeout_store.with_class(Class::Hold);
        self.reads.start(async move { done.send(store.inspect_shared(&name).await) });
    }

    fn on_inspected(&mut self, name: &LeaseName, answer: &Result<LeaseRecord, StoreError>) {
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
        // Tasks are not limited here. Their requests have timeouts, and admission limits new attempts.
        self.calls.start(call);
    }

    fn on_drained(&mut self) {
        self.calls.on_drained();
        self.reply_if_closed();
    }

    /// Sends the due renewals, and answers `Close` if all tasks have ended. Otherwise `Drained` arrives
    /// later, and repeats this check.
    fn reply_if_closed(&mut self) {
        self.send_renewals();
        let me = self.me.clone();
        let is_drained = self.calls.drain(move || drop(me.cast(StoreClientMsg::Drained)));
        if is_drained && self.cleanup.is_settled() {
            // An acquire is left only if its task has panicked.
            let is_settled = self.acquiring.is_empty();
            for done in self.close_replies.drain(..) {
                done.send(is_settled);
            }
        }
    }

    fn close(&mut self, done: Reply<bool>) {
        self.close_replies.push(done);
        self.reads.abort();
        self.inspecting.clear();
        self.shared.is_closing.send_replace(true);
        self.update_cleanup(Cleanup::close);
    }

    /// Aborts all tasks, and stops the renewal timer.
    pub(super) fn abort(&mut self) {
        self.calls.abort();
        self.reads.abort();
        self.renewals.alarm.clear();
        self.cleanup.stop_timers();
    }
}

/// A store client is mostly killed, and so has no `post_stop`.
impl Drop for InFlight {
    fn drop(&mut self) {
        self.report_limit(0);
    }
}
