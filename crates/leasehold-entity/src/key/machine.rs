//! One key, as a pure state machine: it has no clock, no lock and no I/O. It owns the state, its value, the receipts and the page.
//!
//! **Only [`Key::submit`] lets a turn change the state, or have any other effect.** Until then, a turn can be dropped at any point. The
//! other methods choose the next work, take in what the database has, or forget what can be read again. The [parent module](super)
//! explains room, pages and allowances.

#[cfg(test)]
mod tests;

use super::{
    CallId,
    call_id::without_mark,
    handler::{Outcome, Unreadable, Value},
    page::{Page, Rest, is_cancelled},
    receipt::{self, KEEP_RECEIPT},
    row,
};
use crate::{
    commit::Writes,
    database::{
        Alarm, Receipt, Record, State, Table,
        history::Head,
        messages::{Mail, Message, Rows},
        slot_of,
    },
    error::turn_error,
    shard::{FIRST_ALLOWANCE, Settings, weight},
};
use bytes::Bytes;
use leasehold_service::{
    Reason,
    extension::{Attempt, Header},
};
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// A receipt of up to this size needs no room of its own, so those of all queued calls are read together.
const SMALL_RECEIPT: usize = 1 << 10;

/// A call, as far as the machine needs to know it.
pub(super) trait Queued {
    fn header(&self) -> &Header;
    fn id(&self) -> &CallId;
    fn variant(&self) -> Option<&'static str>;
    /// Whether its caller has too many unread replies. It then lets others pass.
    fn is_parked(&self) -> bool;
}

pub(super) struct Key<C> {
    name: Arc<str>,
    /// With the changes of all submitted turns. `None` while it is unknown; `Some(None)` without a row.
    state: Option<Option<State>>,
    /// Always that of `state`. A turn takes it away, so no handler's change can stay in it.
    value: Option<Value>,
    keeps_history: bool,
    /// With the entries of all submitted turns. `None` while it is unknown.
    head: Option<Box<Head>>,
    /// What a read of the state may bring.
    state_allowance: usize,
    /// By the id of a queued call: the text of its receipt, or that it has none.
    receipts: HashMap<Arc<str>, Option<Bytes>>,
    /// The size of the present call's receipt, if that is not small.
    large_receipt: usize,
    calls: VecDeque<C>,
    page: Option<Page>,
    /// Calls and pages take turns.
    is_turn_of_page: bool,
    uncommitted: VecDeque<Uncommitted>,
    /// Whether the database has rejected a submitted turn. All that the key knows may then be built on that turn.
    is_rejected: bool,
}

/// What is kept of a key without work.
pub(super) struct Idle {
    pub(super) state: State,
    head: Option<Box<Head>>,
}

/// What later turns must know of an earlier one that the tables do not show yet.
#[derive(Clone)]
pub(super) struct Uncommitted {
    sets_state: bool,
    sets_alarm: bool,
    receipt: Option<Receipt>,
    mail: Option<Arc<Mail>>,
}

/// What a turn is for. A row is a message, a timer, the result of a task, or the alarm.
pub(super) enum Work<C> {
    Call(C),
    Row(Box<Message>),
}

/// What the driver is to do.
pub(super) enum Next<C> {
    Turn(Work<C>),
    ReadPage,
    ClosePage(Rest),
    /// Waits until all submitted turns have ended.
    Settle,
    /// Calls [`Key::restart`], and commits the later turns apart from the rejected ones.
    Restart,
    /// Waits a little, because all calls are parked.
    Pause,
    Stop,
}

/// How a turn has ended.
pub(super) enum Ending {
    Done(Outcome),
    Failed {
        error: String,
        unreadable: Option<Unreadable>,
    },
    /// The handler has not run, and the message waits for a program that can read it and its state.
    PutOff {
        error: String,
        pause: Duration,
    },
    /// The handler has not run, because the call has a receipt: its reply.
    Repeated(Result<Bytes, Reason>),
    /// The handler has not run, because the row keeps ending its process: the cause.
    SetAside(String),
}

