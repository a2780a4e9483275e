//! The scheduler of a run. It advances the simulated time in ticks, and gives each process one time slice, or
//! *turn*, in each tick.

use crate::{
    Cluster,
    faults::{CLIENT, Host},
    journal::Journal,
    log::{LOG, Log, Recorder},
    panics::{self, Thread},
    process::Process,
    replay,
    supervisor::Supervisor,
    trial::{Outcome, Trial},
    wiring::Wiring,
    world::{TICK, World},
};
use futures_util::future::LocalBoxFuture;
use leasehold::{BoxError, extension::panic_text};
use rand::seq::SliceRandom;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::sync::Notify;
use tracing::subscriber::NoSubscriber;

/// The simulated time after which an unfinished test fails.
const MAX_RUN_TIME: Duration = Duration::from_hours(1);
/// How far ahead of real time a run starts if std's clock is not simulated. The clock of a new process begins
/// at std's time and can only advance, so real time must never overtake the run.
const HEAD_START: Duration = Duration::from_hours(24 * 365);

/// A type-erased test, so that the seed search is compiled once rather than per test.
pub(crate) type Test<'t> = dyn Fn(Cluster) -> LocalBoxFuture<'t, Result<(), BoxError>> + Sync + 't;

/// Runs a trial on this thread, and records its log and panics in `journal`. An error or a panic of the test
/// becomes the failure of the outcome.
pub(crate) fn run(trial: &Trial, journal: &Arc<Journal>, test: &Test<'_>) -> Outcome {
    LOG.set(Log::new(journal.clone()));
    panics::record_this_thread(journal, Thread::Main);
    // Record `tracing` events for the report, unless the test has installed its own subscriber.
    let has_subscriber = tracing::dispatcher::get_default(|current| !current.is::<NoSubscriber>());
    let _subscriber_guard =
        if has_subscriber { None } else { Some(tracing::subscriber::set_default(Recorder)) };

    let wiring = Rc::new(Wiring::new(World::new(trial.clone())));
    let result = catch_unwind(AssertUnwindSafe(|| take_turns(&wiring, test)));

    let log = LOG.take();
    let failure = match result {
        // A destructor or a blocking call may have panicked while the processes were being torn down.
        Ok(Ok(())) => journal.panic.get().cloned(),
        Ok(Err(error)) => Some(error.to_string()),
        Err(panic) => Some(panic_text("the test", &*panic).to_string()),
    };
    Outcome {
        faults: wiring.world.fault_count.get(),
        injected: wiring.world.injected_faults.take(),
        lines: if failure.is_some() { journal.lines() } else { Vec::new() },
        failure,
        has_hung: false,
        ended_at: log.now,
        output: String::new(),
        digest: log.digest(),
        reached: log.reached,
    }
}

/// Gives each process one turn in each tick, in a random order, until the test ends.
fn take_turns(wiring: &Rc<Wiring>, test: &Test<'_>) -> Result<(), BoxError> {
    let world = &wiring.world;
    world.enter();
    // The test itself runs as a process too, on the host `CLIENT`.
    let mut client = Process::new(async {
        let replica = wiring.connect_client().await?;
        test(Cluster::new(world.clone(), replica)).await
    });

    let head_start = if replay::has_begun() { Duration::ZERO } else { HEAD_START };
    let start = client.now() + head_start;
    let mut now = start;
    let mut supervisors = Vec::new();
    let mut order = vec![CLIENT];

    while now - start < MAX_RUN_TIME {
        // Pick up the replicas that the test has added since the last tick.
        while supervisors.len() < world.machines.borrow().len() {
            let host = supervisors.len() as Host + 1;
            supervisors.push(Supervisor::new(host, now));
            order.push(host);
        }

        order.shuffle(&mut *world.rng.borrow_mut());
        for &host in &order {
            LOG.with_borrow_mut(|log| log.begin_turn(now - start, host));
            replay::set_time(now);
            replay::set_clock_offset(world.active_faults().clock_offset(host));
            let test_result = if host == CLIENT {
                // Faults never interrupt the client, so it gets a `Notify` that nothing signals.
                client.run(now, now + TICK, &Notify::new())
            } else {
                supervisors[usize::from(host) - 1].run_tick(wiring, now)?;
                None
            };

            if let Some(panic) = LOG.with_borrow(|log| log.journal.panic.get().cloned()) {
                return Err(panic.into());
            }
            if let Some(result) = test_result {
                return result;
            }
        }

        now += TICK;
        world.store_clock.advance(TICK);
    }
    Err(format!("the test has not ended after {MAX_RUN_TIME:?} of simulated time").into())
}
