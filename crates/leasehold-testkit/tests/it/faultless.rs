//! Without faults, a faulty store behaves like the store itself.

use crate::memory::subject;
use leasehold_core::{ManualClock, MemoryStore};
use leasehold_testkit::{conformance::run_all, faults::FaultyStore};
use std::sync::Arc;

#[test]
fn every_case_holds() {
    run_all(|_| async {
        let clock = ManualClock::default();
        let store = MemoryStore::new(Arc::new(clock.clone()));
        subject(FaultyStore::new(Arc::new(store.clone())).0, store, clock)
    });
}
