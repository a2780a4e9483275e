//! Lets a simulated process, which has no sockets, use a real PostgreSQL server. The test cluster relays each
//! request to a runtime that has them: [`relayed`] turns requests into [`Job`]s, which run on a [`Driver`].
//!
//! A commit has one *part* for each shard, which is written only if the shard's *owner row* allows it. A
//! *claim* is the part by which a new leader takes that row over.

use super::Verb;
use crate::{
    Storage, StorageError,
    database::{
        self, AlarmSearch, Answer, CHECKPOINT, Database, Fault, FaultKind, Install, Mark, Part, Read, Record,
        Revision, Swept, UnwrittenPart,
        messages::{Backlog, Found, MessageSearch, TaskSearch},
        retention::{Corrected, ExpiryStep},
    },
};
use futures_util::future::BoxFuture;
use leasehold_core::WallClock;
use leasehold_runtime::shards::Layout;
use std::{fmt, sync::Arc};
use tokio::sync::oneshot;

/// The address that errors show. The real address has a port and the name of a database, which differ between
/// two runs of one seed.
const ADDRESS: &str = "postgres://simulated";

/// The connections of one process. They are bound to the runtime that opened them.
#[derive(Clone)]
pub struct Driver {
    database: Arc<dyn Database>,
}

impl Driver {
    /// Connects to a database whose tables are already installed.
    pub async fn open(url: &str) -> Result<Self, StorageError> {
        let database = Box::pin(database::open(url, Install::Never)).await?;
        Ok(Self { database })
    }
}

/// One database request, packaged so that it can run on any [`Driver`].
pub struct Job {
    /// The type of the request.
    pub verb: Verb,
    /// For a commit, the last entity that it changes.
    pub key: Option<Arc<str>>,
    /// Executes the request, and passes the answer to its sender. Returns whether the request succeeded.
    pub run: Run,
    /// For a commit, a copy that the test can deliver again later. Claims of checkpoints have none.
    pub duplicate: Option<Duplicate>,
    /// Whether the request may recreate a kind's owner rows. That resets their fencing tokens, so a replay of
    /// an old claim would succeed.
    pub resets_owners: bool,
}

/// A commit that is sent once more.
#[allow(missing_debug_implementations, reason = "it holds a closure, which is not `Debug`")]
pub struct Duplicate {
    /// Whether one of the commit's parts is a claim.
    pub has_claim: bool,
    /// Sends the commit again. Returns `true` if the database refuses every part or the request fails, and
    /// `false` if any part is written.
    pub run: Run,
}

/// Executes a request, and returns whether it went as expected. See [`Job::run`] and [`Duplicate::run`].
pub type Run = Box<dyn FnOnce(Driver) -> BoxFuture<'static, bool> + Send>;

impl Job {
    /// Wraps a request in a job, and returns it with the receiver of its answer.
    fn new<T: Send + 'static, F: Future<Output = Result<T, Fault>> + Send + 'static>(
        verb: Verb,
        request: impl FnOnce(Arc<dyn Database>) -> F + Send + 'static,
    ) -> (Self, oneshot::Receiver<Result<T, Fault>>) {
        let (answer_tx, answer_rx) = oneshot::channel();
        let run: Run = Box::new(|driver| {
            Box::pin(async move {
                let answer = request(driver.database).await;
                let has_succeeded = answer.is_ok();
                // The requesting process may have crashed.
                let _ = answer_tx.send(answer);
                has_succeeded
            })
        });
        (Self { verb, key: None, run, duplicate: None, resets_owners: false }, answer_rx)
    }
}

/// Creates a storage that passes each request to `relay` as a [`Job`].
///
/// If the future returned by `relay` completes before the job has, the request fails with an unknown outcome.
///
/// No request is sent through `model`. It only supplies the table names, and the real address to mask in
/// errors.
pub fn relayed(
    model: Driver,
    clock: Arc<dyn WallClock>,
    relay: impl Fn(Job) -> BoxFuture<'static, ()> + Send + Sync + 'static,
) -> Storage {
    Storage::new(Arc::new(RelayedDatabase { model, clock, relay: Box::new(relay) }))
}

/// The database behind [`relayed`].
struct RelayedDatabase {
    /// Supplies the table names and the real address. No request is sent through it.
    model: Driver,
    clock: Arc<dyn WallClock>,
    relay: Box<dyn Fn(Job) -> BoxFuture<'static, ()> + Send + Sync>,
}

