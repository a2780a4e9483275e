//! Limits the throughput of the simulated store, which then serves one request at a time.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// Divides the store's time into slots of one request each.
///
/// The simulation runs the same tick of time once for each process, one after another. Requests therefore do
/// not arrive in the order of their simulated times, and a single "busy until" time would not do. Slots are
/// reserved individually, so that a request can fill a gap before one that is already booked.
#[derive(Debug)]
pub(crate) struct Capacity {
    /// The start of slot 0.
    origin: Instant,
    slot_length: Duration,
    /// How long each process runs before the next one does.
    tick: Duration,
    taken: Mutex<TakenSlots>,
}

#[derive(Debug, Default)]
struct TakenSlots {
    /// Each slot below this one is taken, or lies in the past for every process.
    first_free: u32,
    /// The taken slots from `first_free` on.
    later: BTreeSet<u32>,
}

impl Capacity {
    pub(crate) fn new(requests_per_second: u32, tick: Duration) -> Self {
        let slot_length = Duration::from_secs(1) / requests_per_second;
        Self { origin: Instant::now(), slot_length, tick, taken: Mutex::default() }
    }

    /// Waits until a request is served. The request uses its slot even if the future is dropped, as on a real
    /// server.
    pub(crate) async fn serve(&self) {
        let slot = self.reserve_slot();
        let slot_end = self.origin + self.slot_length * (slot + 1);
        sleep_until(slot_end).await;
    }

    /// Reserves the first free slot from now on, and returns its index.
    fn reserve_slot(&self) -> u32 {
        let slot_at = |time: Duration| time.div_duration_f64(self.slot_length) as u32;
        let now = self.origin.elapsed();
        let taken = &mut *self.taken.lock().unwrap_or_else(PoisonError::into_inner);

        // No process lags by more than one tick, so older slots can be forgotten.
        taken.first_free = taken.first_free.max(slot_at(now.saturating_sub(self.tick)));
        taken.later = taken.later.split_off(&taken.first_free);
        while taken.later.remove(&taken.first_free) {
            taken.first_free += 1;
        }

        let mut slot = taken.first_free.max(slot_at(now));
        while !taken.later.insert(slot) {
            slot += 1;
        }
        slot
    }
}
