//! The behaviour of a simulated replica. It drives the real state machines, [`Campaign`], [`Tenure`],
//! [`TermEnd`] and [`Successor`], and works while it leads.
//!
//! A *term* is the time for which a replica holds the lease, and its *claim* is the store's record of that.
//! `Campaign` acquires the lease, `Tenure` renews it, `TermEnd` stops the worker and releases or hands over,
//! and `Successor` takes over in a handoff. The machines do no I/O: each `step_*` method feeds one an event,
//! and carries out the actions that it returns. A [`Mutant`] is a deliberate bug that the checks must detect.

use super::{NO_FENCE, World};
use crate::{
    history::What,
    simulation::{
        Mutant,
        node::{Campaigning, EndCause, Input, Leading, Pending, Releasing, Role, Undo, WorkUnit},
        store::{Answer, Request},
    },
};
use leasehold_core::{
    Acquire, AcquireRequest, Claim, Fence, Granted, LeaseRecord, Moment, Predecessor, Release,
    ReleaseOptions, Renew, Renewal, ReplicaId, StoreError, StoreErrorKind, TraceContext, Verb,
    handoff::{Ending, HandoffId, To},
    internal::{
        campaign::{self, Campaign, Config, Patience},
        handoff::{Ask, HandoffMessage, Otherwise, Plan, Successor, successor},
        tenure::{self, Tenure},
        term_end::{self, Phase, TermEnd},
    },
};
use std::time::Duration;

/// The store address that simulated errors report.
const ADDRESS: &str = "simulation:";

const MIN_READ_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_READ_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

// The probabilities of random choices, per thousand.
const ROSTER_FAILURE_CHANCE: u64 = 50;
const WARM_UP_FAILURE_CHANCE: u64 = 100;
/// The chance that a release without a successor reserves the lease for a random replica.
const RANDOM_SUCCESSOR_CHANCE: u64 = 300;
/// The chance that a leader must step down even if its handoff fails.
const MUST_LEAVE_CHANCE: u64 = 400;
/// The chance that a release leaves a note, which is data for the next holder.
const NOTE_CHANCE: u64 = 500;
/// The chance that a replica which has lost its lease also cannot reach the store to release it.
const CUT_OFF_CHANCE: u64 = 500;

fn unreachable_error(verb: Verb) -> StoreError {
    StoreError::new(StoreErrorKind::Unreachable, verb, ADDRESS)
}

fn timeout_error(verb: Verb) -> StoreError {
    StoreError::new(StoreErrorKind::TimedOut(Duration::ZERO), verb, ADDRESS)
}

// Inputs.
impl World {
    /// Delivers an input to the replica at index `node`, or defers it while the replica is paused. Inputs for
    /// an earlier process of the replica (another `epoch`) and superseded timers are dropped.
    pub(super) fn on_input(&mut self, node: usize, epoch: u64, input: Input) {
        let receiver = &mut self.nodes[node];
        if receiver.epoch != epoch || !receiver.is_up() {
            return;
        }
        if receiver.paused {
            receiver.deferred.push(input);
            return;
        }

        match input {
            Input::Wake { timer } if timer != receiver.timer => {}
            Input::Wake { .. } => match receiver.role {
                Role::Campaigning(_) => self.step_campaign(node, campaign::Event::Wake),
                Role::Leading(_) => self.step_tenure(node, tenure::Event::Wake),
                Role::Down | Role::Resting | Role::Releasing(_) => {}
            },
            Input::HandoffWake { timer } if timer != receiver.handoff_timer => {}
            Input::HandoffWake { .. } => self.step_term_end(node, term_end::Event::Wake),
            Input::SuccessionWake { timer } if timer != receiver.succession_timer => {}
            Input::SuccessionWake { .. } => self.step_successor(node, successor::Event::Wake),
            Input::Answered { request_id, answer } => self.on_answer(node, request_id, answer),
            Input::TimedOut { request_id } => self.on_timeout(node, request_id),
            Input::Observed(record) => self.on_record(node, record),
            Input::Ranked(rank) => self.step_campaign(node, campaign::Event::Ranked(rank)),
            Input::BeginWork { fence } => self.begin_work(node, fence),
            Input::EndWork { unit } => self.end_work(node, unit),
            Input::StepDown => self.step_down(node),
            Input::HandOff => self.hand_off(node),
            Input::Rested if matches!(receiver.role, Role::Resting) => self.begin_campaign(node),
            Input::Rested => {}
            Input::Message { from, message } => self.on_message(node, from, message),
            Input::Roster(roster) => self.step_term_end(node, term_end::Event::Candidates(roster)),
            Input::Joined => {
                self.step_term_end(node, term_end::Event::WorkerEnded);
                self.step_term_end(node, term_end::Event::WorkerJoined);
            }
            Input::Resumed => self.step_term_end(node, term_end::Event::Resumed),
            Input::Warmed { handoff, is_ready: true } => {
                self.step_successor(node, successor::Event::WarmedUp(handoff));
            }
            Input::Warmed { handoff, is_ready: false } => {
                self.step_successor(node, successor::Event::Unfit { handoff, why: "cold".into() });
            }
        }
    }
}

