//! The claims that this process renews, with one timer for all of them.
//!
//! Each claim has a [`Tenure`], which decides when to renew it. Renewals that are due at about the same time share one
//! request. A successful renewal only moves the deadline of its grant. All other events are sent to the renewer that
//! supervises the worker.

use super::{
    StoreClientArgs,
    renewal_meters::{RenewalMeters, RenewalSample},
    urgent::{Urgent, UrgentSender},
};
use crate::{
    observe::{
        probe::Probe,
        telemetry::{self, Traces},
    },
    support::{alarm::Alarm, reply::Callback},
    term::Term,
};
use leasehold_core::{
    AttemptId, Clock, Moment, Renew, Renewal, Standing, Timing,
    tenure::{Action, Answer, Event, Tenure},
};
use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
    time::Duration,
};

/// The longest sleep without checking the clock. Timers stop while the machine is suspended, but trust does not (B03).
/// Otherwise, workers would keep running after a resume until the timer fires.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// A claim to renew.
pub(crate) struct Keep {
    pub(crate) tenure: Tenure,
    pub(crate) timing: Timing,
    pub(crate) term: Term,
    /// Determines when the worker last made progress.
    pub(crate) last_seen: LastSeen,
    /// When the last successful request was sent.
    pub(crate) renewed: Moment,
    pub(crate) news: Callback<News>,
}

impl fmt::Debug for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keep({})", self.term.claim.grant.claim())
    }
}

/// Determines when a worker last made progress.
#[derive(Debug, Clone)]
pub(crate) struct LastSeen {
    /// Whether the worker must finish a unit of work now and then. If not, it only has to yield its thread.
    pub(crate) strictly: bool,
    /// The probe of the worker's runtime: if the runtime is stuck, so is the worker.
    pub(crate) probe: Probe,
}

impl LastSeen {
    fn at(&self, term: &Term, now: Moment) -> Moment {
        let progress = &term.work.liveness;
        let worker = if self.strictly { progress.last_progress(now) } else { progress.last_yield(now) };
        worker.min(self.probe.workers_seen(now))
    }
}

/// What a renewer learns about its claim.
#[derive(Debug)]
pub(crate) enum News {
    /// A renewal succeeded as expected: trust now ends at this moment.
    Renewed(Moment),
    /// All other actions, in this order.
    Actions(Vec<Action>),
}

pub(super) struct DueRenewal {
    pub(super) attempt: AttemptId,
    pub(super) sent: Moment,
    /// The time until the end of trust, because a late success still counts from its sending.
    pub(super) within: Duration,
    pub(super) renewal: Renewal,
}

pub(super) struct Renewals {
    clock: Arc<dyn Clock>,
    meters: Option<RenewalMeters>,
    traces: Traces,
    kept: HashMap<AttemptId, TrackedClaim>,
    /// When each claim needs attention, the next one first.
    schedule: BTreeMap<Wake, AttemptId>,
    /// How many claims were kept so far.
    grants: u64,
    /// The renewals to send now.
    due: Vec<DueRenewal>,
    pub(super) alarm: Alarm,
}

/// When a claim needs attention.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Wake {
    at: Moment,
    /// Claims of one moment are renewed in the order of their grants, because their memory and their rows lie in that order.
    grant: u64,
}

struct TrackedClaim {
    keep: Box<Keep>,
    wake: Wake,
    /// Whether the renewer was told of a failure, but not yet of a success after it.
    is_in_jeopardy: bool,
}

impl Renewals {
    pub(super) fn new(urgent: UrgentSender, args: &StoreClientArgs) -> Self {
        Self {
            clock: args.clock.clone(),
            meters: RenewalMeters::new(args.is_metered.then(|| args.meters.clone())),
            traces: args.traces.clone(),
            kept: HashMap::new(),
            schedule: BTreeMap::new(),
            grants: 0,
            due: Vec::new(),
            alarm: Alarm::calling(move || urgent.send(Urgent::RenewalsDue)),
        }
    }

    /// Renews a claim from now on. `begun` are the first actions of its tenure.
    pub(super) fn keep(&mut self, keep: Box<Keep>, begun: Vec<Action>) {
        let (attempt, now) = (keep.term.claim.grant.claim().attempt, self.clock.now());
        self.grants += 1;
        let wake = Wake { at: now, grant: self.grants };
        self.kept.insert(attempt, TrackedClaim { keep, wake, is_in_jeopardy: false });
        self.perform(attempt, now, begun);
        self.set_timer(now);
    }

    pub(super) fn forget(&mut self, attempt: AttemptId) {
        if let Some(kept) = self.kept.remove(&attempt) {
            self.schedule.remove(&kept.wake);
        }
    }

    /// A claim is in doubt: the store is asked at once.
    pub(super) fn recheck(&mut self, attempt: AttemptId) {
        let now = self.clock.now();
        self.step(attempt, now, Event::Recheck);
        self.set_timer(now);
    }