/// What is to be committed for a turn, and what follows that commit.
pub(super) struct Submission {
    pub(super) writes: Writes,
    pub(super) events: Vec<Bytes>,
    /// For a call. An error may reveal uncommitted state, so it waits like a reply.
    pub(super) answer: Result<Bytes, Reason>,
}

impl<C> Work<C> {
    pub(super) const fn call(&self) -> Option<&C> {
        if let Self::Call(call) = self { Some(call) } else { None }
    }
}

/// Turns.
impl<C: Queued> Key<C> {
    /// Makes a turn a part of the key's history. What this returns must go to the committer at once, and [`end`](Self::end) must be
    /// called when that is done with it. `took` is the time of its handler.
    pub(super) fn submit(
        &mut self,
        work: &Work<C>,
        ending: Ending,
        took: Duration,
        settings: &Settings,
    ) -> Submission {
        let is_unreadable = matches!(
            ending,
            Ending::Failed { unreadable: Some(Unreadable::State), .. } | Ending::PutOff { .. }
        );
        let (mut submission, value) = match work {
            Work::Call(call) => of_call(&self.name, call, ending, settings.keep_receipts),
            Work::Row(row) => {
                let is_dead = match ending {
                    Ending::SetAside(_) => true,
                    Ending::Failed { .. } => row::is_last_try(row, settings.max_failures),
                    _ => false,
                };
                if let Some(page) = &mut self.page {
                    page.spend(took);
                    if row.name.is_none() && !matches!(ending, Ending::Done(_)) {
                        page.hold_messages(is_dead);
                    }
                }
                of_row(&self.name, row, ending, settings)
            }
        };
        if let Some((entry, head)) =
            submission.writes.entry.as_mut().and_then(Arc::get_mut).zip(self.head.as_mut())
        {
            head.sequence = head.sequence.saturating_add(1);
            entry.head = **head;
        }
        let Writes { state, alarm, receipt, mail, .. } = &submission.writes;
        if state.is_some() {
            (self.state, self.value) = (state.clone(), value);
        } else if is_unreadable && !self.uncommitted.iter().any(|turn| turn.sets_state) {
            // So that a row which somebody has repaired is found at once.
            self.state = None;
        }
        if let Some(receipt) = receipt
            && let Some(known) = self.receipts.get_mut(&receipt.id)
        {
            *known = Some(receipt.reply.clone());
        }
        if mail.as_ref().is_some_and(|mail| mail.erasure.is_some()) {
            self.receipts.clear();
        }
        if let Some(page) = &mut self.page {
            page.forget(alarm.is_some(), mail.as_deref());
        }
        let (sets_state, sets_alarm) = (state.is_some(), alarm.is_some());
        self.uncommitted.push_back(Uncommitted {
            sets_state,
            sets_alarm,
            receipt: receipt.clone(),
            mail: mail.clone(),
        });
        submission
    }

    /// The oldest submission is committed, or has failed.
    pub(super) fn end(&mut self) {
        self.uncommitted.pop_front();
    }

    /// The database has rejected a submitted turn, and will reject all that follow it. No further turn begins before a
    /// [restart](Self::restart). The queued calls stay, because nothing of them is built on that turn.
    pub(super) fn reject(&mut self) {
        self.is_rejected = true;
        // The rows of the page must not pass the rejected one. The search finds them again.
        if self.page.is_some() {
            self.page = Some(Page::empty());
        }
    }

    /// Forgets all but the queued calls, so that the next turn begins with what the database has.
    pub(super) fn restart(&mut self) {
        assert!(self.is_settled(), "a turn that has not ended would be forgotten");
        let calls = std::mem::take(&mut self.calls);
        *self = Self { calls, ..Self::new(self.name.clone(), self.keeps_history) };
    }

    /// What a handler begins with.
    pub(super) fn begin(&mut self) -> (Option<State>, Option<Value>) {
        (self.state.clone().flatten(), self.value.take())
    }

    /// The answer to a call that has had its turn before.
    pub(super) fn repetition(&self, call: &C) -> Option<Result<Bytes, Reason>> {
        let receipt = self.receipts.get(call.id().stored()).filter(|_| may_have_receipt(call))?.as_ref()?;
        Some(receipt::reply_for(receipt, call.id(), call.variant()))
    }

