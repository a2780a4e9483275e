//! [`Subject`]: the store under test, with the hooks and helpers that the conformance cases use.
//!
//! A *claim* is the store's record that a replica holds a lease. The cases use two ttls: a long *ordinary*
//! one for claims that must stay alive, and a short one for claims that they let expire.

use super::Passing;
use crate::{
    fixtures::{lease, replica, won},
    steps::{PATIENCE, TTL, eventually},
};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, BootClock, BoxFuture, Candidacy, Claim, Clock, DriverStore, Fence,
    Granted, LeaseName, LeaseRecord, LeaseState, Moment, Release, ReleaseOptions, ReplicaId, ResourceName,
    SharedStore,
    driver::{Condition, Driver, Key, Swap, Swapped},
};
use std::{fmt, sync::Arc, time::Duration};

/// The tolerance for a reported remaining time, which a store may round down to whole seconds.
const ROUNDING: Duration = Duration::from_millis(1_010);
/// The extra wait for an expiry, because stores count in milliseconds and may round a ttl up.
const EXPIRY_SLACK: Duration = Duration::from_millis(20);
/// The minimum ratio of the ordinary ttl to the short one, unless the store's maximum ttl caps it.
const LONG_TTL_FACTOR: u32 = 10;
/// The length limit of a lease name.
const MAX_NAME_BYTES: usize = 200;

type DamageHook = Arc<dyn Fn(LeaseName) -> BoxFuture<'static, ()> + Send + Sync>;
type CrashHook = Arc<dyn Fn(ReplicaId) -> BoxFuture<'static, ()> + Send + Sync>;

/// The store under test: two handles to the same empty store, and hooks to advance its time and inject
/// faults.
pub struct Subject {
    /// The store.
    pub store: SharedStore,
    /// A second handle of the same store, with its own connection, as another process would have.
    pub other: SharedStore,
    /// The ttl of ordinary claims, which the suite lengthens before each case. Claims that a case lets expire
    /// get the configured value in real time, and at least that value in simulated time.
    pub ttl: Duration,
    /// How long a case waits for a message, a watch event or an open gate, in real time. It should be far
    /// above what the store needs, since it only turns a hang into a failure.
    pub patience: Duration,
    /// The length in bytes of the longest non-ASCII name that the cases try.
    pub(super) max_non_ascii_name_bytes: usize,
    /// The ttl of claims that a case lets expire. On a slow machine they may end at any moment, so no case
    /// relies on them being alive.
    pub(super) short_ttl: Duration,
    /// How long after its ttl the store may still keep a claim.
    pub(super) expiry_lag: Duration,
    time: Box<dyn Passing>,
    damage: Option<DamageHook>,
    crash: Option<CrashHook>,
    /// The values given to [`Self::keeping`].
    kept_alive: Vec<Box<dyn std::any::Any + Send + Sync>>,
}

impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subject")
            .field("store", &self.store)
            .field("time", &self.time)
            .finish_non_exhaustive()
    }
}

impl Subject {
    /// Creates a subject from two handles of one store, and a way to advance that store's time. The initial
    /// [`ttl`](Self::ttl) is one second, or the store's minimum if that is longer.
    #[must_use]
    pub fn new(store: SharedStore, other: SharedStore, time: impl Passing) -> Self {
        let ttl = Duration::from_secs(1).max(store.capabilities().min_ttl);
        Self {
            store,
            other,
            ttl,
            patience: PATIENCE,
            max_non_ascii_name_bytes: MAX_NAME_BYTES,
            short_ttl: ttl,
            expiry_lag: Duration::ZERO,
            time: Box::new(time),
            damage: None,
            crash: None,
            kept_alive: Vec::new(),
        }
    }

    /// Keeps a value, such as the store's directory or server, alive until the subject is dropped.
    #[must_use]
    pub fn keeping(mut self, value: impl Send + Sync + 'static) -> Self {
        self.kept_alive.push(Box::new(value));
        self
    }

    /// Sets the initial [`ttl`](Self::ttl), which the suite lengthens before each case.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Declares that the store may end a claim up to `by` after its ttl.
    #[must_use]
    pub fn expiring_late(mut self, by: Duration) -> Self {
        self.expiry_lag = by;
        self
    }

    /// Sets the length of the longest non-ASCII name that is tried, from 8 bytes to the default of 200. Use
    /// it for a server whose keys are too short for the longest names once they are encoded.
    #[must_use]
    pub fn with_longest_non_ascii_name(mut self, bytes: usize) -> Self {
        self.max_non_ascii_name_bytes = bytes.clamp(8, MAX_NAME_BYTES);
        self
    }

    /// Lengthens the ordinary ttl before a case runs, so that claims stay alive however slow the machine is.
    pub(super) fn with_long_ttl(mut self) -> Self {
        let max_ttl = self.store.capabilities().max_ttl;
        // Waiting costs nothing in simulated time, so there the short ttl is lengthened too.
        self.short_ttl = if self.is_real() {
            self.ttl
        } else {
            let stall_proof_ttl = TTL.min(max_ttl / LONG_TTL_FACTOR);
            self.ttl.max(stall_proof_ttl)
        };
        self.ttl = (self.short_ttl.max(TTL) * LONG_TTL_FACTOR).min(max_ttl);
        self
    }

    /// Sets a function that makes the record of a lease unreadable. Without it, the case for damaged records
    /// (rule 8) is reported as not run, which fails [`run_all`](super::run_all).
    #[must_use]
    pub fn damaged_by(
        mut self,
        damage: impl Fn(LeaseName) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        self.damage = Some(Arc::new(damage));
        self
    }

