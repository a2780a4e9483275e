//! Finds the stamps of places in a topic, by which their loss in a failover is noticed later.

use leasehold_core::{
    FencedError,
    internal::feed::topic::{Log, Offset, Read, Shard},
};

use std::time::Duration;

pub(super) const BEGINNING: Offset = unstamped(0);

pub(crate) const fn unstamped(number: u64) -> Offset {
    Offset { number, stamp: None }
}

/// Why a topic lacks a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Missing {
    Trimmed,
    /// The topic ends before it.
    Ahead,
}

/// Returns the offset of the record with this number. That of 0 is [`BEGINNING`], until the first record is trimmed.
pub(super) async fn find_record(
    database: &impl Log,
    topic: &str,
    number: u64,
) -> Result<Result<Offset, Missing>, FencedError> {
    Ok(match database.read(&Shard::whole(topic), unstamped(number.saturating_sub(1)), 1).await? {
        Read::Trimmed { .. } => Err(Missing::Trimmed),
        Read::Records { .. } if number == 0 => Ok(BEGINNING),
        Read::Records { records, .. } => records.first().map(|record| record.offset).ok_or(Missing::Ahead),
        Read::Diverged => Err(Missing::Ahead),
    })
}

/// Returns an offset that no record follows which committed before the call.
pub(crate) async fn find(database: &impl Log, topic: &str) -> Result<Offset, FencedError> {
    loop {
        let head = database.number_all(topic).await?;
        // Otherwise a trim or a failover has come between the two requests.
        if let Ok(end) = find_record(database, topic, head).await? {
            return Ok(end);
        }
    }
}

/// Returns the pause before the end is sought again. Beside a long snapshot, each search gets costly, and those of many
/// callers must not keep the server busy.
pub(super) fn rest_after(search: Duration) -> Duration {
    (search * 3).min(Duration::from_secs(2))
}
