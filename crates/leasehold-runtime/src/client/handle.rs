//! [`StoreHandle`], which wraps a store with timeouts, a concurrency limit and watches that reopen
//! themselves.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "hidden, and the store documents its verbs")]

use super::{
    admission::{Admission, Class, Permit},
    outage::Outage,
    pauses::{Pauses, Recovery},
};
use crate::observe::{incidents::Incidents, lasting_failures::LastingFailures};
use futures_util::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use leasehold_core::{
    Acquire, AcquireRequest, Admit, Candidacy, Capabilities, Claim, Fence, Inbox, LeaseName, LeaseRecord,
    Mark, Message, NameSet, Release, ReleaseOptions, Renew, Renewal, ReplicaId, Scope, SharedStore,
    StoreError, StoreErrorKind, Verb, Watch, WatchEvent,
    internal::{link::slow_lookup, roster::RosterHead},
    store::{ShareMode, SharedRecord, Sharers},
};
use std::{fmt, future::pending, panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// The timeout of a request if the store's own timeout is shorter, or if it has none.
const DEFAULT_MIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The first pause before a watch is reopened.
const FIRST_REOPEN_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause before a watch is reopened.
const MAX_REOPEN_PAUSE: Duration = Duration::from_secs(5);

/// A store wrapper that applies a [timeout](Self::limit) to every request. A timeout or a panic of the
/// store's code becomes an error.
#[derive(Debug, Clone)]
pub struct StoreHandle {
    store: SharedStore,
    /// The lower bound of the timeout of each request.
    min_timeout: Duration,
    /// What each request waits for, unless its verb decides that.
    class: Class,
    /// Delays requests while the store does not keep up.
    admission: Arc<Admission>,
    /// Ends the backoff of other tasks when the store answers again.
    recovery: Arc<Recovery>,
    /// Groups the warnings about many leases. It is kept here because all code that logs them has this
    /// handle.
    incidents: Arc<Incidents>,
    lasting_failures: Arc<LastingFailures>,
    outage: Arc<Outage>,
}

impl StoreHandle {
    /// Wraps a store. A node has its own handle: [`Node::store_handle`](crate::Node::store_handle).
    #[must_use]
    pub fn new(store: SharedStore) -> Self {
        Self {
            store,
            min_timeout: DEFAULT_MIN_TIMEOUT,
            class: Class::Ongoing,
            admission: Arc::default(),
            recovery: Arc::default(),
            incidents: Arc::default(),
            lasting_failures: Arc::default(),
            outage: Arc::default(),
        }
    }

    /// Returns a handle with another minimum timeout, for a caller that would rather retry than wait 10 s.
    /// The store's own timeout still applies if it is longer.
    #[must_use]
    pub fn with_min_limit(&self, min_limit: Duration) -> Self {
        Self { min_timeout: min_limit, ..self.clone() }
    }

    /// Returns a handle whose requests wait as those of `class` do.
    pub(super) fn with_class(&self, class: Class) -> Self {
        Self { class, ..self.clone() }
    }

    /// Returns the store itself, for an operation of several requests inside [`ask`](Self::ask).
    #[must_use]
    pub const fn shared(&self) -> &SharedStore {
        &self.store
    }

    #[must_use]
    pub fn address(&self) -> &str {
        self.store.address()
    }

    #[must_use]
    pub fn capabilities(&self) -> &Capabilities {
        self.store.capabilities()
    }

    pub(crate) const fn admission(&self) -> &Arc<Admission> {
        &self.admission
    }

    pub(crate) const fn incidents(&self) -> &Arc<Incidents> {
        &self.incidents
    }

    pub(crate) fn lasting_failures(&self) -> &LastingFailures {
        &self.lasting_failures
    }

    /// Returns the store's own timeout for one request, or zero if it has none.
    pub(crate) fn time_limit(&self) -> Duration {
        self.store.time_limit()
    }

    /// Returns a backoff for the retries of one task. Its pauses end early when the store answers another
    /// request.
    pub(crate) fn pauses(&self, first: Duration, longest: Duration) -> Pauses {
        Pauses::new(self.recovery.clone(), first, longest)
    }

    /// Signals that the store has answered, which cuts this node's [`pauses`](Self::pauses) short.
    pub(super) fn on_answer(&self) {
        self.admission.on_answer();
        self.outage.on_answer();
        self.incidents.on_store_answer();
        self.recovery.answered.notify_waiters();
    }

    /// Returns the timeout for operations of the kind `verb`.
    ///
    /// The timeout depends on this handle's minimum (`min`, 10 s by default) and on the store's own timeout
    /// (`store`), which varies with the ttls in use.
    ///
    /// | Operation | Timeout | If `store` is 5 s |
    /// |---|---|---|
    /// | `Watch`, `Inbox` | `max(min, 3 * store)` | 15 s |
    /// | `Diagnose` | `max(min, store) + store` | 15 s |
    /// | `List` | `max(3 * min, store)` | 30 s |
    /// | Any other | `max(min, store)` | 10 s |
    #[must_use]
    pub fn limit(&self, verb: Verb) -> Duration {
        let min_timeout = self.min_timeout;
        let store_timeout = self.time_limit();
        match verb {
            // Opening a subscription takes three steps: log in, subscribe and read. A timeout restarts all
            // three, so a slow server needs time for each.
            Verb::Watch | Verb::Inbox => min_timeout.max(store_timeout * 3),
            Verb::Diagnose => min_timeout.max(store_timeout) + store_timeout,
            Verb::List => (min_timeout * 3).max(store_timeout),
            _ => min_timeout.max(store_timeout),
        }
    }

    /// Runs `operation` with the timeout for `verb`, which also labels a timeout error. The operation may
    /// hold a concurrency permit, so it must call the [underlying store](Self::shared) rather than this
    /// handle.
    ///
    /// A success cuts short the backoff of other tasks that wait for the store to recover.
    ///
    /// # Errors
    /// Returns the operation's error, `TimedOut` if it exceeds the timeout, or `Other` if it panics.
    pub async fn ask<T, F>(&self, verb: Verb, operation: impl FnOnce() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        self.on_result(verb, None, self.call(verb, None, self.limit(verb), operation).await.flatten())
    }

    /// Like [`Self::ask`], but names the lease in the error for a timeout or a panic.
    async fn call_for_lease<T, F>(
        &self,
        verb: Verb,
        lease: &LeaseName,
        request: impl FnOnce() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        match self.permit(self.class, verb, self.limit(verb)).await {
            Ok((permit, within)) => self.call_with(permit, verb, lease, within, request).await,
            Err(error) => self.on_result(verb, Some(lease), Err(error.on(lease))),
        }
    }

    /// Like [`Self::call_for_lease`], for a request that has its permit.
    async fn call_with<T, F>(
        &self,
        permit: Permit,
        verb: Verb,
        lease: &LeaseName,
        within: Duration,
        request: impl FnOnce() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let result = self.call_at_once(verb, Some(lease), within, request).await.flatten();
        // Callers that contend send mostly such requests, so their timeouts must lower the limit too.
        let result = result.inspect_err(|error| permit.fail(error));
        self.on_result(verb, Some(lease), result)
    }

    fn on_result<T>(
        &self,
        verb: Verb,
        lease: Option<&LeaseName>,
        result: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.lasting_failures.record(verb, lease, result.as_ref().err());
        result.inspect(|_| self.on_answer()).inspect_err(|error| self.outage.on_error(error))
    }

    /// Waits for the permit of a request that has `within` for both. Returns it with the time that is left.
    pub(super) async fn permit(
        &self,
        class: Class,
        verb: Verb,
        within: Duration,
    ) -> Result<(Permit, Duration), StoreError> {
        if let Some(permit) = self.admission.try_permit(class) {
            return Ok((permit, within));
        }
        // Keep a quarter of the time for the request itself, and more at a slow store. Sent any later, it would
        // load the store although nobody would wait for the answer, and its timeout would lower the limit.
        let max_wait = within - within / 4;
        let started_at = Instant::now();
        let permit = Box::pin(timeout(max_wait, self.admission.permit(class))).await;
        let waited = started_at.elapsed().min(max_wait);
        let time_left = within - waited;
        match permit {
            Ok(permit) if time_left >= max_wait.min(self.admission.least_useful_time()) => {
                Ok((permit, time_left))
            }
            // The request was never sent, so it is known to have had no effect.
            _ => Err(self.timeout_error(verb, waited).with_unknown(false)),
        }
    }

    /// Runs a request with the timeout `within`, which includes any wait for its permit. Fails only on a
    /// timeout or a panic; the store's own errors are part of `F::Output`.
    async fn call<F: Future>(
        &self,
        verb: Verb,
        lease: Option<&LeaseName>,
        within: Duration,
        request: impl FnOnce() -> F,
    ) -> Result<F::Output, StoreError> {
        // Renewals and first releases must not wait behind other requests. Subscriptions share one connection,
        // and may take long to open.
        let is_urgent = matches!(verb, Verb::Renew | Verb::Release | Verb::Watch | Verb::Inbox);
        let mut time_left = within;
        let _permit;
        if !is_urgent || self.class == Class::Retry {
            (_permit, time_left) =
                self.permit(self.class, verb, within).await.map_err(|error| on(error, lease))?;
        }
        self.call_at_once(verb, lease, time_left, request).await
    }

    /// Like [`Self::call`], for a request that has its permit or needs none.
    async fn call_at_once<F: Future>(
        &self,
        verb: Verb,
        lease: Option<&LeaseName>,
        within: Duration,
        request: impl FnOnce() -> F,
    ) -> Result<F::Output, StoreError> {
        // The store may also panic before it returns its future.
        let guarded_request = AssertUnwindSafe(async { request().await }).catch_unwind();
        match timeout(within, guarded_request).await {
            Ok(answer) => answer.map_err(|_| on(self.panic_error(verb), lease)),
            Err(_) => Err(on(self.timeout_error(verb, within), lease)),
        }
    }

    /// Builds the error for a timeout. If a DNS lookup of the store is stuck, names that as the cause.
    fn timeout_error(&self, verb: Verb, after: Duration) -> StoreError {
        let error = StoreError::new(StoreErrorKind::TimedOut(after), verb, self.address());
        match slow_lookup(self.address()) {
            Some(lookup) => error.because(lookup),
            None => self.explain_timeout(error),
        }
    }

    /// Returns `timeout`, unless other requests have just found the store unreachable. Then it says that.
    pub(crate) fn explain_timeout(&self, timeout: StoreError) -> StoreError {
        self.outage.explain(&timeout).unwrap_or(timeout)
    }

    fn end_acquire(&self, permit: Permit, answer: Option<&Acquire>) {
        match answer {
            Some(Acquire::Refused(error) | Acquire::Unknown(error)) => {
                self.outage.on_error(error);
                permit.fail(error);
            }
            Some(answer @ (Acquire::Granted(_) | Acquire::Held(_))) => {
                self.outage.on_answer();
                permit.succeed(matches!(answer, Acquire::Granted(_)));
            }
            None => permit.succeed(false),
        }
    }

    fn panic_error(&self, verb: Verb) -> StoreError {
        StoreError::new(StoreErrorKind::Other, verb, self.address()).because(StorePanicked)
    }

    /// Requests a lease. `within` caps the timeout, and is the longest time for which a grant could be
    /// trusted.
    ///
    /// Reports the latency to admission control, and calls [`Self::on_answer`] unless the request fails.
    pub(super) async fn acquire(
        &self,
        request: &AcquireRequest,
        within: Duration,
        permit: Permit,
    ) -> Acquire {
        let within = within.min(self.limit(Verb::Acquire));
        let call =
            self.call_at_once(Verb::Acquire, Some(&request.name), within, || self.store.acquire(request));
        let answer = call.await.unwrap_or_else(acquire_failed);
        self.end_acquire(permit, Some(&answer));
        if is_success(&answer) {
            self.on_answer();
        }
        answer
    }

    /// Like [`acquire`](Self::acquire), but takes only a lease that has never been held. `None` means that
    /// nothing was changed, and that the caller must fall back to `acquire`.
    ///
    /// Unlike `acquire`, this does not call [`Self::on_answer`].
    pub(super) async fn acquire_new(
        &self,
        request: &AcquireRequest,
        within: Duration,
        permit: Permit,
    ) -> Option<Acquire> {
        let within = within.min(self.limit(Verb::Acquire));
        let call =
            self.call_at_once(Verb::Acquire, Some(&request.name), within, || self.store.acquire_new(request));
        let answer = call.await.unwrap_or_else(|error| Some(acquire_failed(error)));
        self.end_acquire(permit, answer.as_ref());
        answer
    }

    /// Like [`acquire`](Self::acquire), but requests shared access, and does not call [`Self::on_answer`].
    pub(super) async fn share(
        &self,
        request: &AcquireRequest,
        mode: ShareMode,
        within: Duration,
        permit: Permit,
    ) -> Acquire {
        let within = within.min(self.limit(Verb::Acquire));
        let call =
            self.call_at_once(Verb::Acquire, Some(&request.name), within, || self.store.share(request, mode));
        let answer = call.await.unwrap_or_else(acquire_failed);
        self.end_acquire(permit, Some(&answer));
        answer
    }

    /// Releases a claim and acquires its lease in one step. Has the timeout of a release, and likewise
    /// bypasses the concurrency limit. Returns `None` if nothing was changed.
    pub(crate) async fn release_and_acquire(
        &self,
        claim: &Claim,
        options: &ReleaseOptions,
        request: &AcquireRequest,
        time_left: Duration,
    ) -> Option<(Release, Acquire)> {
        let within = time_left.min(self.limit(Verb::Release));
        let both = || self.store.release_and_acquire(claim, options, request);
        self.call(Verb::Release, Some(&claim.name), within, both).await.unwrap_or_else(|error| {
            let acquire = StoreError::new(error.kind().clone(), Verb::Acquire, self.address());
            Some((Release::Unknown(error), Acquire::Unknown(acquire.on(&claim.name).with_unknown(true))))
        })
    }

    /// Renews claims, and returns one answer for each. The timeout is `within`, without the usual cap of
    /// [`Self::limit`], because even a slow renewal extends the lease.
    pub(crate) async fn renew(&self, renewals: &[Renewal], within: Duration) -> Vec<Renew> {
        self.renew_until(renewals, within, pending()).await
    }

    /// Like [`renew`](Self::renew), but also times out when `give_up` is ready.
    pub(crate) async fn renew_until(
        &self,
        renewals: &[Renewal],
        within: Duration,
        give_up: impl Future<Output = ()>,
    ) -> Vec<Renew> {
        let started_at = Instant::now();
        let result = tokio::select! {
            biased;
            answers = self.call(Verb::Renew, None, within, || self.store.renew(renewals)) => answers,
            () = give_up => Err(self.timeout_error(Verb::Renew, started_at.elapsed())),
        };

        // `fallback_error` fills in for missing answers. A store that returns too few has broken its
        // contract, which is reported like a panic.
        let (mut answers, fallback_error) = match result {
            Ok(answers) => (answers, self.panic_error(Verb::Renew)),
            Err(error) => (Vec::new(), error),
        };
        if answers.iter().any(|answer| matches!(answer, Renew::Renewed { .. })) {
            self.on_answer();
        } else if let Some(Renew::Refused(error) | Renew::Unknown(error)) = answers.first() {
            self.outage.on_error(error);
        }
        let unanswered = renewals.iter().skip(answers.len());
        answers
            .extend(unanswered.map(|renewal| Renew::Unknown(fallback_error.clone().on(&renewal.claim.name))));
        answers
    }

    /// Releases a claim, waiting at most `time_left`. If `floor` is set, the store issues only higher fencing
    /// tokens afterwards.
    pub(crate) async fn release(
        &self,
        claim: &Claim,
        options: &ReleaseOptions,
        floor: Option<Fence>,
        time_left: Duration,
    ) -> Release {
        let request = || match floor {
            Some(floor) => self.store.release_above(claim, options, floor),
            None => self.store.release(claim, options),
        };
        let within = time_left.min(self.limit(Verb::Release));
        self.call(Verb::Release, Some(&claim.name), within, request).await.unwrap_or_else(Release::Unknown)
    }

    /// Checks a fencing token against the highest one that the store has recorded for a resource.
    pub(crate) async fn admit(&self, Mark { resource, lease }: &Mark, fence: Fence) -> Admit {
        let verb = Verb::CheckFence;
        let request = || self.store.admit(resource, lease, fence);
        self.call(verb, Some(lease), self.limit(verb), request).await.unwrap_or_else(Admit::Unknown)
    }

    /// Returns whether the lease's renewal seems overdue, or `false` if the store does not answer.
    pub(crate) async fn is_overdue(&self, name: &LeaseName) -> bool {
        let verb = Verb::Inspect;
        self.call(verb, None, self.limit(verb), || self.store.is_overdue(name)).await.unwrap_or(false)
    }

    pub(crate) async fn list(
        &self,
        prefix: &str,
    ) -> Result<Vec<Result<LeaseRecord, StoreError>>, StoreError> {
        self.ask(Verb::List, || self.store.list(prefix)).await
    }

    /// Writes or refreshes entries in the lists of waiters, each with its ttl.
    pub(crate) async fn announce(&self, entries: &[(Candidacy, Duration)]) -> Result<(), StoreError> {
        let Some((first, _)) = entries.first() else { return Ok(()) };
        self.call_for_lease(Verb::Announce, &first.name, || self.store.announce_all(entries)).await
    }

    /// Like [`Self::announce`], for a batch that has its permit.
    pub(super) async fn announce_with(
        &self,
        entries: &[(Candidacy, Duration)],
        permit: Permit,
    ) -> Result<(), StoreError> {
        let Some((first, _)) = entries.first() else { return Ok(()) };
        let verb = Verb::Announce;
        self.call_with(permit, verb, &first.name, self.limit(verb), || self.store.announce_all(entries)).await
    }

    pub(super) async fn withdraw_all(&self, entries: &[Candidacy], permit: Permit) -> Result<(), StoreError> {
        let Some(first) = entries.first() else { return Ok(()) };
        let verb = Verb::Withdraw;
        self.call_with(permit, verb, &first.name, self.limit(verb), || self.store.withdraw_all(entries)).await
    }

    /// Like [`Self::withdraw_all`]. Each entry comes with the number of nodes that it wakes.
    pub(super) async fn withdraw_and_wake(
        &self,
        leavers: &[(Candidacy, usize)],
        permit: Permit,
    ) -> Result<(), StoreError> {
        let Some((first, _)) = leavers.first() else { return Ok(()) };
        let verb = Verb::Withdraw;
        self.call_with(permit, verb, &first.name, self.limit(verb), || self.store.withdraw_and_wake(leavers))
            .await
    }

    pub(crate) async fn withdraw(&self, entry: &Candidacy) -> Result<(), StoreError> {
        self.call_for_lease(Verb::Withdraw, &entry.name, || self.store.withdraw(entry)).await
    }

    /// Like [`Self::inbox`], but tells the store which leases the messages of interest concern.
    pub(crate) async fn inbox_about(&self, me: &ReplicaId, leases: NameSet) -> Result<Inbox, StoreError> {
        self.ask(Verb::Inbox, || self.store.inbox_about(me, leases)).await
    }

    /// Reads the record of a lease.
    pub async fn inspect(&self, name: &LeaseName) -> Result<LeaseRecord, StoreError> {
        self.call_for_lease(Verb::Inspect, name, || self.store.inspect(name)).await
    }

    pub(crate) async fn sharers(&self, name: &LeaseName) -> Result<Option<Sharers>, StoreError> {
        self.call_for_lease(Verb::Inspect, name, || self.store.sharers(name)).await
    }

    pub(crate) async fn inspect_shared(&self, name: &LeaseName) -> Result<SharedRecord, StoreError> {
        self.call_for_lease(Verb::Inspect, name, || self.store.inspect_shared(name)).await
    }

    /// Lists the candidates waiting for a lease, in order of rank.
    pub async fn candidates(&self, name: &LeaseName) -> Result<Vec<Candidacy>, StoreError> {
        self.call_for_lease(Verb::Candidates, name, || self.store.candidates(name)).await
    }

    /// Lists the head of a roster for this many nodes, or with `None` all of it.
    pub(super) async fn head(
        &self,
        name: &LeaseName,
        nodes: Option<usize>,
    ) -> Result<RosterHead, StoreError> {
        match nodes {
            Some(nodes) => self.call_for_lease(Verb::Candidates, name, || self.store.head(name, nodes)).await,
            None => self.candidates(name).await.map(RosterHead::from),
        }
    }

    /// Sends a message to the inbox of the replica `to`.
    pub async fn send(&self, to: &ReplicaId, message: &Message) -> Result<(), StoreError> {
        self.call_for_lease(Verb::Send, &message.lease, || self.store.send(to, message)).await
    }

    /// Opens the stream of messages addressed to the replica `me`.
    pub async fn inbox(&self, me: &ReplicaId) -> Result<Inbox, StoreError> {
        self.ask(Verb::Inbox, || self.store.inbox(me)).await
    }

    /// Like [`subscribe`](Self::subscribe), but fails if the watch cannot be opened now.
    pub async fn watch(&self, scope: Scope) -> Result<Subscription, StoreError> {
        let watch = self.open(&scope).await?;
        Ok(self.keep_open(scope, Some(watch)))
    }

    /// Returns a watch that is opened when it is first read, and again whenever it ends.
    pub fn subscribe(&self, scope: Scope) -> Subscription {
        self.keep_open(scope, None)
    }

    async fn open(&self, scope: &Scope) -> Result<Watch, StoreError> {
        self.ask(Verb::Watch, || self.store.watch(scope.clone())).await
    }

    /// Builds a subscription that starts with `watch`, if given, and opens a new watch whenever it has none.
    fn keep_open(&self, scope: Scope, watch: Option<Watch>) -> Subscription {
        let pauses = self.pauses(FIRST_REOPEN_PAUSE, MAX_REOPEN_PAUSE);
        let state =
            WatchState { store: self.clone(), scope, watch, pauses, has_ended: false, last_error: None };
        let events = stream::unfold(state, |mut state| async { Some((state.next().await, state)) });
        Subscription(events.boxed())
    }
}

fn on(error: StoreError, lease: Option<&LeaseName>) -> StoreError {
    match lease {
        Some(lease) => error.on(lease),
        None => error,
    }
}

/// Returns whether the store has processed the request, even if the lease turned out to be held.
const fn is_success(answer: &Acquire) -> bool {
    matches!(answer, Acquire::Granted(_) | Acquire::Held(_))
}

/// Converts an error into an answer, according to whether the request may have taken effect.
fn acquire_failed(error: StoreError) -> Acquire {
    if error.is_unknown() { Acquire::Unknown(error) } else { Acquire::Refused(error) }
}

#[derive(Debug, thiserror::Error)]
#[error("the store's code panicked or broke its contract; this is a bug in the store")]
struct StorePanicked;

/// A watch that never ends. Dropping it closes the watch.
#[must_use]
pub struct Subscription(BoxStream<'static, WatchEvent>);

impl Subscription {
    /// Waits for the next event. An error that repeats is reported once. Cancel safe.
    pub async fn next(&mut self) -> WatchEvent {
        self.0.next().await.expect("the stream has no end")
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subscription")
    }
}

/// The state behind a [`Subscription`].
struct WatchState {
    store: StoreHandle,
    scope: Scope,
    watch: Option<Watch>,
    pauses: Pauses,
    /// Whether the watch has ended or failed before, so that reopening it needs a pause.
    has_ended: bool,
    /// The last error that was reported, to suppress its repetitions.
    last_error: Option<StoreError>,
}

impl WatchState {
    /// Waits for the next event, and reopens the watch as often as necessary.
    async fn next(&mut self) -> WatchEvent {
        loop {
            let event = match &mut self.watch {
                // Read the open watch. If it has ended, the next iteration reopens it.
                Some(watch) => {
                    let Some(event) = watch.next().await else {
                        self.watch = None;
                        self.has_ended = true;
                        continue;
                    };
                    event
                }
                // Open the watch, and report a failure to do so as an event.
                None => {
                    if self.has_ended {
                        // Boxed, to keep the future of each watch small.
                        Box::pin(self.pauses.pause()).await;
                    }
                    match self.store.open(&self.scope).await {
                        Ok(watch) => {
                            self.watch = Some(watch);
                            self.pauses.reset();
                            continue;
                        }
                        Err(error) => {
                            self.has_ended = true;
                            WatchEvent::Trouble(error)
                        }
                    }
                }
            };
            // Suppress repetitions of an error until a record has arrived again.
            match &event {
                WatchEvent::State(_) => self.last_error = None,
                WatchEvent::Trouble(error) if self.last_error.as_ref() == Some(error) => continue,
                WatchEvent::Trouble(error) => self.last_error = Some(error.clone()),
            }
            return event;
        }
    }
}
