//! Reading and changing ledgers in a store. A *ledger* records which of a schedule's due times, its *slots*,
//! have run.

use super::Ledger;
use crate::{
    BoxFuture, LeaseName, Retry, StoreError, StoreErrorKind, Verb,
    driver::{Version, link},
};
use std::{sync::Arc, time::Duration};

/// A ledger that was read or written.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredLedger {
    /// The ledger.
    pub ledger: Arc<Ledger>,
    /// The version that the store compares at the next change.
    pub version: Version,
}

/// The result of writing a ledger.
#[derive(Debug, Clone, PartialEq)]
pub enum WriteLedger {
    /// The ledger was written.
    Written(StoredLedger),
    /// Another replica has changed the ledger; this is its current state, or `None` if it does not exist.
    /// Nothing was written.
    Conflict(Option<StoredLedger>),
    /// The write failed, and it is certain that nothing was written.
    Refused(StoreError),
    /// The ledger may have been written, or the write may still take effect.
    Unknown(StoreError),
}

/// Ledgers by schedule. Each has its own result, so that one unreadable ledger does not fail the listing.
pub type NamedLedgers = Vec<(LeaseName, Result<Ledger, StoreError>)>;

/// Stores that keep the ledgers of schedules.
pub trait Ledgers: Send + Sync + 'static {
    /// Reads the ledger of a schedule; `None` if it does not exist yet.
    fn ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<StoredLedger>, StoreError>>;

    /// Replaces the ledger of a schedule with `next`, if it is unchanged since `before` was read. If `before`
    /// is `None`, the ledger must not exist yet.
    ///
    /// A store that has a clock rejects a ledger that claims slots far in the future. Such a ledger comes
    /// from a host with a wrong clock, and would prevent those slots from running.
    fn write_ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
        before: Option<&'a StoredLedger>,
        next: &'a Ledger,
    ) -> BoxFuture<'a, WriteLedger>;

    /// Removes the ledger of a schedule, even a damaged one. A replica that still has the schedule creates it
    /// again. The default implementation returns an error.
    fn remove_ledger<'a>(&'a self, schedule: &'a LeaseName) -> BoxFuture<'a, Result<(), StoreError>> {
        let kind = StoreErrorKind::Config("it cannot remove schedules".into());
        Box::pin(async move { Err(StoreError::new(kind, Verb::WriteSchedule, "the store").on(schedule)) })
    }

    /// Returns how long ago the store's server restarted, if it may have lost writes from before. This sends no
    /// request. A store that learns of a restart while it writes a ledger reports a conflict.
    #[doc(hidden)]
    fn time_since_loss(&self) -> Option<Duration> {
        None
    }

    /// Returns the ledgers of all schedules whose names begin with `prefix` (bytes, no wildcards), ordered by
    /// name.
    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>>;
}

/// The first pause between two attempts.
const BACKOFF_BASE: Duration = Duration::from_millis(20);
/// The longest pause between two attempts.
const BACKOFF_CAP: Duration = Duration::from_secs(1);
/// After this many writes with an unknown outcome, which take a few seconds in all, [`change`] gives up at
/// the next one, unless its error is [`Retry::Soon`]. The outcome is unknown if, for example, too few of the
/// store's nodes confirm the write.
const MAX_UNKNOWN_WRITES: u32 = 8;

/// Changes the ledger of a schedule by compare-and-swap.
///
/// `decide` modifies a copy of the ledger, and may be called several times. It first receives
/// `cached_ledger`, or the stored ledger if that is `None`. After each conflict, it receives the current
/// ledger. If the store has no ledger, `begin` creates the initial one.
///
/// A write that fails with a [`Retry::Soon`] error, such as a lost response, is retried indefinitely. Wrap
/// the call in a timeout.
///
/// Returns the decision (the return value of `decide`) that took effect, and the resulting ledger.
///
/// # Errors
/// * A read fails. Reads are not retried.
/// * A write is refused with an error other than [`Retry::Soon`].
/// * A write has an unknown outcome with such an error, after at least eight earlier unknown outcomes.
///
/// If any write had an unknown outcome, the change may have taken effect, and the error is marked
/// accordingly.
pub async fn change<A>(
    store: &(impl Ledgers + ?Sized),
    schedule: &LeaseName,
    cached_ledger: Option<StoredLedger>,
    begin: impl Fn() -> Ledger + Send,
    mut decide: impl FnMut(&mut Ledger) -> A + Send,
) -> Result<(A, StoredLedger), StoreError> {
    let mut backoff = link::backoff(BACKOFF_BASE, BACKOFF_CAP);
    // Whether `current` came from the store during this call, rather than from the caller's cache.
    let mut is_fresh = cached_ledger.is_none();
    let mut current = match cached_ledger {
        Some(cached_ledger) => Some(cached_ledger),
        None => store.ledger(schedule).await?,
    };
    // The ledger that an earlier attempt may have written. Finding it in the store does not show that enough
    // of the store's nodes have it, so from then on only a write that succeeds ends the change.
    let mut pending_write: Option<(Ledger, A)> = None;
    let mut unknown_writes = 0_u32;

    loop {
        // If the store shows the pending write, repeat that write. Deciding again would apply the change
        // twice.
        let applied_write = pending_write.take_if(|(ledger, _)| {
            current.as_ref().is_some_and(|stored| stored.ledger.to_text() == ledger.to_text())
        });
        let is_applied = applied_write.is_some();
        let (next, decision) = applied_write.unwrap_or_else(|| {
            let mut next = current.as_ref().map_or_else(&begin, |stored| (*stored.ledger).clone());
            let decision = decide(&mut next);
            (next, decision)
        });

        // A decision that changes nothing needs no write, but must not rest on a cached ledger.
        if unknown_writes == 0
            && let Some(stored) = &current
            && *stored.ledger == next
        {
            if is_fresh {
                return Ok((decision, stored.clone()));
            }
            current = store.ledger(schedule).await?;
            is_fresh = true;
            continue;
        }

        let result = store.write_ledger(schedule, current.as_ref(), &next).await;
        let is_unknown = matches!(result, WriteLedger::Unknown(_));
        match result {
            WriteLedger::Written(stored) => return Ok((decision, stored)),
            WriteLedger::Conflict(stored) => {
                current = stored;
                is_fresh = true;
            }
            WriteLedger::Refused(error) if error.retry() != Retry::Soon => {
                // An earlier attempt may have been written.
                return Err(error.with_unknown(unknown_writes > 0));
            }
            WriteLedger::Unknown(error)
                if error.retry() != Retry::Soon && unknown_writes >= MAX_UNKNOWN_WRITES =>
            {
                return Err(error.with_unknown(true));
            }
            WriteLedger::Refused(_) | WriteLedger::Unknown(_) => {
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }

        if is_applied || is_unknown {
            pending_write = Some((next, decision));
        }
        if is_unknown {
            unknown_writes = unknown_writes.saturating_add(1);
        }
    }
}
