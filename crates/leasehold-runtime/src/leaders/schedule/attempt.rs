//! One attempt under the lease of a lane: claims the next due slot, runs it, and records the outcome.
//!
//! A *slot* is one time at which the schedule is due, a *lane* is a lease that allows one run at a time, and
//! the *ledger* is the store's record of the runs. An exactly-once job also writes a *mark* for its slot into
//! the user's database, in the same transaction as its effect.

use super::{
    Occasion, Run,
    job::JobOutcome,
    run::Output,
    settings::{LONGEST_SLEEP, Settings},
    versions,
};
use crate::{health::WeakHealth, leaders::election::Position, observe::telemetry, term::Term};
use leasehold_core::{
    Fence, StoreError, Verb,
    schedule::{
        Author, Begun, Definition, LATE, Ledger, Promise, Slot, SlotId, SlotOutcome, SlotReport,
        StoredLedger, Timetable,
    },
};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

/// The upper limit of [`head_start_secs`].
const MAX_HEAD_START_SECS: u32 = 5;

/// Returns the error text for a first run that finds its slot marked. A ledger keeps only 160 bytes of it, so
/// the likely cause and its remedy come first.
fn already_marked_message(since: Slot) -> String {
    format!(
        "the slot was marked already, so nothing was done. If another environment shares the marks, \
         separate them and backfill the slots after {since}. On PostgreSQL, `in_schema` separates them. If \
         the store has lost data, or the job has repeated its own commit, then nothing is missing"
    )
}

/// The result of holding the lease of a lane.
#[derive(Debug)]
pub(crate) struct AttemptResult {
    /// The ledger as the attempt has left it.
    pub(super) ledger: StoredLedger,
    /// The fencing token of the attempt.
    pub(super) fence: Fence,
    /// How the job has ended; `None` if the attempt found nothing to run.
    pub(super) outcome: Option<SlotOutcome>,
}

/// Returns how many seconds a replica adds to the retry pause after its own job has failed: one per attempt,
/// up to [`MAX_HEAD_START_SECS`]. The fault may be local to this host, so other replicas should get the
/// retry, even if their clocks are slightly behind.
pub(super) fn head_start_secs(attempt: u32) -> i64 {
    attempt.min(MAX_HEAD_START_SECS).into()
}

/// Runs the next due slot in the lane whose lease `term` holds. `on_claim` receives the ledger when the run
/// begins, because runs in other lanes may then begin too. The ledger is changed as if the clock were `lag`
/// behind.
pub(super) async fn attempt(
    settings: Arc<Settings>,
    lane: u8,
    lag: Duration,
    cached_ledger: Option<StoredLedger>,
    term: Term,
    on_claim: impl Fn(StoredLedger) + Send,
) -> Result<AttemptResult, StoreError> {
    // Every path that runs no job calls `pass_on`. That marks this term as unused, so that any state left by
    // the previous holder is forwarded to the next one.
    let version_check = match &cached_ledger {
        Some(StoredLedger { ledger, .. }) if has_inherited_run(&settings, ledger, lane) => {
            let is_same_job = versions::inherits_slots(&settings, &ledger.definition)
                .await
                .inspect_err(|_| term.pass_on())?;
            Some(VersionCheck { definition: ledger.definition.clone(), is_same_job })
        }
        _ => None,
    };

    let is_ending = *settings.ending.borrow();
    let begin = |ledger: &mut Ledger, _| {
        if is_ending {
            return (None, Vec::new());
        }
        let author = Settings::author(lane, &term, settings.now_behind(lag));
        claim_next_slot(&settings, ledger, &author, version_check.as_ref())
    };
    let (begun, ledger) =
        settings.change(cached_ledger, Some(&term), begin).await.inspect_err(|_| term.pass_on())?;
    let Some(begun) = begun else {
        term.pass_on();
        return Ok(AttemptResult { ledger, fence: term.fence(), outcome: None });
    };

    on_claim(ledger.clone());
    let (outcome, ledger) = run_claimed(&settings, lane, lag, begun, ledger, &term).await?;
    Ok(AttemptResult { ledger, fence: term.fence(), outcome: Some(outcome) })
}

/// Whether this replica may run [inherited](is_inherited) slots. Finding that out takes a request to the
/// store, so it is done before the ledger is changed.
struct VersionCheck {
    /// The definition that was in force at the time of the check.
    definition: Definition,
    /// Whether all earlier definitions had this replica's job version.
    is_same_job: bool,
}

/// Returns whether `slot` is left over from an earlier timetable, and so may be meant for another version of
/// the job. Always `false` if the job has no version.
fn is_inherited(settings: &Settings, in_force: &Timetable, slot: Slot) -> bool {
    let has_slot = |timetable: &Timetable| timetable.next(slot.plus(-1)) == Some(slot);
    settings.version.is_some() && !has_slot(in_force) && !has_slot(&settings.definition().timetable)
}

