//! Drives the machine against a model of the database. Its turns are dropped and rejected at every point.
//!
//! The state is the list of the items whose turns have taken effect, and a reply is the length of that list.

use super::*;
use crate::database::history::NewEntry;
use rand::{RngExt, SeedableRng, rngs::StdRng};

const SEEDS: u64 = 200;
const STEPS: usize = 300;

struct Call {
    header: Header,
    id: CallId,
}

impl Call {
    fn new(id: CallId) -> Self {
        Self { header: id.clone().into_header("key".into(), false), id }
    }

    fn once(id: &str) -> Self {
        Self::new(CallId::of_user(id))
    }
}

impl Queued for Call {
    fn header(&self) -> &Header {
        &self.header
    }

    fn id(&self) -> &CallId {
        &self.id
    }

    fn variant(&self) -> Option<&'static str> {
        Some("Add")
    }

    fn is_parked(&self) -> bool {
        false
    }
}

fn settings() -> Settings {
    Settings {
        kind: "kind",
        max_cached: 0,
        max_cached_bytes: 0,
        passivate_after: Duration::ZERO,
        turn_timeout: Duration::ZERO,
        keep_receipts: KEEP_RECEIPT,
        keep_history: Some(KEEP_RECEIPT),
        max_failures: 10,
        max_running_tasks: 0,
        task_types: 0,
        replacing: None,
        has_keys_in_spans: false,
    }
}

fn items_of(state: Option<&State>) -> Vec<String> {
    state.map(|state| serde_json::from_slice(&state.json).unwrap()).unwrap_or_default()
}

fn item_of(work: &Work<Call>) -> String {
    match work {
        Work::Call(call) => format!("call {}", call.id.shown()),
        Work::Row(row) => format!("message {}", row.id),
    }
}

#[derive(Default)]
struct Tables {
    state: Option<State>,
    receipts: HashMap<Arc<str>, Bytes>,
    mailbox: VecDeque<i64>,
    entries: i64,
}

/// A machine, and what its driver and the committer would keep.
struct World {
    key: Key<Call>,
    tables: Tables,
    /// The item of each submitted turn that has not ended.
    submitted: VecDeque<(String, Submission)>,
    is_lineage_rejected: bool,
    has_page: bool,
    cache: Option<Idle>,
}

impl World {
    fn new() -> Self {
        Self {
            key: Key::new("key".into(), true),
            tables: Tables::default(),
            submitted: VecDeque::new(),
            is_lineage_rejected: false,
            has_page: false,
            cache: None,
        }
    }

    fn items(&self) -> Vec<String> {
        items_of(self.tables.state.as_ref())
    }

    /// Does what the machine decides, up to the choice of a turn.
    fn next(&mut self) -> Option<Work<Call>> {
        loop {
            if self.is_lineage_rejected {
                self.key.reject();
            }
            // The turns of a page keep its ticket until they have ended.
            let has_open_row = self.submitted.iter().any(|(item, _)| item.starts_with("message"));
            let has_ticket = !self.has_page && !has_open_row && !self.tables.mailbox.is_empty();
            match self.key.next(has_ticket) {
                Next::Turn(work) => return Some(work),
                Next::ReadPage => self.read_page(),
                Next::ClosePage(_) => self.has_page = false,
                Next::Restart => {
                    self.key.restart();
                    self.is_lineage_rejected = false;
                }
                Next::Settle | Next::Pause | Next::Stop => return None,
            }
        }
    }

    fn read_page(&mut self) {
        let rows = self.tables.mailbox.iter().map(|id| Message { id: *id, ..Message::default() }).collect();
        self.key.open(Rows { rows, ..Rows::default() }, None, &self.key.uncommitted());
        self.has_page = true;
    }

    fn read(&mut self, work: &Work<Call>) {
        if let Some(idle) = self.cache.take() {
            self.key.load(idle, None);
        }
        let answers = self.key.questions(work.call()).into_iter().map(|(table, _)| {
            let record = match &table {
                Table::State => self.tables.state.clone().map(Record::State),
                Table::History => {
                    Some(Record::Head(Head { sequence: self.tables.entries, expires_at_ms: 0 }))
                }
                Table::Receipt(id) => self.tables.receipts.get(id).cloned().map(Record::Reply),
                _ => None,
            };
            (table, record)
        });
        self.key.learn(work.call(), answers);
    }

    fn handle(&mut self, work: &Work<Call>) -> Ending {
        if let Some(answer) = work.call().and_then(|call| self.key.repetition(call)) {
            return Ending::Repeated(answer);
        }
        let mut items = items_of(self.key.begin().0.as_ref());
        items.push(item_of(work));
        let entry = NewEntry {
            head: Head::default(),
            trigger: "",
            variant: None,
            sender: None,
            trace_id: None,
            recorded: None,
            keep: KEEP_RECEIPT,
        };
        Ending::Done(Outcome {
            state: Some(Some(State { version: 1, json: serde_json::to_vec(&items).unwrap().into() })),
            entry: Some(Box::new(entry)),
            reply: items.len().to_string().into(),
            ..Outcome::default()
        })
    }

