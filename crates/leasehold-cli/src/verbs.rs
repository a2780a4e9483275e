//! Dispatches the subcommands (the variants of [`Verb`]), and provides the setup that several of them share.
//!
//! Subcommands return `Result<Exit, Exit>`, so that `?` can end them early. An `Err` is an exit status like
//! any other.

mod cron;
mod crontab;
mod doctor;
mod elect;
mod entity;
mod fence;
mod handoff;
mod on_failure;
mod pages;
mod pause;
mod progress;
mod prune;
mod release;
mod resume_shards;
mod run;
mod schedule;
mod scheduled;
mod slot;
mod status;
mod timetable;
mod ui;
mod watch;

use crate::{
    ancestor,
    child::{Order, Reaper},
    cli::{Cli, Fence, Holding, Output, Verb},
    duty::{CommandRunner, HealthCheck},
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::Signals,
    supervise::Passing,
};
use leasehold::store::Timing;
use std::ffi::OsString;

/// Runs the subcommand.
pub(crate) async fn perform(cli: Cli, observed: &Observed) -> Exit {
    let result = match cli.verb {
        Verb::Run(run) => run::run(run, cli.common, observed).await,
        Verb::Elect(elect) => elect::elect(elect, cli.common, observed).await,
        Verb::Cron(cron) => cron::cron(*cron, cli.common, observed).await,
        Verb::Crontab(crontab) => crontab::crontab(crontab, cli.common, observed).await,
        Verb::Schedule(verb) => schedule::perform(verb, cli.common, observed).await,
        Verb::Slot(slot) => slot::slot(slot, cli.common, observed).await,
        Verb::Pause(pause) => pause::pause(pause, cli.common).await,
        Verb::Resume(resume) => pause::resume(resume, cli.common).await,
        Verb::Status(list) => status::status(list, cli.common).await,
        Verb::Watch(list) => watch::watch(list, cli.common).await,
        Verb::Ui(ui) => ui::ui(ui, cli.common).await,
        Verb::Handoff(handoff) => handoff::handoff(handoff, cli.common).await,
        Verb::Prune(prune) => prune::prune(prune, cli.common).await,
        Verb::Release(release) => release::release(release, cli.common).await,
        Verb::Fence(Fence::Check(check)) => fence::check(check, cli.common).await,
        Verb::Entity(entity) => entity::entity(entity, cli.common).await,
        Verb::Doctor(doctor) => doctor::doctor(doctor, cli.common).await,
        Verb::Completions { shell } => Ok(pages::completions(shell)),
        Verb::Man { verb } => Ok(pages::man(verb.as_deref())),
    };
    result.unwrap_or_else(|exit| exit)
}

/// Returns whether the subcommand makes several separate writes. If a signal interrupts such a subcommand,
/// the user has to repeat it to finish the job.
pub(crate) const fn writes_in_steps(verb: &Verb) -> bool {
    match verb {
        Verb::Entity(entity) => entity::writes_in_steps(&entity.verb),
        Verb::Prune(prune) => !prune.dry_run,
        Verb::Doctor(doctor) => doctor.migrate,
        _ => false,
    }
}

/// Validates the lease's timing options, and warns about health check options that have no effect.
fn validate_timing(holding: &Holding) -> Result<Timing, Exit> {
    if let Some(warning) = holding.health.unused() {
        say::note(warning);
    }
    holding.timing().map_err(|error| {
        say::note(error);
        Exit::Usage
    })
}

/// Installs the signal handlers, and starts reaping children.
fn reaper_and_signals() -> Result<(Reaper, Signals), Exit> {
    Reaper::start().and_then(|reaper| Ok((reaper, Signals::listen()?))).map_err(|error| {
        say::note(format_args!("cannot install signal handlers: {error}"));
        Exit::Internal
    })
}

/// Builds the runner for `command` from the options of the lease. Subcommands then set the fields that only
/// they use.
fn command_runner(
    holding: &Holding,
    timing: &Timing,
    command: Vec<OsString>,
    session: &Session,
    reaper: &Reaper,
    forwarding: Passing,
    observed: &Observed,
) -> Result<CommandRunner, Exit> {
    Ok(CommandRunner {
        // The parser requires at least one word.
        command: ancestor::with_outer_leases(Order::of_words(command).ok_or(Exit::Usage)?),
        url: session.url.clone(),
        grace: timing.grace(),
        drain: None,
        offers_drain: false,
        health: HealthCheck::new(&holding.health, timing)?,
        at_most_for: None,
        is_slot: false,
        shard: None,
        reports_load: false,
        other_leases: Vec::new(),
        output: Output::default(),
        forwarding,
        reaper: reaper.clone(),
        events: session.events.clone(),
        tracer: observed.command_tracer(),
    })
}
