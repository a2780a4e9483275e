//! A refusal reaches the term's node, whatever the writer.

use super::{count, device::Device};
use crate::actors::stage::{SECOND, Stage};
use leasehold::{
    BoxError, Fence, FencedError, HoldError, Stale, Term, Writer,
    observe::Happening,
    schedule::{AtLeastOnce, Run},
};
use leasehold_core::schedule::SlotOutcome;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_leader_whose_store_has_moved_writes_in_its_second_term() {
    let (node, log) = Stage::new().told("a").await;
    let device = Device::default();
    device.set_mark("l", 41);
    let client = device.clone();
    let election = node.election("l").lead(move |term| count(term, client.clone())).await.unwrap();
    sleep(30 * SECOND).await;
    assert_eq!(election.leading(), Fence::new(42).ok());
    assert_eq!(log.count("stale-refused"), 1);
    assert!(!device.records("l").is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_ignored_refusal_of_an_opened_resource_ends_the_term() {
    let device = Device::default();
    let guard = Stage::new().node("a").await.lease("l").acquire().await.unwrap();
    let opened = guard.term().open("device", device.clone()).await.unwrap();
    device.set_mark("l", 41);
    assert!(matches!(opened.append(0).await, Err(FencedError::Stale(_))));
    assert!(matches!(guard.release().await, Err(HoldError::Lost(_))));
}

async fn only_raises_the_next_token<W: Writer>(writer: impl FnOnce(&Term) -> W) {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let ledger = node.fenced("ledger", "l", ()).await.unwrap();
    ledger.write(Fence::new(41).unwrap(), |()| ()).await.unwrap();
    let guard = node.lease("l").acquire().await.unwrap();
    ledger.write(writer(guard.term()), |()| ()).await.unwrap_err();
    guard.release().await.expect("the term has gone on");

    assert_eq!(log.count("stale-refused"), 1);
    let next = stage.node("b").await.lease("l").acquire().await.unwrap();
    assert_eq!(next.term().fence().get(), 42);
}

#[tokio::test(start_paused = true)]
async fn a_plain_refusal_of_a_term_only_raises_the_next_token() {
    only_raises_the_next_token(Term::clone).await;
}

#[tokio::test(start_paused = true)]
async fn a_plain_refusal_of_a_permit_only_raises_the_next_token() {
    only_raises_the_next_token(|term| term.check().unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn an_outranked_run_is_repeated_although_it_has_returned_ok() {
    let (node, log) = Stage::new().told("a").await;
    let job = async |run: Run| {
        let stale = Stale { presented: run.term().fence(), highest: Fence::new(41)? };
        if stale.presented < stale.highest {
            run.term().outranked(stale);
        }
        Ok::<_, BoxError>(())
    };
    let _schedule =
        node.schedule("job", AtLeastOnce::attempts(3)).every(600 * SECOND).run(job).await.unwrap();
    sleep(900 * SECOND).await;
    let done = log.all().into_iter().find_map(|(_, event)| match event.what {
        Happening::Slot(report) if report.outcome == SlotOutcome::Done => Some(report.attempt),
        _ => None,
    });
    assert_eq!(done, Some(2));
}
