//! Replicas over one store, each with faults of its own.

use super::super::stage::{Log, SECOND, Stage, leads};
use leasehold::{BoxError, Election, Node, Term, handoff::To, observe::Happening};
use leasehold_testkit::Faults;
use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tokio::time::sleep;

pub(super) const HANGS: Duration = Duration::from_hours(1);
pub(super) const COLD: &str = "the next leader may start without its warm-up";

/// A replica with faults of its own.
pub(super) struct Player {
    pub(super) node: Node,
    pub(super) log: Log,
    pub(super) faults: Faults,
}

pub(super) async fn player(stage: &Stage, id: &str) -> Player {
    let (node, faults, log) = stage.apart(id).await;
    Player { node, log, faults }
}

impl Player {
    /// The steps of handoffs that this replica told.
    pub(super) fn steps(&self) -> Vec<String> {
        let steps = self.log.all().into_iter().filter_map(|(_, event)| match event.what {
            Happening::Handoff { step, .. } => Some(match step.partner() {
                Some(partner) => format!("{} {partner}", step.as_str()),
                None => step.as_str().to_owned(),
            }),
            _ => None,
        });
        steps.collect()
    }

    pub(super) async fn works(&self) -> Election {
        self.node.election("l").lead(obliging).await.unwrap()
    }
}

/// Works until it is asked to end, and leaves its fence as a note.
pub(super) async fn obliging(term: Term) -> Result<(), BoxError> {
    term.quiescing().await;
    term.leave_note(format!("left by {}", term.fence()).into_bytes())?;
    Ok(())
}

/// Two replicas: the first leads, the second waits.
pub(super) async fn two(stage: &Stage) -> ([Player; 2], [Election; 2]) {
    let (a, b) = (player(stage, "a").await, player(stage, "b").await);
    let first = a.works().await;
    leads(&first).await;
    let second = b.works().await;
    sleep(SECOND).await;
    ([a, b], [first, second])
}

pub(super) fn to(replica: &str) -> To {
    To::Replica(replica.try_into().unwrap())
}

/// A candidate behind all earlier ones. Its warm-up fails if it has no time.
pub(super) async fn join(node: &Node, warm_up: Option<Duration>, finishing: Duration) -> Election {
    let election = node.election("l").warm_up(move || async move {
        sleep(warm_up.ok_or("no cache")?).await;
        Ok::<_, BoxError>(())
    });
    let election = election.lead(move |term: Term| async move {
        term.quiescing().await;
        sleep(finishing).await;
    });
    let election = election.await.unwrap();
    sleep(SECOND).await;
    election
}

/// A candidate behind all earlier ones, whose first warm-ups fail.
pub(super) async fn join_flaky(node: &Node, failures: u32) -> Election {
    let tries = AtomicU32::new(0);
    let election = node.election("l").warm_up(move || {
        let tried = tries.fetch_add(1, Ordering::Relaxed);
        async move { if tried < failures { Err("not yet") } else { Ok(()) } }
    });
    let election = election.lead(obliging).await.unwrap();
    sleep(SECOND).await;
    election
}
