//! The state machine of a held lease. It decides when to renew, when to warn the worker, and when the term is
//! over.
//!
//! ```text
//!                  renewal failed
//!  begin ─► Held ─────────────────► Jeopardy
//!            │   ◄─────────────────    │
//!            │        renewed          │
//!            └────────► Over ◄─────────┘
//!     end of trust, not the holder, or outranked
//! ```
//!
//! The machine is pure: each event comes with the present time, and the result is a list of actions for the
//! caller to carry out. A *tenure* tracks one term, an unbroken hold of the lease.
//!
//! The *end of trust* is the local deadline until which the holder may rely on the lease. The lease is in
//! *jeopardy* from a failed renewal to the next successful one. If only the grace period is left before the
//! end of trust, the worker gets a *last call*, a request to stop.
//!
//! Attempts get less time as the end of trust comes closer, so the last ones time out even at a store that
//! refuses connections. A timeout is therefore the cause of a jeopardy only while no other error is known.

use crate::{
    Moment, NotHolder, StoreError, StoreErrorKind, Timing, Verb,
    backoff::Backoff,
    standing::{JeopardyCause, LostCause, Standing},
};
use std::{mem::discriminant, time::Duration};

/// An event of a tenure.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The moment of [`Action::WakeAt`] has come. Waking too early or too often does no harm.
    Wake,
    /// Renewals of other leases are being sent. This one joins them if it is [due
    /// soon](Tenure::batched_from).
    Batch,
    /// An answer to the renewal sent at `sent`.
    Answered {
        /// When the request was sent.
        sent: Moment,
        /// The answer.
        answer: Answer,
    },
    /// A fenced resource has accepted a higher fencing token.
    Outranked(crate::Stale),
    /// The lease may have been lost, so check it with an immediate renewal. This event alone does not end the
    /// term.
    Recheck,
}

/// The answer to a renewal.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// The claim was renewed.
    Renewed {
        /// The remaining time by the store's clock.
        remaining: Duration,
    },
    /// The claim is over.
    NotHolder(NotHolder),
    /// The renewal was refused, or its outcome is unknown. In both cases trust is not extended.
    Failed(StoreError),
}

/// What the caller must do.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Send a renewal now, and wait at most `give_up_after` for its answer.
    Renew {
        /// The time of sending. Pass it back in [`Event::Answered`], because the new deadline is counted from
        /// it.
        sent: Moment,
        /// The timeout of this attempt.
        give_up_after: Duration,
    },
    /// The end of trust has moved to this moment.
    Extend(Moment),
    /// Report this standing to the observers.
    Announce(Standing),
    /// Ask the worker to end within this time, because the lease will probably be lost then.
    LastCall {
        /// The remaining time.
        within: Duration,
    },
    /// The store's clock is inconsistent.
    Anomaly(Anomaly),
    /// Send [`Event::Wake`] at this moment. A later `WakeAt` replaces an earlier one.
    WakeAt(Moment),
    /// The term is over: end the worker now. This is the last action of every tenure.
    End(LostCause),
}

/// The store reported more remaining time than was requested, which means that its clock has jumped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Anomaly {
    /// The requested ttl.
    pub asked: Duration,
    /// The remaining time that the store reported.
    pub remaining: Duration,
}

/// The state machine that renews a lease for one term. Create it with [`begin`](Self::begin), and drive it
/// with [`step`](Self::step).
#[derive(Debug, Clone, PartialEq)]
pub struct Tenure {
    timing: Timing,
    trusted_until: Moment,
    next_attempt: Moment,
    in_flight: Option<Attempt>,
    /// Whether a recheck is pending. A renewal that was sent earlier does not answer it, so another one
    /// follows at once.
    needs_recheck: bool,
    /// Why renewals fail. `None` unless the lease is in jeopardy.
    jeopardy: Option<JeopardyCause>,
    last_call_made: bool,
    /// The lease is renewed only if the worker's last heartbeat is at most this old.
    max_silence: Option<Duration>,
    last_heartbeat: Moment,
    backoff: Backoff,
    is_over: bool,
}

