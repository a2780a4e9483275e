//! The command of a slot: what `cron` and `slot` have in common.

use super::{on_failure::OnFailure, status::named::Composite};
use crate::{
    cli::{Holding, Promised},
    duty::{Done, Duty},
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

/// What the command's grace leaves of the time in which a term must end: for KILL and for reaping.
pub(super) const REAPING: Duration = Duration::from_secs(2);

/// Runs the command in each slot that is claimed here. Clones are the same.
#[derive(Clone)]
pub(super) struct SlotCommand {
    duty: Duty,
    running: Arc<AtomicUsize>,
    ended: mpsc::UnboundedSender<Ended>,
}

/// How a command ended.
#[derive(Debug, Clone, Copy)]
pub(super) enum Ended {
    /// With a status. Perhaps it is tried again.
    With(Exit),
    /// It can never be started.
    Hopeless(Exit),
    /// A signal ended it that was meant for all of us, as Ctrl-C at its terminal.
    Signalled(Signal),
}

impl SlotCommand {
    pub(super) fn new(
        mut duty: Duty,
        at_most_for: Option<Duration>,
    ) -> (Self, mpsc::UnboundedReceiver<Ended>) {
        duty.at_most_for = at_most_for;
        let (ended, ends) = mpsc::unbounded_channel();
        (Self { duty, running: Arc::default(), ended }, ends)
    }

    /// Keeps our standard output free for an answer that programs read.
    pub(super) const fn send_output_to_stderr(&mut self) {
        self.duty.command.send_output_to_stderr();
    }

    /// Whether signals go to a command.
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
            Done::Exited { status, on_request: true } => {
                self.tell(Ended::Signalled(signal_of(status.code())));
                return Err("a signal ended the command".into());
            }
            Done::Signalled(signal) => {
                self.tell(Ended::Signalled(signal));
                return Err("a signal arrived before the command was started".into());
            }
            Done::Ended(status) if status.code() == 0 => status,
            // Whoever reads the error knows that the lease is being given up: the slot stays due.
            Done::Ended(_) => return Err("the command was told to stop".into()),
            Done::Lapsed => {
                self.tell(Ended::With(Exit::Lost(Exit::LOST)));
                return Err(crate::child::Child::LAPSED.into());
            }
            Done::GaveUp(why) => return Err(why.into()),
            Done::NotStarted(exit) => {
                self.tell(Ended::Hopeless(exit));
                return Err("the command cannot be started here".into());
            }
            Done::Exited { status, .. } => status,
        };
        self.tell(Ended::With(Exit::Child(status)));
        match status.code() {
            0 => Ok(()),
            _ => Err(format!("the command ended with {status}").into()),
        }
    }

    fn tell(&self, ended: Ended) {
        // Nobody listens when we are ending.
        let _ = self.ended.send(ended);
    }
}

/// The signal behind a status of 128 and more.
fn signal_of(code: u8) -> Signal {
    Signal::from_named_raw(i32::from(code) - 128).unwrap_or(Signal::TERM)
}

/// Says that there is a command to which signals go, also if its term is cut short.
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

/// How the lease of a slot is held.
pub(super) fn held<P: Promise>(
    schedule: ScheduleBuilder<P>,
    holding: &Holding,
    timing: &Timing,
) -> ScheduleBuilder<P> {
    schedule.ttl(timing.ttl()).grace(timing.grace()).crash_witness(holding.crash_witness)
}

/// A store that ends with this process keeps no promise.
pub(super) fn keeps_promises(session: &Session) -> Result<(), Exit> {
    if session.store.capabilities().reach != Reach::Process {
        return Ok(());
    }
    say::note(format_args!(
        "only this process can see {}, so it cannot record which slots were run; use another store with --store",
        session.store.address()
    ));
    Err(Exit::Usage)
}

/// Says what is wrong with the command line.
pub(super) fn refused(why: impl std::fmt::Display) -> Exit {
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
    refused(format_args!("there is no schedule {name} at {}{}", session.address(), hint.unwrap_or_default()))
}

/// Says why no slot is run. Of runs that were lost, `slot` tells by itself.
pub(super) fn not_run(error: &ScheduleError) -> Exit {
    if let Store(error) = error {
        return store_failed(error);
    }
    say::note(error);
    match error {
        ScheduleError::Start(_) | ScheduleError::Hold(_) => Exit::Internal,
        _ => Exit::Usage,
    }
}
