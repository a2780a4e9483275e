//! The state machine that decides when a caller stops waiting for a lease. It uses no clock and no I/O.
//!
//! ```text
//!                  ┌── offer ──► Request
//!                  │                │ not granted
//! Backlog ──────► Queue ◄───────────┘
//!    │             │ the wait is over
//!    │             ▼
//!    └─────────► LastTry ──────► Overdue
//!  an exclusive try
//! ```
//!
//! Normally a caller gives up at its own time limit. But even the shortest wait must get a free lease from a
//! slow store, so it goes on while the store answers each step within the [`progress_timeout`]. Unanswered
//! steps never extend it. `Lease::wait` and `Lease::try_once` promise the resulting times, and the unit tests
//! check them. The retries of a single request are decided by a campaign, which does not know its caller's
//! deadline, because the next caller may inherit it.
//!
//! * **On a silent store**, a call returns after its wait or the progress timeout, whichever is longer, or
//!   sooner if its own request fails. An exclusive try takes 5 s more to learn the outcome of its request.
//! * **On a slow store**, a wait of at least the progress timeout ends on time. A shorter one, and a sharer that
//!   may join the current shared term, stay until they are served or refused, while each step is answered in
//!   time. If many nodes join at once, a join is repeated for up to 30 s.
//! * **In the backlog**, a try or a short wait stays until its lane is as old as the progress timeout. So it
//!   survives a burst, but leaves a lasting overload at the end of its wait, or after 0.5 s. A silence of the
//!   store does not age a lane, and callers then stay as long as on a silent store.
//! * **At the end of a short exclusive wait**, the caller asks once for each place that seems free. If other
//!   callers of its node still wait, it leaves out the places that were held during its wait.

#[cfg(test)]
mod tests;

use crate::node::queue::{Access, Progress, STALE_AFTER};
use leasehold_core::{Moment, internal::campaign::Patience};
use std::time::Duration;

/// The lower bound of the progress timeout.
const MIN_PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// Multiplies the progress timeout of a `try_once`, once the store has answered at all. Such a call has no
/// time limit of its own, and joining a shared lease may take many compare-and-swap attempts.
const TRY_TIMEOUT_FACTOR: u32 = 2;
/// Even in a lasting overload, a try or a short wait stays in the backlog for this long.
const MIN_BACKLOG_STAY: Duration = Duration::from_millis(500);
/// An exclusive try that was sent has this much more time to learn its outcome. One that the node has held back
/// should survive the same silences.
const EXTRA_STAY_OF_TRY: Duration = Duration::from_secs(5);
/// How often a lease whose renewal seems overdue is requested, to find out whether its holder is alive.
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long an exclusive caller that has timed out still waits for the sharers to be read and a barrier to be
/// set.
pub(super) const EXAMINE_SHARERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the time without an answer after which a caller takes the store for silent: half of the store's
/// time limit or of the ttl, whichever is shorter, but at least [`MIN_PROGRESS_TIMEOUT`].
pub(super) fn progress_timeout(store_time_limit: Duration, ttl: Duration) -> Duration {
    MIN_PROGRESS_TIMEOUT.max(store_time_limit.min(ttl) / 2)
}

/// One caller's wait. Its owner reports each change of phase, and calls [`Self::step`] whenever it wakes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    begun: Moment,
    /// The time limit that the caller has set.
    patience: Patience,
    access: Access,
    progress_timeout: Duration,
    /// Whether the caller has no time left to wait for a holder: it used `try_once`, or is a sharer in
    /// [overtime](Step::Overtime).
    is_impatient: bool,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The hold has not been admitted. `stay` is how long after its beginning its lane is as old as the
    /// progress timeout.
    Backlog { stay: Duration, is_in_overtime: bool },
    /// The caller waits for an offer of its node's queue.
    Queue,
    /// The request for an offer is under way.
    Request {
        /// Whether the store's progress extends the caller's time limit.
        is_extensible: bool,
        /// Whether another caller has begun the request.
        is_inherited: bool,
    },
    /// The caller asks once for each place that may be free, outside of the queue.
    LastTry {
        /// When the store last answered this caller.
        answered_at: Option<Moment>,
        /// Whether the request under way has failed.
        has_failed: bool,
    },
    /// The caller polls a lease whose holder may be dead. That ends by the lease's ttl.
    Overdue,
}

/// What the caller must do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Keep waiting, and step again by this time, if there is one.
    Continue(Option<Moment>),
    /// The caller's time limit has passed, but it stays, because it may be served without waiting for a
    /// holder. Tell the backlog or the queue, and step again. Each of them gets this at most once.
    Overtime,
    GiveUp,
}

