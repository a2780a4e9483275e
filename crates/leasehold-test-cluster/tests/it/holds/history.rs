//! What the callers of a run were to do, and what happened to them.

use leasehold::store::WorkEnd;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const NAME: &str = "desk";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scene {
    /// Each caller waits until it is served.
    Patient,
    /// Callers are also cancelled, or their time runs out.
    Leaving,
    /// Callers also try once, or wait so briefly that they may pass others.
    Hasty,
    /// Callers are patient, and one node crashes.
    Crash,
    /// Callers are hasty, and the store loses answers.
    LostAnswers,
    /// Callers are hasty, and have all faults of the cluster.
    Faults,
}

impl Scene {
    pub(super) const fn is_calm(self) -> bool {
        matches!(self, Self::Patient | Self::Leaving | Self::Hasty)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) scene: Scene,
    pub(super) nodes: u32,
    /// The callers of each node.
    pub(super) callers: u32,
    /// The limit of the semaphore, or `None` for a lease.
    pub(super) limit: Option<u32>,
    pub(super) ttl: Duration,
    /// The longest time of a request without faults.
    pub(super) latency: Duration,
    /// The longest time between two calls of a caller.
    pub(super) longest_pause: Duration,
    /// The longer window that the crashed node had asked for, if any.
    pub(super) extension: Duration,
}

impl Settings {
    pub(super) fn places(self) -> u32 {
        self.limit.unwrap_or(1)
    }

    pub(super) fn lease(self, place: u32) -> String {
        if self.limit.is_some() { format!("{NAME}/place/{place}") } else { NAME.to_owned() }
    }

    pub(super) fn roster(self) -> String {
        if self.limit.is_some() { format!("{NAME}/waiters") } else { NAME.to_owned() }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    pub(super) method: Method,
    pub(super) priority: i32,
    /// Zero stands for `try_once`.
    pub(super) wait: Option<Duration>,
    pub(super) cancel_after: Option<Duration>,
    pub(super) work: Duration,
    pub(super) has_task: bool,
    pub(super) leaves_note: bool,
    pub(super) ending: Ending,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Hold,
    HoldScoped,
    Acquire,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Output,
    Error,
    Panic,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) node: String,
    pub(super) plan: Plan,
    pub(super) arrived: Instant,
    /// When its work began.
    pub(super) began: Option<Instant>,
    /// When it returned, or was dropped.
    pub(super) left: Option<Instant>,
    pub(super) was_refused: bool,
}

impl Call {
    pub(super) fn waited_until(&self) -> Instant {
        self.began.or(self.left).unwrap()
    }
}

#[derive(Debug)]
pub(super) struct TermRecord {
    pub(super) call: usize,
    pub(super) place: u32,
    pub(super) fence: u64,
    pub(super) began: Instant,
    /// When the work and its task were both gone.
    pub(super) ended: Option<Instant>,
    /// `None` unless the work reached its end.
    pub(super) ending: Option<Ending>,
    /// The token of the term whose note it was given.
    pub(super) inherited: Option<u64>,
    pub(super) previous_work: WorkEnd,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// In the order of their arrival.
    pub(super) calls: Vec<Call>,
    /// In the order of their beginning.
    pub(super) terms: Vec<TermRecord>,
    pub(super) crashed: Option<Instant>,
}

impl History {
    pub(super) fn terms_of(&self, place: u32) -> impl DoubleEndedIterator<Item = &TermRecord> {
        self.terms.iter().filter(move |term| term.place == place)
    }
}
