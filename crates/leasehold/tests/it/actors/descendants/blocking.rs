//! Descendants that block real threads.

use super::{
    entry::elect,
    plain::{Order, Plain},
};
use crate::actors::{
    stage::{SECOND, Stage, leads},
    threads::{Gate, OtherRuntime, frozen},
};
use leasehold::Position;
use ractor::ActorStatus;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn the_release_waits_for_a_grandchild_that_blocks() {
    for end in [Order::Stop, Order::Fail] {
        let stage = Stage::new();
        let app = OtherRuntime::new(3);
        let (node, mut events) = app.node(&stage).await;
        let plain = Plain::default();
        let election = elect(&node, &plain, 2).await;
        frozen(leads(&election)).await;
        let [root, _, leaf] = frozen(plain.started()).await;
        let gate = Gate::default();
        leaf.cast(Order::Block(gate.clone())).unwrap();
        gate.reached().await;

        root.cast(end).unwrap();
        frozen(election.position().wait_for(|position| !matches!(position, Position::Leading(_))))
            .await
            .unwrap();
        events.next("overrun").await;
        assert_eq!(stage.holder("l").await.as_deref(), Some("a"), "I6");
        gate.open();
        frozen(events.next("released")).await;
        assert_eq!(leaf.get_status(), ActorStatus::Stopped, "I6");
    }
}

/// The walk is over by then, and ractor spares a child that drains.
#[tokio::test(start_paused = true)]
async fn an_actor_that_was_killed_and_still_runs_leaves_no_child_behind() {
    for (levels, blocked) in [(0, 0), (1, 0), (1, 1)] {
        let stage = Stage::new();
        let app = OtherRuntime::new(3);
        let (node, mut events) = app.node(&stage).await;
        let plain = Plain::default();
        let _election = elect(&node, &plain, levels).await;
        frozen(plain.started::<1>()).await;
        let gate = Gate::default();
        plain.journal.borrow().actors[blocked].cast(Order::BlockAndSpawn(gate.clone())).unwrap();
        gate.reached().await;

        stage.force("l").await;
        events.next("lost").await;
        sleep(SECOND).await;
        gate.open();
        frozen(events.next("worker-ended")).await;
        let latecomer = plain.journal.borrow().actors[usize::from(levels) + 1].clone();
        assert_eq!(latecomer.get_status(), ActorStatus::Stopped, "I6: level {blocked} of {levels}");
    }
}
