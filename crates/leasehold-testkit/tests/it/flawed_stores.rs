//! Each flaw that real stores have had fails the cases of the suite that are about it.

use leasehold_core::{
    Acquire, AcquireRequest, Admit, AttemptId, BootClock, BoxFuture, Candidacy, Capabilities, Claim, Clock,
    Fence, FenceChecks, Finding, Force, GateGuard, Inbox, LeaseName, LeaseRecord, LeaseState, LeaseStore,
    ManualClock, MemoryStore, Message, Messages, Release, ReleaseOptions, Renew, Renewal, ReplicaId,
    ResourceName, Roster, Scope, StoreError, StoreErrorKind, Watch, WatchEvent,
    internal::timing::MIN_TTL,
    schedule::{Ledger, Ledgers, NamedLedgers, StoredLedger, WriteLedger},
};
use leasehold_testkit::conformance::{CASES, Passing, RealTime, Subject, run, run_all};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    None,
    ReleasesByName,
    RenewsByName,
    ForgetsAttempts,
    ForgetsSpentAttempts,
    IgnoresFloors,
    IgnoresSuccessors,
    LosesNotes,
    HidesPredecessors,
    ClampsTtls,
    FoldsCase,
    MatchesWildcards,
    TellsNoVacancy,
    OverstatesWhatIsLeft,
    TakesRenewalsForGranted,
    OpensEveryGate,
    RanksNobody,
    LosesMessages,
    ForcesForNoReason,
    OverwritesLedgers,
}

#[derive(Debug, Clone)]
struct Flawed {
    store: MemoryStore,
    flaw: Flaw,
}

impl Flawed {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == flaw
    }

    fn named(&self, name: &LeaseName) -> LeaseName {
        if self.has(Flaw::FoldsCase) {
            LeaseName::new(name.as_str().to_lowercase()).expect("as valid as before")
        } else {
            name.clone()
        }
    }

    async fn present(&self, name: &LeaseName) -> Option<Claim> {
        self.store.inspect(name).await.ok()?.claim().cloned()
    }
}

impl LeaseStore for Flawed {
    fn address(&self) -> &str {
        self.store.address()
    }

    fn capabilities(&self) -> &Capabilities {
        self.store.capabilities()
    }

    fn acquire<'a>(&'a self, request: &'a AcquireRequest) -> BoxFuture<'a, Acquire> {
        Box::pin(async move {
            let mut request = AcquireRequest { name: self.named(&request.name), ..request.clone() };
            if self.has(Flaw::ForgetsAttempts) {
                request.attempt = AttemptId::random();
            }
            if self.has(Flaw::IgnoresFloors) {
                request.floor = None;
            }
            if self.has(Flaw::ClampsTtls) {
                request.ttl = request.ttl.clamp(self.capabilities().min_ttl, self.capabilities().max_ttl);
            }
            let mut answer = self.store.acquire(&request).await;
            if self.has(Flaw::ForgetsSpentAttempts)
                && matches!(&answer, Acquire::Refused(error) if *error.kind() == StoreErrorKind::SpentAttempt)
            {
                request.attempt = AttemptId::random();
                answer = self.store.acquire(&request).await;
            }
            if let Acquire::Granted(granted) = &mut answer {
                if self.has(Flaw::LosesNotes) {
                    granted.inherited = None;
                }
                if self.has(Flaw::HidesPredecessors) {
                    granted.predecessor = leasehold_core::Predecessor::None;
                }
                if self.has(Flaw::OverstatesWhatIsLeft) {
                    granted.remaining += Duration::from_millis(5);
                }
            }
            answer
        })
    }

    fn renew<'a>(&'a self, renewals: &'a [Renewal]) -> BoxFuture<'a, Vec<Renew>> {
        Box::pin(async move {
            if self.has(Flaw::TakesRenewalsForGranted) {
                return renewals.iter().map(|r| Renew::Renewed { remaining: r.ttl }).collect();
            }
            let mut asked = renewals.to_vec();
            for renewal in &mut asked {
                renewal.claim.name = self.named(&renewal.claim.name);
                if self.has(Flaw::RenewsByName)
                    && let Some(present) = self.present(&renewal.claim.name).await
                {
                    renewal.claim = present;
                }
                if self.has(Flaw::ClampsTtls) {
                    renewal.ttl = renewal.ttl.clamp(MIN_TTL, self.capabilities().max_ttl);
                }
            }
            self.store.renew(&asked).await
        })
    }

