//! `status NAME…`: finds out what each name refers to, and reads it.
//!
//! A name can be a lease, a schedule, a group of shards (`NAME/shard/N`), or a semaphore, whose leases are
//! called *places* (`NAME/place/N`). This module probes for those leases by name where it can, because
//! several stores implement a listing by prefix as a scan of all names.

use super::{Report, Row, groups::Group, runs::Schedule, schedules, seats, semaphores};
use crate::{
    exit::Exit,
    say,
    session::{Session, report_store_error},
};
use leasehold::{LeaseName, Semaphore, SharedStore, shards::MAX_SHARDS};
use leasehold_core::{
    LeaseRecord, StoreError, StoreErrorKind, Verb, internal::name::masked, schedule::Ledger,
};
use std::fmt::{self, Display};

/// The name suffixes that are probed to detect a group. Every group has at least one of these leases.
const GROUP_LEASES: [&str; 3] = ["layout/named", "shard/0", "layout"];
/// How many places are probed to detect a semaphore. Holders take the lowest free place, so a few are enough.
const PROBED_PLACES: u32 = 4;
/// The size of the first batch in which shards are probed. Later batches grow with the number found.
const MIN_SHARD_BATCH: usize = 16;
/// The size at which those batches stop growing.
const MAX_SHARD_BATCH: usize = 512;

/// The results of reading several leases, each of which can fail separately.
type Records = Vec<Result<LeaseRecord, StoreError>>;

/// Adds everything that has one of these names to `report`.
pub(super) async fn read(names: &[LeaseName], session: &Session, report: &mut Report) -> Result<(), Exit> {
    let store = &session.store;
    let mut rows = Vec::new();
    for name in names {
        let (record, candidates, ledger, group, places) = tokio::join!(
            store.inspect(name),
            store.candidates(name),
            store.ledger(name),
            read_group(name.as_str(), store),
            read_places(name, store),
        );
        let candidates = candidates.map_err(|error| report_store_error(&error))?;
        let group = report.ok_or_report(group).flatten();
        let places: Vec<_> = places.into_iter().filter_map(|place| report.ok_or_report(place)).collect();
        let is_composite = group.is_some() || !places.is_empty();

        if let Some((group, shards)) = group {
            let shards: Vec<_> = shards.into_iter().filter_map(|shard| report.ok_or_report(shard)).collect();
            let roster = session.request(Verb::Candidates, store.candidates(&group.roster)).await?;
            report.groups.push(group.read_row(&shards, &roster, &session.handle).await);
        }
        if !places.is_empty()
            && let Some(roster) = semaphores::roster(name.as_str())
        {
            let waiters = session.request(Verb::Candidates, store.candidates(&roster)).await?;
            report.semaphores.push(semaphores::Row::of(name.as_str(), &places, &waiters));
        }
        // For a group or a semaphore, show the plain lease of the same name only if it was ever held or is awaited.
        if let Some(record) = report.ok_or_report(record)
            && (!is_composite || record.counter.is_some() || !candidates.is_empty())
        {
            warn_of_unknown_shard(&record, session).await;
            rows.push(Row::of(&record, &candidates));
        }

        let ledger = match ledger {
            // Access rules for single leases may deny this read, but still allow a listing.
            Err(error) if is_inaccessible(&error) => ledger_from_listing(name, store).await,
            read => read.map(|stored| stored.map(|stored| (*stored.ledger).clone())),
        };
        if let Some(ledger) = report.ok_or_report(ledger).flatten() {
            let mut schedule = Schedule::new(name.clone(), ledger);
            report.ok_or_report(schedule.read_leases(store).await);
            report.schedules.push(schedules::Row::of(&schedule));
        }
    }

    seats::read(&mut rows, store).await.map_err(|error| report_store_error(&error))?;
    report.print(rows).await
}

/// Looks for the schedule `name` in a listing. A failed listing is treated as empty, so that a user without
/// access to schedules can still see the lease.
async fn ledger_from_listing(name: &LeaseName, store: &SharedStore) -> Result<Option<Ledger>, StoreError> {
    let ledgers = store.ledgers(name.as_str()).await.unwrap_or_default();
    ledgers.into_iter().find(|(schedule, _)| schedule == name).map(|(_, ledger)| ledger).transpose()
}

/// A name that stands for several leases. Its `Display` text tells the user what those leases are called.
pub(crate) enum Composite {
    /// A group of shards.
    Group(LeaseName),
    /// A semaphore, with the places that are held.
    Semaphore(LeaseName, Vec<LeaseName>),
}

impl Composite {
    /// Finds the group or semaphore of this name. Returns `None` if there is none, or if the store fails.
    pub(crate) async fn find(name: &LeaseName, session: &Session) -> Option<Self> {
        let read = Box::pin(async {
            Ok(tokio::join!(read_group(name.as_str(), &session.store), read_places(name, &session.store)))
        });
        let (group, places) = session.handle.ask(Verb::List, || read).await.ok()?;
        if matches!(group, Ok(Some(_))) {
            return Some(Self::Group(name.clone()));
        }
        let held = places.iter().flatten().filter(|place| place.claim().is_some());
        let held = held.map(|place| place.name.clone()).collect();
        places.iter().any(Result::is_ok).then(|| Self::Semaphore(name.clone(), held))
    }