// The campaign.
impl World {
    pub(super) fn begin_campaign(&mut self, node: usize) {
        self.log(node, NO_FENCE, What::Wanted);
        let config = Config {
            me: self.nodes[node].replica.clone(),
            timing: self.setup.timing,
            patience: Patience::Forever,
            stride: self.setup.network.usual * 2,
            floor: self.nodes[node].floor,
            seed: self.rng.next_u64(),
        };
        let (campaign, actions) = Campaign::begin(config);
        self.nodes[node].role = Role::Campaigning(Box::new(Campaigning { campaign, attempt: None }));
        self.apply_campaign_actions(node, actions);
    }

    /// Passes an event to the campaign, and remembers the highest fencing token that it has seen. Does
    /// nothing if the replica no longer campaigns.
    fn step_campaign(&mut self, node: usize, event: campaign::Event) {
        let now = self.local_now(node);
        let Role::Campaigning(state) = &mut self.nodes[node].role else { return };
        let actions = state.campaign.step(now, event);
        let floor = state.campaign.floor();
        self.nodes[node].floor = floor.max(self.nodes[node].floor);
        self.apply_campaign_actions(node, actions);
    }

    fn apply_campaign_actions(&mut self, node: usize, actions: Vec<campaign::Action>) {
        for action in actions {
            match action {
                campaign::Action::Acquire { fresh, floor } => self.send_acquire(node, fresh, floor),
                campaign::Action::ReadRecord => {
                    let timeout = self.setup.timing.ttl().clamp(MIN_READ_TIMEOUT, MAX_READ_TIMEOUT);
                    self.send(node, Request::Inspect, Pending::Inspect, Some(timeout));
                }
                campaign::Action::Enlist => self.enlist(node),
                campaign::Action::WakeAt(moment) => self.wake_at(node, moment),
                campaign::Action::Undo => {
                    let until = self.now + self.setup.timing.ttl().as_nanos() as u64;
                    let Role::Campaigning(state) = &mut self.nodes[node].role else { continue };
                    if let Some(attempt) = state.attempt.take() {
                        self.send_undo_step(node, Request::Inspect, Undo { attempt, until });
                    }
                }
                campaign::Action::Won { sent, granted } => self.on_won(node, sent, granted),
                campaign::Action::GiveUp(defeat) => panic!("a campaign without a deadline gave up: {defeat}"),
            }
        }
    }

