//! The task of an active key. It carries out what the key's [machine](super::machine) decides, until there is
//! no more work.
//!
//! Every turn takes the path in this file, whatever its trigger. [`room`] reserves memory and reads the
//! state, [`pages`] reads due rows, and [`shedding`] ends waits that have become pointless.
//!
//! A *turn* is one run of a handler. Its result, an [`Ending`], is *submitted* to the batcher, which commits
//! it in the background. A *suspect* is stored work that may have crashed a process. The [parent
//! module](super) defines rows, pages and lineages.

mod pages;
mod room;
mod shedding;

use super::{
    ActiveKey, Keys,
    after_commit::{self, AfterCommit, TurnSource},
    call::{Call, Timing},
    handler::{Failure, Input, Outcome, Trigger, Unreadable},
    machine::{self, Ending, Next, QueuedCall, Submission},
    row,
    steps::Steps,
};
use crate::{
    TARGET,
    commit::{Lineage, budget::Reservation},
    database::messages::{Message, trace_text},
    error::turn_error,
    shard::{Shard, Suspect},
};
use leasehold_core::AttemptId;
use leasehold_runtime::extension::OwnedSpan;
use leasehold_service::{Reason, extension::Estimate};
use pages::OpenPage;
use room::{PollPermit, PreparedTurn};
use std::{
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};
use tokio::time::Instant;
use tracing::{Instrument, Span, field::Empty};

type Work = machine::Work<Box<Call>>;

/// Runs the turns of one key, one at a time. A key has at most one driver.
pub(super) struct Driver {
    keys: Arc<Keys>,
    lineage: Arc<Lineage>,
    /// The page whose rows are being handled, if any.
    page: Option<OpenPage>,
    /// The timing of the call that has left the queue, until its turn begins.
    preparing: Option<Timing>,
    /// How long the calls of each request variant take, for load shedding. The estimates end with the driver,
    /// because a key that has become idle is no longer overloaded.
    estimates: Mutex<Vec<(Option<&'static str>, Estimate)>>,
    /// The timing of the latest call. It is added to `estimates` only if more work follows, because most
    /// drivers stop after one call.
    sample: Option<Sample>,
}

/// How long the handler of a call has taken.
struct Sample {
    timing: Timing,
    began: Instant,
    took: Duration,
}

/// A turn that has ended, and is still to be submitted.
struct FinishedTurn {
    ending: Ending,
    /// The time that the handler has taken.
    took: Duration,
    /// The memory that is reserved for the commit.
    reservation: Option<Reservation>,
}

impl Driver {
    pub(super) fn new(keys: Arc<Keys>, lineage: Arc<Lineage>) -> Self {
        Self { keys, lineage, page: None, preparing: None, estimates: Mutex::default(), sample: None }
    }

    /// Follows the machine's instructions until it says to stop.
    pub(super) async fn run(&mut self) {
        let mut parked_backoff = None;
        loop {
            let next = self.keys.next(&self.lineage.key);
            if !matches!(next, Next::Stop) {
                self.add_sample();
            }
            // The futures are boxed to keep this one small: it is allocated for each active key, and
            // allocations above 1 KiB are much slower.
            match next {
                Next::Turn(work) => Box::pin(self.turn(work)).await,
                Next::ReadPage => Box::pin(self.read_page()).await,
                Next::ClosePage(leftover) => self.close_page(leftover),
                Next::Settle => Box::pin(self.await_submissions()).await,
                Next::AwaitRecovery => Box::pin(self.await_recovery()).await,
                Next::Restart => self.restart(),
                Next::Pause => {
                    let time = parked_backoff.get_or_insert_with(room::parked_pauses).next_delay();
                    Box::pin(self.pause(time)).await;
                }
                Next::Stop => return,
            }
            // A key that always has work must not starve other tasks.
            tokio::task::consume_budget().await;
        }
    }

    /// Waits until the commits of all submitted turns have ended.
    async fn await_submissions(&self) {
        // The error needs no handling: the commit's callback tells the machine of a rejection, and any other
        // error ends the term.
        let _ = self.wait(pin!(self.settle()), || None).await;
    }

    /// Waits for the *recovery* after a rejected commit, which records the failure of the responsible row.
    async fn await_recovery(&self) {
        if let Some(mut recovery) = self.update(|active| active.recovery.clone()) {
            // Nothing is ever sent. The channel closes when the recovery ends, so the error is expected.
            let _ = self.wait(pin!(recovery.changed()), || None).await;
        }
    }

