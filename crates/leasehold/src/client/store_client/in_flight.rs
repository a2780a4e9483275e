//! The store client's state: the requests in flight.

use super::{
    Acquired, StoreClientArgs, StoreClientMsg,
    overdue::{OverdueOutcome, OverdueRelease},
    renewals::{DueRenewal, Renewals},
    settle::{self, Absence, MIN_TIMEOUT},
};
use crate::{
    client::{calls::Calls, handle::StoreHandle, watcher::WatcherMsg},
    context::Floors,
    observe::{
        event::Events,
        measurement::{Measurement, Meters},
        telemetry::{self, Traces},
    },
    support::reply::Reply,
};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Claim, Clock, LeaseName, LeaseRecord, Release, ReleaseOptions, Renew,
    Renewal, StoreError,
};
use ractor::ActorRef;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tracing::Instrument;

/// The largest number of renewals in one request.
const BATCH: usize = 512;
/// A quicker grant is never renewed before its work begins.
const SLOW_GRANT: Duration = Duration::from_secs(3);

pub(crate) struct InFlight {
    me: ActorRef<StoreClientMsg>,
    store: StoreHandle,
    floors: Floors,
    clock: Arc<dyn Clock>,
    events: Events,
    meters: Meters,
    traces: Traces,
    watcher: ActorRef<WatcherMsg>,
    calls: Calls,
    acquiring: HashMap<AttemptId, PendingAcquire>,
    renewals: Renewals,
    /// The callers that wait for each record.
    inspecting: HashMap<LeaseName, Vec<Reply<Result<LeaseRecord, StoreError>>>>,
    closing: Vec<Reply<bool>>,
    /// Set if a release was still unconfirmed after closing had begun.
    unconfirmed: Arc<AtomicBool>,
    /// Set when closing begins: searches are cut short, and overdue releases are repeated at once.
    is_closing: watch::Sender<bool>,
}

/// A request without an answer yet.
struct PendingAcquire {
    request: AcquireRequest,
    done: Option<Reply<Acquired>>,
}

impl InFlight {
    pub(super) fn new(me: ActorRef<StoreClientMsg>, args: StoreClientArgs) -> Self {
        let renewals = Renewals::new(me.clone(), &args);
        Self {
            me,
            store: args.store,
            floors: args.floors,
            clock: args.clock,
            events: args.events,
            meters: args.meters,
            traces: args.traces,
            watcher: args.watcher,
            calls: Calls::default(),
            acquiring: HashMap::new(),
            renewals,
            inspecting: HashMap::new(),
            closing: Vec::new(),
            unconfirmed: Arc::default(),
            is_closing: watch::Sender::new(false),
        }
    }

    pub(super) fn acquire(&mut self, request: AcquireRequest, within: Duration, done: Reply<Acquired>) {
        let (store, clock, me) = (self.store.clone(), self.clock.clone(), self.me.clone());
        let meters = self.meters.clone();
        let span = self.traces.acquire(&request.name, &request.replica, &request.trace);
        let (traces, at_span) = (self.traces.clone(), span.clone());
        let mut sent_request = request.clone();
        let own = traces.of(&span);
        if own.traceparent().is_some() {
            // The record stores the acquire's own context, so that a successor can link to it.
            sent_request.trace = own;
        }
        self.acquiring.insert(request.attempt, PendingAcquire { request, done: Some(done) });
        self.task(
            async move {
                let mut sent = clock.now();
                let mut answer = store.acquire(&sent_request, within).await;
                let (outcome, took) = (answer.as_str(), clock.now().since(sent));
                // A slow server needs several round trips for a grant, and too little trust may be left for the first renewal.
                if let Acquire::Granted(granted) = &mut answer
                    && took > SLOW_GRANT.max(sent_request.ttl / 3)
                    && !store.time_limit().is_zero()
                {
                    let (again, ttl) = (clock.now(), sent_request.ttl);
                    let renewal = [Renewal { claim: granted.claim.clone(), ttl }];
                    if let [Renew::Renewed { remaining }] = &store.renew(&renewal, ttl / 3).await[..] {
                        (sent, granted.remaining) = (again, *remaining);
                    }
                }
                meters.record(&Measurement::Acquire { lease: &sent_request.name, outcome, took });
                at_span.record("outcome", outcome);
                if let Acquire::Refused(error) | Acquire::Unknown(error) = &answer {
                    telemetry::failed(&at_span, error.kind().as_str());
                }
                if let Acquire::Granted(granted) = &answer {
                    at_span.record("fence", granted.claim.fence.get().cast_signed());
                    at_span.record("predecessor", granted.predecessor.end_reason().as_str());
                    if let Some(ended) = granted.predecessor.ended() {
                        traces.link(&at_span, &ended.trace);
                    }
                }
                let _ = me.cast(StoreClientMsg::AcquireDone {
                    attempt: sent_request.attempt,
                    acquired: Acquired { sent, answer, trace: sent_request.trace },
                });
            }
            .instrument(span),
        );
    }

