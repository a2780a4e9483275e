//! Schedules: which slots run when replicas start late, jobs take long, or processes die.

mod asked;
mod broken;
mod deploys;
mod failures;
mod histories;
mod marks;
mod missed;
mod model;
mod operated;
mod outages;
mod retries;
mod sharers;
mod versions;
mod who;

use super::stage::{Log, Stage, name_of};
use leasehold::{
    BoxError, Node,
    observe::Happening,
    schedule::{Promise, Run, ScheduleBuilder, Slot, Timetable},
};
use leasehold_core::schedule::{Ledger, change};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);

/// What was run: the slot in minutes since the beginning, the replica, and the attempt.
#[derive(Debug, Clone, Default)]
struct Runs(Arc<Mutex<Vec<(i64, String, u32)>>>);

impl Runs {
    fn note(&self, run: &Run) {
        let by = run.term().replica().to_string();
        self.0.lock().unwrap().push((minute(run.slot()), by, run.attempt()));
    }

    fn all(&self) -> Vec<(i64, String, u32)> {
        self.0.lock().unwrap().clone()
    }

    fn slots(&self) -> Vec<i64> {
        self.all().into_iter().map(|(slot, ..)| slot).collect()
    }

    /// A job that takes so long.
    fn job(&self, takes: Duration) -> impl Fn(Run) -> Job + Send + Sync + 'static {
        let runs = self.clone();
        move |run| {
            runs.note(&run);
            Box::pin(async move {
                sleep(takes).await;
                Ok(())
            })
        }
    }
}

type Job = std::pin::Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;

fn minute(slot: Slot) -> i64 {
    (slot.unix() - 1_767_225_600) / 60
}

fn minutely<P: Promise>(node: &Node, promise: P) -> ScheduleBuilder<P> {
    node.schedule("minutely", promise).every(MINUTE)
}

/// Changes the times in the ledger, as a replica would that does not say that it lives.
async fn impose(stage: &Stage, timetable: &Timetable) {
    let set = |ledger: &mut Ledger| ledger.definition.timetable = timetable.clone();
    change(&*stage.store, &name_of("minutely"), None, || unreachable!(), set).await.unwrap();
}

fn reports(log: &Log) -> Vec<(i64, &'static str)> {
    let slot = |happening: Happening| match happening {
        Happening::Slot(report) => Some((minute(report.slot), report.outcome.as_str())),
        _ => None,
    };
    log.all().into_iter().filter_map(|(_, event)| slot(event.what)).collect()
}
