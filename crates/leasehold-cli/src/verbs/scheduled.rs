//! The command of a slot: what `cron` and `slot` have in common.

use super::{on_failure::OnFailure, status::named::Composite};
use crate::{
    cli::{Holding, Promised},
    duty::{Duty, DutyEnd},
    exit::Exit,
    say,
    session::{Session, store_failed},
    signals::Signals,
};
use leasehold::{
    BoxError, LeaseName,
    schedule::{Promise, Run, ScheduleBuilder, ScheduleError, ScheduleError::Store},
    store::{Reach, Timing, Verb, schedule::StoredLedger},
};
use rustix::process::Signal;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::mpsc;

/// The time for KILL and for reaping, after the command's grace.
pub(super) const REAP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the command in each slot that this replica claims. Clones share their state.
#[derive(Clone)]
pub(super) struct SlotCommand {
    duty: Duty,
    running: Arc<AtomicUsize>,
    ended: mpsc::UnboundedSender<CommandEnd>,
}

/// How a command ended.
#[derive(Debug, Clone, Copy)]
pub(super) enum CommandEnd {
    /// It exited. The slot may be retried.
    Exited(Exit),
    /// It cannot be started on this host.
    CannotStart(Exit),
    /// It died of a signal that was also meant for this process, such as Ctrl-C.
    Signalled(Signal),
}

impl SlotCommand {
    pub(super) fn new(
        mut duty: Duty,
        at_most_for: Option<Duration>,
    ) -> (Self, mpsc::UnboundedReceiver<CommandEnd>) {
        duty.at_most_for = at_most_for;
        let (ended, ends) = mpsc::unbounded_channel();
        (Self { duty, running: Arc::default(), ended }, ends)
    }

    /// Keeps our standard output free for an answer that programs read.
    pub(super) const fn send_output_to_stderr(&mut self) {
        self.duty.command.send_output_to_stderr();
    }

    /// See [`Order::digest`](crate::child::Order::digest).
    pub(super) fn digest(&self) -> String {
        self.duty.command.digest()
    }

    /// Whether a command is running, so that signals are passed to it.
    pub(super) fn is_running(&self) -> bool {
        self.running.load(Ordering::Relaxed) > 0
    }

    /// Applies the options that `cron` and `slot` share.
    pub(super) fn configure<P: Promise>(
        &self,
        schedule: ScheduleBuilder<P>,
        name: &LeaseName,
        promised: &Promised,
    ) -> ScheduleBuilder<P> {
        let schedule = promised.retry_pause.into_iter().fold(schedule, ScheduleBuilder::retry_pause);
        let Some(script) = &promised.on_failure else { return schedule };
        let hook = OnFailure::new(name, script, &self.duty);
        schedule.on_failure(move |failure| hook.clone().run(failure))
    }

    pub(super) async fn run(self, run: Run) -> Result<(), BoxError> {
        let mut signals = Signals::listen()?;
        let _running = Running::begin(self.running.clone());
        let duty = self.duty.clone().of_slot(&run);
        let done = duty.perform(run.term(), &mut signals).await;
        if let Some(tail) = duty.stderr_tail() {
            run.keep_output(tail);
        }
        let status = match done {
            DutyEnd::Exited { status, on_request: true } => {
                self.report(CommandEnd::Signalled(signal_of(status.code())));
                return Err("a signal ended the command".into());
            }
            DutyEnd::Signalled(signal) => {
                self.report(CommandEnd::Signalled(signal));
                return Err("a signal arrived before the command was started".into());
            }
            DutyEnd::Ended(status) if status.code() == 0 => status,
            // The term is quiescing, so this error counts as an interruption, and the slot stays due.
            DutyEnd::Ended(_) => return Err("the command was told to stop".into()),
            DutyEnd::Lapsed => {
                self.report(CommandEnd::Exited(Exit::Lost(Exit::LOST)));
                return Err(crate::child::Child::LAPSED.into());
            }
            DutyEnd::GaveUp(why) => return Err(why.into()),
            DutyEnd::NotStarted(exit) => {
                self.report(CommandEnd::CannotStart(exit));
                return Err("the command cannot be started here".into());
            }
            DutyEnd::Exited { status, .. } => status,
        };
        self.report(CommandEnd::Exited(Exit::Child(status)));
        match status.code() {
            0 => Ok(()),
            _ => Err(format!("the command ended with {status}").into()),
        }
    }

    fn report(&self, ended: CommandEnd) {
        // The receiver is gone during shutdown.
        let _ = self.ended.send(ended);
    }
}

/// The signal behind a status of 128 and more.
fn signal_of(code: u8) -> Signal {
    Signal::from_named_raw(i32::from(code) - 128).unwrap_or(Signal::TERM)
}

/// Counts a running command until it is dropped.
struct Running(Arc<AtomicUsize>);

impl Running {
    fn begin(running: Arc<AtomicUsize>) -> Self {
        running.fetch_add(1, Ordering::Relaxed);
        Self(running)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Applies the options for the lease of a slot.
pub(super) fn with_lease_options<P: Promise>(
    schedule: ScheduleBuilder<P>,
    holding: &Holding,
    timing: &Timing,
) -> ScheduleBuilder<P> {
    schedule.ttl(timing.ttl()).grace(timing.grace()).crash_witness(holding.crash_witness)
}

/// Refuses a store in the memory of this process.
pub(super) fn require_shared_store(session: &Session) -> Result<(), Exit> {
    if session.store.capabilities().reach != Reach::Process {
        return Ok(());
    }
    say::note(format_args!(
        "only this process can see {}, so it cannot record which slots were run; use another store with --store",
        session.store.address()
    ));
    Err(Exit::Usage)
}

/// Reports a usage error.
pub(super) fn usage_error(why: impl std::fmt::Display) -> Exit {
    say::note(why);
    Exit::Usage
}

/// The ledger of a schedule that must exist.
pub(super) async fn ledger_of(session: &Session, name: &LeaseName) -> Result<StoredLedger, Exit> {
    match session.ask(Verb::ReadSchedule, session.store.ledger(name)).await? {
        Some(ledger) => Ok(ledger),
        None => Err(not_found(session, name).await),
    }
}

pub(super) async fn not_found(session: &Session, name: &LeaseName) -> Exit {
    let hint = Composite::find(name, session).await.map(|composite| format!("; this is {composite}"));
    usage_error(format_args!(
        "there is no schedule {name} at {}{}",
        session.address(),
        hint.unwrap_or_default()
    ))
}

/// Reports why a schedule cannot run. `slot` reports lost leases itself.
pub(super) fn schedule_failed(error: &ScheduleError) -> Exit {
    if let Store(error) = error {
        return store_failed(error);
    }
    say::note(error);
    match error {
        ScheduleError::Start(_) | ScheduleError::Hold(_) => Exit::Internal,
        _ => Exit::Usage,
    }
}
