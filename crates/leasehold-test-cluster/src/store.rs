//! Translates the faults of a host into a plan for its `FaultyStore`.

use crate::faults::Kind;
use leasehold_core::StoreErrorKind;
use leasehold_testkit::{Fault, Faults, faults::Mix};
use std::time::Duration;

/// The share of requests that a lossy store disturbs.
const LOSS_PROBABILITY: f64 = 0.25;
/// How long a lossy store holds back a request or a reply.
const LOSSY_DELAY: Duration = Duration::from_secs(3);
/// How many copies of its two faults a slow store adds to the mix.
///
/// On a slow store, every request draws a fault. If the store is also lossy, the mix has 12 slow and 4 lossy
/// entries, so a lossy fault is still drawn with [`LOSS_PROBABILITY`].
const SLOW_FAULT_WEIGHT: usize = 6;

/// Writes the faults of one host into the plan of its store. An outage overrides all other faults. `seed`
/// determines which requests are affected.
pub(crate) fn apply_faults(plan: &Faults, kinds: &[Kind], seed: u64) {
    let mut mix = Mix { seed, chance: 0.0, faults: Vec::new() };
    let mut outage = None;
    for &kind in kinds {
        match kind {
            Kind::StoreDown { hangs: true } => outage = Some(Fault::Hang),
            Kind::StoreDown { hangs: false } => outage = Some(Fault::Error(StoreErrorKind::Unreachable)),
            Kind::SlowStore { latency } => {
                mix.chance = 1.0;
                for _ in 0..SLOW_FAULT_WEIGHT {
                    mix.faults.extend([Fault::Slow(latency), Fault::Late(latency)]);
                }
            }
            Kind::LossyStore => {
                mix.chance = mix.chance.max(LOSS_PROBABILITY);
                mix.faults.extend([
                    Fault::LoseRequest,
                    Fault::LoseReply,
                    Fault::Straggle(LOSSY_DELAY),
                    Fault::Late(LOSSY_DELAY),
                ]);
            }
            _ => {}
        }
    }
    match outage {
        Some(outage) => plan.everything(&outage),
        None => plan.seeded(mix),
    }
}
