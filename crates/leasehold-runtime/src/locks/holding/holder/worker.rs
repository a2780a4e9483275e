//! The worker of a term, as its holder sees it: the notices that it is sent, and how it has ended.
//!
//! The *holder* runs one term of a lease. A *note* is the bytes that a worker leaves for the next term.

use super::spans;
use crate::{
    locks::holding::renewer::WorkerCell,
    observe::{event::WorkerOutcome, failure::WorkerEnd, telemetry},
    support::reply::Callback,
    term::{Leadership, Notice, Term, WorkerPhase},
};
use leasehold_core::{Moment, Note, TraceContext};
use ractor::ActorCell;
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::Instant};
use tracing::Span;

/// A cap on timeouts that is practically unlimited, but does not overflow an `Instant`.
const MAX_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// The holder's handle to its worker, and the worker's lifecycle state.
#[derive(Default)]
pub(super) struct HeldWorker {
    /// Shared with the renewer, so that either of them can kill the worker.
    pub(super) cell: Arc<WorkerCell>,
    state: State,
    /// Receives the note of a worker that was asked to finish.
    note_rx: Option<oneshot::Receiver<Option<Vec<u8>>>>,
    /// When the worker was first asked to stop, or was killed. Cleared when it resumes.
    pub(super) stopping_since: Option<Moment>,
    /// How the worker ended, once that is known.
    pub(super) outcome: Option<WorkerOutcome>,
}

/// Whether the worker can be sent notices, and whether its descendants are being waited for.
#[derive(Default)]
enum State {
    #[default]
    NotSpawned,
    /// The worker can be sent notices through this callback.
    Spawned(Callback<Notice>),
    /// The worker has finished, but linked descendants are still stopping. The holder treats the worker as
    /// running until the last of them has ended.
    WindingDown,
    /// The descendants that were still stopping have ended too.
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

    /// Asks the worker to stop `within` the given time, and marks the term as quiescing. No notice is sent if
    /// the time is zero, or the worker is not running.
    ///
    /// `search_time` is the time that the search for a successor has taken. `open_span` returns the span in
    /// which the worker handles the notice.
    pub(super) fn quiesce(
        &mut self,
        term: &Term,
        within: Duration,
        search_time: Duration,
        open_span: impl FnOnce() -> Option<Span>,
    ) {
        let now = Instant::now();
        let timeout = within.min(MAX_TIMEOUT);
        term.work.children.begin_stop(search_time + timeout);
        if let State::Spawned(notify) = &self.state
            && !within.is_zero()
        {
            // Publish the midpoint of the timeout. Waits that end there leave the worker time to finish.
            term.work.quiesce.halfway().send_replace(Some(now + timeout / 2));
            let (note_tx, note_rx) = oneshot::channel();
            self.note_rx = Some(note_rx);
            // ractor runs the handler in the span in which its message was sent.
            let span = open_span();
            if let Some(span) = &span {
                term.work.resources.set_stop_trace(term.claim.resource_telemetry.traces.of(span));
            }
            let _entered = span.as_ref().map(Span::enter);
            notify.call(Notice::Quiesce { within, done: note_tx.into() });
        }

        // The phase changes last, so that the worker is notified before any work that runs under its nested
        // leases.
        term.work.set_phase(WorkerPhase::Quiescing { until: now + timeout });
    }

    /// Withdraws the request to stop. Returns a receiver for the worker's confirmation, or `None` if there is
    /// no running worker to notify.
    pub(super) fn resume(&mut self, term: &Term) -> Option<oneshot::Receiver<()>> {
        self.stopping_since = None;
        self.note_rx = None;
        term.work.quiesce.halfway().send_replace(None);
        term.work.resources.set_stop_trace(TraceContext::NONE);
        term.work.set_phase(WorkerPhase::Working);
        let State::Spawned(notify) = &self.state else { return None };
        let (resumed_tx, resumed_rx) = oneshot::channel();
        notify.call(Notice::Resume { done: resumed_tx.into() });
        Some(resumed_rx)
    }

    /// Marks the work as ended, aborts its tasks and kills the worker, without waiting for them.
    pub(super) fn kill(&self, term: &Term) {
        term.work.set_phase(WorkerPhase::Ended);
        term.work.abort();
        self.cell.kill();
    }

