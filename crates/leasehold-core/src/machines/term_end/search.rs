//! The search for a successor, while the worker continues.
//!
//! Candidates are asked in order of rank. Each gets a *turn*, a time in which no further candidate is asked.
//! If it is silent or slow, the next is asked *as well*, and the first that is ready takes over. A slow
//! warm-up looks like one that hangs, so the end of a turn does not cancel it.
//!
//! If no candidate is ready, an *optional* handoff ([`Otherwise::LeadOn`]) is aborted, and any other
//! ([`Otherwise::Leave`]) ends the term anyway. A *departure* is a handoff of the second kind in which a
//! stopping leader accepts any candidate, and asks again if necessary. The *roster* is the store's list of
//! candidates, in order of rank.
//!
//! A turn lasts at least the `answer` timeout, or a third of the whole search if that is less. If several
//! candidates are still warming up when an election's departure runs out of time, the one that was asked last
//! gets the lease, because the first may hang. A shard goes to the member that was asked first, unless that
//! one seems to hang.

use super::{
    Action, Transition,
    state::{Handoff, Proposal, Response, RosterRead, Search, State},
};
use crate::{
    Moment, ReplicaId,
    machines::handoff::{Ask, Ending, HandoffId, Kept, LONGEST, MessageKind, Otherwise, Refusal, Step, To},
};
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// The pause between two reads of the roster while it has no candidate to ask.
const ROSTER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest turn, unless the timeout for a candidate's answer is longer.
const MAX_TURN: Duration = Duration::from_secs(30);
/// Limits a departing leader's retries, so that a fault that affects all candidates cannot hold up shutdown:
///
/// - After this many proposals, no candidate is asked a second time.
/// - After this many failed reads of the roster, the search ends unless a proposal is still open.
const MAX_ATTEMPTS: usize = 3;
/// The pause before a departing leader looks for more candidates. It gives a candidate that has declined
/// because it is stopping the time to leave the roster.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The time limits of a departing leader's search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SearchLimits {
    /// The part of the request's `within` that the search may take. With zero, no candidate is asked.
    pub within: Duration,
    /// How long a candidate may take to answer, if that is longer than the plan's `answer`.
    pub answer: Duration,
    /// How long to keep polling the roster while it has no candidate. The plan's `enlist` also limits this.
    pub enlist: Duration,
}