    /// Returns whether this is a semaphore of which no place is held.
    pub(crate) fn is_idle_semaphore(&self) -> bool {
        matches!(self, Self::Semaphore(_, held) if held.is_empty())
    }

    /// Returns whether `lease` is named like a shard, a partition or a place of `name`.
    pub(crate) fn has_member(name: &LeaseName, lease: &LeaseName) -> bool {
        let part = lease.as_str().strip_prefix(name.as_str()).unwrap_or_default();
        let is_numbered = |kind| part.strip_prefix(kind).is_some_and(|index| index.parse::<u32>().is_ok());
        is_numbered("/shard/") || is_numbered("/place/") || part.starts_with("/partition/")
    }
}

impl Display for Composite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => {
                write!(f, "a group, whose leases are {name}/shard/INDEX or {name}/partition/NAME")
            }
            Self::Semaphore(name, held) => {
                write!(f, "a semaphore, whose leases are {name}/place/INDEX")?;
                match &held[..] {
                    [] => Ok(()),
                    [only] => write!(f, " ({only} is held)"),
                    [first, others @ ..] => write!(f, " ({first} and {} more are held)", others.len()),
                }
            }
        }
    }
}

/// Warns if a lease that was never held is named like a shard, but is outside its group's range.
async fn warn_of_unknown_shard(record: &LeaseRecord, session: &Session) {
    if record.counter.is_none()
        && let Some((name, _)) = record.name.as_str().rsplit_once("/shard/")
        && let Ok(Some((group, _))) = read_group(name, &session.store).await
        && let Some(count) = group.count
        && !group.has(record)
    {
        say::note(format_args!(
            "{} is no shard: group {} has the shards 0 to {}",
            record.name,
            masked(name),
            count - 1
        ));
    }
}

/// Returns whether the store denied access to the name, or rejected it as invalid.
const fn is_inaccessible(error: &StoreError) -> bool {
    matches!(error.kind(), StoreErrorKind::Denied | StoreErrorKind::Config(_))
}

/// Reads the leases `NAME/PART`, and returns those that were ever held, along with any read errors.
/// Inaccessible leases are treated as missing.
async fn read_children(name: &str, parts: impl IntoIterator<Item: Display>, store: &SharedStore) -> Records {
    let names: Vec<_> =
        parts.into_iter().flat_map(|part| LeaseName::from_stored(format!("{name}/{part}"))).collect();
    let mut records = store.inspect_all(&names).await;
    records.retain(|result| match result {
        Ok(record) => record.counter.is_some(),
        Err(error) => !is_inaccessible(error),
    });
    // An outage fails every read in the same way, so keep only one of consecutive errors of a kind.
    records.dedup_by(|a, b| matches!((a, b), (Err(a), Err(b)) if a.kind() == b.kind()));
    records
}

/// Reads the places of the semaphore `name` that were ever held. Empty if there is no such semaphore.
pub(crate) async fn read_places(name: &LeaseName, store: &SharedStore) -> Records {
    let name = format!("{}/place", name.as_str());
    let mut places = read_children(&name, 0..PROBED_PLACES, store).await;
    if places.iter().any(Result::is_ok) {
        places.extend(read_children(&name, PROBED_PLACES..Semaphore::MAX_LIMIT, store).await);
    }
    places
}

/// Reads the group `name` and the leases of its shards. Returns `None` if there is no such group.
pub(crate) async fn read_group(
    name: &str,
    store: &SharedStore,
) -> Result<Option<(Group, Records)>, StoreError> {
    let find_group = |records: &Records| {
        records.iter().flatten().filter_map(Group::from_marker).find(|group| group.name == name)
    };
    let mut markers = read_children(name, GROUP_LEASES, store).await;
    // No lease was found. If there is no error either, the list is empty and the group does not exist.
    if markers.iter().all(Result::is_err) {
        return match markers.pop() {
            Some(Err(error)) => Err(error),
            _ => Ok(None),
        };
    }

    if find_group(&markers).is_none() {
        // A group is identified by a marker lease whose name contains the shard count. To avoid a listing,
        // guess the count from the number of shard leases, which is right once every shard has been held.
        let shards = probe_shards(name, store).await;
        if let Some(group) =
            find_group(&read_children(name, [format!("layout/{}-sha256", shards.len())], store).await)
        {
            return Ok(Some((group, shards)));
        }
        markers = store.list(&format!("{name}/layout/")).await?;
    }

    let Some(group) = find_group(&markers) else { return Ok(None) };
    let shards = store.list(&group.prefix).await?;
    Ok(Some((group, shards)))
}

/// Reads the leases `NAME/shard/0`, `NAME/shard/1` and so on in batches, until a batch lacks one of them.
async fn probe_shards(name: &str, store: &SharedStore) -> Records {
    let mut shards = Vec::new();
    let mut next_index = 0;
    while shards.len() == next_index && next_index < MAX_SHARDS as usize {
        let batch = next_index..next_index + next_index.clamp(MIN_SHARD_BATCH, MAX_SHARD_BATCH);
        next_index = batch.end;
        shards.extend(read_children(&format!("{name}/shard"), batch, store).await);
    }
    shards
}
