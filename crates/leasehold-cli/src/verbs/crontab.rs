//! `crontab`: runs the jobs of crontab files, each on one of the hosts whenever it is due.
//!
//! Each job becomes a schedule, as under `leasehold cron`, and all of them share one connection to the store.
//! HUP or USR2 reloads the files. `--check` only validates and lists the jobs, and `--run` runs one by hand.

mod admission;
mod annotation;
mod fields;
mod file;
mod line;
mod listing;
mod options;
mod problem;
mod rivals;
mod shell;
mod sources;
#[cfg(test)]
mod tests;
mod trust;

use super::{
    command_runner, cron, reaper_and_signals, schedule,
    scheduled::{REAP_TIMEOUT, SlotCommand, report_schedule_error, require_shared_store, usage_error},
    status::json,
    zone,
};
use crate::{
    ancestor,
    child::Reaper,
    cli::{ByHand, Common, Crontab, Losing},
    duty::CommandRunner,
    exit::Exit,
    observed::Observed,
    say,
    session::{Session, without_migration},
    signals::{self, Signals},
    supervise::Passing,
    systemd,
};
use file::{Definition, Job, Reader};
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, OptionFuture},
};
use leasehold::{LeaseName, Node, schedule::Schedule};
use leasehold_core::{Capabilities, internal::name::masked};
use problem::{Problem, Severity};
use rivals::Lines;
use rustix::process::{Signal, geteuid};
use sources::LoadKind;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::timeout};

/// How long `--check` waits for a store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Loads the files, and then runs one job (`--run`), lists the jobs (`--check`), or schedules all of them.
pub(super) async fn crontab(crontab: Crontab, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    let jobs = load(&crontab, LoadKind::Initial)?;
    match &crontab.run {
        Some(name) => run_manually(&crontab, name, jobs, common, telemetry).await,
        None if crontab.check => check(&crontab, &jobs, common).await,
        None => {
            crate::child::descriptors::raise_limit();
            serve(crontab, jobs, common, telemetry).await
        }
    }
}

/// Reads the files with blocking I/O, and prints their errors and warnings. `--run` suppresses the warnings.
fn load(crontab: &Crontab, kind: LoadKind) -> Result<Vec<Job>, Exit> {
    let mut reader = Reader::new(crontab).map_err(usage_error)?;
    let must_be_root_owned = crontab.system && geteuid().is_root();
    let sources = sources::read(&crontab.files, kind, must_be_root_owned).map_err(usage_error)?;
    for source in &sources.files {
        reader.read(source);
    }
    let Reader { jobs, mut problems, .. } = reader;
    if crontab.run.is_some() {
        problems.retain(|problem| problem.severity == Severity::Error);
        return report(&problems, crontab).map(|()| jobs);
    }

    for warning in &sources.warnings {
        say::note(warning);
    }
    report(&problems, crontab)?;
    if jobs.is_empty() {
        for path in &crontab.files {
            say::note(format_args!("{} has no jobs", path.display()));
        }
    }
    Ok(jobs)
}

/// Prints the problems on stderr, and fails if one is an error. With `--json`, the errors also go to stdout.
fn report(problems: &[Problem], crontab: &Crontab) -> Result<(), Exit> {
    let mut errors = Vec::new();
    for Problem { severity, file, line, text } in problems {
        match severity {
            Severity::Warning => say::note(format_args!("{file}:{line}: warning: {text}")),
            Severity::Error => {
                say::note(format_args!("{file}:{line}: {text}"));
                errors.push(serde_json::json!({ "file": **file, "line": line, "error": text }));
            }
        }
    }
    if errors.is_empty() {
        Ok(())
    } else if crontab.json {
        Err(say::answer(&json(&errors), Exit::Usage))
    } else {
        Err(Exit::Usage)
    }
}

/// Returns an error for each job whose options the store does not support.
fn find_unsupported(jobs: &[Job], store: &Capabilities) -> Vec<Problem> {
    let problem = |job: &Job| match job.timing.within(store.min_ttl, store.max_ttl) {
        Err(error) => Some(job.error(format_args!("job {}: {error}", job.cron.holding.name))),
        Ok(_) if job.cron.holding.crash_witness && !store.crash_witness => Some(job.error(format_args!(
            "job {}: a store of the kind {} cannot notice a crash: remove --crash-witness",
            job.cron.holding.name, store.kind
        ))),
        Ok(_) => None,
    };
    jobs.iter().filter_map(problem).collect()
}

