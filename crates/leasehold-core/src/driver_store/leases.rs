//! Implements [`LeaseStore`].
//!
//! Each change is decided by a pure function of [`Lease`], on the last known state, and written by
//! compare-and-swap. After a conflict, it is decided again on the state that the store returned.
//!
//! A *term* is the time for which one fencing token holds the lease, and a *note* is the bytes that it leaves
//! for the next term. Terms with several holders, the *sharers*, are changed in the `sharing` module.
//!
//! A *floor* is a number that the next fencing token must exceed. A *mark* is the highest token that a
//! resource has accepted. A *crash witness* is a session through which the store sees that a holder has died.

use super::{ErasedStore, Outcome, Shared, cache::Snapshot, contention::Contention, prune, sweep};
use crate::{
    Acquire, AcquireRequest, BoxFuture, Capabilities, Claim, Fence, Finding, Force, Granted, LeaseName,
    LeaseRecord, LeaseStore, Note, Reach, Release, ReleaseOptions, Renew, Renewal, ReplicaId, Scope,
    Severity, StoreError, StoreErrorKind, Verb, Watch, bounds,
    driver::{
        Collection, Condition, DriverError, Entry, Found, Key, Listed, Liveness, Swap, Swapped, Version,
        link::Limits,
    },
    forget::{self, MANY_NAMES},
    lease::{Decision, Lease, Next, Owner, Raised},
    listing::{Paged, PruneOptions, Pruned},
    semaphore,
    store::{ShareMode, SharedRecord, Sharers},
};
use futures_util::{
    TryStreamExt,
    future::{OptionFuture, join, join_all},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

/// The maximum number of attempts per change. A conflict means that another client wrote first, so some
/// client always makes progress.
pub(super) const MAX_ATTEMPTS: usize = 64;
/// How far a new fencing token may be ahead of the clock, in milliseconds, before the grant is
/// delayed. Tokio's timers are too coarse to enforce a smaller lead.
const MAX_LEAD_MILLIS: u64 = 4;

impl Shared {
    /// Changes a lease: decides on its last known state and swaps; after a conflict, decides again.
    async fn change<A: Outcome>(
        &self,
        name: &LeaseName,
        verb: Verb,
        decide: impl Fn(&Lease, Liveness) -> Decision<A> + Send + Sync,
    ) -> A {
        self.try_to_change(name, verb, decide)
            .await
            .unwrap_or_else(|error| self.failure_outcome(error, verb, name))
    }

    /// Like [`change`](Self::change), but returns a failure as an error.
    pub(super) async fn try_to_change<A>(
        &self,
        name: &LeaseName,
        verb: Verb,
        decide: impl Fn(&Lease, Liveness) -> Decision<A> + Send + Sync,
    ) -> Result<A, DriverError> {
        let mut contention = Contention::new(self, name);
        let answer = self.swap_exclusive(name, verb, decide, &mut contention).await;
        contention.finish().await;
        answer
    }

    /// Runs the compare-and-swap loop of [`change`](Self::change), and keeps the cache up to date. Sharers
    /// have a loop of their own.
    async fn swap_exclusive<A>(
        &self,
        name: &LeaseName,
        verb: Verb,
        decide: impl Fn(&Lease, Liveness) -> Decision<A> + Send + Sync,
        contention: &mut Contention<'_>,
    ) -> Result<A, DriverError> {
        let key = Key::lease(name);
        let mut snapshot = self.cache.recall(name);
        // Whether `snapshot` was just read from the store. A remembered state may be outdated.
        let mut is_fresh = false;

        for _ in 0..MAX_ATTEMPTS {
            if verb == Verb::Acquire && snapshot.lease.places() > 0 {
                snapshot = Box::pin(self.fetch_for_lock(name)).await?;
                is_fresh = true;
            }
            let floor_read = self.recover_counter(name, verb, &mut snapshot).await?;
            let (swap, next, answer) = match decide(&snapshot.lease, snapshot.liveness) {
                Decision::Answer(answer) if is_fresh => return Ok(answer),
                Decision::Refuse(kind) if is_fresh => return Err(kind.into()),
                // No swap will validate the cached state, so read the lease, and decide again.
                Decision::Answer(_) | Decision::Refuse(_) => {
                    snapshot = self.fetch_lease(name, &key).await?;
                    is_fresh = true;
                    continue;
                }
                Decision::Extend(ttl, answer) => match &snapshot.version {
                    Some(version) => (Swap::extend(key.clone(), version.clone(), ttl), None, answer),
                    // This cannot happen: only a held lease is extended, and that has an entry.
                    None => return Err(StoreErrorKind::Other.into()),
                },
                Decision::Write(mut next, answer) => {
                    self.check_inherited_token(verb, &snapshot, &next).await?;
                    self.prepare_write(&snapshot, &mut next).await;
                    (snapshot.swap_to(&key, &next), Some(next), answer)
                }
            };

            let ttl = swap.ttl;
            let result = self.swap(swap).await;
            match result {
                Ok(Swapped::Done(version)) => {
                    let lease = next.map_or_else(|| snapshot.lease.clone(), |next| Arc::new(next.lease));
                    let granted_fence = lease.holder().and(lease.fence);
                    self.cache_write(name, lease, version, ttl);
                    self.check_created_token(&snapshot, granted_fence, floor_read).await?;
                    return Ok(answer);
                }
                Ok(Swapped::Unconfirmed(version, kind)) => {
                    self.cache.forget(name);
                    let fence = next.and_then(|next| next.lease.fence);
                    // Box this rare future, so that it does not enlarge the future of every change.
                    return Err(Box::pin(self.revoke_grant(&key, &snapshot, version, fence, kind)).await);
                }
                Ok(Swapped::Conflict(entry)) => {
                    snapshot = self.parse_lease(&key, entry.as_ref())?;
                    self.cache.remember(name, snapshot.clone());
                    is_fresh = true;
                    // The swap lost, yet the lease is vacant: another client may have acquired and released
                    // it within one round trip. A caller this slow could starve, because it queues for a
                    // lease only after seeing it held. Count the conflict, so that `contention` eventually
                    // asks the other clients to pause.
                    if verb == Verb::Acquire && !snapshot.liveness.is_live() {
                        Box::pin(contention.on_conflict(Duration::ZERO)).await;
                    }
                }
                Err(error) => {
                    self.cache.forget(name);
                    return Err(error);
                }
            }
        }
        // Other writers kept winning. Report the contention as `Locked`, which callers retry soon.
        Err(DriverError::refused(StoreErrorKind::Locked(Duration::ZERO)))
    }

    /// Caches the state that this process has just written. If it has a holder, that is this process.
    pub(super) fn cache_write(
        &self,
        name: &LeaseName,
        lease: Arc<Lease>,
        version: Version,
        ttl: Option<Duration>,
    ) {
        let is_held = lease.holder().is_some();
        let liveness = ttl.map_or(Liveness::Expired, Liveness::Live);
        let snapshot = Snapshot::new(lease, Some(version), liveness);
        self.cache.remember(name, if is_held { snapshot.held_locally() } else { snapshot });
    }

    /// Revokes a grant that too few replicas of the store have. The note and the successor's reservation that
    /// it consumed are restored, but its fencing token stays used. If the same attempt has been repeated
    /// since, the entry has a new version, and is left alone.
    ///
    /// Returns the error for the failed acquisition. Its outcome is unknown if the revocation failed too.
    async fn revoke_grant(
        &self,
        key: &Key,
        before: &Snapshot,
        version: Version,
        fence: Option<Fence>,
        kind: StoreErrorKind,
    ) -> DriverError {
        let mut lease = before.lease.settled(before.liveness);
        lease.fence = fence;
        lease.set_forget_after(forget::time(), || self.change_time().stamp);
        let ttl = matches!(lease.owner, Owner::Successor(_)).then(|| before.liveness.left());
        let revocation = |live| {
            let condition = Condition::Unchanged { version: version.clone(), live };
            Swap::put(key.clone(), condition, lease.to_text(), ttl)
        };

        let if_live = revocation(true);
        let mut result = self.swap(if_live).await;
        if matches!(&result, Ok(Swapped::Conflict(Some(entry))) if entry.version == version) {
            // The grant expired while the store waited for its replicas.
            let if_expired = revocation(false);
            result = self.swap(if_expired).await;
        }
        // A conflict means that another client changed the lease, so this grant is over too.
        let is_over = matches!(result, Ok(Swapped::Done(_) | Swapped::Conflict(_)));
        DriverError::refused(kind).with_unknown(!is_over)
    }

    /// Parses a lease's entry. This sends no request.
    pub(super) fn parse_lease(&self, key: &Key, entry: Option<&Entry>) -> Result<Snapshot, DriverError> {
        Snapshot::parse(entry).map_err(|problem| DriverError::corrupt(self.driver.name(key), problem))
    }

    /// Reads a lease from the store, and updates the cache.
    pub(super) async fn fetch_lease(&self, name: &LeaseName, key: &Key) -> Result<Snapshot, DriverError> {
        let snapshot = self.parse_lease(key, self.find(key).await?.as_ref())?;
        self.cache.remember(name, snapshot.clone());
        Ok(snapshot)
    }

    /// Returns the state of a lease, as operators and candidates see it.
    pub(super) fn to_record(&self, name: &LeaseName, snapshot: &Snapshot) -> LeaseRecord {
        snapshot.lease.shown(name, snapshot.liveness, self.driver.time())
    }

    /// Returns a floor for new fencing tokens: the server's time in milliseconds, minus one. Tokens follow
    /// that clock, so the floor also covers tokens that the server lost in a failover or a restore.
    ///
    /// Returns `None` if the store is local or reports no time. Its tokens then do not prove their age.
    pub(super) fn clock_floor(&self) -> Option<Fence> {
        let time = self.driver.time()?;
        if self.driver.capabilities().reach != Reach::Network {
            return None;
        }
        Fence::new(time.saturating_sub(1)).ok()
    }

    /// Returns the floor of a new term's token by the server's clock, or else by [this host's](super::host_clock).
    pub(super) fn token_floor(&self) -> Option<Fence> {
        self.clock_floor().or_else(|| self.host_clock?.floor())
    }

    /// Completes the next state before it is written. The request that begins a term decides whether the
    /// lease is forgotten afterwards.
    pub(super) async fn prepare_write(&self, snapshot: &Snapshot, next: &mut Next) {
        let is_new_term = next.lease.holder().is_some() && next.lease.fence > snapshot.lease.fence;
        let forget_after = if is_new_term { forget::time() } else { snapshot.lease.forget_after() };
        next.lease.set_forget_after(forget_after, || self.change_time().stamp);
        if is_new_term {
            self.pace_tokens(next).await;
        }
    }

    /// Sleeps for 1 ms if the token of a new term is more than [`MAX_LEAD_MILLIS`] ahead of the
    /// clock. [`token_floor`](Self::token_floor) prevents duplicate tokens only if a busy lease does not
    /// issue them faster than the clock advances.
    ///
    /// The write is conditional on the previous term still being the last, so the pause separates the two
    /// terms, whichever processes hold them. The pause is fixed and does not wait for the clock to catch up,
    /// because the clock may have been set back by hours.
    async fn pace_tokens(&self, next: &Next) {
        // The floor is one millisecond behind the clock.
        if let Some(floor) = self.token_floor()
            && let Some(fence) = next.lease.fence
            && fence.get() > floor.get() + 1 + MAX_LEAD_MILLIS
        {
            // Box the timer, so that it does not enlarge the future of every operation.
            Box::pin(tokio::time::sleep(Duration::from_millis(1))).await;
        }
    }

    fn check_ttl(&self, ttl: Duration) -> Result<(), DriverError> {
        let Capabilities { min_ttl, max_ttl, .. } = *self.driver.capabilities();
        Ok(bounds::ttl_within(ttl, min_ttl..=max_ttl)?)
    }

    /// Validates a request, raises its floor to the highest known token, and drops the crash witness if the
    /// store does not support one. Also reports the ttl to the driver, whose timeouts adapt to it.
    pub(super) fn prepare_request(&self, request: &AcquireRequest) -> Result<AcquireRequest, DriverError> {
        self.check_ttl(request.ttl)?;
        if let Some(limits) = self.driver.limits() {
            limits.follow(request.ttl);
        }

        let crash_witness = request.crash_witness && self.driver.capabilities().crash_witness;
        // The cache keeps tokens growing after the store was emptied: the clock alone cannot
        // distinguish two terms within one millisecond.
        let cached_fence = self.cache.fence(&request.name);
        Ok(AcquireRequest {
            crash_witness,
            floor: request.floor.max(self.token_floor()).max(cached_fence),
            ..request.clone()
        })
    }

    /// Tries to acquire a lease exclusively. A grant includes the inherited note.
    async fn acquire(&self, request: &AcquireRequest) -> Result<Acquire, DriverError> {
        if request.attempt.is_shared() {
            // A caller-supplied id happens to look like a sharer's. This refusal asks for a fresh attempt.
            return Err(StoreErrorKind::SpentAttempt.into());
        }
        match semaphore::limit() {
            None => self.acquire_lease(request).await,
            Some(limit) => Box::pin(self.acquire_place(request, limit)).await,
        }
    }

    /// Acquires the lease of `request` alone, also if that is a place of a semaphore.
    pub(super) async fn acquire_lease(&self, request: &AcquireRequest) -> Result<Acquire, DriverError> {
        let request = self.prepare_request(request)?;
        let decide = |lease: &Lease, liveness| lease.acquire(liveness, self.driver.time(), &request);
        let answer = self.try_to_change(&request.name, Verb::Acquire, decide).await?;
        self.with_note(answer).await
    }

    async fn acquire_new(&self, request: &AcquireRequest) -> Result<Option<Acquire>, DriverError> {
        // Only `acquire` checks the name of a semaphore.
        if semaphore::limit().is_some() {
            return Ok(None);
        }
        let request = self.prepare_request(request)?;
        let decide = |lease: &Lease, liveness| lease.acquire_new(liveness, self.driver.time(), &request);
        match self.try_to_change(&request.name, Verb::Acquire, decide).await? {
            Some(answer) => self.with_note(answer).await.map(Some),
            None => Ok(None),
        }
    }

    /// Releases and acquires in one swap on the cached state.
    ///
    /// Returns `None` if nothing was written: the request is invalid, the cached state does not allow the
    /// combined change, or the swap met a conflict or was refused. The caller then uses two separate
    /// operations.
    async fn release_and_acquire(
        &self,
        claim: &Claim,
        options: &ReleaseOptions,
        request: &AcquireRequest,
    ) -> Option<(Release, Acquire)> {
        let name = &claim.name;
        let key = Key::lease(&claim.name);
        let request = self.prepare_request(request).ok()?;
        let snapshot = self.cache.recall(name);
        let (released_lease, mut next, granted) = snapshot.lease.release_and_acquire(
            snapshot.liveness,
            self.driver.time(),
            (claim, options),
            &request,
        )?;

        self.prepare_write(&snapshot, &mut next).await;
        let acquired = match self.swap(snapshot.swap_to(&key, &next)).await {
            Ok(Swapped::Done(version)) => {
                let snapshot =
                    Snapshot::new(Arc::new(next.lease), Some(version), Liveness::Live(request.ttl));
                self.cache.remember(name, snapshot.held_locally());
                match options.note.clone() {
                    Some(note) => Ok(Acquire::Granted(Granted { inherited: Some(note), ..granted })),
                    None => self.with_note(Acquire::Granted(granted)).await,
                }
            }
            // Only the grant must be replicated, so the release stays.
            Ok(Swapped::Unconfirmed(version, kind)) => {
                self.cache.forget(name);
                let before_grant = Snapshot::new(Arc::new(released_lease), None, Liveness::Expired);
                Err(self.revoke_grant(&key, &before_grant, version, next.lease.fence, kind).await)
            }
            Ok(Swapped::Conflict(entry)) => {
                self.cache.remember(name, self.parse_lease(&key, entry.as_ref()).ok()?);
                return None;
            }
            Err(error) if error.is_unknown() => {
                self.cache.forget(name);
                let release = self.failure_outcome(error.clone(), Verb::Release, name);
                return Some((release, self.failure_outcome(error, Verb::Acquire, name)));
            }
            Err(_) => return None,
        };
        Some((
            Release::Released,
            acquired.unwrap_or_else(|error| self.failure_outcome(error, Verb::Acquire, name)),
        ))
    }

    /// Adds the inherited note to a grant.
    async fn with_note(&self, mut answer: Acquire) -> Result<Acquire, DriverError> {
        if let Acquire::Granted(granted) = &mut answer {
            // The lease is already granted, so a failure here is reported as unknown. The caller then repeats
            // the same attempt.
            granted.inherited =
                self.inherited_note(&granted.claim).await.map_err(|error| error.with_unknown(true))?;
        }
        Ok(answer)
    }

    /// Returns the note that the holder received. It stays in the store until the term ends.
    async fn inherited_note(&self, claim: &Claim) -> Result<Option<Note>, DriverError> {
        let key = Key::lease(&claim.name);
        let mut snapshot = self.cache.recall(&claim.name);
        if snapshot.lease.fence != Some(claim.fence) {
            // A concurrent operation has replaced the cached state since the grant.
            snapshot = self.fetch_lease(&claim.name, &key).await?;
        }

        let Some(author_fence) = snapshot.lease.holder().and_then(|holder| holder.inherited) else {
            return Ok(None);
        };
        let corrupt = |problem: String| DriverError::corrupt(self.driver.name(&key), problem);
        let bytes = self.driver.attachment(&key).await?;
        let bytes = bytes.ok_or_else(|| corrupt(format!("the note of fence {author_fence} is missing")))?;
        Note::new(author_fence, bytes).map(Some).map_err(|error| corrupt(error.to_string()))
    }

    /// Renews claims. Exclusive claims go in one batch. The sharers of each lease need a write of their own,
    /// which is sent concurrently.
    async fn renew(&self, renewals: &[Renewal]) -> Vec<Renew> {
        // A sharer with an invalid ttl goes to `renew_exclusive`, which refuses it.
        let is_shared =
            |renewal: &Renewal| renewal.claim.attempt.is_shared() && self.check_ttl(renewal.ttl).is_ok();
        let mut exclusive = Vec::with_capacity(renewals.len());
        let mut shared: BTreeMap<&LeaseName, Vec<&Renewal>> = BTreeMap::new();
        for renewal in renewals {
            if is_shared(renewal) {
                shared.entry(&renewal.claim.name).or_default().push(renewal);
            } else {
                exclusive.push(renewal);
            }
        }

        let shared_writes = join_all(shared.iter().map(|(name, renewals)| self.renew_shared(name, renewals)));
        let (exclusive_answers, shared_answers) = join(self.renew_exclusive(&exclusive), shared_writes).await;

        // Merge the answers back into the order of `renewals`.
        let mut exclusive_answers = exclusive_answers.into_iter();
        let mut shared_answers: BTreeMap<_, _> =
            shared.into_keys().cloned().zip(shared_answers.into_iter().map(Vec::into_iter)).collect();
        let answer = |renewal: &Renewal| {
            if is_shared(renewal) {
                shared_answers.get_mut(&renewal.claim.name)?.next()
            } else {
                exclusive_answers.next()
            }
        };
        renewals.iter().map_while(answer).collect()
    }

    /// Extends all leases that are still as last seen, which is the usual case, in one batch. The others are
    /// changed one by one.
    async fn renew_exclusive(&self, renewals: &[&Renewal]) -> Vec<Renew> {
        let mut answers: Vec<Option<Renew>> = vec![None; renewals.len()];
        let mut swaps = Vec::with_capacity(renewals.len());
        let mut batched_leases = Vec::with_capacity(renewals.len());
        let mut batched_names = HashSet::with_capacity(renewals.len());
        for (index, Renewal { claim, ttl }) in renewals.iter().enumerate() {
            if let Err(error) = self.check_ttl(*ttl) {
                answers[index] = Some(self.failure_outcome(error, Verb::Renew, &claim.name));
                continue;
            }
            let Some((lease, version)) = self.cache.held_by(claim) else { continue };
            // A batch must not have a key twice, so a second renewal of one lease is left for later.
            let is_first_of_lease = batched_names.insert(&claim.name);
            if is_first_of_lease {
                swaps.push(Swap::extend(Key::lease(&claim.name), version, *ttl));
                batched_leases.push((index, lease));
            }
        }

        let results = if swaps.is_empty() { Vec::new() } else { self.driver.compare_and_swap(&swaps).await };
        for ((index, lease), swapped) in batched_leases.into_iter().zip(results) {
            let Renewal { claim, ttl } = &renewals[index];
            match swapped {
                Ok(Swapped::Done(version) | Swapped::Unconfirmed(version, _)) => {
                    let snapshot = Snapshot::new(lease, Some(version), Liveness::Live(*ttl)).held_locally();
                    self.cache.remember(&claim.name, snapshot);
                    answers[index] = Some(Renew::Renewed { remaining: *ttl });
                }
                // The renewal is decided again below.
                Ok(Swapped::Conflict(_)) => self.cache.forget(&claim.name),
                Err(error) => answers[index] = Some(self.failure_outcome(error, Verb::Renew, &claim.name)),
            }
        }

        // Renew the rest one by one. Usually there are none, and each of these futures takes a kilobyte, so
        // they are created only for the renewals without an answer.
        let unanswered: Vec<usize> = (0..answers.len()).filter(|index| answers[*index].is_none()).collect();
        let changes = unanswered.iter().map(|index| {
            let Renewal { claim, ttl } = &renewals[*index];
            self.change(&claim.name, Verb::Renew, |lease, liveness| lease.renew(liveness, claim, *ttl))
        });
        for (index, answer) in unanswered.iter().zip(join_all(changes).await) {
            answers[*index] = Some(answer);
        }
        answers.into_iter().flatten().collect()
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Result<LeaseRecord, StoreError>>, DriverError> {
        Ok(self.parse_records(self.list_all(Collection::Lease, prefix).await?))
    }

    async fn inspect_all(&self, names: &[LeaseName]) -> Vec<Result<LeaseRecord, StoreError>> {
        let keys: Vec<_> = names.iter().map(Key::lease).collect();
        let entries = names.iter().zip(&keys).zip(self.driver.get(&keys).await);
        entries.map(|((name, key), entry)| self.parse_record(name, key, entry, Verb::Inspect)).collect()
    }

    /// Converts a listing into records, ordered by name.
    fn parse_records(&self, mut entries: Listed) -> Vec<Result<LeaseRecord, StoreError>> {
        entries.sort_by(|(a, _), (b, _)| a.group.cmp(&b.group));
        let records = entries.into_iter().filter_map(|(key, entry)| {
            // An entry whose key is not a valid lease name is not a lease.
            let name = LeaseName::from_stored(key.group.clone()).ok()?;
            let record = self.parse_record(&name, &key, entry.map(Some), Verb::List);
            // Neither is one that only records a semaphore, and so shows no counter.
            (!record.as_ref().is_ok_and(|record| record.counter.is_none())).then_some(record)
        });
        records.collect()
    }

    /// Converts the result of a read into a record, without caching it.
    fn parse_record(
        &self,
        name: &LeaseName,
        key: &Key,
        lookup: Found,
        verb: Verb,
    ) -> Result<LeaseRecord, StoreError> {
        let result = lookup.and_then(|entry| {
            let Some(entry) = entry else { return Ok(Lease::default().shown(name, Liveness::Expired, None)) };
            let lease = Lease::read_only(&entry.value)
                .map_err(|problem| DriverError::corrupt(self.driver.name(key), problem))?;
            Ok(lease.shown(name, entry.liveness, self.driver.time()))
        });
        result.map_err(|error| self.error(error, verb, Some(name)))
    }

    /// Returns the driver's findings, plus findings for unreadable leases. The driver cannot detect those,
    /// because it does not parse values.
    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        let mut findings = self.driver.diagnose().await?;
        let records = match self.list_all(Collection::Lease, "").await {
            Ok(entries) => {
                findings.extend(many_names(&entries));
                self.parse_records(entries)
            }
            Err(error) if *error.kind() == StoreErrorKind::Denied => {
                vec![Err(error.into_store_error(Verb::Diagnose, self.driver.address(), None))]
            }
            // If listing fails otherwise, the driver's findings explain why.
            Err(_) => Vec::new(),
        };

        findings.extend(findings_for(records.into_iter().filter_map(Result::err)));
        findings.sort_by_key(|finding| Reverse(finding.severity));
        Ok(findings)
    }
}

/// Returns a finding if many leases are vacant, and stay for ever.
fn many_names(leases: &Listed) -> Option<Finding> {
    let stays = |entry: &&Entry| !entry.liveness.is_live() && !Lease::mentions_forgetting(&entry.value);
    let count = leases.iter().filter_map(|(_, entry)| entry.as_ref().ok()).filter(stays).count();
    if count < MANY_NAMES {
        return None;
    }
    let text = format!(
        "The store keeps {count} vacant leases, and never forgets them. If a program locks a new name for each \
         order or request, the store will fill up. Set `forget_after` on such leases, and remove the old ones \
         with `leasehold prune`."
    );
    Some(Finding { severity: Severity::Warning, code: "many-names", text })
}

/// Summarizes the errors of a listing, in one finding for each kind of problem.
fn findings_for(errors: impl Iterator<Item = StoreError>) -> Vec<Finding> {
    let mut newer = Vec::new();
    let mut damaged = Vec::new();
    let mut unread = Vec::new();
    for error in errors {
        match error.kind() {
            // The driver has its own finding for data of an earlier layout.
            StoreErrorKind::NotLaidOut(_) => {}
            StoreErrorKind::NewerFormat { .. } => newer.push(error),
            // Report only corrupt leases as damaged. An operator who removed an intact lease because of this
            // finding would let in a second holder.
            StoreErrorKind::Corrupt { .. } => damaged.push(error),
            _ => unread.push(error),
        }
    }

    let mut findings = Vec::new();
    if let [first, ..] = &unread[..] {
        let text = format!("Not all leases were checked for damage: {first}.");
        findings.push(Finding { severity: Severity::Info, code: "unread-leases", text });
    }
    if let [first, ..] = &newer[..] {
        let text = format!("Leases of a later version: {}. The first: {first}.", newer.len());
        findings.push(Finding { severity: Severity::Warning, code: "newer-leases", text });
    }
    if let [first, ..] = &damaged[..] {
        let text = format!(
            "Leases that cannot be read: {}. No replica can acquire them; other leases are not affected. \
             Repair or remove them. The first: {first}.",
            damaged.len()
        );
        findings.push(Finding { severity: Severity::Warning, code: "damaged-leases", text });
    }
    findings
}

impl LeaseStore for ErasedStore {
    fn address(&self) -> &str {
        self.shared.driver.address()
    }

    fn time_limit(&self) -> Duration {
        self.shared.driver.limits().map_or(Duration::ZERO, Limits::operation)
    }

    fn is_overdue<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, bool> {
        Box::pin(self.shared.is_overdue(name))
    }

    fn capabilities(&self) -> &Capabilities {
        self.shared.driver.capabilities()
    }

    fn acquire<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Acquire> {
        Box::pin(async move {
            let first_sweep = self.sweeper.on_request(request.ttl);
            let answer = self.shared.acquire(request).await;
            OptionFuture::from(first_sweep).await;
            answer.unwrap_or_else(|error| self.shared.failure_outcome(error, Verb::Acquire, &request.name))
        })
    }

    fn acquire_new<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Option<Acquire>> {
        Box::pin(async move {
            let first_sweep = self.sweeper.on_request(request.ttl);
            let answer = self.shared.acquire_new(request).await;
            OptionFuture::from(first_sweep).await;
            answer.unwrap_or_else(|error| {
                Some(self.shared.failure_outcome(error, Verb::Acquire, &request.name))
            })
        })
    }

    fn share<'a>(&'a self, request: &'a AcquireRequest, mode: ShareMode) -> BoxFuture<'a, Acquire> {
        Box::pin(async move {
            let first_sweep = self.sweeper.on_request(request.ttl);
            let answer = self.shared.share(request, mode).await;
            OptionFuture::from(first_sweep).await;
            answer.unwrap_or_else(|error| self.shared.failure_outcome(error, Verb::Acquire, &request.name))
        })
    }

    fn sharers<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Option<Sharers>, StoreError>> {
        Box::pin(async move { Ok(self.inspect_shared(name).await?.sharers) })
    }

    fn inspect_shared<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<SharedRecord, StoreError>> {
        Box::pin(async move {
            let snapshot = self.shared.fetch_lease(name, &Key::lease(name)).await;
            let snapshot = snapshot.map_err(|error| self.shared.error(error, Verb::Inspect, Some(name)))?;
            let sharers = snapshot.lease.sharers(snapshot.liveness, self.shared.change_time());
            Ok(SharedRecord { record: self.shared.to_record(name, &snapshot), sharers })
        })
    }

    fn renew<'a>(&'a self, renewals: &'a [Renewal]) -> BoxFuture<'a, Vec<Renew>> {
        Box::pin(self.shared.renew(renewals))
    }

    fn release<'a>(&'a self, claim: &'a Claim, options: &'a ReleaseOptions) -> BoxFuture<'a, Release> {
        if claim.attempt.is_shared() {
            return Box::pin(self.shared.leave_shared(claim, options, None));
        }
        let decide = |lease: &Lease, liveness| lease.release(liveness, claim, options);
        Box::pin(self.shared.change(&claim.name, Verb::Release, decide))
    }

    fn release_above<'a>(
        &'a self,
        claim: &'a Claim,
        options: &'a ReleaseOptions,
        floor: Fence,
    ) -> BoxFuture<'a, Release> {
        if claim.attempt.is_shared() {
            return Box::pin(self.shared.leave_shared(claim, options, Some(floor)));
        }
        let decide = move |lease: &Lease, liveness| {
            let mut decision = lease.release(liveness, claim, options);
            // Raise the counter in the same write, so that the next token exceeds `floor`.
            if let Decision::Write(next, _) = &mut decision {
                next.lease.fence = next.lease.fence.max(Some(floor));
            }
            decision
        };
        Box::pin(self.shared.change(&claim.name, Verb::Release, decide))
    }

    fn release_and_acquire<'a>(
        &'a self,
        claim: &'a Claim,
        options: &'a ReleaseOptions,
        request: &'a AcquireRequest,
    ) -> BoxFuture<'a, Option<(Release, Acquire)>> {
        Box::pin(self.shared.release_and_acquire(claim, options, request))
    }

    fn force_release<'a>(
        &'a self,
        name: &'a LeaseName,
        by: &'a ReplicaId,
        reason: &'a str,
    ) -> BoxFuture<'a, Force> {
        Box::pin(async move {
            if let Err(kind) = bounds::reason(reason) {
                return Force::Refused(self.shared.error(kind.into(), Verb::ForceRelease, Some(name)));
            }
            let decide = |lease: &Lease, liveness| lease.force_release(liveness, by, reason);
            self.shared.change(name, Verb::ForceRelease, decide).await
        })
    }

    fn raise_counter<'a>(
        &'a self,
        name: &'a LeaseName,
        floor: Fence,
        force: Option<(&'a ReplicaId, &'a str)>,
    ) -> BoxFuture<'a, Result<Raised, StoreError>> {
        Box::pin(async move {
            let decide = |lease: &Lease, liveness| lease.raise_counter(liveness, floor, force);
            // As in an acquisition, a lost counter is first recovered from the marks.
            let answer = self.shared.try_to_change(name, Verb::Acquire, decide).await;
            answer.map_err(|error| self.shared.error(error, Verb::Acquire, Some(name)))
        })
    }

    fn inspect<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<LeaseRecord, StoreError>> {
        Box::pin(async move {
            let snapshot = self.shared.fetch_lease(name, &Key::lease(name)).await;
            snapshot
                .map(|snapshot| self.shared.to_record(name, &snapshot))
                .map_err(|error| self.shared.error(error, Verb::Inspect, Some(name)))
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Result<LeaseRecord, StoreError>>, StoreError>> {
        Box::pin(async move {
            self.shared.list(prefix).await.map_err(|error| self.shared.error(error, Verb::List, None))
        })
    }

    fn inspect_all<'a>(
        &'a self,
        names: &'a [LeaseName],
    ) -> BoxFuture<'a, Vec<Result<LeaseRecord, StoreError>>> {
        Box::pin(self.shared.inspect_all(names))
    }

    fn list_pages<'a>(&'a self, prefix: &'a str) -> Paged<'a, Vec<Result<LeaseRecord, StoreError>>> {
        let pages = self
            .shared
            .driver
            .pages(Collection::Lease, prefix)
            .map_ok(|page| self.shared.parse_records(page));
        Box::pin(pages.map_err(|error| self.shared.error(error, Verb::List, None)))
    }

    fn prune(&self, unused_for: Duration) -> BoxFuture<'_, Result<Vec<LeaseName>, StoreError>> {
        Box::pin(async move {
            let options = PruneOptions { unused_for: Some(unused_for), ..PruneOptions::default() };
            let mut names = Vec::new();
            let mut steps = self.prune_pages(&options);
            while let Some(step) = steps.try_next().await.transpose() {
                match step {
                    Ok(pruned) => names.extend(pruned.leases),
                    Err(error) if names.is_empty() => return Err(error),
                    // Some leases are removed already, so the error must not claim that nothing changed.
                    Err(error) => return Err(error.with_unknown(true)),
                }
            }
            names.sort();
            Ok(names)
        })
    }

    fn prune_pages<'a>(&'a self, options: &'a PruneOptions) -> Paged<'a, Pruned> {
        let pages = prune::pages(&self.shared, options);
        Box::pin(pages.map_err(|error| self.shared.error(error, Verb::Prune, None)))
    }

    fn sweep_early(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let result = sweep::sweep(&self.shared, Duration::ZERO, Duration::ZERO, true).await;
            result.map(drop).map_err(|error| self.shared.error(error, Verb::Prune, None))
        })
    }

    fn watch(&self, scope: Scope) -> BoxFuture<'_, Result<Watch, StoreError>> {
        Box::pin(async move {
            let watch = self.subscribers.watch(scope).await;
            watch.map_err(|error| self.shared.error(error, Verb::Watch, None))
        })
    }

    fn diagnose(&self) -> BoxFuture<'_, Result<Vec<Finding>, StoreError>> {
        Box::pin(async move {
            let findings = self.shared.diagnose().await;
            findings.map_err(|error| self.shared.error(error, Verb::Diagnose, None))
        })
    }
}
