//! Driving [`TermEnd`]: a term that is given up, handed over, or lost.

use super::World;
use crate::{
    history::What,
    simulation::{
        Mutant,
        node::{Note, Pending, Releasing, Role},
        store::Request,
    },
};
use leasehold_core::{
    Claim, Note as Left, Release, ReleaseOptions as Leaves, ReplicaId, StoreError, StoreErrorKind, Verb,
    handoff::{Ending, Plan},
    term_end::{Action, Event, Phase, TermEnd},
};
use std::time::Duration;

impl World {
    pub(super) fn new_term(&self, claim: &Claim) -> TermEnd {
        let ttl = self.setup.timing.ttl();
        let plan = Plan {
            enlist: ttl / 4,
            answer: ttl / 8,
            quiesce: ttl / 2,
            join: ttl / 8,
            join_after_loss: ttl / 20,
            commit: ttl / 2,
            retry: ttl / 10,
            window: ttl / 2,
        };
        TermEnd::new(claim.replica.clone(), claim.name.clone(), claim.fence, plan)
    }

    /// Passes an event to the machine that ends the term.
    pub(super) fn end_term(&mut self, node: usize, event: Event) {
        let mut next = Some(event);
        while let Some(event) = next.take() {
            let now = self.local(node);
            let todo = match &mut self.nodes[node].role {
                Role::Leading(term) => term.end.step(now, event),
                Role::Releasing(releasing) => releasing.end.step(now, event),
                Role::Down | Role::Campaigning(_) | Role::Resting => return,
            };
            for action in todo {
                next = self.carry_out(node, action).or(next);
            }
        }
    }

    /// Returns what follows at once.
    fn carry_out(&mut self, node: usize, action: Action) -> Option<Event> {
        match action {
            Action::ReadCandidates => {
                let roster = self.roster.iter().map(|n| self.nodes[*n].replica.clone()).collect::<Vec<_>>();
                let roster = (!self.dice.per_mille(50)).then_some(roster);
                for at in self.arrivals(node) {
                    self.note_at(node, at, Note::Roster(roster.clone()));
                }
            }
            Action::Send { to, message } => self.send_message(node, &to, &message),
            Action::Quiesce { .. } => {
                if let Role::Leading(term) = &mut self.nodes[node].role {
                    term.leaving = true;
                    if term.unit.is_none() {
                        self.end_worker(node);
                    }
                }
            }
            Action::Resume => {
                // One that has ended meanwhile is joined.
                if let Role::Leading(term) = &mut self.nodes[node].role
                    && !term.ended
                {
                    term.leaving = false;
                    self.note_at(node, self.now, Note::Resumed);
                }
            }
            Action::KillWorker => self.end_worker(node),
            Action::StopRenewer => {
                self.end_renewer(node, false);
                return Some(Event::RenewerEnded);
            }
            Action::Release { successor } => return self.part(node, successor),
            Action::ReadRecord => {
                let within = self.setup.timing.ttl() / 8;
                self.send(node, Request::Inspect, Pending::ReadRecord, Some(within));
            }
            Action::WakeAt(moment) => {
                self.nodes[node].handoff_timer += 1;
                let timer = self.nodes[node].handoff_timer;
                let at = self.nodes[node].clock.reaches(moment);
                self.note_at(node, at, Note::HandoffWake { timer });
            }
            Action::EndHandoff { ending: Ending::Done { fence, .. }, .. } => {
                self.log(node, fence.get(), What::HandedOver);
            }
            // A worker whose process was paused is joined late, which needs no further action here.
            Action::Overrun { .. }
            | Action::ReportStep(_)
            | Action::Refuse { .. }
            | Action::EndHandoff { .. } => {}
            Action::End => self.rest(node),
        }
        None
    }

    /// The worker ends: by itself, asked to, or killed. It is joined a moment later, with all that it started.
    pub(super) fn end_worker(&mut self, node: usize) {
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        if std::mem::replace(&mut term.ended, true) {
            return;
        }
        term.leaving = true;
        let (unit, fence) = (term.unit.take(), term.claim.fence.get());
        if let Some(unit) = unit {
            self.log(node, fence, What::Worked { from: unit.from });
        }
        self.log(node, fence, What::WorkerEnded);
        // Queued, so that the machine's other actions are carried out first.
        self.note_at(node, self.now, Note::Joined);
    }

