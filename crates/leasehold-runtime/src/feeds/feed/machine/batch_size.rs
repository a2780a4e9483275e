//! The number of records in the next batch, which follows the congestion window of TCP.
//!
//! After a failure it is 1, so that a handler that always fails or hangs is found out by its next call. It then
//! doubles up to half of the size that has failed, and from there grows by one. Further doubling would let a
//! handler that is only slow fail every few batches.

#[derive(Debug)]
pub(super) struct BatchSize {
    size: usize,
    /// The size up to which it doubles.
    threshold: usize,
    max: usize,
}

impl BatchSize {
    pub(super) const fn new(max: usize) -> Self {
        Self { size: max, threshold: max, max }
    }

    pub(super) const fn get(&self) -> usize {
        self.size
    }

    /// Forgets the failures, whose records are no longer next. A small batch could not outrun a feed's trimming.
    pub(super) const fn reset(&mut self) {
        *self = Self::new(self.max);
    }

    pub(super) fn on_commit(&mut self) {
        self.size = (self.size * 2).min(self.threshold).max(self.size + 1).min(self.max);
    }

    pub(super) const fn on_failure(&mut self, records: usize) {
        if records > 1 {
            self.threshold = records / 2;
        }
        self.size = 1;
    }
}
