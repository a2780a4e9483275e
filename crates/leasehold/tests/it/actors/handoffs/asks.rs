//! What is asked for, and what comes of it.

use super::super::stage::{SECOND, Stage, TTL, leads, name_of, until};
use super::player::{player, to, two};
use leasehold::{
    Term,
    handoff::{Ending, HandOffError, Kept, To},
};
use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn what_cannot_be_handed_over_is_said_at_once_and_the_leader_leads_on() {
    let stage = Stage::new();
    let (players, [first, second]) = two(&stage).await;
    let fence = leads(&first).await;
    let aborted = |why| Ending::Aborted(why);
    for (to, within, ending) in [
        (to("a"), 10 * SECOND, aborted(Kept::ToItself)),
        (to("nobody"), 10 * SECOND, aborted(Kept::NotACandidate)),
        (To::Anyone, Duration::ZERO, aborted(Kept::NoTime)),
    ] {
        let handover = first.hand_off(to, within, "testing").await.unwrap();
        assert_eq!((handover.ending, handover.gap), (ending, None));
    }
    let not_leading = second.hand_off(To::Anyone, SECOND, "testing").await;
    assert_eq!(not_leading, Err(HandOffError::NotLeading { name: name_of("l") }));
    drop(second);
    until("the other has gone", || players[1].log.count("campaigning") > 0).await;
    sleep(10 * SECOND).await;
    let alone = first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
    assert_eq!(alone.ending, aborted(Kept::NoCandidates));
    assert_eq!(leads(&first).await, fence, "it led all the time");
}

#[tokio::test(start_paused = true)]
async fn a_candidate_may_decline_and_the_next_is_asked() {
    let stage = Stage::new();
    let (players, [first, second]) = two(&stage).await;
    let c = player(&stage, "c").await;
    let third = c.works().await;
    sleep(SECOND).await;
    second.decline("its disk is full");
    let handover = first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
    assert!(matches!(&handover.ending, Ending::Done { to, .. } if to.as_str() == "c"), "{handover:?}");
    leads(&third).await;
    assert_eq!(players[0].steps()[1..4], ["proposed b", "declined b", "proposed c"]);
    // It changes its mind.
    second.accept();
    sleep(SECOND).await;
    let handover = third.hand_off(to("b"), 10 * SECOND, "testing").await.unwrap();
    assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
}

#[tokio::test(start_paused = true)]
async fn two_who_ask_at_once_get_one_handoff_and_one_who_wants_another_is_refused() {
    let stage = Stage::new();
    let (players, [first, second]) = two(&stage).await;
    let c = player(&stage, "c").await;
    let third = c.node.election("l").lead(|_| pending::<()>()).await.unwrap();
    sleep(SECOND).await;
    let (one, two, three) = tokio::join!(
        first.hand_off(to("b"), 10 * SECOND, "one"),
        first.hand_off(To::Anyone, 10 * SECOND, "two"),
        first.hand_off(to("c"), 10 * SECOND, "three"),
    );
    assert_eq!(one.unwrap().ending, two.unwrap().ending);
    assert!(matches!(three, Err(HandOffError::Refused { .. })), "{three:?}");
    leads(&second).await;
    assert_eq!(players[0].steps().iter().filter(|step| step.starts_with("proposed")).count(), 1);
    drop(third);
}

/// The successor takes its word back while the worker finishes: the worker goes on.
#[tokio::test(start_paused = true)]
async fn a_worker_is_told_to_go_on_when_the_successor_withdraws() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let (units, resumed) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (counting, resuming) = (units.clone(), resumed.clone());
    let first = a.node.election("l").lead(move |term: Term| {
        let (units, resumed) = (counting.clone(), resuming.clone());
        async move {
            loop {
                term.quiescing().await;
                // The unit in hand takes its time.
                sleep(2 * SECOND).await;
                units.fetch_add(1, Ordering::SeqCst);
                if term.is_quiescing() {
                    return;
                }
                resumed.fetch_add(1, Ordering::SeqCst);
            }
        }
    });
    let first = first.await.unwrap();
    let fence = leads(&first).await;
    let b = player(&stage, "b").await;
    let second = b.works().await;
    sleep(SECOND).await;
    let withdrawing = async {
        until("the worker was asked", || a.steps().contains(&"quiescing".to_owned())).await;
        second.decline("its disk is full");
    };
    let (handover, ()) = tokio::join!(first.hand_off(To::Anyone, 20 * SECOND, "testing"), withdrawing);
    assert_eq!(handover.unwrap().ending, Ending::Aborted(Kept::Withdrawn));
    until("it went on", || resumed.load(Ordering::SeqCst) == 1).await;
    sleep(3 * TTL).await;
    assert_eq!(leads(&first).await, fence, "it leads on");
    assert_eq!(units.load(Ordering::SeqCst), 1);
    // The next one comes about.
    second.accept();
    let handover = first.hand_off(To::Anyone, 20 * SECOND, "testing").await.unwrap();
    assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
    leads(&second).await;
}