impl Transition<'_> {
    /// Handles a request for a handoff. It begins a search, joins the handoff in progress, or is refused. The
    /// deadline of a process that is about to exit applies in each case.
    pub(super) fn hand_off(&mut self, state: State, id: HandoffId, ask: Ask) -> State {
        if matches!(state, State::Leading) {
            let within = ask.within.min(LONGEST);
            let plan = self.term.plan;
            // A replica that has just started, or has just led, appears in the roster with a delay. Wait for
            // it for a quarter of the time, which leaves enough to ask it. A process that is about to exit
            // does not wait.
            let poll_timeout = if ask.otherwise == Otherwise::Leave { Duration::ZERO } else { within / 4 };
            let limits = SearchLimits {
                within: within - plan.reserve(within),
                answer: plan.answer,
                enlist: poll_timeout,
            };
            return self.begin_search(id, ask, limits);
        }

        let is_leaving = ask.otherwise == Otherwise::Leave;
        if let Some(why) = reason_to_refuse(&ask, &state) {
            self.actions.push(Action::Refuse { id, why });
        }

        match state {
            // Keep searching, but stop early enough for the worker to finish before the process exits.
            State::Searching(mut search) if is_leaving => {
                search.handoff.must_end_by(self.now.after(ask.within));
                let quiesce_at = search.handoff.until.before(self.term.plan.reserve(ask.within));
                search.handoff.search_until = search.handoff.search_until.min(quiesce_at);
                State::Searching(search)
            }
            state if is_leaving => self.leave(state, ask.within),
            state => state,
        }
    }

    /// Begins a departure, or turns the handoff in progress into one.
    pub(super) fn depart(&mut self, state: State, id: HandoffId, ask: Ask, limits: SearchLimits) -> State {
        let limits = SearchLimits { within: limits.within.min(LONGEST / 2), ..limits };
        let mut state = match state {
            State::Leading => self.begin_search(id, Ask { otherwise: Otherwise::Leave, ..ask }, limits),
            State::Searching(search) => self.convert_to_departure(search, ask.within, limits),
            mut state => {
                if let Some(handoff) = state.handoff_mut() {
                    self.limit_search(handoff, limits);
                }
                self.finish_within(state, ask.within)
            }
        };

        if let Some(handoff) = state.handoff_mut() {
            handoff.is_departure = true;
        }
        state
    }

    /// Applies the search deadline of a departure. It replaces the deadline of an optional handoff, and can
    /// only shorten any other.
    fn limit_search(&self, handoff: &mut Handoff, limits: SearchLimits) {
        let until = self.now.after(limits.within);
        if handoff.ask.otherwise == Otherwise::LeadOn || until < handoff.search_until {
            handoff.search_until = until;
        }
    }

    /// Begins a handoff by reading the roster. Gives up at once if the target is this replica, or there is no
    /// time to search.
    fn begin_search(&mut self, id: HandoffId, ask: Ask, limits: SearchLimits) -> State {
        self.report(Step::Asked(ask.to.clone()));
        let to_itself = ask.to == To::Replica(self.term.me.clone());
        let until = self.now.after(ask.within.min(LONGEST));
        let handoff = Handoff {
            id,
            successor: None,
            proposal_id: id,
            is_ready: false,
            until,
            reports_start: false,
            answer_timeout: limits.answer.max(self.term.plan.answer),
            asked: Vec::new(),
            search_until: self.now.after(limits.within),
            leave_by: until,
            is_departure: false,
            ask,
        };

        let search = self.new_search(Box::new(handoff), limits.enlist);
        if to_itself {
            self.give_up_search(*search, Kept::ToItself)
        } else if limits.within.is_zero() {
            self.give_up_search(*search, Kept::NoTime)
        } else {
            self.read_candidates(search)
        }
    }

    /// Creates a search that polls a roster without candidates for at most `poll_timeout`.
    fn new_search(&self, handoff: Box<Handoff>, poll_timeout: Duration) -> Box<Search> {
        let reads = self.term.plan.enlist.min(poll_timeout).as_millis() / ROSTER_POLL_INTERVAL.as_millis();
        Box::new(Search {
            handoff,
            since: self.now,
            roster_read: RosterRead::InFlight,
            reads_left: u32::try_from(reads).unwrap_or(0),
            read_until: self.now.after(poll_timeout),
            queue: VecDeque::new(),
            proposals: Vec::new(),
            failed_reads: 0,
            prefers_first: false,
        })
    }

    /// Restarts the search of a departing leader, after its successor has withdrawn and its worker has
    /// resumed.
    pub(super) fn search_again(&mut self, mut handoff: Box<Handoff>) -> State {
        handoff.is_ready = false;
        handoff.until = handoff.leave_by;
        self.read_candidates(self.new_search(handoff, Duration::ZERO))
    }

    /// Turns the search in progress into a departure's search. Running warm-ups continue.
    fn convert_to_departure(
        &mut self,
        mut search: Box<Search>,
        within: Duration,
        limits: SearchLimits,
    ) -> State {
        self.limit_search(&mut search.handoff, limits);
        if search.handoff.ask.otherwise == Otherwise::LeadOn {
            search.handoff.until = self.now.after(within.min(LONGEST));
            search.since = self.now;
            search.reads_left = 0;
            // Repeat the proposals, because the candidates would otherwise stand down at the previous
            // deadline.
            for proposal in &search.proposals {
                self.send_proposal(&search.handoff, proposal);
            }
        }

        search.handoff.must_end_by(self.now.after(within));
        search.queue.clear();
        self.read_candidates(search)
    }

    fn read_candidates(&mut self, mut search: Box<Search>) -> State {
        search.roster_read = RosterRead::InFlight;
        self.actions.push(Action::ReadCandidates);
        State::Searching(search)
    }

    /// Handles the result of reading the roster, which is `None` if the read failed.
    pub(super) fn on_candidates(&mut self, state: State, roster: Option<Vec<ReplicaId>>) -> State {
        let State::Searching(mut search) = state else { return state };
        if search.roster_read != RosterRead::InFlight || self.now >= search.handoff.search_until {
            return State::Searching(search);
        }

        search.roster_read = RosterRead::Idle;
        let has_roster = roster.is_some();
        if !has_roster {
            search.failed_reads += 1;
        }
        search.queue = self.candidates_to_ask(&search, roster);
        if !search.queue.is_empty() {
            return self.continue_search(search);
        }

        // There is no new candidate to ask. Read the roster again later, or give up.
        let should_retry_read =
            !has_roster && search.handoff.is_departure && search.failed_reads < MAX_ATTEMPTS;
        let should_await_candidate = has_roster && search.reads_left > 0 && self.now < search.read_until;
        if !search.proposals.is_empty() {
            // An open proposal may still succeed. Keep looking for new candidates meanwhile.
            search.roster_read = RosterRead::Due(self.now.after(search.handoff.answer_timeout / 4));
        } else if should_retry_read {
            search.roster_read = RosterRead::Due(self.now.after(RETRY_AFTER));
        } else if should_await_candidate {
            search.reads_left -= 1;
            search.roster_read = RosterRead::Due(self.now.after(ROSTER_POLL_INTERVAL));
        } else if search.handoff.ask.to == To::Anyone {
            return self.give_up_search(*search, Kept::NoCandidates);
        } else {
            return self.give_up_search(*search, Kept::NotACandidate);
        }
        State::Searching(search)
    }

    /// Returns the candidates in the roster that are worth asking, the best first.
    fn candidates_to_ask(&self, search: &Search, roster: Option<Vec<ReplicaId>>) -> VecDeque<ReplicaId> {
        let target = match &search.handoff.ask.to {
            To::Replica(target) => Some(target),
            To::Anyone => None,
        };
        // If the roster could not be read, a named replica is asked anyway.
        let mut roster = roster.unwrap_or_else(|| target.into_iter().cloned().collect());
        if target.is_some() && !search.handoff.is_departure {
            roster.retain(|replica| Some(replica) == target);
        }

        // Proposals to replicas that have left the roster do not count towards the limit.
        let proposal_count = search.handoff.asked.iter().filter(|replica| roster.contains(replica)).count();
        roster.retain(|replica| *replica != self.term.me && search.proposal_to(replica).is_none());
        // Prefer the candidates that were asked least often, and among those the requested one.
        roster.sort_by_key(|replica| (search.times_asked(replica), Some(replica) != target));

        let mut queue = VecDeque::new();
        for replica in roster {
            let may_ask_again = queue.is_empty() && proposal_count < MAX_ATTEMPTS;
            let is_worth_asking = search.times_asked(&replica) == 0 || may_ask_again;
            // Two processes with the same id share one inbox, so each id is queued once.
            if is_worth_asking && !queue.contains(&replica) {
                queue.push_back(replica);
            }
        }
        queue
    }

    /// Asks a further candidate, unless one still has its turn.
    ///
    /// If the queue is empty, a departure schedules another read of the roster. Any other search gives up
    /// once no proposal is open.
    fn continue_search(&mut self, mut search: Box<Search>) -> State {
        if search.turn_end().is_some() {
            return State::Searching(search);
        }
        if let Some(next) = search.queue.pop_front() {
            self.open_proposal(&mut search, next);
        } else if search.handoff.is_departure {
            if search.roster_read != RosterRead::InFlight {
                search.roster_read = RosterRead::Due(self.now.after(RETRY_AFTER));
            }
        } else if search.proposals.is_empty() {
            return self.give_up_search(*search, Kept::NobodyReady);
        }
        State::Searching(search)
    }

    /// Asks `candidate` to take over, and begins its turn.
    fn open_proposal(&mut self, search: &mut Search, candidate: ReplicaId) {
        if search.handoff.asked.is_empty() {
            search.since = self.now;
        }
        let proposal = Proposal {
            id: search.handoff.id.of_repetition(search.times_asked(&candidate)),
            to: candidate.clone(),
            turn_since: Some(self.now),
            repeat_at: self.now.after(search.handoff.answer_timeout),
            response: Response::Asked,
        };

        self.report(Step::Proposed(candidate.clone()));
        self.send_proposal(&search.handoff, &proposal);
        search.proposals.push(proposal);
        search.handoff.asked.push(candidate);
    }

    fn send_proposal(&mut self, handoff: &Handoff, proposal: &Proposal) {
        let remaining = handoff.until.since(self.now) + self.term.plan.after_quiesce();
        self.send(
            handoff,
            proposal.id,
            &proposal.to,
            remaining,
            MessageKind::Propose { stay: handoff.ask.stay },
        );
    }

    /// Handles what is due: the end of the search, else a read of the roster, else the open proposals.
    pub(super) fn on_search_deadline(&mut self, mut search: Box<Search>) -> State {
        if self.now >= search.handoff.search_until {
            return self.give_up_search(*search, Kept::NobodyReady);
        }
        if matches!(search.roster_read, RosterRead::Due(at) if at <= self.now) {
            return self.read_candidates(search);
        }

        let had_turn = search.turn_end().is_some();
        self.follow_up_proposals(&mut search);
        let has_turn_ended = had_turn && search.turn_end().is_none();
        if search.handoff.is_departure && has_turn_ended {
            // The ranking may have changed during the turn, so read the roster again.
            search.queue.clear();
            return self.read_candidates(search);
        }
        self.continue_search(search)
    }

    /// Repeats the proposals that are due, and ends the turn of a slow or silent candidate.
    fn follow_up_proposals(&mut self, search: &mut Search) {
        let is_turn_over = search.turn_end().is_some_and(|end| end <= self.now);
        for proposal in &mut search.proposals {
            if proposal.repeat_at <= self.now {
                proposal.repeat_at = self.now.after(search.handoff.answer_timeout);
                let has_answered = proposal.response == Response::WarmingUp;
                if has_answered || search.queue.is_empty() {
                    // Repeat the proposal in case a message was lost. A live candidate answers each time.
                    self.send_proposal(&search.handoff, proposal);
                } else if proposal.response != Response::Silent {
                    // Report the silence once. The next candidate in the queue is asked instead.
                    self.report(Step::Silent(proposal.to.clone()));
                }
                proposal.response = if has_answered { Response::AskedAgain } else { Response::Silent };
            }
            if is_turn_over || proposal.response == Response::Silent {
                proposal.turn_since = None;
            }
        }
    }

    /// Handles the answer to an open proposal.
    pub(super) fn on_answer(
        &mut self,
        mut search: Box<Search>,
        from: &ReplicaId,
        kind: &MessageKind,
    ) -> State {
        match (kind, search.proposal_to(from)) {
            (MessageKind::WarmingUp, Some(index)) => search.proposals[index].response = Response::WarmingUp,
            (MessageKind::Ready | MessageKind::ReadyToStart, Some(index)) => {
                search.choose(index);
                self.record_ready(&mut search.handoff, from, kind);
                let handoff = self.end_search(*search);
                return self.quiesce_for_handoff(handoff);
            }
            (MessageKind::Decline { why }, _) => return self.on_proposal_declined(search, from, why.clone()),
            _ => {}
        }
        State::Searching(search)
    }

    /// Treats a candidate that is gone as if it had declined, if it has an open proposal or is the only
    /// acceptable successor.
    pub(super) fn on_candidate_gone(&mut self, state: State, candidate: &ReplicaId, why: Arc<str>) -> State {
        let State::Searching(search) = state else { return state };
        if let Some(index) = search.proposal_to(candidate) {
            // The candidate may just have become ready, and would wait for the lease.
            self.withdraw(&search.handoff, &search.proposals[index]);
        } else if !search.is_looking_for(candidate) {
            return State::Searching(search);
        }
        self.on_proposal_declined(search, candidate, why)
    }

    fn on_proposal_declined(
        &mut self,
        mut search: Box<Search>,
        candidate: &ReplicaId,
        why: Arc<str>,
    ) -> State {
        self.report(Step::Declined(candidate.clone(), why));
        search.proposals.retain(|proposal| proposal.to != *candidate);
        if self.now >= search.handoff.search_until {
            // The search has timed out, and `on_search_deadline` ends it next.
            State::Searching(search)
        } else {
            self.continue_search(search)
        }
    }

    /// Ends a search in which no candidate became ready. The leader either keeps leading, or stops its worker
    /// anyway.
    fn give_up_search(&mut self, mut search: Search, why: Kept) -> State {
        if search.handoff.ask.otherwise == Otherwise::LeadOn {
            let handoff = self.end_search(search);
            self.end_handoff(&handoff, Ending::Aborted(why));
            return State::Leading;
        }

        if let Some(index) = search.fallback() {
            search.choose(index);
        } else if search.handoff.is_departure {
            // Let the warm-ups continue, because the candidate that wins the free lease may be warm by then.
            // The others stand down when they see its term.
            search.proposals.clear();
        }

        let handoff = self.end_search(search);
        self.quiesce_for_handoff(handoff)
    }

    /// Withdraws the proposals that are still open, and returns the handoff.
    pub(super) fn end_search(&mut self, search: Search) -> Box<Handoff> {
        for proposal in &search.proposals {
            self.withdraw(&search.handoff, proposal);
        }
        search.handoff
    }

    fn withdraw(&mut self, handoff: &Handoff, proposal: &Proposal) {
        self.send(handoff, proposal.id, &proposal.to, Duration::ZERO, MessageKind::Abort);
    }

    /// Asks the worker to finish, within the plan's `quiesce` even if the handoff has more time left.
    fn quiesce_for_handoff(&mut self, handoff: Box<Handoff>) -> State {
        self.quiesce(handoff.until.min(self.now.after(self.term.plan.quiesce)), Some(handoff))
    }
}

