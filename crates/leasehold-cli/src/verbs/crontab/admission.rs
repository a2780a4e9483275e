//! Checks the jobs of a crontab against the store, before any of them starts.

use super::{file::Job, problem::Problem, rivals::Applicant, sources::LoadKind};
use crate::{
    say,
    verbs::{
        scheduled::{CONCURRENT_REQUESTS, ask_patiently},
        zone,
    },
};
use futures_util::{StreamExt, stream};
use leasehold::StoreHandle;
use leasehold_core::Verb;

/// How long before a job's removal a file may be written, and still be part of the same deploy, in seconds.
const DEPLOY_SECS: i64 = 24 * 3_600;

/// Returns the jobs that may start, or the errors for which none does. Waits for a store that is down.
pub(super) async fn admit(
    store: &StoreHandle,
    applicant: &Applicant,
    mut jobs: Vec<Job>,
    kind: LoadKind,
) -> Result<Vec<Job>, Vec<Problem>> {
    if kind == LoadKind::Initial {
        let checked =
            stream::iter(jobs).map(|job| unless_removed(store, applicant, job)).buffered(CONCURRENT_REQUESTS);
        jobs = checked.filter_map(std::future::ready).collect().await;
    }
    let mut problems = check_zones(store, &jobs).await;
    if problems.is_empty() {
        problems = applicant.find_rivals(&jobs).await;
    }
    if problems.is_empty() { Ok(jobs) } else { Err(problems) }
}

/// Leaves out a job that another host has removed since this host got its file, so that a stale file does not
/// bring it back. That is also what becomes of an unnamed job when its line changes.
///
/// A deploy that moves a job writes its new file shortly before the removal. So a file of that age is stale only
/// if this host has run the line from it.
async fn unless_removed(store: &StoreHandle, applicant: &Applicant, job: Job) -> Option<Job> {
    let name = &job.cron.holding.name;
    let stored = ask_patiently(store, Verb::ReadSchedule, || store.shared().ledger(name)).await.flatten();
    match stored.and_then(|stored| stored.ledger.retired_at()) {
        Some(removed_at)
            if job.changed_at.plus(DEPLOY_SECS) < removed_at
                || (job.changed_at < removed_at && applicant.has_run(&job).await) =>
        {
            say::note(format_args!(
                "{}:{}: job {name} is left out, because another host has removed it at {removed_at}, after this \
                 file was written: update the file, or reload it to bring the job back",
                job.file, job.line
            ));
            None
        }
        _ => Some(job),
    }
}

/// Returns an error for each new job that needs a time zone. Prints the first warning about the others.
async fn check_zones(store: &StoreHandle, jobs: &[Job]) -> Vec<Problem> {
    let checks = stream::iter(jobs).map(|job| zone::check(store, &job.cron, &job.timetable));
    let results: Vec<_> = checks.buffered(CONCURRENT_REQUESTS).collect().await;
    if let Some(warning) = results.iter().flatten().flatten().next() {
        say::note(warning);
    }
    jobs.iter().zip(results).filter_map(|(job, result)| Some(job.error(result.err()?))).collect()
}
