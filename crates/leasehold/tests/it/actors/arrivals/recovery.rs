//! A fleet at a very small store, after a peak or a stall.

use super::{
    fleet::{Callers, Fleet, failed},
    server::{Server, TimeLimit},
};
use crate::actors::stage::{MS, SECOND, Stage};
use futures_util::future::join_all;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// In holds of new names a second.
const CAPACITY: u32 = 45;
const RECOVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
enum Trouble {
    /// So many times the capacity, for 10 s.
    Peak(u32),
    Stall(Duration),
    /// For 10 s, a third of the names take so long. Calls for the others must not fail at all.
    SlowPart(Duration),
}

#[derive(Debug, Clone, Copy)]
struct Scene {
    nodes: usize,
    names: Option<u32>,
    capacity: u32,
    time_limit: TimeLimit,
    distance: Duration,
    trouble: Trouble,
}

const TEN_NODES: Scene = Scene {
    nodes: 10,
    names: None,
    capacity: CAPACITY,
    time_limit: TimeLimit::OfRedis,
    distance: MS,
    trouble: Trouble::Peak(2),
};

const fn is_in_slow_part(name: u32) -> bool {
    name % 3 == 1
}

impl Scene {
    fn of_seed(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let troubles = [
            Trouble::Peak(2),
            Trouble::Peak(10),
            Trouble::Stall(8 * SECOND),
            Trouble::SlowPart(SECOND),
            Trouble::SlowPart(3_600 * SECOND),
        ];
        Self {
            nodes: *[3, 10, 30].choose(rng).unwrap(),
            names: *[None, Some(1), Some(20)].choose(rng).unwrap(),
            capacity: CAPACITY,
            time_limit: *[TimeLimit::OfRedis, TimeLimit::OfEtcd].choose(rng).unwrap(),
            distance: *[MS, 30 * MS].choose(rng).unwrap(),
            trouble: *troubles.choose(rng).unwrap(),
        }
    }

    /// Callers that meet need several times the requests.
    const fn usual_rate(self) -> u32 {
        match self.names {
            None => self.capacity / 2,
            Some(1) => 1,
            Some(_) => self.capacity / 8,
        }
    }

    async fn check_recovery(self) {
        let stage = Stage::new();
        let server = Server::new(&stage, Some(3 * self.capacity), self.time_limit);
        server.set_distance(move |_| self.distance);
        let fleet = Fleet::start(&stage, server, self.nodes).await;
        // A node takes its first answer for the distance of the store.
        for (at, node) in fleet.nodes.iter().enumerate() {
            assert!(Callers::ORDERS.hold(node.lease(format!("first/{at}"))).await);
        }
        let callers = Callers { names: self.names, ..Callers::ORDERS };
        let (extra_rate, length) = match self.trouble {
            Trouble::Peak(factor) => (factor * self.capacity - self.usual_rate(), 10 * SECOND),
            Trouble::Stall(length) => (0, length),
            Trouble::SlowPart(_) => (0, 10 * SECOND),
        };
        let before = 5 * SECOND;
        let over_at = Instant::now() + before + length;
        let trouble = async {
            sleep(before).await;
            match self.trouble {
                Trouble::Peak(_) => {}
                Trouble::Stall(length) => fleet.server.stall(length).await,
                Trouble::SlowPart(delay) => fleet.server.set_distance(move |name| {
                    let number = name.strip_prefix("order/").map(|number| number.parse().unwrap());
                    let is_slow = Instant::now() < over_at && number.is_some_and(is_in_slow_part);
                    if is_slow { delay } else { self.distance }
                }),
            }
            fleet.offer(callers, extra_rate, length).await
        };
        let usual = fleet.offer(callers, self.usual_rate(), before + length + RECOVERY + 10 * SECOND);
        let (usual, extra) = tokio::join!(usual, trouble);

        if matches!(self.trouble, Trouble::SlowPart(_)) {
            let healthy = usual.iter().filter(|call| !is_in_slow_part(callers.name_of(call.number)));
            assert_eq!(failed(healthy), 0, "I21: healthy names have failed in {self:?}");
        }
        let last_failure = usual.iter().filter(|call| !call.is_served).map(|call| call.begun).max();
        let recovery = last_failure.map_or(Duration::ZERO, |at| at.saturating_duration_since(over_at));
        let served = extra.len() - failed(&extra);
        let has_leader = fleet.has_kept_its_leader();
        println!(
            "{self:?}: {served} extra calls served, recovery in {recovery:?}, leader kept: {has_leader}"
        );
        assert!(recovery <= RECOVERY, "I20: calls failed {recovery:?} after the trouble in {self:?}");
        // A stall of most of a ttl may cost a term.
        let may_lose_term = matches!(self.trouble, Trouble::Stall(_));
        assert!(has_leader || may_lose_term, "I21: a term was lost in {self:?}");
    }
}

