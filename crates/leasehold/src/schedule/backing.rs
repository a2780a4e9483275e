//! Which definitions of a schedule have a living replica.
//!
//! Each replica is a candidate on a roster that is named after its definition. One whose definition can displace others also leaves a
//! marker there, which outlives it. A marker without candidates means that the definition is abandoned. An empty roster means nothing:
//! the store may have lost it, or the replicas are of a version that does not enter.

use super::settings::Settings;
use crate::observe::telemetry;
use leasehold_core::{AttemptId, Candidacy, LeaseName, Verb, schedule::Definition};
use std::{sync::Arc, time::Duration};
use tokio::{
    task::AbortHandle,
    time::{sleep, timeout},
};

/// The priority that tells the marker from replicas.
const MARKER: i32 = -1;
const MARKER_TTL: Duration = Duration::from_hours(24);
/// The first and the longest time between two announcements. An entry lasts twice as long. It doubles each time, so a canary that is
/// killed soon is soon forgotten, and a settled replica costs next to nothing.
const PERIODS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_hours(2));
/// How long a replica that stops waits for the store to remove its entry.
const WITHDRAWN_WITHIN: Duration = Duration::from_millis(500);

/// Keeps this replica on the roster of its definition.
pub(super) struct Backing {
    candidacy: Candidacy,
    task: AbortHandle,
}

/// The name of a definition's roster, by FNV-1a, which is the same in every build.
fn roster(schedule: &LeaseName, definition: &Definition) -> Option<LeaseName> {
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = format!("{schedule}\n{definition:#}").bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    LeaseName::new(format!("definition~{hash:016x}").as_str()).ok()
}

impl Backing {
    pub(super) fn begin(settings: Arc<Settings>, has_displaced: bool) -> Option<Self> {
        let name = roster(&settings.name, settings.definition())?;
        let candidacy =
            Candidacy { name, replica: settings.ctx.replica.clone(), id: AttemptId::random(), priority: 0 };
        let mut entries = vec![(candidacy.clone(), Duration::ZERO)];
        if has_displaced || settings.definition().revision > 0 {
            let id = AttemptId::from_hex(&"f".repeat(32))?;
            entries.push((Candidacy { id, priority: MARKER, ..candidacy.clone() }, MARKER_TTL));
        }
        let mut period = if has_displaced { PERIODS.0 } else { PERIODS.1 };
        let announce = async move {
            loop {
                entries[0].1 = period * 2;
                let announcing = settings.ask(Verb::Announce, settings.ctx.store.announce_all(&entries));
                if let Err(error) = Box::pin(announcing).await {
                    telemetry::roster_troubled(&settings.name, &error);
                    sleep(PERIODS.0).await;
                    continue;
                }
                sleep(period).await;
                period = PERIODS.1.min(period * 2);
            }
        };
        Some(Self { candidacy, task: tokio::spawn(announce).abort_handle() })
    }

    /// Leaves the roster. If that fails, the entry expires.
    pub(super) async fn end(self, settings: &Settings) {
        self.task.abort();
        let _ = timeout(WITHDRAWN_WITHIN, settings.ctx.store.withdraw(&self.candidacy)).await;
    }
}

impl Drop for Backing {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Whether all replicas that had this definition are known to be gone.
pub(super) async fn is_abandoned(settings: &Settings, definition: &Definition) -> bool {
    let Some(name) = roster(&settings.name, definition) else { return false };
    let listed = settings.ask(Verb::Candidates, settings.ctx.store.candidates(&name)).await;
    matches!(listed.as_deref(), Ok([only]) if only.priority == MARKER)
}
