//! `status`: shows leases with their holders, groups of shards, semaphores, schedules and feeds.

mod all;
pub(super) mod failure;
mod feeds;
pub(super) mod groups;
pub(super) mod named;
mod report;
pub(super) mod runs;
pub(super) mod schedules;
pub(super) mod seats;
pub(super) mod semaphores;
pub(super) mod table;

use crate::{
    cli::{Common, Status},
    events::{Past, ms},
    exit::Exit,
    session::Session,
};
use failure::Failure;
use feeds::Feeds;
use jiff::Timestamp;
use leasehold::Predecessor;
use leasehold_core::{Candidacy, LeaseRecord, LeaseState};
use report::Report;
use seats::SharerList;
use serde::Serialize;

/// One lease as `--json` shows it. A *term* is one uninterrupted period of holding the lease.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) lease: String,
    /// `held`, `reserved` (for a successor that has not acquired it yet) or `vacant`.
    pub(crate) state: &'static str,
    /// The fencing token of the current term, or of the last one if the lease is not held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fence: Option<u64>,
    /// The holder, or the successor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replica: Option<String>,
    /// The time until the term or the reservation expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remaining_ms: Option<u64>,
    /// When the term began, in RFC 3339, by this host's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_for_ms: Option<u64>,
    /// Whether the store notices a crash of the holder at once, without waiting for the ttl.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) crash_witness: bool,
    /// The replicas that hold the lease together, if it is shared like a read lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shared: Option<SharerList>,
    pub(crate) predecessor: PreviousTerm,
    /// The replicas that wait for the lease, in queue order.
    pub(crate) candidates: Vec<Waiter>,
}

/// The lease's previous term, and how it ended.
#[derive(Debug, Serialize)]
pub(crate) struct PreviousTerm {
    #[serde(flatten)]
    pub(crate) past: Past,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replica: Option<String>,
    /// Who ended the term, if it was released by force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) by: Option<String>,
    /// The reason that was given for a forced release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// Set if the term's work has failed. Its `fate` is then `released` or `handed-off`.
    #[serde(flatten)]
    pub(crate) failure: Option<Failure>,
}

/// A replica that waits for a lease or a semaphore.
#[derive(Debug, Serialize)]
pub(crate) struct Waiter {
    pub(crate) replica: String,
    priority: i32,
    /// Whether it wants to share the lease, rather than hold it exclusively.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shared: bool,
}

/// Prints the status of the given names, or of the whole store if there are none.
pub(super) async fn status(Status { list, at }: Status, common: Common) -> Result<Exit, Exit> {
    let session = Session::open_to_read(common).await?;
    let mut report = Report::new(list.json);
    let read_result = if list.names.is_empty() {
        all::read(&session, &mut report).await
    } else {
        named::read(&session.resolve_names(&list.names).await?, &session, &mut report).await
    };
    // Finish writing the rows that were read, even after a read error.
    let flush_result = report.flush().await;
    read_result?;
    flush_result?;
    // Scripts expect a single object for the name of a lease, which a consumer often has too.
    if list.names.is_empty() || !list.json {
        report.feeds = Box::pin(Feeds::read(at.database.as_deref(), &session.url, &list.names)).await;
    }
    Ok(report.finish())
}

/// Formats the rows as JSON, one object per line. Serializing them cannot fail.
pub(super) fn json(rows: &[impl Serialize]) -> String {
    rows.iter().filter_map(|row| serde_json::to_string(row).ok()).map(|row| row + "\n").collect()
}

impl Row {
    pub(crate) fn of(record: &LeaseRecord, candidates: &[Candidacy]) -> Self {
        let mut row = Self {
            lease: record.name.to_string(),
            state: "vacant",
            fence: record.counter.map(leasehold::Fence::get),
            replica: None,
            remaining_ms: None,
            since: None,
            held_for_ms: None,
            crash_witness: false,
            shared: record.claim().and_then(SharerList::of),
            predecessor: PreviousTerm::of(record),
            // Hints are internal entries of the queue, and do not stand for waiting replicas.
            candidates: candidates.iter().filter(|entry| !entry.is_hint()).map(Waiter::of).collect(),
        };
        match &record.state {
            LeaseState::Vacant => {}
            LeaseState::Reserved { successor, remaining } => {
                row.state = "reserved";
                row.replica = Some(successor.to_string());
                row.remaining_ms = Some(ms(*remaining));
            }
            LeaseState::Held { claim, remaining, held_for, crash_witness } => {
                row.state = "held";
                row.fence = Some(claim.fence.get());
                row.replica = Some(claim.replica.to_string());
                row.remaining_ms = Some(ms(*remaining));
                // Stores that do not know the age of a term report zero.
                if !held_for.is_zero() {
                    let since = Timestamp::now().checked_sub(*held_for);
                    row.since = since.ok().map(|since| format!("{since:.3}"));
                    row.held_for_ms = Some(ms(*held_for));
                }
                row.crash_witness = *crash_witness;
            }
        }
        row
    }

    /// Returns the state to display. In JSON, a shared lease is `held` like any other.
    pub(crate) const fn shown_state(&self) -> &'static str {
        if self.shared.is_some() { "shared" } else { self.state }
    }

    /// Returns the holder, the successor, or at most `limit` sharers.
    pub(crate) fn holders(&self, limit: usize) -> Option<String> {
        self.shared.as_ref().and_then(|sharers| sharers.text(limit)).or_else(|| self.replica.clone())
    }
}

impl Waiter {
    fn of(candidacy: &Candidacy) -> Self {
        let shared = candidacy.id.is_shared();
        Self { replica: candidacy.replica.to_string(), priority: candidacy.priority, shared }
    }

    /// Returns the replica's id, marked if it is waiting for shared access.
    pub(crate) fn text(&self) -> String {
        if self.shared { format!("{} (shared)", self.replica) } else { self.replica.clone() }
    }
}

impl PreviousTerm {
    fn of(record: &LeaseRecord) -> Self {
        let predecessor = &record.predecessor;
        let (by, reason) = match predecessor {
            Predecessor::Forced { by, reason, .. } => (Some(by.to_string()), Some(reason.to_string())),
            _ => (None, None),
        };
        let replica = predecessor.ended().map(|ended| ended.replica.to_string());
        Self { past: predecessor.into(), replica, by, reason, failure: Failure::of(record) }
    }

    /// Returns the word for how the term ended. JSON does not use `failed` as a fate, which would hide `handed-off`.
    pub(crate) const fn shown_fate(&self) -> &'static str {
        if self.failure.is_some() { "failed" } else { self.past.fate }
    }
}
