//! Driving [`Tenure`], and the work that is done under it.

use super::World;
use crate::{
    history::What,
    simulation::{
        Mutant,
        node::{Leading, Note, Pending, Role, Unit},
        store::Request,
    },
};
use leasehold_core::{
    Fence, Granted, LeaseRecord, Moment, Renew, Renewal,
    handoff::successor,
    tenure::{Action, Answer, Event, Tenure},
};

impl World {
    pub(super) fn begin_term(&mut self, node: usize, sent: Moment, granted: Granted) {
        let now = self.local(node);
        let counts_from = if self.setup.mutant == Some(Mutant::DeadlineFromReply) { now } else { sent };
        let Granted { claim, remaining, .. } = granted;
        let seed = self.dice.number();
        let (tenure, todo) = Tenure::begin(self.setup.timing, counts_from, remaining, now, seed);
        let fence = claim.fence;
        let over = tenure.is_over();
        let end = self.new_term(&claim);
        let term = Leading { tenure, claim, unit: None, leaving: false, ended: false, end };
        self.nodes[node].role = Role::Leading(Box::new(term));
        if !over {
            self.log(node, fence.get(), What::WorkerBegan);
            self.succeed(node, successor::Event::Granted(fence));
            self.note_at(node, self.now, Note::BeginWork { fence });
        }
        self.act(node, todo);
    }

    /// Passes an event to the tenure.
    pub(super) fn hold(&mut self, node: usize, event: Event) {
        let now = self.local(node);
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        let todo = term.tenure.step(now, event);
        self.act(node, todo);
    }

    pub(super) fn renewal_answered(&mut self, node: usize, sent: Moment, fence: Fence, answer: Renew) {
        let now = self.local(node);
        let Role::Leading(term) = &self.nodes[node].role else { return };
        if term.claim.fence != fence {
            return;
        }
        let sent = if self.setup.mutant == Some(Mutant::DeadlineFromReply) { now } else { sent };
        let answer = match answer {
            Renew::Renewed { remaining } => Answer::Renewed { remaining },
            Renew::NotHolder(answer) => Answer::NotHolder(answer),
            Renew::Refused(error) | Renew::Unknown(error) => Answer::Failed(error),
        };
        self.hold(node, Event::Answered { sent, answer });
    }

    fn act(&mut self, node: usize, todo: Vec<Action>) {
        for action in todo {
            let Role::Leading(term) = &self.nodes[node].role else { return };
            let fence = term.claim.fence.get();
            match action {
                Action::Renew { sent, .. } => {
                    let renewal = Renewal { claim: term.claim.clone(), ttl: self.setup.timing.ttl() };
                    let pending = Pending::Renewal { sent, fence: term.claim.fence };
                    // The tenure times an attempt out itself, and still gets a late answer.
                    self.send(node, Request::Renew(renewal), pending, None);
                }
                Action::Extend(until) => {
                    let until = self.nodes[node].clock.reaches(until);
                    self.log(node, fence, What::Trusted { until });
                }
                Action::Anomaly(anomaly) => panic!("the simulated store keeps its clock: {anomaly:?}"),
                Action::WakeAt(moment) => self.wake_at(node, moment),
                Action::Announce(_) | Action::LastCall { .. } => {}
                Action::End(_) => self.lose(node),
            }
        }
    }

    /// Begins a unit of work, if the clock allows it: the check at the point of use.
    pub(super) fn begin_work(&mut self, node: usize, fence: Fence) {
        let now = self.local(node);
        let ttl = self.setup.timing.ttl();
        let lasts = self.dice.between(ttl / 100, ttl / 8).as_nanos() as u64;
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        if term.claim.fence != fence || term.leaving || now >= term.tenure.trusted_until() {
            return;
        }
        self.units += 1;
        let unit = self.units;
        term.unit = Some(Unit { number: unit, from: self.now });
        self.note_at(node, self.now + lasts, Note::EndWork { unit });
    }

    /// Writes the result of a unit of work, without another check. A worker that was paused in between writes late, and the
    /// fence must stop it.
    pub(super) fn end_work(&mut self, node: usize, unit: u64) {
        let ttl = self.setup.timing.ttl();
        let pause = self.dice.between(ttl / 40, ttl / 10).as_nanos() as u64;
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        let Some(done) = term.unit.take_if(|running| running.number == unit) else { return };
        let (claim, leaving) = (term.claim.clone(), term.leaving);
        self.log(node, claim.fence.get(), What::Worked { from: done.from });
        self.write(node, &claim);
        if leaving {
            self.end_worker(node);
        } else {
            self.note_at(node, self.now + pause, Note::BeginWork { fence: claim.fence });
        }
    }

    /// A state of the lease was seen, perhaps an old one.
    pub(super) fn observed(&mut self, node: usize, record: LeaseRecord) {
        self.observed_in_handoff(node, &record);
        match &self.nodes[node].role {
            Role::Releasing(_) => {}
            Role::Leading(term) => {
                let is_older = record.counter.is_some_and(|counter| counter < term.claim.fence);
                if record.claim() != Some(&term.claim) && !is_older {
                    self.hold(node, Event::Recheck);
                }
            }
            Role::Down | Role::Campaigning(_) | Role::Resting => {
                self.campaign(node, leasehold_core::campaign::Event::Observed(record));
            }
        }
    }
}