    /// Lets the linked descendants of a worker that has finished stop or drain. Returns whether there are
    /// any.
    pub(super) fn wind_down(&mut self, term: &Term) -> bool {
        let has_stopping_descendants =
            self.outcome == Some(WorkerOutcome::Finished) && term.work.children.wind_down();
        if has_stopping_descendants {
            self.state = State::WindingDown;
        }
        has_stopping_descendants
    }

    /// Determines the outcome once the worker and its children have been joined, and logs killed descendants.
    /// `was_killed` says whether the holder has issued a kill. `start_error` is set if the worker failed to
    /// start.
    ///
    /// If a descendant was killed while stopping, the worker counts as killed, even if the root had finished.
    /// If the worker's start or a call was cut short, the term is marked as interrupted.
    pub(super) fn on_joined(&mut self, term: &Term, was_killed: bool, start_error: Option<Arc<str>>) {
        if self.is_winding_down() {
            self.state = State::WoundDown;
        }

        let children = &term.work.children;
        let interrupted_actor = children.interrupted_descendant();
        log_killed_descendants(term, interrupted_actor.as_ref());
        let has_no_failure =
            start_error.is_none() && matches!(self.outcome, None | Some(WorkerOutcome::Finished));
        if interrupted_actor.is_some() && has_no_failure {
            self.outcome = Some(WorkerOutcome::Killed);
        }

        let is_start_cut_off =
            was_killed && self.outcome.is_none() && start_error.is_some() && term.work.has_begun();
        let may_have_failed_call =
            children.elected_worker().is_some_and(|worker| worker.may_have_failed_call());
        if (is_start_cut_off || may_have_failed_call)
            && let Some(leadership) = term.work.leadership()
        {
            leadership.mark_interrupted();
        }

        // A worker that is not linked to a supervisor causes no event when it is killed, so record the kill
        // here.
        if was_killed && children.unlinked_worker_outcome().is_some() {
            self.outcome.get_or_insert(WorkerOutcome::Killed);
        }
        if let Some(reason) = start_error {
            self.outcome.get_or_insert(WorkerOutcome::NotStarted(reason));
        }
    }

    /// Returns the worker's outcome. Valid once the worker has been joined.
    pub(super) fn final_outcome(&self) -> WorkerOutcome {
        self.outcome.clone().unwrap_or(WorkerOutcome::Killed)
    }

    /// Returns the [final outcome](Self::final_outcome) in the form that spans record.
    pub(super) fn traced_outcome(&self, term: &Term) -> WorkerEnd {
        let is_interrupted = term.work.leadership().is_some_and(Leadership::is_interrupted);
        spans::worker_end(&self.final_outcome(), term.work.end(), term.work.error(), is_interrupted)
    }

    /// Returns why the joined worker never finished starting, or `None` if it did start.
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

    /// Takes the note with which the worker answered `Quiesce`, or else the note that it left in its term.
    /// An answer that exceeds the size limit is logged and ignored.
    pub(super) fn take_note(&mut self, term: &Term) -> Option<Note> {
        if let Some(mut note_rx) = self.note_rx.take()
            && let Ok(Some(bytes)) = note_rx.try_recv()
        {
            match Note::new(term.fence(), bytes).and_then(|note| note.within(term.claim.max_note)) {
                Ok(note) => return Some(note),
                Err(error) => telemetry::note_dropped(term.claim.grant.claim(), &error),
            }
        }
        term.claim.take_note()
    }
}

/// Logs the descendants that a kill has cut short. `interrupted_actor` is one that was already stopping.
fn log_killed_descendants(term: &Term, interrupted_actor: Option<&ActorCell>) {
    let leaves = term.work.children.take_living_leaves();
    // The interrupted actor is logged below, so log the killed leaf actors only if there are others.
    if leaves.iter().any(|leaf| Some(leaf) != interrupted_actor) {
        telemetry::leaves_killed(term.claim.grant.claim(), &leaves);
    }
    if let Some(actor) = interrupted_actor {
        telemetry::descendant_interrupted(term.claim.grant.claim(), actor);
    }
}
