//! Holding a lease while a future runs, and what the next term learns of it.

use super::stage::{MS, Stage, leads};
use leasehold::{
    Fence, HoldError, Node, Stopped, Term, WorkEnd,
    store::{Defeat, EndReason, NoteFault},
};
use leasehold_testkit::steps::ok;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn busy_out_of_time_and_stopped_are_told_apart() {
    let stage = Stage::new();
    let (a, b) = (stage.sound("a").await, stage.sound("b").await);
    let holding = tokio::spawn(a.lease("l").hold(|_| pending::<()>()));
    sleep(Duration::from_secs(1)).await;
    let busy = b.lease("l").try_once().hold(|_| async {}).await.unwrap_err();
    assert!(
        matches!(&busy, HoldError::NotAcquired { defeat: Defeat::Busy(held), .. } if held.by == *a.replica()),
        "{busy}"
    );
    let late = b.lease("l").wait(Duration::from_secs(30)).hold(|_| async {}).await.unwrap_err();
    assert!(
        matches!(&late, HoldError::NotAcquired { defeat: Defeat::TimedOut { last: Some(_) }, .. }),
        "{late}"
    );
    assert_eq!(a.shutdown(Duration::from_secs(5)).await, Stopped::Interrupted);
    assert!(matches!(holding.await.unwrap(), Err(HoldError::Stopped { .. })));
    assert_eq!(b.lease("l").try_once().hold(|t| async move { ok(t.fence().get()) }).await.unwrap().output, 2);
}

// I9
#[tokio::test(start_paused = true)]
async fn a_hold_that_is_dropped_before_its_work_begins_passes_the_note_on() {
    for turns in 0.. {
        let stage = Stage::new();
        let (a, b) = (stage.sound("a").await, stage.sound("b").await);
        let _ = a.lease("l").hold(|term| async move { term.leave_note(&b"state"[..]) }).await.unwrap();
        let (begin, mut begun) = tokio::sync::oneshot::channel();
        let held = tokio::spawn(a.lease("l").hold(|_| std::future::ready(ok(begin.send(())))));
        for _ in 0..turns {
            // Lets every other task take one step.
            tokio::spawn(async {}).await.unwrap();
        }
        held.abort();
        sleep(Duration::from_secs(1)).await;
        if begun.try_recv().is_ok() {
            break;
        }
        let next = b.lease("l").hold(|term| async move { ok(term.inherited().is_some()) }).await.unwrap();
        assert!(next.output, "dropped after {turns} turns");
    }
}

async fn told(to: &Node) -> (EndReason, WorkEnd) {
    let look = |term: Term| async move {
        let seen = (term.predecessor().end_reason(), term.predecessor().work());
        // The next term must see the same predecessor.
        term.pass_on();
        ok(seen)
    };
    to.lease("job").hold(look).await.unwrap().output
}

/// A holder that repairs half-done work must learn of each case in which there may be some.
#[tokio::test(start_paused = true)]
async fn the_next_term_is_told_how_the_work_ended() {
    let stage = Stage::new();
    let (a, b) = (stage.sound("a").await, stage.sound("b").await);
    assert_eq!(told(&b).await, (EndReason::None, WorkEnd::Finished), "nobody left anything");

    a.lease("job").hold(|_| async {}).await.map(drop).unwrap();
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Finished));

    let fails = a.lease("job").hold(|_| async { Err::<(), _>("no paper") }).await;
    assert!(fails.unwrap_err().to_string().contains("no paper"));
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Failed));

    let panics = a.lease("job").hold(async |_: Term| -> () { panic!("planned: {}", 42) }).await;
    assert!(
        matches!(&panics, Err(HoldError::Panicked { message, .. }) if message.contains("planned: 42")),
        "B83: {panics:?}"
    );
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Failed));

    timeout(20 * MS, a.lease("job").hold(|_| pending::<()>())).await.unwrap_err();
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Killed));

    let deaf = a.election("job").lead(|_| pending::<()>()).await.unwrap();
    leads(&deaf).await;
    sleep(MS).await;
    assert_eq!(deaf.stop(20 * MS).await, Stopped::Interrupted);
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Killed), "it ignored the request to stop");

    let says = |term: Term| async move { term.work_ended(WorkEnd::Failed) };
    a.lease("job").hold(says).await.map(drop).unwrap();
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Failed));
    assert_eq!(told(&a).await, (EndReason::Released, WorkEnd::Failed), "nobody has looked after it yet");
}

/// A note goes to the next term that does work, even if another was granted in between.
#[tokio::test(start_paused = true)]
async fn a_note_outlives_a_term_that_did_not_come_to_work() {
    let stage = Stage::new();
    let (a, b) = (stage.sound("a").await, stage.sound("b").await);
    let leave = |term: Term| async move { term.leave_as(1, "page 7") };
    a.lease("job").hold(leave).await.map(drop).unwrap();
    for _ in 0..2 {
        let _ = told(&b).await;
    }
    let too_new = b.lease("job").hold(|term| async move {
        term.pass_on();
        ok(term.inherited_as::<String>(2).unwrap_err().fault)
    });
    assert_eq!(too_new.await.unwrap().output, NoteFault::Version { found: 1, wanted: 2 });
    let read = |term: Term| async move { term.inherited_as::<String>(1) };
    assert_eq!(b.lease("job").hold(read).await.unwrap().output.as_deref(), Some("page 7"));
    assert_eq!(b.lease("job").hold(read).await.unwrap().output, None);
}

#[tokio::test(start_paused = true)]
async fn names_are_taken_as_any_string() {
    let a = Stage::new().sound("a").await;
    let tenant = String::from("tenant/7");
    for held in [
        a.lease(&tenant).hold(|_| async {}).await,
        a.lease(format!("{tenant}/import")).hold(|_| async {}).await,
        a.lease(tenant.clone()).hold(|_| async {}).await,
        a.lease(Arc::<str>::from("shared")).hold(|_| async {}).await,
    ] {
        held.map(drop).unwrap();
    }
    assert!(a.lease("").hold(|_| async {}).await.unwrap_err().to_string().contains("empty"));
}

#[test]
fn a_fence_is_a_number_of_sql() {
    for fence in [Fence::FIRST, Fence::MAX] {
        let stored = i64::from(fence);
        assert_eq!(Fence::try_from(stored), Ok(fence));
    }
    for none in [0, -1, i64::MIN, i64::MAX] {
        assert!(Fence::try_from(none).is_err(), "{none}");
    }
}