    /// Requests the lease, as a new attempt if `fresh`, and otherwise as a retry of the current one.
    fn send_acquire(&mut self, node: usize, fresh: bool, floor: Option<Fence>) {
        let sent = self.local_now(node);
        let fresh_attempt = self.rng.attempt_id();
        let Role::Campaigning(state) = &mut self.nodes[node].role else { return };
        if fresh {
            state.attempt = None;
        }
        let attempt = *state.attempt.get_or_insert(fresh_attempt);

        let timing = self.setup.timing;
        let request = AcquireRequest {
            name: self.name.clone(),
            replica: self.nodes[node].replica.clone(),
            attempt,
            ttl: timing.ttl(),
            floor,
            crash_witness: self.setup.crash_witness,
            trace: TraceContext::NONE,
        };

        let timeout = match self.setup.mutant {
            // This mutant times out early, while the claim that it assumes would still be alive.
            Some(Mutant::UnknownIsSuccess) => timing.ttl() / 4,
            _ => timing.trust().min(MAX_ACQUIRE_TIMEOUT),
        };
        self.send(node, Request::Acquire(request.clone()), Pending::Acquire { sent, request }, Some(timeout));
    }

    /// Handles an answer, if its request is still pending.
    fn on_answer(&mut self, node: usize, request_id: u64, answer: Answer) {
        let Some(pending) = self.nodes[node].pending.remove(&request_id) else { return };
        match (pending, answer) {
            (Pending::Acquire { sent, .. }, Answer::Acquire(answer)) => {
                if let Acquire::Granted(granted) = &answer
                    && matches!(self.nodes[node].role, Role::Campaigning(_))
                {
                    let sent = self.nodes[node].clock.world_time(sent);
                    let inherited = granted.inherited.as_ref().map(|note| note.from().get());
                    self.log(node, granted.claim.fence.get(), What::Granted { sent, inherited });
                }
                self.step_campaign(node, campaign::Event::Answered { sent, answer });
            }
            (Pending::Inspect, Answer::Inspect(record)) => {
                self.step_campaign(node, campaign::Event::Observed(record));
            }
            (Pending::Renewal { sent, fence }, Answer::Renew(answer)) => {
                self.on_renewal_answer(node, sent, fence, answer);
            }
            (Pending::PrematureRelease, Answer::Release(_)) => {}
            (Pending::Release, Answer::Release(answer)) => self.on_released(node, answer),
            (Pending::SuccessorCheck, Answer::Inspect(record)) => self.on_record_in_handoff(node, &record),
            (Pending::Undo(undo), Answer::Inspect(record)) => {
                if let Some(claim) = record.claim()
                    && claim.attempt == undo.attempt
                {
                    let release = Request::Release(claim.clone(), ReleaseOptions::default());
                    self.send_undo_step(node, release, undo);
                }
            }
            (Pending::Undo(_), Answer::Release(_)) => {}
            (pending, Answer::Refused) => self.on_refused(node, pending),
            (pending, answer) => panic!("the answer {answer:?} does not match the request {pending:?}"),
        }
    }

    /// Handles a request that has failed without effect, because the store is down.
    fn on_refused(&mut self, node: usize, pending: Pending) {
        match pending {
            Pending::Acquire { sent, .. } => {
                let answer = Acquire::Refused(unreachable_error(Verb::Acquire));
                self.step_campaign(node, campaign::Event::Answered { sent, answer });
            }
            Pending::Inspect => {
                self.step_campaign(node, campaign::Event::ReadFailed(unreachable_error(Verb::Inspect)));
            }
            Pending::Renewal { sent, fence } => {
                self.on_renewal_answer(node, sent, fence, Renew::Refused(unreachable_error(Verb::Renew)));
            }
            Pending::PrematureRelease | Pending::SuccessorCheck => {}
            Pending::Release => {
                self.on_released(node, Release::Refused(unreachable_error(Verb::Release)));
            }
            Pending::Undo(undo) => self.retry_undo(node, undo),
        }
    }

