//! Random numbers that a seed reproduces, on every machine and with every version of every crate.

use leasehold_core::AttemptId;
use std::time::Duration;

/// A SplitMix64 generator (Steele, Lea, Flood 2014). It is implemented here, so that no update of a
/// dependency changes what a seed does.
#[derive(Debug, Clone)]
pub(super) struct SplitMix64 {
    state: u64,
}

impl SplitMix64 {
    pub(super) const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    pub(super) const fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, which must not be zero. The modulo bias is too small to matter here.
    pub(super) const fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    /// Returns one of `choices`, which must not be empty.
    pub(super) fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Returns true with a probability of `chance / 1000`.
    pub(super) const fn per_mille(&mut self, chance: u64) -> bool {
        self.below(1000) < chance
    }

    /// Returns a duration from `min` to `max`, inclusive.
    pub(super) fn between(&mut self, min: Duration, max: Duration) -> Duration {
        let span_nanos = max.saturating_sub(min).as_nanos() as u64;
        min + Duration::from_nanos(self.below(span_nanos + 1))
    }

    pub(super) fn attempt_id(&mut self) -> AttemptId {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.next_u64().to_le_bytes());
        bytes[8..].copy_from_slice(&self.next_u64().to_le_bytes());
        AttemptId::from_bytes(bytes)
    }
}
