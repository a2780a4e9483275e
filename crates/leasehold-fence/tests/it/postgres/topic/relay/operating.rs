//! What operators do to a whole relay, while its calls are under way or its keys are parked.

use super::{
    QUEUED, SUBSCRIBE,
    receiver::{Receiver, Seen},
    serializable_server,
    stage::{STALLS, Stage},
};
use crate::postgres::support::Adapter;
use leasehold::topic::{Start, Topics};
use leasehold_testkit::run_cases;
use std::time::Duration;

const REWIND: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE leasehold.progress SET position = '0'; COMMIT";

on_each_client!(no_operation_loses_or_reorders_a_record);

async fn no_operation_loses_or_reorders_a_record(adapter: Adapter) {
    let server = serializable_server().await;
    let stage = async || {
        let stage = Stage::new(&server, adapter).await;
        stage.call(SUBSCRIBE);
        stage
    };
    run_cases!(
        a_rewind_beside_parked_keys_replays_in_order(stage().await),
        a_rewind_during_a_call_replays_after_it(stage().await),
        a_rewind_to_trimmed_records_stalls_and_keeps_the_queues(stage().await),
        a_skip_during_a_call_drops_only_its_record(stage().await),
        a_rename_during_a_call_repeats_only_that(stage().await),
        an_unsubscribe_refuses_during_a_call_and_a_discard_ends_the_calls(stage().await),
        a_value_that_does_not_decode_parks_only_its_key(stage().await),
    );
}

/// Evaluates `$call` with the relay `hooks`.
macro_rules! with_hooks {
    ($replica:expr, $hooks:ident => $call:expr) => {
        with_client!(&$replica.db, db => {
            let $hooks = db.topic::<u32>("orders").relay("hooks").await.unwrap();
            $call
        })
    };
}

async fn produce(stage: &Stage<'_>, keys: u32, records: u32) {
    stage
        .operate(&format!("SELECT count(produce('k' || n % {keys})) FROM generate_series(1, {records}) n"))
        .await;
}

/// The receiver has lost its data, and was down. The history takes several rounds to copy.
async fn a_rewind_beside_parked_keys_replays_in_order(stage: Stage<'_>) {
    let replica = stage.replica();
    let receiver = Receiver::new();
    let _running = receiver.start(&replica, "hooks").await;
    produce(&stage, 100, 400).await;
    receiver.assert_delivered(stage.server).await;
    receiver.seen().is_down = true;
    produce(&stage, 100, 300).await;
    Receiver::until_parked(stage.server, 100).await;

    *receiver.seen() = Seen::default();
    stage.operate(REWIND).await;
    receiver.assert_delivered(stage.server).await;
    assert_eq!(receiver.seen().calls.len(), 700);
}

async fn a_rewind_during_a_call_replays_after_it(stage: Stage<'_>) {
    let receiver = Receiver::new();
    let _running = receiver.start(&stage.replica(), "hooks").await;
    produce(&stage, 1, 1).await;
    receiver.assert_delivered(stage.server).await;
    let gate = receiver.gate.write().await;
    produce(&stage, 1, 2).await;
    receiver.until_calls(2).await;
    stage.operate(REWIND).await;
    stage.server.until(QUEUED, "3").await;
    drop(gate);
    receiver.assert_delivered(stage.server).await;
    assert_eq!(receiver.seen().calls, ["k0/1", "k0/2", "k0/1", "k0/2", "k0/3"]);
}

async fn a_rewind_to_trimmed_records_stalls_and_keeps_the_queues(stage: Stage<'_>) {
    let replica = stage.replica();
    let receiver = Receiver::new();
    receiver.seen().is_down = true;
    let _running = receiver.start(&replica, "hooks").await;
    produce(&stage, 4, 16).await;
    Receiver::until_parked(stage.server, 4).await;
    let trimmed = with_client!(&replica.db, db => db.topic::<u32>("orders").trim(Duration::ZERO).await);
    assert_eq!(trimmed.unwrap(), 15, "the queues have copies");

    stage.operate(REWIND).await;
    stage.server.until("SELECT cause, skip_to FROM leasehold.progress", "gap|15").await;
    receiver.seen().is_down = false;
    assert_eq!(with_hooks!(replica, hooks => hooks.retry_all().await.unwrap()), 4);
    stage.operate(&REWIND.replace("'0'", "skip_to")).await;
    receiver.assert_delivered(stage.server).await;
    stage.server.until(STALLS, "0").await;
}