/// Returns whether the lane has an unfinished run of an [inherited](is_inherited) slot.
fn has_inherited_run(settings: &Settings, ledger: &Ledger, lane: u8) -> bool {
    ledger
        .runs
        .iter()
        .any(|run| run.lane == lane && is_inherited(settings, &ledger.definition.timetable, run.slot))
}

/// Claims the next due slot of the author's lane. Returns the run, if this replica may begin one, and the
/// reports of the slots that were skipped or given up on the way.
fn claim_next_slot(
    settings: &Settings,
    ledger: &mut Ledger,
    author: &Author,
    version_check: Option<&VersionCheck>,
) -> (Option<Begun>, Vec<SlotReport>) {
    // The ledger may have changed since the actor read it, so check the definition again.
    let in_force = ledger.definition.clone();
    if versions::is_outdated(settings, ledger) {
        return (None, Vec::new());
    }
    let mut reports = match version_check.filter(|check| check.definition == in_force) {
        // The job versions were not checked for this ledger, so claim nothing. The next attempt starts from
        // this ledger, and checks them.
        None if has_inherited_run(settings, ledger, author.lane) => return (None, Vec::new()),
        Some(check) if !check.is_same_job => {
            ledger.give_up_runs(author, |slot| is_inherited(settings, &in_force.timetable, slot))
        }
        _ => Vec::new(),
    };
    reports.extend(super::lost::skip_slots(settings, ledger, author.now, None));
    let (begun, new_reports) = ledger.begin(author);
    reports.extend(new_reports);
    (begun, reports)
}

/// How one run of a job has ended.
pub(super) struct JobEnd {
    pub(super) outcome: SlotOutcome,
    /// The outcome for the ledger, which by default lacks the text of the job's error.
    pub(super) stored_outcome: SlotOutcome,
    /// The text that the job passed to [`Run::keep_output`].
    pub(super) output: String,
    /// Whether the run has failed because it found a mark that no earlier run explains.
    is_marked_already: bool,
    /// Whether the run has failed, and the job has [declined a retry](Run::decline_retry).
    is_final: bool,
}

impl JobEnd {
    /// Calls `finish` to record the end of the run in the ledger. A final failure ends the slot, as if it had no
    /// attempts left.
    ///
    /// If the slot was marked already, the ledger's policies are overridden for the duration of that call:
    ///
    /// * The slot ends as under [`Promise::AtMostOnce`], because a retry would only find the mark again.
    /// * The time that the slot covers is not passed on to the next run, because its effect may be committed.
    /// * The failure does not count towards pausing the schedule, because the job itself may be sound.
    pub(super) fn record<T>(
        &self,
        ledger: &mut Ledger,
        slot: Slot,
        finish: impl FnOnce(&mut Ledger) -> T,
    ) -> T {
        if self.is_final && matches!(ledger.definition.promise, Promise::AtLeastOnce { .. }) {
            let promise =
                std::mem::replace(&mut ledger.definition.promise, Promise::AtLeastOnce { attempts: 1 });
            let result = finish(ledger);
            ledger.definition.promise = promise;
            return result;
        }
        if !self.is_marked_already {
            return finish(ledger);
        }
        if let Some(run) = ledger.runs.iter_mut().find(|run| run.slot == slot) {
            // A run covers the time from `previous` to its slot, so this leaves no time to pass on.
            run.previous = slot;
        }
        let promise = std::mem::replace(&mut ledger.definition.promise, Promise::AtMostOnce);
        let pause_after = ledger.definition.pause_after.take();
        let failures = ledger.failures;
        let result = finish(ledger);
        // Keep at least one failure, or monitoring would show the schedule as healthy.
        ledger.failures = failures.max(1);
        ledger.definition.pause_after = pause_after;
        ledger.definition.promise = promise;
        result
    }
}

/// Runs the job once. `ledger` is the state right after the slot was claimed.
///
/// The first run of a slot fails if it finds the slot marked, whatever the job returns.
pub(super) async fn run_job(
    settings: &Settings,
    begun: Begun,
    occasion: Occasion,
    ledger: &Ledger,
    term: &Term,
) -> JobEnd {
    if let Some(health) = settings.election_health.as_ref().and_then(WeakHealth::upgrade)
        && let Some(position) = settings.led_by.clone()
    {
        let leads = move || matches!(*position.borrow(), Position::Leading(_));
        // A manual run may begin on any replica.
        let has_led = leads();
        let has_lost_lead = Box::new(move || has_led && !leads());
        term.work.lend_monitors(health.monitors(), has_lost_lead);
    }

    let Begun { slot, previous: since, attempt } = begun;
    let id = SlotId { schedule: settings.name.clone(), slot };
    let late = slot.since(settings.ctx.wall_clock.time());
    let occasion = if occasion == Occasion::Due && late > LATE { Occasion::CatchUp } else { occasion };
    let run = Run {
        term: term.clone(),
        id,
        since,
        attempt,
        late,
        occasion,
        output: Output::default(),
        found_mark: Arc::default(),
        declines_retry: Arc::default(),
    };

    // Attempt 1 need not be the first run, because interrupted attempts and manual runs are not counted.
    let is_first_run = attempt == 1 && occasion != Occasion::Backfill && !ledger.may_have_run(slot);
    let is_marked_already = || is_first_run && run.found_mark.load(Relaxed);
    let mut stored_error = None;
    let job = async {
        let outcome = settings.job.run(run.clone()).await;
        if is_marked_already() {
            return SlotOutcome::Failed(already_marked_message(since).into());
        }
        if run.found_mark.load(Relaxed) {
            tracing::info!(
                target: "leasehold::schedule::attempt",
                lease = %settings.name, %slot, attempt,
                "the slot was marked already, so this run has changed nothing"
            );
        }
        match outcome {
            JobOutcome::Own(outcome) => outcome,
            JobOutcome::UserError(error) => {
                let trace = settings.ctx.traces.of(&tracing::Span::current());
                stored_error = Some(settings.ctx.stored_errors.text(&error, &trace));
                SlotOutcome::Failed(error)
            }
        }
    };
    let outcome = settings.ctx.traces.slot_run(run.span_fields(), job).await;
    let is_final = matches!(outcome, SlotOutcome::Failed(_)) && run.declines_retry.load(Relaxed);
    let stored_outcome = stored_error.map_or_else(|| outcome.clone(), SlotOutcome::Failed);
    JobEnd {
        outcome,
        stored_outcome,
        output: run.output.replace(String::new()),
        is_marked_already: is_marked_already(),
        is_final,
    }
}