/// Runs `--check`: lists the jobs, after checking their options against the store if that can matter.
async fn check(crontab: &Crontab, jobs: &[Job], common: Common) -> Result<Exit, Exit> {
    if let Some(zone) = jobs.iter().find_map(|job| zone::of_host_if_missing(&job.cron.when, &job.timetable)) {
        say::note(format_args!(
            "the times have no time zone, and the clocks of this host do not show UTC, so a job that is new to \
             the store will be refused: add --tz {zone}, or --tz UTC"
        ));
    }
    let mut options = jobs.iter().flat_map(|job| &job.options);
    let depends_on_store = options.any(|option| option.starts_with("--ttl=") || option == "--crash-witness");
    // SQLite supports every option, and opening it would create its file.
    let store_url =
        common.store.filter(|url| depends_on_store && !url.is_empty() && !url.starts_with("sqlite:"));
    if let Some(url) = store_url {
        let url = without_migration(&url).unwrap_or(url);
        match timeout(CHECK_TIMEOUT, leasehold::connect(&url)).await {
            Ok(Ok(store)) => report(&find_unsupported(jobs, store.capabilities()), crontab)?,
            Ok(Err(error)) => {
                say::note(format_args!("the options were not checked against the store: {error}"));
            }
            Err(_) => say::note("the options were not checked against the store: it did not answer"),
        }
    }
    Ok(say::answer(&listing::list(jobs, crontab), Exit::Done))
}

/// Runs `--run`: one manual run of the job `name`.
async fn run_manually(
    crontab: &Crontab,
    name: &str,
    mut jobs: Vec<Job>,
    common: Common,
    telemetry: &Observed,
) -> Result<Exit, Exit> {
    let position = |name: &str| jobs.iter().position(|job| job.cron.holding.name.as_str() == name);
    let Some(index) = position(&format!("{}{name}", crontab.prefix)).or_else(|| position(name)) else {
        return Err(usage_error(format_args!(
            "the crontab has no job {}: --check lists the names; give the same --prefix as on the hosts",
            masked(name)
        )));
    };

    let job = jobs.swap_remove(index);
    let spec = job.spec();
    let cron = job.cron;
    let manual_run = ByHand {
        holding: cron.holding,
        at: crontab.at,
        from: None,
        to: None,
        at_most_for: cron.promised.at_most_for,
        json: false,
        lost: Losing { lost_exit_code: Exit::LOST },
        output: cron.output,
        command: cron.command,
    };
    schedule::run(manual_run, Some(spec), common, telemetry).await
}

/// Runs the jobs until a termination signal arrives, and then shuts down.
async fn serve(crontab: Crontab, jobs: Vec<Job>, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    let (reaper, mut signals) = reaper_and_signals()?;
    // Waiting for the store consumes signals. Use a second listener for that, so that a request to reload
    // stays queued in `signals`.
    let mut startup_signals = Signals::listen().map_err(|_| Exit::Internal)?;
    let session =
        Session::open_when_available(common, None, &mut startup_signals).await.map_err(Exit::for_daemon)?;
    require_shared_store(&session)?;
    let node = session.node(telemetry).await?;

    let crontab = Arc::new(crontab);
    let mut scheduler = Scheduler {
        crontab: crontab.clone(),
        telemetry,
        lines: Lines::new(session.handle.clone()),
        session,
        node,
        reaper,
        running: HashMap::new(),
        draining: Vec::new(),
        grace: Duration::ZERO,
    };
    let result = tokio::select! {
        biased;
        () = next_end_but_reload(&mut startup_signals) => Ok(()),
        admitted = scheduler.admit(std::future::ready(Ok(jobs)), LoadKind::Initial) => match admitted {
            Ok(jobs) => scheduler.serve(jobs, &mut signals).await,
            Err(exit) => Err(exit),
        },
    };

    let schedules = scheduler.running.values().map(|job| &job.schedule).chain(&scheduler.draining);
    cron::drain(&crontab.draining, schedules, scheduler.grace, &mut signals).await;
    let shut_down = scheduler.session.shut_down(&scheduler.node, scheduler.grace + REAP_TIMEOUT);
    tokio::join!(shut_down, scheduler.lines.leave());
    scheduler.reaper.settle().await;
    scheduler.session.finish();
    result.map(|()| Exit::Done)
}

/// Waits for a termination signal other than HUP, which asks for a reload even on a terminal.
async fn next_end_but_reload(signals: &mut Signals) {
    while signals.next_end().await == Signal::HUP {}
}

/// A job whose schedule has been started.
struct RunningJob {
    /// Compared on a reload, to tell whether the job has changed.
    definition: Definition,
    schedule: Schedule,
}

/// The schedules of this process.
struct Scheduler<'a> {
    crontab: Arc<Crontab>,
    telemetry: &'a Observed,
    session: Session,
    node: Node,
    reaper: Reaper,
    lines: Lines,
    running: HashMap<LeaseName, RunningJob>,
    /// Jobs that a reload has changed or removed, whose commands may still run.
    draining: Vec<Schedule>,
    /// The longest time that any job's command gets between TERM and KILL.
    grace: Duration,
}