    /// A row has not got its turn, so no later one of its page may. They come again at once if it `lacks_room`, and otherwise when
    /// the search finds them.
    pub(super) fn skip(&mut self, row: &Message, lacks_room: bool) {
        match &mut self.page {
            Some(page) if lacks_room => page.put_off(row),
            page => *page = Some(Page::empty()),
        }
    }
}

/// The submission of a call, and the value of its new state.
fn of_call(
    key: &str,
    call: &impl Queued,
    ending: Ending,
    keep_receipts: Duration,
) -> (Submission, Option<Value>) {
    let Header { attempt, watch, .. } = call.header();
    let outcome = match ending {
        Ending::Done(outcome) if *watch && outcome.has_effect() => {
            return without_effect(
                Writes::default(),
                Err(turn_error("the request of a watch must have no effect")),
            );
        }
        Ending::Done(outcome) => outcome,
        Ending::Repeated(answer) => return without_effect(Writes::default(), answer),
        Ending::Failed { error, .. } | Ending::PutOff { error, .. } | Ending::SetAside(error) => {
            return without_effect(Writes::default(), Err(turn_error(error)));
        }
    };
    let is_kept =
        *attempt == Attempt::Once && outcome.mail.as_ref().is_none_or(|mail| mail.erasure.is_none());
    // A repetition leaves a receipt even without an effect, or an attempt that arrives later could still have one.
    let receipt = (outcome.has_effect() || may_have_receipt(call)).then(|| Receipt {
        id: call.id().stored().clone(),
        reply: receipt::encode(&outcome.reply, call.id(), call.variant()),
        keep: if is_kept { keep_receipts } else { KEEP_RECEIPT },
    });
    with_effects(key, outcome, receipt)
}

/// The same for a row, which goes with its turn.
fn of_row(key: &str, row: &Message, ending: Ending, settings: &Settings) -> (Submission, Option<Value>) {
    let writes = match ending {
        Ending::Done(mut outcome) => {
            if row.is_set_alarm() {
                outcome.alarm.get_or_insert(None);
            } else {
                let mail = outcome.mail.get_or_insert_default();
                mail.handled = Some(row.id);
                mail.hops = if row::continues_trace(row) { row.hops.saturating_add(1) } else { 1 };
            }
            return with_effects(key, outcome, None);
        }
        Ending::Failed { error, .. } => row::failure(key, row, &error, settings.max_failures),
        Ending::PutOff { error, pause } => row::put_off(key, row, &error, pause),
        Ending::SetAside(cause) => row::dead_letter(settings.kind, key, row, &cause),
        Ending::Repeated(_) => Writes::default(),
    };
    without_effect(writes, Ok(Bytes::new()))
}

fn with_effects(key: &str, outcome: Outcome, receipt: Option<Receipt>) -> (Submission, Option<Value>) {
    let Outcome { state, value, alarm, mail, events, entry, reply } = outcome;
    let alarm = alarm.map(|delay| delay.map(|delay| Alarm { slot: slot_of(key), delay, failures: 0 }));
    let held_bytes = reply.len() + events.iter().map(Bytes::len).sum::<usize>();
    let writes =
        Writes { state, alarm, receipt, mail: mail.map(Arc::from), entry: entry.map(Arc::from), held_bytes };
    (Submission { writes, events, answer: Ok(reply) }, value)
}

fn without_effect(writes: Writes, answer: Result<Bytes, Reason>) -> (Submission, Option<Value>) {
    let writes = Writes { held_bytes: answer.as_ref().map_or(0, Bytes::len), ..writes };
    (Submission { writes, events: Vec::new(), answer }, None)
}

fn may_have_receipt(call: &impl Queued) -> bool {
    call.header().attempt != Attempt::First
}

/// The order of the work.
impl<C: Queued> Key<C> {
    pub(super) fn new(name: Arc<str>, keeps_history: bool) -> Self {
        Self {
            name,
            state: None,
            value: None,
            keeps_history,
            head: None,
            state_allowance: FIRST_ALLOWANCE,
            receipts: HashMap::new(),
            large_receipt: 0,
            calls: VecDeque::new(),
            page: None,
            is_turn_of_page: false,
            uncommitted: VecDeque::new(),
            is_rejected: false,
        }
    }

