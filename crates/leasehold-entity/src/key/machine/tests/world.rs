//! A machine, and a model of its driver and of the batcher. A test moves each of them, one step at a time.

use super::tables::{Tables, item_of_row, items_of};
use crate::{
    commit::{Rejection, Writes},
    database::{
        FaultKind, Record, State, Table,
        history::{Head, NewEntry},
        messages::{Erasure, Mail, Message},
    },
    key::{
        CallId,
        handler::{AlarmChange, Outcome, StateChange, Unreadable, Value},
        machine::{CommitResult, Ending, FollowUp, IdleKey, Key, Next, QueuedCall, Work},
        receipt::KEEP_RECEIPT,
        repetitions::Repetitions,
        row::{Precaution, Verdict},
    },
    shard::{CrashCounts, Settings},
};
use bytes::Bytes;
use leasehold_core::AttemptId;
use leasehold_service::{
    Reason,
    extension::{Attempt, Header},
};
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

pub(super) const SETTINGS: Settings = Settings {
    kind: "kind",
    max_cached: 0,
    max_cached_bytes: 0,
    passivate_after: Duration::ZERO,
    turn_timeout: Duration::ZERO,
    keep_receipts: Duration::from_hours(24),
    keep_history: Some(KEEP_RECEIPT),
    max_failures: 3,
    max_running_tasks: 0,
    task_types: 0,
    replacing: Vec::new(),
    has_keys_in_spans: false,
};

pub(super) struct Call {
    pub(super) header: Header,
    id: CallId,
}

impl Call {
    pub(super) fn new(id: &str, attempt: Attempt) -> Self {
        let header = Header { key: "key".into(), id: id.into(), attempt, watch: false };
        Self { id: CallId::of_header(&header), header }
    }
}

impl QueuedCall for Call {
    fn header(&self) -> &Header {
        &self.header
    }

    fn header_mut(&mut self) -> &mut Header {
        &mut self.header
    }

    fn id(&self) -> &CallId {
        &self.id
    }

    fn variant(&self) -> Option<&'static str> {
        Some("Add")
    }
}

/// What a handler does. Unless it reads or fails, it also adds its item to the state. It replies with the
/// number of items.
#[derive(Clone)]
pub(super) enum Act {
    Add,
    Read,
    Fail,
    CannotReadState,
    PutOff,
    SetAlarm,
    Cancel(Arc<str>),
    Erase,
}

/// A turn that is chosen, and not yet submitted.
pub(super) struct Turn {
    pub(super) work: Work<Call>,
    step: Step,
}

/// What a turn does next. The real driver can wait before each of these, and be dropped meanwhile.
enum Step {
    Ask,
    Learn(Vec<(Table, Option<Record>)>),
    Judge,
    SubmitPrecaution(Precaution),
    AwaitPrecaution,
    Handle,
    Submit(Ending),
}

/// A submission that has not ended.
pub(super) struct Change {
    item: String,
    pub(super) writes: Writes,
    sender: Sender,
}

enum Sender {
    Call { attempt: Attempt, answer: Result<Bytes, Reason> },
    Row { row: Box<Message>, is_set_aside: bool },
    Precaution,
}

enum Recovery {
    Due(Box<Message>),
    Submitted(String, Option<Writes>),
}

pub(super) struct World {
    pub(super) key: Key<Call>,
    pub(super) tables: Tables,
    /// The marks of screening, by item.
    pub(super) marks: HashMap<String, CrashCounts>,
    /// The ids of the calls whose callers do not read their replies.
    pub(super) parked: Vec<Arc<str>>,
    pub(super) submitted: VecDeque<Change>,
    pub(super) cache: Option<(IdleKey, Option<Value>)>,
    /// What the callers have been told.
    pub(super) answers: Vec<Result<Bytes, Reason>>,
    /// The time that each handler takes.
    pub(super) turn_time: Duration,
    /// Whether the last page has asked for another at once.
    pub(super) has_more_rows: bool,
    /// The tasks of all pages.
    pub(super) started_tasks: Vec<i64>,
    /// The reply that all attempts of a call must get, by item.
    promised: HashMap<String, Bytes>,
    repetitions: Repetitions,
    now: Instant,
    rejection: Option<Rejection>,
    has_found_cause: bool,
    recovery: Option<Recovery>,
    has_page: bool,
    last_id: u128,
}

