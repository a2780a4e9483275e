//! Driving [`Successor`], whose messages to and from the leader cross the same faulty network.

use super::World;
use crate::simulation::node::{Note, Role};
use leasehold_core::{
    Fence, LeaseRecord, ReplicaId, TraceContext, campaign,
    handoff::{Ask, HandoffId, HandoffMessage, Otherwise, Successor, To, successor},
    term_end::Event,
};
use std::time::Duration;

impl World {
    /// A process starts, and is willing to take over.
    pub(super) fn begin_succession(&mut self, node: usize) {
        let me = self.nodes[node].replica.clone();
        self.nodes[node].successor = Successor::new(me, self.name.clone());
    }

    /// Asks the leader to hand over, to any candidate or to a named one, which may be itself. Sometimes it must leave in
    /// any case.
    pub(super) fn hand_off(&mut self, node: usize) {
        let ttl = self.setup.timing.ttl();
        let named = self.dice.below(self.nodes.len() as u64 * 2) as usize;
        let to = self.nodes.get(named).map_or(To::Anyone, |named| To::Replica(named.replica.clone()));
        let ask = Ask {
            to,
            within: self.dice.between(Duration::ZERO, ttl),
            otherwise: if self.dice.per_mille(400) { Otherwise::Leave } else { Otherwise::LeadOn },
            stay: Duration::ZERO,
            by: "the simulation".into(),
            reason: "a deploy".into(),
            trace: TraceContext::NONE,
        };
        let id = HandoffId::from_u128(u128::from(self.dice.number()));
        self.end_term(node, Event::HandOff { id, ask });
    }

    pub(super) fn send_message(&mut self, node: usize, to: &ReplicaId, message: &HandoffMessage) {
        let from = self.nodes[node].replica.clone();
        let Some(reader) = self.nodes.iter().position(|node| node.replica == *to) else { return };
        for at in self.arrivals(node) {
            self.note_at(reader, at, Note::Message { from: from.clone(), message: message.clone() });
        }
    }

    /// Passes a message to the two machines. Each ignores what is not meant for it.
    pub(super) fn message(&mut self, node: usize, from: ReplicaId, message: HandoffMessage) {
        if matches!(self.nodes[node].role, Role::Leading(_) | Role::Releasing(_)) {
            self.end_term(node, Event::Message { from, message });
        } else {
            self.succeed(node, successor::Event::Message { from, message });
        }
    }

    /// Passes an event to the successor's machine.
    pub(super) fn succeed(&mut self, node: usize, event: successor::Event) {
        let now = self.local(node);
        for action in self.nodes[node].successor.step(now, event) {
            match action {
                successor::Action::WarmUp { handoff, .. } => {
                    let ttl = self.setup.timing.ttl();
                    let lasts = self.dice.between(Duration::ZERO, ttl / 4).as_nanos() as u64;
                    let warm = !self.dice.per_mille(100);
                    self.note_at(node, self.now + lasts, Note::Warmed { handoff, warm });
                }
                successor::Action::Acquire => match self.nodes[node].role {
                    Role::Campaigning(_) => self.campaign(node, campaign::Event::Invited),
                    Role::Resting => self.begin_campaign(node),
                    Role::Down | Role::Leading(_) | Role::Releasing(_) => {}
                },
                successor::Action::Send { to, message } => self.send_message(node, &to, &message),
                successor::Action::WakeAt(moment) => {
                    self.nodes[node].succession_timer += 1;
                    let timer = self.nodes[node].succession_timer;
                    let at = self.nodes[node].clock.reaches(moment);
                    self.note_at(node, at, Note::SuccessionWake { timer });
                }
                successor::Action::StandDown { .. } | successor::Action::Stay { .. } => {}
            }
        }
    }

    /// Passes an observed record to the machines of a handoff.
    pub(super) fn observed_in_handoff(&mut self, node: usize, record: &LeaseRecord) {
        let holder: Option<(ReplicaId, Fence)> = record.claim().map(|c| (c.replica.clone(), c.fence));
        match self.nodes[node].role {
            Role::Releasing(_) | Role::Leading(_) => self.end_term(node, Event::Observed(holder)),
            Role::Campaigning(_) | Role::Resting => {
                self.succeed(node, successor::Event::Observed(record.clone()));
            }
            Role::Down => {}
        }
    }
}
