//! The critical steps of a process, called *moments*, at which a fault does the most harm.
//!
//! They are so short that a fault at a random time seldom hits one. The module `aim` injects faults exactly
//! there.

/// A step of a process at which a fault can be injected.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// The changes of entities are on their way to the database.
    BeforeCommit,
    /// Changes are on their way to the database, and further ones must wait because too many are uncommitted.
    BackPressure,
    /// The database has committed a call, but the replica that owns the entity does not know that yet.
    BeforeReply,
    /// The database has committed a checkpoint, and its owner does not know that yet.
    AfterSave,
    /// A message is committed, and its receiver is on another replica.
    BeforeDelivery,
    /// A task has done its work, and its result is not committed.
    TaskEnd,
    /// A scheduled job has done its work, and the store has no record of that yet.
    JobEnd,
    /// The store has granted a lease, and its holder does not know that yet.
    Grant,
    /// A holder has just learned that its lease was renewed.
    Renewal,
    /// A leader has asked a candidate to take over. This begins a handoff, a planned change of leader.
    HandoffProposed,
    /// The successor is ready to take over.
    HandoffReady,
    /// The leader has asked its worker to finish.
    HandoffQuiescing,
    /// The leader's worker has ended.
    HandoffJoined,
    /// The leader has released the lease.
    HandoffReleased,
    /// The successor has taken the lease over.
    HandoffAssumed,
    /// Only on PostgreSQL. A commit has taken all its locks, and has not ended.
    OpenCommit,
}

impl Moment {
    /// All moments except [`Self::OpenCommit`], which only PostgreSQL has.
    pub(crate) const ALL: [Self; 15] = [
        Self::BeforeCommit,
        Self::BackPressure,
        Self::BeforeReply,
        Self::AfterSave,
        Self::BeforeDelivery,
        Self::TaskEnd,
        Self::JobEnd,
        Self::Grant,
        Self::Renewal,
        Self::HandoffProposed,
        Self::HandoffReady,
        Self::HandoffQuiescing,
        Self::HandoffJoined,
        Self::HandoffReleased,
        Self::HandoffAssumed,
    ];

    /// Returns the text for this moment in reports, which also names its coverage counter.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::BeforeCommit => "before a commit",
            Self::BackPressure => "during back-pressure",
            Self::BeforeReply => "between a commit and its reply",
            Self::AfterSave => "after the save of a checkpoint",
            Self::BeforeDelivery => "between the commit of a message and its delivery",
            Self::TaskEnd => "at the end of a task",
            Self::JobEnd => "at the end of a job",
            Self::Grant => "between a grant and its answer",
            Self::Renewal => "after a renewal",
            Self::HandoffProposed => "as a handoff is proposed",
            Self::HandoffReady => "as a successor is ready",
            Self::HandoffQuiescing => "as a leader quiesces",
            Self::HandoffJoined => "as the worker of a handoff has ended",
            Self::HandoffReleased => "as a handoff releases its lease",
            Self::HandoffAssumed => "as a successor takes over",
            Self::OpenCommit => "while a commit is open",
        }
    }
}
