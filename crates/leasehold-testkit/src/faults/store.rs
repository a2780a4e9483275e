//! [`FaultyStore`], which wraps a store and injects faults into its requests.

use super::{Fault, Faults};
use futures_util::FutureExt;
use leasehold_core::{
    Acquire, AcquireRequest, Admit, BoxFuture, Candidacy, Capabilities, Claim, Fence, FenceChecks, Finding,
    Force, GateGuard, Inbox, LeaseName, LeaseRecord, LeaseStore, Message, Messages, NameSet, Release,
    ReleaseOptions, Renew, Renewal, ReplicaId, ResourceName, Roster, Scope, SharedStore, StoreError,
    StoreErrorKind, Verb, Watch,
    internal::{
        roster::{RosterHead, WakeUps},
        sync::{lock, spawn},
    },
    store::{ShareMode, SharedRecord, Sharers},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// A wrapper that injects faults between any store and its caller. Delays use tokio's clock, so they also
/// work with paused time.
///
/// A lost answer becomes `Unknown` if the method's return type has such a variant, and an error otherwise.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use leasehold_core::{Acquire, LeaseStore, MemoryStore, Verb};
/// use leasehold_testkit::{Fault, FaultyStore, steps};
/// use std::sync::Arc;
///
/// let (store, faults) = FaultyStore::new(Arc::new(MemoryStore::default()));
/// faults.next(Verb::Acquire, [Fault::LoseReply]);
///
/// let request = steps::request("feed", "a");
/// assert!(matches!(store.acquire(&request).await, Acquire::Unknown(_)));
/// // Repeating the request reveals that it was granted.
/// assert!(matches!(store.acquire(&request).await, Acquire::Granted(_)));
/// assert_eq!(faults.met(), 1);
/// # }
/// ```
#[derive(Debug)]
pub struct FaultyStore {
    pub(super) store: SharedStore,
    capabilities: Capabilities,
    pub(super) faults: Faults,
    /// The senders of the watches and inboxes that got [`Fault::Deaf`]. They are kept so that those streams
    /// stay silent instead of ending.
    deaf_senders: Mutex<Vec<Box<dyn std::any::Any + Send>>>,
}

/// An injected failure, which each kind of request converts to its own type of answer.
pub(super) enum Failure {
    /// The request may have been carried out.
    Unknown(StoreError),
    /// The request was certainly not carried out.
    Refused(StoreError),
}

/// The answer to a request, and the fault that the request got.
pub(super) struct Outcome<T> {
    pub(super) answer: T,
    /// Lets the caller apply [`Fault::Skew`] and [`Fault::Deaf`], which depend on the type of the answer.
    fault: Fault,
}

/// Which method of the wrapped store an acquire request goes to.
#[derive(Clone, Copy)]
enum AcquireMethod {
    /// [`LeaseStore::acquire`], which always answers.
    Ordinary,
    /// [`LeaseStore::acquire_new`], which may decline with `None`.
    NewLeaseOnly,
}

impl FaultyStore {
    /// Wraps `store`, and returns the wrapper with the handle that sets its faults. At first there are none.
    #[must_use]
    pub fn new(store: SharedStore) -> (Arc<Self>, Faults) {
        let capabilities = store.capabilities().clone();
        Self::with_capabilities(store, capabilities)
    }

    /// Like [`new`](Self::new), but reports `capabilities` instead of those of `store`. For example, a longer
    /// `wake_up` gives each waiter more time to claim a free lease, so a stalled process keeps its place in
    /// the queue.
    #[must_use]
    pub fn with_capabilities(store: SharedStore, capabilities: Capabilities) -> (Arc<Self>, Faults) {
        let faults = Faults::default();
        let faulty = Self { store, capabilities, faults: faults.clone(), deaf_senders: Mutex::default() };
        (Arc::new(faulty), faults)
    }

    /// Counts a request, and carries it out under its planned fault. `on_failure` builds the answer if the
    /// fault makes the request fail. Under [`Fault::Straggle`], the request times out and is never made.
    pub(super) async fn with_fault<'f, T>(
        &'f self,
        verb: Verb,
        lease: Option<&LeaseName>,
        request: impl FnOnce() -> BoxFuture<'f, T>,
        on_failure: impl FnOnce(Failure) -> T,
    ) -> Outcome<T> {
        self.with_fault_or_straggler(verb, lease, request, std::future::ready(()), on_failure).await
    }

    /// Like [`Self::with_fault`], but [`Fault::Straggle`] runs `straggler` on a new task after its delay.
    /// `straggler` is an independent copy of the request.
    async fn with_fault_or_straggler<'f, T>(
        &'f self,
        verb: Verb,
        lease: Option<&LeaseName>,
        request: impl FnOnce() -> BoxFuture<'f, T>,
        straggler: impl Future<Output = ()> + Send + 'static,
        on_failure: impl FnOnce(Failure) -> T,
    ) -> Outcome<T> {
        let fault = self.faults.draw(verb);
        let new_error = |kind| {
            let error = StoreError::new(kind, verb, self.store.address());
            match lease {
                Some(lease) => error.on(lease),
                None => error,
            }
        };

        let answer = match &fault {
            Fault::None | Fault::Skew(_) | Fault::Deaf => request().await,
            Fault::Slow(delay) => {
                tokio::time::sleep(*delay).await;
                request().await
            }
            Fault::Late(delay) => {
                let answer = request().await;
                tokio::time::sleep(*delay).await;
                answer
            }
            Fault::LoseRequest => on_failure(Failure::Unknown(new_error(StoreErrorKind::Unreachable))),
            Fault::LoseReply => {
                drop(request().await);
                on_failure(Failure::Unknown(new_error(StoreErrorKind::Unreachable)))
            }
            Fault::Straggle(delay) => {
                let delay = *delay;
                let forget_after = leasehold_core::internal::forget::time();
                spawn(async move {
                    tokio::time::sleep(delay).await;
                    leasehold_core::internal::forget::after(forget_after, straggler).await;
                });
                on_failure(Failure::Unknown(new_error(StoreErrorKind::TimedOut(Duration::ZERO))))
            }
            Fault::Hang => std::future::pending().await,
            Fault::HangAfter => {
                drop(request().await);
                std::future::pending().await
            }
            Fault::Error(kind) => on_failure(Failure::Refused(new_error(kind.clone()).with_unknown(false))),
            Fault::Panic => {
                panic!("planned: the client of {} panics at {}", self.store.address(), verb.as_str())
            }
        };
        Outcome { answer, fault }
    }

    /// Acquires a lease under the planned fault. Returns `None` only if the wrapped store declines an
    /// [`AcquireMethod::NewLeaseOnly`] request.
    async fn acquire_with_fault(&self, request: &AcquireRequest, method: AcquireMethod) -> Option<Acquire> {
        let on_failure = |failure| Some(acquire_failed(failure));
        let store = self.store.clone();
        let copy = request.clone();
        let straggler = async move { drop(acquire_as(&store, &copy, method).await) };
        let acquire = || acquire_as(&self.store, request, method);
        let Outcome { mut answer, fault } = self
            .with_fault_or_straggler(Verb::Acquire, Some(&request.name), acquire, straggler, on_failure)
            .await;
        if let Some(answer) = &mut answer {
            skew_acquire(answer, &fault);
        }
        answer
    }

    /// Like [`Self::with_fault`], for a request that reports every failure as an `Err`.
    pub(super) async fn try_with_fault<'f, T>(
        &'f self,
        verb: Verb,
        lease: Option<&LeaseName>,
        request: impl FnOnce() -> BoxFuture<'f, Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.with_fault(verb, lease, request, request_failed).await.answer
    }

    /// Like [`Self::with_fault`], for a request that locks a gate, the store's lock on a fenced resource.
    async fn gate_with_fault<'f, T>(
        &'f self,
        lease: &LeaseName,
        request: impl FnOnce() -> BoxFuture<'f, Result<T, Admit>>,
    ) -> Result<T, Admit> {
        let on_failure = |failure| Err(gate_failed(failure));
        self.with_fault(Verb::CheckFence, Some(lease), request, on_failure).await.answer
    }

    /// Opens an inbox under the planned fault. [`Fault::Deaf`] replaces it with one that receives nothing.
    async fn open_inbox<'f>(
        &'f self,
        request: impl FnOnce() -> BoxFuture<'f, Result<Inbox, StoreError>>,
    ) -> Result<Inbox, StoreError> {
        match self.with_fault(Verb::Inbox, None, request, request_failed).await {
            Outcome { answer: Ok(_), fault: Fault::Deaf } => {
                let (sender, inbox) = Inbox::open();
                self.keep_sender_alive(sender);
                Ok(inbox)
            }
            Outcome { answer, .. } => answer,
        }
    }

    fn keep_sender_alive(&self, sender: impl Send + 'static) {
        lock(&self.deaf_senders).push(Box::new(sender));
    }
}