    /// Gives the key a new lineage after a rejection.
    fn restart(&mut self) {
        self.lineage = Lineage::new(self.lineage.key.clone(), self.lineage.class);
        self.update(|active| {
            active.machine.restart();
            active.lineage = self.lineage.clone();
            active.reservation = None;
        });
    }

    /// Runs one turn, and then submits it, refuses it or puts it back. There is no await between the end of
    /// the turn and that step.
    async fn turn(&mut self, mut work: Work) {
        let span = self.shard().kind.instruments.own(self.new_span(&work));
        // Suspects are rare, so box this one to keep this future small.
        let suspect = self.count_turn(&work).map(Box::new);
        match self.try_turn(&mut work, suspect.as_deref(), &span).await {
            Ok(Some(turn)) => self.submit(work, turn, suspect.map(|suspect| *suspect), span),
            // The turn cannot begin yet, so its work is queued again.
            Ok(None) => match work {
                Work::Call(call) => self.update(|active| active.machine.put_back(call)),
                Work::Row(row) => self.update(|active| active.machine.put_back_row(&row)),
            },
            // The turn was given up. A caller is told why, while a row stays due in the database.
            Err(reason) => match work {
                Work::Call(call) => call.inner.refuse(reason),
                Work::Row(_) => self.update(|active| active.machine.skip_page()),
            },
        }
    }

    /// Prepares a turn, and runs its handler. Returns `None` if the work must be queued again, so that other
    /// work can overtake it. After an error, the turn has had no effect.
    async fn try_turn(
        &mut self,
        work: &mut Work,
        suspect: Option<&Suspect>,
        span: &Span,
    ) -> Result<Option<FinishedTurn>, Reason> {
        self.preparing = work.call().map(|call| call.timing);
        let prepared = self
            .wait(pin!(self.prepare(work, suspect)), || self.refusal(work))
            .instrument(span.clone())
            .await;
        self.preparing = None;
        if work.call().is_some() && self.lineage.rejection.get().is_some() {
            // The call has not begun, so it can have its turn after the restart.
            return Ok(None);
        }
        let Some(PreparedTurn { ending, permit }) = prepared.flatten()? else { return Ok(None) };
        if let Some(reason) = self.refusal(work) {
            return Err(reason);
        }
        match work {
            Work::Call(call) => call.inner.admit(),
            Work::Row(row) => self.report_delivery(row),
        }
        // Skip the handler if the ending is already known: a retried call has a stored reply, or a suspect is
        // to become a dead letter.
        if let Some(ending) = ending {
            let outcome = if matches!(*ending, Ending::Repeated(Ok(_))) { "repeated" } else { "failed" };
            self.report(work, span, outcome, Duration::ZERO);
            return Ok(Some(FinishedTurn {
                ending: *ending,
                took: Duration::ZERO,
                reservation: Some(permit.reservation),
            }));
        }

        let began = Instant::now();
        let waits_for_driver = AtomicBool::new(false);
        let turn = {
            let handler_run = pin!(self.run_handler(work, permit, suspect, &waits_for_driver, span));
            let reason_to_drop = self.reason_to_drop(work, &waits_for_driver);
            self.wait(handler_run, reason_to_drop).instrument(span.clone()).await.flatten()
        };
        let took = began.elapsed();
        self.sample = work.call().map(|call| Sample { timing: call.timing, began, took });
        self.report_end(work, &turn, span, took);
        turn.map(Some)
    }

    /// Runs the handler. Each poll needs a [`PollPermit`], so that memory is reserved before the handler
    /// writes. `waits_for_driver` is set while the driver, and not the user's code, delays the turn.
    async fn run_handler(
        &self,
        work: &Work,
        mut permit: PollPermit,
        suspect: Option<&Suspect>,
        waits_for_driver: &AtomicBool,
        span: &Span,
    ) -> Result<FinishedTurn, Reason> {
        let common = &self.keys.common;
        let Shard { kind, owner, .. } = self.shard();
        let mut skips_field_check = false;
        let (stored, value) = self.update(|active| {
            active.has_had_turn = true;
            skips_field_check = active.machine.skips_field_check();
            active.machine.begin()
        });
        let state_bytes = stored.as_ref().map_or(0, |state| state.json.len());
        let trigger = match work {
            Work::Call(call) => Trigger::Call(&call.inner, &call.id),
            Work::Row(row) => Trigger::Row(row),
        };
        let handler = common.runner.run(Input {
            owner: Some(owner),
            lineage: &self.lineage,
            stored,
            value,
            skips_field_check,
            trigger,
        });
        let mut steps = Steps::new(handler, kind.settings.turn_timeout);
        let mut lane = common.first_steps.lane(state_bytes);
        let mut reservation = None;
        let mut result = loop {
            let (polled, took) = steps.step();
            lane.record(took);
            if let Poll::Ready(result) = polled {
                reservation = Some(permit.into_reservation());
                break result;
            }
            // The handler may stay pending for a long time, so release what other keys need meanwhile.
            drop(permit);
            if let Some(page) = &self.page {
                page.ticket.release_permit();
            }
            if let Err(why) = Box::pin(steps.until_ready(|| self.lineage.is_awaited())).await {
                break Err(turn_error(why).into());
            }
            lane = common.later_steps.lane(state_bytes);
            waits_for_driver.store(true, Relaxed);
            permit = Box::pin(self.later_permit(work, state_bytes, lane, suspect)).await;
            waits_for_driver.store(false, Relaxed);
        };

        waits_for_driver.store(true, Relaxed);
        if let Ok(outcome) = &mut result
            && outcome.mail.is_some()
        {
            let prepared = Box::pin(self.prepare_mail(outcome, work, span)).await;
            if let Err(reason) = prepared {
                result = Err(reason.into());
            }
        }
        let ending = self.ending_of(work, result, span)?;
        Ok(FinishedTurn { ending, took: steps.spent, reservation })
    }

