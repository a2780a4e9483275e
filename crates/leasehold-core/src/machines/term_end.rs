//! The end of a term, from leading to released.
//!
//! | State             | Waits for                                   | Usual next state            |
//! |-------------------|---------------------------------------------|-----------------------------|
//! | `Leading`         | A request to hand over or to leave          | `Searching` or `Quiescing`  |
//! | `Searching`       | A candidate that is ready                   | `Quiescing`                 |
//! | `Quiescing`       | The worker to finish                        | `Joining` or `Reporting`    |
//! | `Resuming`        | The worker to continue, after a withdrawal  | `Leading` or `Searching`    |
//! | `Joining`         | The worker and its tasks to end             | `StoppingRenewer`           |
//! | `Reporting`       | The exit report of an already joined worker | `StoppingRenewer`           |
//! | `StoppingRenewer` | The actor that renews the lease to end      | `Releasing` or `Committing` |
//! | `Releasing`       | A release without a successor               | `Over`                      |
//! | `Committing`      | A release in the successor's favour         | `Assuming`                  |
//! | `Assuming`        | The successor to take over                  | `Over`                      |
//!
//! A lost lease leads to `Joining` from every state in which the worker runs.
//!
//! There is one state machine per term. A term that is [handed over](crate::handoff) ends like any other: the
//! worker is asked to finish, is killed if it takes too long, and is joined; then the renewer ends, and then
//! the lease is released. A handoff only adds the search for a successor before that, and the wait for its
//! takeover after it.
//!
//! A lease is released only after its worker has ended (I6 in `docs/invariants.md`): [`Action::Release`]
//! never comes before [`Event::WorkerJoined`]. Renewals continue until then, unless the lease is lost or the
//! killed worker does not end in time.
//!
//! This file has the transitions that all terms share. Those specific to a handoff are in
//! `term_end/search.rs` and `term_end/handoff.rs`.

mod event;
mod handoff;
mod search;
mod state;

pub use event::{Action, Event};
pub use search::SearchLimits;
pub use state::Phase;

use crate::{
    Fence, LeaseName, Moment, Release, ReplicaId,
    machines::handoff::{Ask, Ending, HandoffId, HandoffMessage, Kept, MessageKind, Plan, Step, Vacated},
};
use state::{Committing, Handoff, Renewer, Start, State};
use std::{sync::Arc, time::Duration};

/// The state machine that ends a term: it stops the worker, and then releases or hands over the lease. See
/// the [module](self).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TermEnd {
    term: Term,
    state: State,
    /// See [`Self::set_guarded`].
    is_guarded: bool,
}

/// The facts about the term that no transition changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Term {
    me: ReplicaId,
    lease: LeaseName,
    fence: Fence,
    plan: Plan,
}

impl Term {
    /// Returns whether a message belongs to the handoff in progress. Other messages are late, from another
    /// replica, or about another term.
    fn expects(&self, state: &State, from: &ReplicaId, message: &HandoffMessage) -> bool {
        let id = match state {
            State::Searching(search) => match search.proposal_to(from) {
                Some(index) => Some(search.proposals[index].id),
                None if search.is_looking_for(from) => Some(search.handoff.id),
                None => None,
            },
            state if state.successor() == Some(from) => state.handoff().map(|handoff| handoff.proposal_id),
            _ => None,
        };
        id == Some(message.handoff) && message.lease == self.lease && message.fence == self.fence
    }
}

/// What [`Transition::exit_running_state`] found.
enum WorkerStatus {
    /// The worker was running. Contains the handoff in progress, if any.
    WasRunning(Option<Box<Handoff>>),
    /// The worker had already ended or been killed. Contains the unchanged state.
    AlreadyStopped(State),
}

/// The context for handling one event. It collects the resulting actions.
struct Transition<'a> {
    term: &'a Term,
    now: Moment,
    is_guarded: bool,
    actions: Vec<Action>,
}

impl TermEnd {
    /// Creates the machine for a term whose worker runs under `fence`. The plan is clamped to its limits (see
    /// [`Plan::new`]).
    #[must_use]
    pub fn new(me: ReplicaId, lease: LeaseName, fence: Fence, plan: Plan) -> Self {
        Self {
            term: Term { me, lease, fence, plan: Plan::new(plan) },
            state: State::Leading,
            is_guarded: false,
        }
    }

