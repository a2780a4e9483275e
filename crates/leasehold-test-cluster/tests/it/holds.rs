//! Callers of one lease or semaphore on several nodes.
//!
//! Replicas run in turns of 20 ms, which would hide a short delay. So the rules of waiting are checked with nodes that share the
//! test's runtime, and safety and recovery also with replicas under all faults.

mod callers;
mod history;
mod one_name;
mod rules;

use crate::{MS, SECOND, seeds};
use callers::Workload;
use history::{Scene, Settings};
use leasehold::{BoxError, LeaseName, MemoryStore, Node, SharedStore, TokioClock};
use leasehold_test_cluster::{
    Cluster,
    extension::{Moment, disturb_at},
    run,
};
use leasehold_testkit::{Fault, Faults, FaultyStore, faults::Mix};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

#[test]
#[ignore = "takes long"]
fn patient_callers_follow_each_other_in_order_and_at_once() {
    run(seeds(6), async |cluster| on_one_clock(cluster, Scene::Patient).await);
}

#[test]
#[ignore = "takes long"]
fn callers_that_leave_keep_the_order_and_cost_no_window() {
    run(seeds(6), async |cluster| on_one_clock(cluster, Scene::Leaving).await);
}

/// In this seed, another node's whole term runs between a node's release and the start of its watch.
#[test]
#[ignore = "takes long"]
fn a_term_that_a_node_misses_after_its_release_costs_one_recheck() {
    run(1_799_029_421_052..1_799_029_421_053, async |cluster| on_one_clock(cluster, Scene::Patient).await);
}

/// In this seed, the newcomer comes while the node of the first waiter still counts two callers that were cancelled.
#[test]
#[ignore = "takes long"]
fn a_newcomer_of_a_higher_priority_may_take_a_place_that_was_left_to_another() {
    run(49..50, async |cluster| on_one_clock(cluster, Scene::Leaving).await);
}

#[test]
#[ignore = "takes long"]
fn the_shortest_waits_end_in_time_and_get_a_free_place() {
    run(seeds(6), async |cluster| on_one_clock(cluster, Scene::Hasty).await);
}

#[test]
#[ignore = "takes long"]
fn a_crashed_node_costs_one_ttl_and_then_one_window() {
    run(seeds(4), async |cluster| on_one_clock(cluster, Scene::Crash).await);
}

#[test]
#[ignore = "takes long"]
fn a_lost_answer_leaves_no_place_to_expire() {
    run(seeds(4), async |cluster| on_one_clock(cluster, Scene::LostAnswers).await);
}

#[test]
#[ignore = "takes long"]
fn holds_exclude_each_other_under_faults_and_all_callers_are_served_afterwards() {
    run(seeds(4), under_faults);
}

fn choose_settings(cluster: &Cluster, scene: Scene) -> Settings {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ scene as u64);
    let pauses = if scene == Scene::Faults { [2000, 4000] } else { [100, 1500] };
    let settings = Settings {
        scene,
        nodes: rng.random_range(2..=4),
        callers: rng.random_range(1..=4),
        limit: if cluster.seed().is_multiple_of(2) { None } else { Some(rng.random_range(1..=3)) },
        ttl: if scene == Scene::LostAnswers { 10 * SECOND } else { 3 * SECOND },
        latency: rng.random_range(0..=2) * MS,
        longest_pause: *pauses.choose(rng).unwrap() * MS,
        extension: Duration::ZERO,
    };
    cluster.note(format_args!("{settings:?}"));
    settings
}

async fn on_one_clock(cluster: &Cluster, scene: Scene) -> Result<(), BoxError> {
    let mut settings = choose_settings(cluster, scene);
    let workload = Workload::new(settings, cluster.seed());
    let store = MemoryStore::new(Arc::new(TokioClock::new()));
    let mut nodes = Vec::new();
    for number in 0..settings.nodes {
        let (node, faults) = start_node(&store, number, settings, cluster.seed()).await?;
        nodes.push((workload.start_callers(&node), faults));
    }
    workload.until_terms(30).await?;
    if scene == Scene::Crash {
        let (callers, faults) = nodes.remove(0);
        faults.everything(&Fault::Hang);
        drop(callers);
        workload.history().crashed = Some(Instant::now());
        sleep(2 * settings.latency).await;
        settings.extension = extension_of("n0", Arc::new(store.peer()), settings).await?;
    }
    workload.until_terms(90).await?;
    workload.drain().await?;
    rules::check(&workload.history(), settings)?;
    sleep(if scene.is_calm() { 100 * MS } else { 5 * settings.ttl }).await;
    nothing_is_left(Arc::new(store), settings).await
}

async fn start_node(
    store: &MemoryStore,
    number: u32,
    settings: Settings,
    seed: u64,
) -> Result<(Node, Faults), BoxError> {
    let mut mix = Mix { seed: seed << 8 | u64::from(number), chance: 1.0, faults: Vec::new() };
    for _ in 0..4 {
        mix.faults.extend([Fault::None, Fault::Slow(settings.latency), Fault::Late(settings.latency)]);
    }
    if settings.scene == Scene::LostAnswers {
        mix.faults.push(Fault::LoseReply);
    }
    let (store, faults) = FaultyStore::new(Arc::new(store.peer()));
    let node =
        Node::builder(store).replica(format!("n{number}")).clock(Arc::new(TokioClock::new())).start().await?;
    faults.seeded(mix);
    Ok((node, faults))
}

/// A node asks for a longer window even if only callers of a higher priority keep passing it.
async fn extension_of(node: &str, store: SharedStore, settings: Settings) -> Result<Duration, BoxError> {
    let entries = store.candidates(&LeaseName::new(settings.roster())?).await?;
    let windows = entries.iter().filter(|entry| entry.replica.as_str() == node).filter_map(|entry| {
        let millis = entry.id.as_bytes()[4..].strip_prefix(b"extend")?.first_chunk()?;
        Some(u32::from(u16::from_be_bytes(*millis)) * MS)
    });
    Ok(windows.max().unwrap_or_default())
}

async fn nothing_is_left(store: SharedStore, settings: Settings) -> Result<(), BoxError> {
    for place in 0..settings.places() {
        let record = store.inspect(&LeaseName::new(settings.lease(place))?).await?;
        assert_eq!(record.claim(), None, "a place is held without a caller");
    }
    let waiters = store.candidates(&LeaseName::new(settings.roster())?).await?;
    assert_eq!(waiters, [], "the roster lists callers that have left");
    Ok(())
}

async fn under_faults(cluster: &Cluster) -> Result<(), BoxError> {
    let settings = choose_settings(cluster, Scene::Faults);
    let workload = Workload::new(settings, cluster.seed());
    let shared = workload.clone();
    cluster
        .start(settings.nodes as usize, async move |replica| Ok(shared.start_callers(&replica.node)))
        .await;
    for round in 0..3 {
        workload.resume();
        workload.until_terms(5).await?;
        match round {
            0 => disturb_at(cluster, Moment::Grant).await,
            1 => crash_beside_a_pause(cluster, settings.ttl).await,
            _ => cluster.disturb().await,
        }
        cluster.heal().await;
        workload.until_terms(5).await?;
        workload.drain().await?;
    }
    Ok(())
}

async fn crash_beside_a_pause(cluster: &Cluster, ttl: Duration) {
    let crash = async {
        sleep(2 * ttl).await;
        cluster.crash("r2").await;
    };
    // The pause outlasts the entries in the roster.
    tokio::join!(cluster.pause("r1", 5 * ttl), crash);
}
