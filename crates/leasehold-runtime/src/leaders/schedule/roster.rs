//! Tracks which definitions of a schedule have a live replica.
//!
//! During a rollout, replicas may define a schedule differently. One definition is in force, and *displaces*
//! the others. When all its replicas are gone, it is *abandoned*, and the others go back to their own.
//!
//! To detect that, each replica keeps an entry in a *roster*, a list in the store whose entries expire. There
//! is one roster per definition. An empty roster proves nothing: the store may have lost it, or the replicas
//! may run a release that makes no entries. So a replica whose definition can displace others also leaves a
//! *marker*, an entry that outlives it. A roster with only the marker means that the definition is abandoned.
//!
//! Replicas with one definition may have different versions of the job. The id of an entry begins with its
//! replica's version, if it has one. An entry without a version counts for all of them.
//!
//! The roster also says whom to notify when the schedule's stored state, the ledger, changes. A replica whose
//! next run is far off would otherwise not notice for a long time.

use super::settings::Settings;
use crate::{
    client::messenger::MessengerMsg,
    node::{
        context::Context,
        presence::{Marker, Refresh, RosterEntry},
    },
    support::{reply::Callback, seed},
};
use futures_util::future::join_all;
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, Message, TraceContext,
    schedule::{Definition, Ledger},
};
use std::{collections::BTreeSet, time::Duration};

/// The first ttl of the entry of a replica that has displaced a definition. It doubles with each refresh, so
/// a short-lived canary is soon forgotten, and a long-lived replica makes few requests.
const FIRST_TTL: Duration = Duration::from_secs(10);
/// The longest ttl of an entry, and so the longest time for which a killed replica counts as alive.
const MAX_TTL: Duration = Duration::from_hours(4);
/// How often an entry is written within its ttl.
const REFRESHES_PER_TTL: u32 = 2;
/// The priority that distinguishes a replica's entry from the marker.
const REPLICA_PRIORITY: i32 = 0;
/// How long a replica that stops waits for the store to remove its entry.
pub(super) const WITHDRAW_TIMEOUT: Duration = Duration::from_millis(500);

/// The first bytes of an id whose next four are the hash of a job's version.
const JOB_TAG: [u8; 4] = *b"job:";

/// The kind of the message that asks a replica to read the ledger. Its `lease` field names the roster, and it
/// has no body.
const LEDGER_CHANGED: &str = "ledger-changed";

/// Hashes a text with FNV-1a, which gives the same result in every build.
pub(super) fn hash(text: &str) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;
    text.bytes().fold(OFFSET_BASIS, |state, byte| (state ^ u64::from(byte)).wrapping_mul(PRIME))
}

/// Returns the name of a definition's roster. The name is short and has a fixed form, so `None`, for an
/// invalid name, is not expected. Callers then do without the roster.
fn roster_name(schedule: &LeaseName, definition: &Definition) -> Option<LeaseName> {
    let digest = hash(&format!("{schedule}\n{definition:#}"));
    LeaseName::new(format!("definition~{digest:016x}").as_str()).ok()
}

/// Returns a random id for the entry of a replica with this version of the job.
fn entry_id(job: Option<u32>) -> AttemptId {
    let mut bytes = *AttemptId::random().as_bytes();
    if let Some(job) = job {
        bytes[..8].copy_from_slice(&[JOB_TAG, job.to_be_bytes()].concat());
    }
    AttemptId::from_bytes(bytes)
}

/// Returns whether an entry is that of a replica which may have this version of the job.
fn may_have_job(entry: &Candidacy, job: Option<u32>) -> bool {
    let tagged = entry.id.as_bytes().strip_prefix(&JOB_TAG);
    entry.priority == REPLICA_PRIORITY
        && tagged.zip(job).is_none_or(|(bytes, job)| bytes.starts_with(&job.to_be_bytes()))
}