    /// Returns the progress of the end of the term.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.state.phase()
    }

    /// Returns when the worker must have finished for the handoff in progress, if there is one.
    #[must_use]
    pub fn handoff_deadline(&self) -> Option<Moment> {
        self.state.handoff().map(|handoff| handoff.until)
    }

    /// Returns the handoff in progress.
    #[must_use]
    pub fn handoff(&self) -> Option<HandoffId> {
        self.state.handoff().map(|handoff| handoff.id)
    }

    /// Reports that the lease's record shows a failed worker for the term under `fence`.
    ///
    /// If that is the successor's term, the handoff succeeds only if the successor reports that its worker
    /// had started. Call this before passing the [`Event::Observed`] of a later term.
    pub fn observed_failure(&mut self, fence: Fence) {
        if let State::Assuming(assuming) = &mut self.state
            && let Some(takeover) = &mut assuming.takeover
            && takeover.fence == fence
        {
            takeover.start = Start::ProbablyFailed;
        }
    }

    /// Handles one event and returns what to do next. Once the term is over, it only refuses handoffs.
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        self.apply(now, |transition, state| match event {
            Event::Wake => state,
            Event::Leave { within } => transition.leave(state, within),
            Event::HandOff { id, ask } => transition.hand_off(state, id, ask),
            Event::Candidates(roster) => transition.on_candidates(state, roster),
            Event::Message { from, message } => transition.on_message(state, &from, &message),
            Event::WorkerStarted => transition.on_worker_started(state),
            Event::Resumed => transition.on_resumed(state),
            Event::WorkerEnded => transition.on_worker_ended(state),
            Event::WorkerJoined => transition.on_worker_joined(state),
            Event::Lost => transition.on_lost(state, Renewer::Running),
            Event::RenewerEnded => transition.on_renewer_ended(state),
            Event::Released(answer) => transition.on_released(state, &answer),
            Event::Observed(holder) => transition.on_observed(state, holder),
        })
    }

    /// Ends the term because this replica is stopping. The worker must finish within `ask.within`, and the
    /// lease goes to any candidate that is ready within `limits`.
    ///
    /// A search that is already in progress continues, after an [`Action::ReadCandidates`] has refreshed its
    /// candidates. If this is called more than once, the shortest limits apply.
    #[doc(hidden)]
    pub fn depart(&mut self, now: Moment, id: HandoffId, ask: Ask, limits: SearchLimits) -> Vec<Action> {
        self.apply(now, |transition, state| transition.depart(state, id, ask, limits))
    }

    /// Reports that a candidate will not take over, although it may be unable to say so itself. A successor
    /// that is already chosen stays the successor.
    #[doc(hidden)]
    pub fn candidate_gone(&mut self, now: Moment, candidate: &ReplicaId, why: Arc<str>) -> Vec<Action> {
        self.apply(now, |transition, state| transition.on_candidate_gone(state, candidate, why))
    }

    /// Reports that the worker has begun to stop. A worker that stops of its own accord must finish within
    /// `within`, or by the deadline of the handoff in progress if that is earlier.
    #[doc(hidden)]
    pub fn worker_stopping(&mut self, now: Moment, within: Duration) -> Vec<Action> {
        let within = self.handoff_deadline().map_or(within, |until| within.min(until.since(now)));
        self.apply(now, |transition, state| match state {
            State::Leading | State::Searching(_) => transition.leave(state, within),
            state => state,
        })
    }

    /// Returns the open proposals: their candidates, and the ids in their messages.
    #[doc(hidden)]
    pub fn proposals(&self) -> impl Iterator<Item = (&ReplicaId, HandoffId)> {
        let proposals = if let State::Searching(search) = &self.state { &search.proposals[..] } else { &[] };
        proposals.iter().map(|proposal| (&proposal.to, proposal.id))
    }

    /// Returns the candidates that have an open proposal and have not gone silent, in the order in which they
    /// were asked.
    #[doc(hidden)]
    pub fn live_candidates(&self) -> impl Iterator<Item = &ReplicaId> {
        let search = if let State::Searching(search) = &self.state { Some(search) } else { None };
        search.into_iter().flat_map(|search| search.live_proposals()).map(|(_, proposal)| &proposal.to)
    }

    /// Sets which of the live candidates gets the lease if none is ready in time: the one that was asked
    /// first, or by default a later one.
    #[doc(hidden)]
    pub fn set_prefers_first(&mut self, prefers_first: bool) {
        if let State::Searching(search) = &mut self.state {
            search.prefers_first = prefers_first;
        }
    }

    /// Sets whether the work runs under a guard, where a kill would not end it. If such work misses its
    /// deadline, any handoff is aborted, and the term continues with an [`Action::Resume`].
    #[doc(hidden)]
    pub const fn set_guarded(&mut self, is_guarded: bool) {
        self.is_guarded = is_guarded;
    }

    /// Ends the search for a successor now. The worker keeps its deadline.
    #[doc(hidden)]
    pub fn expire_search(&mut self, now: Moment) -> Vec<Action> {
        if let Some(handoff) = self.state.handoff_mut() {
            handoff.search_until = handoff.search_until.min(now);
        }
        self.step(now, Event::Wake)
    }

    /// Returns whether this message belongs to the handoff in progress.
    #[doc(hidden)]
    #[must_use]
    pub fn expects(&self, from: &ReplicaId, message: &HandoffMessage) -> bool {
        self.term.expects(&self.state, from, message)
    }

    /// Runs `change` on the state, handles the deadlines that have passed, and returns the actions of both.
    fn apply(
        &mut self,
        now: Moment,
        change: impl FnOnce(&mut Transition<'_>, State) -> State,
    ) -> Vec<Action> {
        let state = std::mem::replace(&mut self.state, State::Over);
        let mut transition =
            Transition { term: &self.term, now, is_guarded: self.is_guarded, actions: Vec::new() };
        let state = change(&mut transition, state);
        self.state = transition.handle_deadlines(state);
        transition.actions
    }
}

