//! Dispatches the subcommands (the variants of [`Verb`]), and provides the setup that several of them share.
//!
//! Most subcommands return `Result<Exit, Exit>`, so that `?` can end them early. An `Err` is an exit status
//! like any other.

mod cron;
mod crontab;
mod doctor;
mod elect;
mod entity;
mod feed;
mod fence;
mod handoff;
mod on_failure;
mod pages;
mod pause;
mod progress;
mod prune;
mod raise;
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
mod zone;

use crate::{
    ancestor,
    child::{Order, Reaper},
    cli::{Cli, Feed, FeedChange, FeedVerb, Fence, Holding, Output, Verb},
    duty::{CommandRunner, HealthCheck},
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::Signals,
    supervise::Passing,
};
use leasehold_core::Timing;
use std::ffi::OsString;

/// Runs the subcommand.
pub(crate) async fn perform(cli: Cli, telemetry: &Observed) -> Exit {
    let result = match cli.verb {
        Verb::Run(run) => run::run(run, cli.common, telemetry).await,
        Verb::Elect(elect) => elect::elect(elect, cli.common, telemetry).await,
        Verb::Cron(cron) => cron::cron(*cron, cli.common, telemetry).await,
        Verb::Crontab(crontab) => crontab::crontab(crontab, cli.common, telemetry).await,
        Verb::Schedule(verb) => schedule::perform(verb, cli.common, telemetry).await,
        Verb::Slot(slot) => slot::slot(slot, cli.common, telemetry).await,
        Verb::Pause(pause) => pause::pause(pause, cli.common).await,
        Verb::Resume(resume) => pause::resume(resume, cli.common).await,
        Verb::Status(status) => status::status(status, cli.common).await,
        Verb::Watch(list) => watch::watch(list, cli.common).await,
        Verb::Ui(ui) => ui::ui(ui, cli.common).await,
        Verb::Handoff(handoff) => handoff::handoff(handoff, cli.common).await,
        Verb::Prune(prune) => prune::prune(prune, cli.common).await,
        Verb::Release(release) => release::release(release, cli.common).await,
        Verb::Fence(Fence::Check(check)) => fence::check(check, cli.common).await,
        Verb::Fence(Fence::Raise(raise)) => raise::raise(raise, cli.common).await,
        Verb::Entity(entity) => entity::entity(entity, cli.common).await,
        Verb::Feed(feed) => feed::feed(feed, cli.common).await,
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
        Verb::Feed(Feed { verb: FeedVerb::Change(FeedChange::Trim { dry_run, .. }), .. }) => !*dry_run,
        Verb::Prune(prune) => !prune.dry_run,
        Verb::Doctor(doctor) => doctor.migrate,
        Verb::Fence(Fence::Raise(_)) => true,
        _ => false,
    }
}

/// Returns the lease's validated timing, or prints why it is invalid and fails with [`Exit::Usage`].
///
/// Also prints a warning if `--health-*` options were given without `--health-cmd`.
fn validate_timing_and_warn(lease_options: &Holding) -> Result<Timing, Exit> {
    let ignored_options_warning = lease_options.health.unused();
    if let Some(warning) = ignored_options_warning {
        say::note(warning);
    }
    lease_options.timing().map_err(|error| {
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

/// Builds the runner that executes `command` under a lease.
///
/// Fields that only some subcommands use, such as `drain` and `shard`, get defaults for the caller to
/// override.
fn command_runner(
    lease_options: &Holding,
    timing: &Timing,
    command: Vec<OsString>,
    session: &Session,
    reaper: &Reaper,
    forwarded_signals: Passing,
    telemetry: &Observed,
) -> Result<CommandRunner, Exit> {
    // This fails only for an empty command line, which the argument parser has already rejected.
    let command_spec = Order::of_words(command).ok_or(Exit::Usage)?;
    Ok(CommandRunner {
        command: ancestor::with_outer_leases(command_spec),
        url: session.url.clone(),
        grace: timing.grace(),
        drain: None,
        offers_drain: false,
        health: HealthCheck::new(&lease_options.health, timing)?,
        at_most_for: None,
        is_slot: false,
        shard: None,
        reports_load: false,
        other_leases: Vec::new(),
        output: Output::default(),
        forwarding: forwarded_signals,
        reaper: reaper.clone(),
        events: session.events.clone(),
        tracer: telemetry.command_tracer(),
    })
}
