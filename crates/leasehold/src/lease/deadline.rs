//! When a call gives up.
//!
//! That is the end of its wait. But the shortest wait must get a free lease from a slow store, so the caller may
//! stay for as long as the store answers each step in time. The times of unanswered steps never add up.

use crate::{
    acquisition::AcquireOptions,
    context::Context,
    queue::{Progress, STALE_AFTER},
};
use leasehold_core::{Moment, campaign::Patience};
use std::time::Duration;

/// The least time that the store has for an answer, however short the wait is.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A try names no time, and the join that it waits for may lose many swaps to other nodes. So a store that has
/// answered gets the time of so many answers.
const ANSWERS_OF_A_TRY: u32 = 2;

#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline {
    begun: Moment,
    patience: Patience,
    pub(super) time_for_answer: Duration,
    /// Whether the caller awaits the store's answers beyond its wait.
    pub(super) awaits_answers: bool,
}

impl Deadline {
    pub(super) fn new(ctx: &Context, options: &AcquireOptions) -> Self {
        let time_for_answer = time_for_answer(ctx, options);
        let awaits_answers = match options.patience {
            Patience::Until(end) => end.since(options.begun) < time_for_answer,
            patience => patience == Patience::Try,
        };
        Self { begun: options.begun, patience: options.patience, time_for_answer, awaits_answers }
    }

    /// `None` for a try, and for a wait without a limit.
    pub(super) const fn end_of_wait(&self) -> Option<Moment> {
        if let Patience::Until(end) = self.patience { Some(end) } else { None }
    }

    /// When to give up, or at least to ask this again. `progress` is called only if it matters by now.
    pub(super) fn at(&self, now: Moment, progress: impl FnOnce() -> Progress) -> Option<Moment> {
        if !self.awaits_answers {
            return self.end_of_wait();
        }
        let least = self.end_of_wait().max(Some(self.begun.after(self.time_for_answer)));
        if Some(now) < least {
            return least;
        }
        let Progress { answered_at, asked_at } = progress();
        let Some(answered_at) = answered_at.filter(|at| self.counts_answer(*at)) else { return least };
        // Other answers give no more time to a request that hangs.
        let since = asked_at.map_or(answered_at, |at| at.min(answered_at)).max(self.begun);
        let answers = if self.patience == Patience::Try { ANSWERS_OF_A_TRY } else { 1 };
        least.max(Some(since.after(self.time_for_answer * answers)))
    }

    /// Whether this is a try on a store that is not silent. Its own request then ends by its own limits.
    pub(super) fn is_answered_try(&self, progress: Progress) -> bool {
        self.patience == Patience::Try && progress.answered_at.is_some_and(|at| self.counts_answer(at))
    }

    /// A caller does not repeat a read from just before its call.
    fn counts_answer(&self, at: Moment) -> bool {
        at.after(STALE_AFTER) >= self.begun
    }
}

pub(super) fn time_for_answer(ctx: &Context, options: &AcquireOptions) -> Duration {
    ANSWER_WITHIN.max(ctx.store.time_limit().min(options.timing.ttl()) / 2)
}
