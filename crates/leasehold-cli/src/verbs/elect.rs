//! `elect`: campaigns for a lease until a signal arrives, and runs a command during each term as leader.

mod shards;

use super::{command_runner, reaper_and_signals, scheduled::REAP_TIMEOUT, validate_timing_and_warn};
use crate::{
    ancestor,
    cli::{Common, Elect, Waiting},
    closing,
    duty::{CommandRunner, RunOutcome},
    exit::Exit,
    observed::Observed,
    say,
    session::{Session, report_store_error},
    signals::{Signals, set_shutdown_trigger},
    supervise::Passing,
    systemd,
};
use leasehold::{BoxError, Election, Fence, LeaseName, Node, Position, Term, observe::Standing};
use leasehold_core::{Defeat, LeaseState};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tracing::Instrument;

/// Why an election ends.
enum StopReason {
    /// A termination signal arrived, or the command was ended by a forwarded signal or Ctrl-C.
    Signal,
    /// The command cannot be started, or the store keeps failing with `--try`.
    Fatal(Exit),
    /// This replica was not elected within `--wait`, or at once with `--try`.
    NotElected,
    /// The election has failed for good.
    Defeated(Defeat),
}

/// Runs the election until there is a [`StopReason`], and then shuts down. With `--shards`, it delegates to
/// [`shards::elect`].
pub(super) async fn elect(elect: Elect, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    if let Some(count) = elect.sharding.shards {
        return Box::pin(shards::elect(elect, count, common, telemetry)).await;
    }
    let Elect { holding: lease_options, waiting, lost, drain: drain_timeout, command, .. } = elect;
    let timing = validate_timing_and_warn(&lease_options)?;
    let (reaper, mut signals) = reaper_and_signals()?;
    // Without `--wait` or `--try`, the wait for the store has no limit either.
    let store_wait = match waiting.wait {
        None if waiting.try_once => Some(Duration::ZERO),
        limit => limit,
    };
    let session =
        Session::open_when_available(common, store_wait, &mut signals).await.map_err(Exit::for_daemon)?;
    if !waiting.try_once {
        ancestor::refuse_deadlock(&session, &lease_options.name, waiting.conflict_exit_code).await?;
    }

    let node = session.node(telemetry).await?;
    // TERM and INT are handled here, so that the lease is released gracefully.
    let runner =
        command_runner(&lease_options, &timing, command, &session, &reaper, Passing::AllButEnds, telemetry)?;
    let runner = runner.with_drain(drain_timeout);
    let stop_timeout = runner.grace + REAP_TIMEOUT;
    let drain = runner.drain.clone();
    // Publish how long a drain may take, so that `leasehold handoff` waits long enough.
    let announcement = drain.as_ref().map(|drain| drain.announce(&session, &node, runner.grace));

    let is_running = Arc::new(AtomicBool::new(false));
    let (stop_tx, mut stop_rx) = mpsc::unbounded_channel();
    let worker = {
        let is_running = is_running.clone();
        move |term: Term| lead(runner.clone(), term, is_running.clone(), stop_tx.clone())
    };
    let builder = node
        .election(&lease_options.name)
        .ttl(timing.ttl())
        .grace(timing.grace())
        .crash_witness(lease_options.crash_witness)
        .priority(waiting.priority);
    let mut election = match builder.lead(worker).instrument(telemetry.election_start()).await {
        Ok(election) => election,
        Err(error) => {
            say::note(&error);
            return Err(Exit::Usage);
        }
    };

    // A candidate counts as ready, since it may never lead.
    systemd::ready(format!("candidate for lease {}", lease_options.name));
    let mut position = election.position();
    let first_term = wait_for_first_term(&waiting, &lease_options.name, &session, &node, election.position());
    tokio::pin!(first_term);
    let reason =
        wait_for_stop(&node, &mut position, first_term, &mut stop_rx, &mut signals, &is_running).await;

    let last_fence = election.leading();
    if let Some(drain) = drain {
        drain.run(&node, stop_timeout, &mut signals).await;
    }
    drop(announcement);
    // This ends the election too, but its state changes can still be read afterwards.
    session.shut_down(&node, stop_timeout).await;
    let was_lost = was_term_lost(&mut election, last_fence).await;
    reaper.settle().await;

    let exit = match reason {
        StopReason::Fatal(exit) => exit,
        StopReason::NotElected if waiting.wait.is_some() => {
            if !is_store_reachable(&session, &lease_options.name).await {
                warn_may_be_held(&lease_options.name);
            }
            Exit::NotAcquired(waiting.conflict_exit_code)
        }
        StopReason::Defeated(Defeat::Store(error)) => report_store_error(&error),
        StopReason::NotElected | StopReason::Defeated(_) => Exit::NotAcquired(waiting.conflict_exit_code),
        StopReason::Signal if was_lost => Exit::Lost(lost.lost_exit_code),
        StopReason::Signal => Exit::Done,
    };
    session.finish();
    Ok(exit)
}