    /// Handles the timeout of a request, if it is still pending.
    fn on_timeout(&mut self, node: usize, request_id: u64) {
        let Some(pending) = self.nodes[node].pending.remove(&request_id) else { return };

        match pending {
            Pending::Acquire { sent, request } => {
                let answer = if self.setup.mutant == Some(Mutant::UnknownIsSuccess) {
                    let fence = Fence::after(None, request.floor).expect("the tokens are not exhausted");
                    Acquire::Granted(Granted {
                        claim: request.granted(fence),
                        remaining: request.ttl,
                        predecessor: Predecessor::None,
                        inherited: None,
                    })
                } else {
                    Acquire::Unknown(timeout_error(Verb::Acquire))
                };
                self.step_campaign(node, campaign::Event::Answered { sent, answer });
            }
            Pending::Inspect => {
                self.step_campaign(node, campaign::Event::ReadFailed(timeout_error(Verb::Inspect)));
            }
            Pending::Undo(undo) => self.retry_undo(node, undo),
            Pending::Release => self.on_released(node, Release::Unknown(timeout_error(Verb::Release))),
            Pending::Renewal { .. } | Pending::PrematureRelease | Pending::SuccessorCheck => {}
        }
    }

    /// Restarts the cleanup of an abandoned attempt, unless a ttl has passed since it was abandoned.
    fn retry_undo(&mut self, node: usize, undo: Undo) {
        if self.now < undo.until {
            self.send_undo_step(node, Request::Inspect, undo);
        }
    }

    /// Sends a request of an undo, which first reads the lease, and then releases it if the abandoned attempt
    /// turns out to hold it.
    fn send_undo_step(&mut self, node: usize, request: Request, undo: Undo) {
        let timeout = self.setup.timing.ttl() / 4;
        self.send(node, request, Pending::Undo(undo), Some(timeout));
    }

    fn on_won(&mut self, node: usize, sent: Moment, granted: Granted) {
        self.withdraw(node);
        self.begin_term(node, sent, granted);
    }
}

// The tenure, and the work that is done under it.
impl World {
    /// Makes the replica the leader, and starts its worker unless the grant came too late to be trusted.
    /// `sent` is when the lease was requested.
    fn begin_term(&mut self, node: usize, sent: Moment, granted: Granted) {
        let now = self.local_now(node);
        let trust_start = if self.setup.mutant == Some(Mutant::DeadlineFromReply) { now } else { sent };
        let Granted { claim, remaining, .. } = granted;
        let seed = self.rng.next_u64();
        let (tenure, actions) = Tenure::begin(self.setup.timing, trust_start, remaining, now, seed);

        let fence = claim.fence;
        let is_over = tenure.is_over();
        let end = self.new_term_end(&claim);
        let term = Leading { tenure, claim, unit: None, worker_stopping: false, worker_ended: false, end };
        self.nodes[node].role = Role::Leading(Box::new(term));

        if !is_over {
            self.log(node, fence.get(), What::WorkerBegan);
            self.step_successor(node, successor::Event::Granted(fence));
            self.deliver_at(node, self.now, Input::BeginWork { fence });
        }
        self.apply_tenure_actions(node, actions);
    }

    fn step_tenure(&mut self, node: usize, event: tenure::Event) {
        let now = self.local_now(node);
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        let actions = term.tenure.step(now, event);
        self.apply_tenure_actions(node, actions);
    }

    /// Passes the answer to a renewal to `Tenure`, unless it belongs to an earlier term.
    fn on_renewal_answer(&mut self, node: usize, sent: Moment, fence: Fence, answer: Renew) {
        let now = self.local_now(node);
        let Role::Leading(term) = &self.nodes[node].role else { return };
        if term.claim.fence != fence {
            return;
        }
        let sent = if self.setup.mutant == Some(Mutant::DeadlineFromReply) { now } else { sent };
        let answer = match answer {
            Renew::Renewed { remaining } => tenure::Answer::Renewed { remaining },
            Renew::NotHolder(answer) => tenure::Answer::NotHolder(answer),
            Renew::Refused(error) | Renew::Unknown(error) => tenure::Answer::Failed(error),
        };
        self.step_tenure(node, tenure::Event::Answered { sent, answer });
    }

