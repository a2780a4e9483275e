//! Decides whether a consumer's handler fails on this replica alone. It is the probe of a monitor, so an unfit
//! replica hands over only to one that accepts. A fault of all replicas therefore moves partitions only to
//! those that have not met it yet.
//!
//! A partition that stalls in its handler is *evidence* against this replica, until
//!
//! * the same consumer commits any batch here, because its handler then works;
//! * a row shows that one record has failed here and on another replica. The record is then bad, or the fault is
//!   shared, so this replica also collects no new evidence until it commits again;
//! * the stall ends here in another way, as by a skip; or
//! * the evidence expires.
//!
//! The evidence outlives its term, so the partition's next holder decides: if that commits the record, this
//! replica stays unfit. Ending the term with an error would not do that. A group compares failures by how long
//! the next worker runs, whereas a consumer runs on beside a bad record.

use super::{Probe, Subject};
use leasehold_core::{
    BoxFuture, FencedError,
    feed::destination::{Destination, Key, Row},
    sync::lock,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// Only work can test a handler again, so evidence must expire. This time applies if the handler has worked
/// here before, since the fault may then pass.
const SHORT_EXPIRY: Duration = Duration::from_mins(2);
/// This time applies if it never has, or not since evidence last expired.
const LONG_EXPIRY: Duration = Duration::from_hours(1);
/// A failure on another replica excuses this one for at most this long, because both may be broken.
const EXCUSE_EXPIRY: Duration = Duration::from_mins(10);

/// [`Destination::peek`] without its types.
pub(crate) trait Peek: Send + Sync {
    fn peek<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Row>, FencedError>>;
}

impl<D: Destination> Peek for D {
    fn peek<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Row>, FencedError>> {
        Box::pin(Destination::peek(self, key))
    }
}

/// What is known about the handlers of one consumer on this replica, over all partitions and terms.
#[derive(Default)]
pub(crate) struct HandlerHealth(Mutex<State>);

#[derive(Default)]
struct State {
    evidence: BTreeMap<Key, Evidence>,
    /// Whether a batch was committed since the start, or since evidence last expired.
    has_committed: bool,
    excused_at: Option<Instant>,
    turn: usize,
}

#[derive(Clone)]
struct Evidence {
    position: String,
    error: String,
    failed_at: Instant,
    database: Arc<dyn Peek>,
}

impl HandlerHealth {
    /// A partition stalls in its handler. Returns whether that counts as evidence.
    pub(crate) fn on_stall(&self, key: &Key, position: &str, error: &str, database: Arc<dyn Peek>) -> bool {
        let mut state = lock(&self.0);
        if state.excused_at.is_some_and(|at| at.elapsed() < EXCUSE_EXPIRY) {
            return false;
        }
        let evidence = Evidence {
            position: position.to_owned(),
            error: error.to_owned(),
            failed_at: Instant::now(),
            database,
        };
        state.evidence.insert(key.clone(), evidence);
        true
    }

    /// A record has failed here and on another replica.
    pub(crate) fn on_shared_failure(&self) {
        let mut state = lock(&self.0);
        state.evidence.clear();
        state.excused_at = Some(Instant::now());
    }

    /// A stalled partition has failed again. If a commit has refuted its evidence, that still holds.
    pub(crate) fn on_repetition(&self, key: &Key) {
        if let Some(evidence) = lock(&self.0).evidence.get_mut(key) {
            evidence.failed_at = Instant::now();
        }
    }

    pub(crate) fn withdraw(&self, key: &Key) {
        lock(&self.0).evidence.remove(key);
    }

    pub(crate) fn on_commit(&self) {
        *lock(&self.0) = State { has_committed: true, ..State::default() };
    }

    /// Returns each piece of evidence in turn, so that a probe reads only one row.
    fn next_evidence(&self) -> Option<(Key, Evidence)> {
        let mut state = lock(&self.0);
        let expiry = if state.has_committed { SHORT_EXPIRY } else { LONG_EXPIRY };
        if !state.evidence.is_empty() && state.evidence.values().all(|one| one.failed_at.elapsed() >= expiry)
        {
            *state = State::default();
        }
        state.turn = state.turn.wrapping_add(1);
        let (key, evidence) = state.evidence.iter().nth(state.turn.checked_rem(state.evidence.len())?)?;
        Some((key.clone(), evidence.clone()))
    }
}

impl Probe for HandlerHealth {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>> {
        Box::pin(async {
            let Some((key, evidence)) = self.next_evidence() else { return Ok(()) };
            let row = evidence.database.peek(&key).await.ok().flatten();
            if row.is_some_and(|row| row.position == evidence.position && row.has_failed_on_several()) {
                self.on_shared_failure();
                return Ok(());
            }
            Err(FencedError::unknown(format!("{}: {}", key.source, evidence.error)))
        })
    }

    fn subject(&self) -> Subject {
        Subject::Handler
    }
}