fn item_of(work: &Work<Call>) -> String {
    match work {
        Work::Call(call) => format!("call {}", call.id.stored()),
        Work::Row(row) => item_of_row(row),
    }
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            key: Key::new("key".into(), true),
            tables: Tables::default(),
            marks: HashMap::new(),
            parked: Vec::new(),
            submitted: VecDeque::new(),
            cache: None,
            answers: Vec::new(),
            turn_time: Duration::ZERO,
            has_more_rows: false,
            started_tasks: Vec::new(),
            promised: HashMap::new(),
            repetitions: Repetitions::default(),
            now: Instant::now(),
            rejection: None,
            has_found_cause: false,
            recovery: None,
            has_page: false,
            last_id: 0,
        }
    }

    pub(super) fn call(&mut self, call: Call) {
        self.repetitions.on_arrival(&call.header, self.now);
        self.key.queue(call);
    }

    pub(super) fn mark(&mut self, id: i64, crashes: i64, interruptions: i64) {
        if let Some(item) = self.tables.item_of(id) {
            self.marks.insert(item, CrashCounts { crashes, interruptions });
        }
    }

    /// Simulates a crash. Only the tables and the marks outlast the process.
    pub(super) fn crash(&mut self) {
        let Self { tables, marks, promised, last_id, .. } = std::mem::replace(self, Self::new());
        *self = Self { tables, marks, promised, last_id, ..Self::new() };
    }

    fn new_id(&mut self) -> impl FnOnce() -> AttemptId + use<> {
        self.last_id += 1;
        let id = AttemptId::from_bytes(self.last_id.to_be_bytes());
        move || id
    }
}

/// The driver.
impl World {
    /// Does what the machine decides, up to the choice of a turn.
    pub(super) fn next(&mut self) -> Option<Turn> {
        let mut may_read = self.is_ticket_free();
        loop {
            self.note_rejection();
            let (rows, alarm) = self.tables.page();
            let has_ticket = may_read && !self.has_page && (!rows.rows.is_empty() || alarm.is_some());
            match self.key.next(has_ticket, &self.repetitions, |call| self.parked.contains(&call.header.id)) {
                Next::Turn(work) => {
                    assert!(self.rejection.is_none(), "a turn is chosen before the restart");
                    return Some(Turn { work, step: Step::Ask });
                }
                Next::ReadPage => {
                    let tasks = self.key.open(rows, alarm, &self.key.uncommitted());
                    self.started_tasks.extend(tasks.iter().map(|task| task.id));
                    self.has_page = true;
                    may_read = false;
                }
                Next::ClosePage(leftover) => {
                    self.has_page = false;
                    self.has_more_rows = leftover.has_rows || leftover.has_alarm;
                }
                Next::Restart => {
                    assert!(self.submitted.is_empty() && self.recovery.is_none(), "the restart is early");
                    self.key.restart();
                    self.forget_rejection();
                }
                Next::Stop => {
                    self.passivate();
                    return None;
                }
                Next::Settle | Next::AwaitRecovery | Next::Pause => return None,
            }
        }
    }

    /// Whether a new page may be read. The turns of a page keep its ticket until they have ended.
    fn is_ticket_free(&self) -> bool {
        !self.submitted.iter().any(|change| matches!(change.sender, Sender::Row { .. }))
    }

    fn note_rejection(&mut self) {
        if self.rejection.is_some() {
            self.key.reject();
        }
    }

    fn forget_rejection(&mut self) {
        self.rejection = None;
        self.has_found_cause = false;
    }

    fn passivate(&mut self) {
        if self.key.is_at_rest() {
            assert!(self.submitted.is_empty() && self.recovery.is_none(), "a key that writes is forgotten");
            self.unload();
            self.key = Key::new("key".into(), true);
            self.forget_rejection();
        }
    }

    /// Moves the state to the cache, as when the key gives way.
    pub(super) fn unload(&mut self) {
        if self.key.is_settled() {
            self.note_rejection();
            if let Some(committed) = self.key.unload() {
                self.cache = Some(committed);
            }
        }
    }

