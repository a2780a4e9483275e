//! Caches what a sender of messages needs to know about each receiving *kind* (type of entity): whether it
//! exists, whether its backlog is full, and which *group* of shards serves it.
//!
//! After a commit, local receivers are woken directly. Remote ones get a *hint*, which is a best-effort
//! notification that they have messages.
//!
//! A sender queries the database only for a kind that is not cached yet. A task counts the waiting messages
//! of each cached kind every few seconds, so a burst can exceed the limits.

use super::{Backend, failure_log::FailureLog};
use crate::{
    StorageError, TARGET,
    database::{
        Fault, group_of,
        messages::{Backlog, NewMessage},
        retry_pauses, waits,
    },
    lock,
};
use leasehold_runtime::{LeaseName, shards::Layout};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// A kind is full with this many waiting messages. Calls that send to it are then refused, so that its
/// backlog cannot grow without end.
const MAX_WAITING: i64 = 1_000_000;
/// The ratio of the pause between counts to the duration of the last count. A count that takes 200 ms is
/// followed by a pause of 4 s, so counting uses about 5% of the time.
const COUNT_PAUSE_FACTOR: u32 = 20;
/// The shortest pause between counts. Without it, a process would count small backlogs all the time.
const MIN_COUNT_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause between counts. Without it, a slow database would keep senders out long after their
/// receivers have caught up.
const MAX_COUNT_PAUSE: Duration = Duration::from_secs(20);
/// How long a count stays valid. Without an expiry, a full kind would refuse senders for as long as counting
/// fails.
const COUNT_TTL: Duration = Duration::from_mins(1);
/// How often this process checks the kinds that it does not serve. That only feeds a metric, so it can be
/// rare.
const UNSERVED_REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The local host of one kind, through which its entities are woken and its metrics are reported.
pub(crate) trait Receiver: Send + Sync {
    fn kind(&self) -> &str;

    /// Wakes a key that has a new message. Returns false if the key is not served here.
    fn wake(&self, key: &Arc<str>, slot: u32) -> bool;

    /// Tells the owners of these keys, of any group, that they have messages.
    fn hint(&self, group: &Layout, keys: Vec<Arc<str>>);

    /// Reports the backlog of this kind to the metrics.
    fn report(&self, backlog: &Backlog);

    /// Reports how long the work of another kind has waited. `group` is the group of that kind.
    fn report_unserved(&self, group: &LeaseName, waited: Duration);
}

/// The cache of the kinds that messages can be sent to.
#[derive(Default)]
pub(crate) struct Destinations {
    /// The kinds that this process has served or sent to.
    by_kind: Mutex<HashMap<Arc<str>, Destination>>,
    /// The hosts of the kinds that this process serves.
    served: Mutex<Vec<Weak<dyn Receiver>>>,
}

struct Destination {
    group: Layout,
    /// `None` until the kind has been counted.
    count: Option<Count>,
}

/// What the latest count of a kind's messages has found.
struct Count {
    counted_at: Instant,
    /// Whether the kind has reached [`MAX_WAITING`].
    is_full: bool,
    /// The keys whose own mailboxes are full.
    full_keys: HashSet<String>,
}

impl Destination {
    /// The latest count, unless it has expired.
    fn fresh_count(&self) -> Option<&Count> {
        self.count.as_ref().filter(|count| count.counted_at.elapsed() < COUNT_TTL)
    }
}

impl Destinations {
    /// Registers a kind that this process serves, until `receiver` is dropped.
    pub(crate) fn serve(&self, receiver: &Arc<dyn Receiver>, group: Layout) {
        self.set_group(receiver.kind(), group);
        let mut served = lock(&self.served);
        served.retain(|other| other.strong_count() > 0);
        served.push(Arc::downgrade(receiver));
    }

    fn served(&self) -> Vec<Arc<dyn Receiver>> {
        lock(&self.served).iter().filter_map(Weak::upgrade).collect()
    }

    fn set_group(&self, kind: &str, group: Layout) {
        let mut by_kind = lock(&self.by_kind);
        let count = by_kind.remove(kind).and_then(|old| old.count);
        by_kind.insert(kind.into(), Destination { group, count });
    }

    /// Whether any of these messages is for a kind or a key that was full at the last count. Ignores counts
    /// that are older than [`COUNT_TTL`].
    pub(crate) fn is_full(&self, sent: &[NewMessage]) -> bool {
        let by_kind = lock(&self.by_kind);
        let is_full = |message: &NewMessage| {
            let Some(count) = by_kind.get(message.kind).and_then(Destination::fresh_count) else {
                return false;
            };
            count.is_full || count.full_keys.contains(&*message.key)
        };
        // The limits do not apply to timers and tasks.
        sent.iter().any(|row| row.is_message() && is_full(row))
    }

    /// Like [`is_full`](Self::is_full), but checks only the limit of the kind as a whole.
    pub(crate) fn is_kind_full(&self, kind: &str) -> bool {
        lock(&self.by_kind).get(kind).and_then(Destination::fresh_count).is_some_and(|count| count.is_full)
    }

    /// Wakes the entities that committed messages are addressed to. Hints use the network of a served kind,
    /// so a process that serves no kind sends none.
    pub(crate) fn wake(&self, sent: &[NewMessage]) {
        let messages: Vec<_> = sent.iter().filter(|row| row.is_message()).collect();
        let served = if messages.is_empty() { Vec::new() } else { self.served() };
        for batch in messages.chunk_by(|a, b| a.kind == b.kind) {
            let mut remote_keys = Vec::new();
            for message in batch {
                if !wake_locally(&served, message) {
                    remote_keys.push(message.key.clone());
                }
            }
            if remote_keys.is_empty() {
                continue;
            }
            // Any served kind can send hints to any group.
            let Some(hint_sender) = served.last() else { continue };
            let group = lock(&self.by_kind).get(batch[0].kind).map(|destination| destination.group.clone());
            if let Some(group) = group {
                hint_sender.hint(&group, remote_keys);
            }
        }
    }
}

