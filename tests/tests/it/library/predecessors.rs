//! What a term learns about the previous one.

use crate::library::two;
use leasehold::{BoxError, Node, Stopped, Term, WorkEnd, store::EndReason};
use leasehold_testkit::steps::within;
use std::{future::pending, time::Duration};
use tokio::sync::oneshot;

const MOMENT: Duration = Duration::from_millis(20);

async fn told(to: &Node) -> (EndReason, WorkEnd) {
    let look = |term: Term| async move {
        let seen = (term.predecessor().end_reason(), term.predecessor().work());
        // The next term must see the same predecessor.
        term.pass_on();
        Ok::<_, BoxError>(seen)
    };
    within(to.lease("job").hold(look)).await.unwrap().output
}

/// A holder that repairs half-done work must learn of each case in which there may be some.
#[tokio::test(start_paused = true)]
async fn the_next_term_is_told_how_the_work_ended() {
    let (a, b) = two().await;
    assert_eq!(told(&b).await, (EndReason::None, WorkEnd::Finished), "nobody left anything");

    a.lease("job").hold(|_| async {}).await.map(drop).unwrap();
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Finished));

    let fails = a.lease("job").hold(|_| async { Err::<(), _>("no paper") }).await;
    assert!(fails.unwrap_err().to_string().contains("no paper"));
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Failed));

    let panics = a.lease("job").hold(async |_: Term| -> () { panic!("in the middle") }).await;
    assert!(panics.is_err());
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Failed));

    let (begins, begun) = oneshot::channel();
    let endless = async move |_: Term| {
        begins.send(()).unwrap();
        pending::<()>().await;
    };
    tokio::select! {
        _ = a.lease("job").hold(endless) => panic!("it never ends"),
        begun = within(begun) => begun.unwrap(),
    }
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Killed));

    let says = |term: Term| async move { term.work_ended(WorkEnd::Failed) };
    a.lease("job").hold(says).await.map(drop).unwrap();
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Failed));
    assert_eq!(told(&a).await, (EndReason::Released, WorkEnd::Failed), "nobody has looked after it yet");
}

/// A worker that ignores the request to stop is dropped halfway, and that is what is reported.
#[tokio::test(start_paused = true)]
async fn work_that_was_cut_off_is_no_clean_end() {
    let (a, b) = two().await;
    let (begins, begun) = oneshot::channel();
    let begins = std::sync::Mutex::new(Some(begins));
    let deaf = a.election("job").lead(move |_| {
        if let Some(begins) = begins.lock().unwrap().take() {
            let _ = begins.send(());
        }
        pending::<()>()
    });
    let election = deaf.await.unwrap();
    within(begun).await.unwrap();
    assert_eq!(within(election.stop(MOMENT)).await, Stopped::Interrupted);
    assert_eq!(told(&b).await, (EndReason::Released, WorkEnd::Killed));
}

/// A note goes to the next term that does work, even if another was granted in between.
#[tokio::test(start_paused = true)]
async fn a_note_outlives_a_term_that_did_not_come_to_work() {
    let (a, b) = two().await;
    let leave = |term: Term| async move { term.leave_as(1, "page 7") };
    a.lease("job").hold(leave).await.map(drop).unwrap();
    for _ in 0..2 {
        let _ = told(&b).await;
    }
    let read = |term: Term| async move { term.inherited_as::<String>(1) };
    assert_eq!(b.lease("job").hold(read).await.unwrap().output.as_deref(), Some("page 7"));
    assert_eq!(b.lease("job").hold(read).await.unwrap().output, None);
}