/// Keeps this replica on the roster of its definition until the result is dropped. `has_displaced` is whether
/// its definition or job has replaced another one.
pub(super) fn enter(settings: &Settings, has_displaced: bool) -> Option<RosterEntry> {
    let name = roster_name(&settings.name, settings.definition())?;
    let entry = Candidacy {
        name,
        replica: settings.ctx.replica.clone(),
        id: entry_id(settings.deploy().job),
        priority: REPLICA_PRIORITY,
    };
    let can_displace = has_displaced || settings.definition().revision > 0;
    let marker = if can_displace { Some(Marker) } else { None };
    let ttl = if has_displaced { FIRST_TTL } else { MAX_TTL };
    let refresh = Refresh { ttl, max_ttl: MAX_TTL, refreshes_per_ttl: REFRESHES_PER_TTL, marker };
    Some(RosterEntry::keep(&settings.ctx, entry, Duration::ZERO, refresh))
}

/// Returns whether all replicas with the definition and the job of `ledger` are known to be gone; `false` if
/// the store fails. With `needs_marker`, a roster without a marker is no proof.
pub(super) async fn is_abandoned(settings: &Settings, ledger: &Ledger, needs_marker: bool) -> bool {
    let Some(name) = roster_name(&settings.name, &ledger.definition) else { return false };
    let Ok(roster) = settings.ctx.store.candidates(&name).await else { return false };
    let job = ledger.deploy().job;
    !roster.iter().any(|entry| may_have_job(entry, job)) && (!needs_marker || roster.iter().any(Marker::is))
}

/// Reads the roster of a definition, without its marker. Returns `None` if the store fails.
async fn replicas(settings: &Settings, definition: &Definition) -> Option<Vec<Candidacy>> {
    let name = roster_name(&settings.name, definition)?;
    let mut roster = settings.ctx.store.candidates(&name).await.ok()?;
    roster.retain(|entry| entry.priority == REPLICA_PRIORITY);
    Some(roster)
}

/// Returns whether a replica with this definition may be alive. Returns `true` if the store fails, because a
/// live replica cannot be ruled out then.
pub(super) async fn may_have_replicas(settings: &Settings, definition: &Definition) -> bool {
    replicas(settings, definition).await.is_none_or(|entries| !entries.is_empty())
}

/// Asks the replicas with this definition to read the ledger. Store errors are ignored, because a replica
/// that misses the message still sees the change at its next regular read.
pub(super) async fn notify(settings: &Settings, definition: &Definition) {
    let entries = replicas(settings, definition).await.unwrap_or_default();
    let Some(first) = entries.first() else { return };
    let message = Message {
        from: settings.ctx.replica.clone(),
        lease: first.name.clone(),
        kind: LEDGER_CHANGED.into(),
        body: [].into(),
        trace: TraceContext::default(),
    };
    let receivers: BTreeSet<_> = entries.iter().map(|entry| &entry.replica).collect();
    join_all(receivers.into_iter().map(|to| settings.ctx.store.send(to, &message))).await;
}

/// Receives the messages of [`notify`] until it is dropped.
pub(super) struct Subscription {
    ctx: Context,
    name: LeaseName,
    /// Distinguishes this subscription from others to the same name.
    id: u64,
}

impl Subscription {
    /// Calls `on_change` for each notification addressed to this replica's definition.
    pub(super) fn start(settings: &Settings, on_change: impl Fn() + Send + Sync + 'static) -> Option<Self> {
        let name = roster_name(&settings.name, settings.definition())?;
        let id = seed::fresh();
        let reader = Callback::new(move |message: Message| {
            if &*message.kind == LEDGER_CHANGED {
                on_change();
            }
        });
        let _ = settings.ctx.messenger.cast(MessengerMsg::Subscribe { name: name.clone(), id, reader });
        Some(Self { ctx: settings.ctx.clone(), name, id })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let _ = self.ctx.messenger.cast(MessengerMsg::Unsubscribe { name: self.name.clone(), id: self.id });
    }
}
