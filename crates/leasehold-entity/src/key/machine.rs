//! One key, as a pure state machine. [`Key`] owns the entity's state, the queued calls, their receipts and
//! the page. It has no clock, no lock, no randomness and no I/O: all such inputs are passed as arguments.
//!
//! A *turn* is one run of a handler, and a *submission* is its writes on their way to the database. A
//! *suspect* is a row that may have crashed a process. Its *mark* stores its crash counts, and a *precaution*
//! postpones it before it runs, in case it crashes again. The [parent module](super) defines rows, pages,
//! receipts and allowances.
//!
//! **A handler's changes take effect only through [`Key::submit`].** Until then, a turn can be dropped at any
//! point. Two further transitions write, and both only reschedule or fail the turn's row:
//! [`Key::submit_precaution`] before that turn, and [`Key::submit_recovery`] after its rejection. The other
//! methods choose the next work, take in what the database has, or forget what can be read again.
//!
//! ```text
//! a turn       next ─► needed_reads, learn ─┬──────────────────────────────────────┬─► begin ─► submit ─► end
//!                                           └─► judge ─► submit_precaution ─► end ─┘
//!
//! a rejection  end of the first rejected turn ─┬───────────────────────────────────┬─► restart
//!                                              └─► submit_recovery ─► end_recovery ┘
//! ```
//!
//! A turn takes the lower path if its row is a suspect. A rejection takes the lower path if a row's turn
//! caused it. Calling a method out of this order panics, because the key could otherwise lose a turn, or run
//! it twice.

mod submission;
#[cfg(test)]
mod tests;

pub(super) use submission::{Ending, QueuedCall, Submission};

use super::{
    handler::{Unreadable, Value},
    page::{Leftover, Page, is_cancelled},
    receipt,
    repetitions::Repetitions,
    row::{self, Precaution, Verdict},
};
use crate::{
    commit::{Rejection, Writes},
    database::{
        Receipt, Record, State, Table,
        history::Head,
        messages::{Mail, Message, Rows},
    },
    shard::{CrashCounts, FIRST_ALLOWANCE, Settings, active_key_bytes},
};
use bytes::Bytes;
use leasehold_core::AttemptId;
use leasehold_service::{Reason, extension::Attempt};
use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use submission::may_have_receipt;

/// A receipt of up to this size needs no reservation of its own, so those of all queued calls are read
/// together. Most replies are far smaller, and a thousand such receipts take only a megabyte.
const SMALL_RECEIPT: usize = 1 << 10;

/// The state machine of one key. `C` is the type of its calls, which the tests replace.
pub(super) struct Key<C> {
    name: Arc<str>,
    /// The state with the changes of all submitted turns.
    state: KnownState,
    /// The parsed form of `state`. A turn takes it, so that the changes of a failed handler cannot remain in
    /// it.
    value: Option<Value>,
    /// Whether a turn has searched `state` for fields that the user's type lacks, and has found none to
    /// preserve. Later turns then skip that search.
    skips_field_check: bool,
    keeps_history: bool,
    /// The head of the history, with the entries of all submitted turns. `None` while it is unknown.
    head: Option<Box<Head>>,
    /// The byte limit for the next read of the state.
    state_allowance: usize,
    /// The receipts of queued calls, by call id. `None` means that the call has no receipt. A missing entry
    /// means that the receipt has not been read.
    receipts: HashMap<Arc<str>, Option<Bytes>>,
    /// The size of the current call's receipt if it exceeds [`SMALL_RECEIPT`], and otherwise 0.
    large_receipt_bytes: usize,
    calls: VecDeque<C>,
    page: Option<Page>,
    /// Whether the page comes before the calls. They alternate, so that neither starves the other.
    is_page_next: bool,
    stage: Stage,
    /// The submissions that have not ended, the oldest first.
    uncommitted: VecDeque<PendingCommit>,
    rejection_state: RejectionState,
}

/// What a key knows of its state.
#[derive(Default)]
enum KnownState {
    /// The state must be read before the next turn.
    #[default]
    Unread,
    /// The entity has no stored state.
    Absent,
    Present(State),
}

impl From<Option<State>> for KnownState {
    fn from(state: Option<State>) -> Self {
        state.map_or(Self::Absent, Self::Present)
    }
}

