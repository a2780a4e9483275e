//! Derives the events of a lease from its successive states.
//!
//! A watch delivers states rather than events, and may skip some. Each state also says how the previous term
//! ended, so comparing it with the last one yields up to two events: the end of a term, and the new state.

use crate::events::{self, Event, Past};
use jiff::Timestamp;
use leasehold::{Fence, Predecessor, ReplicaId};
use leasehold_core::{LeaseRecord, LeaseState};

/// Remembers the last state of one lease, so that only changes are printed.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// The fencing token of the latest term that is known to have ended.
    last_ended_term: Option<Fence>,
    /// `None` until the first state has been seen.
    state: Option<State>,
}

/// A [`LeaseState`] reduced to what identifies it, so that a renewal does not count as a change.
#[derive(Debug, Clone, PartialEq)]
enum State {
    Held(Fence),
    Reserved(ReplicaId),
    Vacant,
}

/// An event, with the holder and the fencing token of the term that it concerns.
struct Change<'a> {
    event: Event,
    replica: Option<&'a ReplicaId>,
    fence: Option<Fence>,
}

impl Tracker {
    /// Records the new state, and returns a line of text or JSON for each event that it implies.
    pub(super) fn update(&mut self, record: &LeaseRecord, json: bool) -> String {
        let at = Timestamp::now();
        let changes = self.advance(record);
        changes
            .iter()
            .map(|Change { event, replica, fence }| {
                if json {
                    events::line(at, &record.name, *replica, *fence, event)
                } else {
                    format!("{at:.3}  {}  {}\n", record.name, describe(event, *replica, *fence))
                }
            })
            .collect()
    }

    /// Records the new state, and returns the changes since the previous one, oldest first.
    fn advance<'a>(&mut self, record: &'a LeaseRecord) -> Vec<Change<'a>> {
        let mut changes = Vec::new();
        let predecessor = &record.predecessor;
        if predecessor.fence() > self.last_ended_term {
            // A term that ended before the watch began is only mentioned as the predecessor.
            if self.state.is_some() {
                changes.extend(end_of_term(predecessor));
            }
            self.last_ended_term = predecessor.fence();
        }

        let state = match &record.state {
            LeaseState::Held { claim, .. } => State::Held(claim.fence),
            LeaseState::Reserved { successor, .. } => State::Reserved(successor.clone()),
            LeaseState::Vacant => State::Vacant,
        };
        if self.state.as_ref() != Some(&state) {
            changes.push(change_to_state(record));
            self.state = Some(state);
        }
        changes
    }
}

/// Returns the event that announces the current state of a lease.
fn change_to_state(record: &LeaseRecord) -> Change<'_> {
    let predecessor = &record.predecessor;
    match &record.state {
        LeaseState::Held { claim, .. } => Change {
            event: Event::Acquired { predecessor: predecessor.into(), waited_ms: None, trusted_ms: None },
            replica: Some(&claim.replica),
            fence: Some(claim.fence),
        },
        // A reservation is reported as a release in favour of the successor.
        LeaseState::Reserved { successor, .. } => Change {
            event: Event::Released { successor: Some(successor.to_string()) },
            replica: predecessor.ended().map(|ended| &ended.replica),
            fence: predecessor.fence(),
        },
        LeaseState::Vacant => {
            Change { event: Event::Vacant { predecessor: predecessor.into() }, replica: None, fence: None }
        }
    }
}

/// Returns the event for the end of a term. A handoff has none, because the reservation reports it.
fn end_of_term(predecessor: &Predecessor) -> Option<Change<'_>> {
    let ended = predecessor.ended()?;
    let event = match predecessor {
        Predecessor::Released(_) => Event::Released { successor: None },
        Predecessor::Forced { by, reason, .. } => {
            Event::Forced { by: by.to_string(), reason: reason.to_string() }
        }
        Predecessor::Expired(_) | Predecessor::Crashed(_) => {
            Event::Lost { cause: predecessor.end_reason().as_str().to_owned() }
        }
        _ => return None,
    };
    Some(Change { event, replica: Some(&ended.replica), fence: Some(ended.fence) })
}

/// Formats an event as text.
fn describe(event: &Event, replica: Option<&ReplicaId>, fence: Option<Fence>) -> String {
    let who = match (replica, fence) {
        (Some(replica), Some(fence)) => format!("{replica} (fence {fence})"),
        (Some(replica), None) => replica.to_string(),
        _ => "nobody".to_owned(),
    };
    match event {
        Event::Acquired { predecessor, .. } => {
            format!("held by {who}, {}", describe_predecessor(predecessor))
        }
        Event::Released { successor: None } => format!("released by {who}"),
        Event::Released { successor: Some(successor) } => format!("handed by {who} to {successor}"),
        Event::Forced { by, reason } => format!("taken from {who} by {by}: {}", crate::escape::line(reason)),
        Event::Lost { cause } => format!("lost by {who}: {cause}"),
        Event::Vacant { predecessor } => format!("vacant, {}", describe_predecessor(predecessor)),
        // States produce no other events.
        other => format!("{other:?}"),
    }
}

fn describe_predecessor(past: &Past) -> String {
    match past.fence {
        Some(fence) => format!("after fence {fence} ({})", past.fate),
        None => "never held before".to_owned(),
    }
}