    fn release<'a>(&'a self, claim: &'a Claim, options: &'a ReleaseOptions) -> BoxFuture<'a, Release> {
        Box::pin(async move {
            let mut claim = Claim { name: self.named(&claim.name), ..claim.clone() };
            if self.has(Flaw::ReleasesByName)
                && let Some(present) = self.present(&claim.name).await
            {
                claim = present;
            }
            let mut options = options.clone();
            if self.has(Flaw::IgnoresSuccessors) {
                options.successor = None;
            }
            self.store.release(&claim, &options).await
        })
    }

    fn force_release<'a>(
        &'a self,
        name: &'a LeaseName,
        by: &'a ReplicaId,
        reason: &'a str,
    ) -> BoxFuture<'a, Force> {
        let reason = if self.has(Flaw::ForcesForNoReason) { "" } else { reason };
        self.store.force_release(name, by, reason)
    }

    fn inspect<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<LeaseRecord, StoreError>> {
        Box::pin(async move { self.store.inspect(&self.named(name)).await })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Result<LeaseRecord, StoreError>>, StoreError>> {
        let prefix = if self.has(Flaw::MatchesWildcards) { prefix.trim_end_matches('%') } else { prefix };
        self.store.list(prefix)
    }

    fn prune(&self, unused_for: Duration) -> BoxFuture<'_, Result<Vec<LeaseName>, StoreError>> {
        self.store.prune(unused_for)
    }

    fn watch(&self, scope: Scope) -> BoxFuture<'_, Result<Watch, StoreError>> {
        Box::pin(async move {
            let mut watch = self.store.watch(scope).await?;
            if !self.has(Flaw::TellsNoVacancy) {
                return Ok(watch);
            }
            let (feed, filtered) = Watch::open();
            tokio::spawn(async move {
                while let Some(WatchEvent::State(record)) = watch.next().await {
                    if record.state != LeaseState::Vacant {
                        feed.state(record);
                    }
                }
            });
            Ok(filtered)
        })
    }

    fn diagnose(&self) -> BoxFuture<'_, Result<Vec<Finding>, StoreError>> {
        self.store.diagnose()
    }
}

impl Roster for Flawed {
    fn announce<'a>(&'a self, who: &'a Candidacy, ttl: Duration) -> BoxFuture<'a, Result<(), StoreError>> {
        self.store.announce(who, ttl)
    }

    fn withdraw<'a>(&'a self, who: &'a Candidacy) -> BoxFuture<'a, Result<(), StoreError>> {
        self.store.withdraw(who)
    }

    fn candidates<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Vec<Candidacy>, StoreError>> {
        Box::pin(async move {
            let mut ranked = self.store.candidates(name).await?;
            if self.has(Flaw::RanksNobody) {
                ranked.sort_by(|a, b| a.replica.cmp(&b.replica));
            }
            Ok(ranked)
        })
    }
}

impl Messages for Flawed {
    fn send<'a>(&'a self, to: &'a ReplicaId, message: &'a Message) -> BoxFuture<'a, Result<(), StoreError>> {
        self.store.send(to, message)
    }

    fn inbox<'a>(&'a self, me: &'a ReplicaId) -> BoxFuture<'a, Result<Inbox, StoreError>> {
        Box::pin(async move {
            if self.has(Flaw::LosesMessages) {
                drop(self.store.inbox(me).await?);
            }
            self.store.inbox(me).await
        })
    }
}

impl FenceChecks for Flawed {
    fn admit<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Admit> {
        if self.has(Flaw::OpensEveryGate) {
            return Box::pin(async { Admit::Accepted });
        }
        self.store.admit(resource, lease, fence)
    }