async fn a_skip_during_a_call_drops_only_its_record(stage: Stage<'_>) {
    let replica = stage.replica();
    let receiver = Receiver::new();
    let gate = receiver.gate.write().await;
    let _running = receiver.start(&replica, "hooks").await;
    produce(&stage, 1, 3).await;
    receiver.until_calls(1).await;
    let id = stage.operate("SELECT id FROM committed WHERE place = 1").await;
    for was_first in [true, false] {
        assert_eq!(with_hooks!(replica, hooks => hooks.skip("k0", &id).await.unwrap()), was_first);
    }
    // A round has seen the next row, which must wait for the call.
    produce(&stage, 1, 1).await;
    stage.server.until(QUEUED, "3").await;
    drop(gate);
    receiver.assert_delivered(stage.server).await;
    assert_eq!(receiver.seen().calls, ["k0/1", "k0/2", "k0/3", "k0/4"]);
}

async fn a_rename_during_a_call_repeats_only_that(stage: Stage<'_>) {
    let replica = stage.replica();
    let receiver = Receiver::new();
    let gate = receiver.gate.write().await;
    let _old = receiver.start(&replica, "hooks").await;
    produce(&stage, 1, 2).await;
    receiver.until_calls(1).await;
    with_hooks!(replica, hooks => hooks.rename("new").await.unwrap());
    drop(gate);
    stage.server.until(STALLS, "1").await;

    produce(&stage, 1, 1).await;
    // The old leader's claim has moved with the queues.
    stage.operate("UPDATE leasehold.relay_claim SET expires_at = now()").await;
    let _new = receiver.start(&replica, "new").await;
    receiver.assert_delivered(stage.server).await;
    assert_eq!(receiver.seen().calls, ["k0/1", "k0/1", "k0/2", "k0/3"]);
}

async fn an_unsubscribe_refuses_during_a_call_and_a_discard_ends_the_calls(stage: Stage<'_>) {
    let replica = stage.replica();
    let receiver = Receiver::new();
    let gate = receiver.gate.write().await;
    let _running = receiver.start(&replica, "hooks").await;
    produce(&stage, 1, 2).await;
    receiver.until_calls(1).await;
    with_hooks!(replica, hooks => {
        let error = hooks.unsubscribe().await.unwrap_err();
        assert!(error.to_string().contains("discard"), "{error}");
        assert!(hooks.discard().await.unwrap());
    });
    drop(gate);
    stage.server.until(STALLS, "1").await;
    assert_eq!(receiver.seen().calls, ["k0/1"]);

    // The same worker goes on with a new subscription.
    stage.operate("SELECT leasehold.revive('orders', 'relay:hooks')").await;
    with_client!(&replica.db, db => db.topic::<u32>("orders").subscribe_relay("hooks", Start::First).await.unwrap());
    receiver.assert_delivered(stage.server).await;
}

async fn a_value_that_does_not_decode_parks_only_its_key(stage: Stage<'_>) {
    let replica = stage.replica();
    let receiver = Receiver::new();
    let id = stage.call(r#"append('orders', 'k0', '"secret"')"#);
    produce(&stage, 2, 4).await;
    let _running = receiver.start(&replica, "hooks").await;
    receiver.until_calls(2).await;
    Receiver::until_parked(stage.server, 1).await;
    with_hooks!(replica, hooks => {
        let parked = hooks.parked(10).await.unwrap().pop().unwrap();
        assert_eq!((&*parked.key, &parked.id, parked.waiting), ("k0", &id, 3));
        assert!(parked.error.contains("does not decode") && !parked.error.contains("secret"), "{parked:?}");
        assert_eq!(receiver.seen().calls, ["k1/1", "k1/2"]);
        assert!(hooks.skip("k0", &id).await.unwrap());
    });
    receiver.assert_delivered(stage.server).await;
}