    pub(super) fn acquire_done(&mut self, attempt: AttemptId, acquired: Acquired) {
        let Some(acquiring) = self.acquiring.remove(&attempt) else { return };
        match acquiring.done {
            Some(done) => done.send(acquired),
            // It was undone while in flight. `Held` and `Refused` left nothing in the store; the others may have.
            None => match acquired.answer {
                Acquire::Granted(_) => {
                    self.settle(acquiring.request.name, attempt, acquiring.request.ttl, Absence::Proves);
                }
                Acquire::Unknown(_) => {
                    let absence = Absence::MustLast(self.is_closing.subscribe());
                    self.settle(acquiring.request.name, attempt, acquiring.request.ttl, absence);
                }
                Acquire::Held(_) | Acquire::Refused(_) => {}
            },
        }
    }

    pub(super) fn undo(&mut self, name: LeaseName, attempt: AttemptId, ttl: Duration) {
        let absence = match self.acquiring.get_mut(&attempt) {
            // The request may still be carried out. Its answer or timeout causes another search.
            Some(acquiring) => {
                drop(acquiring.done.take());
                Absence::Proves
            }
            None => Absence::MustLast(self.is_closing.subscribe()),
        };
        // Search now too: the claim may already exist, and the answer may take long.
        self.settle(name, attempt, ttl, absence);
    }

    fn settle(&mut self, name: LeaseName, attempt: AttemptId, ttl: Duration, absence: Absence) {
        let store = self.store.with_min_limit(MIN_TIMEOUT);
        self.task(async move { settle::undo(&store, &name, attempt, ttl, absence).await });
    }

    /// Changes the kept claims, then schedules the sending of renewals that are due.
    pub(super) fn renew(&mut self, act: impl FnOnce(&mut Renewals)) {
        let was_due = self.renewals.is_due();
        act(&mut self.renewals);
        if self.renewals.is_due() && !was_due {
            // Messages that are already in the mailbox are handled first, so that renewals that are due together share one
            // request.
            let _ = self.me.cast(StoreClientMsg::SendRenewals);
        }
    }

    pub(super) fn send_renewals(&mut self) {
        let mut due = self.renewals.take_due();
        while !due.is_empty() {
            let rest = due.split_off(due.len().min(BATCH));
            self.send_batch(due);
            due = rest;
        }
    }

    fn send_batch(&mut self, batch: Vec<DueRenewal>) {
        let (store, me) = (self.store.clone(), self.me.clone());
        let span = self.traces.renew_batch(batch.len());
        self.task(
            async move {
                // Each tenure limits its own attempt. The request may take until the end of trust of the last claim.
                let within = batch.iter().map(|due| due.within).max().unwrap_or_default();
                let (sent, renewals): (Vec<_>, Vec<_>) =
                    batch.into_iter().map(|due| ((due.attempt, due.sent), due.renewal)).unzip();
                let answers = sent.into_iter().zip(store.renew(&renewals, within).await);
                let answered = answers.map(|((attempt, sent), answer)| (attempt, sent, answer));
                let _ = me.cast(StoreClientMsg::Renewed(answered.collect()));
            }
            .instrument(span),
        );
    }