/// Returns why a request is refused when the term is already ending, or `None` if it joins the handoff in
/// progress.
fn reason_to_refuse(ask: &Ask, state: &State) -> Option<Refusal> {
    let Some(current) = state.handoff() else { return Some(Refusal::Over) };
    // A process that is about to exit accepts any successor.
    if ask.otherwise == Otherwise::Leave {
        return None;
    }
    let is_resuming = matches!(state, State::Resuming { .. });
    let accepts_target = ask.to == current.ask.to || ask.to == To::Anyone;
    if accepts_target && !is_resuming { None } else { Some(Refusal::Busy(current.id)) }
}

impl Search {
    /// Returns the position of the open proposal to this replica.
    pub(super) fn proposal_to(&self, replica: &ReplicaId) -> Option<usize> {
        self.proposals.iter().position(|proposal| proposal.to == *replica)
    }

    /// Returns whether only this replica may take over.
    pub(super) fn is_looking_for(&self, replica: &ReplicaId) -> bool {
        !self.handoff.is_departure && matches!(&self.handoff.ask.to, To::Replica(target) if target == replica)
    }

    fn times_asked(&self, replica: &ReplicaId) -> usize {
        self.handoff.asked.iter().filter(|asked| *asked == replica).count()
    }

    /// Returns the open proposals of the candidates that may be warming up, with their positions.
    pub(super) fn live_proposals(&self) -> impl Iterator<Item = (usize, &Proposal)> {
        self.proposals.iter().enumerate().filter(|(_, proposal)| proposal.response != Response::Silent)
    }