/// A renewal that awaits its answer.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Attempt {
    sent: Moment,
    give_up_at: Moment,
}

/// The shortest timeout of an attempt, unless trust ends earlier. A healthy store may need a few round trips.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(25);
/// The upper bound of the *retry floor*, the shortest delay after a failed renewal. The floor limits the
/// request rate near the end of a term if the store fails immediately.
const MAX_RETRY_FLOOR: Duration = Duration::from_millis(100);
/// The lower bound of the retry floor.
const MIN_RETRY_FLOOR: Duration = Duration::from_millis(5);
/// A renewal may be sent up to 1/64 of its interval early, to join others. So the regular renewals of any
/// number of leases form about 64 batches per interval at most.
const BATCHES_PER_INTERVAL: u32 = 64;
/// The limit of the initial back-off, so that the first retry comes soon even for a long lease.
const MAX_BACKOFF_BASE: Duration = Duration::from_secs(1);
/// The back-off grows to the renewal interval, but not beyond this.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

impl Tenure {
    /// Begins a tenure whose acquire was sent at `sent` and answered at `now`, with `remaining` left by the
    /// store's clock. `seed` seeds the jitter of retries.
    ///
    /// Trust is counted from `sent`, because the store may have started the ttl at any time after it. If the
    /// answer came too late to be trusted, the tenure is over immediately, and only that is announced.
    #[must_use]
    pub fn begin(
        timing: Timing,
        sent: Moment,
        remaining: Duration,
        now: Moment,
        seed: u64,
    ) -> (Self, Vec<Action>) {
        let base = (timing.renew_every() / 8).min(MAX_BACKOFF_BASE);
        let backoff = Backoff::new(base, timing.renew_every().min(MAX_BACKOFF), seed);
        let mut tenure = Self {
            timing,
            trusted_until: Moment::ORIGIN,
            next_attempt: sent.after(timing.renew_every()),
            in_flight: None,
            needs_recheck: false,
            jeopardy: None,
            last_call_made: false,
            max_silence: None,
            last_heartbeat: now,
            backoff,
            is_over: false,
        };

        let mut actions = Vec::new();
        let until = timing.trusted_until(sent, remaining);
        if now < until {
            tenure.on_renewed(until, remaining, &mut actions);
        } else {
            tenure.trusted_until = until;
        }
        tenure.handle_deadlines(now, &mut actions);
        (tenure, actions)
    }

    /// Renews only if the worker [made progress](Self::heartbeat) within `max_silence`. Otherwise a stuck
    /// worker would keep its lease forever.
    #[must_use]
    pub const fn with_heartbeats(mut self, max_silence: Duration) -> Self {
        self.max_silence = Some(max_silence);
        self
    }

    /// Records when the worker last made progress. Call this before each step.
    pub fn heartbeat(&mut self, at: Moment) {
        self.last_heartbeat = self.last_heartbeat.max(at);
    }

    /// Returns the end of trust.
    #[must_use]
    pub const fn trusted_until(&self) -> Moment {
        self.trusted_until
    }

    /// Returns whether the term is over.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns the earliest moment at which the next renewal may be sent early, together with others. For
    /// example, with a renewal interval of 6.4 s, this is 100 ms before the renewal is due.
    ///
    /// Returns `None` while a renewal is in flight, and once the term has ended. It also returns `None` after
    /// a failed renewal, because batching would undo the jitter of the retries.
    #[must_use]
    pub fn batched_from(&self) -> Option<Moment> {
        let is_idle = self.in_flight.is_none() && self.jeopardy.is_none() && !self.is_over;
        is_idle.then(|| self.next_attempt.before(self.timing.renew_every() / BATCHES_PER_INTERVAL))
    }