/// The progress of the turn that [`Key::next`] has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NoTurn,
    /// The handler may begin as soon as the key knows enough.
    Chosen,
    /// The row keeps crashing the process, and must be set aside as a dead letter.
    MustSetAside,
    /// The handler must wait until a precaution is submitted and committed.
    NeedsPrecaution,
    /// The precaution is submitted, but not yet committed.
    AwaitsPrecaution,
    /// The handler has got the state.
    Begun,
}

/// Whether the database has rejected a submission since the last restart. If so, the key's in-memory data may
/// include the rejected changes, and must be discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RejectionState {
    NotRejected,
    /// The next submission that ends as rejected is the cause.
    Rejected,
    /// The cause was the turn of a row, whose failure is still to be counted.
    NeedsRecovery,
    /// [`Key::submit_recovery`] has been called, and [`Key::end_recovery`] has not.
    AwaitsRecovery,
    /// The cause has ended, and so has its recovery. Further submissions are rejected only because they
    /// follow it.
    NeedsRestart,
}

/// What is kept of a key without work.
pub(super) struct IdleKey {
    pub(super) state: State,
    skips_field_check: bool,
    head: Option<Box<Head>>,
}

/// A summary of an uncommitted submission. Later turns consult it, because reads do not show its writes yet.
#[derive(Clone)]
pub(super) struct PendingCommit {
    origin: Origin,
    sets_state: bool,
    sets_alarm: bool,
    receipt: Option<Receipt>,
    mail: Option<Arc<Mail>>,
}

/// What a submission was made for. That decides its [`FollowUp`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Call,
    Row,
    /// A row that is set aside, because it keeps crashing the process.
    SetAside,
    Precaution,
}

/// What a turn is for. A row is a message, a timer, the result of a task, or the alarm.
pub(super) enum Work<C> {
    Call(C),
    Row(Box<Message>),
}

/// What the driver is to do.
pub(super) enum Next<C> {
    /// The driver runs a turn for this work.
    Turn(Work<C>),
    /// The driver reads a page, and passes it to [`Key::open`].
    ReadPage,
    /// The driver releases the finished page, and requests another if work is left over.
    ClosePage(Leftover),
    /// The driver waits until all submissions have ended.
    Settle,
    /// The driver waits for [`Key::end_recovery`].
    AwaitRecovery,
    /// The driver calls [`Key::restart`], and commits the later turns apart from the rejected ones.
    Restart,
    /// The driver waits a little, because all calls are parked.
    Pause,
    /// The driver exits, because no work is left.
    Stop,
}

/// What has become of a submission.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitResult {
    Committed,
    Rejected,
    /// The shard's owner has stopped, which ends its term. The commit may or may not have happened.
    Unknown,
}

/// What must follow the end of a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowUp {
    Nothing,
    /// The row is now a dead letter, so its crash counts can be deleted.
    ClearMark,
    /// The row has caused a rejection. [`Key::submit_recovery`] and [`Key::end_recovery`] must follow.
    Recover,
}

impl<C> Work<C> {
    pub(super) const fn call(&self) -> Option<&C> {
        if let Self::Call(call) = self { Some(call) } else { None }
    }
}

impl PendingCommit {
    fn erases(&self) -> bool {
        self.mail.as_ref().is_some_and(|mail| mail.erasure.is_some())
    }
}

/// The steps of a turn.
impl<C: QueuedCall> Key<C> {
    /// Returns the stored answer if the call has already had its turn.
    pub(super) fn repetition(&self, call: &C) -> Option<Result<Bytes, Reason>> {
        if !may_have_receipt(call) {
            return None;
        }
        let receipt_entry =
            self.receipts.get(call.id().stored()).expect("the receipt of the call was not read");
        receipt_entry.as_ref().map(|receipt| receipt::reply_for(receipt, call.id(), call.variant()))
    }

    /// Gives a handler the state, and its value if that is known.
    pub(super) fn begin(&mut self) -> (Option<State>, Option<Value>) {
        self.advance(Stage::Chosen, Stage::Begun);
        assert!(self.head.is_some() || !self.keeps_history, "the head of the history was not read");
        let state = match &self.state {
            KnownState::Present(state) => Some(state.clone()),
            KnownState::Absent => None,
            KnownState::Unread => panic!("the state was not read"),
        };
        (state, self.value.take())
    }

    pub(super) const fn skips_field_check(&self) -> bool {
        self.skips_field_check
    }

