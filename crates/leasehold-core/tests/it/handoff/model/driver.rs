//! Carries out the machines' actions, as the actors of a replica would.

use super::{
    bounds::{Bounds, Mutation},
    world::{Replica, Sent, Worker, World, id, index},
};
use crate::{
    common::{fence, holding, record},
    handoff,
};
use leasehold_core::{
    LeaseState,
    handoff::{Ending, HandoffId, Vacated},
    internal::{
        handoff::{HandoffMessage, MessageKind, Otherwise, successor, wire},
        term_end::{self, Event, Phase},
    },
};
use std::time::Duration;

impl Bounds {
    /// Gives an event to the term of a replica, and does what is to be done.
    pub(super) fn leader(&self, world: &mut World, replica: usize, event: Event) {
        let now = world.moment();
        let Replica::Leader(leader) = &mut world.replicas[replica] else { return };
        for action in leader.end.step(now, event) {
            self.perform(world, replica, action);
        }
        self.retire(world, replica);
    }

    /// Gives an event to the successor of a replica, and does what it wants done.
    pub(super) fn successor(&self, world: &mut World, replica: usize, event: successor::Event) {
        use successor::Action;
        let now = world.moment();
        let yours = matches!(&event, successor::Event::Message { .. });
        let Replica::Candidate { successor, warming } = &mut world.replicas[replica] else { return };
        let mut believes = false;
        let mut messages = Vec::new();
        for action in successor.step(now, event) {
            match action {
                Action::WarmUp { handoff, .. } => *warming = Some(handoff),
                Action::StandDown { .. } => *warming = None,
                Action::Send { to, message } => messages.push((to, message)),
                // A request is possible at any time here.
                Action::Acquire => believes = yours && self.mutation == Mutation::YoursIsAGrant,
                Action::WakeAt(_) | Action::Stay { .. } => {}
            }
        }
        for (to, message) in messages {
            send(world, replica, index(&to), &message);
        }
        if believes {
            let fence = world.store.counter + 1;
            world.replicas[replica] = Replica::leader(replica, fence, self);
        }
    }

    fn perform(&self, world: &mut World, replica: usize, action: term_end::Action) {
        use term_end::Action;
        let now = world.now;
        let line = (0..self.replicas).filter(|r| world.replicas[*r] != Replica::Gone).map(id).collect();
        let holder = world.store.holder.map(|(by, number)| (id(by), fence(number)));
        let Replica::Leader(leader) = &mut world.replicas[replica] else { return };
        match action {
            Action::ReadCandidates => self.leader(world, replica, Event::Candidates(Some(line))),
            Action::ReadRecord => self.leader(world, replica, Event::Observed(holder)),
            Action::Send { to, message } => {
                let to = index(&to);
                let is_reserved = leader.releasing == Some(Some(to))
                    || world.store.reserved.is_some_and(|(successor, _)| successor == to);
                if message.kind == MessageKind::Abort && is_reserved {
                    world.broken = Some("let go");
                }
                send(world, replica, to, &message);
            }
            Action::Quiesce { .. } if matches!(leader.worker, Worker::Works | Worker::Resumes) => {
                leader.worker = Worker::Quiesces;
            }
            Action::Resume if leader.worker == Worker::Quiesces => leader.worker = Worker::Resumes,
            Action::KillWorker if leader.worker != Worker::Joined => leader.worker = Worker::Killed,
            Action::StopRenewer | Action::Overrun { .. } => {
                leader.renews = false;
                world.store.unrenewed(replica, leader.fence, now + self.ttl);
                self.leader(world, replica, Event::RenewerEnded);
            }
            Action::Release { successor } => {
                if leader.worker != Worker::Joined {
                    world.broken = Some("I6");
                }
                leader.releasing = Some(successor.map(|(successor, _)| index(&successor)));
            }
            Action::EndHandoff { ending, .. } => ended(world, replica, ending),
            _ => {}
        }
    }

    /// A term that is over makes room.
    fn retire(&self, world: &mut World, replica: usize) {
        if world.leads(replica).is_some_and(|leader| leader.end.phase() == Phase::Over) {
            world.replicas[replica] = match self.otherwise {
                Otherwise::LeadOn => Replica::candidate(replica),
                Otherwise::Leave => Replica::Gone,
            };
        }
    }

    pub(super) fn ask(&self, world: &mut World, replica: usize, number: u128, otherwise: Otherwise) {
        let now = world.now;
        let Replica::Leader(leader) = &mut world.replicas[replica] else { return };
        if leader.end.handoff().is_none() {
            leader.asked_at = now;
        }
        let within = if number == 1 { self.within } else { Duration::from_millis(1) };
        let ask = handoff::ask(self.to.clone(), within, otherwise);
        self.leader(world, replica, Event::HandOff { id: HandoffId::from_u128(number), ask });
    }

    pub(super) fn see(&self, world: &mut World, replica: usize) {
        let holder = world.store.holder.map(|(by, number)| (id(by), fence(number)));
        self.leader(world, replica, Event::Observed(holder.clone()));
        let state = match (holder, world.store.reserved) {
            (Some((by, fence)), _) => holding(by.as_str(), fence, Duration::ZERO),
            (None, Some((successor, _))) => {
                LeaseState::Reserved { successor: id(successor), remaining: Duration::ZERO }
            }
            (None, None) => LeaseState::Vacant,
        };
        let record = record(state, Some(fence(world.store.counter)));
        self.successor(world, replica, successor::Event::Observed(record));
    }

    pub(super) fn deliver(&self, world: &mut World, sent: &Sent) {
        let (from, to) = (id(sent.from), sent.to);
        let mut message = wire::encode(&handoff::message(0, 1, MessageKind::Abort), &from);
        (message.kind, message.body) = (sent.kind.as_str().into(), sent.body.as_slice().into());
        let message = wire::decode(&message).expect("our own message");
        match &world.replicas[to] {
            Replica::Leader(_) => self.leader(world, to, Event::Message { from, message }),
            Replica::Candidate { .. } => {
                self.successor(world, to, successor::Event::Message { from, message });
            }
            Replica::Down | Replica::Gone => {}
        }
    }
}

pub(super) fn ask_to_withdraw(world: &mut World, replica: usize) {
    let Replica::Candidate { successor, .. } = &world.replicas[replica] else { return };
    for action in successor.ask_to_withdraw(world.moment(), "it stops".into()) {
        if let successor::Action::Send { to, message } = action {
            send(world, replica, index(&to), &message);
        }
    }
}

fn send(world: &mut World, from: usize, to: usize, message: &HandoffMessage) {
    let message = wire::encode(message, &id(from));
    world.messages.insert(Sent { from, to, kind: message.kind.to_string(), body: message.body.to_vec() });
}

fn ended(world: &mut World, replica: usize, ending: Ending) {
    let said_to_be_released = matches!(
        &ending,
        Ending::Released(Vacated::ToAnyone | Vacated::NotTaken | Vacated::Withdrawn) | Ending::Done { .. }
    );
    let holder = world.store.holder;
    if said_to_be_released && world.leads(replica).is_some_and(|ours| holder == Some((replica, ours.fence))) {
        world.broken = Some("I7");
    }
    if !world.endings.contains(&ending) {
        world.endings.push(ending);
    }
}