/// Wakes the entity that `message` is addressed to. Returns false if this process does not serve it.
fn wake_locally(served: &[Arc<dyn Receiver>], message: &NewMessage) -> bool {
    for receiver in served.iter().filter(|receiver| receiver.kind() == message.kind) {
        let is_woken = receiver.wake(&message.key, message.slot);
        if is_woken {
            return true;
        }
    }
    false
}

impl Backend {
    /// Looks up and caches the unknown kinds among these rows. Fails if the database does not know one of
    /// them. Database errors are retried indefinitely.
    pub(crate) async fn check_destinations(&self, sent: &[NewMessage]) -> Result<(), StorageError> {
        let first_unknown_kind = || {
            let by_kind = lock(&self.destinations.by_kind);
            sent.iter().map(|message| message.kind).find(|kind| !by_kind.contains_key(*kind))
        };
        while let Some(kind) = first_unknown_kind() {
            let exists = retry_until_answered(|| self.refresh_group(kind)).await;
            if !exists {
                return Err(StorageError::Config(format!(
                    "this database has never had entities of the kind `{kind}`: \
                     serve it before you send to it"
                )));
            }
        }
        Ok(())
    }

    /// Reads and remembers the group of a kind. Returns `false` if the database has no valid group for it.
    async fn refresh_group(&self, kind: &str) -> Result<bool, Fault> {
        let Some(row) = group_of(&*self.database, kind).await? else { return Ok(false) };
        let Ok(group) = Layout::new(row.name, row.shard_count) else { return Ok(false) };
        self.destinations.set_group(kind, group);
        Ok(true)
    }

    /// Counts the waiting messages of `kind`, and updates the metrics and the cache. Also refreshes the
    /// kind's group, and evicts a kind that no longer exists unless this process serves it.
    async fn refresh_count(&self, kind: Arc<str>) -> Result<(), Fault> {
        let destinations = &self.destinations;
        let exists = self.refresh_group(&kind).await?;
        // A kind disappears when it is renamed. Further messages to it would wait for ever, so forget the
        // kind, which makes `check_destinations` fail for their senders.
        if !exists && destinations.served().iter().all(|receiver| receiver.kind() != &*kind) {
            lock(&destinations.by_kind).remove(&kind);
            return Ok(());
        }

        let backlog = self.database.count(kind.clone()).await?;
        for receiver in &destinations.served() {
            if receiver.kind() == &*kind {
                receiver.report(&backlog);
            }
        }

        // `admitted` caps each key's share, so that one flooded mailbox cannot make the whole kind full.
        let Backlog { admitted, full_keys, .. } = backlog;
        if let Some(destination) = lock(&destinations.by_kind).get_mut(&kind) {
            let full_keys = full_keys.into_iter().collect();
            destination.count =
                Some(Count { counted_at: Instant::now(), is_full: admitted >= MAX_WAITING, full_keys });
        }
        Ok(())
    }

    /// Reports on the kinds that this process does not serve. If nobody serves a kind, no other process would
    /// report on it.
    async fn report_unserved(&self) -> Result<(), Fault> {
        if self.destinations.served().is_empty() {
            return Ok(());
        }
        let waits = waits::of_all_kinds(&*self.database).await?;
        let served = self.destinations.served();
        for wait in waits.iter().filter(|wait| served.iter().all(|receiver| receiver.kind() != wait.kind)) {
            if let Some(reporter) = served.last()
                && let Ok(group) = LeaseName::from_stored(&*wait.group)
            {
                reporter.report_unserved(&group, wait.turn_wait.max(wait.task_wait));
            }
        }
        Ok(())
    }
}

/// Repeats the lookup of a kind, with backoff, until the database answers it.
async fn retry_until_answered<F: Future<Output = Result<bool, Fault>>>(request: impl Fn() -> F) -> bool {
    let mut pauses = retry_pauses();
    let mut failures = FailureLog::default();
    loop {
        let result = request().await.map_err(|fault| fault.why);
        match failures.record("looking up the receiver of a message", result) {
            Some(answer) => return answer,
            None => sleep(pauses.next_delay()).await,
        }
    }
}

/// Periodically counts the waiting messages of the known kinds, until the backend is dropped. A failure is
/// logged, but does not count against this replica's health, because all replicas count the same rows.
pub(super) async fn count_backlogs(backend: Weak<Backend>) {
    let mut pause = MIN_COUNT_PAUSE;
    let mut has_failed = false;
    let mut next_report_at = Instant::now();
    loop {
        sleep(pause).await;
        let Some(backend) = backend.upgrade() else { return };
        let destinations = &backend.destinations;
        let began = Instant::now();

        let kinds: Vec<_> = lock(&destinations.by_kind).keys().cloned().collect();
        let mut failure = None;
        if !kinds.is_empty() {
            for kind in kinds {
                if let Err(fault) = backend.refresh_count(kind).await {
                    failure = Some(fault);
                }
            }
            if next_report_at <= began {
                if let Err(fault) = backend.report_unserved().await {
                    failure = Some(fault);
                }
                next_report_at = began + UNSERVED_REPORT_INTERVAL;
            }
        }

        if !has_failed && let Some(fault) = &failure {
            tracing::warn!(target: TARGET, error = fault.why, "the waiting messages cannot be counted");
        }
        has_failed = failure.is_some();
        pause = (began.elapsed() * COUNT_PAUSE_FACTOR).clamp(MIN_COUNT_PAUSE, MAX_COUNT_PAUSE);
    }
}
