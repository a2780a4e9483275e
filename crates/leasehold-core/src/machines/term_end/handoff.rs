//! What a handoff adds to the end of a term: choosing a successor while the worker continues, the release in its favour, and
//! the wait for its takeover.

use super::{
    Action, Transition,
    state::{Assuming, Choosing, Committing, Handoff, Search, Start, State, Takeover},
};
use crate::{
    Fence, Moment, Release, ReplicaId,
    machines::handoff::{
        Ask, Ending, HandoffId, HandoffMessage, Kept, LONGEST, MessageKind, Otherwise, Refusal, Step, To,
        Vacated, successor::REPORT_EVERY,
    },
};
use std::time::Duration;

/// The pause between two reads of the roster while it has no candidate to ask.
const ROSTER_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Transition<'_> {
    pub(super) fn hand_off(&mut self, state: State, id: HandoffId, ask: Ask) -> State {
        if matches!(state, State::Leading) {
            return self.choose(id, ask);
        }
        let leaves = ask.otherwise == Otherwise::Leave;
        let why = match state.handoff() {
            None => Some(Refusal::Over),
            // A process that is about to exit accepts the handoff in progress. A request for another successor is refused.
            Some(present) => {
                let resuming = matches!(state, State::Resuming { .. });
                let fits = !resuming && (ask.to == present.ask.to || ask.to == To::Anyone);
                (!leaves && !fits).then_some(Refusal::Busy(present.id))
            }
        };
        self.todo.extend(why.map(|why| Action::Refuse { id, why }));
        match state {
            State::Choosing(choosing) if leaves => State::Choosing(self.shorten_search(choosing, ask.within)),
            state if leaves => self.leave(state, ask.within),
            state => state,
        }
    }

    fn choose(&mut self, id: HandoffId, ask: Ask) -> State {
        self.report(Step::Asked(ask.to.clone()));
        let within = ask.within.min(LONGEST);
        let until = self.now.after(within);
        let choose_until = until.before(self.term.plan.reserve(within));
        // A replica that was just started, or has just led, appears in the roster a moment later. Most of the time must be left
        // to ask it. A process that is about to exit does not wait for one.
        let wait = if ask.otherwise == Otherwise::Leave { Duration::ZERO } else { within / 4 };
        let again = self.term.plan.enlist.min(wait).as_millis() / ROSTER_POLL_INTERVAL.as_millis();
        let search = Search::Reading { again: u32::try_from(again).unwrap_or(0) };
        let to_itself = ask.to == To::Replica(self.term.me.clone());
        let handoff = Box::new(Handoff { id, ask, successor: None, until, has_start: false });
        let choosing = Box::new(Choosing { handoff, choose_until, read_until: self.now.after(wait), search });
        if to_itself {
            self.give_up_search(*choosing, Kept::ToItself)
        } else if self.now >= choose_until {
            self.give_up_search(*choosing, Kept::NoTime)
        } else {
            self.todo.push(Action::ReadCandidates);
            State::Choosing(choosing)
        }
    }

    /// The process must exit within this time, whatever was requested before.
    fn shorten_search(&self, mut choosing: Box<Choosing>, within: Duration) -> Box<Choosing> {
        choosing.handoff.must_end_by(self.now.after(within));
        let choose_until = choosing.handoff.until.before(self.term.plan.reserve(within));
        choosing.choose_until = choosing.choose_until.min(choose_until);
        choosing
    }

    pub(super) fn on_candidates(&mut self, state: State, line: Option<Vec<ReplicaId>>) -> State {
        let State::Choosing(mut choosing) = state else { return state };
        // Already reading or asking: a second answer changes nothing.
        let Search::Reading { again } = choosing.search else { return State::Choosing(choosing) };
        let is_known = line.is_some();
        let mut ranked: Vec<ReplicaId> = Vec::new();
        let why = match &choosing.handoff.ask.to {
            To::Replica(named) => {
                // If the roster could not be read, ask the replica anyway.
                ranked.extend(line.is_none_or(|line| line.contains(named)).then(|| named.clone()));
                Kept::NotACandidate
            }
            To::Anyone => {
                for replica in line.unwrap_or_default() {
                    // Two processes with the same id share one inbox.
                    if replica != self.term.me && !ranked.contains(&replica) {
                        ranked.push(replica);
                    }
                }
                Kept::NoCandidates
            }
        };
        if !ranked.is_empty() {
            ranked.reverse();
            self.propose_to_next(choosing, ranked)
        } else if is_known && again > 0 && self.now < choosing.read_until {
            choosing.search =
                Search::Waiting { read_at: self.now.after(ROSTER_POLL_INTERVAL), again: again - 1 };
            State::Choosing(choosing)
        } else {
            self.give_up_search(*choosing, why)
        }
    }

    /// Asks the next candidate.
    fn propose_to_next(&mut self, mut choosing: Box<Choosing>, mut left: Vec<ReplicaId>) -> State {
        let Some(replica) = left.pop() else { return self.give_up_search(*choosing, Kept::NobodyReady) };
        self.report(Step::Proposed(replica.clone()));
        self.propose(&choosing, &replica);
        choosing.handoff.successor = Some(replica);
        choosing.search = Search::Asking { silent_at: self.now.after(self.term.plan.answer), left };
        State::Choosing(choosing)
    }

    fn propose(&mut self, choosing: &Choosing, to: &ReplicaId) {
        let remaining = choosing.handoff.until.since(self.now) + self.term.plan.after_quiesce();
        let propose = MessageKind::Propose { stay: choosing.handoff.ask.stay };
        self.send(&choosing.handoff, to, remaining, propose);
    }

    pub(super) fn on_choosing_deadline(&mut self, mut choosing: Box<Choosing>) -> State {
        if self.now >= choosing.choose_until {
            return self.give_up_search(*choosing, Kept::NobodyReady);
        }
        match (&mut choosing.search, &choosing.handoff.successor) {
            (Search::Asking { silent_at, left }, Some(silent)) if left.is_empty() => {
                // It is the last candidate, so it is asked again until the time is over: a message may have been lost.
                *silent_at = self.now.after(self.term.plan.answer);
                let silent = silent.clone();
                self.propose(&choosing, &silent);
                State::Choosing(choosing)
            }
            (Search::Asking { left, .. }, Some(silent)) => {
                let left = std::mem::take(left);
                self.report(Step::Silent(silent.clone()));
                self.dismiss_successor(&mut choosing.handoff);
                self.propose_to_next(choosing, left)
            }
            (Search::Waiting { again, .. } | Search::Reading { again }, _) => {
                choosing.search = Search::Reading { again: *again };
                self.todo.push(Action::ReadCandidates);
                State::Choosing(choosing)
            }
            (Search::Asking { .. }, None) => self.give_up_search(*choosing, Kept::NobodyReady),
        }
    }

    /// No successor was found.
    fn give_up_search(&mut self, choosing: Choosing, why: Kept) -> State {
        let Choosing { mut handoff, .. } = choosing;
        self.dismiss_successor(&mut handoff);
        if handoff.ask.otherwise == Otherwise::Leave {
            self.quiesce_for_handoff(handoff)
        } else {
            self.end_handoff(&handoff, Ending::Aborted(why));
            State::Leading
        }
    }

    /// The worker gets at most its own part of a long time limit.
    fn quiesce_for_handoff(&mut self, handoff: Box<Handoff>) -> State {
        self.quiesce(handoff.until.min(self.now.after(self.term.plan.quiesce)), Some(handoff))
    }

    pub(super) fn on_message(&mut self, state: State, from: &ReplicaId, message: &HandoffMessage) -> State {
        let ours = message.lease == self.term.lease && message.fence == self.term.fence;
        let awaited = state.handoff().is_some_and(|handoff| handoff.id == message.handoff);
        // A replica that leaves its group is counted as declining, also while the roster does not show it yet.
        let declines_unasked =
            matches!(message.kind, MessageKind::Decline { .. }) && state.is_looking_for(from);
        // Ignored: late, from another replica, or about another term.
        if !ours || !awaited || (state.partner() != Some(from) && !declines_unasked) {
            return state;
        }
        match &message.kind {
            MessageKind::Ready => self.on_ready(state, from, false),
            MessageKind::ReadyToStart => self.on_ready(state, from, true),
            MessageKind::Decline { why } => {
                self.report(Step::Declined(from.clone(), why.clone()));
                self.on_declined(state)
            }
            MessageKind::Assumed { fence } if *fence > self.term.fence => {
                self.on_takeover(state, *fence, Start::Done)
            }
            MessageKind::Starting { fence } if *fence > self.term.fence => {
                self.report(Step::Starting(from.clone()));
                self.on_takeover(state, *fence, Start::Pending)
            }
            MessageKind::NotStarted { fence, why } if *fence > self.term.fence => {
                self.report(Step::Declined(from.clone(), why.clone()));
                self.on_takeover(state, *fence, Start::Failed)
            }
            _ => state,
        }
    }

    fn on_ready(&mut self, state: State, from: &ReplicaId, has_start: bool) -> State {
        let State::Choosing(mut choosing) = state else { return state };
        choosing.handoff.has_start = has_start;
        self.report(Step::Ready(from.clone()));
        self.quiesce_for_handoff(choosing.handoff)
    }

    fn on_declined(&mut self, mut state: State) -> State {
        match &mut state {
            State::Quiescing { handoff: Some(handoff), .. }
            | State::Reporting { handoff: Some(handoff), .. }
            | State::Joining { handoff: Some(handoff), .. }
            | State::StoppingRenewer { handoff: Some(handoff) } => handoff.successor = None,
            State::Committing(committing) => committing.is_declined = true,
            _ => {}
        }
        match state {
            State::Choosing(mut choosing) => {
                choosing.handoff.successor = None;
                let left = match &mut choosing.search {
                    Search::Asking { left, .. } => std::mem::take(left),
                    Search::Reading { .. } | Search::Waiting { .. } => Vec::new(),
                };
                self.propose_to_next(choosing, left)
            }
            State::Quiescing { until, handoff: Some(handoff) }
                if handoff.ask.otherwise == Otherwise::LeadOn =>
            {
                self.report(Step::Resuming);
                self.todo.push(Action::Resume);
                State::Resuming { until, handoff }
            }
            State::Assuming(assuming) if assuming.taken.is_none() => {
                self.end_handoff(&assuming.handoff, Ending::Released(Vacated::Withdrawn));
                self.end_term()
            }
            // It declined before it acquired the lease, so it will not report a start.
            State::Assuming(assuming)
                if assuming.taken.is_some_and(|taken| taken.start == Start::Unknown) =>
            {
                self.on_takeover_deadline(assuming)
            }
            state => state,
        }
    }

    pub(super) fn on_resumed(&mut self, state: State) -> State {
        let State::Resuming { handoff, .. } = state else { return state };
        self.end_handoff(&handoff, Ending::Aborted(Kept::Withdrawn));
        State::Leading
    }

    /// The successor reports that it holds the lease, and how far its worker is.
    fn on_takeover(&mut self, state: State, fence: Fence, start: Start) -> State {
        match state {
            State::Assuming(mut assuming) => {
                assuming.taken = Some(Takeover { fence, start });
                if start == Start::Pending {
                    assuming.until = self.silent_at();
                }
                self.await_start(assuming)
            }
            State::Committing(mut committing) => {
                // The successor was faster than the store's answer. Its message does not replace that answer, but is a
                // reason to ask again at once (I7).
                if committing.taken.is_none_or(|known| !matches!(known.start, Start::Done | Start::Failed)) {
                    committing.taken = Some(Takeover { fence, start });
                }
                committing.retry_at = committing.retry_at.map(|_| self.now);
                State::Committing(committing)
            }
            state => state,
        }
    }

    /// When a successor that reports on its start counts as silent. Two reports may be lost.
    fn silent_at(&self) -> Moment {
        self.now.after(self.term.plan.answer.max(REPORT_EVERY) * 3)
    }

    /// The end of the handoff's time. A process that is about to exit has less.
    fn end_of(&self, handoff: &Handoff) -> Moment {
        match handoff.ask.otherwise {
            Otherwise::LeadOn => handoff.until.after(self.term.plan.after_quiesce()),
            Otherwise::Leave => handoff.until,
        }
    }

    /// Waits for the successor's worker while the handoff has time.
    pub(super) fn await_start(&mut self, mut assuming: Box<Assuming>) -> State {
        let end = self.end_of(&assuming.handoff);
        match &mut assuming.taken {
            Some(Takeover { start: Start::Done | Start::Failed, .. }) => {
                return self.on_takeover_deadline(assuming);
            }
            Some(Takeover { start: start @ (Start::Pending | Start::Overdue), .. })
                if end <= assuming.until =>
            {
                (*start, assuming.until) = (Start::Overdue, end);
            }
            _ => {}
        }
        State::Assuming(assuming)
    }

    /// Asks the store to release the lease in the successor's favour.
    pub(super) fn commit(&mut self, mut committing: Committing) -> State {
        committing.retry_at = None;
        let successor = Some((committing.successor.clone(), self.term.plan.window));
        self.todo.push(Action::Release { successor });
        State::Committing(Box::new(committing))
    }

    pub(super) fn on_commit_deadline(&mut self, committing: Box<Committing>) -> State {
        if self.now < committing.until {
            return self.commit(*committing);
        }
        self.end_handoff(&committing.handoff, Ending::Released(Vacated::Unsettled));
        // If a request is in flight, the term is over when it is answered.
        if committing.retry_at.is_none() { State::Releasing(None) } else { self.end_term() }
    }

    pub(super) fn on_commit_answer(&mut self, mut committing: Box<Committing>, answer: &Release) -> State {
        let holder = match answer {
            Release::Refused(_) | Release::Unknown(_) => {
                committing.is_unknown |= matches!(answer, Release::Unknown(_));
                committing.retry_at = Some(self.now.after(self.term.plan.retry));
                return State::Committing(committing);
            }
            Release::NotHolder(_) if !committing.is_unknown => {
                // The claim was lost before the release.
                self.end_handoff(&committing.handoff, Ending::Released(Vacated::Lost));
                return self.end_term();
            }
            // Either an earlier request succeeded and its answer was lost, or the claim has just expired. In both cases the
            // successor can acquire the lease now.
            Release::NotHolder(over) => over.holder.clone(),
            Release::Released => None,
        };
        let Committing { handoff, successor, taken, is_declined, .. } = *committing;
        self.report(Step::Released(Some(successor.clone())));
        let until = self.now.after(self.term.plan.window);
        let assuming = Assuming { handoff, successor, until, is_read: false, taken: None };
        if let Some(Takeover { fence, start }) = taken.filter(|taken| taken.start != Start::Unknown) {
            return self.on_takeover(State::Assuming(Box::new(assuming)), fence, start);
        }
        let seen = holder.or_else(|| taken.map(|taken| (assuming.successor.clone(), taken.fence)));
        if seen.is_none() && !is_declined {
            let remaining = until.since(self.now);
            self.send(&assuming.handoff, &assuming.successor, remaining, MessageKind::Yours);
        }
        let state = self.on_observed(State::Assuming(Box::new(assuming)), seen);
        if is_declined { self.on_declined(state) } else { state }
    }

    /// The record is more reliable than any message, but it does not show whether the successor's worker has started. So
    /// that message is still awaited, for a short time.
    pub(super) fn on_observed(&mut self, state: State, holder: Option<(ReplicaId, Fence)>) -> State {
        // An outdated record, of this term or an earlier one.
        if holder.as_ref().is_some_and(|(_, fence)| *fence <= self.term.fence) {
            return state;
        }
        match (state, holder) {
            (State::Committing(mut committing), Some((to, fence))) if to == committing.successor => {
                // Observed before the store has answered the release, but does not replace that answer (I7).
                committing.taken.get_or_insert(Takeover { fence, start: Start::Unknown });
                State::Committing(committing)
            }
            (State::Assuming(mut assuming), Some((to, fence))) => match assuming.taken {
                None if to == assuming.successor => {
                    assuming.taken = Some(Takeover { fence, start: Start::Unknown });
                    assuming.until = match assuming.handoff.has_start {
                        true => self.silent_at().min(self.end_of(&assuming.handoff)),
                        false => assuming.until.min(self.now.after(self.term.plan.answer)),
                    };
                    State::Assuming(assuming)
                }
                None => {
                    self.end_handoff(&assuming.handoff, Ending::Released(Vacated::TakenByAnother));
                    self.end_term()
                }
                // The successor has acquired it, even if another replica has it by now, and nothing speaks against its start.
                Some(known) if known.fence != fence && known.start == Start::Unknown => {
                    self.on_takeover_deadline(assuming)
                }
                Some(_) => State::Assuming(assuming),
            },
            (State::Assuming(assuming), None) if assuming.is_read && assuming.taken.is_none() => {
                self.end_handoff(&assuming.handoff, Ending::Released(Vacated::NotTaken));
                self.end_term()
            }
            (state, _) => state,
        }
    }

    pub(super) fn on_takeover_deadline(&mut self, mut assuming: Box<Assuming>) -> State {
        if let Some(Takeover { fence, start }) = assuming.taken {
            let ending = match start {
                // Without any report, the message that the worker has started was lost.
                Start::Done | Start::Unknown | Start::Overdue => {
                    Ending::Done { to: assuming.successor.clone(), fence }
                }
                Start::Failed | Start::Doubtful => Ending::Released(Vacated::NotStarted),
                Start::Pending => Ending::Released(Vacated::Silent),
            };
            self.end_handoff(&assuming.handoff, ending);
            return self.end_term();
        }
        if assuming.is_read {
            self.end_handoff(&assuming.handoff, Ending::Released(Vacated::NotTaken));
            return self.end_term();
        }
        // The successor's message and the watch event may both have been lost.
        assuming.is_read = true;
        assuming.until = self.now.after(self.term.plan.answer);
        self.todo.push(Action::ReadRecord);
        State::Assuming(assuming)
    }
}
