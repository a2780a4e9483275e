//! Schedules the renewals of all claims of a node with one timer.
//!
//! Each claim has a [`Tenure`], which decides when to renew it. Renewals that are due at about the same time
//! share one request. This module itself extends a grant's deadline after a renewal. Outcomes are
//! reported to the claim's *renewer*, the actor that supervises the worker.
//!
//! A *claim* is the store's record that this replica holds a lease. It is *trusted* for its ttl less a safety
//! margin, counted from when the last successful renewal was sent.

use super::{
    StoreClientArgs, StoreClientRef,
    mailbox::{RenewalAnswer, Urgent},
    renewal_meters::{RenewalMeters, RenewalSample},
    tenure_id::TenureId,
};
use crate::{
    observe::{probe::Probe, spans::Traces, telemetry},
    support::{alarm::Alarm, reply::Callback},
    term::Term,
};
use leasehold_core::{
    Clock, Grant, Moment, Renew, Renewal, Standing, Timing,
    internal::tenure::{Action, Answer, Event, Tenure},
};
use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// The longest sleep without checking the clock. Timers stop while the machine is suspended, but leases still
/// expire. Without this limit, workers would keep running after a resume until the timer fires.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// A renewer counts as hung after this many ttls without a check-in. It normally checks in once per ttl.
const HUNG_AFTER_TTLS: u32 = 2;

/// A claim to renew.
pub(crate) struct RenewalJob {
    pub(crate) id: TenureId,
    pub(crate) tenure: Tenure,
    pub(crate) timing: Timing,
    pub(crate) term: Term,
    /// Determines when the worker last made progress.
    pub(crate) last_seen: LastSeen,
    /// When the last successful request was sent.
    pub(crate) last_renewed_at: Moment,
    /// Reports to the claim's renewer.
    pub(crate) on_event: Callback<RenewalEvent>,
}

impl fmt::Debug for RenewalJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RenewalJob({})", self.term.claim.grant.claim())
    }
}

/// Determines when a worker last made progress.
#[derive(Debug, Clone)]
pub(crate) struct LastSeen {
    /// Whether the worker must finish a unit of work now and then. If not, it only has to yield its thread.
    pub(crate) requires_progress: bool,
    /// The probe of the worker's runtime: if the runtime is stuck, so is the worker.
    pub(crate) probe: Probe,
}

impl LastSeen {
    /// Returns the last sign of life of the worker or of its runtime, whichever is older.
    fn at(&self, term: &Term, now: Moment) -> Moment {
        let progress = &term.work.liveness;
        let worker =
            if self.requires_progress { progress.last_progress(now) } else { progress.last_yield(now) };
        worker.min(self.probe.workers_seen(now))
    }
}

/// What a renewer learns about its claim.
#[derive(Debug)]
pub(crate) enum RenewalEvent {
    /// A renewal succeeded as expected: trust now ends at this moment.
    Renewed(Moment),
    /// Actions of the tenure that the renewer must carry out, in order.
    Actions(Vec<Action>),
}

/// A renewal that is ready to be sent.
pub(super) struct DueRenewal {
    pub(super) id: TenureId,
    /// When the tenure asked for the renewal. This counts as the time of sending.
    pub(super) sent: Moment,
    /// How long an answer is useful: until the claim is no longer trusted.
    pub(super) within: Duration,
    pub(super) renewal: Renewal,
    pub(super) grant: Grant,
}

/// Resolves when no claim of the batch is trusted any longer, and so its request can be abandoned.
///
/// A late answer to an earlier renewal may extend the trust meanwhile. The wait is then extended too, because
/// on a slow store the holder will also need this batch's answer. Closing the store client ends the
/// extension.
pub(super) fn end_of_trust(
    batch: &[DueRenewal],
    mut is_closing: watch::Receiver<bool>,
) -> impl Future<Output = ()> + use<> {
    let within = batch.iter().map(|due| due.within).max().unwrap_or_default();
    let grants: Vec<_> = batch.iter().map(|due| due.grant.clone()).collect();
    async move {
        sleep(within).await;
        loop {
            let trust_left = grants.iter().map(Grant::remaining).max().unwrap_or_default();
            if trust_left.is_zero() {
                return;
            }
            let has_begun_closing =
                timeout(trust_left, is_closing.wait_for(|is_closing| *is_closing)).await.is_ok();
            if has_begun_closing {
                return;
            }
        }
    }
}

/// The claims that a node renews, and their schedule. The store client sends what [`Self::take_due`] returns,
/// and passes the answers to [`Self::on_answers`].
pub(super) struct Renewals {
    clock: Arc<dyn Clock>,
    /// `None` for a node without meters, which then needs no thread for them.
    meters: Option<RenewalMeters>,
    traces: Traces,
    claims: HashMap<TenureId, TrackedClaim>,
    agenda: Agenda,
    /// How many claims have been added so far.
    last_sequence: u64,
    pub(super) alarm: Alarm,
}