impl Scheduler<'_> {
    /// Returns a future that checks the `loaded` jobs against the store, and prints the errors. It does not
    /// borrow the scheduler, which goes on meanwhile.
    fn admit(
        &self,
        loaded: impl Future<Output = Result<Vec<Job>, Exit>> + 'static,
        kind: LoadKind,
    ) -> LocalBoxFuture<'static, Result<Vec<Job>, Exit>> {
        let crontab = self.crontab.clone();
        let store = self.session.handle.clone();
        let applicant = self.lines.applicant();
        Box::pin(async move {
            let jobs = loaded.await?;
            report(&find_unsupported(&jobs, store.capabilities()), &crontab)?;
            let admitted = admission::admit(&store, &applicant, jobs, kind).await;
            admitted.or_else(|problems| report(&problems, &crontab).and(Err(Exit::Usage)))
        })
    }

    /// Runs the jobs, and reloads them on request, until a termination signal arrives.
    async fn serve(&mut self, jobs: Vec<Job>, signals: &mut Signals) -> Result<(), Exit> {
        self.apply(self.prepare(jobs)?).await?;
        let mut reload_task = None;
        loop {
            tokio::select! {
                biased;
                signal = signals.next() => match signal {
                    Signal::HUP | Signal::USR2 => {
                        // Read on another thread, so that a large file or a hung disk cannot delay renewals.
                        // The result of an earlier read that is still running is discarded.
                        let crontab = self.crontab.clone();
                        let reading = spawn_blocking(move || load(&crontab, LoadKind::Reload));
                        let loaded = reading.map(|loaded| loaded.unwrap_or(Err(Exit::Internal)));
                        reload_task = Some(self.admit(loaded, LoadKind::Reload));
                    }
                    Signal::TSTP => signals::pause(),
                    signal if signals.asks_to_end(signal) => return Ok(()),
                    _ => {}
                },
                Some(loaded) = OptionFuture::from(reload_task.as_mut()) => {
                    reload_task = None;
                    match loaded.and_then(|jobs| self.prepare(jobs)) {
                        Ok(jobs) => self.apply(jobs).await?,
                        Err(_) => {
                            self.telemetry.set_reload_failed(true);
                            say::note("the crontab was not reloaded; the earlier jobs go on");
                        }
                    }
                }
            }
        }
    }

    /// Builds the runners of the jobs. It changes nothing, so a failed reload keeps the earlier
    /// jobs.
    fn prepare(&self, jobs: Vec<Job>) -> Result<Vec<(Job, CommandRunner)>, Exit> {
        let mut prepared = Vec::new();
        for job in jobs {
            let runner = self.runner_for(&job)?;
            prepared.push((job, runner));
        }
        Ok(prepared)
    }

    /// Builds the runner of a job's command. A failure is reported with the job's file and line.
    fn runner_for(&self, job: &Job) -> Result<CommandRunner, Exit> {
        let Job { cron, timing, file, line, .. } = job;
        let runner = command_runner(
            &cron.holding,
            timing,
            cron.command.clone(),
            &self.session,
            &self.reaper,
            Passing::None,
            self.telemetry,
        )
        .inspect_err(|_| say::note(format_args!("{file}:{line}: job {} is refused", cron.holding.name)))?;
        let command = ancestor::with_outer_leases(job.spec());
        Ok(CommandRunner { command, output: cron.output, offers_drain: true, ..runner })
    }

    /// Replaces the current jobs with `jobs`. Unchanged ones are left alone, and no running command is
    /// disturbed. On success, it tells systemd that the service is ready, and clears the metric of a failed
    /// reload. It fails if a schedule cannot be started.
    async fn apply(&mut self, jobs: Vec<(Job, CommandRunner)>) -> Result<(), Exit> {
        self.lines.set(jobs.iter().map(|(job, _)| job));
        let definitions: HashMap<_, _> =
            jobs.iter().map(|(job, _)| (&job.cron.holding.name, &job.definition)).collect();
        let outdated =
            self.running.extract_if(|name, job| definitions.get(name).copied() != Some(&job.definition));
        for (name, RunningJob { schedule, .. }) in outdated {
            if !definitions.contains_key(&name) {
                // Retire a removed job, so that it does not catch up on missed runs if it is added again. One
                // poll starts the retirement, and the reload need not wait for its end.
                schedule.retire().now_or_never();
            }
            self.draining.push(schedule);
        }
        // Poll each drain once: that starts it, and shows which schedules have finished and can be dropped.
        self.draining.retain(|schedule| schedule.drain().now_or_never().is_none());

        // Start the jobs that are new or changed.
        for (Job { cron, timing, definition, .. }, runner) in jobs {
            if self.running.contains_key(&cron.holding.name) {
                continue;
            }
            self.grace = self.grace.max(runner.grace);
            // Drop the receiver of command outcomes: unlike `cron`, this process keeps running when one job
            // cannot start.
            let (command, _) = SlotCommand::new(runner, cron.promised.at_most_for);
            let schedule = cron::start(&cron, &timing, &self.node, command)
                .await
                .map_err(|error| report_schedule_error(&error))?;
            self.running.insert(cron.holding.name, RunningJob { definition, schedule });
        }

        self.telemetry.set_reload_failed(false);
        tracing::info!(jobs = self.running.len(), "the crontab is loaded");
        systemd::ready(format!("waiting for the slots of {} jobs", self.running.len()));
        Ok(())
    }
}