    pub(super) fn release(
        &mut self,
        claim: Claim,
        mut options: ReleaseOptions,
        within: Duration,
        lives: Duration,
        done: Reply<Release>,
    ) {
        let until = Instant::now() + lives;
        let (store, events) = (self.store.with_min_limit(MIN_TIMEOUT), self.events.clone());
        let floor = self.floors.get(&claim.name).filter(|floor| *floor > claim.fence);
        let (closing, unconfirmed) = (self.is_closing.subscribe(), self.unconfirmed.clone());
        let span = self.traces.release(&claim, &options.trace);
        let own = self.traces.of(&span);
        if own.traceparent().is_some() {
            options.trace = own;
        }
        self.task(async move {
            let answer =
                settle::release(&store, &claim, &options, floor, within).instrument(span.clone()).await;
            span.record("outcome", answer.as_str());
            if let Release::Refused(error) | Release::Unknown(error) = &answer {
                telemetry::failed(&span, error.kind().as_str());
            }
            // Dropped now, because a span is exported when it ends, and the rest may take up to a ttl.
            drop(span);
            let open = match &answer {
                Release::Unknown(error) | Release::Refused(error) => Some(error.clone()),
                Release::Released | Release::NotHolder(_) => None,
            };
            done.send(answer);
            if let Some(error) = open {
                let overdue = OverdueRelease { claim: claim.clone(), options, floor, error, until };
                if overdue.settle(&store, &events, closing.clone()).await != OverdueOutcome::Over {
                    unconfirmed.fetch_or(*closing.borrow(), Ordering::Relaxed);
                    return;
                }
            }
            if let Some(floor) = floor {
                settle::raise_counter(&store, &claim, floor).await;
            }
        });
    }

    pub(super) fn outranked(&mut self, claim: Claim) {
        let Some(floor) = self.floors.get(&claim.name) else { return };
        let store = self.store.with_min_limit(MIN_TIMEOUT);
        self.task(async move { settle::raise_counter(&store, &claim, floor).await });
    }

    pub(super) fn inspect(
        &mut self,
        name: LeaseName,
        within: Duration,
        done: Reply<Result<LeaseRecord, StoreError>>,
    ) {
        let asked = self.inspecting.entry(name.clone()).or_default();
        asked.push(done);
        if asked.len() > 1 {
            // Candidates of one lease often ask at the same moment, when the claim may have expired. One request serves them all.
            // The watch reports later changes.
            return;
        }
        let (store, me) = (self.store.with_min_limit(within), self.me.clone());
        self.task(async move {
            let answer = store.inspect(&name).await;
            let _ = me.cast(StoreClientMsg::Inspected { name, answer });
        });
    }

    pub(super) fn inspected(&mut self, name: &LeaseName, answer: &Result<LeaseRecord, StoreError>) {
        let asked = self.inspecting.remove(name).unwrap_or_default();
        asked.into_iter().for_each(|done| done.send(answer.clone()));
        if let Ok(record) = answer {
            // Other candidates in this process then need not ask.
            let _ = self.watcher.cast(WatcherMsg::Inspected(record.clone()));
        }
    }

    fn task(&mut self, call: impl Future<Output = ()> + Send + 'static) {
        // The number of tasks needs no limit: each lease has one request, renewal or release in flight, and each of them has a
        // timeout.
        let me = self.me.clone();
        self.calls.start(call, move || drop(me.cast(StoreClientMsg::TaskEnded)));
    }

    pub(super) fn task_ended(&mut self) {
        self.calls.one_ended();
        self.reply_if_closed();
    }

    fn reply_if_closed(&mut self) {
        if self.calls.are_over() && self.acquiring.is_empty() && !self.renewals.is_due() {
            let settled = !self.unconfirmed.load(Ordering::Relaxed);
            self.closing.drain(..).for_each(|done| done.send(settled));
        }
    }

    pub(super) fn close(&mut self, done: Reply<bool>) {
        self.closing.push(done);
        self.is_closing.send_replace(true);
        self.reply_if_closed();
    }

    pub(super) fn abort(&mut self) {
        self.calls.abort();
        self.renewals.alarm.clear();
    }
}
