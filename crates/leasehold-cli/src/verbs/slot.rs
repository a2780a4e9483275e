//! `slot`: runs a command for one slot, unless another host has already claimed it.
//!
//! A *slot* is one time at which a job is due. An external scheduler starts this subcommand on every host,
//! and the schedule's record in the store, its *ledger*, decides which host runs the slot.

use super::{
    command_runner, reaper_and_signals,
    run::report_hold_error,
    scheduled::{
        CommandEnd, REAP_TIMEOUT, SlotCommand, ledger_of, report_schedule_error, require_shared_store,
        with_lease_options,
    },
    validate_timing_and_warn,
};
use crate::{
    ancestor,
    child::Order,
    cli::{Common, Holding, Losing, Output, Slot},
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::Signals,
    supervise::Passing,
};
use leasehold::{
    Node,
    schedule::{AtMostOnce, Promise, ScheduleBuilder, ScheduleError, Skipped, SlotOutcome},
};
use leasehold_core::Timing;
use std::{ffi::OsString, time::Duration};
use tokio::sync::mpsc::UnboundedReceiver;

/// How long to wait for an unreachable store. A slot is not run if no host reaches the store.
const STORE_WAIT: Duration = Duration::from_secs(60);

/// Runs the slot with the *promise* that `--promise` selects: at most once, or at least once.
pub(super) async fn slot(args: Slot, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    if let Some(warning) = args.promised.unused() {
        say::note(warning);
    }

    let name = &args.holding.name;
    let run_with_promise = async |timing: &Timing, node: &Node, command| match args.promised.repeated() {
        None => run_slot(node.schedule(name, AtMostOnce), &args, timing, command).await,
        Some(promise) => run_slot(node.schedule(name, promise), &args, timing, command).await,
    };
    let one_shot = OneShot {
        holding: &args.holding,
        command: &args.command,
        at_most_for: args.promised.at_most_for,
        lost: &args.lost,
        is_manual: false,
        output: args.output,
        spec: None,
    };
    let (outcome, exits) = perform(one_shot, common, telemetry, run_with_promise).await?;
    Ok(exit_status(&args, outcome, exits.last().copied().unwrap_or(Exit::Done)))
}

/// The settings of a process that runs some slots and then exits: `slot`, `schedule run` or `crontab --run`.
pub(super) struct OneShot<'a> {
    /// The schedule's name and its lease options.
    pub(super) holding: &'a Holding,
    pub(super) command: &'a [OsString],
    /// The time limit for each run of the command.
    pub(super) at_most_for: Option<Duration>,
    /// Sets the exit status for a lost lease.
    pub(super) lost: &'a Losing,
    /// Whether this is `schedule run` or `crontab --run`. Such a run requires an existing schedule, and does
    /// not wait for an unreachable store.
    pub(super) is_manual: bool,
    pub(super) output: Output,
    /// A crontab job's command with its environment and user. If set, it is run instead of `command`.
    pub(super) spec: Option<Order>,
}

/// Starts a node, calls `run`, and shuts the node down. Returns what `run` returns, and the status from each
/// [`CommandEnd::Exited`]. Fails early on a termination signal, or if the command cannot be started.
pub(super) async fn perform<T>(
    one_shot: OneShot<'_>,
    common: Common,
    telemetry: &Observed,
    run: impl AsyncFnOnce(&Timing, &Node, SlotCommand) -> Result<T, ScheduleError>,
) -> Result<(T, Vec<Exit>), Exit> {
    let timing = validate_timing_and_warn(one_shot.holding)?;
    let (reaper, mut signals) = reaper_and_signals()?;
    let session = open_session(&one_shot, common, &mut signals).await?;

    let node = session.node(telemetry).await?;
    let argv = one_shot.command.to_vec();
    let mut runner =
        command_runner(one_shot.holding, &timing, argv, &session, &reaper, Passing::AllButEnds, telemetry)?;
    runner.output = one_shot.output;
    runner.command = one_shot.spec.map_or(runner.command, ancestor::with_outer_leases);
    let stop_timeout = runner.grace + REAP_TIMEOUT;
    let (command, mut ends_rx) = SlotCommand::new(runner, one_shot.at_most_for);

    let mut exits = Vec::new();
    let mut run_future = Box::pin(run(&timing, &node, command.clone()));
    let result = tokio::select! {
        biased;
        result = &mut run_future => Ok(result),
        exit = wait_for_early_exit(&mut signals, &mut ends_rx, &command, &mut exits) => Err(exit),
    };

    // Shutting the node down ends the command, and records its outcome in the ledger.
    let finish_run = async {
        if result.is_err() {
            // The early exit already determines the exit status, so the run's result is not needed.
            let _ = run_future.await;
        }
    };
    tokio::join!(session.shut_down(&node, stop_timeout), finish_run);
    reaper.settle().await;
    while let Ok(end) = ends_rx.try_recv() {
        if let CommandEnd::Exited(exit) = end {
            exits.push(exit);
        }
    }
    session.finish();

    match result? {
        Ok(output) => Ok((output, exits)),
        Err(ScheduleError::Hold(error) | ScheduleError::Incomplete { error, .. }) => {
            Err(report_hold_error(&error, Exit::NOT_ACQUIRED, Exit::Lost(one_shot.lost.lost_exit_code)))
        }
        Err(error) => Err(report_schedule_error(&error)),
    }
}