    /// Converts the handler's result into an ending to submit. A failure that the user's code has not caused
    /// is returned as an error instead, so that it is not counted against the work.
    ///
    /// On success, this also stamps the turn's history entry with the id of its trace.
    fn ending_of(
        &self,
        work: &Work,
        result: Result<Outcome, Failure>,
        span: &Span,
    ) -> Result<Ending, Reason> {
        match result {
            Ok(mut outcome) => {
                if let Some(entry) = &mut outcome.entry {
                    entry.trace_id = self.trace_id(span);
                }
                Ok(Ending::Done(outcome))
            }
            Err(Failure { reason: Reason::Turn(error), unreadable }) => {
                Ok(self.ending_of_failure(work, error, unreadable))
            }
            Err(Failure { reason, .. }) => Err(reason),
        }
    }

    fn trace_id(&self, span: &Span) -> Option<String> {
        let context = self.shard().kind.instruments.context_of(span);
        // A `traceparent` is a version, the id of the trace, that of the span, and flags.
        context.traceparent()?.split('-').nth(1).map(str::to_owned)
    }

    /// Decides whether a failure counts as an attempt, or the row is postponed for a program that can read
    /// it.
    fn ending_of_failure(&self, work: &Work, error: String, unreadable: Option<Unreadable>) -> Ending {
        if let Work::Row(row) = work
            && let Some(unreadable) = unreadable
        {
            let now = self.shard().kind.backend.database.clock().time();
            // Strict mode has refused this message because of an unknown field. A non-strict program would
            // handle it, so postpone it rather than let it become a dead letter.
            let is_refused_message = unreadable == Unreadable::Field && row.is_message();
            if is_refused_message || row::awaits_other_program(row, unreadable, now) {
                return Ending::Postponed { error, pause: row::unreadable_pause(row, now) };
            }
        }
        Ending::Failed { error, unreadable }
    }

    /// Checks that the receivers of a turn's messages exist and are not full, and attaches the turn's trace.
    async fn prepare_mail(&self, outcome: &mut Outcome, work: &Work, span: &Span) -> Result<(), Reason> {
        let kind = &self.shard().kind;
        let Some(mail) = &mut outcome.mail else { return Ok(()) };
        kind.backend.check_destinations(&mail.sent).await.map_err(turn_error)?;
        // Only calls are refused. If rows were too, two full mailboxes that send to each other would
        // deadlock.
        if work.call().is_some() && kind.backend.destinations.is_full(&mail.sent) {
            return Err(Reason::Overloaded);
        }
        if !mail.sent.is_empty() {
            mail.trace = trace_text(&kind.instruments.context_of(span));
            // A call begins a chain of messages. For a row, the submission replaces this count.
            mail.hops = 1;
        }
        Ok(())
    }