/// Scales `remaining` if the fault is a [`Fault::Skew`].
fn skew(remaining: &mut Duration, fault: &Fault) {
    if let Fault::Skew(factor) = fault {
        *remaining = Duration::try_from_secs_f64(remaining.as_secs_f64() * factor).unwrap_or(Duration::MAX);
    }
}

fn acquire_as<'a>(
    store: &'a SharedStore,
    request: &'a AcquireRequest,
    method: AcquireMethod,
) -> BoxFuture<'a, Option<Acquire>> {
    match method {
        AcquireMethod::Ordinary => Box::pin(store.acquire(request).map(Some)),
        AcquireMethod::NewLeaseOnly => store.acquire_new(request),
    }
}

fn skew_acquire(answer: &mut Acquire, fault: &Fault) {
    match answer {
        Acquire::Granted(granted) => skew(&mut granted.remaining, fault),
        Acquire::Held(held) => skew(&mut held.remaining, fault),
        Acquire::Refused(_) | Acquire::Unknown(_) => {}
    }
}

fn acquire_failed(failure: Failure) -> Acquire {
    match failure {
        Failure::Unknown(error) => Acquire::Unknown(error),
        Failure::Refused(error) => Acquire::Refused(error),
    }
}

fn release_failed(failure: Failure) -> Release {
    match failure {
        Failure::Unknown(error) => Release::Unknown(error),
        Failure::Refused(error) => Release::Refused(error),
    }
}

