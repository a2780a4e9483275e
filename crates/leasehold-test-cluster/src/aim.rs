//! Aims faults at the critical steps of a process, such as just before a commit.
//!
//! Hooks in the node, the store and the database report each [`Moment`] that a process reaches. This module
//! then triggers the [`Trap`]s, the faults that wait for that moment.

use crate::{
    faults::{CLIENT, Fault, Host, Kind, host_name},
    log::LOG,
    moment::Moment,
    trap::{Target, Trap},
    world::{self, World},
};
use leasehold::{
    handoff::Step,
    observe::{Event, Happening},
};
use std::time::Duration;

/// The name of the coverage counter for handoffs that are called off, which some faults cause.
pub(crate) const CALLED_OFF: &str = "a handoff that is called off";

/// Reports that the running process has reached `moment`. Returns whether that has started a fault.
pub(crate) fn reach(moment: Moment) -> bool {
    reach_with(moment, None)
}

/// Like [`reach`], for a moment that also concerns another replica.
pub(crate) fn reach_with(moment: Moment, peer: Option<Host>) -> bool {
    world::current().is_some_and(|world| trigger_traps(&world, moment, peer))
}

/// Returns whether a trap is set for `moment`.
pub(crate) fn is_awaited(moment: Moment) -> bool {
    world::current()
        .is_some_and(|world| world.trap_state.borrow().traps.iter().any(|trap| trap.moment == moment))
}

/// Triggers and removes the traps for `moment`. Returns whether any fault started immediately.
fn trigger_traps(world: &World, moment: Moment, peer: Option<Host>) -> bool {
    let current_host = LOG.with_borrow(|log| log.host);
    let is_dying = LOG.with_borrow(|log| log.is_muted);
    // Traps target only live replicas: not the test's own process, and not one that is being killed.
    if current_host == CLIENT || is_dying {
        return false;
    }

    let traps: Vec<_> =
        world.trap_state.borrow_mut().traps.extract_if(.., |trap| trap.moment == moment).collect();
    let peer = peer.unwrap_or(current_host);
    let mut any_fault_started = false;
    for Trap { origin, target, kind, is_delayed, trigger, .. } in traps {
        let fault = match target {
            Target::Itself => Fault { host: Some(current_host), kind },
            Target::Peer => Fault { host: Some(peer), kind },
            Target::LinkToPeer => Fault { host: Some(current_host), kind: Kind::CutLinkTo(peer) },
            Target::All => Fault { host: None, kind },
        };
        // Tell the task that set the trap. If it has stopped waiting, the fault is cancelled. A delayed fault
        // is left for that task to start.
        let has_listener = trigger.send(fault).is_ok();
        if has_listener && !is_delayed {
            any_fault_started |= world.begin_fault(origin, fault, Some(moment));
        }
    }
    any_fault_started
}

/// Triggers the traps for the moment that a node's event represents, if any. Also records the ttls and
/// successors that events show, and counts the handoffs that are called off.
pub(crate) fn observe(event: &Event) {
    let Some(world) = world::current() else { return };
    let host_of = |replica: &str| (1..=world.replica_count()).find(|host| host_name(*host) == replica);
    let (moment, peer) = match &event.what {
        Happening::Acquired { trusted, .. } => {
            // `trusted` is how long the holder may rely on the grant, which approximates the ttl. Rounding up
            // to seconds keeps grants with different latencies from counting as different ttls.
            world.trap_state.borrow_mut().ttls.insert(Duration::from_secs(trusted.as_secs() + 1));
            return;
        }
        Happening::Renewed { .. } => (Moment::Renewal, None),
        // Most steps of a handoff are moments. Once the successor takes over, its peer is the predecessor.
        Happening::Handoff { step, .. } => match step {
            Step::Proposed(to) => {
                if let Some(successor) = host_of(to.as_str()) {
                    world.trap_state.borrow_mut().successors.insert(event.lease.to_string(), successor);
                }
                (Moment::HandoffProposed, None)
            }
            Step::Ready(_) => (Moment::HandoffReady, None),
            Step::Quiescing => (Moment::HandoffQuiescing, None),
            Step::Joined => (Moment::HandoffJoined, None),
            Step::Released(_) => (Moment::HandoffReleased, None),
            Step::Assumed(from) | Step::Starting(from) => (Moment::HandoffAssumed, host_of(from.as_str())),
            Step::Resuming => {
                LOG.with_borrow_mut(|log| log.count(CALLED_OFF));
                return;
            }
            _ => return,
        },
        _ => return,
    };

    // Unless the event names the other replica, the peer is the lease's last proposed successor.
    let successor = world.trap_state.borrow().successors.get(event.lease.as_str()).copied();
    trigger_traps(&world, moment, peer.or(successor));
}
