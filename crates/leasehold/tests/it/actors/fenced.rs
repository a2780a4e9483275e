//! Resources behind a fence, and how a system heals whose store forgot.

use super::stage::{Log, SECOND, Stage, leads};
use leasehold::{
    Fence, Fenced, FencedError, HoldError, Term,
    observe::Happening,
    store::{LostCause, Stale},
};
use leasehold_testkit::steps::ok;
use std::sync::{Arc, Mutex};
use tokio::time::sleep;

fn fence(n: u64) -> Fence {
    Fence::new(n).unwrap()
}

async fn ledger(stage: &Stage) -> (Fenced<Vec<u64>>, Log, leasehold::Node) {
    let (node, log) = stage.told("a").await;
    (node.fenced("ledger", "l", Vec::new()).await.unwrap(), log, node)
}

/// I1, over the end of a process: whoever opens the resource again accepts nothing of a term that was overtaken before.
#[tokio::test(start_paused = true)]
async fn a_durable_mark_outlives_the_process() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let term = async || node.lease("l").hold(|term| async move { ok(term.fence()) }).await.unwrap().output;
    let (old, new) = (term().await, term().await);
    let before = node.fenced_durable("ledger", "l", ()).await.unwrap();
    before.write(new, |()| ()).await.unwrap();
    drop(before);

    let next = stage.node("b").await;
    let ledger = next.fenced_durable("ledger", "l", Vec::new()).await.unwrap();
    for _ in 0..2 {
        let late = ledger.write(old, |lines| lines.push("late")).await.unwrap_err();
        assert!(matches!(late, FencedError::Stale(stale) if stale.highest == new), "{late}");
    }
    // A number that the lease never issued would shut everybody out for good.
    let invented = ledger.write(fence(new.get() + 1), |lines| lines.push("invented")).await.unwrap_err();
    assert!(matches!(invented, FencedError::Failed(_)), "{invented}");
    assert_eq!(ledger.write(new, |lines| lines.len()).await.unwrap(), 0);
    // What is not durable knows nothing of it.
    next.fenced("ledger", "l", ()).await.unwrap().write(old, |()| ()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_that_panics_takes_the_resource_and_nothing_else() {
    let stage = Stage::new();
    let (ledger, log, node) = ledger(&stage).await;
    let election = node.election("l").lead(|_| async { std::future::pending::<()>().await }).await.unwrap();
    let term = leads(&election).await;
    let broken = ledger.write(term, |_| panic!("planned: the write panics")).await;
    assert!(matches!(broken, Err::<(), _>(FencedError::Unknown(_))), "it may have changed something before");
    assert!(matches!(ledger.write(term, |_| ()).await, Err(FencedError::Failed(_))));
    sleep(60 * SECOND).await;
    assert_eq!((election.leading(), log.count("lost")), (Some(term), 0));
}

/// I4: its fence is the highest, and nobody else has written yet.
#[tokio::test(start_paused = true)]
async fn a_term_that_is_over_writes_nothing_more() {
    let stage = Stage::new();
    let (ledger, _, node) = ledger(&stage).await;
    let held = node.lease("l").hold(|term| async move { ok(term) }).await.unwrap();
    let over = held.output;
    let refused = ledger.write(&over, |lines| lines.push(1)).await.unwrap_err();
    assert!(matches!(&refused, FencedError::Lost(lost) if lost.fence == over.fence()), "{refused}");
    assert_eq!(ledger.write(Fence::FIRST, |lines| lines.len()).await.unwrap(), 0);
}

/// I2, I1: a store that lost its counter issues a fence that its resource has seen: the holder is told, says so, and
/// the next term's fence is above the resource's mark.
#[tokio::test(start_paused = true)]
async fn a_system_whose_store_lost_its_counter_heals() {
    let stage = Stage::new();
    let (ledger, log, node) = ledger(&stage).await;
    // From before the loss.
    ledger.write(fence(41), |lines| lines.push(41)).await.unwrap();
    let seen: Arc<Mutex<Vec<u64>>> = Arc::default();
    let election = node.election("l").lead({
        let (ledger, seen) = (ledger.clone(), seen.clone());
        move |term: Term| {
            let (ledger, seen) = (ledger.clone(), seen.clone());
            async move {
                let n = term.fence().get();
                seen.lock().unwrap().push(n);
                if let Err(FencedError::Stale(stale)) = ledger.write(&term, move |lines| lines.push(n)).await
                {
                    term.outranked(stale);
                    assert_eq!(term.check().unwrap_err().cause, LostCause::Stale(stale), "at once");
                }
                std::future::pending::<()>().await;
            }
        }
    });
    let _election = election.await.unwrap();
    sleep(60 * SECOND).await;
    assert_eq!(*seen.lock().unwrap(), [1, 42], "the first term, and the one that heals");
    assert_eq!(ledger.write(fence(42), |lines| lines.clone()).await.unwrap(), [41, 42]);
    assert_eq!((log.count("stale-refused"), log.count("lost")), (1, 1));
    let told = log.all().into_iter().find_map(|(_, event)| match event.what {
        Happening::StaleRefused { resource, stale } => Some((resource.to_string(), stale.presented.get())),
        _ => None,
    });
    assert_eq!(told, Some(("ledger".to_owned(), 1)));
}

/// The same for a lease that is held once.
#[tokio::test(start_paused = true)]
async fn a_lease_held_once_heals_too() {
    let stage = Stage::new();
    let (_, _, node) = ledger(&stage).await;
    let outranked = node.lease("l").hold(|term| async move {
        term.outranked(Stale { presented: term.fence(), highest: fence(41) });
        std::future::pending::<()>().await;
    });
    let lost = outranked.await.unwrap_err();
    assert!(matches!(&lost, HoldError::Lost(lost) if matches!(lost.cause, LostCause::Stale(_))), "{lost}");
    let healed = node.lease("l").hold(|term| async move { ok(term.fence()) }).await.unwrap();
    assert_eq!(healed.output, fence(42));
}
