//! What a holder hears of its own lease: it is asked about at once, and only the store's answer ends a term.

use super::stage::{DropLog, MS, SECOND, Stage, assert_at, leads, name_of, until};
use leasehold::{
    HoldError,
    store::{LostCause, StoreErrorKind},
};
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const HOUR: Duration = Duration::from_secs(3600);

/// The store took the claim for that of a crashed process: the session was not seen for a while. The next holder begins
/// at once, and the old one must not work beside it until its next renewal.
#[tokio::test(start_paused = true)]
async fn a_holder_whose_session_was_missed_learns_at_once_that_another_took_over() {
    let stage = Stage::new();
    let (node, rival) = (stage.node("a").await, stage.sound("b").await);
    let drops = DropLog::default();
    let election = node.election("l").ttl(HOUR).crash_witness(true).lead(drops.work()).await.unwrap();
    leads(&election).await;
    let next = rival.election("l").ttl(HOUR).lead(|_| pending::<()>()).await.unwrap();
    sleep(SECOND).await;
    let missed = Instant::now();
    assert_eq!(stage.memory.crash(node.replica()), [name_of("l")]);
    assert_eq!(leads(&next).await.get(), 2);
    until("the work was dropped", || !drops.is_empty()).await;
    assert_at(drops.only().0, missed);
    assert_eq!(stage.holder("l").await.as_deref(), Some("b"));
}

/// What a process watches for its holders costs one request, however many leases it holds, and its own doings nothing.
#[tokio::test(start_paused = true)]
async fn one_subscription_watches_all_leases_that_are_held() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let mut holding = Vec::new();
    for n in 0..200 {
        let node = node.clone();
        holding.push(tokio::spawn(async move {
            let lease = node.lease(format!("l{n}")).ttl(HOUR);
            if n % 2 == 0 {
                lease.hold(|_| pending::<()>()).await
            } else {
                lease.hold(|_| sleep(SECOND)).await
            }
        }));
    }
    sleep(2 * SECOND).await;
    assert_eq!(log.count("released"), 100);
    assert_eq!((stage.faults.count(Verb::Watch), stage.faults.count(Verb::Inspect)), (1, 0));
    assert_eq!(stage.faults.count(Verb::Renew), 0, "neither a grant nor a release casts doubt on anything");
    let forced = Instant::now();
    stage.force("l42").await;
    let lost = timeout(SECOND, holding.remove(42)).await.expect("at once").unwrap().unwrap_err();
    assert_at(Instant::now(), forced);
    assert!(
        matches!(&lost, HoldError::Lost(lost) if lost.name == name_of("l42") && matches!(lost.cause, LostCause::NotHolder(_))),
        "{lost}"
    );
    sleep(SECOND).await;
    assert_eq!((stage.faults.count(Verb::Renew), log.count("lost")), (1, 1), "nobody else was asked about");
}

/// Both elections of one process, one after the other: the older holder is told, also by what concerns the newer.
#[tokio::test(start_paused = true)]
async fn a_lease_that_is_granted_again_in_the_same_process_is_noticed_by_its_older_holder() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let (old, new) = (DropLog::default(), DropLog::default());
    let first = node.election("l").ttl(HOUR).lead(old.work()).await.unwrap();
    leads(&first).await;
    let second = node.election("l").ttl(HOUR).lead(new.work()).await.unwrap();
    sleep(SECOND).await;
    stage.force("l").await;
    assert_eq!(leads(&second).await.get(), 2);
    until("the old work was dropped", || !old.is_empty()).await;
    stage.force("l").await;
    until("the new work was dropped", || !new.is_empty()).await;
}

/// One that failed at first is opened again, and then tells the present state too.
#[tokio::test(start_paused = true)]
async fn a_watch_that_is_restored_tells_what_was_missed() {
    let stage = Stage::new();
    stage.faults.next(Verb::Watch, vec![Fault::Error(StoreErrorKind::Unreachable); 3]);
    let node = stage.node("a").await;
    let drops = DropLog::default();
    let election = node.election("l").ttl(HOUR).lead(drops.work()).await.unwrap();
    leads(&election).await;
    stage.force("l").await;
    timeout(SECOND * 10, until("the work was dropped", || !drops.is_empty()))
        .await
        .expect("long before a renewal");
    assert_eq!(stage.faults.count(Verb::Watch), 4);
}

/// A store in trouble is asked once more after news of a watch, and no loss is made of that.
#[tokio::test(start_paused = true)]
async fn news_of_a_watch_that_the_store_does_not_confirm_ends_nothing() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let election = node.election("l").lead(|_| pending::<()>()).await.unwrap();
    let fence = leads(&election).await;
    sleep(SECOND).await;
    // The question is lost; the claim is in fact over, and the next question tells.
    stage.faults.next(Verb::Renew, [Fault::Error(StoreErrorKind::Unreachable)]);
    stage.force("l").await;
    until("it is asked about", || stage.faults.count(Verb::Renew) == 1).await;
    sleep(MS).await;
    assert_eq!((election.leading(), log.count("jeopardy"), log.count("lost")), (Some(fence), 1, 0));
    until("it is lost", || log.count("lost") == 1).await;
}
