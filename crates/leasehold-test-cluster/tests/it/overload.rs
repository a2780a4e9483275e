//! Callers that keep arriving, however slow the answers are, at a store of finite capacity.
//!
//! Each run measures what callers in loops get. It then offers a multiple of that, and afterwards a part of it.

mod callers;

use crate::SECOND;
use callers::{Callers, Hold, Limit, Load, WAIT};
use leasehold::{BoxError, Term};
use leasehold_test_cluster::{Cluster, Replica, extension::set_store_capacity, run};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

const REPLICAS: usize = 3;
const SHARDS: u32 = 6;
const TTL: Duration = Duration::from_secs(10);
/// The share of the capacity that is served during a peak.
const LEAST_GOODPUT: f64 = 0.8;

macro_rules! cases {
    ($($name:ident: $hold:ident,)*) => {$(
        #[test]
        #[ignore = "takes long"]
        fn $name() {
            run(crate::seeds(Limit::ALL.len() as u64), async |cluster| simulate(cluster, Hold::$hold).await);
        }
    )*};
}

cases! {
    new_names_are_served_through_a_peak: NewName,
    used_names_are_served_through_a_peak: UsedName,
    shared_names_are_served_through_a_peak: SharedName,
    pairs_of_names_are_served_through_a_peak: TwoNames,
    semaphores_are_served_through_a_peak: NewSemaphore,
    one_name_is_served_through_a_peak: HotName,
    one_semaphore_is_served_through_a_peak: HotSemaphore,
}

/// In these seeds, callers cancel at ten times and at twice the capacity. A limit that keeps overshooting loses them.
#[test]
#[ignore = "takes long"]
fn holds_of_several_round_trips_end_before_their_callers_cancel() {
    for seed in [1_799_029_421_006, 1_799_029_421_051] {
        run(seed..seed + 1, async |cluster| simulate(cluster, Hold::UsedName).await);
    }
}

async fn simulate(cluster: &Cluster, hold: Hold) -> Result<(), BoxError> {
    let seed = cluster.seed() as usize;
    let limit = Limit::ALL[seed % Limit::ALL.len()];
    // Ten seeds in a row have each limit with each factor.
    let factor = [2.0, 10.0][(seed + hold as usize) % 2];
    cluster.note(format_args!("{hold:?} with {limit:?}, at {factor} times the capacity"));
    let (callers, terms) = start(cluster, hold, limit).await;

    callers.set_load(Load::Loops);
    sleep(SECOND).await;
    let capacity = callers.goodput(4 * SECOND).await;
    let terms_before = terms.load(Relaxed);
    assert!(capacity > 5.0 && terms_before > SHARDS, "{capacity} holds a second, and {terms_before} terms");

    callers.set_load(Load::Arrivals(capacity * factor / REPLICAS as f64));
    // By then, the backlog has become longer than a wait, and callers have been giving up for some time.
    sleep(WAIT.mul_f64(factor / (factor - 1.0)) + WAIT).await;
    let goodput = callers.goodput(5 * SECOND).await;
    println!("{hold:?} with {limit:?} at {factor} times: {goodput} of {capacity} holds a second");
    let ideal = match hold.contended_places() {
        Some(places) if limit == Limit::Try => capacity * utilisation_without_queue(places, factor),
        _ => capacity,
    };
    assert!(goodput >= LEAST_GOODPUT * ideal, "I19: {goodput} of {ideal} holds a second in the peak");

    if limit == Limit::None {
        // Nobody has left, so the backlog would last for a multiple of the peak.
        callers.cancel_all();
    }
    callers.set_load(Load::Arrivals(capacity / 4.0 / REPLICAS as f64));
    sleep(WAIT + 2 * SECOND).await;
    callers.check_normal_service(4 * SECOND).await;
    callers.set_load(Load::Idle);
    sleep(TTL).await;
    assert_eq!(terms.load(Relaxed), terms_before, "I21: the election or the group has lost a term");
    Ok(())
}

/// If nobody waits, even an ideal lock is idle until the next caller comes. Erlang's loss formula says for how long.
fn utilisation_without_queue(places: u32, factor: f64) -> f64 {
    let offered = factor * f64::from(places);
    let refused = (1..=places)
        .fold(1.0, |refused, place| offered * refused / offered.mul_add(refused, f64::from(place)));
    factor * (1.0 - refused)
}

/// Sharers of one name cost the store almost nothing, so it takes a writer to hold them up.
#[test]
#[ignore = "takes long"]
fn readers_are_served_again_after_a_writer() {
    run(crate::seeds(Limit::ALL.len() as u64), async |cluster| {
        let limit = Limit::ALL[cluster.seed() as usize % Limit::ALL.len()];
        cluster.note(format_args!("{limit:?}"));
        let (callers, terms) = start(cluster, Hold::HotShared, limit).await;
        let terms_before = terms.load(Relaxed);
        callers.set_load(Load::Arrivals(60.0));
        sleep(SECOND).await;
        let _ = cluster.node.lease(callers::HOT).hold(|_| sleep(WAIT + SECOND)).await?;
        sleep(WAIT + 2 * SECOND).await;
        callers.check_normal_service(SECOND).await;
        assert_eq!(terms.load(Relaxed), terms_before, "I21: the election or the group has lost a term");
        Ok(())
    });
}

/// Returns the callers, and the number of terms of an election and a group beside them, once those have settled.
async fn start(cluster: &Cluster, hold: Hold, limit: Limit) -> (Arc<Callers>, Arc<AtomicU32>) {
    set_store_capacity(hold.store_capacity());
    let callers = Arc::new(Callers::new(hold, limit, cluster.node.store().clone()));
    let terms = Arc::<AtomicU32>::default();
    let main = {
        let callers = callers.clone();
        let terms = terms.clone();
        async move |replica: Replica| {
            let terms = terms.clone();
            let work = move |term: Term| {
                terms.fetch_add(1, Relaxed);
                async move { _ = term.quiescing().await }
            };
            let election = replica.node.election("leader").ttl(TTL).lead(work.clone()).await?;
            let group = replica.node.shards("group", SHARDS).ttl(TTL).lead(move |_, term| work(term)).await?;
            tokio::spawn(callers.clone().run(replica.node.clone()));
            Ok((election, group))
        }
    };
    cluster.start(REPLICAS, main).await;
    sleep(2 * TTL).await;
    (callers, terms)
}
