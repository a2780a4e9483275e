//! Starts, runs, stops and kills the process of a replica, as the faults demand.

use crate::{
    faults::{Host, Kind, host_name},
    process::Process,
    wiring::Wiring,
    world::{Status, TICK, World},
};
use leasehold::BoxError;
use std::{pin::pin, rc::Rc, time::Duration};
use tokio::{sync::oneshot, time::Instant};

/// The pause before a replica that has aborted, or whose start has failed, is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The time that a node gets to shut down if its process exits without being asked to.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Manages the successive processes of one simulated host, as an init system would.
pub(crate) struct Supervisor {
    host: Host,
    running: Option<RunningProcess>,
    /// The earliest time at which the next process may start.
    not_before: Instant,
}

/// Why [`serve`] returned.
enum Exit {
    /// The process was asked to shut down.
    Stopped,
    /// The node could not be set up, or the user's `main` has failed.
    StartFailed(BoxError),
    /// The node has stopped without being asked to, which fails the run.
    NodeDied,
}

/// What a crash takes down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CrashScope {
    /// Only the process. Its operating system closes its connections, so the store notices at once.
    Process,
    /// The whole host. The store is not notified, so the leases must expire.
    Host,
}

/// A replica's process, with the channel that asks it to shut down.
struct RunningProcess {
    process: Process<'static, Exit>,
    /// Carries the shutdown timeout. `None` once the shutdown has been requested.
    shutdown_tx: Option<oneshot::Sender<Duration>>,
}

impl Supervisor {
    pub(crate) const fn new(host: Host, now: Instant) -> Self {
        Self { host, running: None, not_before: now }
    }

    /// Runs the replica for one tick, and starts, pauses, shuts down or kills its process as the active
    /// faults demand. An error fails the run.
    pub(crate) fn run_tick(&mut self, wiring: &Rc<Wiring>, now: Instant) -> Result<(), BoxError> {
        let world = &wiring.world;
        let host = self.host;
        let faults = world.active_faults();

        let crash = faults.find(host, |kind| match kind {
            Kind::Crash { with_host: true } => Some(CrashScope::Host),
            Kind::Crash { with_host: false } => Some(CrashScope::Process),
            _ => None,
        });
        if let Some(scope) = crash {
            return self.kill(world, scope);
        }

        let shutdown_timeout =
            faults.find(host, |kind| if let Kind::Shutdown { within } = kind { Some(within) } else { None });
        let may_start = shutdown_timeout.is_none() && now >= self.not_before;
        if self.running.is_none() && may_start {
            let (shutdown_tx, shutdown_rx) = oneshot::channel();
            let process = Process::new(serve(wiring.clone(), host, shutdown_rx));
            self.running = Some(RunningProcess { process, shutdown_tx: Some(shutdown_tx) });
            world.set_status(host, Status::Starting);
        }

        let Some(running) = &mut self.running else { return Ok(()) };
        if faults.has(host, |kind| kind == Kind::Pause) {
            return Ok(());
        }
        if let Some(within) = shutdown_timeout
            && let Some(shutdown_tx) = running.shutdown_tx.take()
        {
            let _ = shutdown_tx.send(within);
        }

        let exit = running.process.run(now, now + TICK, &world.interrupt);
        // All hosts share the flag, so clear it before the next one runs.
        let has_aborted = world.has_aborted.take();
        if has_aborted {
            self.not_before = now + RESTART_DELAY;
            return self.kill(world, CrashScope::Process);
        }

        match exit {
            Some(exit) => self.on_exit(world, exit, now),
            None => Ok(()),
        }
    }

    /// Handles the exit of the process. Fails the run if the node died, or if startup failed before any
    /// planned fault came due.
    fn on_exit(&mut self, world: &World, exit: Exit, now: Instant) -> Result<(), BoxError> {
        let host = self.host;
        match exit {
            Exit::Stopped => {}
            Exit::NodeDied => {
                return Err(format!("the node of {} has ended by itself", host_name(host)).into());
            }
            Exit::StartFailed(error) if world.fault_count.get() == 0 => {
                return Err(format!("{} did not start: {error}", host_name(host)).into());
            }
            Exit::StartFailed(error) => {
                tracing::warn!(%error, "the start has failed, and is tried again");
                self.not_before = now + RESTART_DELAY;
            }
        }

        self.running = None;
        world.set_status(host, Status::Down);
        Ok(())
    }

    /// Drops the process without a graceful shutdown. `scope` decides whether the store is notified.
    fn kill(&mut self, world: &World, scope: CrashScope) -> Result<(), BoxError> {
        let was_running = self.running.is_some();
        self.running = None;
        if was_running && scope == CrashScope::Process {
            world.store.crash(&host_name(self.host).as_str().try_into()?);
        }
        world.set_status(self.host, Status::Down);
        Ok(())
    }
}

/// The entry point of a replica's process. Starts the node, runs the user's `main`, and waits for shutdown.
async fn serve(wiring: Rc<Wiring>, host: Host, shutdown_rx: oneshot::Receiver<Duration>) -> Exit {
    let node = match wiring.start_node(host).await {
        Ok(node) => node,
        Err(error) => return Exit::StartFailed(error),
    };

    let main = wiring.world.machines.borrow()[usize::from(host) - 1].main.clone();
    let run_main = pin!(async {
        let replica = wiring.connect(host, node.clone()).await?;
        // Keep both alive while the node runs. The tuple drops the replica before the result of `main`.
        let _handles = (replica.clone(), main(replica).await?);
        wiring.world.set_status(host, Status::Up);
        node.stopped().await;
        Ok::<(), BoxError>(())
    });

    let (exit, within) = tokio::select! {
        result = run_main => match result {
            Ok(()) => (Exit::NodeDied, CLEANUP_TIMEOUT),
            Err(error) => (Exit::StartFailed(error), CLEANUP_TIMEOUT),
        },
        Ok(within) = shutdown_rx => (Exit::Stopped, within),
    };
    let _ = node.shutdown(within).await;
    exit
}
