//! Other processes that follow every handoff of a term.

use crate::handoff::{Asker, Progress};
use leasehold_core::ReplicaId;

/// Beyond this number, the oldest are dropped, because each one costs a message per step.
const MOST: usize = 16;

/// Kept for one term. A follower subscribes again with each new leader.
#[derive(Default)]
pub(super) struct Followers(Vec<(ReplicaId, Asker)>);

impl Followers {
    pub(super) fn add(&mut self, who: ReplicaId, asker: Asker) {
        self.0.retain(|(known, _)| *known != who);
        if self.0.len() >= MOST {
            self.0.remove(0);
        }
        self.0.push((who, asker));
    }

    pub(super) fn notify(&self, progress: &Progress) {
        self.0.iter().for_each(|(_, asker)| asker.progress.call(progress.clone()));
    }
}