    fn hold_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        self.store.hold_gate(resource, lease, fence)
    }
}

impl Ledgers for Flawed {
    fn ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<StoredLedger>, StoreError>> {
        self.store.ledger(schedule)
    }

    fn write_ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
        before: Option<&'a StoredLedger>,
        next: &'a Ledger,
    ) -> BoxFuture<'a, WriteLedger> {
        Box::pin(async move {
            let present = self.store.ledger(schedule).await.unwrap_or_default();
            let before = if self.has(Flaw::OverwritesLedgers) { present.as_ref() } else { before };
            self.store.write_ledger(schedule, before, next).await
        })
    }

    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>> {
        self.store.ledgers(prefix)
    }
}

fn subject(flaw: Flaw, clock: impl Clock, time: impl Passing) -> Subject {
    let store = MemoryStore::new(Arc::new(clock));
    let flawed = Arc::new(Flawed { store: store.clone(), flaw });
    let mut subject = crate::memory::subject(flawed.clone(), store, time);
    subject.other = flawed;
    if flaw != Flaw::None {
        // A case that waits for what never comes fails sooner.
        subject.patience = Duration::from_millis(500);
    }
    subject
}

async fn on_a_manual_clock(flaw: Flaw) -> Subject {
    let clock = ManualClock::default();
    subject(flaw, clock.clone(), clock)
}

/// Whether one of the cases with `among` in their names fails.
fn fails<F: Future<Output = Subject>>(among: &str, build: impl Fn() -> F) -> bool {
    let mut of_interest = CASES.iter().filter(|case| case.name.contains(among));
    of_interest.any(|case| catch_unwind(AssertUnwindSafe(|| run(case.name, &build))).is_err())
}

#[test]
fn a_store_without_a_flaw_fails_nothing() {
    run_all(|_| on_a_manual_clock(Flaw::None));
}

/// In real time no case lets a claim come near its end, so the remaining time must show the flaw.
#[test]
fn a_renewal_that_extends_nothing_is_caught_in_real_time() {
    assert!(fails("rule_03_renewing_keeps", async || subject(
        Flaw::TakesRenewalsForGranted,
        BootClock,
        RealTime
    )));
}

#[test]
fn each_flaw_fails_a_case_that_is_about_it() {
    for (flaw, case) in [
        (Flaw::ReleasesByName, "rule_03_a_late_release"),
        (Flaw::RenewsByName, "rule_03_a_late_renewal"),
        (Flaw::TakesRenewalsForGranted, "rule_03_an_expired_claim"),
        (Flaw::TakesRenewalsForGranted, "rule_03_renewing_keeps"),
        (Flaw::ForgetsAttempts, "rule_04_a_repeated_attempt"),
        (Flaw::ForgetsSpentAttempts, "rule_04_an_attempt_is_spent"),
        (Flaw::IgnoresFloors, "rule_01_the_floor"),
        (Flaw::IgnoresSuccessors, "rule_05_until"),
        (Flaw::LosesNotes, "rule_06_a_note_goes"),
        (Flaw::HidesPredecessors, "rule_06_every_end"),
        (Flaw::ForcesForNoReason, "rule_06_every_end"),
        (Flaw::ClampsTtls, "a_ttl_outside"),
        (Flaw::ClampsTtls, "a_renewal_outside"),
        (Flaw::FoldsCase, "rule_12_odd_names"),
        (Flaw::MatchesWildcards, "rule_12_prefixes"),
        (Flaw::TellsNoVacancy, "rule_07_every_change"),
        (Flaw::OverstatesWhatIsLeft, "rule_11_what_is_left"),
        (Flaw::OpensEveryGate, "a_gate_never_accepts"),
        (Flaw::RanksNobody, "candidates_are_ranked"),
        (Flaw::LosesMessages, "a_message_waits"),
        (Flaw::OverwritesLedgers, "a_ledger_is_written_only"),
    ] {
        assert!(fails(case, || on_a_manual_clock(flaw)), "{flaw:?} went through {case}");
    }
}