    /// From here on nothing but the release is left of the term.
    fn end_renewer(&mut self, node: usize, lost: bool) {
        let Role::Leading(term) = std::mem::replace(&mut self.nodes[node].role, Role::Resting) else {
            return;
        };
        self.log(node, term.claim.fence.get(), What::RenewerEnded);
        let releasing = Releasing { end: term.end, claim: term.claim, lost, leaves: None };
        self.nodes[node].role = Role::Releasing(Box::new(releasing));
    }

    /// The renewer ends, and its worker by that.
    pub(super) fn lose(&mut self, node: usize) {
        let Role::Leading(term) = &self.nodes[node].role else { return };
        let fence = term.claim.fence.get();
        self.end_worker(node);
        self.end_renewer(node, true);
        self.log(node, fence, What::Lost);
        self.end_term(node, Event::RenewerEnded);
    }

    fn part(&mut self, node: usize, successor: Option<(ReplicaId, Duration)>) -> Option<Event> {
        // Without a successor, the lease is sometimes reserved for a replica that does not know of it.
        let stranger = self.dice.per_mille(300).then(|| self.dice.below(self.nodes.len() as u64) as usize);
        let stranger = stranger.map(|n| (self.nodes[n].replica.clone(), self.setup.timing.ttl() / 2));
        let with_note = self.dice.per_mille(500);
        let cut_off = self.dice.per_mille(500);
        let Role::Releasing(releasing) = &mut self.nodes[node].role else { return None };
        let (claim, lost) = (releasing.claim.clone(), releasing.lost);
        if lost && cut_off {
            // The fault that prevented the renewal also prevents the release, so the claim expires.
            return Some(Event::Released(Release::Unknown(silence())));
        }
        let fence = claim.fence.get();
        let repeated = releasing.leaves.is_some();
        let leaves = releasing.leaves.get_or_insert_with(|| {
            let note = with_note.then(|| Left::new(claim.fence, fence.to_le_bytes()).expect("a small note"));
            Leaves { successor: successor.or(stranger), note, ..Leaves::default() }
        });
        let leaves = leaves.clone();
        if !repeated {
            self.log(node, fence, What::Releasing { note: leaves.note.is_some() });
            if !lost {
                self.log(node, 0, What::Unwanted);
            }
        }
        let within = self.setup.timing.ttl() / 8;
        self.send(node, Request::Release(claim, leaves), Pending::Releasing, Some(within));
        None
    }

    /// Handles the store's answer to the release, or its timeout.
    pub(super) fn parted(&mut self, node: usize, answer: Option<Release>) {
        let answer = answer.unwrap_or_else(|| Release::Unknown(silence()));
        self.end_term(node, Event::Released(answer));
    }

    /// The term is over, and its replica wants another one after a while.
    fn rest(&mut self, node: usize) {
        self.nodes[node].role = Role::Resting;
        if self.setup.mutant != Some(Mutant::OneShotCandidate) {
            let rest = self.dice.between(Duration::ZERO, self.setup.timing.ttl() / 10);
            self.note_at(node, self.now + rest.as_nanos() as u64, Note::Rested);
        }
    }

    /// Gives the lease up on purpose.
    pub(super) fn step_down(&mut self, node: usize) {
        let within = self.dice.between(Duration::ZERO, self.setup.timing.ttl());
        let Role::Leading(term) = &self.nodes[node].role else { return };
        if self.setup.mutant == Some(Mutant::ReleaseBeforeJoin) && term.end.phase() == Phase::Working {
            let claim = term.claim.clone();
            self.log(node, claim.fence.get(), What::Releasing { note: false });
            self.send(node, Request::Release(claim, Leaves::default()), Pending::Release, None);
        }
        self.end_term(node, Event::Leave { within });
    }
}

fn silence() -> StoreError {
    StoreError::new(StoreErrorKind::TimedOut(Duration::ZERO), Verb::Release, "simulation:")
}
