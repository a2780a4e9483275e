//! Builds the spec of a lease, for other clients: `kubectl get lease`, and the leader election of client-go.
//!
//! Like leasehold, these clients consider a lease held until it has gone unrenewed for its full duration.

use k8s_openapi::{
    api::coordination::v1::LeaseSpec, apimachinery::pkg::apis::meta::v1::MicroTime, jiff::Timestamp,
};
use leasehold_core::{
    driver::Content,
    internal::lease::{Lease, Owner},
};
use std::time::Duration;

/// client-go reads `renewTime` in whole seconds, so it may notice a renewal later by up to this time.
const RENEW_TIME_RESOLUTION: Duration = Duration::from_secs(1);
/// The duration of a lease without a holder. client-go writes the same when it releases a lease.
const RELEASED_DURATION_SECS: u128 = 1;

/// Builds the spec of a lease, with the fields that client-go sets. `previous` is the spec being replaced.
pub(crate) fn build(content: &Content, previous: Option<&LeaseSpec>) -> LeaseSpec {
    // Parsing cannot fail, because leasehold has just produced this text.
    let lease = Lease::from_text(&content.value).unwrap_or_default();
    let (holder, since) = match &lease.owner {
        Owner::Holder(holder) => (holder.replica.as_str(), holder.since),
        // A lease that is reserved for a successor must look held to other clients.
        Owner::Successor(successor) => (successor.as_str(), None),
        Owner::Nobody => ("", None),
    };
    // The ttl is padded and rounded up, so that client-go does not consider the lease expired too early.
    let duration_secs = match content.ttl {
        Some(ttl) if !holder.is_empty() => (ttl + RENEW_TIME_RESOLUTION).as_nanos().div_ceil(1_000_000_000),
        _ => RELEASED_DURATION_SECS,
    };

    let is_new_holder = !holder.is_empty()
        && previous.is_some_and(|previous| previous.holder_identity.as_deref() != Some(holder));
    let transitions = previous.and_then(|previous| previous.lease_transitions).unwrap_or(0);

    let last_renew_time =
        if is_new_holder { None } else { previous.and_then(|previous| previous.renew_time.as_ref()) };
    let mut earliest = earliest_renew_time(last_renew_time, content.ttl);

    // The holders of a shared lease write far more often than a single holder, and would push `renewTime`
    // ever further ahead of the clock. Once it leads by more than a ttl, it is reset: client-go takes any
    // change for a renewal, even a step back.
    let is_shared = lease.holder().is_some_and(|holder| holder.replica.is_shared());
    if is_shared
        && let (Some(next), Some(now), Some(ttl)) = (earliest, content.written, content.ttl)
        && Duration::from_millis(next.saturating_sub(now)) > ttl
    {
        earliest = None;
    }

    LeaseSpec {
        holder_identity: Some(holder.to_owned()),
        lease_duration_seconds: Some(i32::try_from(duration_secs).unwrap_or(i32::MAX)),
        acquire_time: since.or(content.written).and_then(micro_time),
        // `written` is an estimate of the server's time, and can step back. Take the maximum, so that
        // `renewTime` is before neither the acquisition nor `earliest`.
        renew_time: content.written.max(since).max(earliest).and_then(micro_time),
        lease_transitions: Some(transitions.saturating_add(is_new_holder.into())),
        ..LeaseSpec::default()
    }
}

/// Returns the lowest `renewTime` for the next write, in milliseconds since 1970: one step after `previous`.
///
/// client-go notices a renewal only if `renewTime` changes. The clock alone does not ensure that, because it
/// can go back when another API server answers. The step is small enough that renewals at the usual rate,
/// three per ttl, do not run ahead of the clock.
fn earliest_renew_time(previous: Option<&MicroTime>, ttl: Option<Duration>) -> Option<u64> {
    let step = (ttl? / 3).min(RENEW_TIME_RESOLUTION).as_millis();
    let previous = u64::try_from(previous?.0.as_millisecond()).ok()?;
    previous.checked_add(step.try_into().ok()?)
}

/// Converts milliseconds since 1970 to a `MicroTime`.
fn micro_time(milliseconds: u64) -> Option<MicroTime> {
    Timestamp::from_millisecond(milliseconds.try_into().ok()?).ok().map(MicroTime)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::foreign;
    use leasehold_core::LeaseName;

    /// The clock can go back when another server answers, or when it is set.
    #[test]
    fn renew_time_advances_when_clock_stalls_or_steps_back() {
        let held = LeaseSpec {
            holder_identity: Some("a".into()),
            lease_duration_seconds: Some(10),
            ..LeaseSpec::default()
        };
        let content = foreign::read(&LeaseName::new("feed").unwrap(), &held, None, None).unwrap();
        let at = |seconds: u64| Content { written: Some(seconds * 1_000), ..content.clone() };
        let mut previous = build(&at(1_000), None);
        let mut renew_times = Vec::new();
        for clock in [1_003, 1_003, 990, 993, 996, 1_020] {
            previous = build(&at(clock), Some(&previous));
            // The server's records have whole seconds.
            renew_times.push(previous.renew_time.as_ref().unwrap().0.as_second());
        }
        assert_eq!(renew_times, [1_003, 1_004, 1_005, 1_006, 1_007, 1_020]);
    }

    #[test]
    fn shared_renew_time_changes_on_each_write_with_bounded_drift() {
        let mut previous = LeaseSpec {
            holder_identity: Some("(shared)".into()),
            lease_duration_seconds: Some(10),
            ..LeaseSpec::default()
        };
        let content = foreign::read(&LeaseName::new("repo").unwrap(), &previous, None, None).unwrap();
        let second =
            |spec: &LeaseSpec| spec.renew_time.as_ref().map(|time| time.0.as_second().unsigned_abs());
        for now in (1_000_000..1_010_000).step_by(30) {
            let spec = build(&Content { written: Some(now), ..content.clone() }, Some(&previous));
            assert_ne!(second(&spec), second(&previous));
            assert!(second(&spec) <= Some(now / 1_000 + 10), "{spec:?} at {now}");
            previous = spec;
        }
    }
}