    /// Like [`damaged_by`](Self::damaged_by), but uses the driver of `store` to overwrite the lease with an
    /// invalid value.
    #[must_use]
    pub fn damaged_through<D: Driver>(self, store: DriverStore<D>) -> Self {
        self.damaged_by(move |name| {
            let store = store.clone();
            let swap = Swap::put(Key::lease(&name), Condition::Always, "?", Some(TTL));
            Box::pin(async move {
                let results = store.driver().compare_and_swap(&[swap]).await;
                assert!(matches!(results[..], [Ok(Swapped::Done(_))]), "{results:?}");
            })
        })
    }

    /// Sets a function that simulates the crash of a replica's process. It is required if the store's
    /// [`Capabilities`](leasehold_core::Capabilities) set `crash_witness`, meaning that it detects crashes.
    #[must_use]
    pub fn crashed_by(
        mut self,
        crash: impl Fn(ReplicaId) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        self.crash = Some(Arc::new(crash));
        self
    }

    /// Advances the store's time by `duration`.
    pub async fn pass(&self, duration: Duration) {
        self.time.pass(duration).await;
    }

    /// Lets enough time pass for a claim with this `ttl` to expire.
    pub async fn outlive(&self, ttl: Duration) {
        self.pass(ttl + self.expiry_lag + EXPIRY_SLACK).await;
    }

    /// Lets the short claim or reservation of a lease expire.
    pub(super) async fn expire(&self, name: &str) {
        self.outlive(self.short_ttl).await;
        // A real server may expire the entry later than usual, so poll until both handles see the expiry.
        if self.is_real() {
            for store in [&self.store, &self.other] {
                let is_vacant =
                    async || store.inspect(&lease(name)).await.expect("inspect").state == LeaseState::Vacant;
                eventually("the lease expires", is_vacant).await;
            }
        }
    }

    /// Lets most of the ordinary ttl pass, so that a claim survives two such steps only if it is renewed. In
    /// real time that would be too slow, so this waits just long enough for
    /// [`assert_renewed`](Self::assert_renewed) to see a renewal.
    pub(super) async fn age(&self) {
        self.pass(if self.is_real() { 2 * ROUNDING } else { self.ttl * 6 / 10 }).await;
    }

    /// Asserts that the claim was given its whole ttl at `requested_at` or later.
    pub(super) async fn assert_renewed(&self, claim: &Claim, requested_at: Moment) {
        let record = self.record(claim.name.as_str()).await;
        assert_eq!(record.claim(), Some(claim));
        let granted_ttl = record.remaining() + BootClock.now().since(requested_at);
        assert!(
            granted_ttl + ROUNDING >= self.ttl,
            "it was renewed for {granted_ttl:?}, not for {:?}",
            self.ttl
        );
    }

    /// Returns whether [`pass`](Self::pass) waits in real time.
    #[must_use]
    pub fn is_real(&self) -> bool {
        self.time.is_real()
    }

    /// Returns the hook set by [`Self::damaged_by`], without calling it.
    pub(super) fn damage(&self) -> Option<DamageHook> {
        self.damage.clone()
    }

    /// Returns the hook set by [`Self::crashed_by`], without calling it.
    pub(super) fn crash(&self) -> Option<CrashHook> {
        self.crash.clone()
    }

    /// Returns a new request for the lease `name` by the replica `by`.
    #[must_use]
    pub fn request(&self, name: &str, by: &str) -> AcquireRequest {
        AcquireRequest { ttl: self.ttl, ..crate::steps::request(name, by) }
    }

    /// Acquires the lease `name` for the replica `by`, and panics unless it is granted.
    pub async fn win(&self, name: &str, by: &str) -> Granted {
        won(self.store.acquire(&self.request(name, by)).await)
    }

    /// Returns a fresh request for a claim that is to [expire](Self::expire).
    pub(super) fn short_request(&self, name: &str, by: &str) -> AcquireRequest {
        AcquireRequest { ttl: self.short_ttl, ..self.request(name, by) }
    }

    /// Acquires a lease that must be free, and lets the claim expire.
    pub(super) async fn win_and_expire(&self, name: &str, by: &str) -> Granted {
        let granted = won(self.store.acquire(&self.short_request(name, by)).await);
        self.expire(name).await;
        granted
    }

    /// Releases a claim without a note or a successor, and asserts that it was held.
    pub async fn release(&self, claim: &Claim) {
        self.part(claim, &ReleaseOptions::default()).await;
    }

    /// Releases a claim with these options, and asserts that it was held.
    pub async fn part(&self, claim: &Claim, options: &ReleaseOptions) {
        let answer = self.store.release(claim, options).await;
        assert_eq!(answer, Release::Released, "{claim} was not released");
    }

    /// Returns the record of a lease, and asserts that both handles agree on it.
    pub async fn record(&self, name: &str) -> LeaseRecord {
        let record = self.store.inspect(&lease(name)).await;
        let other_record = self.other.inspect(&lease(name)).await;
        let record = record.expect("inspect");
        let other_record = other_record.expect("inspect by the other handle");
        assert!(
            record.same_standing(&other_record),
            "the two handles disagree: {record:?} and {other_record:?}"
        );
        record
    }
}

pub(super) fn resource(name: &str) -> ResourceName {
    ResourceName::new(name).expect("a valid resource name")
}

pub(super) fn fence(number: u64) -> Fence {
    Fence::new(number).expect("a valid fence")
}

pub(super) fn candidacy(name: &str, by: &str, priority: i32) -> Candidacy {
    Candidacy { name: lease(name), replica: replica(by), id: AttemptId::random(), priority }
}

/// Unwraps [`Acquire::Held`], and panics on any other answer.
#[track_caller]
pub(super) fn expect_held(answer: Acquire) -> leasehold_core::Held {
    match answer {
        Acquire::Held(held) => held,
        other => panic!("expected the lease to be held, but got {other:?}"),
    }
}