impl Transition<'_> {
    /// Handles what is due at this time. Each iteration moves to another state or to a later deadline.
    fn handle_deadlines(&mut self, mut state: State) -> State {
        while let Some(due) = state.next_deadline() {
            if self.now < due {
                self.actions.push(Action::WakeAt(due));
                break;
            }

            state = match state {
                State::Searching(search) => self.on_search_deadline(search),
                // It is too late to look for another successor.
                State::Resuming { until, handoff } if self.now < until => self.quiesce(until, Some(handoff)),
                State::Quiescing { handoff, .. } => self.on_worker_late(handoff),
                State::Resuming { handoff, .. } => self.on_worker_late(Some(handoff)),
                State::Reporting { handoff, .. } => self.stop_renewer_and_release(Renewer::Running, handoff),
                State::Joining { since, renewer, handoff, .. } => {
                    self.on_join_timeout(since, renewer, handoff)
                }
                State::Releasing(waiting) => self.on_release_timeout(waiting),
                State::Committing(committing) => self.on_commit_deadline(committing),
                State::Assuming(assuming) => self.conclude_takeover(assuming),
                state @ (State::Leading | State::StoppingRenewer { .. } | State::Over) => state,
            };
        }
        state
    }

    /// Ends the term within `within`, without asking further candidates.
    fn leave(&mut self, mut state: State, within: Duration) -> State {
        if let Some(handoff) = state.handoff_mut() {
            handoff.search_until = self.now;
        }
        self.finish_within(state, within)
    }

    /// Makes the worker finish within `within`, or by an earlier deadline that it already has.
    ///
    /// A search ends, and the handoff in progress can no longer be aborted. After the release, the limit
    /// applies to the wait for the successor's worker instead.
    fn finish_within(&mut self, mut state: State, within: Duration) -> State {
        let end = self.now.after(within);
        if let Some(handoff) = state.handoff_mut() {
            handoff.must_end_by(end);
        }

        match state {
            State::Leading => self.quiesce(end, None),
            // There is no time to ask more candidates.
            State::Searching(search) => {
                let end = if search.handoff.is_departure { search.handoff.until } else { end };
                let handoff = self.end_search(*search);
                self.quiesce(end, Some(handoff))
            }
            // There is still time to search for another successor, so let the worker resume.
            State::Resuming { until, handoff } if self.now < handoff.search_until => {
                State::Resuming { until: end.min(until), handoff }
            }
            State::Resuming { until, handoff } => self.quiesce(end.min(until), Some(handoff)),
            // The worker was asked before, so the earlier deadline applies.
            State::Quiescing { until, handoff } => State::Quiescing { until: end.min(until), handoff },
            State::Assuming(assuming) => self.await_start(assuming),
            state => state,
        }
    }

    /// Asks the worker to finish. If no time is left, it is killed next.
    fn quiesce(&mut self, until: Moment, handoff: Option<Box<Handoff>>) -> State {
        self.actions.push(Action::Quiesce { within: until.since(self.now) });
        if handoff.is_some() {
            self.report(Step::Quiescing);
        }
        State::Quiescing { until, handoff }
    }

    /// Repeats the requests that were made before the worker could receive them.
    fn on_worker_started(&mut self, state: State) -> State {
        match &state {
            State::Quiescing { until, .. } => {
                self.actions.push(Action::Quiesce { within: until.since(self.now) });
            }
            State::Joining { .. } => self.actions.push(Action::KillWorker),
            _ => {}
        }
        state
    }

    fn on_worker_ended(&mut self, state: State) -> State {
        match self.exit_running_state(state) {
            // Tasks that the worker started are killed and joined too.
            WorkerStatus::WasRunning(handoff) => self.kill(handoff),
            WorkerStatus::AlreadyStopped(State::Reporting { handoff, .. }) => {
                self.stop_renewer_and_release(Renewer::Running, handoff)
            }
            WorkerStatus::AlreadyStopped(state) => state,
        }
    }

    fn on_worker_joined(&mut self, state: State) -> State {
        match self.exit_running_state(state) {
            // The join overtook `WorkerEnded`. Wait for that event before releasing.
            WorkerStatus::WasRunning(handoff) => {
                State::Reporting { until: self.now.after(self.term.plan.join), handoff }
            }
            WorkerStatus::AlreadyStopped(State::Joining { renewer, handoff, .. }) => {
                self.stop_renewer_and_release(renewer, handoff)
            }
            WorkerStatus::AlreadyStopped(state) => state,
        }
    }

    /// Handles the loss of the claim. The worker must end, whether or not the renewer still runs.
    fn on_lost(&mut self, state: State, renewer: Renewer) -> State {
        let join_deadline = self.now.after(self.term.plan.join_after_loss);
        match self.exit_running_state(state) {
            WorkerStatus::WasRunning(handoff) => {
                self.fail_handoff(handoff);
                self.actions.push(Action::KillWorker);
                let until = Some(join_deadline);
                State::Joining { since: self.now, until, renewer, handoff: None }
            }
            WorkerStatus::AlreadyStopped(State::Joining { since, until, renewer: last_known, handoff }) => {
                self.fail_handoff(handoff);
                let until = until.map(|until| until.min(join_deadline));
                let renewer = if last_known == Renewer::Ended { Renewer::Ended } else { renewer };
                State::Joining { since, until, renewer, handoff: None }
            }
            WorkerStatus::AlreadyStopped(State::Reporting { handoff, until }) => {
                self.fail_handoff(handoff);
                // If the renewer still runs, keep waiting for `WorkerEnded`.
                if renewer == Renewer::Running {
                    State::Reporting { until, handoff: None }
                } else {
                    self.stop_renewer_and_release(Renewer::Ended, None)
                }
            }
            // The worker has ended. The release is conditional on the claim, so the store's answer decides.
            WorkerStatus::AlreadyStopped(state) => state,
        }
    }

    fn on_renewer_ended(&mut self, state: State) -> State {
        match state {
            State::StoppingRenewer { handoff } => self.release(handoff),
            state => self.on_lost(state, Renewer::Ended),
        }
    }

    /// Leaves any state in which the worker runs. A search for a successor ends, and its proposals are
    /// withdrawn.
    fn exit_running_state(&mut self, state: State) -> WorkerStatus {
        match state {
            State::Leading => WorkerStatus::WasRunning(None),
            State::Searching(search) => WorkerStatus::WasRunning(Some(self.end_search(*search))),
            State::Quiescing { handoff, .. } => WorkerStatus::WasRunning(handoff),
            State::Resuming { handoff, .. } => WorkerStatus::WasRunning(Some(handoff)),
            state => WorkerStatus::AlreadyStopped(state),
        }
    }

    /// Handles a worker that has neither finished nor resumed in time. It is killed, or else asked to
    /// continue, so that the lease is not held forever without work.
    fn on_worker_late(&mut self, handoff: Option<Box<Handoff>>) -> State {
        if !self.is_guarded {
            return self.kill(handoff);
        }
        if let Some(mut handoff) = handoff {
            self.dismiss_successor(&mut handoff);
            self.end_handoff(&handoff, Ending::Aborted(Kept::GuardHeld));
        }
        self.actions.push(Action::Resume);
        State::Leading
    }

    /// Kills the worker and begins to join it. Renewals continue meanwhile.
    fn kill(&mut self, handoff: Option<Box<Handoff>>) -> State {
        self.actions.push(Action::KillWorker);
        let until = Some(self.now.after(self.term.plan.join));
        State::Joining { since: self.now, until, renewer: Renewer::Running, handoff }
    }

    /// Handles a killed worker that does not end, because it blocks its thread. The lease is not released
    /// before the worker has ended, however long that takes.
    fn on_join_timeout(&mut self, since: Moment, renewer: Renewer, handoff: Option<Box<Handoff>>) -> State {
        if let Some(mut handoff) = handoff {
            self.dismiss_successor(&mut handoff);
            self.end_handoff(&handoff, Ending::Released(Vacated::Overrun));
        }
        self.actions.push(Action::Overrun { waited: self.now.since(since) });
        State::Joining { since, until: None, renewer, handoff: None }
    }

    /// Stops the renewer, and then releases. This is the only path to a release, and is reached only after
    /// the worker was joined.
    fn stop_renewer_and_release(&mut self, renewer: Renewer, handoff: Option<Box<Handoff>>) -> State {
        if handoff.is_some() {
            self.report(Step::Joined);
        }
        if renewer == Renewer::Running {
            self.actions.push(Action::StopRenewer);
            State::StoppingRenewer { handoff }
        } else {
            self.release(handoff)
        }
    }

    /// Releases the lease. This is also called after a loss: if the claim still exists in the store, it is no
    /// longer needed.
    fn release(&mut self, handoff: Option<Box<Handoff>>) -> State {
        let until = self.now.after(self.term.plan.commit);
        let Some(mut handoff) = handoff else {
            self.actions.push(Action::Release { successor: None });
            return State::Releasing(None);
        };

        if let Some(successor) = handoff.successor.take() {
            let committing = Committing {
                handoff: *handoff,
                successor,
                until,
                retry_at: None,
                may_have_succeeded: false,
                is_declined: false,
                takeover: None,
            };
            self.commit(committing)
        } else {
            self.actions.push(Action::Release { successor: None });
            State::Releasing(Some((until, handoff)))
        }
    }

    fn on_released(&mut self, state: State, answer: &Release) -> State {
        match state {
            State::Releasing(waiting) => {
                if let Some((_, handoff)) = waiting {
                    let why = match answer {
                        Release::Released => {
                            self.report(Step::Released(None));
                            Vacated::ToAnyone
                        }
                        Release::NotHolder(_) => Vacated::Lost,
                        Release::Refused(_) | Release::Unknown(_) => Vacated::Unsettled,
                    };
                    self.end_handoff(&handoff, Ending::Released(why));
                }
                self.end_term()
            }
            State::Committing(committing) => self.on_commit_answer(committing, answer),
            state => state,
        }
    }

    /// Handles a release that the store has not answered in time. This ends the handoff; the term ends with
    /// the answer.
    fn on_release_timeout(&mut self, waiting: Option<(Moment, Box<Handoff>)>) -> State {
        if let Some((_, handoff)) = waiting {
            self.end_handoff(&handoff, Ending::Released(Vacated::Unsettled));
        }
        State::Releasing(None)
    }

    /// Ends the handoff, if there is one, because the claim was lost.
    fn fail_handoff(&mut self, handoff: Option<Box<Handoff>>) {
        if let Some(mut handoff) = handoff {
            self.dismiss_successor(&mut handoff);
            self.end_handoff(&handoff, Ending::Released(Vacated::Lost));
        }
    }

    /// Reports a step to observers. No decision depends on it.
    fn report(&mut self, step: Step) {
        self.actions.push(Action::ReportStep(step));
    }

    /// Sends a message about the proposal `id`. `remaining` tells the receiver how much longer the leader
    /// waits for it.
    fn send(
        &mut self,
        handoff: &Handoff,
        id: HandoffId,
        to: &ReplicaId,
        remaining: Duration,
        kind: MessageKind,
    ) {
        let message = HandoffMessage {
            handoff: id,
            lease: self.term.lease.clone(),
            fence: self.term.fence,
            remaining,
            trace: handoff.ask.trace.clone(),
            kind,
        };
        self.actions.push(Action::Send { to: to.clone(), message });
    }

    /// Tells the chosen candidate that it will not take over.
    fn dismiss_successor(&mut self, handoff: &mut Handoff) {
        if let Some(successor) = handoff.successor.take() {
            self.send(handoff, handoff.proposal_id, &successor, Duration::ZERO, MessageKind::Abort);
        }
    }

    fn end_handoff(&mut self, handoff: &Handoff, ending: Ending) {
        self.actions.push(Action::EndHandoff { id: handoff.id, ending });
    }

    fn end_term(&mut self) -> State {
        self.actions.push(Action::End);
        State::Over
    }
}