/// The pending wake-ups and renewals.
#[derive(Default)]
struct Agenda {
    /// When each claim needs attention, the next one first.
    wakes: BTreeMap<Wake, TenureId>,
    /// The renewals to send now.
    due: Vec<DueRenewal>,
}

/// When a claim needs attention.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Wake {
    at: Moment,
    /// The sequence number of the claim. Claims that are due together are renewed in the order of their
    /// grants, which is also their order in memory and in the store's rows.
    sequence: u64,
}

struct TrackedClaim {
    job: Box<RenewalJob>,
    wake: Wake,
    /// Whether the renewer was told of a failure, but not yet of a success after it.
    is_in_jeopardy: bool,
}

impl Renewals {
    pub(super) fn new(client: StoreClientRef, args: &StoreClientArgs) -> Self {
        Self {
            clock: args.clock.clone(),
            meters: args.is_metered.then(|| RenewalMeters::new(args.meters.clone())),
            traces: args.traces.clone(),
            claims: HashMap::new(),
            agenda: Agenda::default(),
            last_sequence: 0,
            alarm: Alarm::with_callback(move || client.cast_urgent(Urgent::RenewalsDue)),
        }
    }

    /// Renews a claim from now on. `actions` are the first actions of its tenure.
    pub(super) fn add(&mut self, job: Box<RenewalJob>, actions: Vec<Action>) {
        let id = job.id;
        let now = self.clock.now();
        self.last_sequence += 1;
        let wake = Wake { at: now, sequence: self.last_sequence };
        let mut entry = TrackedClaim { job, wake, is_in_jeopardy: false };
        let flow = entry.perform(now, actions, &mut self.agenda);
        if flow.is_continue() {
            self.claims.insert(id, entry);
        }
        self.set_alarm(now);
    }

    /// Stops scheduling renewals of a claim, without releasing it.
    pub(super) fn forget(&mut self, id: TenureId) {
        if let Some(entry) = self.claims.remove(&id) {
            self.agenda.wakes.remove(&entry.wake);
        }
    }

    /// Renews a claim at once, because it may have been lost.
    pub(super) fn recheck(&mut self, id: TenureId) {
        let now = self.clock.now();
        if let Some(entry) = self.claims.get_mut(&id) {
            let flow = entry.step(now, Event::Recheck, &mut self.agenda);
            if flow.is_break() {
                self.forget(id);
            }
        }
        self.set_alarm(now);
    }

    /// Handles the claims that are due, and those that may join them.
    pub(super) fn wake(&mut self) {
        self.alarm.clear();
        let now = self.clock.now();
        let mut due_claims = Vec::new();
        if self.agenda.wakes.first_key_value().is_some_and(|(first, _)| first.at <= now) {
            while let Some((&Wake { at, .. }, &id)) = self.agenda.wakes.first_key_value()
                && (at <= now || self.may_join_batch(id, now))
            {
                self.agenda.wakes.pop_first();
                due_claims.push((id, if at <= now { Event::Wake } else { Event::Batch }));
            }
        }
        for (id, event) in due_claims {
            self.renew_or_end(id, now, event);
        }
        self.set_alarm(now);
    }

    /// Returns whether a claim is so nearly due that it may be renewed early, together with others.
    fn may_join_batch(&self, id: TenureId, now: Moment) -> bool {
        let from = self.claims.get(&id).and_then(|entry| entry.job.tenure.batched_from());
        from.is_some_and(|from| from <= now)
    }

    /// Passes a timer event to the claim's tenure, and forgets the claim if that ends it or if its renewer
    /// hangs.
    fn renew_or_end(&mut self, id: TenureId, now: Moment, event: Event) {
        let Some(entry) = self.claims.get_mut(&id) else { return };
        let job = &mut entry.job;
        // A renewer that hangs cannot end its worker, so stop renewing the claim and let it expire.
        let is_trusted = now < job.tenure.trusted_until();
        if is_trusted && now.since(job.term.claim.last_check_in()) > job.timing.ttl() * HUNG_AFTER_TTLS {
            telemetry::renewer_hangs(job.term.claim.grant.claim());
            return self.forget(id);
        }
        job.tenure.heartbeat(job.last_seen.at(&job.term, now));
        let flow = entry.step(now, event, &mut self.agenda);
        if flow.is_break() {
            self.forget(id);
        }
    }

