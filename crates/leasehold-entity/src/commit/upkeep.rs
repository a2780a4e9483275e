//! Background maintenance, such as the deletion of expired rows. No call waits for these jobs. A job that the
//! database refuses neither stops the other jobs nor makes the replica give up its shards.

use super::{Backend, health::Check, limit::Limit};
use crate::{
    TARGET,
    database::{Database, Fault, Swept, ping},
};
use std::{sync::Weak, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause between *sweeps*, which delete expired rows. It is short, because sweeps also show an idle
/// replica whether its database works.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a sweep that was refused. It is longer, because each attempt leaves an error in the
/// database server's log, or waits for a lock.
const SWEEP_RETRY_DELAY: Duration = Duration::from_secs(15);
/// How many rows one request deletes at most, so that no commit waits long behind it.
const MAX_SWEEP_ROWS: usize = 5000;
/// How often the log repeats that a job is refused. The interval is long, because the refusal may be
/// intended, as when an operator has made the history append-only.
const REMIND_EVERY: Duration = Duration::from_hours(1);

/// Reports the outcomes of one job. A failure counts against the replica's health only if a ping fails too.
pub(crate) struct Upkeep {
    check: Check,
    /// When a refusal of the job was last logged. A success resets this to `None`.
    warned_at: Option<Instant>,
}

impl Upkeep {
    pub(crate) const fn new(check: Check) -> Self {
        Self { check, warned_at: None }
    }

    /// Awaits a request of the job, and reports its outcome. Returns `None` if it has failed.
    pub(crate) async fn run<T>(
        &mut self,
        database: &dyn Database,
        request: impl Future<Output = Result<T, Fault>>,
    ) -> Option<T> {
        let answer = self.check.wait(request).await;
        self.report(database, answer).await
    }

    /// Reports an outcome to the health check and the log. On failure, this pings the database to distinguish
    /// an outage from a refusal of this job, and returns `None`.
    async fn report<T>(&mut self, database: &dyn Database, answer: Result<T, Fault>) -> Option<T> {
        let job = self.check.name();
        let fault = match answer {
            Ok(value) => {
                self.check.record_success();
                let was_refused = self.warned_at.take().is_some();
                if was_refused {
                    tracing::info!(target: TARGET, job, "a job of upkeep works again");
                }
                return Some(value);
            }
            Err(fault) => fault,
        };
        // The check records the outcome of the ping, and not that of the job.
        let is_reachable = self.check.run(ping(database)).await.is_ok();
        if is_reachable && self.warned_at.is_none_or(|at| at.elapsed() >= REMIND_EVERY) {
            tracing::warn!(target: TARGET, job, error = fault.why, "a job of upkeep has failed; calls go on");
            self.warned_at = Some(Instant::now());
        }
        None
    }
}

/// Periodically deletes the expired rows of `table`, until the backend is dropped. This doubles as the
/// database health check of an idle replica.
pub(super) async fn sweep(backend: Weak<Backend>, table: Swept, check: Check) {
    let mut upkeep = Upkeep::new(check);
    let mut limit = Limit::new(MAX_SWEEP_ROWS);
    loop {
        let is_refused = upkeep.warned_at.is_some();
        sleep(if is_refused { SWEEP_RETRY_DELAY } else { SWEEP_INTERVAL }).await;
        let Some(backend) = backend.upgrade() else { return };
        let database = &*backend.database;
        loop {
            let sent_at = Instant::now();
            let delete = |max_rows| database.sweep(table, max_rows);
            let answer = limit.page(&upkeep.check, delete, |deleted| *deleted as usize).await;
            let Some(page) = upkeep.report(database, answer).await else { break };
            if !page.is_full {
                break;
            }
            // Pause for as long as the deletion took, to leave commits at least half of the database's time.
            sleep(sent_at.elapsed()).await;
        }
    }
}
