//! The trial acquisition of `doctor`. A grant may need rights and commands that no other request does, such as
//! the confirmation of replicas, and only a real one finds every such restriction.

use crate::{exit::Exit, session::Session};
use futures_util::StreamExt;
use leasehold::LeaseName;
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Release, ReleaseOptions, StoreError, TraceContext, Verb,
    listing::PruneOptions,
};
use std::time::Duration;

/// The name is fixed, so that at most one record stays behind if this user may not remove it.
const TRIAL_LEASE: &str = "leasehold doctor: trial lease";
/// How long the lease stays held if this process cannot release it.
const TRIAL_TTL: Duration = Duration::from_secs(5);

/// Acquires and releases a lease of a reserved name, and removes its record. Reports a failure on stderr.
pub(super) async fn try_acquisition(session: &Session) -> Result<(), Exit> {
    let Ok(name) = LeaseName::new(TRIAL_LEASE) else {
        unreachable!("a short ASCII name without control characters is valid")
    };
    let result = acquire_and_release(session, &name).await;
    // A grant that was undone leaves a record too. The removal is no part of the check, because a service
    // needs no right to it.
    session.handle.ask(Verb::Prune, || remove(session, name)).await.ok();
    result
}

async fn acquire_and_release(session: &Session, name: &LeaseName) -> Result<(), Exit> {
    let request = AcquireRequest {
        name: name.clone(),
        replica: session.replica.clone(),
        attempt: AttemptId::random(),
        ttl: TRIAL_TTL.max(session.store.capabilities().min_ttl),
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    };
    let acquiring = async {
        match session.store.acquire(&request).await {
            Acquire::Granted(granted) => Ok(Some(granted.claim)),
            // Another `doctor` has just been granted the lease.
            Acquire::Held(_) => Ok(None),
            Acquire::Refused(error) | Acquire::Unknown(error) => Err(error),
        }
    };
    let Some(claim) = session.request(Verb::Acquire, acquiring).await? else { return Ok(()) };

    let releasing = async {
        match session.store.release(&claim, &ReleaseOptions::default()).await {
            // On a slow store, the lease may have expired meanwhile.
            Release::Released | Release::NotHolder(_) => Ok(()),
            Release::Refused(error) | Release::Unknown(error) => Err(error),
        }
    };
    session.request(Verb::Release, releasing).await
}

async fn remove(session: &Session, name: LeaseName) -> Result<(), StoreError> {
    let mut options = PruneOptions::default();
    options.retired = Some(name);
    let mut pages = session.store.prune_pages(&options);
    // The later steps would search the whole store for fence marks, and this lease has none.
    while let Some(page) = pages.next().await {
        if page?.examined > 0 {
            break;
        }
    }
    Ok(())
}
