//! What a handoff adds to the end of a term once its successor is chosen: the release in its favour, and the
//! wait for its takeover.
//!
//! In [`State::Committing`], the leader repeats the release until the store confirms it or time runs out. The
//! release reserves the lease for the successor. In [`State::Assuming`], the leader waits for the successor
//! to acquire the lease and to start its worker. It learns of that from the successor's messages and from the
//! lease's record. Either may be lost, or arrive before the store has answered the release.

use super::{
    Action, Transition,
    state::{Assuming, Committing, Handoff, Start, State, Takeover},
};
use crate::{
    Fence, Moment, Release, ReplicaId,
    machines::handoff::{
        Ending, HandoffMessage, Kept, MessageKind, Otherwise, Step, Vacated, successor::REPORT_EVERY,
    },
};
use std::{sync::Arc, time::Duration};

/// A successor counts as silent after this many intervals without a report, so two reports may be lost.
const SILENT_AFTER_INTERVALS: u32 = 3;

impl Transition<'_> {
    /// Handles a candidate's message, unless it is unrelated to the handoff in progress.
    pub(super) fn on_message(
        &mut self,
        mut state: State,
        from: &ReplicaId,
        message: &HandoffMessage,
    ) -> State {
        if !self.term.expects(&state, from, message) {
            return state;
        }
        if let MessageKind::AskToWithdraw { why } = &message.kind {
            return self.on_withdrawal_request(state, from, why.clone());
        }
        if let State::Searching(search) = state {
            return self.on_answer(search, from, &message.kind);
        }

        match &message.kind {
            MessageKind::Ready | MessageKind::ReadyToStart => {
                // A successor that was chosen while still warming up has become ready.
                if let State::Quiescing { handoff: Some(handoff), .. } = &mut state
                    && !handoff.is_ready
                {
                    self.record_ready(handoff, from, &message.kind);
                }
                state
            }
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

    /// Marks the successor as ready, notes whether it will report its worker's start, and tells observers.
    pub(super) fn record_ready(&mut self, handoff: &mut Handoff, from: &ReplicaId, answer: &MessageKind) {
        handoff.is_ready = true;
        handoff.reports_start = *answer == MessageKind::ReadyToStart;
        self.report(Step::Ready(from.clone()));
    }

    /// Lets a ready successor go, unless the worker has ended. The release is then imminent or under way, so
    /// the successor must take over, and hand the lease on.
    fn on_withdrawal_request(&mut self, state: State, from: &ReplicaId, why: Arc<str>) -> State {
        match &state {
            State::Searching(_) => self.on_candidate_gone(state, from, why),
            State::Quiescing { handoff: Some(handoff), .. } => {
                self.send(handoff, handoff.proposal_id, from, Duration::ZERO, MessageKind::Abort);
                self.report(Step::Declined(from.clone(), why));
                self.on_declined(state)
            }
            _ => state,
        }
    }

    /// Handles the withdrawal of the chosen successor.
    fn on_declined(&mut self, mut state: State) -> State {
        // Before the release, forget the successor. A release that was already sent cannot be taken back, so
        // the withdrawal is then handled after the store's answer.
        match &mut state {
            State::Quiescing { handoff: Some(handoff), .. }
            | State::Reporting { handoff: Some(handoff), .. }
            | State::Joining { handoff: Some(handoff), .. }
            | State::StoppingRenewer { handoff: Some(handoff) } => handoff.successor = None,
            State::Committing(committing) => committing.is_declined = true,
            _ => {}
        }

        match state {
            State::Quiescing { until, handoff: Some(handoff) } if self.should_resume(&handoff) => {
                self.report(Step::Resuming);
                self.actions.push(Action::Resume);
                State::Resuming { until, handoff }
            }
            State::Assuming(assuming) if assuming.takeover.is_none() => {
                self.end_handoff(&assuming.handoff, Ending::Released(Vacated::Withdrawn));
                self.end_term()
            }
            // The successor declined before it acquired the lease, so it will not report a start.
            State::Assuming(assuming)
                if assuming.takeover.is_some_and(|takeover| takeover.start == Start::Unknown) =>
            {
                self.conclude_takeover(assuming)
            }
            state => state,
        }
    }

    /// Returns whether the worker should continue after the successor has withdrawn: either the handoff is
    /// optional, or a stopping leader still has time to find another successor.
    fn should_resume(&self, handoff: &Handoff) -> bool {
        let can_search_again = handoff.is_departure && self.now < handoff.search_until;
        handoff.ask.otherwise == Otherwise::LeadOn || can_search_again
    }

    /// Handles the worker's resumption after a withdrawal. A stopping leader searches for another successor,
    /// and any other leader aborts the handoff.
    pub(super) fn on_resumed(&mut self, state: State) -> State {
        let State::Resuming { handoff, .. } = state else { return state };
        if handoff.is_departure {
            return self.search_again(handoff);
        }
        self.end_handoff(&handoff, Ending::Aborted(Kept::Withdrawn));
        State::Leading
    }

    /// Handles the successor's report that it holds the lease, and how far its worker has started.
    fn on_takeover(&mut self, state: State, fence: Fence, start: Start) -> State {
        match state {
            State::Assuming(mut assuming) => {
                assuming.takeover = Some(Takeover { fence, start });
                if start == Start::Pending {
                    assuming.until = self.silence_deadline();
                }
                self.await_start(assuming)
            }
            State::Committing(mut committing) => {
                // The successor was faster than the store's answer. Its message does not replace that answer,
                // but is a reason to ask again at once.
                let has_final_report =
                    matches!(committing.takeover, Some(Takeover { start: Start::Done | Start::Failed, .. }));
                if !has_final_report {
                    committing.takeover = Some(Takeover { fence, start });
                }
                if committing.retry_at.is_some() {
                    committing.retry_at = Some(self.now);
                }
                State::Committing(committing)
            }
            state => state,
        }
    }

    /// Returns the deadline for the successor's next progress report.
    fn silence_deadline(&self) -> Moment {
        self.now.after(self.term.plan.answer.max(REPORT_EVERY) * SILENT_AFTER_INTERVALS)
    }

    /// Returns the deadline of the whole handoff. It is earlier for a process that is about to exit.
    fn deadline_of(&self, handoff: &Handoff) -> Moment {
        match handoff.ask.otherwise {
            Otherwise::LeadOn => handoff.until.after(self.term.plan.after_quiesce()),
            Otherwise::Leave => handoff.until,
        }
    }

    /// Ends the handoff if the successor's worker has started or failed to. If it is still starting, limits
    /// the wait to the deadline of the whole handoff.
    pub(super) fn await_start(&mut self, mut assuming: Box<Assuming>) -> State {
        let end = self.deadline_of(&assuming.handoff);
        match &mut assuming.takeover {
            Some(Takeover { start: Start::Done | Start::Failed, .. }) => {
                return self.conclude_takeover(assuming);
            }
            // The handoff ends before the successor would count as silent, so that timeout is no sign of
            // failure.
            Some(Takeover { start: start @ (Start::Pending | Start::Overdue), .. })
                if end <= assuming.until =>
            {
                *start = Start::Overdue;
                assuming.until = end;
            }
            _ => {}
        }
        State::Assuming(assuming)
    }

    /// Asks the store to release the lease in the successor's favour.
    pub(super) fn commit(&mut self, mut committing: Committing) -> State {
        committing.retry_at = None;
        let successor = Some((committing.successor.clone(), self.term.plan.window));
        self.actions.push(Action::Release { successor });
        State::Committing(Box::new(committing))
    }

    /// Repeats the release, or ends the handoff if the time for the release is over.
    pub(super) fn on_commit_deadline(&mut self, committing: Box<Committing>) -> State {
        if self.now < committing.until {
            return self.commit(*committing);
        }
        self.end_handoff(&committing.handoff, Ending::Released(Vacated::Unsettled));
        // If a request is in flight, the term is over when it is answered.
        if committing.retry_at.is_none() { State::Releasing(None) } else { self.end_term() }
    }

    /// Handles the store's answer to the release: schedules a retry, ends a lost term, or awaits the
    /// takeover.
    pub(super) fn on_commit_answer(&mut self, mut committing: Box<Committing>, answer: &Release) -> State {
        let holder = match answer {
            Release::Refused(_) | Release::Unknown(_) => {
                committing.may_have_succeeded |= matches!(answer, Release::Unknown(_));
                committing.retry_at = Some(self.now.after(self.term.plan.retry));
                return State::Committing(committing);
            }
            Release::NotHolder(_) if !committing.may_have_succeeded => {
                // The claim was lost before the release.
                self.end_handoff(&committing.handoff, Ending::Released(Vacated::Lost));
                return self.end_term();
            }
            // Either an earlier request succeeded and its answer was lost, or the claim has just expired. In
            // both cases the successor can acquire the lease now.
            Release::NotHolder(not_holder) => not_holder.holder.clone(),
            Release::Released => None,
        };

        self.on_committed(*committing, holder)
    }

    /// Begins to wait for the takeover, and applies what was learned about the successor during the release.
    /// `holder` is the lease's new holder, if the store's answer named one.
    fn on_committed(&mut self, committing: Committing, holder: Option<(ReplicaId, Fence)>) -> State {
        let Committing { handoff, successor, takeover, is_declined, .. } = committing;
        self.report(Step::Released(Some(successor.clone())));
        let until = self.now.after(self.term.plan.window);
        let assuming = Assuming { handoff, successor, until, is_record_requested: false, takeover: None };
        // The successor has already reported on its worker's start.
        if let Some(Takeover { fence, start }) = takeover
            && start != Start::Unknown
        {
            return self.on_takeover(State::Assuming(Box::new(assuming)), fence, start);
        }

        let new_holder =
            holder.or_else(|| takeover.map(|takeover| (assuming.successor.clone(), takeover.fence)));
        // Tell the successor to acquire the lease, unless it has withdrawn or the lease is already taken.
        if new_holder.is_none() && !is_declined {
            let remaining = until.since(self.now);
            self.send(
                &assuming.handoff,
                assuming.handoff.proposal_id,
                &assuming.successor,
                remaining,
                MessageKind::Yours,
            );
        }

        let state = self.on_observed(State::Assuming(Box::new(assuming)), new_holder);
        if is_declined { self.on_declined(state) } else { state }
    }

    /// Handles the holder that the lease's record shows. The record is more reliable than any message, but it
    /// does not show whether the successor's worker has started. So that message is still awaited, for a
    /// short time.
    pub(super) fn on_observed(&mut self, state: State, holder: Option<(ReplicaId, Fence)>) -> State {
        // Ignore an outdated record, of this term or an earlier one.
        if holder.as_ref().is_some_and(|(_, fence)| *fence <= self.term.fence) {
            return state;
        }

        match (state, holder) {
            (State::Committing(mut committing), Some((replica, fence)))
                if replica == committing.successor =>
            {
                // The takeover was observed before the store answered the release. Keep waiting, because only
                // that answer settles the release.
                committing.takeover.get_or_insert(Takeover { fence, start: Start::Unknown });
                State::Committing(committing)
            }
            (State::Assuming(assuming), Some((replica, fence))) => {
                self.on_new_holder(assuming, &replica, fence)
            }
            // The reservation is over, and the last read shows no holder.
            (State::Assuming(assuming), None)
                if assuming.is_record_requested && assuming.takeover.is_none() =>
            {
                self.end_handoff(&assuming.handoff, Ending::Released(Vacated::NotTaken));
                self.end_term()
            }
            (state, _) => state,
        }
    }

    /// Handles a record that shows a later term, while the takeover is awaited.
    fn on_new_holder(&mut self, mut assuming: Box<Assuming>, holder: &ReplicaId, fence: Fence) -> State {
        match assuming.takeover {
            None if *holder == assuming.successor => {
                assuming.takeover = Some(Takeover { fence, start: Start::Unknown });
                // Wait longer for a successor that has announced that its worker may be slow to start.
                assuming.until = if assuming.handoff.reports_start {
                    self.silence_deadline().min(self.deadline_of(&assuming.handoff))
                } else {
                    assuming.until.min(self.now.after(self.term.plan.answer))
                };
                State::Assuming(assuming)
            }
            None => {
                self.end_handoff(&assuming.handoff, Ending::Released(Vacated::TakenByAnother));
                self.end_term()
            }
            // The successor's term is already over. It did acquire the lease, and nothing suggests that its
            // worker failed to start, so the handoff counts as done.
            Some(takeover) if takeover.fence != fence && takeover.start == Start::Unknown => {
                self.conclude_takeover(assuming)
            }
            Some(_) => State::Assuming(assuming),
        }
    }

    /// Ends the handoff and the term with what is known about the takeover. If nothing is known, the record
    /// is read once first. Called when the wait times out, or when no further report is expected.
    pub(super) fn conclude_takeover(&mut self, mut assuming: Box<Assuming>) -> State {
        if let Some(Takeover { fence, start }) = assuming.takeover {
            let ending = match start {
                // The successor has acquired the lease, so assume success unless there is a sign of failure.
                Start::Done | Start::Unknown | Start::Overdue => {
                    Ending::Done { to: assuming.successor.clone(), fence }
                }
                Start::Failed | Start::ProbablyFailed => Ending::Released(Vacated::NotStarted),
                Start::Pending => Ending::Released(Vacated::Silent),
            };
            self.end_handoff(&assuming.handoff, ending);
            return self.end_term();
        }
        if assuming.is_record_requested {
            self.end_handoff(&assuming.handoff, Ending::Released(Vacated::NotTaken));
            return self.end_term();
        }

        // The successor's message and the watch event may both have been lost, so read the record.
        assuming.is_record_requested = true;
        assuming.until = self.now.after(self.term.plan.answer);
        self.actions.push(Action::ReadRecord);
        State::Assuming(assuming)
    }
}