    /// Takes the next step of a turn. Returns the turn unless it is submitted.
    pub(super) fn step(&mut self, turn: Turn, act: &Act) -> Option<Turn> {
        let Turn { work, step } = turn;
        let step = match (step, &work) {
            (Step::Ask, _) => self.ask(&work),
            (Step::Learn(answers), _) => {
                self.key.learn(work.call(), answers.into_iter());
                Step::Ask
            }
            (Step::Judge, _) => match self.key.judge(self.marks[&item_of(&work)]) {
                Verdict::Run => Step::Handle,
                Verdict::RunAfter(precaution) => Step::SubmitPrecaution(precaution),
                Verdict::SetAside(cause) => Step::Submit(Ending::SetAside(cause)),
            },
            (Step::SubmitPrecaution(precaution), Work::Row(row)) => {
                let new_id = self.new_id();
                let writes = self.key.submit_precaution(row, &precaution, new_id);
                self.submitted.push_back(Change { item: item_of(&work), writes, sender: Sender::Precaution });
                Step::AwaitPrecaution
            }
            (Step::SubmitPrecaution(_), Work::Call(_)) => panic!("a call is no suspect"),
            (Step::AwaitPrecaution, _) if self.rejection.is_some() => {
                self.key.skip_page();
                return None;
            }
            (Step::AwaitPrecaution, _) if self.submitted.is_empty() => Step::Handle,
            (Step::AwaitPrecaution, _) => Step::AwaitPrecaution,
            (Step::Handle, _) => Step::Submit(self.handle(&work, act)),
            (Step::Submit(ending), _) => {
                self.submit(work, ending);
                return None;
            }
        };
        Some(Turn { work, step })
    }

    fn ask(&mut self, work: &Work<Call>) -> Step {
        if !self.key.knows_state()
            && let Some((idle, value)) = self.cache.take()
        {
            self.key.load(idle, value);
        }
        let mut answers = Vec::new();
        for (table, allowance) in self.key.needed_reads(work.call()) {
            let record = self.tables.read(&table, allowance);
            answers.push((table, record));
        }
        if !answers.is_empty() {
            Step::Learn(answers)
        } else if let Some(answer) = work.call().and_then(|call| self.key.repetition(call)) {
            Step::Submit(Ending::Repeated(answer))
        } else if self.marks.contains_key(&item_of(work)) {
            Step::Judge
        } else {
            Step::Handle
        }
    }

    fn handle(&mut self, work: &Work<Call>, act: &Act) -> Ending {
        let (state, value) = self.key.begin();
        let mut items = items_of(state.as_ref());
        if let Some(value) = value {
            assert_eq!(value.downcast_ref(), Some(&items), "I16: the value is that of another state");
        }
        let error = "no".to_owned();
        let mut outcome = Outcome::default();
        match act {
            Act::Read => return Ending::Done(Outcome { reply: items.len().to_string().into(), ..outcome }),
            Act::Fail => return Ending::Failed { error, unreadable: None },
            Act::CannotReadState => return Ending::Failed { error, unreadable: Some(Unreadable::State) },
            Act::PutOff => return Ending::Postponed { error, pause: Duration::from_secs(1) },
            Act::Add => {}
            Act::SetAlarm => outcome.alarm = AlarmChange::Set(Duration::ZERO),
            Act::Cancel(name) => {
                outcome.mail = Some(Box::new(Mail { cancelled: vec![name.clone()], ..Mail::default() }));
            }
            Act::Erase => {
                let erasure = Some(Erasure { slot: 0, call_id: None, keep: KEEP_RECEIPT });
                outcome.mail = Some(Box::new(Mail { erasure, cancels_all: true, ..Mail::default() }));
            }
        }
        items.push(item_of(work));
        outcome.state =
            StateChange::Set(State { version: 1, json: serde_json::to_vec(&items).unwrap().into() });
        outcome.reply = items.len().to_string().into();
        outcome.value = Some(Box::new(items));
        outcome.entry = Some(Box::new(NewEntry {
            head: Head::default(),
            trigger: "",
            variant: None,
            sender: None,
            trace_id: None,
            recorded: None,
            keep: KEEP_RECEIPT,
        }));
        Ending::Done(outcome)
    }

    fn submit(&mut self, work: Work<Call>, ending: Ending) {
        let item = item_of(&work);
        let is_set_aside = matches!(ending, Ending::SetAside(_));
        let new_id = self.new_id();
        let submission = self.key.submit(&work, ending, self.turn_time, &SETTINGS, new_id);
        assert_eq!(
            submission.keeps_mark, is_set_aside,
            "I27: a verdict must outlast a crash, and no other mark"
        );
        if !submission.keeps_mark {
            self.marks.remove(&item);
        }
        let sender = match work {
            Work::Call(call) => Sender::Call { attempt: call.header.attempt, answer: submission.answer },
            Work::Row(row) => Sender::Row { row, is_set_aside },
        };
        self.submitted.push_back(Change { item, writes: submission.writes, sender });
    }

    /// Drops a turn. With `comes_back`, its call waits again, or its row comes in the next page.
    pub(super) fn drop_turn(&mut self, turn: Turn, comes_back: bool) {
        match turn.work {
            Work::Call(call) if comes_back => self.key.put_back(call),
            Work::Call(_) => {}
            Work::Row(row) if comes_back => self.key.put_back_row(&row),
            Work::Row(_) => self.key.skip_page(),
        }
    }

