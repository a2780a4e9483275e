//! Computes when a caller stops waiting for a lease.
//!
//! Normally that is the end of its wait. But even the shortest wait must get a free lease from a slow store,
//! so the deadline is extended while the store answers each step in time. Unanswered steps never extend it.

use crate::{
    acquisition::AcquireOptions,
    context::Context,
    queue::{Progress, STALE_AFTER},
};
use leasehold_core::{Moment, campaign::Patience};
use std::time::Duration;

/// The lower bound of the store's response timeout, however short the caller's wait is.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Multiplies the response timeout of a `try_once`, once the store has answered at all. Such a call has no
/// time limit of its own, and joining a shared lease may take many compare-and-swap attempts.
const TRY_TIMEOUT_FACTOR: u32 = 2;

/// The time limit of one call, and the rules for extending it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline {
    begun: Moment,
    /// The limit that the caller has set: a single try, a point in time, or none.
    patience: Patience,
    /// The store's response timeout. See [`response_timeout`].
    pub(super) response_timeout: Duration,
    /// Whether the deadline may be extended past the caller's limit while the store keeps answering.
    pub(super) awaits_answers: bool,
}

impl Deadline {
    pub(super) fn new(ctx: &Context, options: &AcquireOptions) -> Self {
        let response_timeout = response_timeout(ctx, options);
        let awaits_answers = match options.patience {
            Patience::Until(end) => end.since(options.begun) < response_timeout,
            Patience::Try => true,
            Patience::Forever => false,
        };
        Self { begun: options.begun, patience: options.patience, response_timeout, awaits_answers }
    }

    /// Returns the end of the caller's wait, or `None` for `try_once` or an unlimited wait.
    pub(super) const fn end_of_wait(&self) -> Option<Moment> {
        if let Patience::Until(end) = self.patience { Some(end) } else { None }
    }

    /// Returns the current deadline, or `None` for an unlimited wait. Call this again when it has passed,
    /// because the store's progress may have extended it. `progress` is called only when needed.
    pub(super) fn at(&self, now: Moment, progress: impl FnOnce() -> Progress) -> Option<Moment> {
        if !self.awaits_answers {
            return self.end_of_wait();
        }
        let first_answer_due = self.begun.after(self.response_timeout);
        let minimum = self.end_of_wait().map_or(first_answer_due, |end| end.max(first_answer_due));
        if now < minimum {
            return Some(minimum);
        }

        let Progress { answered_at, asked_at } = progress();
        let Some(answered_at) = answered_at.filter(|at| self.is_recent_answer(*at)) else {
            return Some(minimum);
        };
        // Count from the unanswered request if that is older than the last answer. Otherwise answers to other
        // requests would keep extending the wait for one that hangs.
        let since = asked_at.map_or(answered_at, |at| at.min(answered_at)).max(self.begun);
        let factor = if self.patience == Patience::Try { TRY_TIMEOUT_FACTOR } else { 1 };
        Some(minimum.max(since.after(self.response_timeout * factor)))
    }

    /// Returns whether this is a `try_once` call and the store has answered. From then on, only the request's
    /// own timeouts apply.
    pub(super) fn is_answered_try(&self, progress: Progress) -> bool {
        self.patience == Patience::Try && progress.answered_at.is_some_and(|at| self.is_recent_answer(at))
    }

    /// Returns whether a response received at `at` counts as progress for this call. It may predate the call
    /// by up to [`STALE_AFTER`], because the queue reuses recent reads.
    fn is_recent_answer(&self, at: Moment) -> bool {
        at.after(STALE_AFTER) >= self.begun
    }
}

/// Returns the response timeout, after which the store counts as unresponsive: half of the store's request
/// timeout or of the ttl, whichever is shorter, but at least [`ANSWER_WITHIN`]. For example, a request
/// timeout of 8 s and a ttl of 10 s give 4 s.
pub(super) fn response_timeout(ctx: &Context, options: &AcquireOptions) -> Duration {
    ANSWER_WITHIN.max(ctx.store.time_limit().min(options.timing.ttl()) / 2)
}