/// Marks an error as having an unknown outcome: the job has already run, so the caller must not assume that
/// nothing happened, even if the write definitely failed.
pub(super) const fn job_has_run(error: StoreError) -> StoreError {
    error.with_unknown(true)
}

/// Runs a claimed slot, and records its outcome and the slots that it overlaps. Then waits for the rest of
/// `at_least_for`. The ledger is changed as if the clock were `lag` behind.
pub(super) async fn run_claimed(
    settings: &Settings,
    lane: u8,
    lag: Duration,
    begun: Begun,
    ledger: StoredLedger,
    term: &Term,
) -> Result<(SlotOutcome, StoredLedger), StoreError> {
    let begun_at = tokio::time::Instant::now();
    let (done_tx, done_rx) = oneshot::channel();
    let ledger_at_claim = ledger.ledger.clone();
    let job = async move {
        // Dropping the sender at the end of the job ends `record_overlaps`.
        let _done_tx = done_tx;
        run_job(settings, begun, Occasion::Due, &ledger_at_claim, term).await
    };
    // Use `join!` and not `select!`, because a change of the ledger that is dropped halfway would lose its
    // reports.
    let (job_end, ledger) = tokio::join!(job, record_overlaps(settings, lane, lag, ledger, term, done_rx));

    let finish = |ledger: &mut Ledger, _| {
        let author = Settings::author(lane, term, settings.now_behind(lag));
        let mut reports = job_end.record(ledger, begun.slot, |ledger| {
            ledger.finish_with(&author, job_end.stored_outcome.clone(), settings.retry_pause)
        });
        // The first report is that of this run. Reports stay in this process, so they have the job's error.
        if let Some(report) = reports.first_mut() {
            report.outcome = job_end.outcome.clone();
        }
        ledger.keep_output(&author, begun.slot, &job_end.output);
        ((), reports)
    };
    let ((), ledger) = settings.change(Some(ledger), Some(term), finish).await.map_err(job_has_run)?;

    // Keep the lease for `at_least_for`, unless the worker is asked to stop or the schedule ends.
    let mut ending = settings.ending.subscribe();
    tokio::select! {
        () = tokio::time::sleep_until(begun_at + settings.job.at_least_for) => {}
        _ = term.quiescing() => {}
        _ = ending.wait_for(|ending| *ending) => {}
    }
    Ok((job_end.outcome, ledger))
}

/// Records in the ledger each slot that falls due while the job runs. `done_rx` resolves when the job ends.
/// Returns the latest ledger. Failed writes are only logged.
async fn record_overlaps(
    settings: &Settings,
    lane: u8,
    lag: Duration,
    mut stored_ledger: StoredLedger,
    term: &Term,
    mut done_rx: oneshot::Receiver<()>,
) -> StoredLedger {
    while let Some(next) = stored_ledger.ledger.definition.timetable.next(settings.now_behind(lag)) {
        while settings.now_behind(lag) < next {
            let pause = next
                .until(settings.ctx.wall_clock.time() - lag)
                .clamp(Duration::from_millis(1), LONGEST_SLEEP);
            if timeout(pause, &mut done_rx).await.is_ok() {
                return stored_ledger;
            }
        }
        let record = |ledger: &mut Ledger, _| {
            let author = Settings::author(lane, term, settings.now_behind(lag));
            ((), ledger.still_running(&author))
        };
        let cached = Some(stored_ledger.clone());
        match settings.with_timeout(Verb::WriteSchedule, settings.change(cached, Some(term), record)).await {
            Ok(((), ledger)) => stored_ledger = ledger,
            Err(error) => telemetry::schedule_request_failed(&settings.name, &error),
        }
    }
    stored_ledger
}
