//! The types that the API accepts and returns: errors, names and numbers.

use crate::library::two;
use leasehold::{
    BoxError, Fence, Node, Term,
    handoff::{Handover, To},
};
use leasehold_testkit::steps::within;
use std::{fmt, sync::Arc};

/// An error of the service's own.
#[derive(Debug)]
struct NoPaper;

impl fmt::Display for NoPaper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no paper")
    }
}

impl std::error::Error for NoPaper {}

async fn with_anyhow(term: Term) -> anyhow::Result<u64> {
    term.check()?;
    Ok(term.fence().get())
}

async fn with_its_own(_: Term) -> Result<(), NoPaper> {
    Err(NoPaper)
}

#[tokio::test(start_paused = true)]
async fn work_may_fail_with_any_error() {
    let (a, _) = two().await;
    assert_eq!(a.lease("job").hold(with_anyhow).await.unwrap().output, 1);
    let error = a.lease("job").hold(with_its_own).await.unwrap_err();
    assert_eq!(error.to_string(), "the work under lease job failed: no paper");
    let leasehold::HoldError::Failed { error, .. } = error else { panic!("{error}") };
    assert!(error.is::<NoPaper>());
    // The same in a spawned task.
    let boxed = |term: Term| async move { Ok::<_, BoxError>(term.check().map(drop)?) };
    let spawned = tokio::spawn({
        let a = a.clone();
        async move { (a.lease("job").hold(boxed).await.is_ok(), a.election("led").lead(boxed).await.is_ok()) }
    });
    assert_eq!(spawned.await.unwrap(), (true, true));
    let elections = [
        a.election("one").lead(async |term| with_anyhow(term).await.map(drop)).await,
        a.election("two").lead(with_its_own).await,
        a.election("three").lead(|_| async {}).await,
    ];
    assert!(elections.iter().all(Result::is_ok));
}

/// Printing an error with its causes shows each cause once.
#[tokio::test]
async fn each_cause_of_an_error_is_told_once() {
    let error = leasehold::connect("sqlite:/dev/null/leases.db").await.unwrap_err();
    let told = format!("{:?}", anyhow::Error::from(error));
    assert!(told.matches("os error").count() == 1 && !told.contains("Caused by"), "{told}");
    let (a, _) = two().await;
    let failed = a.lease("job").hold(with_its_own).await.unwrap_err();
    assert_eq!(format!("{:?}", anyhow::Error::from(failed)).matches("no paper").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn names_are_taken_as_any_string() {
    let (a, _) = two().await;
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

/// The successor's worker gets the result of the warm-up, so it is not computed twice.
#[tokio::test(start_paused = true)]
async fn the_worker_is_given_what_was_warmed_up() {
    let (a, b) = two().await;
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let elect = async |node: &Node| {
        let (id, tell) = (node.replica().to_string(), tell.clone());
        let cache = move || {
            let cache = format!("the cache of {id}");
            async move { Ok::<_, BoxError>(cache) }
        };
        let work = move |term: Term| {
            let _ = tell.send(term.take_warmed::<String>());
            async move {
                let _ = term.quiescing().await;
            }
        };
        node.election("feed").warm_up(cache).lead(work).await.unwrap()
    };
    let first = elect(&a).await;
    assert_eq!(within(told.recv()).await, Some(None), "nobody handed over to it");
    let _second = elect(&b).await;
    let moved: Handover =
        first.hand_off(To::Replica(b.replica().clone()), crate::library::PATIENCE, "testing").await.unwrap();
    assert!(matches!(moved.ending, leasehold::handoff::Ending::Done { .. }), "{moved:?}");
    assert_eq!(within(told.recv()).await, Some(Some("the cache of b".to_owned())));
}