fn force_failed(failure: Failure) -> Force {
    match failure {
        Failure::Unknown(error) => Force::Unknown(error),
        Failure::Refused(error) => Force::Refused(error),
    }
}

fn gate_failed(failure: Failure) -> Admit {
    match failure {
        Failure::Unknown(error) => Admit::Unknown(error),
        Failure::Refused(error) => Admit::Refused(error),
    }
}

fn request_failed<T>(failure: Failure) -> Result<T, StoreError> {
    match failure {
        Failure::Unknown(error) | Failure::Refused(error) => Err(error),
    }
}

impl LeaseStore for FaultyStore {
    fn address(&self) -> &str {
        self.store.address()
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn acquire<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Acquire> {
        Box::pin(async move {
            let answer = self.acquire_with_fault(request, AcquireMethod::Ordinary).await;
            self.faults.delay_grant_if_hooked(answer.as_ref()).await;
            answer.expect("only acquire_new may decline a request")
        })
    }

    fn acquire_new<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Option<Acquire>> {
        Box::pin(self.acquire_with_fault(request, AcquireMethod::NewLeaseOnly))
    }

    fn share<'a>(&'a self, request: &'a AcquireRequest, mode: ShareMode) -> BoxFuture<'a, Acquire> {
        Box::pin(async move {
            let store = self.store.clone();
            let copy = request.clone();
            let straggler = async move { drop(store.share(&copy, mode).await) };
            let share = || self.store.share(request, mode);
            let Outcome { mut answer, fault } = self
                .with_fault_or_straggler(Verb::Acquire, Some(&request.name), share, straggler, acquire_failed)
                .await;
            skew_acquire(&mut answer, &fault);
            self.faults.delay_grant_if_hooked(Some(&answer)).await;
            answer
        })
    }

    fn sharers<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Option<Sharers>, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Inspect, Some(name), || self.store.sharers(name)))
    }

    fn inspect_shared<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<SharedRecord, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Inspect, Some(name), || self.store.inspect_shared(name)))
    }

    fn renew<'a>(&'a self, renewals: &'a [Renewal]) -> BoxFuture<'a, Vec<Renew>> {
        Box::pin(async move {
            let on_failure = |failure: Failure| {
                let answer = |renewal: &Renewal| match &failure {
                    Failure::Unknown(error) => Renew::Unknown(error.clone().on(&renewal.claim.name)),
                    Failure::Refused(error) => Renew::Refused(error.clone().on(&renewal.claim.name)),
                };
                renewals.iter().map(answer).collect()
            };
            let request = || self.store.renew(renewals);
            let store = self.store.clone();
            let copy = renewals.to_vec();
            let straggler = async move { drop(store.renew(&copy).await) };
            let Outcome { answer: mut answers, fault } =
                self.with_fault_or_straggler(Verb::Renew, None, request, straggler, on_failure).await;
            for answer in &mut answers {
                if let Renew::Renewed { remaining } = answer {
                    skew(remaining, &fault);
                }
            }
            answers
        })
    }

    fn release<'a>(&'a self, claim: &'a Claim, options: &'a ReleaseOptions) -> BoxFuture<'a, Release> {
        Box::pin(async move {
            let request = || self.store.release(claim, options);
            let store = self.store.clone();
            let copy = claim.clone();
            let options_copy = options.clone();
            let straggler = async move { drop(store.release(&copy, &options_copy).await) };
            self.with_fault_or_straggler(Verb::Release, Some(&claim.name), request, straggler, release_failed)
                .await
                .answer
        })
    }

    /// Ignores `floor` for an exclusive claim, like a store without this method, so that tests cover the
    /// node's fallback.
    fn release_above<'a>(
        &'a self,
        claim: &'a Claim,
        options: &'a ReleaseOptions,
        floor: Fence,
    ) -> BoxFuture<'a, Release> {
        if !claim.attempt.is_shared() {
            return self.release(claim, options);
        }
        Box::pin(async move {
            let request = || self.store.release_above(claim, options, floor);
            self.with_fault(Verb::Release, Some(&claim.name), request, release_failed).await.answer
        })
    }

    /// Is counted as a [`Verb::Release`], and gets that verb's faults. Returns `None` if this would bypass a
    /// fault planned for [`Verb::Acquire`], so that the caller sends two separate requests.
    fn release_and_acquire<'a>(
        &'a self,
        claim: &'a Claim,
        options: &'a ReleaseOptions,
        next: &'a AcquireRequest,
    ) -> BoxFuture<'a, Option<(Release, Acquire)>> {
        Box::pin(async move {
            if !self.faults.is_covered_by(Verb::Acquire, Verb::Release) {
                return None;
            }
            let on_failure = |failure| match failure {
                Failure::Unknown(error) => Some((Release::Unknown(error.clone()), Acquire::Unknown(error))),
                // Nothing has changed, so the caller can send the two requests separately.
                Failure::Refused(_) => None,
            };
            let request = || self.store.release_and_acquire(claim, options, next);
            let straggler = {
                let store = self.store.clone();
                let claim = claim.clone();
                let options = options.clone();
                let next = next.clone();
                async move { drop(store.release_and_acquire(&claim, &options, &next).await) }
            };
            let Outcome { answer: mut answers, fault } = self
                .with_fault_or_straggler(Verb::Release, Some(&claim.name), request, straggler, on_failure)
                .await;
            if let Some((_, answer)) = &mut answers {
                skew_acquire(answer, &fault);
            }
            answers
        })
    }

    fn force_release<'a>(
        &'a self,
        name: &'a LeaseName,
        by: &'a ReplicaId,
        reason: &'a str,
    ) -> BoxFuture<'a, Force> {
        Box::pin(async move {
            let request = || self.store.force_release(name, by, reason);
            self.with_fault(Verb::ForceRelease, Some(name), request, force_failed).await.answer
        })
    }

    fn inspect<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<LeaseRecord, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Inspect, Some(name), || self.store.inspect(name)))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Result<LeaseRecord, StoreError>>, StoreError>> {
        Box::pin(self.try_with_fault(Verb::List, None, || self.store.list(prefix)))
    }

    fn prune(&self, unused_for: Duration) -> BoxFuture<'_, Result<Vec<LeaseName>, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Prune, None, move || self.store.prune(unused_for)))
    }

    fn watch(&self, scope: Scope) -> BoxFuture<'_, Result<Watch, StoreError>> {
        Box::pin(async move {
            let request = || self.store.watch(scope);
            match self.with_fault(Verb::Watch, None, request, request_failed).await {
                Outcome { answer: Ok(_), fault: Fault::Deaf } => {
                    let (sender, watch) = Watch::open();
                    self.keep_sender_alive(sender);
                    Ok(watch)
                }
                Outcome { answer, .. } => answer,
            }
        })
    }

    fn diagnose(&self) -> BoxFuture<'_, Result<Vec<Finding>, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Diagnose, None, || self.store.diagnose()))
    }
}

