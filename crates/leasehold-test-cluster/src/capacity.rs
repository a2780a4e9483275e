//! A store that serves one request at a time.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// The store's time, in slots of one request. Processes run in turns, so a request can still get a slot before those of the last turn.
#[derive(Debug)]
pub(crate) struct Capacity {
    origin: Instant,
    slot_length: Duration,
    /// The length of a process's turn.
    tick: Duration,
    taken: Mutex<TakenSlots>,
}

#[derive(Debug, Default)]
struct TakenSlots {
    /// Each slot below this one is taken, or is over for all processes.
    first_free: u32,
    later: BTreeSet<u32>,
}

impl Capacity {
    pub(crate) fn new(requests_per_second: u32, tick: Duration) -> Self {
        let slot_length = Duration::from_secs(1) / requests_per_second;
        Self { origin: Instant::now(), slot_length, tick, taken: Mutex::default() }
    }

    /// Waits until a request is served. It costs its slot even if the caller leaves, as on a real server.
    pub(crate) async fn serve(&self) {
        sleep_until(self.origin + self.slot_length * (self.take_slot() + 1)).await;
    }

    fn take_slot(&self) -> u32 {
        let slot_at = |time: Duration| time.div_duration_f64(self.slot_length) as u32;
        let now = self.origin.elapsed();
        let taken = &mut *self.taken.lock().unwrap_or_else(PoisonError::into_inner);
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