    /// Applies a turn. The caller must pass the submission to the batcher at once, and call
    /// [`end`](Self::end) with the commit's result. `took` is the handler's run time. `new_id` generates the
    /// id of the receipt that stores an alarm's error.
    pub(super) fn submit(
        &mut self,
        work: &Work<C>,
        ending: Ending,
        took: Duration,
        settings: &Settings,
        new_id: impl FnOnce() -> AttemptId,
    ) -> Submission {
        let expected_stage = match ending {
            Ending::Done(_) | Ending::Failed { .. } | Ending::Postponed { .. } => Stage::Begun,
            Ending::Repeated(_) => Stage::Chosen,
            Ending::SetAside(_) => Stage::MustSetAside,
        };
        self.advance(expected_stage, Stage::NoTurn);
        let origin = match (work, &ending) {
            (Work::Call(_), _) => Origin::Call,
            (Work::Row(_), Ending::SetAside(_)) => Origin::SetAside,
            (Work::Row(_), _) => Origin::Row,
        };
        if let Ending::Done(outcome) = &ending {
            self.skips_field_check = !outcome.has_blanks;
        }
        let may_await_repair = matches!(
            ending,
            Ending::Failed { unreadable: Some(Unreadable::State | Unreadable::Field), .. }
                | Ending::Postponed { .. }
        );
        let (mut submission, value) = match work {
            Work::Call(call) => submission::of_call(&self.name, call, ending, settings.keep_receipts),
            Work::Row(row) => {
                self.charge_page(row, &ending, took, settings);
                submission::of_row(&self.name, row, ending, settings, new_id)
            }
        };
        // Keep the crash counts until the dead letter is committed. Otherwise a crash in between would let
        // the row run again.
        submission.keeps_mark = origin == Origin::SetAside;
        self.number_entry(&mut submission.writes);
        if submission.writes.state.is_write() {
            self.state = KnownState::from(submission.writes.state.new_value().cloned());
            self.value = value;
        } else if may_await_repair && !self.has_uncommitted_state() {
            // The next turn reads the state again, so that a repair of it is found at once.
            self.state = KnownState::Unread;
        }
        self.add_uncommitted(origin, &submission.writes);
        submission
    }

    /// Records the commit result of the oldest submission, and returns what must follow.
    pub(super) fn end(&mut self, commit_result: CommitResult) -> FollowUp {
        let commit = self.uncommitted.pop_front().expect("nothing was submitted");
        match (commit_result, commit.origin) {
            (CommitResult::Committed, Origin::SetAside) => FollowUp::ClearMark,
            (CommitResult::Committed, Origin::Precaution) if self.stage == Stage::AwaitsPrecaution => {
                self.stage = Stage::Chosen;
                FollowUp::Nothing
            }
            (CommitResult::Committed | CommitResult::Unknown, _) => FollowUp::Nothing,
            (CommitResult::Rejected, origin) => self.on_rejected(origin),
        }
    }

    /// Takes back a call whose turn was dropped. It comes before the other calls.
    pub(super) fn put_back(&mut self, call: C) {
        self.drop_turn();
        self.calls.push_front(call);
    }

    /// Takes back a row for which no memory is available. This row and the rest of its page are read again in
    /// the next page, which is requested immediately.
    pub(super) fn put_back_row(&mut self, row: &Message) {
        self.drop_turn();
        self.page.as_mut().expect("a row comes from a page").put_back(row);
    }

    /// Discards the page after the turn of a row was dropped, because no later row may overtake it. The
    /// periodic search for due work finds these rows again.
    pub(super) fn skip_page(&mut self) {
        self.drop_turn();
        self.page = Some(Page::empty());
    }

    fn drop_turn(&mut self) {
        assert_ne!(self.stage, Stage::NoTurn, "no turn was chosen");
        self.stage = Stage::NoTurn;
    }

    #[track_caller]
    fn advance(&mut self, from: Stage, to: Stage) {
        assert_eq!(self.stage, from, "the steps of a turn are out of order");
        self.stage = to;
    }

    /// Charges a row's turn to its page. If a message has not succeeded, the later ones are held back, to
    /// keep their order.
    fn charge_page(&mut self, row: &Message, ending: &Ending, took: Duration, settings: &Settings) {
        let page = self.page.as_mut().expect("a row comes from a page");
        page.spend(took);
        if row.is_message() && !matches!(ending, Ending::Done(_)) {
            let is_dead_letter = match ending {
                Ending::SetAside(_) => true,
                Ending::Failed { .. } => row::is_last_try(row, settings.max_failures),
                _ => false,
            };
            page.hold_messages(is_dead_letter);
        }
    }

