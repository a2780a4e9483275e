//! Adaptive limits for the size of a request to the database.
//!
//! The duration of a request is a fixed latency plus a transfer time that grows with its size. Only the
//! transfer time is limited, so a distant database keeps large batches, and a narrow link gets small ones.
//!
//! [`Limit`] applies both to a *batch* of queued items, and to a *page* of rows that one statement reads or
//! deletes. [`ShortLimit`] further restricts the batches of background work.

use super::health::Check;
use crate::database::{Answer, Fault};
use std::time::Duration;
use tokio::time::Instant;

/// How long a batch may take beyond the latency, and so how long it may delay the next batch. If the latency
/// is longer than this, a batch may take twice the latency. The value is a tenth of the default request
/// timeout.
pub(crate) const BUDGET: Duration = Duration::from_millis(500);

/// Controls how fast the limit changes. If a batch of size 100 fails, the limit drops to 25 or less. If it
/// succeeds, it can raise the limit to at most 400.
const RESIZE_FACTOR: usize = 4;
/// The lowest value of the [`ShortLimit`]. Smaller batches would be dominated by per-request overhead.
const MIN_SHORT_LIMIT: usize = 32;
/// How long after a call the [`ShortLimit`] applies. A backlog without any calls gets full batches again
/// after that.
const EXPECT_CALLS_FOR: Duration = Duration::from_secs(1);

/// The size of the next batch or page. It shrinks when requests fail or take too long, and grows while they
/// are quick.
pub(crate) struct Limit {
    size: usize,
    max_size: usize,
    /// The estimated fixed cost of a request: the duration of the latest single-item batch, or of a quicker
    /// batch since then.
    latency: Duration,
    /// A batch that took too long. The next request contains a single item, to measure how much of that time
    /// was latency.
    slow_batch: Option<SlowBatch>,
    /// Whether the latest page has failed. A single row is asked for next, and shows whether the size was the
    /// cause.
    has_failed: bool,
}

struct SlowBatch {
    size: usize,
    took: Duration,
}

/// The answer to a request for a limited number of rows.
pub(crate) struct LimitedAnswer<T> {
    pub(crate) answer: T,
    /// Whether the answer has reached the limit, so that there may be more rows.
    pub(crate) is_full: bool,
}

impl Limit {
    pub(crate) const fn new(max_size: usize) -> Self {
        Self { size: max_size, max_size, latency: Duration::ZERO, slow_batch: None, has_failed: false }
    }

    /// The size of the next request. It is 1 after a slow request, to measure the latency, and after a failed
    /// page, to rule out the size as the cause.
    pub(crate) const fn get(&self) -> usize {
        if self.slow_batch.is_some() || self.has_failed { 1 } else { self.size }
    }

    /// Whether the latest request of [`page`](Self::page) has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Lowers the limit to a quarter of `failed_size`, or further if a batch of that size would still exceed
    /// [`BUDGET`]. For example, a failure after 5 s (ten budgets) lowers it to a tenth.
    pub(crate) fn shrink(&mut self, failed_size: usize, took: Duration) {
        let budgets_taken = (took.as_millis() / BUDGET.as_millis()) as usize;
        let divisor = budgets_taken.max(RESIZE_FACTOR);
        self.size = (failed_size / divisor).clamp(1, self.size);
    }

    /// Adapts the limit to a successful batch whose items add up to `size`. `item_count` only tells whether
    /// there were several: the duration of a single item is taken as the latency.
    pub(crate) fn adapt(&mut self, size: usize, item_count: usize, took: Duration) {
        self.latency = if item_count <= 1 { took } else { self.latency.min(took) };
        let budget = self.latency.max(BUDGET);
        if let Some(slow_batch) = self.slow_batch.take() {
            let beyond_latency = slow_batch.took.saturating_sub(self.latency);
            self.size = scale(slow_batch.size, beyond_latency, budget).clamp(1, self.size);
        } else if took > self.latency + budget * 3 / 2 {
            // The limit aims at the budget, so only a batch that is well above it counts as slow.
            self.slow_batch = Some(SlowBatch { size, took });
        } else {
            // Grow cautiously: assume that the whole duration is proportional to the size, because the
            // latency is overestimated if it was measured with one large item.
            let fitting_size = scale(size, took, self.latency + budget);
            self.size = fitting_size.min(size * RESIZE_FACTOR).clamp(self.size, self.max_size);
        }
    }

