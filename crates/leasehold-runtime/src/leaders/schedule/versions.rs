//! Tracks which versions of a job belong to which definitions of its schedule.
//!
//! All replicas follow the definition (timetable and policies) in the *ledger*, the store's record of the
//! schedule, but each runs its own code. So a replica with a [job
//! version](super::ScheduleBuilder::job_version) runs the slots of another definition only if that is known
//! to have the same job. It runs none while the ledger says that another version of the job is in force.
//!
//! Each replica records a [`VersionEntry`] in the *roster* `versions~HASH`, a list in the store whose entries
//! expire. Unlike the ledger, it has the jobs of all replicas, and not only the one in force. Entries are
//! not withdrawn, so they outlast a restart. A definition without entries is assumed to have a different job.

use super::{job::JobVersion, roster::hash, settings::Settings};
use crate::observe::telemetry;
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, StoreError,
    internal::sync::lock,
    schedule::{Definition, Ledger},
};
use std::time::Duration;

/// The ttl of an entry. It is renewed at the first read of the ledger after half of that.
const TTL: Duration = Duration::from_hours(24);

/// States that some replica has this definition and this job version. It is stored as the 128-bit id of a
/// roster entry, with the definition in the high half.
struct VersionEntry {
    definition_hash: u64,
    job_hash: u64,
}

impl VersionEntry {
    fn encode(&self) -> AttemptId {
        let bits = (u128::from(self.definition_hash) << u64::BITS) | u128::from(self.job_hash);
        AttemptId::from_bytes(bits.to_be_bytes())
    }

    fn decode(id: AttemptId) -> Self {
        let bits = u128::from_be_bytes(*id.as_bytes());
        Self { definition_hash: (bits >> u64::BITS) as u64, job_hash: bits as u64 }
    }
}

impl JobVersion {
    /// Returns whether the definitions whose hashes pass `is_selected` have at least one entry, and all their
    /// entries have this job version.
    async fn matches_all_entries(
        &self,
        settings: &Settings,
        is_selected: impl Fn(u64) -> bool,
    ) -> Result<bool, StoreError> {
        let entries = settings.ctx.store.candidates(&roster_name(settings)).await?;
        let mut versions = entries
            .iter()
            .map(|entry| VersionEntry::decode(entry.id))
            .filter(|version| is_selected(version.definition_hash))
            .peekable();
        Ok(versions.peek().is_some() && versions.all(|version| version.job_hash == self.hash))
    }
}

/// Returns the name of the roster with the schedule's version entries.
fn roster_name(settings: &Settings) -> LeaseName {
    let name = format!("versions~{:016x}", hash(settings.name.as_str()));
    LeaseName::new(name.as_str()).expect("it is a valid name")
}

/// Returns the hash that identifies `definition` in a [`VersionEntry`].
fn hash_definition(definition: &Definition) -> u64 {
    hash(&format!("{definition:#}"))
}

/// Records this replica's definition and job version, if the entry is due for renewal. After a failure, the
/// next read of the ledger tries again.
pub(super) async fn announce(settings: &Settings) {
    let Some(version) = &settings.version else { return };
    let now = settings.ctx.now();
    if lock(&version.state).renew_at.is_some_and(|at| now < at) {
        return;
    }
    let id = VersionEntry { definition_hash: hash_definition(settings.definition()), job_hash: version.hash }
        .encode();
    let replica = settings.ctx.replica.clone();
    let entry = Candidacy { name: roster_name(settings), replica, id, priority: 0 };
    match settings.ctx.store.announce(&[(entry, TTL)]).await {
        Ok(()) => lock(&version.state).renew_at = Some(now.after(TTL / 2)),
        Err(error) => telemetry::roster_request_failed(&settings.name, &error),
    }
}

/// Asks the store whether the definition in force has this replica's job, and caches the answer for
/// [`is_outdated`].
pub(super) async fn compare(settings: &Settings, in_force: &Definition) -> Result<(), StoreError> {
    if let Some(version) = &settings.version
        && in_force != settings.definition()
    {
        let in_force_hash = hash_definition(in_force);
        let is_same = version.matches_all_entries(settings, |entry_hash| entry_hash == in_force_hash).await?;
        lock(&version.state).compatible_definition = if is_same { Some(in_force.clone()) } else { None };
    }
    Ok(())
}

/// Returns whether this replica must leave the slots to others, because the job in force is another one, or
/// belongs to another definition and is not known to be the same. A job without a version always runs.
pub(super) fn is_outdated(settings: &Settings, ledger: &Ledger) -> bool {
    let Some(version) = &settings.version else { return false };
    let has_other_job = ledger.deploy().has_other_job(settings.deploy());
    if ledger.definition == *settings.definition() {
        // With `led_by`, no other replica could run the slots in place of the leader.
        return has_other_job && settings.led_by.is_none();
    }
    has_other_job || lock(&version.state).compatible_definition.as_ref() != Some(&ledger.definition)
}

/// Returns whether this replica may run the slots that earlier definitions left open. If its job has a
/// version, definitions other than `in_force` must be on record, all with that version.
pub(super) async fn inherits_slots(settings: &Settings, in_force: &Definition) -> Result<bool, StoreError> {
    let Some(version) = &settings.version else { return Ok(true) };
    let in_force_hash = hash_definition(in_force);
    version.matches_all_entries(settings, |entry_hash| entry_hash != in_force_hash).await
}