    fn apply_tenure_actions(&mut self, node: usize, actions: Vec<tenure::Action>) {
        for action in actions {
            let Role::Leading(term) = &self.nodes[node].role else { return };
            let fence = term.claim.fence.get();
            match action {
                tenure::Action::Renew { sent, .. } => {
                    let renewal = Renewal { claim: term.claim.clone(), ttl: self.setup.timing.ttl() };
                    let pending = Pending::Renewal { sent, fence: term.claim.fence };
                    // Set no timeout here: `Tenure` has its own, and must still receive answers that arrive
                    // late.
                    self.send(node, Request::Renew(renewal), pending, None);
                }
                tenure::Action::Extend(until) => {
                    let until = self.nodes[node].clock.world_time(until);
                    self.log(node, fence, What::Trusted { until });
                }
                tenure::Action::Anomaly(anomaly) => {
                    panic!("the simulated store should cause no clock anomaly: {anomaly:?}")
                }
                tenure::Action::WakeAt(moment) => self.wake_at(node, moment),
                tenure::Action::Announce(_) | tenure::Action::LastCall { .. } => {}
                tenure::Action::End(_) => self.on_lost(node),
            }
        }
    }

    /// Begins a unit of work, if the lease is still trusted by the replica's clock.
    fn begin_work(&mut self, node: usize, fence: Fence) {
        let now = self.local_now(node);
        let ttl = self.setup.timing.ttl();
        let duration = self.rng.between(ttl / 100, ttl / 8).as_nanos() as u64;
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        if term.claim.fence != fence || term.worker_stopping || now >= term.tenure.trusted_until() {
            return;
        }

        self.last_unit_id += 1;
        let unit = self.last_unit_id;
        term.unit = Some(WorkUnit { id: unit, started_at: self.now });
        self.deliver_at(node, self.now + duration, Input::EndWork { unit });
    }

    /// Writes the result of a unit of work without rechecking the lease. If the worker was paused during the
    /// unit, the write may be stale, and only the fencing token protects the resource.
    ///
    /// Then schedules the next unit, or ends the worker if it was asked to stop.
    fn end_work(&mut self, node: usize, unit: u64) {
        let ttl = self.setup.timing.ttl();
        let pause = self.rng.between(ttl / 40, ttl / 10).as_nanos() as u64;
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        let Some(finished_unit) = term.unit.take_if(|running| running.id == unit) else { return };
        let claim = term.claim.clone();
        let worker_stopping = term.worker_stopping;
        self.log(node, claim.fence.get(), What::Worked { from: finished_unit.started_at });
        self.write(node, &claim);
        if worker_stopping {
            self.end_worker(node);
        } else {
            self.deliver_at(node, self.now + pause, Input::BeginWork { fence: claim.fence });
        }
    }

    /// Handles a record from a watch, which may be out of date.
    fn on_record(&mut self, node: usize, record: LeaseRecord) {
        self.on_record_in_handoff(node, &record);
        match &self.nodes[node].role {
            Role::Releasing(_) => {}
            Role::Leading(term) => {
                // A record without our claim suggests that the lease is lost, unless it predates this term.
                let is_older = record.counter.is_some_and(|counter| counter < term.claim.fence);
                if record.claim() != Some(&term.claim) && !is_older {
                    self.step_tenure(node, tenure::Event::Recheck);
                }
            }
            Role::Down | Role::Campaigning(_) | Role::Resting => {
                self.step_campaign(node, campaign::Event::Observed(record));
            }
        }
    }
}

