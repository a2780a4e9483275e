//! Checks that a service enforces conditional writes, even when they are concurrent.
//!
//! There are two tests. The first sends writes whose conditions are false, which must all fail. The second
//! *races* several writes on the same condition, of which at most one may succeed. The verdict of the races
//! is kept in the bucket, in the *probe object*.

use crate::{bucket::Bucket, revision::condition};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    AttemptId, StoreErrorKind,
    driver::{DriverError, Revision},
};
use object_store::{PutMode, UpdateVersion, path::Path};
use std::time::Duration;
use tokio::time::{Instant, sleep};

// The contents of the probe object: an arbitrary placeholder before the races, and then their verdict.
const UNTESTED: &str = "whether writes are compared";
const ATOMIC: &str = "conditional writes are atomic";
const NOT_ATOMIC: &str = "conditional writes are not atomic";

/// Each round is one race to create an object, and one to replace it.
const ROUNDS: usize = 5;
/// The number of concurrent writes in a race.
const WRITERS: usize = 6;
/// How long to wait for the remaining writes once one has succeeded. A service that uses locks may block them
/// for many seconds.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// No round begins after this time, so that a store on a slow service still opens.
const MAX_RACE_DURATION: Duration = Duration::from_secs(3);

/// A write that fails within this time is assumed to have hit a closed connection, and is retried. A slower
/// failure is a timeout, where a retry would only delay the error.
const QUICK_FAILURE_LIMIT: Duration = Duration::from_secs(1);

/// How many times a write of the probe object is retried after a quick failure.
const PROBE_RETRIES: usize = 2;

/// Completes a sentence that begins with "the service", if a race had several winners. The store's diagnosis
/// uses it too.
pub(crate) const TWO_WINNERS: &str = "accepted several concurrent writes on the same condition, so two holders could get \
                                      one lease at once: use a newer version of the service, or another store";

/// Refuses a service that would grant one lease to two holders.
///
/// The test of false conditions runs on every call. The verdict of the races is stored in the bucket and
/// reused. That saves requests, and prevents a faulty service from passing a later race by chance.
pub(crate) async fn verify(bucket: &Bucket) -> Result<(), DriverError> {
    let path = bucket.paths.probe();
    check_false_conditions(bucket, &path).await?;

    let are_writes_atomic = match bucket.read_text(&path).await? {
        Some((_, verdict)) if verdict == ATOMIC => true,
        Some((_, verdict)) if verdict == NOT_ATOMIC => false,
        untested => race_and_record(bucket, &path, untested.map(|(revision, _)| revision)).await?,
    };

    if are_writes_atomic {
        return Ok(());
    }
    let why = format!("this service {TWO_WINNERS}. To have it tested again, delete the object {path}");
    Err(StoreErrorKind::Config(why.into()).into())
}

/// Runs the races, stores the verdict in the probe object, and returns whether writes are atomic. `revision`
/// is that of the probe object, if it exists.
///
/// A failure to store the verdict is ignored, because the next process then races again.
async fn race_and_record(
    bucket: &Bucket,
    path: &Path,
    revision: Option<Revision>,
) -> Result<bool, DriverError> {
    if !is_atomic(bucket).await? {
        _ = put_probe(bucket, path, NOT_ATOMIC, PutMode::Overwrite).await;
        return Ok(false);
    }
    // Another process may have seen a fault meanwhile. Its verdict must win, so write on a condition, and
    // read the result back.
    let mode = revision.map_or(PutMode::Create, |revision| PutMode::Update(condition(&revision)));
    _ = put_probe(bucket, path, ATOMIC, mode).await;
    Ok(bucket.read_text(path).await?.is_none_or(|(_, verdict)| verdict != NOT_ATOMIC))
}

/// Tests whether conditional writes are atomic, by racing writes that would each succeed alone.
///
/// `false` proves that they are not. `true` only means that no race had more than one winner.
pub(crate) async fn is_atomic(bucket: &Bucket) -> Result<bool, DriverError> {
    let started_at = Instant::now();
    for _ in 0..ROUNDS {
        let path = bucket.paths.scratch();
        let round_result = run_round(bucket, &path).await;
        // A failed delete is harmless, because nothing reads the object.
        _ = bucket.delete(&path).await;
        let has_passed = round_result?;
        if !has_passed {
            return Ok(false);
        }
        if started_at.elapsed() > MAX_RACE_DURATION {
            break;
        }
    }
    Ok(true)
}