    /// Records the store's answers and passes them to the tenures. Forgets the claims that end as a result.
    pub(super) fn on_answers(&mut self, answers: Vec<RenewalAnswer>) {
        let now = self.clock.now();
        for RenewalAnswer { id, sent, answer } in answers {
            let Some(entry) = self.claims.get_mut(&id) else { continue };
            entry.job.record_answer(now, sent, &answer, self.meters.as_ref(), &self.traces);
            let answer = match answer {
                Renew::Renewed { remaining } => Answer::Renewed { remaining },
                Renew::NotHolder(answer) => Answer::NotHolder(answer),
                // Neither a refusal nor an unknown outcome extends trust.
                Renew::Refused(error) | Renew::Unknown(error) => Answer::Failed(error),
            };
            let flow = entry.step(now, Event::Answered { sent, answer }, &mut self.agenda);
            if flow.is_break() {
                self.forget(id);
            }
        }
        self.set_alarm(now);
    }

    /// Takes the renewals to send now.
    pub(super) fn take_due(&mut self) -> Vec<DueRenewal> {
        std::mem::take(&mut self.agenda.due)
    }

    pub(super) const fn is_due(&self) -> bool {
        !self.agenda.due.is_empty()
    }

    /// Sets the alarm for the earliest wake-up, at most [`MAX_SLEEP`] from now.
    fn set_alarm(&mut self, now: Moment) {
        let Some((first, _)) = self.agenda.wakes.first_key_value() else { return self.alarm.clear() };
        let at = first.at.min(now.after(MAX_SLEEP));
        self.alarm.set_if_earlier(at, at.since(now));
    }
}

impl TrackedClaim {
    /// Passes an event to the tenure, and carries out its actions. Breaks if the tenure is over.
    fn step(&mut self, now: Moment, event: Event, agenda: &mut Agenda) -> ControlFlow<()> {
        let actions = self.job.tenure.step(now, event);
        self.perform(now, actions, agenda)
    }

    /// Carries out the routine actions of the tenure, and forwards the others to the renewer. Breaks if the
    /// tenure is over.
    fn perform(&mut self, now: Moment, actions: Vec<Action>, agenda: &mut Agenda) -> ControlFlow<()> {
        let Self { job, wake, is_in_jeopardy } = self;
        let grant = &job.term.claim.grant;
        let id = job.id;
        let mut for_renewer = Vec::new();
        for action in actions {
            match action {
                // The tenure limits an attempt so that there is time for the next one. The request itself may
                // continue until the end of trust.
                Action::Renew { sent, .. } => agenda.due.push(DueRenewal {
                    id,
                    sent,
                    within: job.tenure.trusted_until().since(now),
                    renewal: Renewal { claim: grant.claim().clone(), ttl: job.timing.ttl() },
                    grant: grant.grant().clone(),
                }),
                Action::Extend(until) => grant.extend(until),
                Action::WakeAt(at) => {
                    agenda.wakes.remove(wake);
                    wake.at = at;
                    agenda.wakes.insert(*wake, id);
                }
                // A routine success. The first success after a failure is forwarded by the next arm instead.
                Action::Announce(Standing::Held { until }) if !*is_in_jeopardy => {
                    job.on_event.call(RenewalEvent::Renewed(until));
                }
                action => {
                    if let Action::Announce(standing) = &action {
                        *is_in_jeopardy = matches!(standing, Standing::Jeopardy { .. });
                    }
                    if let Action::End(cause) = &action {
                        // All checks fail from now on, even before the renewer has handled this.
                        grant.end(cause.clone());
                    }
                    for_renewer.push(action);
                }
            }
        }

        if !for_renewer.is_empty() {
            job.on_event.call(RenewalEvent::Actions(for_renewer));
        }
        if job.tenure.is_over() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

impl RenewalJob {
    /// Reports a renewal's answer to the traces and the meters. If it is the newest success, also updates
    /// `last_renewed_at` and the claim's latency.
    fn record_answer(
        &mut self,
        now: Moment,
        sent: Moment,
        answer: &Renew,
        meters: Option<&RenewalMeters>,
        traces: &Traces,
    ) {
        let is_renewed = matches!(answer, Renew::Renewed { .. });
        // Measure the gap between successful renewals. A late answer to an earlier request is skipped,
        // because it extends nothing.
        let mut gap = None;
        if is_renewed && sent > self.last_renewed_at {
            gap = Some(sent.since(self.last_renewed_at));
            self.last_renewed_at = sent;
        }
        let took = now.since(sent);
        let ttl = self.timing.ttl();
        let claim = self.term.claim.grant.claim();
        if gap.is_some() {
            self.term.claim.record_latency(took);
        }
        // Trace only the renewals that failed, or took longer than the usual renewal interval of a third of
        // the ttl.
        if !is_renewed || took > ttl / 3 {
            traces.record_renewal(claim, answer, took, &self.term.claim.acquired_in);
        }
        if let Some(meters) = meters {
            meters.record(RenewalSample {
                lease: claim.name.clone(),
                outcome: answer.as_str(),
                took,
                gap,
                ttl,
            });
        }
    }
}