    /// Asks for as many rows as the limit allows, and adapts the limit to the outcome. `count_rows` finds the
    /// number of rows in the answer.
    ///
    /// A failed request for several rows is retried with a single one. Success is recorded in `check`, but
    /// recording a returned error is left to the caller.
    pub(crate) async fn page<'a, T>(
        &mut self,
        check: &Check,
        request: impl Fn(u32) -> Answer<'a, T>,
        count_rows: fn(&T) -> usize,
    ) -> Result<LimitedAnswer<T>, Fault> {
        loop {
            let size = self.get();
            let sent_at = Instant::now();
            let answer = check.wait(request(size as u32)).await;
            self.has_failed = answer.is_err();
            match answer {
                Ok(answer) => {
                    let row_count = count_rows(&answer);
                    check.record_success();
                    self.adapt(row_count, row_count, sent_at.elapsed());
                    return Ok(LimitedAnswer { answer, is_full: row_count == size });
                }
                Err(_) if size > 1 => self.shrink(size, sent_at.elapsed()),
                Err(fault) => return Err(fault),
            }
        }
    }
}

/// Estimates the batch size that would complete in `target`, given that a batch of `size` needed `took`. If
/// 100 items took 2 s, then 25 fit into 500 ms.
fn scale(size: usize, took: Duration, target: Duration) -> usize {
    let scaled_size = size as u128 * target.as_micros() / took.as_micros().max(1);
    usize::try_from(scaled_size).unwrap_or(usize::MAX)
}

/// A tighter limit for background work, which applies while calls are arriving.
///
/// A call waits for the batch in flight and then for its own. To keep that wait short, this limit aims at
/// batches that take about twice the latency.
pub(super) struct ShortLimit {
    size: usize,
    last_call_at: Option<Instant>,
}

impl ShortLimit {
    pub(super) const fn new() -> Self {
        Self { size: MIN_SHORT_LIMIT, last_call_at: None }
    }

    pub(super) fn note_call(&mut self) {
        self.last_call_at = Some(Instant::now());
    }

    /// The current limit, or `usize::MAX` if there has been no recent call.
    pub(super) fn get(&self) -> usize {
        let expects_calls = self.last_call_at.is_some_and(|at| at.elapsed() < EXPECT_CALLS_FOR);
        if expects_calls { self.size } else { usize::MAX }
    }

    /// Adapts to a batch that has reached this limit. Raises the limit by a quarter if the batch took at most
    /// twice the latency, and lowers it by a quarter otherwise.
    pub(super) fn adapt(&mut self, size: usize, took: Duration, limit: &Limit) {
        // A batch below this limit does not show how long one at the limit takes.
        if size < self.size {
            return;
        }
        let quarter = self.size / 4;
        if took <= 2 * limit.latency {
            self.size = (self.size + quarter).min(limit.max_size);
        } else {
            self.size = (self.size - quarter).max(MIN_SHORT_LIMIT);
        }
    }
}

#[test]
fn growth_is_cautious_when_large_row_inflates_latency() {
    let mut limit = Limit::new(1024);
    let large_row_time = Duration::from_millis(800);
    limit.shrink(800, 10 * BUDGET);
    limit.adapt(50, 1, large_row_time);
    limit.adapt(55, 2, large_row_time);
    // The latency and the budget are both 800 ms, so the limit only doubles the last batch of 55.
    assert_eq!(limit.get(), 110);
}
