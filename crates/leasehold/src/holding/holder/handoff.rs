//! Handing the term over: its requesters, the requests to the store, and the reports to observers.

use super::{
    HolderMsg,
    observers::HandoffObservers,
    term::{HeldTerm, StopRequest},
};
use crate::{
    client::{messenger::MessengerMsg, store_client::StoreClientMsg},
    handoff::{Asker, Handover, Progress},
    health::{Health, Probes},
    observe::{event::Happening, failure::WorkerEnd},
    support::reply::Reply,
};
use leasehold_core::{
    Candidacy, LeaseRecord, LostCause, ReplicaId, Standing, StoreError, TraceContext, WorkEnd,
    handoff::{Ask, Ending, HandoffId, HandoffMessage, MessageKind, Otherwise, Refusal, Step, To, wire},
    sync::spawn_on,
    term_end::{Event, Phase},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// A renewal that takes less may only have met a busy host.
const SLOW: Duration = Duration::from_secs(1);
/// At least: the roster is read, and two messages are written and removed.
const REQUESTS_OF_A_SEARCH: u32 = 5;
/// Most candidates answer within this time, and cost no further reading of the roster.
const FIRST_CHECK: Duration = Duration::from_millis(250);
/// The longest pause between two checks of a candidate, which may warm up for long.
const LONGEST_CHECK_PAUSE: Duration = Duration::from_secs(2);

impl HeldTerm {
    pub(super) fn hand_off(&mut self, mut ask: Ask, asker: Asker) {
        let id = asker.id;
        // A request is repeated while its answer is late. It must not begin again after its sender was told that it has failed.
        if let Some((_, end)) = self.observers.answered.iter().find(|(answered, _)| *answered == id) {
            return asker.progress.call(end.clone());
        }
        if self.observers.askers.iter().any(|known| known.id == id) {
            return;
        }
        if self.observers.handoff.is_none() && self.end.phase() == Phase::Working {
            let (by, reason) = (ask.by.clone(), ask.reason.clone());
            self.stop_request = Some(StopRequest { by, reason, cause: LostCause::Released });
            self.observers.handoff = Some(Box::new(HandoffObservers::new(&self.ctx, self.claim(), id, &ask)));
        }
        if self.stop_trace == TraceContext::NONE {
            self.stop_trace = ask.trace.clone();
        }
        if let Some(handoff) = &self.observers.handoff {
            // The following steps belong to the handoff's trace, here and at the successor.
            if !handoff.trace.is_none() {
                ask.trace = handoff.trace.clone();
            }
        }
        self.observers.askers.push(asker);
        if self.end.phase() == Phase::Working && self.end.handoff().is_none() {
            let (leaves, latency) = (ask.otherwise == Otherwise::Leave, self.term.claim.latency());
            let health = self.health.as_ref();
            let is_stuck = health.and_then(Health::unmet_need).is_some();
            self.probes = health.and_then(|health| Probes::new(health, ask.within));
            self.end = self.settings.term_end(self.claim(), latency, leaves, is_stuck);
            // The search for a successor could not succeed, and would take the time of the release.
            self.skips_search = leaves && latency >= SLOW && latency * REQUESTS_OF_A_SEARCH > ask.within / 2;
        }
        self.step(Event::HandOff { id, ask });
    }

    pub(super) fn refuse(&mut self, id: HandoffId, why: Refusal) {
        let askers = &mut self.observers.askers;
        askers
            .extract_if(.., |asker| asker.id == id)
            .for_each(|asker| asker.progress.call(Progress::Refused(why)));
    }

    pub(super) fn message(&mut self, from: ReplicaId, message: HandoffMessage) {
        if let Some(handoff) = self.observers.handoff.as_mut().filter(|known| known.id == message.handoff) {
            handoff.is_starting = matches!(message.kind, MessageKind::Starting { .. });
        }
        self.step(Event::Message { from, message });
    }

    pub(super) fn is_choosing(&self) -> bool {
        self.end.phase() == Phase::Working && self.end.handoff().is_some()
    }

    /// A candidate that has left cannot decline, and the last one would be asked until the time is over. So the roster is read
    /// while the answer is late.
    fn check_candidate(&mut self, to: ReplicaId, proposal: HandoffMessage) {
        let (me, store) = (self.me.clone(), self.ctx.store.clone());
        // From the beginning of the handoff, so that many candidates that have left together cost this time once.
        let age = self.observers.handoff.as_ref().map(|handoff| self.ctx.now().since(handoff.begun));
        let first = FIRST_CHECK.max(self.settings.noticed_within);
        let task = spawn_on(&self.ctx.own, async move {
            let asked = Instant::now();
            sleep(first.saturating_sub(age.unwrap_or_default())).await;
            let may_be_in = |line: Vec<Candidacy>| line.iter().any(|candidacy| candidacy.replica == to);
            while store.candidates(&proposal.lease).await.ok().is_none_or(may_be_in) {
                sleep(asked.elapsed().min(LONGEST_CHECK_PAUSE).max(first)).await;
            }
            let result = Err("it is no longer a candidate".into());
            me.call(HolderMsg::Reached { to, proposal: Box::new(proposal), result });
        });
        self.candidate_check = Some(task.into());
    }

    /// A candidate for a service is asked only after it has answered at its address.
    pub(super) fn send_if_reachable(&mut self, to: ReplicaId, message: HandoffMessage) {
        if !matches!(message.kind, MessageKind::Propose { .. }) {
            return self.send(to, &message);
        }
        self.check_candidate(to.clone(), message.clone());
        let Some(probes) = self.probes.clone() else { return self.send(to, &message) };
        let me = self.me.clone();
        spawn_on(&self.ctx.app, async move {
            let result = probes.check(&to).await;
            me.call(HolderMsg::Reached { to, proposal: Box::new(message), result });
        });
    }

    pub(super) fn reachability_checked(
        &mut self,
        to: ReplicaId,
        proposal: HandoffMessage,
        result: Result<(), Arc<str>>,
    ) {
        if self.end.phase() != Phase::Working || self.end.handoff() != Some(proposal.handoff) {
            return;
        }
        match result {
            Ok(()) => self.send(to, &proposal),
            Err(why) => {
                let message = HandoffMessage { kind: MessageKind::Decline { why }, ..proposal };
                self.step(Event::Message { from: to, message });
            }
        }
    }

    /// It counts as declining if it is being asked or looked for. A successor that is ready stays the successor.
    pub(super) fn on_candidate_left(&mut self, candidate: ReplicaId) {
        if let Some(handoff) = self.end.handoff()
            && self.is_choosing()
        {
            let message = HandoffMessage {
                handoff,
                lease: self.claim().name.clone(),
                fence: self.claim().fence,
                remaining: Duration::ZERO,
                trace: TraceContext::NONE,
                kind: MessageKind::Decline { why: "it takes no shards".into() },
            };
            // It may just have become ready, and would wait for the lease.
            self.send(candidate.clone(), &HandoffMessage { kind: MessageKind::Abort, ..message.clone() });
            self.step(Event::Message { from: candidate, message });
        }
    }

    fn send(&self, to: ReplicaId, message: &HandoffMessage) {
        let message = wire::encode(message, &self.ctx.replica);
        let _ = self.ctx.messenger.cast(MessengerMsg::Send { to, message });
    }

    pub(super) fn read_candidates(&self) {
        let (me, ctx) = (self.me.clone(), self.ctx.clone());
        let has_choice = self.observers.handoff.as_ref().is_some_and(|handoff| handoff.to == To::Anyone);
        let probes = self.probes.clone().filter(|_| has_choice);
        let done = Reply::new(move |line: Option<Vec<Candidacy>>| {
            match (line.map(|line| line.into_iter().map(|c| c.replica).collect::<Vec<_>>()), probes) {
                (Some(mut line), Some(probes)) => drop(spawn_on(&ctx.app.clone(), async move {
                    line.retain(|replica| *replica != ctx.replica);
                    probes.choose(&mut line).await;
                    me.call(HolderMsg::Candidates(Some(line)));
                })),
                (line, _) => me.call(HolderMsg::Candidates(line)),
            }
        });
        let name = self.claim().name.clone();
        let _ = self.ctx.messenger.cast(MessengerMsg::Candidates { name, done });
    }

    pub(super) fn read_record(&self) {
        let me = self.me.clone();
        let done = Reply::new(move |answer: Result<LeaseRecord, StoreError>| {
            me.call(HolderMsg::Inspected(answer.map(Box::new)));
        });
        let (name, within) =
            (self.claim().name.clone(), self.settings.read_within(self.term.claim.latency()));
        let _ = self.ctx.store_client.cast(StoreClientMsg::Inspect { name, within, done });
    }

    pub(super) fn record_observed(&mut self, record: &LeaseRecord) {
        let ours = self.claim().fence;
        // The new leader's term may be over already. Then the record names it as the predecessor.
        let gone = || record.predecessor.ended().filter(|last| last.fence > ours);
        let holder = record.claim().map(|claim| (claim.replica.clone(), claim.fence));
        let holder = holder.or_else(|| gone().map(|last| (last.replica.clone(), last.fence)));
        if let Some(failed) = gone().filter(|last| last.work == WorkEnd::Failed) {
            self.step(Event::Observed(Some((failed.replica.clone(), failed.fence))));
            self.end.observed_failure(failed.fence);
        }
        self.step(Event::Observed(holder));
    }

    pub(super) fn report_step(&mut self, step: &Step) {
        let now = self.ctx.now();
        let Some(handoff) = &mut self.observers.handoff else { return };
        match step {
            Step::Asked(_) if handoff.quiet => return,
            // There is a candidate, so the handoff is reported from now on.
            Step::Proposed(_) if std::mem::take(&mut handoff.quiet) => {
                let asked = Step::Asked(handoff.to.clone());
                self.report_step(&asked);
            }
            _ => {}
        }
        let worker = if *step == Step::Joined { self.worker_end() } else { WorkerEnd::RUNNING };
        let Some(handoff) = &mut self.observers.handoff else { return };
        let elapsed = now.since(handoff.begun);
        if let Some(spans) = &mut handoff.spans {
            spans.on_step(step, &worker);
        }
        if *step == Step::Joined {
            handoff.joined = Some(now);
            // The release belongs to the commit, which begins with this step.
            let commit =
                handoff.spans.as_ref().and_then(|spans| Some(self.ctx.traces.of(spans.step.as_ref()?)));
            if let Some(commit) = commit.filter(|commit| commit.traceparent().is_some()) {
                self.stop_trace = commit;
            }
        }
        let (id, quiet) = (handoff.id, handoff.quiet);
        let progress = Progress::Step { id, step: step.clone(), elapsed };
        self.observers.askers.iter().for_each(|asker| asker.progress.call(progress.clone()));
        if quiet {
            return;
        }
        self.observers.followers.notify(&progress);
        if self.cause.is_none() {
            let grant = &self.term.claim.grant;
            let standing = Standing::HandingOver { until: grant.trusted_until(), step: step.clone() };
            self.observers.standings.send(grant.fence(), standing);
        }
        self.event(Happening::Handoff { id, step: step.clone(), elapsed, gap: None });
    }

    pub(super) fn handoff_ended(&mut self, ending: Ending) {
        let now = self.ctx.now();
        let worker = self.worker_end();
        let Some(handoff) = &mut self.observers.handoff else { return };
        let took = now.since(handoff.begun);
        let joined = handoff.joined.filter(|_| matches!(ending, Ending::Done { .. }) && !handoff.is_starting);
        let gap = joined.map(|joined| now.since(joined));
        if let Some(spans) = handoff.spans.take() {
            let worker = if handoff.joined.is_some() { worker } else { WorkerEnd::RUNNING };
            spans.end(&ending, gap, &worker);
        }
        handoff.ending = Some(ending.clone());
        let (id, quiet) = (handoff.id, handoff.quiet);
        let progress = Progress::Ended(Handover { id, ending: ending.clone(), took, gap });
        self.observers.answered.clear();
        for asker in self.observers.askers.drain(..) {
            asker.progress.call(progress.clone());
            self.observers.answered.push((asker.id, progress.clone()));
        }
        if !quiet {
            self.observers.followers.notify(&progress);
            let step = Step::Ended(ending.clone());
            self.event(Happening::Handoff { id, step, elapsed: took, gap });
        }
        if matches!(ending, Ending::Aborted(_)) {
            // The term continues, and may be handed over later.
            self.observers.handoff = None;
            self.stop_request = None;
            self.stop_trace = TraceContext::NONE;
        }
    }
}
