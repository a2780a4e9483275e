//! A simulation in virtual time: candidates run the real state machines and lease rules over a faulty
//! network.
//!
//! Each seed determines a world: the number of replicas, the ttl, and the rates of faults. It runs through a
//! period of faults, and must settle after they have ended. Messages are delayed, lost and duplicated.
//! Processes crash, or are paused while their clocks run on. Clocks differ in rate. The code under test is
//! the code that ships: the state machines of `leasehold-core`, and [`Lease`](leasehold_core::internal::lease::Lease).
//!
//! The history of each run is checked by [`crate::history`]: for safety at all times, and for progress after
//! the faults have ended.
//!
//! [`run`] simulates one seed, and [`Run::check`] checks the result. [`sweep()`] does both for many seeds.
//!
//! ```
//! use leasehold_testkit::simulation::{Mutant, run};
//!
//! run(7, None).check().expect("seed 7 keeps the invariants");
//! let same = run(7, None);
//! assert_eq!(run(7, None).history, same.history, "a seed repeats its world");
//! ```

mod clock;
mod entry;
mod mutant;
mod node;
mod queue;
mod resource;
mod rng;
mod setup;
mod store;
mod sweep;
mod world;

pub use mutant::Mutant;
pub use setup::Setup;
pub use sweep::{Sweep, sweep};

use crate::history::{Event, Traffic, Violation, i10_progress, safety};
use std::fmt;

/// How many violations the message of a [`Failure`] lists.
const MAX_SHOWN_VIOLATIONS: usize = 5;

/// One completed run of a world.
#[derive(Debug)]
pub struct Run {
    /// The parameters of the run.
    pub setup: Setup,
    /// The events of the run.
    pub history: Vec<Event>,
}

/// A run in which an invariant was broken.
#[derive(Debug)]
pub struct Failure {
    /// The seed that reproduces the run.
    pub seed: u64,
    /// The violations that were found.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, violations } = self;
        write!(f, "seed {seed} has {} violations; replay it with LEASEHOLD_SEED={seed}", violations.len())?;
        for violation in violations.iter().take(MAX_SHOWN_VIOLATIONS) {
            write!(f, "\n{violation}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

/// Runs the simulation for `seed`. `mutant` plants a deliberate bug, to test that the checks detect it.
#[must_use]
pub fn run(seed: u64, mutant: Option<Mutant>) -> Run {
    let mut world = world::World::new(Setup::drawn(seed, mutant));
    world.run();
    Run { setup: world.setup, history: world.history }
}

impl Run {
    /// Checks every invariant, and returns the event counts of the run.
    ///
    /// # Errors
    /// Returns a [`Failure`] with the seed and the violations if any invariant was broken.
    pub fn check(&self) -> Result<Traffic, Failure> {
        let until = (self.setup.chaos + self.setup.calm).as_nanos() as u64;
        let mut violations = safety(&self.history);
        violations.extend(i10_progress::check(&self.history, self.setup.bound(), until));
        if violations.is_empty() {
            Ok(Traffic::of(&self.history))
        } else {
            Err(Failure { seed: self.setup.seed, violations })
        }
    }
}