    /// Gives the new entry of the history the next number.
    fn number_entry(&mut self, writes: &mut Writes) {
        if let Some(entry) = writes.entry.as_mut().and_then(Arc::get_mut)
            && let Some(head) = &mut self.head
        {
            head.sequence = head.sequence.saturating_add(1);
            entry.head = **head;
        }
    }

    /// Lets later turns see the receipts and the rows as they will be after this commit.
    fn add_uncommitted(&mut self, origin: Origin, writes: &Writes) {
        let commit = PendingCommit {
            origin,
            sets_state: writes.state.is_write(),
            sets_alarm: writes.alarm.is_write(),
            receipt: writes.receipt.clone(),
            mail: writes.mail.clone(),
        };
        if let Some(receipt) = &commit.receipt
            && let Some(receipt_entry) = self.receipts.get_mut(&receipt.id)
        {
            *receipt_entry = Some(receipt.reply.clone());
        }
        if commit.erases() {
            self.receipts.clear();
        }
        if let Some(page) = &mut self.page {
            page.forget(commit.sets_alarm, commit.mail.as_deref());
        }
        self.uncommitted.push_back(commit);
    }

    fn has_uncommitted_state(&self) -> bool {
        self.uncommitted.iter().any(|commit| commit.sets_state)
    }
}

/// The handling of suspects.
impl<C: QueuedCall> Key<C> {
    /// Decides from its crash counts whether the chosen row may run, and advances the turn's stage
    /// accordingly.
    pub(super) fn judge(&mut self, counts: CrashCounts) -> Verdict {
        let verdict = row::verdict(counts);
        let stage = match verdict {
            Verdict::Run => Stage::Chosen,
            Verdict::RunAfter(_) => Stage::NeedsPrecaution,
            Verdict::SetAside(_) => Stage::MustSetAside,
        };
        self.advance(Stage::Chosen, stage);
        verdict
    }

    /// Postpones the chosen row before its turn. What this returns must be committed and [ended](Self::end)
    /// like a turn.
    pub(super) fn submit_precaution(
        &mut self,
        row: &Message,
        precaution: &Precaution,
        new_id: impl FnOnce() -> AttemptId,
    ) -> Writes {
        self.advance(Stage::NeedsPrecaution, Stage::AwaitsPrecaution);
        let writes = row::postpone(&self.name, row, &precaution.error, precaution.pause, new_id);
        self.add_uncommitted(Origin::Precaution, &writes);
        writes
    }
}

/// The recovery from a rejected commit.
impl<C: QueuedCall> Key<C> {
    /// Records that the database has rejected a change of the key, and will reject all that follow it. No
    /// further turn is chosen before a [restart](Self::restart). The queued calls stay, because nothing of
    /// them is built on that change.
    pub(super) fn reject(&mut self) {
        if self.rejection_state == RejectionState::NotRejected {
            self.rejection_state = RejectionState::Rejected;
        }
    }

    /// Handles a submission that has ended as rejected. Only the first such submission is the cause.
    fn on_rejected(&mut self, origin: Origin) -> FollowUp {
        self.reject();
        if self.rejection_state != RejectionState::Rejected {
            return FollowUp::Nothing;
        }
        match origin {
            Origin::Row | Origin::SetAside => {
                self.rejection_state = RejectionState::NeedsRecovery;
                FollowUp::Recover
            }
            // Neither has a failure to store: a caller gets the error itself, and a precaution comes before
            // the handler has run.
            Origin::Call | Origin::Precaution => {
                self.rejection_state = RejectionState::NeedsRestart;
                FollowUp::Nothing
            }
        }
    }

    /// Returns the writes that record a failed attempt for the rejected row, or `None` if the content of its
    /// writes did not cause the rejection. Commit them in a new lineage, or they will be rejected too.
    pub(super) fn submit_recovery(
        &mut self,
        row: &Message,
        rejection: &Rejection,
        settings: &Settings,
        new_id: impl FnOnce() -> AttemptId,
    ) -> Option<Writes> {
        assert_eq!(self.rejection_state, RejectionState::NeedsRecovery, "no row is to be recovered");
        self.rejection_state = RejectionState::AwaitsRecovery;
        if !rejection.is_caused_by_content() {
            return None;
        }
        Some(row::failure(&self.name, row, &rejection.why, settings.max_failures, new_id))
    }

