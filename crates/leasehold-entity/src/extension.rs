//! Internal API for `leasehold-test-cluster`, which injects faults into database requests, and for the
//! `leasehold` program. It is only for this workspace's crates, and may change in any release.
//!
//! Fault injection starts at [`intercept`], and the program's commands at [`admin::Admin`].

pub mod admin;
#[cfg(feature = "postgres")]
pub mod relay;

use crate::{
    Storage,
    database::{
        AlarmSearch, Answer, CHECKPOINT, Database, Fault, FaultKind, Mark, Part, Read, Record, Revision,
        Swept, Table, UnwrittenPart,
        messages::{Backlog, Found, MessageSearch, TaskSearch, Update},
        retention::{Corrected, ExpiryStep},
    },
};
use leasehold_core::WallClock;
use leasehold_runtime::shards::Layout;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// The type of a database request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// A commit of entities or checkpoints.
    Commit,
    /// A batch of reads by key.
    Read,
    /// A search for any due work: not only alarms, but also messages, timers and tasks.
    SearchAlarms,
    /// Any other request, such as a sweep or an operator's query.
    Other,
}

/// A request on its way to the database.
#[derive(Debug)]
pub struct Request {
    /// The type of the request.
    pub verb: Verb,
    /// The entities whose states the request writes or reads.
    pub keys: Vec<Arc<str>>,
    /// The size of the states that it writes.
    pub bytes: usize,
    /// What the request contains, if it is a commit.
    pub carries: Carries,
}

/// A summary of a commit's contents, by which a test picks the commit to disturb. Empty for other requests.
#[derive(Debug, Default)]
pub struct Carries {
    /// Whether the commit has the receipt of a call.
    pub receipt: bool,
    /// Whether the commit has the result of a task.
    pub result: bool,
    /// Whether the commit writes a checkpoint.
    pub checkpoint: bool,
    /// The key to which the commit's first message is addressed, if it sends any.
    pub receiver: Option<Arc<str>>,
}

/// How a request fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// The database cannot be reached.
    Unavailable,
    /// The database's statement timeout cancelled the request.
    Cancelled,
    /// The database refuses a row.
    Rejected,
    /// The disk is full.
    Full,
    /// No answer arrives, so the sender does not know the outcome.
    Unknown,
}

/// The delays and the failure to inject into a request.
#[derive(Debug)]
pub struct Fate {
    /// The delay until the database executes the request, or `None` if it never does.
    ///
    /// If this exceeds `answers_after`, the sender gets an error. A commit is then still executed, late. Any
    /// other request is dropped.
    pub runs_after: Option<Duration>,
    /// The delay until the sender gets its answer or error.
    pub answers_after: Duration,
    /// The error that replaces the answer, even if the request was carried out.
    pub failure: Option<Failure>,
}

/// Runs SQL statements synchronously, with no other request in between. `@` expands to the table name prefix.
/// Returns the number that the last one selects.
pub type Sql = Box<dyn Fn(&[&str]) -> Result<Option<i64>, crate::StorageError>>;

/// Opens a database like `memory:` whose time begins at `start`. Also returns its clock, and a function that
/// runs SQL on it.
#[cfg(feature = "sqlite")]
pub async fn in_memory(
    start: std::time::SystemTime,
) -> Result<(Storage, Arc<dyn WallClock>, Sql), crate::StorageError> {
    let database = Arc::new(crate::database::sqlite::Sqlite::in_memory(start).await?);
    Ok((Storage::new(database.clone()), database.clock(), Box::new(move |sql| database.execute(sql))))
}

/// Creates a second storage on the same database, as another process would have. `decide` can delay or fail
/// each of its requests.
pub fn intercept(storage: &Storage, decide: impl Fn(&Request) -> Fate + Send + Sync + 'static) -> Storage {
    Storage::new(Arc::new(InterceptedDatabase { storage: storage.clone(), decide: Box::new(decide) }))
}

/// Exhausts the memory budget for uncommitted changes until the returned guard is dropped, as many busy
/// shards would.
#[must_use]
pub fn fill_room(storage: &Storage) -> Box<dyn Send> {
    Box::new(storage.backend.exhaust_budget())
}

/// Forwards requests to the database of `storage`, subject to the [`Fate`] that `decide` gives each.
struct InterceptedDatabase {
    storage: Storage,
    decide: Box<dyn Fn(&Request) -> Fate + Send + Sync>,
}

impl InterceptedDatabase {
    fn inner(&self) -> &Arc<dyn Database> {
        self.storage.database()
    }