    /// Returns the position of the proposal that wins if no candidate is ready in time.
    fn fallback(&self) -> Option<usize> {
        let mut live = self.live_proposals();
        let (index, _) = if self.prefers_first {
            live.next()?
        } else {
            // Skip the candidate that was asked first: it has had the most time, so it is the likeliest to
            // hang. Of the others, prefer one that has answered, and then the one that was asked last.
            let others = live.filter(|(_, proposal)| Some(&proposal.to) != self.handoff.asked.first());
            others.max_by_key(|(index, proposal)| (proposal.is_responsive(), *index))?
        };
        Some(index)
    }

    /// Makes the candidate of this proposal the successor.
    fn choose(&mut self, index: usize) {
        let proposal = self.proposals.remove(index);
        self.handoff.successor = Some(proposal.to);
        self.handoff.proposal_id = proposal.id;
    }

    /// Returns when the latest candidate's turn ends, unless it turns out to be silent earlier.
    ///
    /// A turn normally lasts a third of the remaining search time, up to [`MAX_TURN`]. For example, in a
    /// search of 18 s, the first turn lasts 6 s and the second 4 s.
    fn turn_end(&self) -> Option<Moment> {
        let turn_start = self.proposals.last()?.turn_since?;
        let third_from = |start: Moment| self.handoff.search_until.since(start) / 3;
        // Without a minimum, all candidates would be asked in the last moments.
        let shortest = third_from(self.since).min(self.handoff.answer_timeout);
        let length = third_from(turn_start.max(self.since)).min(MAX_TURN).max(shortest);
        Some(turn_start.after(length))
    }

    /// Returns the earliest of these: the next repetition of a proposal, the next read of the roster, the end
    /// of the turn, and the end of the search.
    pub(super) fn next_deadline(&self) -> Moment {
        let read_at = if let RosterRead::Due(at) = self.roster_read { Some(at) } else { None };
        let repetitions = self.proposals.iter().map(|proposal| proposal.repeat_at);
        repetitions.chain(read_at).chain(self.turn_end()).fold(self.handoff.search_until, Moment::min)
    }
}