    /// Ends the recovery. If it was given up rather than committed, the row comes again as it was.
    pub(super) fn end_recovery(&mut self) {
        assert!(self.is_recovering(), "no row is being recovered");
        self.rejection_state = RejectionState::NeedsRestart;
    }

    /// Forgets all but the queued calls, so that the next turn begins with what the database has.
    pub(super) fn restart(&mut self) {
        assert_ne!(self.rejection_state, RejectionState::NotRejected, "nothing was rejected");
        assert!(self.is_at_rest(), "a write that has not ended would be forgotten");
        let calls = std::mem::take(&mut self.calls);
        *self = Self { calls, ..Self::new(self.name.clone(), self.keeps_history) };
    }

    fn is_rejected(&self) -> bool {
        self.rejection_state != RejectionState::NotRejected
    }

    const fn is_recovering(&self) -> bool {
        matches!(self.rejection_state, RejectionState::NeedsRecovery | RejectionState::AwaitsRecovery)
    }
}

/// Construction, and the choice of the next work.
impl<C: QueuedCall> Key<C> {
    pub(super) fn new(name: Arc<str>, keeps_history: bool) -> Self {
        Self {
            name,
            state: KnownState::Unread,
            value: None,
            skips_field_check: false,
            keeps_history,
            head: None,
            state_allowance: FIRST_ALLOWANCE,
            receipts: HashMap::new(),
            large_receipt_bytes: 0,
            calls: VecDeque::new(),
            page: None,
            is_page_next: false,
            stage: Stage::NoTurn,
            uncommitted: VecDeque::new(),
            rejection_state: RejectionState::NotRejected,
        }
    }

    pub(super) fn queue(&mut self, call: C) {
        self.calls.push_back(call);
    }

    /// Passes each queued call to `keep`, which returns it if it is to stay.
    pub(super) fn shed(&mut self, keep: impl FnMut(C) -> Option<C>) {
        self.calls = std::mem::take(&mut self.calls).into_iter().filter_map(keep).collect();
    }

    pub(super) fn has_ready_call(&self, is_parked: impl Fn(&C) -> bool) -> bool {
        self.calls.iter().any(|call| !is_parked(call))
    }

    /// Whether all submissions have ended.
    pub(super) fn is_settled(&self) -> bool {
        self.uncommitted.is_empty()
    }

    /// Whether the key is settled, and no recovery is under way either. Only then may it be forgotten.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_settled() && !self.is_recovering()
    }

    /// Chooses what the driver does next. This ends the previous turn, even if its call was refused.
    ///
    /// `has_ticket` says whether a page may be read. Calls for which `is_parked` returns `true` are skipped,
    /// and stay queued.
    pub(super) fn next(
        &mut self,
        has_ticket: bool,
        repetitions: &Repetitions,
        is_parked: impl Fn(&C) -> bool,
    ) -> Next<C> {
        self.stage = Stage::NoTurn;
        self.forget_large_receipts();
        if let Some(leftover) = self.close_page() {
            return Next::ClosePage(leftover);
        }
        let has_page = self.page.is_some() || has_ticket;
        if !has_page && self.calls.is_empty() {
            return Next::Stop;
        }
        if self.is_rejected() {
            return self.next_after_rejection();
        }
        // Wait for an erasure to commit. A later turn could otherwise read a reply or message that is being
        // erased, or have its own writes erased.
        if self.uncommitted.back().is_some_and(PendingCommit::erases) {
            return Next::Settle;
        }
        let is_page_first = has_page && self.is_page_next;
        let call = if is_page_first { None } else { self.take_ready_call(repetitions, is_parked) };
        if let Some(call) = call {
            self.is_page_next = true;
            self.stage = Stage::Chosen;
            return Next::Turn(Work::Call(call));
        }
        self.is_page_next = false;
        if let Some(row) = self.page.as_mut().and_then(Page::pop) {
            self.stage = Stage::Chosen;
            return Next::Turn(Work::Row(Box::new(row)));
        }
        if has_ticket { Next::ReadPage } else { Next::Pause }
    }

    fn next_after_rejection(&self) -> Next<C> {
        if !self.is_settled() {
            Next::Settle
        } else if self.is_recovering() {
            // The recovery writes a row, and must not overwrite what a later turn does to it.
            Next::AwaitRecovery
        } else {
            Next::Restart
        }
    }

    /// Drops the large receipts, for which memory is reserved only during the turn of their own call.
    fn forget_large_receipts(&mut self) {
        self.large_receipt_bytes = 0;
        self.receipts.retain(|_, receipt| receipt.as_ref().is_none_or(|text| text.len() <= SMALL_RECEIPT));
    }

    /// Closes the page if none of its rows is to have a turn any more.
    fn close_page(&mut self) -> Option<Leftover> {
        let page = self.page.as_ref()?;
        if self.is_rejected() {
            // No row may overtake the rejected one, so request no next page. The periodic search for due work
            // finds the rows again.
            self.page = None;
            return Some(Leftover::default());
        }
        if page.has_next() {
            return None;
        }
        self.page.take().map(Page::close)
    }

    /// Dequeues the first call that is not parked. If a retry of it has arrived, it is flagged as repeated.
    fn take_ready_call(&mut self, repetitions: &Repetitions, is_parked: impl Fn(&C) -> bool) -> Option<C> {
        let index = self.calls.iter().position(|call| !is_parked(call))?;
        let mut call = self.calls.remove(index)?;
        let header = call.header_mut();
        // The retry may have overtaken this attempt, so its receipt must be looked up.
        if header.attempt == Attempt::First && repetitions.contains(&header.id) {
            header.attempt = Attempt::Repeated;
        }
        Some(call)
    }
}

