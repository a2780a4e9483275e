//! The parts that the subcommands for schedules share: running a command for a slot, and reporting errors.
//!
//! A *slot* is one time at which a schedule is due. The schedule's *ledger* in the store records which slots
//! were run.

use super::{on_failure::OnFailure, status::named::Composite};
use crate::{
    cli::{Holding, Promised},
    duty::{CommandRunner, RunOutcome},
    exit::Exit,
    say,
    session::{Session, report_store_error},
    signals::Signals,
};
use leasehold::{
    BoxError, LeaseName, StoreHandle,
    schedule::{Promise, Run, ScheduleBuilder, ScheduleError},
};
use leasehold_core::{Reach, Retry, StoreError, Timing, Verb, schedule::StoredLedger};
use rustix::process::Signal;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{sync::mpsc, time::sleep};

/// How long to allow for killing and reaping a command once its grace period has expired.
pub(super) const REAP_TIMEOUT: Duration = Duration::from_secs(2);
/// How many jobs are checked against the store at once, before they start.
pub(super) const CONCURRENT_REQUESTS: usize = 16;
/// The pause before [`ask_patiently`] repeats a request.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// As in a shell, a command that is killed by signal N has the status 128 + N.
const SIGNAL_STATUS_BASE: i32 = 128;

/// Runs the command in each slot that this replica claims. Clones share their state.
#[derive(Clone)]
pub(super) struct SlotCommand {
    runner: CommandRunner,
    /// The number of running commands. It can exceed one if slots may overlap.
    running: Arc<AtomicUsize>,
    ends_tx: mpsc::UnboundedSender<CommandEnd>,
    /// Whether a command that ends by itself with a failure may be run again for its slot.
    repeats_failures: bool,
}

/// What the subcommand needs to know about a [`RunOutcome`] to decide whether and how to exit.
#[derive(Debug, Clone, Copy)]
pub(super) enum CommandEnd {
    /// The command exited. The slot may be retried.
    Exited(Exit),
    /// The command cannot be started on this host.
    CannotStart(Exit),
    /// The command died of a signal that was also meant for this process, such as Ctrl-C.
    Signalled(Signal),
}

impl SlotCommand {
    /// Creates the command, and a channel that reports how its runs end. `at_most_for` limits each run.
    pub(super) fn new(
        mut runner: CommandRunner,
        at_most_for: Option<Duration>,
    ) -> (Self, mpsc::UnboundedReceiver<CommandEnd>) {
        runner.at_most_for = at_most_for;
        let (ends_tx, ends_rx) = mpsc::unbounded_channel();
        (Self { runner, running: Arc::default(), ends_tx, repeats_failures: false }, ends_rx)
    }

    /// Redirects the command's standard output to standard error, to keep it out of `--json` output.
    pub(super) const fn send_output_to_stderr(&mut self) {
        self.runner.command.send_output_to_stderr();
    }

    /// Returns a hash of what the command does. See [`Order::digest`](crate::child::Order::digest).
    pub(super) fn digest(&self) -> String {
        self.runner.command.digest()
    }

    /// Returns whether a command is running.
    pub(super) fn is_running(&self) -> bool {
        self.running.load(Ordering::Relaxed) > 0
    }

    /// Applies the options for failures to this command and to `schedule`.
    pub(super) fn configure<P: Promise>(
        &mut self,
        schedule: ScheduleBuilder<P>,
        name: &LeaseName,
        promised: &Promised,
    ) -> ScheduleBuilder<P> {
        self.repeats_failures = promised.repeats_failures();
        let schedule = match promised.retry_pause {
            Some(pause) => schedule.retry_pause(pause),
            None => schedule,
        };
        let Some(script) = &promised.on_failure else { return schedule };
        let hook = OnFailure::new(name, script, &self.runner);
        schedule.on_failure(move |failure| hook.clone().run(failure))
    }

    /// Runs one attempt of a slot, and passes the end of its standard error to `run`, if that is kept.
    pub(super) async fn run(self, run: Run) -> Result<(), BoxError> {
        let mut signals = Signals::listen()?;
        let _running = RunningGuard::new(self.running.clone());
        let runner = self.runner.clone().for_slot(&run);
        let outcome = runner.run(run.term(), &mut signals).await;
        if let Some(tail) = runner.stderr_tail() {
            run.keep_output(tail);
        }
        // Such a command is known to have run, and cron would not repeat it either.
        if let RunOutcome::Exited { status, on_request: false } = &outcome
            && !self.repeats_failures
            && !is_cut_short(status.code())
        {
            run.decline_retry();
        }
        self.report_outcome(outcome)
    }

