//! Decides whether a consumer's handler fails on this replica alone. It is the probe of a monitor, so an unfit
//! replica hands over only to one that accepts. A fault of all replicas therefore moves partitions only to
//! those that have not met it yet.
//!
//! A partition that stalls in its handler is *evidence* against this replica, until
//!
//! * the same consumer commits any batch here, because its handler then works;
//! * the stall ends here in another way, as by a skip; or
//! * the evidence expires.
//!
//! If a row shows that one record has failed here and on another replica, the record is bad, or the fault is
//! shared. That is an *excuse*: no failure counts until this replica commits, another gets past that stall, or
//! the excuse expires. The failures of other partitions then count again. A skip does not end the excuse, because it
//! shows no handler that works.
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
pub(crate) struct HandlerHealth {
    state: Mutex<State>,
    /// Held while a probe checks the excuse. Other probes pass meanwhile, so a slow read makes nobody unfit.
    excuse_check: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    evidence: BTreeMap<Key, Evidence>,
    /// Whether a batch was committed since the start, or since evidence last expired.
    has_committed: bool,
    /// The last excuse, also after its end.
    excuse: Option<Excuse>,
    turn: usize,
}

/// Where a partition stalls in its handler.
#[derive(Clone)]
pub(crate) struct Stall {
    pub(crate) key: Key,
    /// The row that reports the stall.
    pub(crate) row: Row,
    pub(crate) database: Arc<dyn Peek>,
}

impl Stall {
    async fn read_row(&self) -> Option<Row> {
        self.database.peek(&self.key).await.ok().flatten()
    }

    /// Returns whether a handler has succeeded since: it has committed a batch, or resumed in a quiet feed.
    fn is_overcome_in(&self, row: &Row) -> bool {
        row.batch_id != self.row.batch_id || (row.position == self.row.position && row.cause.is_none())
    }
}

#[derive(Clone)]
struct Evidence {
    stall: Stall,
    error: String,
    failed_at: Instant,
}

struct Excuse {
    stall: Stall,
    ends_at: Instant,
    checked_at: Instant,
}

impl State {
    fn unexcused_evidence(&self) -> impl Iterator<Item = &Evidence> {
        let excused_until = self.excuse.as_ref().map(|excuse| excuse.ends_at);
        self.evidence.values().filter(move |one| excused_until.is_none_or(|until| one.failed_at > until))
    }
}

impl HandlerHealth {
    /// A partition stalls in its handler.
    pub(crate) fn on_stall(&self, stall: Stall, error: &str) {
        let key = stall.key.clone();
        let evidence = Evidence { stall, error: error.to_owned(), failed_at: Instant::now() };
        lock(&self.state).evidence.insert(key, evidence);
    }

    /// A record has failed here and on another replica.
    pub(crate) fn on_shared_failure(&self, stall: Stall) {
        let now = Instant::now();
        let mut state = lock(&self.state);
        state.evidence.remove(&stall.key);
        state.excuse = Some(Excuse { stall, ends_at: now + EXCUSE_EXPIRY, checked_at: now });
    }

    /// A stalled partition has failed again. If a commit has refuted its evidence, that still holds.
    pub(crate) fn on_repetition(&self, key: &Key) {
        if let Some(evidence) = lock(&self.state).evidence.get_mut(key) {
            evidence.failed_at = Instant::now();
        }
    }

    pub(crate) fn withdraw(&self, key: &Key) {
        lock(&self.state).evidence.remove(key);
    }

    pub(crate) fn on_commit(&self) {
        *lock(&self.state) = State { has_committed: true, ..State::default() };
    }

    /// Returns each piece of evidence in turn, so that a probe reads only one row.
    fn next_evidence(&self) -> Option<Evidence> {
        let mut state = lock(&self.state);
        let expiry = if state.has_committed { SHORT_EXPIRY } else { LONG_EXPIRY };
        let last_failed_at = state.unexcused_evidence().map(|one| one.failed_at).max()?;
        if last_failed_at.elapsed() >= expiry {
            *state = State::default();
            return None;
        }
        state.turn = state.turn.wrapping_add(1);
        let count = state.unexcused_evidence().count();
        state.unexcused_evidence().nth(state.turn % count).cloned()
    }

    /// Returns the stall of the present excuse, if a handler has failed here since it was last checked.
    fn excuse_to_check(&self) -> Option<Stall> {
        let now = Instant::now();
        let mut state = lock(&self.state);
        let last_failed_at = state.evidence.values().map(|one| one.failed_at).max()?;
        let excuse = state.excuse.as_mut()?;
        if now >= excuse.ends_at || last_failed_at <= excuse.checked_at {
            return None;
        }
        excuse.checked_at = now;
        Some(excuse.stall.clone())
    }

    /// Ends the excuse if a handler has overcome its stall, as when the other replica's fault has passed.
    async fn check_excuse(&self) {
        let Ok(_only_check) = self.excuse_check.try_lock() else { return };
        let Some(stall) = self.excuse_to_check() else { return };
        let Some(row) = stall.read_row().await else { return };
        if stall.is_overcome_in(&row)
            && let Some(excuse) = &mut lock(&self.state).excuse
            && excuse.stall.key == stall.key
            && excuse.stall.row == stall.row
        {
            excuse.ends_at = Instant::now();
        }
    }
}

impl Probe for HandlerHealth {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>> {
        Box::pin(async {
            let Some(Evidence { stall, error, .. }) = self.next_evidence() else {
                self.check_excuse().await;
                return Ok(());
            };
            let row = stall.read_row().await;
            if row
                .is_some_and(|row| row.position == stall.row.position && row.has_failed_in_several_handlers())
            {
                self.on_shared_failure(stall);
                return Ok(());
            }
            Err(FencedError::unknown(format!("{}: {error}", stall.key.source)))
        })
    }

    fn subject(&self) -> Subject {
        Subject::Handler
    }
}