// The end of a term.
impl World {
    fn new_term_end(&self, claim: &Claim) -> TermEnd {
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

    /// Passes an event to `TermEnd`, followed by any event that results at once from its actions.
    fn step_term_end(&mut self, node: usize, event: term_end::Event) {
        let mut next = Some(event);
        while let Some(event) = next.take() {
            let now = self.local_now(node);
            let actions = match &mut self.nodes[node].role {
                Role::Leading(term) => term.end.step(now, event),
                Role::Releasing(releasing) => releasing.end.step(now, event),
                Role::Down | Role::Campaigning(_) | Role::Resting => return,
            };
            for action in actions {
                if let Some(follow_up) = self.apply_term_end_action(node, action) {
                    next = Some(follow_up);
                }
            }
        }
    }

    /// Carries out an action. Returns the event that results from it at once, if any.
    fn apply_term_end_action(&mut self, node: usize, action: term_end::Action) -> Option<term_end::Event> {
        match action {
            term_end::Action::ReadCandidates => self.read_candidates(node),
            term_end::Action::Send { to, message } => self.send_message(node, &to, &message),
            term_end::Action::Quiesce { .. } => {
                if let Role::Leading(term) = &mut self.nodes[node].role {
                    term.worker_stopping = true;
                    if term.unit.is_none() {
                        self.end_worker(node);
                    }
                }
            }
            term_end::Action::Resume => {
                // A worker that has ended meanwhile cannot resume, and is joined instead.
                if let Role::Leading(term) = &mut self.nodes[node].role
                    && !term.worker_ended
                {
                    term.worker_stopping = false;
                    self.deliver_at(node, self.now, Input::Resumed);
                }
            }
            term_end::Action::KillWorker => self.end_worker(node),
            term_end::Action::StopRenewer => {
                self.end_renewer(node, EndCause::Voluntary);
                return Some(term_end::Event::RenewerEnded);
            }
            term_end::Action::Release { successor } => return self.release(node, successor),
            term_end::Action::ReadRecord => {
                let timeout = self.setup.timing.ttl() / 8;
                self.send(node, Request::Inspect, Pending::SuccessorCheck, Some(timeout));
            }
            term_end::Action::WakeAt(moment) => {
                self.nodes[node].handoff_timer += 1;
                let timer = self.nodes[node].handoff_timer;
                let at = self.nodes[node].clock.world_time(moment);
                self.deliver_at(node, at, Input::HandoffWake { timer });
            }
            term_end::Action::EndHandoff { ending: Ending::Done { fence, .. }, .. } => {
                self.log(node, fence.get(), What::HandedOver);
            }
            // A worker whose process was paused is joined late, which needs no further action here.
            term_end::Action::Overrun { .. }
            | term_end::Action::ReportStep(_)
            | term_end::Action::Refuse { .. }
            | term_end::Action::EndHandoff { .. } => {}
            term_end::Action::End => self.rest(node),
        }
        None
    }

    /// Sends the replica the list of candidates, or occasionally a failure to read it.
    fn read_candidates(&mut self, node: usize) {
        let candidates: Vec<_> = self.roster.iter().map(|n| self.nodes[*n].replica.clone()).collect();
        let roster = if self.rng.per_mille(ROSTER_FAILURE_CHANCE) { None } else { Some(candidates) };
        for at in self.draw_arrivals(node) {
            self.deliver_at(node, at, Input::Roster(roster.clone()));
        }
    }

    /// Ends the worker, for any cause, and schedules its join.
    fn end_worker(&mut self, node: usize) {
        let Role::Leading(term) = &mut self.nodes[node].role else { return };
        if term.worker_ended {
            return;
        }
        term.worker_ended = true;
        term.worker_stopping = true;
        let unit = term.unit.take();
        let fence = term.claim.fence.get();
        if let Some(unit) = unit {
            self.log(node, fence, What::Worked { from: unit.started_at });
        }
        self.log(node, fence, What::WorkerEnded);
        // Queued, so that the machine's other actions are carried out first.
        self.deliver_at(node, self.now, Input::Joined);
    }

    /// Stops the renewals by dropping `Tenure`, and moves the leader to [`Role::Releasing`].
    fn end_renewer(&mut self, node: usize, cause: EndCause) {
        let Role::Leading(term) = std::mem::replace(&mut self.nodes[node].role, Role::Resting) else {
            return;
        };
        self.log(node, term.claim.fence.get(), What::RenewerEnded);
        let releasing = Releasing { end: term.end, claim: term.claim, cause, options: None };
        self.nodes[node].role = Role::Releasing(Box::new(releasing));
    }

    /// Handles the loss of the lease, which ends the renewer and the worker.
    fn on_lost(&mut self, node: usize) {
        let Role::Leading(term) = &self.nodes[node].role else { return };
        let fence = term.claim.fence.get();
        self.end_worker(node);
        self.end_renewer(node, EndCause::LeaseLost);
        self.log(node, fence, What::Lost);
        self.step_term_end(node, term_end::Event::RenewerEnded);
    }

    /// Sends the release, with the same options at each retry. Returns an event only if it fails at once.
    fn release(&mut self, node: usize, successor: Option<(ReplicaId, Duration)>) -> Option<term_end::Event> {
        // Without a successor, the lease is sometimes reserved for a replica that does not know of it.
        let random_successor = if self.rng.per_mille(RANDOM_SUCCESSOR_CHANCE) {
            let index = self.rng.below(self.nodes.len() as u64) as usize;
            Some((self.nodes[index].replica.clone(), self.setup.timing.ttl() / 2))
        } else {
            None
        };
        let with_note = self.rng.per_mille(NOTE_CHANCE);
        let is_cut_off = self.rng.per_mille(CUT_OFF_CHANCE);

        let Role::Releasing(releasing) = &mut self.nodes[node].role else { return None };
        let claim = releasing.claim.clone();
        let lost = releasing.cause == EndCause::LeaseLost;
        if lost && is_cut_off {
            // The fault that prevented the renewal also prevents the release, so the claim expires.
            return Some(term_end::Event::Released(Release::Unknown(timeout_error(Verb::Release))));
        }

        let fence = claim.fence.get();
        let is_retry = releasing.options.is_some();
        let options = releasing.options.get_or_insert_with(|| {
            let note = with_note
                .then(|| leasehold_core::Note::new(claim.fence, fence.to_le_bytes()).expect("a small note"));
            ReleaseOptions { successor: successor.or(random_successor), note, ..ReleaseOptions::default() }
        });
        let options = options.clone();
        if !is_retry {
            self.log(node, fence, What::Releasing { note: options.note.is_some() });
            if !lost {
                self.log(node, NO_FENCE, What::Unwanted);
            }
        }

        let timeout = self.setup.timing.ttl() / 8;
        self.send(node, Request::Release(claim, options), Pending::Release, Some(timeout));
        None
    }

    /// Handles the store's answer to the release, or its timeout.
    fn on_released(&mut self, node: usize, answer: Release) {
        self.step_term_end(node, term_end::Event::Released(answer));
    }

    /// Schedules the replica's next campaign after its term has ended.
    fn rest(&mut self, node: usize) {
        self.nodes[node].role = Role::Resting;
        if self.setup.mutant != Some(Mutant::OneShotCandidate) {
            let rest = self.rng.between(Duration::ZERO, self.setup.timing.ttl() / 10);
            self.deliver_at(node, self.now + rest.as_nanos() as u64, Input::Rested);
        }
    }

    /// Gives up the lease voluntarily.
    fn step_down(&mut self, node: usize) {
        let within = self.rng.between(Duration::ZERO, self.setup.timing.ttl());
        let Role::Leading(term) = &self.nodes[node].role else { return };
        if self.setup.mutant == Some(Mutant::ReleaseBeforeJoin) && term.end.phase() == Phase::Working {
            let claim = term.claim.clone();
            self.log(node, claim.fence.get(), What::Releasing { note: false });
            self.send(
                node,
                Request::Release(claim, ReleaseOptions::default()),
                Pending::PrematureRelease,
                None,
            );
        }
        self.step_term_end(node, term_end::Event::Leave { within });
    }
}

// Handoffs.
impl World {
    /// Gives a new process the state machine with which it takes over in handoffs.
    pub(super) fn begin_succession(&mut self, node: usize) {
        let me = self.nodes[node].replica.clone();
        self.nodes[node].successor = Successor::new(me, self.name.clone());
    }

