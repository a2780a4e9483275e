//! Sets the expiries of the stored entries of a kind's histories.

use super::{Admin, Error, Result};
use crate::database::{
    Fault, FaultKind, require_current_tables,
    retention::{Corrected, Direction, ExpiryStep},
    retry_pauses,
};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How many entries one step visits. Commits that append entries wait for it, so it must take only milliseconds.
const STEP: u32 = 500;
/// How often a step is tried. It gives way to a slow commit, and may be repeated.
const TRIES: u32 = 8;

/// Whether a correction may make entries expire sooner, which deletes those that are older than the new time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortening {
    Allowed,
    Forbidden,
}

/// How many entries a correction has met so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Retention {
    pub extended: u64,
    pub shortened: u64,
    /// Those that expire later than they should, if shortening is forbidden.
    pub kept_longer: u64,
}

impl Admin {
    /// Lets each entry of a kind expire `keep` after its commit, unless it has expired already. Calls `on_step` after each step.
    pub async fn keep_history(
        &self,
        kind: &str,
        keep: Duration,
        shortening: Shortening,
        mut on_step: impl FnMut(Retention),
    ) -> Result<Retention> {
        self.layout(kind).await?;
        require_current_tables(&*self.database)
            .await
            .map_err(|error| Error::Unavailable(error.to_string()))?;
        let passes: &[Direction] = match shortening {
            Shortening::Allowed => &[Direction::Extend, Direction::Shorten],
            Shortening::Forbidden => &[Direction::Extend],
        };
        let mut total = Retention::default();
        for &direction in passes {
            let mut position = Some(direction.start());
            while let Some(from) = position {
                let began = Instant::now();
                let step = ExpiryStep { kind: kind.into(), keep, direction, from, limit: STEP };
                let corrected =
                    self.correct_expiries(step).await.map_err(|fault| interrupted(&fault, total))?;
                match direction {
                    Direction::Extend => total.extended += corrected.changed,
                    Direction::Shorten => total.shortened += corrected.changed,
                }
                if shortening == Shortening::Forbidden {
                    total.kept_longer += corrected.too_late;
                }
                on_step(total);
                position = corrected.last;
                // Commits get at least half of the time.
                sleep(began.elapsed()).await;
            }
        }
        Ok(total)
    }

    async fn correct_expiries(&self, step: ExpiryStep) -> std::result::Result<Corrected, Fault> {
        let mut pauses = retry_pauses();
        let mut tries = 1;
        loop {
            match self.database.correct_expiries(step.clone()).await {
                Err(fault) if fault.kind == FaultKind::Unavailable && tries < TRIES => tries += 1,
                answer => return answer,
            }
            sleep(pauses.next_delay()).await;
        }
    }
}

fn interrupted(fault: &Fault, total: Retention) -> Error {
    let changed = total.extended + total.shortened;
    if changed == 0 && fault.kind != FaultKind::Unknown {
        return Error::Unavailable(fault.why.clone());
    }
    Error::Unknown(format!(
        "{}; {changed} entries were changed before that, and the command may be repeated",
        fault.why
    ))
}
