//! Three schedules, one for each promise, which are due in every second. Nothing is skipped.
//!
//! A job halts halfway if the replica was ordered to halt at the name of its schedule.

use crate::duties::Duties;
use leasehold::{
    BoxError, Node,
    schedule::{AtLeastOnce, AtMostOnce, ExactlyOnce, Missed, Overlap, Promise, Run, ScheduleBuilder},
};
use leasehold_tests::{Effects, Promised};
use std::{sync::Arc, time::Duration};
use tokio::task::{block_in_place, spawn_blocking};

/// More attempts than a test can use up by killing replicas.
const ATTEMPTS: u32 = 1_000;

pub(crate) async fn run(node: Node, duties: Arc<Duties>) -> Result<(), BoxError> {
    let effects = Effects(duties.cast.effects.clone().ok_or("schedules need --effects")?);
    let ttl = duties.cast.ttl.into();
    let noting = |effects: Effects| {
        let duties = duties.clone();
        move |run: Run| {
            let (effects, duties) = (effects.clone(), duties.clone());
            async move {
                note(&effects, &run, "begun").await?;
                duties.pass(run.id().schedule.as_str());
                note(&effects, &run, "done").await
            }
        }
    };
    let name = Promised::schedule;
    let most = schedule(node.schedule(name(Promised::AtMostOnce), AtMostOnce), ttl);
    let _most = most.run(noting(effects.clone())).await?;
    let least = node.schedule(name(Promised::AtLeastOnce), AtLeastOnce::attempts(ATTEMPTS));
    let _least = schedule(least, ttl).run(noting(effects.clone())).await?;
    let exactly = node.schedule(name(Promised::ExactlyOnce), ExactlyOnce::attempts(ATTEMPTS));
    let committing = move |run: Run| {
        let (effects, duties) = (effects.clone(), duties.clone());
        async move {
            note(&effects, &run, "begun").await?;
            duties.pass(run.id().schedule.as_str());
            // Without an await before it, so that a job that has lost its lease still tries.
            Ok::<_, BoxError>(block_in_place(|| effects.commit(&run.id())))
        }
    };
    let _exactly = schedule(exactly, ttl).run(committing).await?;
    std::future::pending().await
}

fn schedule<P: Promise>(schedule: ScheduleBuilder<P>, ttl: Duration) -> ScheduleBuilder<P> {
    let missed = Missed::CatchUp { max: 1_000, window: Duration::from_secs(3_600) };
    schedule.every(Duration::from_secs(1)).ttl(ttl).missed(missed).overlap(Overlap::Queue)
}

async fn note(effects: &Effects, run: &Run, step: &'static str) -> Result<(), BoxError> {
    let (effects, id) = (effects.clone(), run.id());
    Ok(spawn_blocking(move || effects.note(&id, step)).await?)
}