/// Events.
impl Wait {
    /// Begins a wait. The next event is [`Self::on_admitted`] or [`Self::set_lane_age`].
    pub(super) fn new(begun: Moment, patience: Patience, access: Access, progress_timeout: Duration) -> Self {
        let phase = Phase::Backlog { stay: progress_timeout, is_in_overtime: false };
        Self { begun, patience, access, progress_timeout, is_impatient: patience == Patience::Try, phase }
    }

    /// The hold waits in a lane of the backlog that has this age now. A silence of the store lowers it.
    pub(super) fn set_lane_age(&mut self, now: Moment, lane_age: Duration) {
        debug_assert!(matches!(self.phase, Phase::Backlog { .. }), "{self:?}");
        if let Phase::Backlog { stay, .. } = &mut self.phase {
            *stay = (now.since(self.begun) + self.progress_timeout).saturating_sub(lane_age);
        }
    }

    /// The hold may use the store.
    pub(super) fn on_admitted(&mut self) {
        debug_assert!(matches!(self.phase, Phase::Backlog { .. }), "{self:?}");
        self.phase = if self.joins_queue() {
            Phase::Queue
        } else {
            Phase::LastTry { answered_at: None, has_failed: false }
        };
    }

    /// The queue has offered a place. `was_refused` says whether this caller has found that place held before.
    pub(super) fn on_offer(&mut self, was_refused: bool, is_inherited: bool, progress: Progress) {
        debug_assert_eq!(self.phase, Phase::Queue);
        // A short wait has one try for each place. A join is always extended, or a sharer with a long wait
        // could fail where one with a short wait would succeed.
        let is_extensible = self.is_impatient || (self.is_short() && !was_refused) || self.may_join(progress);
        self.phase = Phase::Request { is_extensible, is_inherited };
    }

    /// The request under way has failed, and will be repeated. It is not merely slow, so it no longer extends
    /// a `wait`.
    pub(super) fn on_failure(&mut self) {
        let is_try = self.patience == Patience::Try;
        match &mut self.phase {
            Phase::Request { is_extensible, .. } => *is_extensible = is_try,
            Phase::LastTry { has_failed, .. } => *has_failed = true,
            Phase::Overdue => {}
            Phase::Backlog { .. } | Phase::Queue => debug_assert!(false, "no request is under way: {self:?}"),
        }
    }

    /// The store has answered the caller's request, or its read of all places.
    pub(super) fn on_answer(&mut self, now: Moment) {
        match self.phase {
            Phase::Request { .. } => self.phase = Phase::Queue,
            Phase::LastTry { .. } => {
                self.phase = Phase::LastTry { answered_at: Some(now), has_failed: false }
            }
            Phase::Overdue => {}
            Phase::Backlog { .. } | Phase::Queue => debug_assert!(false, "no request is under way: {self:?}"),
        }
    }

    /// The caller leaves the queue unserved. Returns whether it still asks for the places that may be free. A
    /// short wait does, so that it succeeds whenever `try_once` would.
    pub(super) fn on_queue_left(&mut self, progress: Progress) -> bool {
        debug_assert_eq!(self.phase, Phase::Queue);
        self.phase = Phase::LastTry { answered_at: progress.answered_at, has_failed: false };
        let asks_again = self.is_short() && !self.is_impatient;
        debug_assert!(!asks_again || !self.access.is_shared(), "a short sharer goes into overtime: {self:?}");
        asks_again
    }

    /// The holder of a lease seems to have missed its renewal, and has `remaining` left. Returns when to ask
    /// for the lease again.
    pub(super) fn on_overdue(&mut self, now: Moment, remaining: Duration) -> Moment {
        debug_assert!(matches!(self.phase, Phase::LastTry { .. } | Phase::Overdue), "{self:?}");
        self.phase = Phase::Overdue;
        now.after(remaining.min(OVERDUE_POLL_INTERVAL))
    }
}

/// Decisions.
impl Wait {
    /// Decides whether the caller keeps waiting. During a request, `progress.asked_at` is when that began.
    pub(super) fn step(&mut self, now: Moment, progress: Progress) -> Step {
        let deadline = self.deadline(now, progress);
        if deadline.is_none_or(|deadline| now < deadline) {
            return Step::Continue(deadline);
        }
        debug_assert!(self.patience != Patience::Forever, "{self:?}");
        debug_assert!(self.end().is_none_or(|end| now >= end), "a wait must not end early: {self:?}");

        match self.phase {
            Phase::Backlog { stay, is_in_overtime: false } => {
                self.phase = Phase::Backlog { stay, is_in_overtime: true };
                Step::Overtime
            }
            // A sharer may have waited only for this node, or for an exclusive caller that has left unnoticed.
            Phase::Queue
                if self.access.is_shared()
                    && !self.is_impatient
                    && (self.is_short() || self.may_join(progress)) =>
            {
                self.is_impatient = true;
                Step::Overtime
            }
            _ => Step::GiveUp,
        }
    }

