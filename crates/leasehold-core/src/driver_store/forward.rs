//! Implements the store traits for [`DriverStore`], by forwarding each method to the non-generic
//! `ErasedStore`.
//!
//! Every provided trait method that `ErasedStore` overrides must be forwarded too. Otherwise `DriverStore`
//! would silently use the trait's default implementation.

use super::DriverStore;
use crate::{
    Acquire, AcquireRequest, Admit, BoxFuture, Candidacy, Capabilities, Claim, Fence, FenceChecks, Finding,
    Force, GateGuard, Inbox, LeaseName, LeaseRecord, LeaseStore, Message, Messages, NameSet, Release,
    ReleaseOptions, Renew, Renewal, ReplicaId, ResourceName, Roster, Scope, StoreError, Watch,
    driver::Driver,
    lease::Raised,
    listing::{Paged, PruneOptions, Pruned, Rosters},
    roster::{RosterHead, WakeUps},
    schedule::{Ledger, Ledgers, NamedLedgers, StoredLedger, WriteLedger},
    store::{ShareMode, SharedRecord, Sharers},
};
use std::time::Duration;

impl<D: Driver> LeaseStore for DriverStore<D> {
    fn address(&self) -> &str {
        self.erased.address()
    }

    fn time_limit(&self) -> Duration {
        self.erased.time_limit()
    }

    fn is_overdue<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, bool> {
        self.erased.is_overdue(name)
    }

    fn capabilities(&self) -> &Capabilities {
        self.erased.capabilities()
    }

    fn acquire<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Acquire> {
        self.erased.acquire(request)
    }

    fn acquire_new<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Option<Acquire>> {
        self.erased.acquire_new(request)
    }

    fn share<'a>(&'a self, request: &'a AcquireRequest, mode: ShareMode) -> BoxFuture<'a, Acquire> {
        self.erased.share(request, mode)
    }

    fn sharers<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Option<Sharers>, StoreError>> {
        self.erased.sharers(name)
    }

    fn inspect_shared<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<SharedRecord, StoreError>> {
        self.erased.inspect_shared(name)
    }

    fn renew<'a>(&'a self, renewals: &'a [Renewal]) -> BoxFuture<'a, Vec<Renew>> {
        self.erased.renew(renewals)
    }

    fn release<'a>(&'a self, claim: &'a Claim, options: &'a ReleaseOptions) -> BoxFuture<'a, Release> {
        self.erased.release(claim, options)
    }

    fn release_above<'a>(
        &'a self,
        claim: &'a Claim,
        options: &'a ReleaseOptions,
        floor: Fence,
    ) -> BoxFuture<'a, Release> {
        self.erased.release_above(claim, options, floor)
    }

    fn release_and_acquire<'a>(
        &'a self,
        claim: &'a Claim,
        options: &'a ReleaseOptions,
        request: &'a AcquireRequest,
    ) -> BoxFuture<'a, Option<(Release, Acquire)>> {
        self.erased.release_and_acquire(claim, options, request)
    }

    fn force_release<'a>(
        &'a self,
        name: &'a LeaseName,
        by: &'a ReplicaId,
        reason: &'a str,
    ) -> BoxFuture<'a, Force> {
        self.erased.force_release(name, by, reason)
    }

    fn raise_counter<'a>(
        &'a self,
        name: &'a LeaseName,
        floor: Fence,
        force: Option<(&'a ReplicaId, &'a str)>,
    ) -> BoxFuture<'a, Result<Raised, StoreError>> {
        self.erased.raise_counter(name, floor, force)
    }

    fn inspect<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<LeaseRecord, StoreError>> {
        self.erased.inspect(name)
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Result<LeaseRecord, StoreError>>, StoreError>> {
        self.erased.list(prefix)
    }

    fn inspect_all<'a>(
        &'a self,
        names: &'a [LeaseName],
    ) -> BoxFuture<'a, Vec<Result<LeaseRecord, StoreError>>> {
        self.erased.inspect_all(names)
    }

    fn list_pages<'a>(&'a self, prefix: &'a str) -> Paged<'a, Vec<Result<LeaseRecord, StoreError>>> {
        self.erased.list_pages(prefix)
    }

    fn prune(&self, unused_for: Duration) -> BoxFuture<'_, Result<Vec<LeaseName>, StoreError>> {
        self.erased.prune(unused_for)
    }

    fn prune_pages<'a>(&'a self, options: &'a PruneOptions) -> Paged<'a, Pruned> {
        self.erased.prune_pages(options)
    }

    fn sweep_early(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.erased.sweep_early()
    }

    fn watch(&self, scope: Scope) -> BoxFuture<'_, Result<Watch, StoreError>> {
        self.erased.watch(scope)
    }

    fn diagnose(&self) -> BoxFuture<'_, Result<Vec<Finding>, StoreError>> {
        self.erased.diagnose()
    }
}