impl Roster for FaultyStore {
    fn announce<'a>(
        &'a self,
        candidacy: &'a Candidacy,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let request = move || self.store.announce(candidacy, ttl);
        Box::pin(self.try_with_fault(Verb::Announce, Some(&candidacy.name), request))
    }

    fn announce_all<'a>(
        &'a self,
        candidacies: &'a [(Candidacy, Duration)],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let lease = candidacies.first().map(|(candidacy, _)| &candidacy.name);
        Box::pin(self.try_with_fault(Verb::Announce, lease, move || self.store.announce_all(candidacies)))
    }

    fn withdraw<'a>(&'a self, candidacy: &'a Candidacy) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(
            self.try_with_fault(Verb::Withdraw, Some(&candidacy.name), || self.store.withdraw(candidacy)),
        )
    }

    fn candidates<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Vec<Candidacy>, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Candidates, Some(name), || self.store.candidates(name)))
    }

    fn can_wake(&self) -> bool {
        self.store.can_wake()
    }

    fn head<'a>(
        &'a self,
        name: &'a LeaseName,
        nodes: usize,
    ) -> BoxFuture<'a, Result<RosterHead, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Candidates, Some(name), move || self.store.head(name, nodes)))
    }

    fn withdraw_and_wake<'a>(
        &'a self,
        leavers: &'a [(Candidacy, usize)],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let lease = leavers.first().map(|(candidacy, _)| &candidacy.name);
        Box::pin(self.try_with_fault(Verb::Withdraw, lease, || self.store.withdraw_and_wake(leavers)))
    }

    fn wake_ups(&self) -> BoxFuture<'_, Result<Option<WakeUps>, StoreError>> {
        Box::pin(self.try_with_fault(Verb::Inbox, None, || self.store.wake_ups()))
    }

    fn on_sleep(&self) {
        self.store.on_sleep();
    }
}

