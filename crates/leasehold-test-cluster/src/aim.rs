//! Notices the moments that a process reaches, and springs the traps that wait for them.

use crate::{
    faults::{CLIENT, Fault, Host, Kind, name},
    log::LOG,
    moment::Moment,
    trap::{Trap, Victim},
    world::{self, World},
};
use leasehold::{
    handoff::Step,
    observe::{Event, Happening},
};
use std::time::Duration;

/// The running process has reached a moment. Returns whether a fault has struck.
pub(crate) fn reach(moment: Moment) -> bool {
    reach_with(moment, None)
}

/// Like [`reach`], for a moment that also concerns another replica.
pub(crate) fn reach_with(moment: Moment, peer: Option<Host>) -> bool {
    world::current().is_some_and(|world| spring(&world, moment, peer))
}

pub(crate) fn is_awaited(moment: Moment) -> bool {
    world::current().is_some_and(|world| world.aim.borrow().traps.iter().any(|trap| trap.moment == moment))
}

fn spring(world: &World, moment: Moment, peer: Option<Host>) -> bool {
    let own = LOG.with_borrow(|log| log.host);
    let is_dying = LOG.with_borrow(|log| log.is_muted);
    if own == CLIENT || is_dying {
        return false;
    }
    let traps: Vec<_> = world.aim.borrow_mut().traps.extract_if(.., |trap| trap.moment == moment).collect();
    let peer = peer.unwrap_or(own);
    let mut has_struck = false;
    for Trap { origin, victim, kind, is_delayed, sprung, .. } in traps {
        let fault = match victim {
            Victim::Itself => Fault { host: Some(own), kind },
            Victim::Peer => Fault { host: Some(peer), kind },
            Victim::LinkToPeer => Fault { host: Some(own), kind: Kind::CutLinkTo(peer) },
            Victim::All => Fault { host: None, kind },
        };
        let has_listener = sprung.send(fault).is_ok();
        if has_listener && !is_delayed {
            has_struck |= world.begin(origin, fault, Some(moment));
        }
    }
    has_struck
}

/// Sees the events of all nodes.
pub(crate) fn observe(event: &Event) {
    let Some(world) = world::current() else { return };
    let host_of = |replica: &str| (1..=world.replicas()).find(|host| name(*host) == replica);
    let (moment, peer) = match &event.what {
        Happening::Acquired { trusted, .. } => {
            // The ttl is rounded up to seconds, so that the time which a grant took does not make another ttl of it.
            world.aim.borrow_mut().ttls.insert(Duration::from_secs(trusted.as_secs() + 1));
            return;
        }
        Happening::Renewed { .. } => (Moment::Renewal, None),
        Happening::Handoff { step, .. } => match step {
            Step::Proposed(to) => {
                if let Some(successor) = host_of(to.as_str()) {
                    world.aim.borrow_mut().successors.insert(event.lease.to_string(), successor);
                }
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

/// The name under which a run counts such handoffs. They are no fault, but some faults lead to them.
pub(crate) const CALLED_OFF: &str = "a handoff that is called off";