    /// Asks the leader to hand the lease to any candidate, or to a random replica, which may be the leader
    /// itself. Some requests also require it to step down if the handoff fails.
    fn hand_off(&mut self, node: usize) {
        let ttl = self.setup.timing.ttl();
        // Half of the indices are out of range, and stand for any candidate.
        let index = self.rng.below(self.nodes.len() as u64 * 2) as usize;
        let to = self.nodes.get(index).map_or(To::Anyone, |target| To::Replica(target.replica.clone()));
        let ask = Ask {
            to,
            within: self.rng.between(Duration::ZERO, ttl),
            otherwise: if self.rng.per_mille(MUST_LEAVE_CHANCE) {
                Otherwise::Leave
            } else {
                Otherwise::LeadOn
            },
            stay: Duration::ZERO,
            by: "the simulation".into(),
            reason: "a deploy".into(),
            trace: TraceContext::NONE,
        };
        let id = HandoffId::from_u128(u128::from(self.rng.next_u64()));
        self.step_term_end(node, term_end::Event::HandOff { id, ask });
    }

    fn send_message(&mut self, node: usize, to: &ReplicaId, message: &HandoffMessage) {
        let from = self.nodes[node].replica.clone();
        let Some(recipient) = self.nodes.iter().position(|peer| peer.replica == *to) else { return };
        for at in self.draw_arrivals(node) {
            self.deliver_at(recipient, at, Input::Message { from: from.clone(), message: message.clone() });
        }
    }

