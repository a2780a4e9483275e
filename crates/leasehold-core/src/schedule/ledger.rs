//! The stored state of a schedule: which slots are decided, and which are running.

use super::{Definition, PastRun, Slot, SlotOutcome};
use crate::{Fence, ReplicaId, format::Format};
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, sync::Arc};

/// The ledger of a schedule.
///
/// Every slot up to [`through`](Self::through) is decided: it has run, was skipped, or is one of the [`runs`](Self::runs). `through`
/// only moves forward, and each change of the ledger is a compare-and-swap at the store. So each slot is claimed only once, however
/// much the clocks of the replicas differ and however short the run is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    #[serde(rename = "v")]
    pub(super) format: Format,
    /// The definition of the schedule.
    pub definition: Definition,
    /// All slots up to this one are decided.
    pub through: Slot,
    /// Where the window of the next run begins; initially, when the schedule was created.
    pub last_run: Slot,
    /// Slots that are running or will be retried. Those of one lane run in this order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<OpenRun>,
    /// The start and end of the latest uninterrupted series of runs. Slots that fell due in between had to wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy: Option<(Slot, Slot)>,
    /// How many slots have failed in a row.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failures: u32,
    /// Set while the schedule is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Paused>,
    /// The latest [finished runs](Self::finished), the last one first, and the [last attempt](Self::last_attempt) of each open one, for
    /// which 0.1.0 would refuse a field of its own.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub past: VecDeque<PastRun>,
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A slot that is running or will be retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRun {
    /// The slot.
    pub slot: Slot,
    /// Where its window begins.
    pub previous: Slot,
    /// The lane whose lease holder may run it.
    #[serde(default)]
    pub lane: u8,
    /// The fence of the last attempt, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// The number of attempts so far.
    pub attempts: u32,
    /// When to retry it, if the last attempt is known to have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Slot>,
}

/// Why a schedule is paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// The replica that paused it.
    pub by: ReplicaId,
    /// The reason, in readable form.
    pub reason: Arc<str>,
    /// When it was paused.
    pub since: Slot,
}

/// How many finished runs are remembered.
pub(super) const REMEMBERED: usize = 10;
/// The longest text of a ledger, in bytes: the largest value that every driver can store.
const LONGEST: usize = 4_096;

impl Ledger {
    /// The ledger of a new schedule. Slots before `now` never run.
    #[must_use]
    pub const fn new(definition: Definition, now: Slot) -> Self {
        Self {
            format: Format::NEW,
            definition,
            through: now,
            last_run: now,
            runs: Vec::new(),
            busy: None,
            failures: 0,
            paused: None,
            past: VecDeque::new(),
        }
    }

    /// The value of its entry: JSON, so that operators can read it with the store's own tools. Finished runs that do not fit are left
    /// out.
    #[must_use]
    pub fn to_text(&self) -> Arc<str> {
        let text = |ledger: &Self| self.format.write(ledger);
        let mut written = text(self);
        let mut shorter = self.clone();
        while written.len() > LONGEST && shorter.past.pop_back().is_some() {
            written = text(&shorter);
        }
        written.into()
    }

    /// Parses the value of an entry. Fields of later versions are kept for [`to_text`](Self::to_text).
    ///
    /// # Errors
    /// What is wrong with it, in a few words.
    pub fn from_text(text: &str) -> Result<Self, String> {
        Format::read(text).map(|(ledger, format)| Self { format, ..ledger })
    }

    /// The latest runs that are not tried again, the last one first.
    pub fn finished(&self) -> impl Iterator<Item = &PastRun> {
        self.past.iter().filter(|past| past.is_manual() || self.runs.iter().all(|run| run.slot != past.slot))
    }

    /// The attempt after which an open run waits, if the ledger remembers it.
    #[must_use]
    pub fn last_attempt(&self, run: &OpenRun) -> Option<&PastRun> {
        self.past.iter().find(|past| !past.is_manual() && (past.slot, past.fence) == (run.slot, run.fence))
    }

    pub(super) fn remember(&mut self, run: PastRun) {
        if !run.is_manual() {
            self.past.retain(|past| past.is_manual() || past.slot != run.slot);
        }
        self.past.push_front(run);
        // The last success outlasts any number of failures, because alerts ask for it.
        if self.past.iter().position(|run| run.outcome == SlotOutcome::Done) == Some(REMEMBERED) {
            self.past.remove(REMEMBERED - 1);
        }
        self.past.truncate(REMEMBERED);
    }
}
