//! I33: each change of leader has a trace that agrees with what has happened. Beside the faults of the seed, workers and warm-ups
//! hang and fail, and an operator forces releases.

mod recorder;
mod rules;
mod stories;

use crate::{MS, SECOND};
use leasehold::{
    BoxError, Election, Notice, Term, Worker,
    handoff::To,
    ractor::{Actor, ActorRef},
};
use leasehold_test_cluster::{
    Cluster, Replica,
    extension::{Moment, cut_off_store, disturb_at, search_and_shrink},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use recorder::Recorder;
use std::sync::{Arc, Mutex};
use tokio::time::sleep;
use tracing::{Instrument, info_span};

const LEASE: &str = "duty";
const WARM_UP_ERROR: &str = "no cache";
const MOMENTS: [Moment; 7] = [
    Moment::Grant,
    Moment::HandoffProposed,
    Moment::HandoffReady,
    Moment::HandoffQuiescing,
    Moment::HandoffJoined,
    Moment::HandoffReleased,
    Moment::HandoffAssumed,
];
/// The seeds must reach these spans, with these errors, and these situations.
const CASES: [&str; 11] = [
    "handoff",
    "handoff worker-killed",
    "handoff nobody-ready",
    "handoff.warm_up unfit",
    "handoff.warm_up",
    "term.end worker-failed",
    "lease.takeover",
    "lease.takeover expired",
    "lease.takeover crashed",
    "a takeover after its own loss",
    "a takeover after an outage",
];

#[test]
#[ignore = "takes long"]
fn each_change_of_leader_has_a_trace_that_agrees_with_its_events() {
    let findings = search_and_shrink(crate::seeds(20), simulate);
    if let Some(failure) = findings.failure {
        panic!("{failure}");
    }
    // A single seed that is replayed cannot reach all.
    if findings.digests.len() > 1 {
        for case in CASES {
            assert!(findings.reached.contains_key(case), "no seed has reached `{case}`");
        }
    }
}

#[test]
#[ignore = "takes long"]
fn a_step_that_a_shutdown_cuts_off_has_an_outcome() {
    const SEED: u64 = 1_798_686_032_028;
    leasehold_test_cluster::run(SEED..SEED + 1, simulate);
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let (recorder, _subscribed) = Recorder::install();
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 0x33);
    let dice = Dice(Arc::new(Mutex::new(Some(StdRng::seed_from_u64(rng.random())))));
    let shared = dice.clone();
    let replicas = rng.random_range(2..=3);
    cluster
        .start(replicas, async move |replica| {
            let deploy = info_span!(target: "leasehold::telemetry", "deploy", lease = LEASE, replica = %replica.node.replica());
            start_election(&replica, shared.clone()).instrument(deploy).await?;
            let shards = replica.node.shards("group", 3);
            Ok(shards.lead(|_, term| async move { _ = term.quiescing().await }).await?)
        })
        .await;
    let faults = async {
        cluster.disturb().await;
        for moment in MOMENTS.sample(rng, 4) {
            disturb_at(cluster, *moment).await;
        }
        cluster.heal().await;
        cluster.restart("r1").await;
        cluster.crash("r2").await;
        cluster.heal().await;
        for number in 1..=replicas {
            cut_off_store(cluster, &format!("r{number}"), false);
        }
        sleep(15 * SECOND).await;
    };
    tokio::select! {
        () = faults => {}
        () = force_releases(cluster, &dice) => {}
    }
    // A further change of leader would end a span that was forgotten.
    dice.put_away();
    cluster.heal().await;
    let settled = recorder.lock().spans.len();
    sleep(75 * SECOND).await;
    rules::check(&recorder.lock(), settled);
    stories::check(&recorder.lock().spans);
    Ok(())
}

/// Decides on the mishaps of the workload, until it is put away.
#[derive(Clone)]
struct Dice(Arc<Mutex<Option<StdRng>>>);

impl Dice {
    fn one_in(&self, count: u32) -> bool {
        self.0.lock().unwrap().as_mut().is_some_and(|rng| rng.random_ratio(1, count))
    }

    fn put_away(&self) {
        *self.0.lock().unwrap() = None;
    }

    /// A step of the user's code, which may outlast a handoff, and may fail.
    async fn step(self, error: impl Into<BoxError>) -> Result<(), BoxError> {
        sleep(if self.one_in(10) { 8 * SECOND } else { 100 * MS }).await;
        if self.one_in(8) { Err(error.into()) } else { Ok(()) }
    }
}

async fn force_releases(cluster: &Cluster, dice: &Dice) {
    let lease = LEASE.try_into().unwrap();
    loop {
        sleep(SECOND).await;
        if dice.one_in(40) {
            drop(cluster.node.store().force_release(&lease, cluster.node.replica(), "a repair").await);
        }
    }
}

async fn start_election(replica: &Replica, dice: Dice) -> Result<(), BoxError> {
    let election = replica.node.election(LEASE).ttl(6 * SECOND).crash_witness(true);
    let shared = dice.clone();
    // Too long for a span, and with a character across the limit.
    let election =
        election.warm_up(move || shared.clone().step(format!("{WARM_UP_ERROR}{}", "é".repeat(600))));
    let shared = dice.clone();
    let election = election.lead_actor(move |term| (Unreliable(shared.clone()), term)).await?;
    tokio::spawn(hand_over(election, dice));
    Ok(())
}

async fn hand_over(election: Election, dice: Dice) {
    loop {
        sleep(700 * MS).await;
        if dice.one_in(20) {
            election.step_down(3 * SECOND, "a rest");
        } else if dice.one_in(3) {
            // It may not lead, and the handoff may fail in any way.
            let _ = election.hand_off(To::Anyone, 5 * SECOND, "a deploy").await;
        }
    }
}

struct Unreliable(Dice);

enum Msg {
    Stop,
    Ignored,
}

impl Actor for Unreliable {
    type Msg = Msg;
    type State = ();
    type Arguments = Term;

    async fn pre_start(&self, me: ActorRef<Msg>, term: Term) -> Result<(), BoxError> {
        if self.0.one_in(8) {
            term.spawn(async move {
                sleep(SECOND).await;
                let _ = me.cast(Msg::Stop);
            });
        }
        self.0.clone().step("no settings").await
    }

    async fn handle(&self, me: ActorRef<Msg>, msg: Msg, (): &mut ()) -> Result<(), BoxError> {
        if matches!(msg, Msg::Stop) {
            self.0.clone().step("no room to save").await?;
            me.stop(None);
        }
        Ok(())
    }
}

impl Worker for Unreliable {
    fn notice(notice: Notice) -> Msg {
        if matches!(notice, Notice::Quiesce { .. }) { Msg::Stop } else { Msg::Ignored }
    }
}