    /// Passes a handoff message to `TermEnd` if the replica has a term, and to `Successor` otherwise.
    fn on_message(&mut self, node: usize, from: ReplicaId, message: HandoffMessage) {
        if matches!(self.nodes[node].role, Role::Leading(_) | Role::Releasing(_)) {
            self.step_term_end(node, term_end::Event::Message { from, message });
        } else {
            self.step_successor(node, successor::Event::Message { from, message });
        }
    }

    fn step_successor(&mut self, node: usize, event: successor::Event) {
        let now = self.local_now(node);
        for action in self.nodes[node].successor.step(now, event) {
            match action {
                successor::Action::WarmUp { handoff, .. } => {
                    let ttl = self.setup.timing.ttl();
                    let duration = self.rng.between(Duration::ZERO, ttl / 4).as_nanos() as u64;
                    let is_ready = !self.rng.per_mille(WARM_UP_FAILURE_CHANCE);
                    self.deliver_at(node, self.now + duration, Input::Warmed { handoff, is_ready });
                }
                successor::Action::Acquire => match self.nodes[node].role {
                    Role::Campaigning(_) => self.step_campaign(node, campaign::Event::Invited),
                    Role::Resting => self.begin_campaign(node),
                    Role::Down | Role::Leading(_) | Role::Releasing(_) => {}
                },
                successor::Action::Send { to, message } => self.send_message(node, &to, &message),
                successor::Action::WakeAt(moment) => {
                    self.nodes[node].succession_timer += 1;
                    let timer = self.nodes[node].succession_timer;
                    let at = self.nodes[node].clock.world_time(moment);
                    self.deliver_at(node, at, Input::SuccessionWake { timer });
                }
                successor::Action::StandDown { .. } | successor::Action::Stay { .. } => {}
            }
        }
    }

    /// Passes an observed record to `TermEnd` if the replica has a term, and to `Successor` otherwise.
    fn on_record_in_handoff(&mut self, node: usize, record: &LeaseRecord) {
        let holder: Option<(ReplicaId, Fence)> = record.claim().map(|c| (c.replica.clone(), c.fence));
        match self.nodes[node].role {
            Role::Releasing(_) | Role::Leading(_) => {
                self.step_term_end(node, term_end::Event::Observed(holder));
            }
            Role::Campaigning(_) | Role::Resting => {
                self.step_successor(node, successor::Event::Observed(record.clone()));
            }
            Role::Down => {}
        }
    }
}