/// Races to create the object at `path`, and then to replace it. Returns `false` if either race had several
/// winners.
async fn run_round(bucket: &Bucket, path: &Path) -> Result<bool, DriverError> {
    match &*race_writes(bucket, path, PutMode::Create).await? {
        // The winner's response was lost, so there is no revision for the second race.
        [] => Ok(true),
        [created] => {
            // A service that allows one write a second for each object refuses them all, so an error counts
            // as a race without a winner.
            let replaced = race_writes(bucket, path, PutMode::Update(condition(created))).await;
            Ok(replaced.unwrap_or_default().len() <= 1)
        }
        _ => Ok(false),
    }
}

/// Runs one race, and returns the revisions of the writes that succeeded. Some services answer the losers
/// with errors instead of conflicts, so this returns an error only if every write does.
async fn race_writes(bucket: &Bucket, path: &Path, mode: PutMode) -> Result<Vec<Revision>, DriverError> {
    // The contents are random, because equal contents would have equal ETags.
    let write = |_| bucket.put(path, AttemptId::random().to_hex(), mode.clone());
    let mut writes: FuturesUnordered<_> = (0..WRITERS).map(write).collect();

    let mut failures = 0;
    while let Some(result) = writes.next().await {
        match result {
            Ok(Some(first)) => {
                let others: Vec<_> = writes.take_until(sleep(STRAGGLER_TIMEOUT)).collect().await;
                let other_winners = others.into_iter().filter_map(|result| result.ok().flatten());
                return Ok(other_winners.chain([first]).collect());
            }
            Ok(None) => {}
            Err(error) if failures + 1 == WRITERS => return Err(error),
            Err(_) => failures += 1,
        }
    }
    Ok(Vec::new())
}

/// Writes the probe object, with a few retries. `object_store` does not retry a conditional write whose
/// connection was closed, but writing the probe twice is harmless.
async fn put_probe(
    bucket: &Bucket,
    path: &Path,
    text: &'static str,
    mode: PutMode,
) -> Result<Option<Revision>, DriverError> {
    let started_at = Instant::now();
    for _ in 0..PROBE_RETRIES {
        match bucket.put_with_retries(path, text, mode.clone()).await {
            Err(error) if error.is_unknown() && started_at.elapsed() < QUICK_FAILURE_LIMIT => {}
            result => return result,
        }
    }
    bucket.put_with_retries(path, text, mode).await
}

/// Checks that the service rejects a create of the existing probe object, and an update with a wrong
/// revision. Creates the probe object if it is missing.
async fn check_false_conditions(bucket: &Bucket, path: &Path) -> Result<(), DriverError> {
    let write = |mode| put_probe(bucket, path, UNTESTED, mode);
    // Services compare either the ETag or the version, so both get a value that the object does not have.
    let impossible = UpdateVersion { e_tag: Some(format!("\"{:032}\"", 0)), version: Some("1".to_owned()) };
    for is_first_pass in [true, false] {
        let update = PutMode::Update(impossible.clone());
        let (created, updated) = tokio::join!(write(PutMode::Create), write(update));
        match (created?, updated?) {
            (None, None) => return Ok(()),
            // The very first write creates the object. Some services ignore conditions if the object does not
            // exist. So a success proves a fault only in the second pass.
            _ if is_first_pass => {}
            (_, Some(_)) => return Err(ignored_condition_error("If-Match")),
            (Some(_), None) => return Err(ignored_condition_error("If-None-Match")),
        }
    }
    Ok(())
}

fn ignored_condition_error(header: &str) -> DriverError {
    let why = format!(
        "this service ignores the condition of a write ({header}), so two holders could get one lease at once: use \
         a newer version of the service, or another store"
    );
    StoreErrorKind::Config(why.into()).into()
}