impl<D: Driver> Roster for DriverStore<D> {
    fn announce<'a>(
        &'a self,
        candidacy: &'a Candidacy,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.announce(candidacy, ttl)
    }

    fn announce_all<'a>(
        &'a self,
        candidacies: &'a [(Candidacy, Duration)],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.announce_all(candidacies)
    }

    fn withdraw<'a>(&'a self, candidacy: &'a Candidacy) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.withdraw(candidacy)
    }

    fn withdraw_all<'a>(&'a self, candidacies: &'a [Candidacy]) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.withdraw_all(candidacies)
    }

    fn candidates<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Vec<Candidacy>, StoreError>> {
        self.erased.candidates(name)
    }

    fn rosters<'a>(&'a self, names: &'a [LeaseName]) -> BoxFuture<'a, Result<Rosters, StoreError>> {
        self.erased.rosters(names)
    }

    fn can_wake(&self) -> bool {
        self.erased.can_wake()
    }

    fn head<'a>(
        &'a self,
        name: &'a LeaseName,
        nodes: usize,
    ) -> BoxFuture<'a, Result<RosterHead, StoreError>> {
        self.erased.head(name, nodes)
    }

    fn withdraw_and_wake<'a>(
        &'a self,
        leavers: &'a [(Candidacy, usize)],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.withdraw_and_wake(leavers)
    }

    fn wake_ups(&self) -> BoxFuture<'_, Result<Option<WakeUps>, StoreError>> {
        self.erased.wake_ups()
    }

    fn on_sleep(&self) {
        self.erased.on_sleep();
    }
}

impl<D: Driver> Messages for DriverStore<D> {
    fn send<'a>(&'a self, to: &'a ReplicaId, message: &'a Message) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.send(to, message)
    }

    fn inbox<'a>(&'a self, me: &'a ReplicaId) -> BoxFuture<'a, Result<Inbox, StoreError>> {
        self.erased.inbox(me)
    }

    fn inbox_about<'a>(
        &'a self,
        me: &'a ReplicaId,
        leases: NameSet,
    ) -> BoxFuture<'a, Result<Inbox, StoreError>> {
        self.erased.inbox_about(me, leases)
    }
}

impl<D: Driver> FenceChecks for DriverStore<D> {
    fn admit<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Admit> {
        self.erased.admit(resource, lease, fence)
    }

    fn hold_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        self.erased.hold_gate(resource, lease, fence)
    }

    fn try_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<Option<GateGuard>, Admit>> {
        self.erased.try_gate(resource, lease, fence)
    }

    fn try_share_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<Option<GateGuard>, Admit>> {
        self.erased.try_share_gate(resource, lease, fence)
    }

    fn share_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        self.erased.share_gate(resource, lease, fence)
    }
}

impl<D: Driver> Ledgers for DriverStore<D> {
    fn time_since_loss(&self) -> Option<Duration> {
        self.erased.time_since_loss()
    }

    fn ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<StoredLedger>, StoreError>> {
        self.erased.ledger(schedule)
    }

    fn write_ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
        before: Option<&'a StoredLedger>,
        next: &'a Ledger,
    ) -> BoxFuture<'a, WriteLedger> {
        self.erased.write_ledger(schedule, before, next)
    }

    fn remove_ledger<'a>(&'a self, schedule: &'a LeaseName) -> BoxFuture<'a, Result<(), StoreError>> {
        self.erased.remove_ledger(schedule)
    }

    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>> {
        self.erased.ledgers(prefix)
    }
}
