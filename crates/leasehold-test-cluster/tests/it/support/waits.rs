//! Faults and waits that take no more simulated time than they must, because idle replicas send requests too.

use crate::{MS, SECOND};
use leasehold::BoxError;
use leasehold_test_cluster::Cluster;
use std::{fmt::Debug, time::Duration};
use tokio::time::{Instant, sleep};

/// The bound of I20, and the longest pause of a row that has failed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(75 + 300);
/// A commit whose answer was lost can still be carried out for so long.
pub(crate) const IN_DOUBT_FOR: Duration = Duration::from_secs(11);
/// Short, so that leases end within the faults of one round.
pub(crate) const TTL: Duration = Duration::from_secs(4);

/// Like [`Cluster::with_faults`], but does not wait for the recovery. The faults also end after `at_most`, so the work may wait for
/// what one of them prevents.
pub(crate) async fn with_faults<T>(cluster: &Cluster, at_most: Duration, work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    let rounds = async {
        loop {
            cluster.disturb().await;
        }
    };
    let early = tokio::select! {
        output = &mut work => Some(output),
        () = sleep(at_most) => None,
        never = rounds => never,
    };
    if let Some(output) = early {
        cluster.heal().await;
        return output;
    }
    tokio::join!(work, cluster.heal()).0
}

/// Tries again until it succeeds. `what` begins the message of the failure.
pub(crate) async fn until_ok<T, E: Debug>(what: &str, attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    within(PATIENCE, what, attempt).await
}

pub(crate) async fn within<T, E: Debug>(
    limit: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(began.elapsed() < limit, "{what}: {error:?}"),
        }
        sleep((began.elapsed() / 4).clamp(100 * MS, 5 * SECOND)).await;
    }
}

/// Waits until there are so many of these [rows](super::tables::count).
pub(crate) async fn until_count(limit: Duration, what: &str, rows: &str, expected: usize) {
    let check = async || match super::tables::count(rows) {
        count if count == expected => Ok(()),
        count => Err(BoxError::from(format!("{rows} has {count} rows, and not {expected}"))),
    };
    within(limit, what, check).await;
}
