//! Which definitions of a schedule have a living replica.
//!
//! Each replica is a candidate on a roster that is named after its definition. One whose definition can displace others also leaves a
//! marker there, which outlives it. A marker without candidates means that the definition is abandoned. An empty roster means nothing:
//! the store may have lost it, or the replicas are of a version that does not enter.

use super::settings::Settings;
use crate::presence::{Marker, Refresh, RosterEntry};
use leasehold_core::{AttemptId, Candidacy, LeaseName, schedule::Definition};
use std::time::Duration;

/// The first and the longest ttl of an entry. It doubles with each announcement, so a canary that is killed soon is soon
/// forgotten, and a settled replica costs next to nothing.
const TTLS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_hours(4));
/// How long a replica that stops waits for the store to remove its entry.
pub(super) const WITHDRAW_TIMEOUT: Duration = Duration::from_millis(500);

/// The name of a definition's roster, by FNV-1a, which is the same in every build.
fn roster(schedule: &LeaseName, definition: &Definition) -> Option<LeaseName> {
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = format!("{schedule}\n{definition:#}").bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    LeaseName::new(format!("definition~{hash:016x}").as_str()).ok()
}

/// Keeps this replica on the roster of its definition.
pub(super) fn enter(settings: &Settings, has_displaced: bool) -> Option<RosterEntry> {
    let name = roster(&settings.name, settings.definition())?;
    let own = Candidacy { name, replica: settings.ctx.replica.clone(), id: AttemptId::random(), priority: 0 };
    let marker = (has_displaced || settings.definition().revision > 0).then_some(Marker);
    let refresh =
        Refresh { ttl: if has_displaced { TTLS.0 } else { TTLS.1 }, longest: TTLS.1, times: 2, marker };
    Some(RosterEntry::keep(&settings.ctx, own, Duration::ZERO, refresh))
}

/// Whether all replicas that had this definition are known to be gone.
pub(super) async fn is_abandoned(settings: &Settings, definition: &Definition) -> bool {
    let Some(name) = roster(&settings.name, definition) else { return false };
    settings.ctx.store.candidates(&name).await.is_ok_and(|roster| Marker::is_alone(&roster))
}