/// Waits until the election has to end. `first_term` is the future of [`wait_for_first_term`].
async fn wait_for_stop(
    node: &Node,
    position: &mut watch::Receiver<Position>,
    mut first_term: impl Future<Output = Option<StopReason>> + Unpin,
    stop_rx: &mut mpsc::UnboundedReceiver<StopReason>,
    signals: &mut Signals,
    is_running: &AtomicBool,
) -> StopReason {
    let mut is_waiting = true;
    loop {
        tokio::select! {
            biased;
            Some(reason) = stop_rx.recv() => break reason,
            signal = signals.next_end_beside(|| is_running.load(Ordering::Relaxed)) => {
                set_shutdown_trigger(node, signal);
                break StopReason::Signal;
            }
            Ok(()) = position.changed() => {
                if let Position::Failed(defeat) = &*position.borrow_and_update() {
                    break StopReason::Defeated(defeat.clone());
                }
            }
            stop_reason = &mut first_term, if is_waiting => {
                is_waiting = false;
                if let Some(reason) = stop_reason {
                    break reason;
                }
            }
        }
    }
}

/// Runs the command for one term. Sends on `stop_tx` if its outcome ends the whole election.
async fn lead(
    runner: CommandRunner,
    term: Term,
    is_running: Arc<AtomicBool>,
    stop_tx: mpsc::UnboundedSender<StopReason>,
) -> Result<(), BoxError> {
    let mut signals = Signals::listen()?;
    let _running = RunningFlag::begin(is_running);
    match runner.run(&term, &mut signals).await {
        RunOutcome::Exited { on_request: true, .. } | RunOutcome::Signalled(_) => {
            stop_tx.send(StopReason::Signal).ok();
        }
        RunOutcome::Exited { status, .. } if status.code() != 0 => {
            say::note(format_args!(
                "lease {}: the command ended with {status}; this host will try to lead again after a pause",
                term.name()
            ));
            return Err(format!("the command ended with {status}").into());
        }
        RunOutcome::Exited { .. } | RunOutcome::Ended(_) => {}
        RunOutcome::KilledByGuard => return Err(crate::child::Child::KILLED_BY_GUARD.into()),
        RunOutcome::GaveUp(why) => return Err(why.into()),
        RunOutcome::NotStarted(exit) => {
            stop_tx.send(StopReason::Fatal(exit)).ok();
        }
    }
    Ok(())
}

/// Marks a command as running until it is dropped.
struct RunningFlag(Arc<AtomicBool>);

impl RunningFlag {
    fn begin(is_running: Arc<AtomicBool>) -> Self {
        is_running.store(true, Ordering::Relaxed);
        Self(is_running)
    }
}

impl Drop for RunningFlag {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Returns `None` once this replica leads or the election has ended, or a reason to stop if `--wait` or
/// `--try` gives up first.
async fn wait_for_first_term(
    waiting: &Waiting,
    name: &LeaseName,
    session: &Session,
    node: &Node,
    mut position: watch::Receiver<Position>,
) -> Option<StopReason> {
    let elected = async {
        // This fails only if the election has ended, which the caller handles.
        position.wait_for(|position| matches!(position, Position::Leading(_))).await.is_ok()
    };
    let give_up = async {
        match waiting.wait {
            Some(max_wait) => {
                sleep(max_wait).await;
                StopReason::NotElected
            }
            None if waiting.try_once => wait_for_other_holder(name, session, node).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        _ = elected => None,
        reason = give_up => Some(reason),
    }
}

/// Polls until the lease is held by or reserved for another replica, or the store keeps failing. In that case
/// it prints the error.
async fn wait_for_other_holder(name: &LeaseName, session: &Session, node: &Node) -> StopReason {
    /// How long the store may keep failing. The library's `try_once` retries for as long.
    const MAX_OUTAGE: Duration = Duration::from_secs(5);
    const POLL_INTERVAL: Duration = Duration::from_millis(50);

    let mut failing_since = None;
    loop {
        // Sleep before the first read too, so that the election has time to acquire a vacant lease.
        sleep(POLL_INTERVAL).await;
        match session.store.inspect(name).await.map(|record| record.state) {
            Ok(LeaseState::Held { claim, .. }) if claim.replica != *node.replica() => {
                return StopReason::NotElected;
            }
            Ok(LeaseState::Reserved { successor, .. }) if successor != *node.replica() => {
                return StopReason::NotElected;
            }
            Ok(_) => failing_since = None,
            Err(error) => {
                let outage_start = failing_since.get_or_insert_with(tokio::time::Instant::now);
                if outage_start.elapsed() >= MAX_OUTAGE {
                    let exit = report_store_error(&error);
                    warn_may_be_held(name);
                    return StopReason::Fatal(exit);
                }
            }
        }
    }
}

/// Returns whether the store answers a read of the lease in time.
async fn is_store_reachable(session: &Session, name: &LeaseName) -> bool {
    matches!(timeout(closing::CLOSE_TIMEOUT, session.store.inspect(name)).await, Ok(Ok(_)))
}

/// Warns that a request whose answer was lost may have acquired the lease.
fn warn_may_be_held(name: &LeaseName) {
    say::note(format_args!(
        "lease {name} was not acquired, and the store does not answer; the work did not run, but the lease \
         may be held until its ttl ends"
    ));
}

/// Returns whether the term with the token `fence` lost its lease instead of releasing it. Returns `false` if
/// there was no term, or if its end is not reported in time.
async fn was_term_lost(election: &mut Election, fence: Option<Fence>) -> bool {
    let lost = async {
        while let Some(change) = election.standings().next().await {
            // The stream replays the state changes of all terms, so skip those of earlier ones.
            if let Standing::Lost { cause } = &change.standing
                && Some(change.fence) == fence
            {
                return !cause.is_voluntary();
            }
        }
        false
    };
    timeout(closing::CLOSE_TIMEOUT, lost).await.unwrap_or(false)
}
