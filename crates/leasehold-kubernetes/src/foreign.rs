//! Reads a lease that another client has written: the leader election of client-go, or a person with
//! `kubectl`.
//!
//! Such a client changes the `spec`, and leaves leasehold's annotations untouched. It has no fencing tokens,
//! so each of its terms (a period with one holder) gets one here: higher than that of the term before, and
//! lower than that of the term after.

use k8s_openapi::api::coordination::v1::{Lease as Object, LeaseSpec};
use leasehold_core::{
    AcquireRequest, AttemptId, Fence, LeaseName, ReplicaId, TraceContext,
    driver::{Content, Document, Liveness},
    internal::{
        lease::{Decision, Lease},
        name::MAX_NAME_BYTES,
    },
};
use std::time::Duration;

/// What leasehold last wrote to a lease.
pub(crate) struct LeaseholdWrite {
    pub(crate) content: Content,
    pub(crate) spec: LeaseSpec,
}

/// Derives the content of a lease from its spec, and from what leasehold last wrote. `written` is the result
/// of [`last_write_time`].
///
/// # Errors
/// A description of the problem, if the text that leasehold wrote cannot be parsed.
pub(crate) fn read(
    name: &LeaseName,
    spec: &LeaseSpec,
    leasehold_write: Option<&LeaseholdWrite>,
    written: Option<u64>,
) -> Result<Content, String> {
    let last_lease = match leasehold_write {
        Some(write) => Lease::from_text(&write.content.value)?,
        None => Lease::default(),
    };
    // The other client has ended leasehold's term, if there was one.
    let mut lease = last_lease.settled(Liveness::Expired);

    let transitions = spec.lease_transitions.unwrap_or(0);
    let foreign_terms = count_foreign_terms(transitions, leasehold_write);
    let holder = spec.holder_identity.as_deref().unwrap_or_default();
    let acquired_at_micros = spec.acquire_time.as_ref().map_or(0, |time| time.0.as_microsecond());

    // Replay the latest foreign term as an acquisition. `floor` skips one token for each earlier foreign
    // term: after token 7 and three foreign terms, the floor is 9, and the new token is above that.
    if !holder.is_empty() || foreign_terms > 0 {
        let floor = lease.fence.map_or(0, Fence::get) + foreign_terms.saturating_sub(1);
        let request = AcquireRequest {
            name: name.clone(),
            replica: to_replica_id(holder),
            attempt: derive_attempt_id(transitions, acquired_at_micros),
            ttl: Duration::ZERO,
            floor: Fence::new(floor).ok(),
            crash_witness: false,
            trace: TraceContext::NONE,
        };
        // A time of 0 stands for a spec without `acquireTime`.
        let acquired_at_ms = u64::try_from(acquired_at_micros / 1_000).ok().filter(|millis| *millis > 0);
        if let Decision::Write(next, _) = lease.acquire(Liveness::Expired, acquired_at_ms, &request) {
            lease = next.lease;
        }
    }
    if holder.is_empty() {
        // The other client has released the lease, so its term has ended too.
        lease = lease.settled(Liveness::Expired);
    }

    let duration_secs = u64::try_from(spec.lease_duration_seconds.unwrap_or(0)).unwrap_or(0);
    let version = leasehold_write.map_or("", |write| &*write.content.version);
    Ok(Content {
        value: lease.to_text(),
        // The version stays the same as long as the other client holds the lease. `last_renewal_time`
        // recognises it by the slashes.
        version: format!("{version}/{transitions}/{acquired_at_micros}/{holder}").into(),
        ttl: (!holder.is_empty()).then(|| Duration::from_secs(duration_secs)),
        writes: 0,
        written,
        place: 0,
        attachment: leasehold_write.and_then(|write| write.content.attachment.clone()),
    })
}

/// Returns how many terms other clients have begun since leasehold's last write, given the current
/// `leaseTransitions`.
fn count_foreign_terms(transitions: i32, leasehold_write: Option<&LeaseholdWrite>) -> u64 {
    let terms = match leasehold_write {
        Some(write) => transitions.saturating_sub(write.spec.lease_transitions.unwrap_or(0)),
        // Another client created the lease, and its first term did not count as a transition.
        None => transitions.saturating_add(1),
    };
    // A person may have set any number, so the result can be negative.
    u64::try_from(terms).unwrap_or(0)
}

/// Returns an upper bound for the time of the object's last write, in milliseconds by the server's clock.
/// Returns `None` if `managedFields`, where the server records such times, does not cover renewals.
pub(crate) fn last_write_time(object: &Object) -> Option<u64> {
    let managers = object.metadata.managed_fields.as_ref()?;
    let mut fields = managers.iter().filter_map(|manager| manager.fields_v1.as_ref());
    let covers_renewals = fields.any(|set| set.0.pointer("/f:spec/f:renewTime").is_some());
    if !covers_renewals {
        return None;
    }
    let times: Option<Vec<_>> =
        managers.iter().map(|manager| Some(manager.time.as_ref()?.0.as_second())).collect();
    let latest_second = times?.into_iter().max()?;
    // The server cuts off the fraction of the second, so round up.
    u64::try_from((latest_second + 1) * 1_000).ok()
}

/// Returns when the holder last renewed a lease, in milliseconds since 1970. For another client, this is its
/// `renewTime`, capped at the server's time of the write, because the client's clock may be wrong.
pub(crate) fn last_renewal_time(document: &Document) -> Option<u64> {
    let Content { version, written, .. } = &document.content;
    // Only the versions that `read` derives for other clients contain a slash.
    if !version.contains('/') {
        return *written;
    }
    let spec = serde_json::from_str::<Object>(&document.revision).ok()?.spec?;
    let renew_time =
        spec.renew_time.and_then(|time| u64::try_from(time.0.as_millisecond()).ok()).unwrap_or(0);
    Some(written.map_or(renew_time, |written| written.min(renew_time)))
}

/// Converts a holder identity, which may be any text, to a valid replica id. Returns a placeholder if no
/// valid id remains, as for the empty identity after a release.
fn to_replica_id(identity: &str) -> ReplicaId {
    let mut name: String = identity.chars().filter(|c| !c.is_control()).collect();
    name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
    ReplicaId::new(name).unwrap_or_else(|_| ReplicaId::new("another client").expect("a name"))
}

/// Derives the id of another client's acquisition. It stays the same throughout that client's term.
fn derive_attempt_id(transitions: i32, acquired_at_micros: i64) -> AttemptId {
    // The layout is four zero bytes, the number of transitions, and the time of the acquisition.
    let mut bytes = [0; 16];
    bytes[4..8].copy_from_slice(&transitions.to_be_bytes());
    bytes[8..].copy_from_slice(&acquired_at_micros.to_be_bytes());
    AttemptId::from_bytes(bytes)
}