    pub(super) fn queue(&mut self, call: C) {
        self.calls.push_back(call);
    }

    /// Takes back a call that was parked before its turn could begin.
    pub(super) fn put_back(&mut self, call: C) {
        self.calls.push_front(call);
    }

    /// Passes each queued call to `keep`, which returns it if it is to stay.
    pub(super) fn shed(&mut self, keep: impl FnMut(C) -> Option<C>) {
        self.calls = std::mem::take(&mut self.calls).into_iter().filter_map(keep).collect();
    }

    pub(super) fn has_ready_call(&self) -> bool {
        self.calls.iter().any(|call| !call.is_parked())
    }

    pub(super) fn is_settled(&self) -> bool {
        self.uncommitted.is_empty()
    }

    /// `has_ticket` says whether a page may be read.
    pub(super) fn next(&mut self, has_ticket: bool) -> Next<C> {
        // Large receipts have had room only for their own call.
        self.large_receipt = 0;
        self.receipts.retain(|_, receipt| receipt.as_ref().is_none_or(|text| text.len() <= SMALL_RECEIPT));
        if let Some(rest) = self.page.as_mut().and_then(Page::end) {
            self.page = None;
            return Next::ClosePage(rest);
        }
        let has_page = self.page.is_some() || has_ticket;
        if !has_page && self.calls.is_empty() {
            return Next::Stop;
        }
        if self.is_rejected {
            return if self.is_settled() { Next::Restart } else { Next::Settle };
        }
        // No later turn may find an erased reply or message, or have its own erased.
        if self
            .uncommitted
            .back()
            .and_then(|last| last.mail.as_ref())
            .is_some_and(|mail| mail.erasure.is_some())
        {
            return Next::Settle;
        }
        let ready = self
            .calls
            .iter()
            .position(|call| !call.is_parked())
            .filter(|_| !(has_page && self.is_turn_of_page));
        self.is_turn_of_page = ready.is_some();
        if let Some(call) = ready.and_then(|at| self.calls.remove(at)) {
            return Next::Turn(Work::Call(call));
        }
        match self.page.as_mut().and_then(Page::pop) {
            Some(row) => Next::Turn(Work::Row(Box::new(row))),
            None if has_ticket => Next::ReadPage,
            None => Next::Pause,
        }
    }
}

/// What is known of the database. No turn runs between a question and its answer.
impl<C: Queued> Key<C> {
    pub(super) const fn knows_state(&self) -> bool {
        self.state.is_some()
    }

    /// As far as it is known; otherwise what a read may bring.
    pub(super) fn state_bytes(&self) -> usize {
        self.state
            .as_ref()
            .map_or(self.state_allowance, |state| state.as_ref().map_or(0, |state| state.json.len()))
    }

    /// An earlier page has found the state to be so large.
    pub(super) fn expect_state(&mut self, bytes: usize) {
        self.state_allowance = self.state_allowance.max(bytes);
    }

    /// The room for all that it holds, and for what [`questions`](Self::questions) may bring.
    pub(super) fn room(&self) -> usize {
        weight(self.state_bytes()) + self.large_receipt + self.page.as_ref().map_or(0, |page| page.bytes)
    }

    /// Takes a committed state from the cache.
    pub(super) fn load(&mut self, Idle { state, head }: Idle, value: Option<Value>) {
        (self.state, self.value, self.head) = (Some(Some(state)), value, head);
    }

    /// Forgets the state and the page, so that they need no room. The key must be settled. Returns the state if the database has it.
    pub(super) fn unload(&mut self) -> (Option<Idle>, Option<Value>) {
        self.expect_state(self.state_bytes());
        self.page.iter_mut().for_each(Page::leave_for_next);
        let head = self.head.take();
        let state = self.state.take().flatten();
        let value = self.value.take();
        if self.is_rejected {
            return (None, None);
        }
        (state.map(|state| Idle { state, head }), value)
    }

