//! The faults that wait for their moments.

use crate::{
    faults::{Fault, Host, Kind, Origin},
    moment::Moment,
};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use tokio::sync::oneshot;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The replica that has reached the moment.
    Itself,
    /// The other side of its handoff, or the receiver of its message.
    Peer,
    /// The link to the peer is cut, whatever the kind of the fault.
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
    /// Gets the fault when the trap springs. The trap is void once nobody listens.
    pub(crate) sprung: oneshot::Sender<Fault>,
}

/// The traps of a run, and what it has learnt to aim them.
#[derive(Default)]
pub(crate) struct Aim {
    pub(crate) traps: Vec<Trap>,
    /// For how long the leases so far could be trusted.
    pub(crate) ttls: BTreeSet<Duration>,
    /// The successor that was last proposed for each lease.
    pub(crate) successors: HashMap<String, Host>,
}