    /// Handles the claims that are due, and those that may join them.
    pub(super) fn wake(&mut self) {
        self.alarm.clear();
        let now = self.clock.now();
        let mut woken = Vec::new();
        if self.schedule.first_key_value().is_some_and(|(first, _)| first.at <= now) {
            while let Some((&Wake { at, .. }, &attempt)) = self.schedule.first_key_value()
                && (at <= now || self.may_go_with_others(attempt, now))
            {
                self.schedule.pop_first();
                woken.push((attempt, if at <= now { Event::Wake } else { Event::Batch }));
            }
        }
        for (attempt, event) in woken {
            self.renew_or_end(attempt, now, event);
        }
        self.set_timer(now);
    }

    fn may_go_with_others(&self, attempt: AttemptId, now: Moment) -> bool {
        let from = self.kept.get(&attempt).and_then(|kept| kept.keep.tenure.batched_from());
        from.is_some_and(|from| from <= now)
    }

    fn renew_or_end(&mut self, attempt: AttemptId, now: Moment, event: Event) {
        let Some(TrackedClaim { keep, .. }) = self.kept.get_mut(&attempt) else { return };
        // A renewer checks in once per ttl. If it hangs, it cannot end its worker, so the claim is no longer renewed, and
        // expires.
        let is_trusted = now < keep.tenure.trusted_until();
        if is_trusted && now.since(keep.term.claim.last_check_in()) > keep.timing.ttl() * 2 {
            telemetry::renewer_hangs(keep.term.claim.grant.claim());
            return self.forget(attempt);
        }
        keep.tenure.heartbeat(keep.last_seen.at(&keep.term, now));
        self.step(attempt, now, event);
    }

    pub(super) fn on_answers(&mut self, answers: Vec<(AttemptId, Moment, Renew)>) {
        let now = self.clock.now();
        for (attempt, sent, answer) in answers {
            let Some(TrackedClaim { keep, .. }) = self.kept.get_mut(&attempt) else { continue };
            keep.measure(now, sent, &answer, self.meters.as_ref(), &self.traces);
            let answer = match answer {
                Renew::Renewed { remaining } => Answer::Renewed { remaining },
                Renew::NotHolder(answer) => Answer::NotHolder(answer),
                // Neither a refusal nor an unknown outcome extends trust (I7).
                Renew::Refused(error) | Renew::Unknown(error) => Answer::Failed(error),
            };
            self.step(attempt, now, Event::Answered { sent, answer });
        }
        self.set_timer(now);
    }

    fn step(&mut self, attempt: AttemptId, now: Moment, event: Event) {
        if let Some(kept) = self.kept.get_mut(&attempt) {
            let todo = kept.keep.tenure.step(now, event);
            self.perform(attempt, now, todo);
        }
    }

    fn perform(&mut self, attempt: AttemptId, now: Moment, todo: Vec<Action>) {
        let Some(TrackedClaim { keep, wake, is_in_jeopardy }) = self.kept.get_mut(&attempt) else {
            return;
        };
        let grant = &keep.term.claim.grant;
        let mut for_renewer = Vec::new();
        for action in todo {
            match action {
                // The tenure limits an attempt so that there is time for the next one. The request itself may continue until
                // the end of trust.
                Action::Renew { sent, .. } => self.due.push(DueRenewal {
                    attempt,
                    sent,
                    within: keep.tenure.trusted_until().since(now),
                    renewal: Renewal { claim: grant.claim().clone(), ttl: keep.timing.ttl() },
                }),
                Action::Extend(until) => grant.extend(until),
                Action::WakeAt(at) => {
                    self.schedule.remove(wake);
                    wake.at = at;
                    self.schedule.insert(*wake, attempt);
                }
                Action::Announce(Standing::Held { until }) if !*is_in_jeopardy => {
                    keep.news.call(News::Renewed(until));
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
        let is_over = keep.tenure.is_over();
        if !for_renewer.is_empty() {
            keep.news.call(News::Actions(for_renewer));
        }
        if is_over {
            self.forget(attempt);
        }
    }

    /// Takes the renewals to send now.
    pub(super) fn take_due(&mut self) -> Vec<DueRenewal> {
        std::mem::take(&mut self.due)
    }

    pub(super) const fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Sets one timer for all claims.
    fn set_timer(&mut self, now: Moment) {
        let Some((first, _)) = self.schedule.first_key_value() else { return self.alarm.clear() };
        let at = first.at.min(now.after(LONGEST_SLEEP));
        self.alarm.set_by(at, at.since(now));
    }
}

impl Keep {
    fn measure(
        &mut self,
        now: Moment,
        sent: Moment,
        answer: &Renew,
        meters: Option<&RenewalMeters>,
        traces: &Traces,
    ) {
        let is_renewed = matches!(answer, Renew::Renewed { .. });
        // A late answer to an earlier request does not extend trust further than a later one did.
        let gap = (is_renewed && sent > self.renewed).then(|| {
            let before = std::mem::replace(&mut self.renewed, sent);
            sent.since(before)
        });
        let (took, ttl, claim) = (now.since(sent), self.timing.ttl(), self.term.claim.grant.claim());
        if gap.is_some() {
            self.term.claim.set_latency(took);
        }
        // A third of the ttl is the usual renewal interval.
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