    /// What has to be read before a turn, each with its allowance.
    pub(super) fn questions(&mut self, call: Option<&C>) -> Vec<(Table, usize)> {
        let mut questions = call.map(|call| self.questions_for_receipts(call)).unwrap_or_default();
        if self.state.is_none() {
            questions.push((Table::State, self.state_allowance));
        }
        if self.keeps_history && self.head.is_none() {
            questions.push((Table::History, 0));
        }
        questions
    }

    /// If the receipt of `call` has to be read, those of all queued calls are read with it.
    fn questions_for_receipts(&mut self, call: &C) -> Vec<(Table, usize)> {
        let own = call.id().stored();
        if !may_have_receipt(call) || self.receipts.contains_key(own) {
            return Vec::new();
        }
        let queued = self.calls.iter().filter(|call| may_have_receipt(*call)).chain([call]);
        let mut unknown: HashMap<_, _> = queued.map(|call| (call.id().stored(), call.id())).collect();
        self.receipts.retain(|id, _| unknown.remove(id).is_some());
        for receipt in self.uncommitted.iter().filter_map(|turn| turn.receipt.as_ref()) {
            if unknown.remove(&receipt.id).is_some() {
                self.receipts.insert(receipt.id.clone(), Some(receipt.reply.clone()));
            }
        }
        if self.receipts.contains_key(own) {
            return Vec::new();
        }
        // Any other receipt is in the table by now, or does not exist.
        let mut questions = Vec::new();
        for (stored, id) in unknown {
            let allowance = if stored == own { self.large_receipt.max(SMALL_RECEIPT) } else { SMALL_RECEIPT };
            questions.push((Table::Receipt(stored.clone()), allowance));
            // This one comes second, so that its answer can correct the first.
            if let Some(marked) = id.marked() {
                questions.push((Table::MarkedReceipt(marked), allowance));
            }
        }
        questions
    }

    pub(super) fn learn(&mut self, call: Option<&C>, answers: impl Iterator<Item = (Table, Option<Record>)>) {
        for answer in answers {
            match answer {
                (Table::State, Some(Record::TooLarge(bytes))) => self.expect_state(bytes),
                (Table::State, Some(Record::State(state))) => {
                    (self.state, self.value) = (Some(Some(state)), None);
                }
                (Table::State, _) => self.state = Some(None),
                (Table::History, Some(Record::Head(head))) => self.head = Some(head.into()),
                (Table::History, _) => self.head = Some(Box::default()),
                (Table::Receipt(id), Some(Record::TooLarge(bytes))) => self.expect_receipt(call, &id, bytes),
                (Table::Receipt(id), Some(Record::Reply(text))) => drop(self.receipts.insert(id, Some(text))),
                (Table::Receipt(id), _) => drop(self.receipts.insert(id, None)),
                (Table::MarkedReceipt(id), Some(Record::TooLarge(bytes))) => {
                    self.expect_receipt(call, without_mark(&id), bytes);
                }
                (Table::MarkedReceipt(id), Some(Record::Reply(text))) if receipt::is_of_user(&text) => {
                    self.receipts.insert(without_mark(&id).into(), Some(text));
                }
                _ => {}
            }
        }
    }

    /// A receipt was beyond its allowance. It is read again when its call has its turn, and has room for it.
    fn expect_receipt(&mut self, call: Option<&C>, id: &str, bytes: usize) {
        self.receipts.remove(id);
        if call.is_some_and(|call| &**call.id().stored() == id) {
            self.large_receipt = self.large_receipt.max(bytes);
        }
    }

    /// To be taken before a page is read, whose snapshot may be older than the commits of these turns.
    pub(super) fn uncommitted(&self) -> Vec<Uncommitted> {
        self.uncommitted.iter().cloned().collect()
    }

    /// Takes a page, without what the turns `before` its read have removed. Returns its tasks.
    pub(super) fn open(
        &mut self,
        rows: Rows,
        alarm: Option<Message>,
        before: &[Uncommitted],
    ) -> Vec<Message> {
        let (mut page, mut tasks) = Page::new(rows, alarm);
        for turn in before {
            page.forget(turn.sets_alarm, turn.mail.as_deref());
            tasks.retain(|task| turn.mail.as_ref().is_none_or(|mail| !is_cancelled(task, mail)));
        }
        self.page = Some(page);
        tasks
    }
}
