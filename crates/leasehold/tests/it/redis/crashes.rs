//! Schedules after a crash of a server whose snapshot has an older ledger.

use leasehold::{
    BoxError, Node,
    schedule::{AtLeastOnce, AtMostOnce, Missed, Run, Schedule, Slot, SlotOutcome},
};
use leasehold_core::{SystemWallClock, WallClock};
use leasehold_testkit::{
    conformance::lease,
    redis::Redis,
    steps::{PATIENCE, within},
};
use std::time::Duration;
use tokio::sync::mpsc;

/// The wait after the crash lasts this long. A stall of two seconds must not end a run.
const TTL: Duration = Duration::from_secs(6);

async fn nothing(_: Run) -> Result<(), BoxError> {
    Ok(())
}

/// Runs `slot` on a new node, as a job of each promise. Returns the node, and the outcomes.
async fn run_both(url: &str, slot: Slot) -> (Node, [Option<SlotOutcome>; 2]) {
    let node = Node::connect(url).await.unwrap();
    let mail = node.schedule("mail", AtMostOnce).ttl(TTL).run_slot(slot, nothing);
    let mail = within(mail).await.unwrap();
    let import = node.schedule("import", AtLeastOnce::attempts(1)).ttl(TTL).run_slot(slot, nothing);
    let import = within(import).await.unwrap();
    (node, [mail, import])
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn after_a_crash_a_triggered_slot_runs_again_only_if_its_promise_allows_it() {
    const DONE: Option<SlotOutcome> = Some(SlotOutcome::Done);
    let mut server = Redis::new().start().await.unwrap();
    let slot = Slot::at(SystemWallClock.time());
    run_both(&server.url(), Slot::from_unix(slot.unix() - 60)).await;
    server.cli(&["SAVE"]);
    assert_eq!(run_both(&server.url(), slot).await.1, [DONE, DONE]);
    server.restart().await.unwrap();

    let (node, outcomes) = run_both(&server.url(), slot).await;
    assert_eq!(outcomes, [None, DONE]);
    let stored = node.store().ledger(&lease("mail")).await.unwrap().unwrap();
    assert_eq!(stored.ledger.missed(), Some(slot));
    assert_eq!(run_both(&server.url(), Slot::at(SystemWallClock.time())).await.1, [DONE, DONE]);
}

/// Starts a schedule that catches up on every slot. The receiver gets the slot and the window's start of each run.
async fn start_mail(url: &str) -> (Node, Schedule, mpsc::UnboundedReceiver<(Slot, Slot)>) {
    let node = Node::connect(url).await.unwrap();
    let (runs_tx, runs_rx) = mpsc::unbounded_channel();
    let missed = Missed::CatchUp { max: 1_000, window: Duration::from_secs(3_600) };
    let builder = node.schedule("mail", AtMostOnce).every(Duration::from_secs(1)).missed(missed).ttl(TTL);
    let job = move |run: Run| std::future::ready(runs_tx.send((run.slot(), run.since())));
    (node, builder.run(job).await.unwrap(), runs_rx)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn after_a_crash_a_new_host_repeats_no_at_most_once_slot() {
    let mut server = Redis::new().start().await.unwrap();
    let (node, _schedule, mut runs_rx) = start_mail(&server.url()).await;
    within(runs_rx.recv()).await.unwrap();
    server.cli(&["SAVE"]);
    let saved_at = Slot::at(SystemWallClock.time());
    let mut last = saved_at;
    while last <= saved_at {
        (last, _) = within(runs_rx.recv()).await.unwrap();
    }
    let _ = node.shutdown(PATIENCE).await;
    server.restart().await.unwrap();

    let (_node, _schedule, mut runs_rx) = start_mail(&server.url()).await;
    let (next, since) = within(runs_rx.recv()).await.unwrap();
    assert!(next > last && since >= last, "{next} covers the time since {since}, but {last} has run");
}
