//! What a key knows across a handoff, and across one that is called off.

use crate::{
    agent::{Agents, Step, World, note, send, timer},
    cluster::{Cluster, MINUTE, SECOND, network},
};
use leasehold::{
    handoff::{self, Ending},
    observe::Happening,
};
use leasehold_entity::extension::{Fate, Verb, intercept};
use leasehold_testkit::steps::eventually;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::time::sleep;

/// More turns wait for their commit than a shard admits, so some are dropped when it closes. Their states are large enough to be
/// kept as values.
async fn a_called_off_handoff_leaves_no_trace(row: impl Fn(&str, String, [Step; 2]) -> Step) {
    const ROWS: usize = 100;
    let (cluster, world, is_slow) =
        (Cluster::memory().await, World::new(0), Arc::new(AtomicBool::new(false)));
    let slow = is_slow.clone();
    let storage = intercept(&cluster.storage().await, move |request| {
        let takes =
            if request.verb == Verb::Commit && slow.load(SeqCst) { 4 * SECOND } else { Duration::ZERO };
        Fate { runs_after: Some(takes), answers_after: takes, failure: None }
    });
    let steps = Arc::new(Mutex::new(Vec::new()));
    let seen = steps.clone();
    let node = cluster.builder("a").observe(move |event| {
        if let Happening::Handoff { step, .. } = &event.what {
            seen.lock().unwrap().push(step.clone());
        }
    });
    let node = node.start().await.unwrap();
    let a = Agents::serve::<false>(node.clone(), network(&node).await, storage, &world, |host| host).await;
    let b = Agents::start(&cluster, "b", &world).await;
    b.drain_to(&a).await;

    let (keys, padding) = ((0..12).map(|key| key.to_string()).collect::<Vec<_>>(), "x".repeat(1500));
    let numbers: Vec<_> = (0..ROWS).map(|n| n.to_string()).collect();
    for key in &keys {
        let ledger = format!("ledger {key}");
        let rows = numbers.iter().map(|n| row(key, n.clone(), [note(n), send(&ledger, [note(n)])]));
        // They become due together.
        a.tell(key, [note(&padding), timer("fill", 5 * SECOND, rows.collect::<Vec<_>>())]).await.unwrap();
    }
    is_slow.store(true, SeqCst);
    // The commits of the timers `fill` are under way, and then those of the first rows.
    let began = async || steps.lock().unwrap().contains(&handoff::Step::Quiescing);
    sleep(14 * SECOND).await;
    steps.lock().unwrap().clear();
    let calls = futures_util::future::join_all(["w", "x", "y", "z"].map(|key| a.tell(key, [note("call")])));
    let call_off = async {
        b.shards.set_weight(1);
        a.shards.set_weight(0);
        eventually("the leader quiesces", began).await;
        sleep(SECOND / 2).await;
        let _ = b.node.shutdown(MINUTE).await;
        a.shards.set_weight(1);
        is_slow.store(false, SeqCst);
    };
    assert!(tokio::join!(calls, call_off).0.iter().all(Result::is_ok));
    let is_called_off = |step: &handoff::Step| matches!(step, handoff::Step::Ended(Ending::Aborted(_)));
    assert!(steps.lock().unwrap().iter().any(is_called_off), "{:?}", steps.lock().unwrap());

    sleep(MINUTE).await;
    for key in &keys {
        assert_eq!(a.log(key).await[1..], numbers, "I22");
        assert_eq!(a.log(&format!("ledger {key}")).await, numbers, "I22");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_message_takes_effect_once_across_a_handoff_that_is_called_off() {
    a_called_off_handoff_leaves_no_trace(|key, _, steps| send(key, steps)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_timer_takes_effect_once_across_a_handoff_that_is_called_off() {
    a_called_off_handoff_leaves_no_trace(|_, name, steps| timer(&name, Duration::ZERO, steps)).await;
}
