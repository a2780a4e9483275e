//! Work that has begun and waits for the limit, at a store that has room: waiters and nested holds.

use super::{
    fleet::{Callers, Fleet, failed},
    server::{Server, TimeLimit},
};
use crate::actors::stage::{MS, SECOND, Stage, name_of};
use futures_util::future::join_all;
use leasehold::{Node, Stopped, store::Roster};
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep};

async fn one_node(stage: &Stage, distance: Duration) -> Fleet {
    let fleet = Fleet::start(stage, Server::new(stage, None, TimeLimit::OfRedis), 1).await;
    fleet.server.set_distance(move |_| distance);
    fleet
}

/// Makes the node wait for so many leases, which another holds for ever.
async fn wait_for_many(stage: &Stage, node: &Node, count: usize) -> Node {
    let holder = stage.sound("holder").await;
    for at in 0..count {
        tokio::spawn(holder.lease(format!("held/{at}")).hold(|_| pending::<()>()));
    }
    sleep(SECOND).await;
    for at in 0..count {
        tokio::spawn(node.lease(format!("held/{at}")).hold(|_| pending::<()>()));
    }
    holder
}

/// Keeps so many reads in flight, which do not wait for the limit.
fn keep_reading(node: &Node, count: u32, distance: Duration) {
    for at in 0..count {
        let store = node.store_handle().clone();
        tokio::spawn(async move {
            sleep(distance * at / count).await;
            while store.inspect(&name_of("read")).await.is_ok() {}
        });
    }
}

/// The first request of these holds is a read of the roster.
async fn use_names_elsewhere(stage: &Stage, count: u32) {
    let other = stage.sound("other").await;
    for at in 0..count {
        assert!(Callers::ORDERS.hold(other.lease(format!("order/{at}"))).await);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn steady_reads_fail_no_hold() {
    let stage = Stage::new();
    let fleet = one_node(&stage, 50 * MS).await;
    use_names_elsewhere(&stage, 100).await;
    keep_reading(&fleet.nodes[0], 20, 50 * MS);
    sleep(SECOND).await;
    assert_eq!(failed(&fleet.offer(Callers::ORDERS, 10, 10 * SECOND).await), 0, "I21");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn steady_reads_at_a_slow_store_do_not_starve_a_nested_hold() {
    let stage = Stage::new();
    let fleet = one_node(&stage, SECOND).await;
    let node = &fleet.nodes[0];
    let outer = node.lease("outer").hold_scoped(async |_| {
        keep_reading(node, 20, SECOND);
        sleep(SECOND).await;
        node.lease("inner").try_once().hold_scoped(async |_| Ok::<_, ()>(())).await.map(drop)
    });
    outer.await.unwrap().output.unwrap();
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_shutdown_does_not_wait_for_the_reads_of_callers_that_have_left() {
    let stage = Stage::new();
    let fleet = one_node(&stage, 500 * MS).await;
    let _holder = wait_for_many(&stage, &fleet.nodes[0], 300).await;
    sleep(30 * SECOND).await;
    fleet.server.stall(8 * SECOND).await;
    sleep(5 * SECOND).await;
    let begun = Instant::now();
    assert_eq!(fleet.nodes[0].shutdown(20 * SECOND).await, Stopped::Clean);
    for at in 0..300 {
        assert_eq!(stage.memory.candidates(&name_of(&format!("held/{at}"))).await.unwrap(), [], "I11");
    }
    assert!(begun.elapsed() < 3 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_limit_rises_at_a_slow_store_although_some_requests_meet_the_target() {
    let stage = Stage::new();
    // The requests for these names take one to three round trips.
    use_names_elsewhere(&stage, 250).await;
    let fleet = one_node(&stage, 1_500 * MS).await;
    let node = &fleet.nodes[0];
    // The random pauses between probes decide how often the longest requests lower the limit, so the burst takes
    // 55 to 90 s. A limit that stayed near two would need over ten minutes.
    let patient = Callers { wait: 180 * SECOND, ..Callers::ORDERS };
    let outer = node.lease("outer").hold_scoped(async |_| {
        let held = join_all((0..250).map(|at| patient.hold(node.lease(format!("order/{at}"))))).await;
        Ok::<_, ()>(held.into_iter().filter(|is_served| *is_served).count())
    });
    assert_eq!(outer.await.unwrap().output, Ok(250));
}