impl RelayedDatabase {
    /// Wraps `request` in a plain [`Job`], and [submits](Self::submit) it.
    fn send<T: Send + 'static, F: Future<Output = Result<T, Fault>> + Send + 'static>(
        &self,
        verb: Verb,
        request: impl FnOnce(Arc<dyn Database>) -> F + Send + 'static,
    ) -> Answer<'_, T> {
        let (job, answer_rx) = Job::new(verb, request);
        self.submit(job, answer_rx)
    }

    /// Hands a job to the relay, and returns its answer. The outcome is unknown if the relay finishes without
    /// one.
    fn submit<T: Send + 'static>(
        &self,
        job: Job,
        mut answer_rx: oneshot::Receiver<Result<T, Fault>>,
    ) -> Answer<'_, T> {
        Box::pin(async move {
            // Yield once, because no real request is answered within one poll.
            tokio::task::yield_now().await;
            (self.relay)(job).await;
            match answer_rx.try_recv() {
                Ok(Ok(value)) => Ok(value),
                Ok(Err(Fault { kind, why })) => {
                    Err(Fault { kind, why: why.replace(self.model.database.address(), ADDRESS) })
                }
                Err(_) => Err(Fault { kind: FaultKind::Unknown, why: format!("{ADDRESS} has not answered") }),
            }
        })
    }
}

impl Database for RelayedDatabase {
    fn address(&self) -> &str {
        ADDRESS
    }

    fn id(&self) -> Answer<'_, String> {
        self.send(Verb::Other, |database| async move { database.id().await })
    }

    fn table(&self, name: &str) -> String {
        self.model.database.table(name)
    }

    fn clock(&self) -> Arc<dyn WallClock> {
        self.clock.clone()
    }

    fn revision(&self) -> Answer<'_, Revision> {
        self.send(Verb::Other, |database| async move { database.revision().await })
    }

    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>> {
        let values: Vec<_> = values.iter().copied().map(str::to_owned).collect();
        self.send(Verb::Other, move |database| async move {
            let values: Vec<_> = values.iter().map(String::as_str).collect();
            database.query(sql, &values).await
        })
    }

    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)> {
        let kind = kind.to_owned();
        let to = to.clone();
        let replacing = replacing.map(str::to_owned);
        let resets_owners = replacing.is_some();
        let (job, answer_rx) = Job::new(Verb::Other, |database| async move {
            database.assign(&kind, &to, replacing.as_deref()).await
        });
        self.submit(Job { resets_owners, ..job }, answer_rx)
    }

    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<UnwrittenPart>> {
        let key = parts.iter().rev().find_map(last_key);
        let duplicate = duplicate_commit(parts.clone());
        let (job, answer_rx) = Job::new(Verb::Commit, |database| async move { database.commit(parts).await });
        self.submit(Job { key, duplicate, ..job }, answer_rx)
    }

    fn read(&self, reads: Vec<Read>) -> Answer<'_, Vec<Option<Record>>> {
        self.send(Verb::Read, |database| async move { database.read(reads).await })
    }

    fn due(&self, search: AlarmSearch) -> Answer<'_, Vec<(String, u32)>> {
        self.send(Verb::SearchAlarms, |database| async move { database.due(search).await })
    }

    fn search(&self, search: MessageSearch) -> Answer<'_, Found> {
        self.send(Verb::SearchAlarms, |database| async move { database.search(search).await })
    }

    fn due_tasks(&self, search: TaskSearch) -> Answer<'_, Vec<(String, String)>> {
        self.send(Verb::SearchAlarms, |database| async move { database.due_tasks(search).await })
    }

    fn mark(&self, marks: Vec<Mark>) -> Answer<'_, ()> {
        self.send(Verb::Other, |database| async move { database.mark(marks).await })
    }

    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog> {
        self.send(Verb::Other, |database| async move { database.count(kind).await })
    }

    fn correct_expiries(&self, step: ExpiryStep) -> Answer<'_, Corrected> {
        self.send(Verb::Other, |database| async move { database.correct_expiries(step).await })
    }

    fn sweep(&self, swept: Swept, limit: u32) -> Answer<'_, u32> {
        self.send(Verb::Other, move |database| async move { database.sweep(swept, limit).await })
    }
}

/// Makes the duplicate of a commit. Returns `None` if it claims a checkpoint, because replaying that claim
/// would recreate a deleted owner row.
fn duplicate_commit(parts: Arc<[Part]>) -> Option<Duplicate> {
    if parts.iter().any(|part| part.is_claim() && &*part.kind == CHECKPOINT) {
        return None;
    }
    let has_claim = parts.iter().any(Part::is_claim);
    let run: Run = Box::new(|driver| {
        Box::pin(async move {
            match driver.database.commit(parts.clone()).await {
                Ok(unwritten) => unwritten.len() == parts.len(),
                Err(_) => true,
            }
        })
    });
    Some(Duplicate { has_claim, run })
}

/// The last entity whose state the part changes, or else the last whose messages it changes. `None` for a
/// checkpoint.
fn last_key(part: &Part) -> Option<Arc<str>> {
    if &*part.kind == CHECKPOINT {
        return None;
    }
    if let Some((key, _)) = part.states.last() {
        return Some(key.clone());
    }
    part.mail.last().map(|(key, _)| key.clone())
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Driver({})", self.database.address())
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").field("verb", &self.verb).field("key", &self.key).finish_non_exhaustive()
    }
}
