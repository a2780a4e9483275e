//! `crontab`: all jobs of a file as schedules of one node.

mod file;
mod line;

use super::{
    cron, duty, reaper_and_signals,
    scheduled::{REAP_TIMEOUT, SlotCommand, refused, require_shared_store, schedule_failed},
    status::{json, table},
    timetable::{self, now},
};
use crate::{
    child::Reaper,
    cli::{Common, Crontab},
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals,
    supervise::Passing,
    systemd,
};
use file::{Job, Source};
use futures_util::{FutureExt, future::OptionFuture};
use leasehold::{LeaseName, Node, schedule::Schedule};
use rustix::process::Signal;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::task::spawn_blocking;

pub(super) async fn crontab(crontab: Crontab, common: Common, observed: &Observed) -> Result<Exit, Exit> {
    let jobs = load(&crontab)?;
    if crontab.check {
        return Ok(say::answer(&listed(&jobs, crontab.json), Exit::Done));
    }
    let (reaper, mut signals) = reaper_and_signals()?;
    let session = Session::wait_for(common, None, &mut signals).await.map_err(Exit::of_service)?;
    require_shared_store(&session)?;
    let node = session.node(observed).await?;
    let mut host =
        Host { session, node, reaper, running: HashMap::new(), retired: Vec::new(), grace: Duration::ZERO };
    let crontab = Arc::new(crontab);
    let mut started = host.apply(jobs, observed).await;
    let mut loading = None;
    while started.is_ok() {
        tokio::select! {
            biased;
            signal = signals.next() => match signal {
                Signal::HUP => {
                    // On another thread, because the file may be large or its disk dead. An earlier reading is abandoned.
                    let crontab = crontab.clone();
                    loading = Some(spawn_blocking(move || load(&crontab)));
                }
                Signal::TSTP => signals::pause(),
                signal if signals.asks_to_end(signal) => break,
                _ => {}
            },
            Some(loaded) = OptionFuture::from(loading.as_mut()) => {
                loading = None;
                match loaded {
                    Ok(Ok(jobs)) => started = host.apply(jobs, observed).await,
                    _ => say::note("the crontab was not reloaded; the jobs of before go on"),
                }
            }
        }
    }
    let schedules = host.running.values().map(|(_, schedule)| schedule).chain(&host.retired);
    cron::drain(&crontab.draining, schedules, &mut signals).await;
    host.session.shut_down(&host.node, host.grace + REAP_TIMEOUT).await;
    host.reaper.settle().await;
    host.session.finish();
    started.map(|()| Exit::Done)
}

/// Reads the file, and says all that is wrong with it.
fn load(crontab: &Crontab) -> Result<Vec<Job>, Exit> {
    let path = crontab.files[0].display();
    timetable::of_expression("@daily", crontab.tz.as_deref()).map_err(refused)?;
    let read = file::read(crontab).map_err(|error| refused(format_args!("{path}: {error}")))?;
    for (line, problem) in read.warnings.iter().chain(&read.errors) {
        say::note(format_args!("{path}:{line}: {problem}"));
    }
    if !read.errors.is_empty() {
        let rows = read.errors.iter().filter(|_| crontab.json);
        let rows: Vec<_> =
            rows.map(|(line, error)| serde_json::json!({ "line": line, "error": error })).collect();
        return Err(say::answer(&json(&rows), Exit::Usage));
    }
    if read.jobs.is_empty() {
        say::note(format_args!("{path} has no jobs"));
    }
    read.jobs
        .iter()
        .find_map(|job| timetable::unnamed_zone(&job.cron.when, &job.timetable))
        .into_iter()
        .for_each(say::note);
    Ok(read.jobs)
}

/// Commands are left out, because they may hold passwords.
fn listed(jobs: &[Job], as_json: bool) -> String {
    let row = |Job { line, cron, timetable, .. }: &Job| {
        let (name, next) = (cron.holding.name.as_str(), timetable.next(now()));
        serde_json::json!({ "line": line, "schedule": name, "due": timetable, "next": next })
    };
    let cells = |Job { line, cron, timetable, .. }: &Job| {
        let next = timetable.next(now()).map_or_else(table::none, |next| timetable.local(next));
        [line.to_string(), cron.holding.name.to_string(), timetable.to_string(), next]
    };
    match as_json {
        true => json(&jobs.iter().map(row).collect::<Vec<_>>()),
        false => table::aligned(["LINE", "SCHEDULE", "DUE", "NEXT"], jobs.iter().map(cells)),
    }
}

struct Host {
    session: Session,
    node: Node,
    reaper: Reaper,
    running: HashMap<LeaseName, (Source, Schedule)>,
    /// Jobs of an earlier file, whose commands may still run.
    retired: Vec<Schedule>,
    /// The longest grace of any job.
    grace: Duration,
}

impl Host {
    /// Runs these jobs from now on. Unchanged ones are left alone, and no running command is disturbed.
    async fn apply(&mut self, jobs: Vec<Job>, observed: &Observed) -> Result<(), Exit> {
        let wanted: HashMap<_, _> = jobs.iter().map(|job| (&job.cron.holding.name, &job.source)).collect();
        let outdated = self.running.extract_if(|name, (source, _)| wanted.get(name) != Some(&&*source));
        self.retired.extend(outdated.map(|(_, (_, schedule))| schedule));
        // The first poll begins the drain.
        self.retired.retain(|schedule| schedule.drain().now_or_never().is_none());
        for Job { cron, timing, source, .. } in jobs {
            if self.running.contains_key(&cron.holding.name) {
                continue;
            }
            let words = cron.command.clone();
            let mut duty =
                duty(&cron.holding, &timing, words, &self.session, &self.reaper, Passing::None, observed)?;
            duty.command = duty.command.with_variables(source.variables.clone()).with_input(&source.input);
            self.grace = self.grace.max(duty.grace);
            // No job's end is a reason for the others to end.
            let (command, _) = SlotCommand::new(duty, cron.promised.at_most_for);
            let schedule = cron::start(&cron, &timing, &self.node, command)
                .await
                .map_err(|error| schedule_failed(&error))?;
            self.running.insert(cron.holding.name, (source, schedule));
        }
        tracing::info!(jobs = self.running.len(), "the crontab is loaded");
        systemd::ready(format!("waiting for the slots of {} jobs", self.running.len()));
        Ok(())
    }
}
