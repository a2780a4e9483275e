//! The order in which the definitions and jobs of a schedule were deployed.
//!
//! A *deploy* is a definition together with a version of the job. The *ledger*, the schedule's stored state,
//! lists the latest ones in the order in which they first came into force. So a replica can tell whether its
//! own is new, or was replaced.
//!
//! An earlier deploy comes into force again when the replicas of the later ones are gone. That may be a
//! rollback, or an outage in which only a stale replica is left. So this *fallback* keeps its place in the
//! order, and yields to a later deploy that returns. Only after a day does it become the latest.
//!
//! In a ledger that release 0.1.12 or an earlier one has stored, the list may lack the definition. The job in
//! force is then unknown.

use super::{Definition, Ledger, Slot};
use crate::format::checksum;
use serde::{Deserialize, Serialize};

/// How many deploys a ledger remembers. Each takes up to 24 of its 4,096 bytes.
const MAX_DEPLOYS: usize = 16;
/// How long a fallback must last to count as a rollback, in seconds.
const ROLLBACK_SECS: i64 = 24 * 3_600;

/// Identifies a definition and a version of the job by their hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u32, Option<u32>)", into = "(u32, Option<u32>)")]
pub struct Deploy {
    definition: u32,
    /// The hash of the job's version; `None` if it has none, or if that is unknown.
    pub job: Option<u32>,
}

impl Deploy {
    /// Identifies `definition` with the job whose version has the hash `job`.
    #[must_use]
    pub fn new(definition: &Definition, job: Option<u32>) -> Self {
        Self { definition: checksum(&format!("{definition:#}")), job }
    }

    /// Returns whether both jobs are known, and differ.
    #[must_use]
    pub fn has_other_job(self, other: Self) -> bool {
        self.job.zip(other.job).is_some_and(|(one, other)| one != other)
    }

    /// Returns whether the definitions are equal, and the jobs are not known to differ.
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        self.definition == other.definition && !self.has_other_job(other)
    }
}

impl From<(u32, Option<u32>)> for Deploy {
    fn from((definition, job): (u32, Option<u32>)) -> Self {
        Self { definition, job }
    }
}

impl From<Deploy> for (u32, Option<u32>) {
    fn from(deploy: Deploy) -> Self {
        (deploy.definition, deploy.job)
    }
}

/// The deploys that a ledger remembers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deploys {
    /// The latest first.
    known: Vec<Deploy>,
    /// Set while the deploy in force is not the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fallback: Option<Fallback>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Fallback {
    to: Deploy,
    since: Slot,
}

impl Deploys {
    pub(super) const NONE: Self = Self { known: Vec::new(), fallback: None };

    pub(super) const fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    fn age(&self, deploy: Deploy) -> Option<usize> {
        self.known.iter().position(|known| known.matches(deploy))
    }

    /// Lists `deploy` as the latest, unless it is known. Returns its age.
    fn add(&mut self, deploy: Deploy) -> usize {
        let Some(age) = self.age(deploy) else {
            self.known.insert(0, deploy);
            return 0;
        };
        self.known[age].job = self.known[age].job.or(deploy.job);
        age
    }
}

impl Ledger {
    /// Returns the deploy that is in force.
    #[doc(hidden)]
    #[must_use]
    pub fn deploy(&self) -> Deploy {
        let without_job = Deploy::new(&self.definition, None);
        let Deploys { known, fallback } = &self.deploys;
        let recorded = fallback.map(|fallback| fallback.to).or_else(|| known.first().copied());
        recorded.filter(|recorded| recorded.matches(without_job)).unwrap_or(without_job)
    }

    /// Returns how many deploys came after this one, or `None` if the ledger does not remember it.
    #[doc(hidden)]
    #[must_use]
    pub fn deploy_age(&self, deploy: Deploy) -> Option<usize> {
        self.deploys.age(deploy)
    }

    /// Returns whether the ledger remembers a deploy that came before this one.
    #[doc(hidden)]
    #[must_use]
    pub fn has_earlier_deploy(&self, deploy: Deploy) -> bool {
        self.deploys.age(deploy).is_some_and(|age| age + 1 < self.deploys.known.len())
    }

    /// Records that `deploy` comes into force, or still is. If its definition is another one, call
    /// [`redefine`](Self::redefine) afterwards.
    #[doc(hidden)]
    pub fn record_deploy(&mut self, deploy: Deploy, now: Slot) {
        let before = self.deploy();
        let is_unchanged = deploy.matches(before);
        let deploy = if is_unchanged && deploy.job.is_none() { before } else { deploy };
        let deploys = &mut self.deploys;
        // The definition says all about a schedule that has never changed, and whose job has no version.
        if is_unchanged && deploy.job.is_none() && deploys.is_empty() {
            return;
        }

        deploys.add(before);
        let age = deploys.add(deploy);
        let since = match deploys.fallback {
            Some(fallback) if fallback.to.matches(deploy) => fallback.since,
            _ => now,
        };
        if age > 0 && now < since.plus(ROLLBACK_SECS) {
            deploys.fallback = Some(Fallback { to: deploys.known[age], since });
        } else {
            deploys.known[..=age].rotate_right(1);
            deploys.fallback = None;
        }
        deploys.known.truncate(MAX_DEPLOYS);
    }
}