    /// Lets the key give way during a turn, if the real driver can do that now.
    pub(super) fn unload_within(&mut self, turn: &Turn) {
        if matches!(turn.step, Step::Ask) {
            self.unload();
        }
    }

    /// Takes a turn as far as it can go without a commit. Returns it if it waits for its precaution.
    pub(super) fn advance(&mut self, mut turn: Turn, act: &Act) -> Option<Turn> {
        // A turn has fewer steps, even if it reads twice.
        for _ in 0..20 {
            turn = self.step(turn, act)?;
            if matches!(turn.step, Step::AwaitPrecaution) {
                return Some(turn);
            }
        }
        panic!("the turn does not end");
    }

    /// Runs the next turn up to its submission.
    pub(super) fn run(&mut self, act: &Act) {
        let turn = self.next().expect("a turn is due");
        assert!(self.advance(turn, act).is_none());
    }

    /// Runs and commits all work that is due.
    pub(super) fn finish(&mut self) {
        // No test has so much work.
        for _ in 0..10_000 {
            if let Some(turn) = self.next() {
                self.complete(turn);
            } else if !self.submitted.is_empty() {
                self.commit();
            } else if self.recovery.is_some() {
                self.step_recovery(CommitResult::Committed);
            } else if let Some(turn) = self.next() {
                // The search has found what a closed page had left.
                self.complete(turn);
            } else {
                return;
            }
        }
        panic!("I20: the work does not end");
    }

    fn complete(&mut self, mut turn: Turn) {
        while let Some(waiting) = self.advance(turn, &Act::Add) {
            turn = waiting;
            self.commit();
        }
    }
}

/// The batcher.
impl World {
    /// Lets the lineage be rejected. The driver can notice that before a submission ends.
    pub(super) fn reject(&mut self, fault: FaultKind) {
        self.rejection.get_or_insert_with(|| Rejection { why: "refused".into(), fault, spares_calls: false });
    }

    /// Ends the oldest submission. It is committed unless the lineage is rejected.
    pub(super) fn commit(&mut self) {
        let Some(Change { item, writes, sender }) = self.submitted.pop_front() else { return };
        if self.rejection.is_some() {
            return self.end_rejected(sender);
        }
        let follow_up = self.key.end(CommitResult::Committed);
        let has_effect = writes.state.is_write();
        assert!(
            !has_effect || !self.promised.contains_key(&item),
            "I15: {item} takes effect after its answer"
        );
        self.tables.commit(&item, writes);
        let is_set_aside = matches!(sender, Sender::Row { is_set_aside: true, .. });
        assert_eq!(follow_up, if is_set_aside { FollowUp::ClearMark } else { FollowUp::Nothing });
        if is_set_aside {
            assert!(self.tables.dead.contains(&item), "I27");
            self.marks.remove(&item);
        }
        if let Sender::Call { attempt, answer } = sender {
            // A first attempt that has only read promises nothing: it has no later attempt if its reply
            // arrives.
            if let Ok(reply) = &answer
                && (has_effect || attempt != Attempt::First)
            {
                assert_eq!(self.promised.entry(item).or_insert_with(|| reply.clone()), reply, "I15");
            }
            self.answers.push(answer);
        }
    }

    fn end_rejected(&mut self, sender: Sender) {
        let follow_up = self.key.end(CommitResult::Rejected);
        let is_cause = !self.has_found_cause;
        self.has_found_cause = true;
        match sender {
            Sender::Row { row, .. } if is_cause => {
                assert_eq!(follow_up, FollowUp::Recover);
                self.recovery = Some(Recovery::Due(row));
            }
            _ => assert_eq!(follow_up, FollowUp::Nothing, "only the row that is the cause is recovered"),
        }
    }

    /// Submits the recovery, or ends it with `commit_result`.
    pub(super) fn step_recovery(&mut self, commit_result: CommitResult) {
        match self.recovery.take() {
            Some(Recovery::Due(row)) => {
                let new_id = self.new_id();
                let writes =
                    self.key.submit_recovery(&row, self.rejection.as_ref().unwrap(), &SETTINGS, new_id);
                self.recovery = Some(Recovery::Submitted(item_of_row(&row), writes));
            }
            Some(Recovery::Submitted(item, writes)) => {
                if commit_result == CommitResult::Committed
                    && let Some(writes) = writes
                {
                    self.tables.commit(&item, writes);
                }
                self.key.end_recovery();
            }
            None => {}
        }
    }
}