impl Messages for FaultyStore {
    fn send<'a>(&'a self, to: &'a ReplicaId, message: &'a Message) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.try_with_fault(Verb::Send, Some(&message.lease), || self.store.send(to, message)))
    }

    fn inbox<'a>(&'a self, me: &'a ReplicaId) -> BoxFuture<'a, Result<Inbox, StoreError>> {
        Box::pin(self.open_inbox(|| self.store.inbox(me)))
    }

    fn inbox_about<'a>(
        &'a self,
        me: &'a ReplicaId,
        leases: NameSet,
    ) -> BoxFuture<'a, Result<Inbox, StoreError>> {
        Box::pin(self.open_inbox(|| self.store.inbox_about(me, leases)))
    }
}

impl FenceChecks for FaultyStore {
    fn admit<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Admit> {
        Box::pin(async move {
            let request = || self.store.admit(resource, lease, fence);
            self.with_fault(Verb::CheckFence, Some(lease), request, gate_failed).await.answer
        })
    }

    fn share_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        Box::pin(self.gate_with_fault(lease, move || self.store.share_gate(resource, lease, fence)))
    }

    fn try_share_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<Option<GateGuard>, Admit>> {
        Box::pin(self.gate_with_fault(lease, move || self.store.try_share_gate(resource, lease, fence)))
    }

    fn try_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<Option<GateGuard>, Admit>> {
        Box::pin(self.gate_with_fault(lease, move || self.store.try_gate(resource, lease, fence)))
    }

    fn hold_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        Box::pin(self.gate_with_fault(lease, move || self.store.hold_gate(resource, lease, fence)))
    }
}
