//! `cron`: runs a command once in each slot of a timetable, on one of the hosts, until a signal ends it.
//!
//! A *slot* is one time at which the command is due. Every host runs the same schedule, and the store decides
//! which of them gets each slot.

use super::{
    command_runner, reaper_and_signals,
    scheduled::{
        CommandEnd, REAP_TIMEOUT, SlotCommand, report_schedule_error, require_shared_store, usage_error,
        with_lease_options,
    },
    timetable, validate_timing_and_warn, zone,
};
use crate::{
    cli::{Common, Cron, Draining},
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::Signals,
    supervise::Passing,
    systemd,
};
use futures_util::future::join_all;
use leasehold::{
    Node,
    schedule::{AtMostOnce, Promise, Schedule, ScheduleBuilder, ScheduleError, Timetable},
};
use leasehold_core::Timing;
use rustix::fs::{Access, access};
use std::{env, path::Path, time::Duration};
use tokio::{sync::mpsc::UnboundedReceiver, time::timeout};

/// Runs the schedule until a termination signal arrives or the command cannot be started, and then shuts
/// down.
pub(super) async fn cron(cron: Cron, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    let timing = validate_timing_and_warn(&cron.holding)?;
    let timetable = validate_options(&cron)?;
    let (reaper, mut signals) = reaper_and_signals()?;
    let session = Session::open_when_available(common, None, &mut signals).await.map_err(Exit::for_daemon)?;
    require_shared_store(&session)?;
    tokio::select! {
        checked = zone::check(&session.handle, &cron, &timetable) => {
            if let Some(warning) = checked.map_err(usage_error)? {
                say::note(warning);
            }
        }
        _ = signals.next_end() => return Ok(Exit::Done),
    }
    let node = session.node(telemetry).await?;

    let words = cron.command.clone();
    // We handle TERM and INT ourselves, to give the slot up gracefully.
    let mut runner =
        command_runner(&cron.holding, &timing, words, &session, &reaper, Passing::AllButEnds, telemetry)?;
    runner.output = cron.output;
    runner.offers_drain = true;
    let grace = runner.grace;
    let (command, mut ends_rx) = SlotCommand::new(runner, cron.promised.at_most_for);

    let result = start(&cron, &timing, &node, command.clone()).await;
    let schedule = result.map_err(|error| report_schedule_error(&error))?;
    systemd::ready(format!("waiting for the slots of {}", cron.holding.name));
    let exit = until_shutdown(&mut signals, &mut ends_rx, &command).await;

    drain(&cron.draining, [&schedule], grace, &mut signals).await;
    // The node's shutdown also stops the schedule.
    session.shut_down(&node, grace + REAP_TIMEOUT).await;
    drop(schedule);
    reaper.settle().await;
    session.finish();
    Ok(exit)
}

/// Returns the timetable. Rejects an invalid one and warns of likely mistakes, without opening the store.
fn validate_options(cron: &Cron) -> Result<Timetable, Exit> {
    let timetable = timetable::of(&cron.when).map_err(usage_error)?;
    for warning in [cron.promised.unused(), cron.when.unused()].into_iter().flatten() {
        say::note(warning);
    }
    if let Some(warning) = missing_program(cron) {
        say::note(warning);
    }
    Ok(timetable)
}

/// Returns a warning if the program is missing or not executable, which would otherwise show only at its
/// first slot.
pub(super) fn missing_program(cron: &Cron) -> Option<String> {
    let program = cron.command.first().filter(|program| !is_executable(program.as_ref()))?;
    Some(format!(
        "{} is not found or cannot be executed; its first slot will fail",
        crate::child::display_program(program)
    ))
}

/// Returns whether `program` can be executed. A bare name is looked up in `PATH`, and is assumed to exist if
/// `PATH` is not set.
fn is_executable(program: &Path) -> bool {
    let can_run = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    if program.components().count() > 1 {
        return can_run(program);
    }
    env::var_os("PATH")
        .is_none_or(|path| env::split_paths(&path).any(|folder| can_run(&folder.join(program))))
}

/// Lets running commands finish, until the `--drain` timeout expires or another TERM or INT arrives. It
/// extends systemd's stop timeout accordingly. Does nothing without `--drain`.
pub(super) async fn drain(
    draining: &Draining,
    schedules: impl IntoIterator<Item = &Schedule>,
    grace: Duration,
    signals: &mut Signals,
) {
    let Some(drain_timeout) = draining.drain else { return };
    say::to_a_person("draining: running commands may finish; another TERM or INT ends them");
    systemd::extend_stop_timeout(drain_timeout + grace);
    // Treat a command as always running, so that only TERM and INT interrupt the drain.
    let is_command_running = || true;
    tokio::select! {
        _ = timeout(drain_timeout, join_all(schedules.into_iter().map(Schedule::drain))) => {}
        _ = signals.next_end_beside(is_command_running) => {}
    }
}

/// Starts the schedule with the guarantee that `--promise` selects: at most once or at least once per slot.
pub(super) async fn start(
    cron: &Cron,
    timing: &Timing,
    node: &Node,
    command: SlotCommand,
) -> Result<Schedule, ScheduleError> {
    let name = &cron.holding.name;
    match cron.promised.repeated() {
        None => configure_and_start(node.schedule(name, AtMostOnce), cron, timing, command).await,
        Some(at_least_once) => {
            configure_and_start(node.schedule(name, at_least_once), cron, timing, command).await
        }
    }
}

/// Applies the options to `schedule`, and starts it. This is generic because each guarantee is a type.
async fn configure_and_start<P: Promise<Done = ()>>(
    schedule: ScheduleBuilder<P>,
    cron: &Cron,
    timing: &Timing,
    mut command: SlotCommand,
) -> Result<Schedule, ScheduleError> {
    let when = &cron.when;
    let schedule = with_lease_options(schedule, &cron.holding, timing)
        .missed(when.missed())
        .overlap(when.overlap())
        .at_least_for(when.at_least_for.unwrap_or(Duration::ZERO))
        .revision(when.revision)
        .job_version(command.digest());
    let mut schedule = match &when.schedule {
        Some(expression) => schedule.cron(expression, when.zone()),
        None => schedule.every(when.every.unwrap_or_default()),
    };
    if let Some(failures) = when.pause_after {
        schedule = schedule.pause_after(failures);
    }
    if let Some(jitter) = when.jitter {
        schedule = schedule.jitter(jitter);
    }
    let schedule = command.configure(schedule, &cron.holding.name, &cron.promised);
    schedule.run(move |run| command.clone().run(run)).await
}

/// Waits until a termination signal arrives or the command cannot be started, and returns the exit status.
async fn until_shutdown(
    signals: &mut Signals,
    ends_rx: &mut UnboundedReceiver<CommandEnd>,
    command: &SlotCommand,
) -> Exit {
    loop {
        tokio::select! {
            biased;
            Some(end) = ends_rx.recv() => match end {
                CommandEnd::Exited(_) => {}
                CommandEnd::CannotStart(exit) => return exit,
                CommandEnd::Signalled(signal) if signals.asks_to_end(signal) => return Exit::Done,
                // The signal was meant for the command.
                CommandEnd::Signalled(_) => {}
            },
            _ = signals.next_end_beside(|| command.is_running()) => return Exit::Done,
        }
    }
}
