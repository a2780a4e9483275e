//! Decides whether a consumer's handler fails on this replica alone. It is the probe of a monitor, so an unfit
//! replica hands over only to one that accepts, and a fault of all replicas moves nothing.
//!
//! A partition that stalls in its handler is *evidence* against this replica, until
//!
//! * the same consumer commits any batch here, because its handler then works;
//! * the row shows that the same record has failed on another replica too, which makes it a bad record;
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
const SHORT_EXPIRY: Duration = Duration::from_mins(10);
/// This time applies if it never has, or not since evidence last expired.
const LONG_EXPIRY: Duration = Duration::from_hours(1);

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
}

#[derive(Clone)]
struct Evidence {
    position: String,
    error: String,
    failed_at: Instant,
    database: Arc<dyn Peek>,
}

impl HandlerHealth {
    /// A partition has begun to stall in its handler.
    pub(crate) fn on_stall(&self, key: &Key, position: &str, error: &str, database: Arc<dyn Peek>) {
        let evidence = Evidence {
            position: position.to_owned(),
            error: error.to_owned(),
            failed_at: Instant::now(),
            database,
        };
        lock(&self.0).evidence.insert(key.clone(), evidence);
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
        *lock(&self.0) = State { evidence: BTreeMap::new(), has_committed: true };
    }

    fn first_evidence(&self) -> Option<(Key, Evidence)> {
        let mut state = lock(&self.0);
        let expiry = if state.has_committed { SHORT_EXPIRY } else { LONG_EXPIRY };
        if !state.evidence.is_empty() && state.evidence.values().all(|one| one.failed_at.elapsed() >= expiry)
        {
            *state = State::default();
        }
        let (key, evidence) = state.evidence.first_key_value()?;
        Some((key.clone(), evidence.clone()))
    }
}

impl Probe for HandlerHealth {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>> {
        Box::pin(async {
            while let Some((key, evidence)) = self.first_evidence() {
                let row = evidence.database.peek(&key).await.ok().flatten();
                if !row.is_some_and(|row| row.position == evidence.position && row.also_failed_on.is_some()) {
                    return Err(FencedError::unknown(format!("{}: {}", key.source, evidence.error)));
                }
                self.withdraw(&key);
            }
            Ok(())
        })
    }

    fn subject(&self) -> Subject {
        Subject::Handler
    }
}
