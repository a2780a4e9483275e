//! The errors that work may return, and how they are printed.

use leasehold::{BoxError, Node, Term};
use std::io;

async fn with_anyhow(term: Term) -> anyhow::Result<u64> {
    term.check()?;
    Ok(term.fence().get())
}

async fn with_its_own(_: Term) -> io::Result<()> {
    Err(io::Error::other("no paper"))
}

#[tokio::test]
async fn work_may_fail_with_any_error() {
    let a = Node::connect("memory:").await.unwrap();
    assert_eq!(a.lease("job").hold(with_anyhow).await.unwrap().output, 1);
    let error = a.lease("job").hold(with_its_own).await.unwrap_err();
    assert_eq!(error.to_string(), "the work under lease job failed: no paper");
    let leasehold::HoldError::Failed { error, .. } = error else { panic!("{error}") };
    assert!(error.is::<io::Error>());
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
    let a = Node::connect("memory:").await.unwrap();
    let failed = a.lease("job").hold(with_its_own).await.unwrap_err();
    assert_eq!(format!("{:?}", anyhow::Error::from(failed)).matches("no paper").count(), 1);
}
