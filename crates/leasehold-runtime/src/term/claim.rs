//! The part of a term that concerns one lease.
//!
//! A *claim* is the store's record that this replica holds the lease, and the *grant* is this process's view
//! of it: the fencing token, and until when it is valid. A *note* is the bytes that one term leaves for the
//! next. A term is *outranked* when a resource has accepted a higher fencing token than its own.

use crate::{observe::resources::ResourceTelemetry, support::reply::Callback};
use leasehold_core::{
    GrantWriter, LeaseName, LostCause, Moment, Note, NoteTooLarge, Predecessor, Stale, Store, TraceContext,
    internal::sync::lock,
};
use std::{
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// The grant of one lease, what the term inherited with it, and what it leaves for the next term. Shared by
/// the worker, the *renewer* (the actor that renews the lease) and the *holder* (which releases it).
pub(crate) struct ClaimState {
    pub(crate) grant: GrantWriter,
    /// The store, or `None` under a session lock. The reference is weak, so that a `Term` that the user keeps
    /// does not keep the connections open.
    pub(crate) store: Option<Weak<dyn Store>>,
    /// The root actor of the node, or `None` under a session lock.
    pub(crate) root: Option<ractor::ActorCell>,
    /// Set if the lease is one of the numbered leases (*places*) of a semaphore.
    pub(crate) place: Option<SemaphorePlace>,
    /// How the previous term ended.
    pub(crate) predecessor: Predecessor,
    /// The note that the previous term left.
    pub(crate) inherited: Option<Note>,
    /// The largest note that the store accepts, in bytes.
    pub(crate) max_note: usize,
    /// The trace of the acquire, which later spans of the term link to.
    pub(crate) acquired_in: TraceContext,
    pub(crate) resource_telemetry: Arc<ResourceTelemetry>,
    /// The note to store with the release.
    note: Mutex<Option<Note>>,
    /// Whether `Term::pass_on` was called, so that the next term inherits what this one did.
    is_passed_on: AtomicBool,
    /// When the renewer last reported that it is alive, in nanoseconds on the node's clock.
    last_check_in: AtomicU64,
    /// How long the last two successful acquire or renew requests took.
    latency: Mutex<Latency>,
    on_outranked: OnceLock<Callback<Stale>>,
}

/// Identifies the semaphore, and the place in it, that a lease stands for.
pub(crate) struct SemaphorePlace {
    pub(crate) semaphore: LeaseName,
    pub(crate) number: u32,
}

/// The round-trip times of the last two successful requests.
#[derive(Default)]
struct Latency {
    last: Duration,
    previous: Duration,
}

impl ClaimState {
    /// Creates a claim that has no store and no predecessor, and a note limit of zero bytes.
    pub(crate) fn new(grant: GrantWriter, now: Moment, resource_telemetry: Arc<ResourceTelemetry>) -> Self {
        Self {
            grant,
            store: None,
            root: None,
            place: None,
            predecessor: Predecessor::None,
            inherited: None,
            max_note: 0,
            acquired_in: TraceContext::NONE,
            resource_telemetry,
            note: Mutex::new(None),
            is_passed_on: AtomicBool::new(false),
            last_check_in: AtomicU64::new(now.as_nanos()),
            latency: Mutex::default(),
            on_outranked: OnceLock::new(),
        }
    }

    /// Replaces the note for the next term. Fails, and keeps the earlier note, if `note` exceeds `max_note`.
    pub(super) fn leave_note(&self, note: Note) -> Result<(), NoteTooLarge> {
        *lock(&self.note) = Some(note.within(self.max_note)?);
        Ok(())
    }

    pub(crate) fn take_note(&self) -> Option<Note> {
        lock(&self.note).take()
    }

    pub(super) fn pass_on(&self) {
        self.is_passed_on.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_passed_on(&self) -> bool {
        self.is_passed_on.load(Ordering::Relaxed)
    }

    /// Records that the renewer, which supervises the worker, is still alive.
    pub(crate) fn check_in(&self, now: Moment) {
        self.last_check_in.store(now.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn last_check_in(&self) -> Moment {
        Moment::from_nanos(self.last_check_in.load(Ordering::Relaxed))
    }

    /// Returns the round-trip time of the last successful request.
    pub(crate) fn latency(&self) -> Duration {
        lock(&self.latency).last
    }

    /// Returns the shorter of the last two latencies, because one late answer does not mean that the store is
    /// slow.
    pub(crate) fn sustained_latency(&self) -> Duration {
        let latency = lock(&self.latency);
        latency.last.min(latency.previous)
    }

    pub(crate) fn record_latency(&self, round_trip: Duration) {
        let mut latency = lock(&self.latency);
        *latency = Latency { last: round_trip, previous: latency.last };
    }

    /// Sets the callback for [`Self::report_outranked`]. Only the first call has an effect.
    pub(crate) fn on_outranked(&self, callback: impl Fn(Stale) + Send + Sync + 'static) {
        let _ = self.on_outranked.set(Callback::new(callback));
    }

    /// Ends the term, because a resource has refused its fencing token.
    pub(super) fn report_outranked(&self, stale: Stale) {
        // The callback runs first, so that the higher fencing token is known before anything can release the
        // lease.
        if let Some(callback) = self.on_outranked.get() {
            callback.call(stale);
        }
        // All checks in this process fail at once. The renewer ends next.
        self.grant.end(LostCause::Stale(stale));
    }
}