/// Opens the store, and checks that the schedule can be run there.
async fn open_session(
    one_shot: &OneShot<'_>,
    common: Common,
    signals: &mut Signals,
) -> Result<Session, Exit> {
    let session = if one_shot.is_manual {
        tokio::select! {
            opened = Session::open(common) => opened?,
            signal = signals.next_end() => return Err(Exit::Signalled(signal.as_raw())),
        }
    } else {
        Session::open_when_available(common, Some(STORE_WAIT), signals).await?
    };

    let name = &one_shot.holding.name;
    if one_shot.is_manual
        && let Err(exit) = ledger_of(&session, name).await
    {
        let is_crontab_job = one_shot.spec.is_some();
        if exit == Exit::Usage && is_crontab_job {
            say::note("a host must have loaded the job before: give the same --prefix and --store as there");
        }
        return Err(exit);
    }
    require_shared_store(&session)?;
    ancestor::refuse_deadlock(&session, name, Exit::NOT_ACQUIRED).await?;
    Ok(session)
}

/// Applies the options, and runs the slot. Returns `None` if another replica has taken it or a later slot.
async fn run_slot<P: Promise<Done = ()>>(
    schedule: ScheduleBuilder<P>,
    args: &Slot,
    timing: &Timing,
    mut command: SlotCommand,
) -> Result<Option<SlotOutcome>, ScheduleError> {
    let mut schedule = with_lease_options(schedule, &args.holding, timing);
    if let Some(wait) = args.wait {
        schedule = schedule.wait(wait);
    }
    let schedule = command.configure(schedule, &args.holding.name, &args.promised);
    schedule.run_slot(args.at, move |run| command.clone().run(run)).await
}

/// Waits until a signal interrupts the run or the command cannot be started, and returns the exit status.
/// Meanwhile, appends the status of each finished attempt to `exits`.
async fn wait_for_early_exit(
    signals: &mut Signals,
    ends_rx: &mut UnboundedReceiver<CommandEnd>,
    command: &SlotCommand,
    exits: &mut Vec<Exit>,
) -> Exit {
    loop {
        tokio::select! {
            biased;
            Some(end) = ends_rx.recv() => match end {
                CommandEnd::Exited(exit) => exits.push(exit),
                CommandEnd::CannotStart(exit) => return exit,
                CommandEnd::Signalled(signal) => return Exit::Signalled(signal.as_raw()),
            },
            signal = signals.next_end_beside(|| command.is_running()) => {
                return Exit::Signalled(signal.as_raw());
            }
        }
    }
}

/// Returns the exit status for the slot's outcome, and prints the reason if the slot was not run or leasehold
/// ended its command. `last_exit` is the last status that [`perform`] collected, or `Exit::Done` if none.
fn exit_status(args: &Slot, outcome: Option<SlotOutcome>, last_exit: Exit) -> Exit {
    let name = &args.holding.name;
    let at = args.at;
    match outcome {
        None => {
            say::to_a_person(format_args!(
                "slot {at} of schedule {name} was taken by another replica, or a later one was"
            ));
            Exit::Done
        }
        Some(SlotOutcome::Skipped(Skipped::Paused)) => {
            say::to_a_person(format_args!(
                "schedule {name} is paused, so slot {at} is not run; `leasehold status {name}` says why"
            ));
            Exit::Done
        }
        Some(SlotOutcome::Failed(why)) if last_exit == Exit::Done => {
            // The command was ended by leasehold, so it has no status of its own.
            say::note(format_args!("slot {at} of schedule {name} has failed: {why}"));
            Exit::Child(crate::child::ChildStatus::Exited(1))
        }
        Some(_) if matches!(last_exit, Exit::Lost(_)) => Exit::Lost(args.lost.lost_exit_code),
        Some(_) => last_exit,
    }
}
