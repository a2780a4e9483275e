//! The clock of a simulated replica, with its own origin and rate.
//!
//! *World time* is the simulation's true time, and *local time* is what a replica's clock shows.

use leasehold_core::Moment;

const MILLION: u128 = 1_000_000;

/// A clock that is offset from the simulation's time, and runs slightly faster or slower.
#[derive(Debug, Clone, Copy)]
pub(super) struct SkewedClock {
    /// What the clock shows at the start of the simulation, in nanoseconds.
    pub(super) origin: u64,
    /// Its speed in millionths of the simulation's, so that 1,000,000 means no drift.
    pub(super) rate: u64,
}

impl SkewedClock {
    /// Converts a time of the simulation, in nanoseconds, to the time on this clock.
    pub(super) fn local_time(self, world: u64) -> Moment {
        let local = u128::from(world) * u128::from(self.rate) / MILLION;
        Moment::from_nanos(self.origin + local as u64)
    }

    /// Returns the first time of the simulation at which this clock shows `moment`.
    pub(super) fn world_time(self, moment: Moment) -> u64 {
        let local = u128::from(moment.as_nanos().saturating_sub(self.origin));
        (local * MILLION).div_ceil(u128::from(self.rate)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_time_round_trips_through_world_time() {
        for rate in [980_000, 1_000_000, 1_000_001, 1_020_000] {
            let clock = SkewedClock { origin: 12_345, rate };
            for world in [0, 1, 7, 999_999_999, 1_000_000_001, 86_400_000_000_000] {
                let reached = clock.world_time(clock.local_time(world));
                assert!(
                    reached <= world && clock.local_time(reached) >= clock.local_time(world),
                    "{rate} {world}"
                );
            }
        }
    }
}