/// What is known of the database.
impl<C: QueuedCall> Key<C> {
    pub(super) const fn knows_state(&self) -> bool {
        !matches!(self.state, KnownState::Unread)
    }

    /// The size of the state if that is known, and otherwise the byte limit for reading it.
    pub(super) fn state_bytes(&self) -> usize {
        match &self.state {
            KnownState::Present(state) => state.json.len(),
            KnownState::Absent => 0,
            KnownState::Unread => self.state_allowance,
        }
    }

    /// Raises the byte limit for the next read of the state to at least `bytes`.
    pub(super) fn expect_state(&mut self, bytes: usize) {
        self.state_allowance = self.state_allowance.max(bytes);
    }

    /// Returns the bytes to reserve for all that the key holds, and for what
    /// [`needed_reads`](Self::needed_reads) may bring.
    pub(super) fn memory_needed(&self) -> usize {
        let page_bytes = self.page.as_ref().map_or(0, |page| page.bytes);
        active_key_bytes(self.state_bytes()) + self.large_receipt_bytes + page_bytes
    }

    /// Takes a committed state from the cache.
    pub(super) fn load(&mut self, idle: IdleKey, value: Option<Value>) {
        self.set_committed_state(Some(idle.state), value);
        self.skips_field_check = idle.skips_field_check;
        self.head = idle.head;
    }

    /// Drops the state and the page, to free their memory. Returns the state for caching, unless it is
    /// unread, absent, or may include rejected changes.
    pub(super) fn unload(&mut self) -> Option<(IdleKey, Option<Value>)> {
        assert!(self.is_settled(), "a state that is not committed would be cached");
        assert_ne!(self.stage, Stage::Begun, "a handler has the state");
        self.expect_state(self.state_bytes());
        if let Some(page) = &mut self.page {
            page.leave_for_next();
        }
        let head = self.head.take();
        let value = self.value.take();
        let KnownState::Present(state) = std::mem::take(&mut self.state) else { return None };
        if self.is_rejected() {
            return None;
        }
        Some((IdleKey { state, skips_field_check: self.skips_field_check, head }, value))
    }

    /// Returns the reads that a turn still needs, each with its allowance. This may update `receipts`:
    /// see [`receipt_reads`](Self::receipt_reads).
    pub(super) fn needed_reads(&mut self, call: Option<&C>) -> Vec<(Table, usize)> {
        let mut needed_reads = match call {
            Some(call) => self.receipt_reads(call),
            None => Vec::new(),
        };
        if !self.knows_state() {
            needed_reads.push((Table::State, self.state_allowance));
        }
        if self.keeps_history && self.head.is_none() {
            needed_reads.push((Table::History, 0));
        }
        needed_reads
    }