    /// Applies a finished turn with [`Key::submit`](machine::Key::submit), and queues its commit.
    fn submit(&self, work: Work, turn: FinishedTurn, suspect: Option<Suspect>, span: OwnedSpan) {
        let FinishedTurn { ending, took, reservation } = turn;
        let shard = self.shard();
        let has_succeeded = matches!(ending, Ending::Done(_));
        if let Work::Row(row) = &work {
            after_commit::log_ending(shard, row, &ending);
        }
        let Submission { writes, events, answer, keeps_mark } = self.update(|active| {
            let submission =
                active.machine.submit(&work, ending, took, &shard.kind.settings, AttemptId::random);
            active.grow_reservation();
            submission
        });
        // A suspect that has survived its turn is cleared now. One that becomes a dead letter is cleared only
        // after the commit.
        let set_aside = match suspect {
            Some(suspect) if !keeps_mark => {
                suspect.clear();
                None
            }
            kept => kept,
        };
        let source = match work {
            Work::Call(mut call) => {
                if has_succeeded && !call.header().watch {
                    call.inner.begin();
                }
                call.inner.hold_reply(answer.as_ref().map_or(0, |reply| reply.len()));
                TurnSource::Call(call, answer)
            }
            Work::Row(mut row) => {
                // The body is no longer needed, and the commit's reservation does not cover it, so free it
                // now.
                row.body = bytes::Bytes::new();
                let ticket = self.page.as_ref().map(|page| page.ticket.clone());
                TurnSource::Row { row, ticket, set_aside }
            }
        };
        if !events.is_empty() {
            // If the term ends before the commit is confirmed, subscribers must learn that events may be
            // missing.
            shard.outlet.promise();
        }
        let after_commit = AfterCommit {
            keys: self.keys.clone(),
            lineage: self.lineage.clone(),
            mail: writes.mail.clone(),
            events,
            source,
        };
        shard.owner.submit(&self.lineage, writes, reservation, Span::clone(&span), move |result| {
            after_commit.run(result);
            drop(span);
        });
    }

    /// Creates the span of a turn. It lasts until the commit, and is linked to the commit's span.
    fn new_span(&self, work: &Work) -> Span {
        let Shard { kind, owner, .. } = self.shard();
        let span = tracing::info_span!(
            target: TARGET, parent: work.call().and_then(|call| call.parent.id()), "entity.turn",
            kind = &*kind.name, lease = %owner.term.name(), trigger = trigger_of(work), outcome = Empty,
            key = kind.key_for_span(&self.lineage.key),
            otel.status_code = Empty, otel.status_description = Empty, "error.type" = Empty,
        );
        match work {
            Work::Row(row) if !row.is_alarm() => kind.continue_trace(span, row, row::continues_trace(row)),
            _ => span,
        }
    }

    /// Records in the metrics how late a row is delivered, and how often it has failed before.
    fn report_delivery(&self, row: &Message) {
        let instruments = &self.shard().kind.instruments;
        let group = self.shard().kind.layout.name();
        if row.is_alarm() {
            instruments.entity_alarm(group, row.late);
        } else {
            instruments.entity_delivery(group, row.trigger(), row.late);
        }
        instruments.entity_attempt(group, row.trigger(), row.failures);
    }

    /// Adds the latest call's timing, if there is one, to the estimate for its variant.
    fn add_sample(&mut self) {
        let Some(Sample { timing, began, took }) = self.sample.take() else { return };
        let wait_time = began - timing.arrived;
        self.change_estimate(timing.variant, |estimate| {
            estimate.add(timing.timeout, wait_time, took, took, began + took);
        });
    }

    /// Records how a handler has ended, in the span and the metrics.
    fn report_end(&self, work: &Work, turn: &Result<FinishedTurn, Reason>, span: &Span, took: Duration) {
        let reason = match turn.as_ref().map(|turn| &turn.ending) {
            Ok(Ending::Done(outcome)) => {
                let label = if outcome.has_effect() { "changed" } else { "read" };
                return self.report(work, span, label, took);
            }
            Ok(Ending::Failed { error, .. } | Ending::Postponed { error, .. }) => {
                &Reason::Turn(error.clone())
            }
            // These endings skip the handler, and `try_turn` reports them itself.
            Ok(Ending::Repeated(_) | Ending::SetAside(_)) => return,
            // A turn that a handoff or the database has interrupted does not count as failed.
            Err(Reason::NotReady | Reason::Database(_)) => return,
            Err(reason) => reason,
        };
        leasehold_runtime::extension::record_error(span, reason.kind(), reason);
        self.report(work, span, "failed", took);
    }

    fn report(&self, work: &Work, span: &Span, outcome: &'static str, took: Duration) {
        let kind = &self.shard().kind;
        span.record("outcome", outcome);
        kind.instruments.entity_turn(kind.layout.name(), trigger_of(work), outcome, took);
    }

    fn shard(&self) -> &Shard {
        &self.keys.shard
    }

    fn update<T>(&self, change: impl FnOnce(&mut ActiveKey) -> T) -> T {
        self.keys.update(&self.lineage.key, change)
    }
}

fn trigger_of(work: &Work) -> &'static str {
    match work {
        Work::Call(_) => "call",
        Work::Row(row) => row.trigger(),
    }
}