    /// Returns when [`Self::step`] must be called next, or `None` if no time limit applies. The store's
    /// progress may have moved the deadline by then.
    pub(super) fn deadline(&self, now: Moment, progress: Progress) -> Option<Moment> {
        match self.phase {
            Phase::Backlog { is_in_overtime: false, .. } => self.limit_or_at_least(Duration::ZERO),
            // A try or a short wait must survive a burst or a slow store, so it stays until its lane is as
            // old as the progress timeout. More time would only prolong a lasting overload.
            Phase::Backlog { stay, is_in_overtime: true } => {
                self.limit_or_at_least(stay.max(MIN_BACKLOG_STAY).min(self.longest_stay()))
            }
            Phase::Queue if self.is_impatient => self.extended_deadline(now, progress),
            Phase::Request { is_extensible: true, is_inherited } => {
                let deadline = self.extended_deadline(now, progress)?;
                // Once the store has answered a `try_once`, its own request has only the limits of a request.
                let is_own_try = self.patience == Patience::Try && !is_inherited;
                let is_unlimited = is_own_try && now >= deadline && self.recent_answer(progress).is_some();
                (!is_unlimited).then_some(deadline)
            }
            Phase::LastTry { answered_at, has_failed: false } if !self.is_impatient => {
                self.extended_deadline(now, Progress { answered_at, ..progress })
            }
            Phase::Queue | Phase::Request { .. } | Phase::LastTry { .. } => self.end(),
            Phase::Overdue => None,
        }
    }

    /// Returns whether the hold joins the queue of its lease. An exclusive `try_once` asks the store directly.
    pub(super) fn joins_queue(&self) -> bool {
        self.patience != Patience::Try || self.access.is_shared()
    }

    /// Returns whether it is too late to admit the hold, because even its longest stay in the backlog is over.
    pub(super) fn is_too_late_to_admit(&self, now: Moment) -> bool {
        self.limit_or_at_least(self.longest_stay()).is_some_and(|deadline| now >= deadline)
    }

    /// Returns how long a try or a short wait stays in the backlog while the store stands still.
    fn longest_stay(&self) -> Duration {
        let is_exclusive_try = self.patience == Patience::Try && self.access == Access::Exclusive;
        let extra = if is_exclusive_try { EXTRA_STAY_OF_TRY } else { Duration::ZERO };
        self.progress_timeout + extra
    }

    /// Returns whether the caller gives up as soon as it finds a holder in its way.
    pub(super) const fn is_impatient(&self) -> bool {
        self.is_impatient
    }

    pub(super) const fn access(&self) -> Access {
        self.access
    }

    pub(super) const fn progress_timeout(&self) -> Duration {
        self.progress_timeout
    }

    /// Returns the end of the caller's `wait`, or `None` for `try_once` or an unlimited wait.
    const fn end(&self) -> Option<Moment> {
        if let Patience::Until(end) = self.patience { Some(end) } else { None }
    }

    /// Returns whether the caller's `wait` is shorter than the progress timeout.
    fn is_short(&self) -> bool {
        self.end().is_some_and(|end| end.since(self.begun) < self.progress_timeout)
    }

    /// Returns whether the caller is a sharer beside a shared term.
    const fn may_join(&self, progress: Progress) -> bool {
        self.access.is_shared() && progress.has_shared_term
    }

    /// Returns the caller's time limit, but no earlier than `min_wait` after the call began. `None` for an
    /// unlimited wait.
    fn limit_or_at_least(&self, min_wait: Duration) -> Option<Moment> {
        let earliest = self.begun.after(min_wait);
        match self.patience {
            Patience::Forever => None,
            Patience::Try => Some(earliest),
            Patience::Until(end) => Some(end.max(earliest)),
        }
    }

    /// Returns the deadline of a caller that stays while the store answers each step in time.
    fn extended_deadline(&self, now: Moment, progress: Progress) -> Option<Moment> {
        let minimum = self.limit_or_at_least(self.progress_timeout)?;
        if now < minimum {
            return Some(minimum);
        }
        let Some(answered_at) = self.recent_answer(progress) else { return Some(minimum) };
        // Count from the unanswered request if that is older than the last answer. Otherwise answers to other
        // requests would keep extending the wait for one that hangs.
        let since = progress.asked_at.map_or(answered_at, |at| at.min(answered_at)).max(self.begun);
        let factor = if self.patience == Patience::Try { TRY_TIMEOUT_FACTOR } else { 1 };
        Some(minimum.max(since.after(self.progress_timeout * factor)))
    }

    /// Returns when the store last answered, if that counts for this call. The answer may predate the call by
    /// up to [`STALE_AFTER`], because the queue reuses recent reads.
    fn recent_answer(&self, progress: Progress) -> Option<Moment> {
        progress.answered_at.filter(|at| at.after(STALE_AFTER) >= self.begun)
    }
}