    /// Returns the reads of receipts that a call needs. If the receipt of `call` has to be read, those of all
    /// queued calls are read with it.
    ///
    /// Before reading, this forgets the receipts of calls that have left the queue, and copies those that it
    /// can from uncommitted submissions.
    fn receipt_reads(&mut self, call: &C) -> Vec<(Table, usize)> {
        let current_id = call.id().stored();
        if !may_have_receipt(call) || self.receipts.contains_key(current_id) {
            return Vec::new();
        }
        let calls = self.calls.iter().filter(|queued| may_have_receipt(*queued)).chain([call]);
        let mut unknown: HashSet<_> = calls.map(|call| call.id().stored()).collect();
        // The receipts of calls that have left the queue are needed no more.
        self.receipts.retain(|id, _| unknown.contains(id));
        unknown.retain(|id| !self.receipts.contains_key(*id));
        for receipt in self.uncommitted.iter().filter_map(|commit| commit.receipt.as_ref()) {
            if unknown.remove(&receipt.id) {
                self.receipts.insert(receipt.id.clone(), Some(receipt.reply.clone()));
            }
        }
        if self.receipts.contains_key(current_id) {
            return Vec::new();
        }
        // Any other receipt is in the table by now, or does not exist.
        let current_allowance = self.large_receipt_bytes.max(SMALL_RECEIPT);
        let mut needed_reads = Vec::new();
        for stored in unknown {
            let allowance = if stored == current_id { current_allowance } else { SMALL_RECEIPT };
            needed_reads.push((Table::Receipt(stored.clone()), allowance));
        }
        needed_reads
    }

    /// Stores the results of the latest [`needed_reads`](Self::needed_reads). No turn may have begun in
    /// between.
    pub(super) fn learn(&mut self, call: Option<&C>, answers: impl Iterator<Item = (Table, Option<Record>)>) {
        assert_ne!(self.stage, Stage::Begun, "a handler has begun before the answers");
        for answer in answers {
            match answer {
                (Table::State, Some(Record::TooLarge(bytes))) => self.expect_state(bytes),
                (Table::State, Some(Record::State(state))) => self.set_committed_state(Some(state), None),
                (Table::State, _) => self.set_committed_state(None, None),
                (Table::History, Some(Record::Head(head))) => self.head = Some(head.into()),
                (Table::History, _) => self.head = Some(Box::default()),
                (Table::Receipt(id), Some(Record::TooLarge(bytes))) => self.expect_receipt(call, &id, bytes),
                (Table::Receipt(id), Some(Record::Reply(text))) => {
                    self.receipts.insert(id, Some(text));
                }
                (Table::Receipt(id), _) => {
                    self.receipts.insert(id, None);
                }
                // The driver handles the other tables.
                _ => {}
            }
        }
    }

    fn set_committed_state(&mut self, state: Option<State>, value: Option<Value>) {
        assert!(!self.knows_state(), "a committed state would replace a later one");
        self.state = KnownState::from(state);
        self.value = value;
        self.skips_field_check = false;
    }

    /// Records that a receipt exceeded its allowance. It is read again when its call has its turn, and has
    /// reserved memory for it.
    fn expect_receipt(&mut self, call: Option<&C>, id: &str, bytes: usize) {
        self.receipts.remove(id);
        if call.is_some_and(|call| &**call.id().stored() == id) {
            self.large_receipt_bytes = self.large_receipt_bytes.max(bytes);
        }
    }

    /// The submissions that have not ended. The driver takes them before it reads a page, because the
    /// snapshot of that read may be older than their commits.
    pub(super) fn uncommitted(&self) -> Vec<PendingCommit> {
        self.uncommitted.iter().cloned().collect()
    }

    /// Opens a page, and returns its tasks. `before` holds the submissions that were uncommitted when the
    /// read began. The rows that they remove are left out.
    pub(super) fn open(
        &mut self,
        rows: Rows,
        alarm: Option<Message>,
        before: &[PendingCommit],
    ) -> Vec<Message> {
        assert!(self.page.is_none(), "the rows of an open page would come twice");
        assert_eq!(self.stage, Stage::NoTurn, "the page may lack what this turn does");
        let (mut page, mut tasks) = Page::new(rows, alarm);
        for commit in before {
            page.forget(commit.sets_alarm, commit.mail.as_deref());
            if let Some(mail) = &commit.mail {
                tasks.retain(|task| !is_cancelled(task, mail));
            }
        }
        self.page = Some(page);
        tasks
    }
}