macro_rules! scenes {
    ($($name:ident: $scene:expr,)*) => {$(
        #[tokio::test(start_paused = true)]
        #[ignore = "takes long"]
        async fn $name() {
            $scene.check_recovery().await;
        }
    )*};
}

scenes! {
    ten_nodes_recover_from_a_stall: Scene { trouble: Trouble::Stall(8 * SECOND), ..TEN_NODES },
    ten_nodes_recover_from_a_peak: TEN_NODES,
    ten_nodes_recover_from_a_high_peak: Scene { trouble: Trouble::Peak(10), ..TEN_NODES },
    ten_nodes_with_twenty_names_recover_from_a_peak: Scene { names: Some(20), ..TEN_NODES },
    three_nodes_with_twenty_names_recover_from_a_high_peak:
        Scene { nodes: 3, names: Some(20), trouble: Trouble::Peak(10), ..TEN_NODES },
    thirty_nodes_recover_from_a_peak: Scene { nodes: 30, time_limit: TimeLimit::OfEtcd, ..TEN_NODES },
    thirty_nodes_with_twenty_names_recover_from_a_high_peak:
        Scene { nodes: 30, names: Some(20), trouble: Trouble::Peak(10), ..TEN_NODES },
    thirty_nodes_with_one_name_recover_from_a_peak: Scene { nodes: 30, names: Some(1), ..TEN_NODES },
    thirty_nodes_with_one_name_recover_from_a_high_peak:
        Scene { nodes: 30, names: Some(1), trouble: Trouble::Peak(10), ..TEN_NODES },
    ten_nodes_serve_healthy_names_beside_a_dead_part: Scene { trouble: Trouble::SlowPart(3_600 * SECOND), ..TEN_NODES },
    extended_three_hundred_nodes_recover_from_a_peak:
        Scene { nodes: 300, capacity: 150, time_limit: TimeLimit::OfEtcd, ..TEN_NODES },
}

async fn check_seeds(count: u64) {
    let first = std::env::var("LEASEHOLD_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + count {
        Scene::of_seed(seed).check_recovery().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn seeded_fleets_recover() {
    check_seeds(4).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_many_seeded_fleets_recover() {
    check_seeds(60).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_batch_of_patient_holds_on_each_node_ends_in_time() {
    let stage = Stage::new();
    let fleet = Fleet::start(&stage, Server::new(&stage, Some(3 * CAPACITY), TimeLimit::OfRedis), 10).await;
    let begun = Instant::now();
    let patient = Callers { wait: 600 * SECOND, timeout: 70 * SECOND, ..Callers::ORDERS };
    let holds = (0..600).map(|at| patient.hold(fleet.nodes[at % 10].lease(format!("batch/{at}"))));
    let served = join_all(holds).await.into_iter().filter(|is_served| *is_served).count();
    println!("{served} holds in {:?}", begun.elapsed());
    assert!(served == 600 && begun.elapsed() <= 30 * SECOND, "I19");
    assert!(fleet.has_kept_its_leader(), "I21");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn callers_with_a_timeout_are_served_throughout_a_long_peak() {
    let stage = Stage::new();
    let fleet = Fleet::start(&stage, Server::new(&stage, Some(3 * CAPACITY), TimeLimit::OfRedis), 3).await;
    let callers = Callers { timeout: SECOND, ..Callers::ORDERS };
    fleet.offer(callers, CAPACITY / 2, 5 * SECOND).await;
    let calls = fleet.offer(callers, 2 * CAPACITY, 60 * SECOND).await;
    let rate = (calls.len() - failed(&calls)) / 60;
    println!("{rate} holds a second in a long peak");
    assert!(rate >= 31, "I19");
}
