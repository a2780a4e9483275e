//! Runs several replicas of your service in one test, in simulated time and under seeded faults.
//!
//! Each replica is a simulated process with a tokio runtime of its own, and runs the real actors, calls and
//! entities. The sockets and the clock are simulated, and the lease store and the database are in memory.
//!
//! [`docs/guide/testing.md`](https://docs.rs/crate/leasehold-test-cluster/latest/source/docs/guide/testing.md)
//! has an example, the faults and the limits.
//!
//! # Map
//! * [`run`]: runs a test with each of many seeds. [`exact_replay!`] makes each seed repeat exactly, and
//!   shrinks failures.
//! * [`Cluster`]: starts the replicas of one run, and injects random or scripted faults.
//! * [`Replica`]: the node, the network and the storage of one process. [`abort`] ends that process from
//!   within.
//! * [`TestResource`]: stands for your own database or service, whose writes are slow and lose their answers.

mod aim;
mod capacity;
mod cluster;
mod database;
mod distance;
#[doc(hidden)]
pub mod extension;
mod faults;
mod findings;
mod journal;
mod log;
mod moment;
mod network;
mod panics;
#[cfg(feature = "_postgres")]
mod postgres;
mod process;
mod replay;
mod report;
mod resource;
mod round;
mod search;
mod simulation;
mod store;
mod subprocess;
mod supervisor;
mod trap;
mod trial;
mod watchdog;
mod wiring;
mod world;

pub use cluster::Cluster;
pub use leasehold_entity::Replica;
pub use resource::{OpenedResource, Snapshot, TestResource, TestTransaction};

use leasehold::BoxError;
use leasehold_core::internal::sync::lock;
use std::{convert::Infallible, ops::Range};

/// Runs `test` once for each seed, in parallel on all cores, and returns the total number of faults injected.
/// Call it from an ordinary `#[test]`.
///
/// With [`exact_replay!`], each seed reproduces its run exactly, and a failure is shrunk to the faults needed
/// to trigger it. Without the macro, a seed determines only which faults are planned, so reproducing a
/// failure may take several runs.
///
/// # Environment variables
/// * `LEASEHOLD_SEED=N` runs only the seed N, and shows the whole log if it fails.
/// * `LEASEHOLD_DEBUG=1`, together with `LEASEHOLD_SEED`, runs that seed in the test's own process, where a
///   debugger can see it. The run is then allowed to hang.
/// * `LEASEHOLD_PATIENCE=N` counts a run as hung once its simulated time has stood still for N real seconds.
///   The default is 60.
///
/// # Panics
/// If `seeds` is empty, or at the first run that fails. A run fails if:
///
/// * it returns an error, hangs, or takes more than an hour of simulated time;
/// * a node stops unexpectedly;
/// * a task, worker, handler or `spawn_blocking` closure panics;
/// * with [`exact_replay!`], any other thread panics, or the child process that executes the run dies.
///
/// The panic message contains the seed, the faults in order, your own log messages and some of leasehold's.
/// To panic on purpose without failing the run, use [`resume_unwind`](std::panic::resume_unwind).
///
/// Without [`exact_replay!`], a hung run prints that report and terminates the whole test binary, because its
/// thread cannot be stopped in any other way.
#[track_caller]
pub fn run(seeds: Range<u64>, test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync) -> u64 {
    let findings = search::search(seeds, search::Goal::SmallFailure, test);
    match findings.failure {
        Some(report) => panic!("{report}"),
        None => findings.faults,
    }
}

/// Ends the simulated process of the calling replica, as a stack overflow or a lack of memory would. The
/// replica starts again a second later. Await this in a handler or a task, in place of
/// [`std::process::abort`]. It never returns.
///
/// # Panics
/// Panics if the caller is not running on a replica of a test cluster.
pub async fn abort() -> Infallible {
    let has_aborted = world::current().is_some_and(|world| world.abort());
    assert!(has_aborted, "only a replica of a test cluster can abort");
    // The scheduler now kills the process, which drops this future.
    std::future::pending().await
}