    /// Takes a turn through so many of its three steps: the read, the handler and the submission.
    fn turn(&mut self, work: Work<Call>, steps: u32) {
        if steps >= 1 {
            self.read(&work);
        }
        let ending = (steps >= 2).then(|| self.handle(&work));
        match (ending, work) {
            (Some(ending), work) if steps >= 3 => {
                let submission = self.key.submit(&work, ending, Duration::ZERO, &settings());
                self.submitted.push_back((item_of(&work), submission));
            }
            (_, Work::Call(call)) => self.key.put_back(call),
            (_, Work::Row(row)) => self.key.skip(&row, false),
        }
    }

    fn run_all(&mut self) {
        while let Some(work) = self.next() {
            self.turn(work, 3);
        }
    }

    /// Ends the oldest submission, and checks it against the tables if it is committed.
    fn end(&mut self, rejects: bool) {
        let Some((item, Submission { writes, answer, .. })) = self.submitted.pop_front() else { return };
        self.key.end();
        self.is_lineage_rejected |= rejects;
        if self.is_lineage_rejected {
            return;
        }
        if let Some(state) = writes.state {
            let mut items = self.items();
            assert!(!items.contains(&item), "I15, I22: {item} takes effect twice");
            items.push(item.clone());
            assert_eq!(items_of(state.as_ref()), items, "I16");
            self.tables.state = state;
            self.tables.entries += 1;
            assert_eq!(writes.entry.unwrap().head.sequence, self.tables.entries, "I28");
        }
        if let Some(receipt) = writes.receipt {
            assert!(self.tables.receipts.insert(receipt.id, receipt.reply).is_none(), "I15");
        }
        if let Some(mail) = writes.mail {
            assert_eq!(mail.handled, self.tables.mailbox.pop_front(), "I23");
        }
        let place = self.items().iter().position(|known| *known == item).expect("I14: it has had its effect");
        assert_eq!(answer.unwrap(), (place + 1).to_string(), "I15");
    }

    fn unload(&mut self) {
        if self.key.is_settled() && self.cache.is_none() {
            if self.is_lineage_rejected {
                self.key.reject();
            }
            self.cache = self.key.unload().0;
        }
    }

    /// Commits all work that is left.
    fn finish(&mut self) {
        self.run_all();
        while !self.submitted.is_empty() {
            self.end(false);
            self.run_all();
        }
    }
}

#[test]
fn turns_build_on_each_other_before_their_commits_and_a_repetition_gets_the_first_reply() {
    let mut world = World::new();
    for id in ["a", "b", "a"] {
        world.key.queue(Call::once(id));
    }
    world.run_all();
    let replies: Vec<_> = world.submitted.iter().map(|(_, turn)| turn.answer.clone().unwrap()).collect();
    assert_eq!(replies, ["1", "2", "1"]);
    world.finish();
    assert_eq!(world.items(), ["call a", "call b"]);
}

#[test]
fn calls_and_messages_take_turns() {
    let mut world = World::new();
    world.tables.mailbox.extend([1, 2]);
    for id in ["a", "b", "c"] {
        world.key.queue(Call::once(id));
    }
    world.finish();
    assert_eq!(world.items(), ["call a", "call b", "message 1", "call c", "message 2"], "I21");
}

#[test]
fn after_a_rejection_the_queued_calls_wait_for_all_submitted_turns_and_begin_anew() {
    let mut world = World::new();
    world.key.queue(Call::once("a"));
    world.key.queue(Call::once("b"));
    world.run_all();
    world.end(true);
    world.key.queue(Call::once("b"));
    assert!(world.next().is_none());
    world.finish();
    assert_eq!(world.items(), ["call b"]);
}

#[test]
fn no_message_passes_one_that_was_rejected() {
    let mut world = World::new();
    world.tables.mailbox.extend([1, 2]);
    let first = world.next().unwrap();
    world.turn(first, 3);
    world.end(true);
    world.finish();
    assert_eq!(world.items(), ["message 1", "message 2"], "I23");
}

#[test]
fn a_rejected_state_is_not_cached() {
    let mut world = World::new();
    world.key.queue(Call::once("a"));
    world.run_all();
    world.end(true);
    world.unload();
    assert!(world.cache.is_none());
}

#[test]
fn a_turn_can_be_dropped_or_rejected_at_every_point() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::new();
        let mut messages = 1..;
        // The committer goes on while a turn is chosen and not yet submitted.
        let mut chosen = None;
        for _ in 0..STEPS {
            match rng.random_range(0..20) {
                0 => world.key.queue(Call::new(CallId::generate())),
                1 | 2 => world.key.queue(Call::once(&rng.random_range(0..12).to_string())),
                3 => world.tables.mailbox.extend(messages.next()),
                4 => world.unload(),
                5..9 => world.end(rng.random_bool(0.15)),
                _ => match chosen.take() {
                    Some(work) => world.turn(work, rng.random_range(0..10)),
                    None => chosen = world.next(),
                },
            }
        }
        if let Some(work) = chosen {
            world.turn(work, 3);
        }
        world.finish();
        assert!(world.tables.mailbox.is_empty() && !world.key.has_ready_call(), "I20");
    }
}
