//! How much one request to the database may carry.

use super::health::Check;
use crate::database::{Answer, Fault};
use std::time::Duration;
use tokio::time::Instant;

/// What a batch may take beyond the time of a single item. If that time is longer, it may take it once more.
pub(crate) const BUDGET: Duration = Duration::from_millis(500);

/// Smaller batches would spend most of their time on being sent.
const SHORTEST: usize = 32;
const EXPECT_CALLS_FOR: Duration = Duration::from_secs(1);

/// Shrinks when batches fail or take too long, and grows while they are quick.
pub(crate) struct Limit {
    size: usize,
    most: usize,
    /// The time of the latest batch of one item, or of a quicker one since. Smaller batches would not save it.
    latency: Duration,
    /// The size and time of a batch that took too long. A single item goes next, and shows how much of that was latency.
    slow: Option<(usize, Duration)>,
    /// Whether the latest page has failed. A single row is asked for next, and shows whether the size was the cause.
    has_failed: bool,
}

impl Limit {
    pub(crate) const fn new(most: usize) -> Self {
        Self { size: most, most, latency: Duration::ZERO, slow: None, has_failed: false }
    }

    pub(crate) const fn get(&self) -> usize {
        if self.slow.is_some() || self.has_failed { 1 } else { self.size }
    }

    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// To a quarter of a batch that has failed, or further if it would still exceed the budget.
    pub(crate) fn shrink(&mut self, failed: usize, took: Duration) {
        self.size = (failed / ((took.as_millis() / BUDGET.as_millis()) as usize).max(4)).clamp(1, self.size);
    }

    pub(crate) fn adapt(&mut self, size: usize, is_single: bool, took: Duration) {
        let latency = if is_single { took } else { self.latency.min(took) };
        let budget = latency.max(BUDGET);
        let scale = |size: usize, to: Duration, from: Duration| {
            usize::try_from(size as u128 * to.as_micros() / from.as_micros().max(1)).unwrap_or(usize::MAX)
        };
        if let Some((size, took)) = self.slow.take() {
            self.size = scale(size, budget, took.saturating_sub(latency)).clamp(1, self.size);
        } else if took > latency + budget * 3 / 2 {
            self.slow = Some((size, took));
        } else {
            // As if none of the time were latency, because that may have been measured with one large item.
            self.size = scale(size, latency + budget, took).min(size * 4).clamp(self.size, self.most);
        }
        self.latency = latency;
    }

    /// Asks for as many rows as the limit allows; `count` finds their number in the answer. Returns the answer, and whether
    /// there may be more. The caller records a failure.
    pub(crate) async fn page<'a, T>(
        &mut self,
        check: &Check,
        ask: impl Fn(u32) -> Answer<'a, T>,
        count: fn(&T) -> usize,
    ) -> Result<(T, bool), Fault> {
        loop {
            let (size, sent) = (self.get(), Instant::now());
            let answer = check.wait(ask(size as u32)).await;
            self.has_failed = answer.is_err();
            match answer {
                Ok(answer) => {
                    let found = count(&answer);
                    check.record(None);
                    self.adapt(found, found <= 1, sent.elapsed());
                    return Ok((answer, found == size));
                }
                Err(_) if size > 1 => self.shrink(size, sent.elapsed()),
                Err(fault) => return Err(fault),
            }
        }
    }
}

/// How large a batch may get by work that nobody waits for. A call waits for the batch under way and for its own, so while there
/// are calls, a backlog gets batches that take about twice as long as the quickest.
pub(super) struct ShortLimit {
    size: usize,
    called_at: Option<Instant>,
}

impl ShortLimit {
    pub(super) const fn new() -> Self {
        Self { size: SHORTEST, called_at: None }
    }

    pub(super) fn note_call(&mut self) {
        self.called_at = Some(Instant::now());
    }

    pub(super) fn get(&self) -> usize {
        if self.called_at.is_some_and(|at| at.elapsed() < EXPECT_CALLS_FOR) { self.size } else { usize::MAX }
    }

    pub(super) fn adapt(&mut self, size: usize, took: Duration, limit: &Limit) {
        if size < self.size {
            return;
        }
        self.size = match took <= 2 * limit.latency {
            true => (self.size + self.size / 4).min(limit.most),
            false => (self.size - self.size / 4).max(SHORTEST),
        };
    }
}

#[test]
fn the_time_of_one_large_row_does_not_pass_for_latency_that_more_rows_could_share() {
    let (mut limit, row) = (Limit::new(1024), Duration::from_millis(800));
    limit.shrink(800, 10 * BUDGET);
    limit.adapt(50, true, row);
    limit.adapt(55, false, row);
    assert_eq!(limit.get(), 110);
}
