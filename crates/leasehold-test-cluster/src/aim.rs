//! The moments at which a fault does the most harm. They are short, so a fault at a random time seldom meets one.

use crate::{
    faults::{CLIENT, Fault, Host, Kind, Origin, name},
    log::LOG,
    world::{self, World},
};
use leasehold::{
    handoff::Step,
    observe::{Event, Happening},
};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use tokio::sync::oneshot;

#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// Turns are on their way to the database.
    BeforeCommit,
    /// The same, while the next turns have no room.
    BackPressure,
    /// The database has committed a call, and its owner does not know that yet.
    BeforeReply,
    /// The same for a checkpoint.
    AfterSave,
    /// A message is committed, and its receiver is on another replica.
    BeforeDelivery,
    /// A task has done its work, and its result is not committed.
    TaskEnd,
    /// A job has done its work, and its ledger does not show that.
    JobEnd,
    /// The store has granted a lease, and its holder does not know that yet.
    Grant,
    /// A holder has just been told that it can trust its lease.
    Renewal,
    HandoffProposed,
    HandoffReady,
    HandoffQuiescing,
    HandoffJoined,
    HandoffReleased,
    HandoffAssumed,
    /// Only on PostgreSQL. A commit has taken all its locks, and has not ended.
    OpenCommit,
}

impl Moment {
    /// Those that both databases have.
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The replica that has reached the moment.
    Itself,
    /// The other side of its handoff, or the receiver of its message.
    Peer,
    /// The link to that is cut, whatever the kind.
    LinkToPeer,
    All,
}

/// A fault that waits for its moment.
pub(crate) struct Trap {
    pub(crate) origin: Origin,
    pub(crate) moment: Moment,
    pub(crate) victim: Victim,
    pub(crate) kind: Kind,
    /// Whether the listener begins the fault, some time after the moment.
    pub(crate) is_delayed: bool,
    /// Is told when it has sprung. It is void once nobody listens.
    pub(crate) sprung: oneshot::Sender<Fault>,
}

/// The traps of a run, and what it has learnt to aim them.
#[derive(Default)]
pub(crate) struct Aim {
    pub(crate) traps: Vec<Trap>,
    /// For how long the leases so far could be trusted.
    pub(crate) ttls: BTreeSet<Duration>,
    /// By lease: the successor that was last proposed.
    successors: HashMap<String, Host>,
}

/// The running process has reached a moment. Returns whether a fault has struck.
pub(crate) fn reach(moment: Moment) -> bool {
    reach_with(moment, None)
}

/// The same, for a moment that also concerns another replica.
pub(crate) fn reach_with(moment: Moment, peer: Option<Host>) -> bool {
    world::current().is_some_and(|world| spring(&world, moment, peer))
}

pub(crate) fn is_awaited(moment: Moment) -> bool {
    world::current().is_some_and(|world| world.aim.borrow().traps.iter().any(|trap| trap.moment == moment))
}

fn spring(world: &World, moment: Moment, peer: Option<Host>) -> bool {
    let (own, is_dying) = LOG.with_borrow(|log| (log.host, log.is_muted));
    let is_met = |trap: &mut Trap| trap.moment == moment && own != CLIENT && !is_dying;
    let traps: Vec<_> = world.aim.borrow_mut().traps.extract_if(.., is_met).collect();
    let (peer, mut has_struck) = (peer.unwrap_or(own), false);
    for Trap { origin, victim, kind, is_delayed, sprung, .. } in traps {
        let fault = match victim {
            Victim::Itself => Fault { host: Some(own), kind },
            Victim::Peer => Fault { host: Some(peer), kind },
            Victim::LinkToPeer => Fault { host: Some(own), kind: Kind::CutLinkTo(peer) },
            Victim::All => Fault { host: None, kind },
        };
        has_struck |= sprung.send(fault).is_ok() && !is_delayed && world.begin(origin, fault, Some(moment));
    }
    has_struck
}

/// Sees the events of all nodes.
pub(crate) fn observe(event: &Event) {
    let Some(world) = world::current() else { return };
    let host_of = |replica: &str| (1..=world.replicas()).find(|host| name(*host) == replica);
    let (moment, peer) = match &event.what {
        Happening::Acquired { trusted, .. } => {
            // Whole seconds, so that the time which a grant took does not make another ttl of it.
            world.aim.borrow_mut().ttls.insert(Duration::from_secs(trusted.as_secs() + 1));
            return;
        }
        Happening::Renewed { .. } => (Moment::Renewal, None),
        Happening::Handoff { step, .. } => match step {
            Step::Proposed(to) => {
                let successors = &mut world.aim.borrow_mut().successors;
                successors.extend(host_of(to.as_str()).map(|to| (event.lease.to_string(), to)));
                (Moment::HandoffProposed, None)
            }
            Step::Ready(_) => (Moment::HandoffReady, None),
            Step::Quiescing => (Moment::HandoffQuiescing, None),
            Step::Joined => (Moment::HandoffJoined, None),
            Step::Released(_) => (Moment::HandoffReleased, None),
            Step::Assumed(from) | Step::Starting(from) => (Moment::HandoffAssumed, host_of(from.as_str())),
            Step::Resuming => return LOG.with_borrow_mut(|log| log.reach(CALLED_OFF)),
            _ => return,
        },
        _ => return,
    };
    let successor = world.aim.borrow().successors.get(event.lease.as_str()).copied();
    spring(&world, moment, peer.or(successor));
}

/// No fault of its own, but what some lead to.
pub(crate) const CALLED_OFF: &str = "a handoff that is called off";