    /// Returns the result of the attempt for the scheduler, and sends a [`CommandEnd`] on the channel.
    ///
    /// Nothing is sent if the runner gave up on the command, or if the command failed after the scheduler had
    /// asked it to stop.
    fn report_outcome(&self, outcome: RunOutcome) -> Result<(), BoxError> {
        let status = match outcome {
            RunOutcome::Exited { status, on_request: true } => {
                self.report(CommandEnd::Signalled(signal_of(status.code())));
                return Err("a signal ended the command".into());
            }
            RunOutcome::Signalled(signal) => {
                self.report(CommandEnd::Signalled(signal));
                return Err("a signal arrived before the command was started".into());
            }
            // A command that exits cleanly when asked to stop counts as successful.
            RunOutcome::Ended(status) if status.code() == 0 => status,
            // The scheduler has asked for the stop, so it counts this error as an interruption, and the slot
            // stays due.
            RunOutcome::Ended(_) => return Err("the command was told to stop".into()),
            RunOutcome::KilledByGuard => {
                self.report(CommandEnd::Exited(Exit::Lost(Exit::LOST)));
                return Err(crate::child::Child::KILLED_BY_GUARD.into());
            }
            RunOutcome::GaveUp(why) => return Err(why.into()),
            RunOutcome::NotStarted(exit) => {
                self.report(CommandEnd::CannotStart(exit));
                return Err("the command cannot be started here".into());
            }
            RunOutcome::Exited { status, .. } => status,
        };
        self.report(CommandEnd::Exited(Exit::Child(status)));
        match status.code() {
            0 => Ok(()),
            _ => Err(format!("the command ended with {status}").into()),
        }
    }

    fn report(&self, end: CommandEnd) {
        // Sending fails during shutdown, and under `crontab`, which drops the receiver. Neither needs the
        // outcome.
        let _ = self.ends_tx.send(end);
    }
}

/// Returns whether an exit status says that TERM or KILL has ended the command. A host that shuts down may send
/// them to all processes, and not only to this one.
fn is_cut_short(code: u8) -> bool {
    [Signal::TERM, Signal::KILL].iter().any(|signal| i32::from(code) == SIGNAL_STATUS_BASE + signal.as_raw())
}

/// Returns the signal that an exit status encodes, or TERM if it encodes none.
fn signal_of(code: u8) -> Signal {
    Signal::from_named_raw(i32::from(code) - SIGNAL_STATUS_BASE).unwrap_or(Signal::TERM)
}

/// Counts a running command until it is dropped.
struct RunningGuard(Arc<AtomicUsize>);

impl RunningGuard {
    fn new(running: Arc<AtomicUsize>) -> Self {
        running.fetch_add(1, Ordering::Relaxed);
        Self(running)
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Applies the options for the lease of a slot.
pub(super) fn with_lease_options<P: Promise>(
    schedule: ScheduleBuilder<P>,
    lease_options: &Holding,
    timing: &Timing,
) -> ScheduleBuilder<P> {
    schedule.ttl(timing.ttl()).grace(timing.grace()).crash_witness(lease_options.crash_witness)
}

/// Fails with a usage error if the store is in-memory, and so invisible to other processes.
pub(super) fn require_shared_store(session: &Session) -> Result<(), Exit> {
    if session.store.capabilities().reach != Reach::Process {
        return Ok(());
    }
    say::note(format_args!(
        "only this process can see {}, so it cannot record which slots were run; use another store with \
         --store",
        session.store.address()
    ));
    Err(Exit::Usage)
}

/// Makes a request for a check before a schedule starts, and repeats it for as long as the store is down.
/// Returns `None` after any other error. The caller then does without its check, so that the schedule can start
/// and outlast the fault.
pub(super) async fn ask_patiently<T, F>(store: &StoreHandle, verb: Verb, request: impl Fn() -> F) -> Option<T>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let mut has_warned = false;
    loop {
        match store.ask(verb, &request).await {
            Ok(answer) => return Some(answer),
            Err(error) if error.retry() != Retry::Soon => {
                tracing::warn!(%error, "a job starts without a check against the store");
                return None;
            }
            Err(error) if !has_warned => tracing::warn!(%error, "waiting for the store to check a job"),
            Err(_) => {}
        }
        has_warned = true;
        sleep(RETRY_PAUSE).await;
    }
}

/// Reports a usage error.
pub(super) fn usage_error(why: impl std::fmt::Display) -> Exit {
    say::note(why);
    Exit::Usage
}

/// Reads the ledger of the schedule `name`. Prints an error and fails if there is no such schedule.
pub(super) async fn ledger_of(session: &Session, name: &LeaseName) -> Result<StoredLedger, Exit> {
    match session.request(Verb::ReadSchedule, session.store.ledger(name)).await? {
        Some(ledger) => Ok(ledger),
        None => Err(not_found(session, name).await),
    }
}

/// Reports that there is no such schedule, with a hint if the name is a group of shards or a semaphore.
pub(super) async fn not_found(session: &Session, name: &LeaseName) -> Exit {
    let hint = Composite::find(name, session).await.map(|composite| format!("; this is {composite}"));
    usage_error(format_args!(
        "there is no schedule {name} at {}{}",
        session.address(),
        hint.unwrap_or_default()
    ))
}

/// Reports why a schedule cannot run, and returns the exit status. A caller that expects
/// `ScheduleError::Hold` must handle it first, because it counts as an internal error here.
pub(super) fn report_schedule_error(error: &ScheduleError) -> Exit {
    if let ScheduleError::Store(error) = error {
        return report_store_error(error);
    }
    say::note(error);
    match error {
        ScheduleError::Start(_) | ScheduleError::Hold(_) => Exit::Internal,
        _ => Exit::Usage,
    }
}
