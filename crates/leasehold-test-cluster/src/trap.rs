//! Traps: faults that wait until a process reaches a [`Moment`]. The module `round` sets them, and `aim`
//! triggers them.

use crate::{
    faults::{Fault, Host, Kind, Origin},
    moment::Moment,
};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use tokio::sync::oneshot;

/// The hosts to which the fault of a trap applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// The replica that has reached the moment.
    Itself,
    /// The other replica of the handoff, or the receiver of the message.
    Peer,
    /// The link to the peer is cut, whatever the kind of the fault.
    LinkToPeer,
    /// Every host, including that of the test itself.
    All,
}

/// A pending fault, triggered when a process reaches `moment`.
pub(crate) struct Trap {
    pub(crate) origin: Origin,
    pub(crate) moment: Moment,
    pub(crate) target: Target,
    pub(crate) kind: Kind,
    /// Whether the receiver of `trigger` starts the fault itself, some time after the moment.
    pub(crate) is_delayed: bool,
    /// Sends the fault when the moment is reached. The trap has no effect once the receiver is dropped.
    pub(crate) trigger: oneshot::Sender<Fault>,
}

/// The traps of a run, and the observations from which their targets and lengths are chosen.
#[derive(Default)]
pub(crate) struct TrapState {
    pub(crate) traps: Vec<Trap>,
    /// The validity periods of the leases granted so far, as seen by their holders and rounded up to seconds.
    pub(crate) ttls: BTreeSet<Duration>,
    /// The successor that was last proposed for each lease.
    pub(crate) successors: HashMap<String, Host>,
}