    /// Handles one event and returns what to do next. An ended tenure ignores all events.
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.is_over {
            return actions;
        }
        // Check the deadline before the event: once trust has ended, a late answer must not keep the worker
        // running.
        if now < self.trusted_until {
            self.on_event(now, event, &mut actions);
        }
        self.handle_deadlines(now, &mut actions);
        actions
    }

    fn on_event(&mut self, now: Moment, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Wake => {}
            Event::Batch => {
                if self.batched_from().is_some_and(|from| now >= from) {
                    self.next_attempt = self.next_attempt.min(now);
                }
            }
            Event::Outranked(stale) => self.end(LostCause::Stale(stale), actions),
            Event::Recheck => self.needs_recheck = true,
            Event::Answered { sent, answer } => self.on_answer(now, sent, answer, actions),
        }
    }

    fn on_answer(&mut self, now: Moment, sent: Moment, answer: Answer, actions: &mut Vec<Action>) {
        let is_current = self.in_flight.is_some_and(|attempt| attempt.sent == sent);
        if is_current {
            self.in_flight = None;
        }
        match answer {
            // This includes the answer to an attempt that timed out: the store did renew the claim,
            // counted from when that attempt was sent. But if it does not extend trust, it is
            // outdated, and must not clear a later failure.
            Answer::Renewed { remaining } => {
                let until = self.timing.trusted_until(sent, remaining);
                if is_current || until > self.trusted_until {
                    self.next_attempt = self.next_attempt.max(sent.after(self.timing.renew_every()));
                    self.backoff.reset();
                    self.jeopardy = None;
                    self.on_renewed(until, remaining, actions);
                    // A term can outlast its last call, and then needs another one in the next outage.
                    if now < self.trusted_until.before(self.timing.grace()) {
                        self.last_call_made = false;
                    }
                }
            }
            Answer::NotHolder(answer) => self.end(LostCause::NotHolder(answer), actions),
            Answer::Failed(error) if is_current => {
                self.on_failure(now, JeopardyCause::Store(error), actions);
            }
            // The attempt was already counted as a failure when it timed out, but its error may say why.
            Answer::Failed(error) => {
                if self.jeopardy.as_ref().is_some_and(is_timeout) {
                    self.set_jeopardy(JeopardyCause::Store(error), actions);
                }
            }
        }
    }

    /// Extends trust to `until` if that is later, reports a clock anomaly if there is one, and announces that
    /// the lease is held.
    fn on_renewed(&mut self, until: Moment, remaining: Duration, actions: &mut Vec<Action>) {
        let asked = self.timing.ttl();
        if remaining > asked {
            actions.push(Action::Anomaly(Anomaly { asked, remaining }));
        }
        if until > self.trusted_until {
            self.trusted_until = until;
            actions.push(Action::Extend(until));
        }
        actions.push(Action::Announce(Standing::Held { until: self.trusted_until }));
    }

    /// Schedules a retry, and puts the lease in jeopardy.
    fn on_failure(&mut self, now: Moment, cause: JeopardyCause, actions: &mut Vec<Action>) {
        // Wait at most a third of the remaining trust, so that more attempts fit. The minimum prevents a hot
        // loop.
        let retry_floor = (self.timing.renew_every() / 16).clamp(MIN_RETRY_FLOOR, MAX_RETRY_FLOOR);
        let remaining_trust = self.trusted_until.since(now);
        let delay = self.backoff.next_delay().min(remaining_trust / 3).max(retry_floor);
        self.next_attempt = now.after(delay);
        self.set_jeopardy(cause, actions);
    }

    /// Records why renewals fail. Consecutive failures of one kind are announced once.
    fn set_jeopardy(&mut self, cause: JeopardyCause, actions: &mut Vec<Action>) {
        if is_timeout(&cause) && matches!(self.jeopardy, Some(JeopardyCause::Store(_))) {
            return;
        }
        let is_announced = self.jeopardy.as_ref().is_some_and(|previous| same_kind(previous, &cause));
        self.jeopardy = Some(cause.clone());
        if !is_announced {
            actions.push(Action::Announce(Standing::Jeopardy { until: self.trusted_until, cause }));
        }
    }

    /// Handles the deadlines that have passed, and schedules the next wake-up.
    fn handle_deadlines(&mut self, now: Moment, actions: &mut Vec<Action>) {
        if self.is_over {
            return;
        }
        if now >= self.trusted_until {
            let is_worker_stuck = self.jeopardy == Some(JeopardyCause::NoHeartbeat);
            self.end(if is_worker_stuck { LostCause::NoHeartbeat } else { LostCause::Expired }, actions);
            return;
        }

        self.time_out_renewal(now, actions);
        self.renew_if_due(now, actions);
        if self.last_call_at().is_some_and(|at| now >= at) {
            self.last_call_made = true;
            actions.push(Action::LastCall { within: self.trusted_until.since(now) });
        }
        actions.push(Action::WakeAt(self.next_deadline()));
    }

    /// Fails the renewal in flight if its timeout has passed.
    fn time_out_renewal(&mut self, now: Moment, actions: &mut Vec<Action>) {
        if let Some(attempt) = self.in_flight
            && now >= attempt.give_up_at
        {
            self.in_flight = None;
            let waited = attempt.give_up_at.since(attempt.sent);
            let error = StoreError::new(StoreErrorKind::TimedOut(waited), Verb::Renew, "its store");
            self.on_failure(now, JeopardyCause::Store(error), actions);
        }
    }

    /// Sends a renewal if one is due or a recheck is pending, unless another is in flight. If the worker is
    /// stuck, a due renewal counts as failed instead, and a recheck is dropped.
    fn renew_if_due(&mut self, now: Moment, actions: &mut Vec<Action>) {
        let is_due = now >= self.next_attempt;
        let needs_renewal = is_due || self.needs_recheck;
        if self.in_flight.is_some() || !needs_renewal {
            return;
        }
        self.needs_recheck = false;

        let is_worker_stuck = self.max_silence.is_some_and(|max| now.since(self.last_heartbeat) > max);
        if is_worker_stuck {
            // Send no request: any renewal would extend the lease of a stuck worker.
            if is_due {
                self.on_failure(now, JeopardyCause::NoHeartbeat, actions);
            }
            return;
        }

        // Time out after a third of the remaining trust, so that more attempts fit.
        let remaining_trust = self.trusted_until.since(now);
        let give_up_after = (remaining_trust / 3).max(MIN_ATTEMPT_TIMEOUT).min(remaining_trust);
        self.in_flight = Some(Attempt { sent: now, give_up_at: now.after(give_up_after) });
        actions.push(Action::Renew { sent: now, give_up_after });
    }

    /// Returns when to ask the worker to stop, or `None` if it was already asked or has no grace period.
    fn last_call_at(&self) -> Option<Moment> {
        if self.timing.grace().is_zero() || self.last_call_made {
            return None;
        }
        Some(self.trusted_until.before(self.timing.grace()))
    }

    fn next_deadline(&self) -> Moment {
        let renewal_deadline = self.in_flight.map_or(self.next_attempt, |attempt| attempt.give_up_at);
        let deadline = renewal_deadline.min(self.trusted_until);
        self.last_call_at().map_or(deadline, |at| deadline.min(at))
    }

    fn end(&mut self, cause: LostCause, actions: &mut Vec<Action>) {
        self.is_over = true;
        actions.push(Action::Announce(Standing::Lost { cause: cause.clone() }));
        actions.push(Action::End(cause));
    }
}

const fn is_timeout(cause: &JeopardyCause) -> bool {
    matches!(cause, JeopardyCause::Store(error) if matches!(error.kind(), StoreErrorKind::TimedOut(_)))
}

/// Returns whether two failures are of the same kind. Their details are ignored, or each timeout would be
/// announced again because its duration differs.
fn same_kind(a: &JeopardyCause, b: &JeopardyCause) -> bool {
    match (a, b) {
        (JeopardyCause::Store(a), JeopardyCause::Store(b)) => {
            discriminant(a.kind()) == discriminant(b.kind())
        }
        (a, b) => a == b,
    }
}