    /// Decides and applies the fate of a request that concerns no particular entity.
    fn intercept_keyless<'a, T: Send + 'a>(&self, verb: Verb, request: Answer<'a, T>) -> Answer<'a, T> {
        let fate = (self.decide)(&Request { verb, keys: Vec::new(), bytes: 0, carries: Carries::default() });
        apply_fate(fate, request)
    }
}

/// Summarizes a commit for the function that decides its fate.
fn describe_commit(parts: &[Part]) -> Request {
    let states = || parts.iter().filter(|part| &*part.kind != CHECKPOINT).flat_map(|part| &part.states);
    let all_mail = || parts.iter().flat_map(|part| &part.mail).map(|(_, mail)| mail);
    let first_message = all_mail().flat_map(|mail| &mail.sent).find(|row| row.is_message());
    Request {
        verb: Verb::Commit,
        keys: states().map(|(key, _)| key.clone()).collect(),
        bytes: states().flat_map(|(_, state)| state).map(|state| state.json.len()).sum(),
        carries: Carries {
            receipt: parts.iter().any(|part| !part.receipts.is_empty()),
            result: all_mail().any(|mail| matches!(mail.update, Some(Update::Result { .. }))),
            checkpoint: parts.iter().any(|part| &*part.kind == CHECKPOINT && !part.states.is_empty()),
            receiver: first_message.map(|message| message.key.clone()),
        },
    }
}

/// Runs a request, delays it or fails it, as its fate says.
fn apply_fate<'a, T: Send + 'a>(fate: Fate, request: Answer<'a, T>) -> Answer<'a, T> {
    Box::pin(async move {
        let mut remaining = fate.answers_after;
        let mut answer = None;
        if let Some(delay) = fate.runs_after
            && delay <= remaining
        {
            sleep(delay).await;
            remaining -= delay;
            answer = Some(request.await);
        }
        sleep(remaining).await;
        // An injected failure overrides the answer. A request that has not run in time looks like a timeout.
        let (kind, why) = match (fate.failure, answer) {
            (None, Some(answer)) => return answer,
            (Some(Failure::Unavailable), _) => {
                (FaultKind::Unavailable, "the simulated database is not available")
            }
            (Some(Failure::Cancelled), _) => {
                (FaultKind::Unavailable, "the simulated database has cancelled a slow statement")
            }
            (Some(Failure::Rejected), _) => (FaultKind::Rejected, "the simulated database rejects a row"),
            (Some(Failure::Full), _) => (FaultKind::Full, "the simulated database has a full disk"),
            (Some(Failure::Unknown) | None, _) => {
                (FaultKind::Unknown, "the simulated database has not answered")
            }
        };
        Err(Fault { kind, why: why.to_owned() })
    })
}

impl Database for InterceptedDatabase {
    fn address(&self) -> &str {
        self.inner().address()
    }

    fn id(&self) -> Answer<'_, String> {
        self.intercept_keyless(Verb::Other, self.inner().id())
    }

    fn table(&self, name: &str) -> String {
        self.inner().table(name)
    }

    fn clock(&self) -> Arc<dyn WallClock> {
        self.inner().clock()
    }

    fn revision(&self) -> Answer<'_, Revision> {
        self.intercept_keyless(Verb::Other, self.inner().revision())
    }

    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>> {
        self.intercept_keyless(Verb::Other, self.inner().query(sql, values))
    }

    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)> {
        self.intercept_keyless(Verb::Other, self.inner().assign(kind, to, replacing))
    }

    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<UnwrittenPart>> {
        let fate = (self.decide)(&describe_commit(&parts));
        let database = self.inner().clone();
        let commit = Box::pin(async move { database.commit(parts).await });
        let Some(delay) = fate.runs_after.filter(|delay| *delay > fate.answers_after) else {
            return apply_fate(fate, commit);
        };
        // The commit is to run after its answer. Spawn it on the runtime of the underlying storage, so that
        // it arrives even if its sender has crashed by then. `apply_fate` then only produces the error.
        self.storage.backend.health.runtime.spawn(async move {
            sleep(delay).await;
            commit.await
        });
        apply_fate(fate, Box::pin(std::future::pending()))
    }

    fn read(&self, reads: Vec<Read>) -> Answer<'_, Vec<Option<Record>>> {
        let states =
            reads.iter().filter(|read| matches!(read.table, Table::State) && &*read.kind != CHECKPOINT);
        let keys = states.map(|read| read.key.clone()).collect();
        let request = Request { verb: Verb::Read, keys, bytes: 0, carries: Carries::default() };
        apply_fate((self.decide)(&request), Box::pin(async move { self.inner().read(reads).await }))
    }

    fn due(&self, search: AlarmSearch) -> Answer<'_, Vec<(String, u32)>> {
        self.intercept_keyless(Verb::SearchAlarms, self.inner().due(search))
    }

    fn search(&self, search: MessageSearch) -> Answer<'_, Found> {
        self.intercept_keyless(Verb::SearchAlarms, self.inner().search(search))
    }

    fn due_tasks(&self, search: TaskSearch) -> Answer<'_, Vec<(String, String)>> {
        self.intercept_keyless(Verb::SearchAlarms, self.inner().due_tasks(search))
    }

    fn mark(&self, marks: Vec<Mark>) -> Answer<'_, ()> {
        self.intercept_keyless(Verb::Other, self.inner().mark(marks))
    }

    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog> {
        self.intercept_keyless(Verb::Other, self.inner().count(kind))
    }

    fn correct_expiries(&self, step: ExpiryStep) -> Answer<'_, Corrected> {
        self.intercept_keyless(Verb::Other, self.inner().correct_expiries(step))
    }

    fn sweep(&self, swept: Swept, limit: u32) -> Answer<'_, u32> {
        self.intercept_keyless(Verb::Other, self.inner().sweep(swept, limit))
    }
}
