//! The worker of a term, as its holder sees it: the notices that it is sent, and how it has ended.

use super::spans;
use crate::{
    holding::renewer::WorkerCell,
    observe::{event::WorkerOutcome, failure::WorkerEnd, telemetry},
    support::reply::Callback,
    term::{Leadership, Notice, Term, WorkerPhase},
};
use leasehold_core::{Moment, Note};
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::Instant};
use tracing::Span;

/// As good as no limit, and an `Instant` can hold it.
const YEAR: Duration = Duration::from_hours(365 * 24);

#[derive(Default)]
pub(super) struct HeldWorker {
    pub(super) cell: Arc<WorkerCell>,
    state: State,
    /// Receives the note of a worker that was asked to finish.
    note: Option<oneshot::Receiver<Option<Vec<u8>>>>,
    /// When the worker was asked to end, or ended.
    pub(super) stopping_since: Option<Moment>,
    pub(super) outcome: Option<WorkerOutcome>,
}

#[derive(Default)]
enum State {
    #[default]
    NotSpawned,
    Spawned(Callback<Notice>),
    /// It has finished, and linked descendants still stop. For the state machine, it ends with the last of them.
    WindingDown,
    WoundDown,
}

impl HeldWorker {
    pub(super) fn on_spawned(&mut self, notify: Callback<Notice>) {
        if matches!(self.state, State::NotSpawned) {
            self.state = State::Spawned(notify);
        }
    }

    pub(super) const fn is_winding_down(&self) -> bool {
        matches!(self.state, State::WindingDown)
    }

    /// `searched` is the time that the search for a successor has taken.
    /// `span` gives the span in which the worker handles the notice.
    pub(super) fn quiesce(
        &mut self,
        term: &Term,
        within: Duration,
        searched: Duration,
        span: impl FnOnce() -> Option<Span>,
    ) {
        let now = Instant::now();
        term.work.children.begin_stop(searched + within.min(YEAR));
        if let State::Spawned(notify) = &self.state
            && !within.is_zero()
        {
            term.work.quiesce.halfway().send_replace(Some(now + within.min(YEAR) / 2));
            let (done, note) = oneshot::channel();
            self.note = Some(note);
            // ractor runs the handler in the span in which its message was sent.
            let span = span();
            let _entered = span.as_ref().map(Span::enter);
            notify.call(Notice::Quiesce { within, done: done.into() });
        }
        // This comes last, so that the notice of the worker is sent before those of its holds.
        term.work.set_phase(WorkerPhase::Quiescing { until: now + within.min(YEAR) });
    }

    /// Returns the worker's confirmation, unless it has not started, and so was never asked to end.
    pub(super) fn resume(&mut self, term: &Term) -> Option<oneshot::Receiver<()>> {
        self.stopping_since = None;
        self.note = None;
        term.work.quiesce.halfway().send_replace(None);
        term.work.set_phase(WorkerPhase::Working);
        let State::Spawned(notify) = &self.state else { return None };
        let (done, resumed) = oneshot::channel();
        notify.call(Notice::Resume { done: done.into() });
        Some(resumed)
    }

    pub(super) fn kill(&self, term: &Term) {
        term.work.set_phase(WorkerPhase::Ended);
        term.work.abort();
        self.cell.kill();
    }

    /// Lets the linked descendants of a worker that has finished stop or drain. Returns whether there are any.
    pub(super) fn wind_down(&mut self, term: &Term) -> bool {
        let has_any = self.outcome == Some(WorkerOutcome::Finished) && term.work.children.wind_down();
        if has_any {
            self.state = State::WindingDown;
        }
        has_any
    }

    /// A tree that was cut off counts as killed, even if its root had finished. A start or a call that was cut off interrupts the stop.
    pub(super) fn on_joined(&mut self, term: &Term, was_killed: bool, not_started: Option<Arc<str>>) {
        if self.is_winding_down() {
            self.state = State::WoundDown;
        }
        let children = &term.work.children;
        let interrupted = children.interrupted_descendant();
        let leaves = children.take_living_leaves();
        if leaves.iter().any(|leaf| Some(leaf) != interrupted.as_ref()) {
            telemetry::leaves_killed(term.claim.grant.claim(), &leaves);
        }
        if let Some(actor) = interrupted {
            telemetry::descendant_interrupted(term.claim.grant.claim(), &actor);
            if not_started.is_none() && matches!(self.outcome, None | Some(WorkerOutcome::Finished)) {
                self.outcome = Some(WorkerOutcome::Killed);
            }
        }
        let is_start_cut_off =
            was_killed && self.outcome.is_none() && not_started.is_some() && term.work.has_begun();
        let has_cut_call = children.elected_worker().is_some_and(|worker| worker.has_cut_call());
        if (is_start_cut_off || has_cut_call)
            && let Some(leadership) = term.work.leadership()
        {
            leadership.mark_interrupted();
        }
        if was_killed && children.unlinked_worker_outcome().is_some() {
            self.outcome.get_or_insert(WorkerOutcome::Killed);
        }
        if let Some(reason) = not_started {
            self.outcome.get_or_insert(WorkerOutcome::NotStarted(reason));
        }
    }

    /// Valid once the worker has been joined.
    pub(super) fn final_outcome(&self) -> WorkerOutcome {
        self.outcome.clone().unwrap_or(WorkerOutcome::Killed)
    }

    /// The same, as spans show it.
    pub(super) fn end(&self, term: &Term) -> WorkerEnd {
        let is_interrupted = term.work.leadership().is_some_and(Leadership::is_interrupted);
        spans::worker_end(&self.final_outcome(), term.work.end(), is_interrupted)
    }

    /// Why the start of a worker that has been joined was not completed, if it was not.
    pub(super) fn start_failure(&self, term: &Term) -> Option<Arc<str>> {
        let is_starting = term.work.leadership().is_some_and(Leadership::is_actor_starting);
        if !is_starting && !matches!(self.state, State::NotSpawned) {
            return None;
        }
        Some(match self.final_outcome() {
            WorkerOutcome::Failed(why) | WorkerOutcome::NotStarted(why) => why,
            WorkerOutcome::Finished | WorkerOutcome::Killed => "its term ended first".into(),
        })
    }

    /// The note that the worker returned, or else the one that it left in its term.
    pub(super) fn take_note(&mut self, term: &Term) -> Option<Note> {
        let answered = self.note.take().and_then(|mut note| note.try_recv().ok()).flatten();
        let note = |bytes| Note::new(term.fence(), bytes)?.within(term.claim.max_note);
        match answered.map(note) {
            Some(Ok(note)) => Some(note),
            Some(Err(error)) => {
                telemetry::note_dropped(term.claim.grant.claim(), &error);
                term.claim.take_note()
            }
            None => term.claim.take_note(),
        }
    }
}
