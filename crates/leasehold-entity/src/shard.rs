//! One term of one shard, and the turns of its keys.
//!
//! ```text
//! call, alarm or page of messages ──► the key's queue ──► read, if needed ──► turn ──► committer ──► reply, events and hints
//! ```
//!
//! A key with queued work has a task, which runs its turns in order. The next turn does not wait for the commit of the one before.
//! A key is *active* until its last turn is committed. Then only its state is kept, in the cache.

mod alarms;
mod assignment;
mod key_task;
mod kind;
mod mailboxes;
mod tasks;

pub(crate) use assignment::{group_of, other_group};
pub(crate) use kind::{Kind, Settings};

use crate::{
    StorageError,
    committer::{Lineage, Owner},
    database::{Receipt, State, messages::Mail},
    lock,
    receipt::KEEP_RECEIPT,
    turn::Memo,
};
use alarms::RunningAlarm;
use futures_util::future::BoxFuture;
use hashlink::LinkedHashMap;
use key_task::KeyTask;
use leasehold::{
    BoxError, Term,
    extension::{self, Handler},
    ractor::ActorRef,
    store::EndReason,
};
use leasehold_service::{
    Reason,
    extension::{Attempt, Header, KeyedCall, KeyedHandler, Outlet},
};
use mailboxes::OpenMailbox;
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, Once, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::{Instant, timeout},
};
use tracing::Span;

/// A term that cannot claim its rows makes way for another replica.
const CLAIM_WITHIN: Duration = Duration::from_secs(10);
/// How long a handoff waits for the database, so that its subscribers need no gap.
const VERIFY_WITHIN: Duration = Duration::from_secs(1);
/// One batch, which all shards share.
const BACKLOG_TURNS: usize = 1024;

pub(crate) struct Shard {
    kind: Arc<Kind>,
    index: u32,
    owner: Arc<Owner>,
    outlet: Outlet,
    actor: OnceLock<ActorRef<extension::Input>>,
    keys: Mutex<Keys>,
    /// For the uncommitted turns of pages, beyond the first of each. Calls would otherwise queue behind many batches of them.
    backlog: Arc<Semaphore>,
    is_idle: Notify,
    end: Once,
}

#[derive(Default)]
struct Keys {
    active: HashMap<Arc<str>, Active>,
    /// The ids of repeated calls, and their arrival. A first attempt that comes after its repetition must find the receipt too.
    /// It can only come to this term: an earlier one could not commit it.
    repeated: LinkedHashMap<Arc<str>, Instant>,
}

struct Active {
    lineage: Arc<Lineage>,
    /// With the changes of all its turns so far. `None` until it is read; `Some(None)` without a row.
    state: Option<Option<State>>,
    /// It belongs to that state.
    memo: Option<Box<Memo>>,
    queue: VecDeque<Job>,
    has_task: bool,
    /// Dropping it ends a long sleep of the task.
    wake: Option<oneshot::Sender<()>>,
    /// Whether a turn has changed the state since the key became active.
    has_changed: bool,
    uncommitted: VecDeque<Uncommitted>,
}

/// What later turns must know of an earlier one that the tables do not show yet.
struct Uncommitted {
    receipt: Option<Receipt>,
    mail: Option<Arc<Mail>>,
}

enum Job {
    Call(Box<Call>),
    Alarm(RunningAlarm),
    /// Reads the due messages, timers and tasks.
    Page(OpenMailbox),
    /// Handles the next row of that page.
    Row,
}

struct Call {
    inner: KeyedCall,
    id: Arc<str>,
    attempt: Attempt,
    is_watch: bool,
    timing: Timing,
    parent: Span,
}

/// What decides how long a call may wait.
#[derive(Clone, Copy)]
struct Timing {
    /// The name of the request's variant.
    variant: Option<&'static str>,
    arrived: Instant,
    timeout: Duration,
}

impl Shard {
    pub(crate) fn new(kind: Arc<Kind>, index: u32, term: Term, outlet: Outlet) -> Arc<Self> {
        let served = Some((outlet.clone(), kind.instruments.clone()));
        let row = term.name().as_str().into();
        let owner = Owner::new(&kind.storage, kind.name.clone(), term, row, served);
        let (actor, keys) = (OnceLock::new(), Mutex::default());
        let backlog = Arc::new(Semaphore::new((BACKLOG_TURNS / kind.layout.count() as usize).clamp(4, 256)));
        Arc::new(Self {
            kind,
            index,
            owner,
            outlet,
            actor,
            keys,
            backlog,
            is_idle: Notify::new(),
            end: Once::new(),
        })
    }

    /// Why no turn may begin.
    fn refusal(&self) -> Option<Reason> {
        let is_over = || self.owner.check().is_err() || self.outlet.is_closed();
        self.outlet.retirement().cloned().or_else(|| is_over().then_some(Reason::NotReady))
    }

    async fn claim(&self) -> Result<(), StorageError> {
        self.kind.is_assigned.wait().await;
        let retirement = lock(&self.kind.retirement).clone();
        if let Some(reason) = retirement {
            self.outlet.retire(reason);
        } else if let Err(error) = self.owner.claim().await {
            self.retire_if_replaced(error).await?;
        } else {
            // The database may lose commits whose events have left. So the term ends with a gap, unless `stop` rules that out.
            self.outlet.promise();
            // Nobody has watched the database since the last term, unless that has handed over.
            if !matches!(self.owner.term.predecessor().end_reason(), EndReason::None | EndReason::HandedOff) {
                self.outlet.publish_gap();
            }
        }
        Ok(())
    }

    /// Whether the database is found to have this term's last commit. If it lacks it, the term ends.
    async fn verify_commits(self: &Arc<Self>) -> bool {
        if self.outlet.retirement().is_some() {
            return false;
        }
        let lease = Lineage::new(self.owner.row.clone());
        let read = timeout(VERIFY_WITHIN, self.owner.read(&lease, Vec::new())).await;
        read.is_ok_and(|read| read.map_err(|error| self.end(error)).is_ok())
    }

    fn queue_alarm(self: &Arc<Self>, alarm: RunningAlarm) {
        self.queue(alarm.key.clone(), Job::Alarm(alarm));
    }

    fn queue(self: &Arc<Self>, key: Arc<str>, mut job: Job) {
        let mut keys = lock(&self.keys);
        if let Job::Call(call) = &mut job {
            keys.note_repetition(call);
        }
        let active = keys.active.entry(key).or_insert_with_key(|key| {
            let (state, memo) = lock(&self.kind.cache).take(&(self.owner.number, key.clone())).unzip();
            Active {
                lineage: Lineage::new(key.clone()),
                state: state.map(Some),
                memo: memo.flatten(),
                queue: VecDeque::with_capacity(1),
                has_task: false,
                wake: None,
                has_changed: false,
                uncommitted: VecDeque::new(),
            }
        });
        if let Job::Call(call) = &mut job
            && active.has_task
        {
            call.inner.queue();
            active.wake = None;
        }
        active.queue.push_back(job);
        if !std::mem::replace(&mut active.has_task, true) {
            let lineage = active.lineage.clone();
            drop(keys);
            self.owner.term.spawn(KeyTask::new(self.clone(), lineage).run());
        }
    }

    /// Changes an active key, and moves it to the cache if that leaves it idle.
    fn update<T>(&self, key: &Arc<str>, change: impl FnOnce(&mut Active) -> T) -> T {
        let mut keys = lock(&self.keys);
        let active = keys.active.get_mut(key).expect("a key is active while it has a task or a turn");
        let result = change(active);
        if !active.has_task
            && active.uncommitted.is_empty()
            && let Some(idle) = keys.active.remove(key)
        {
            // After a rejection, the state has changes that the row lacks. A missing row is not remembered, because a restore may
            // be about to load it.
            if let Some(state) = idle.state.flatten().filter(|_| idle.lineage.rejection.get().is_none()) {
                lock(&self.kind.cache).put((self.owner.number, key.clone()), state, idle.memo);
            }
            if keys.active.is_empty() && self.outlet.is_closed() {
                self.is_idle.notify_one();
            }
        }
        result
    }

    /// The owner can commit no more.
    fn end(self: &Arc<Self>, error: StorageError) {
        self.end.call_once(|| {
            let shard = self.clone();
            self.owner.term.spawn(async move {
                if let Err(error) = shard.retire_if_replaced(error).await {
                    shard.fail(error.into());
                }
            });
        });
    }

    /// A missing owner row alone proves nothing, because a restore also removes it.
    async fn retire_if_replaced(&self, error: StorageError) -> Result<(), StorageError> {
        if self.owner.lacks_row()
            && let Some(reason) = self.kind.check_assignment().await?
        {
            self.outlet.retire(reason);
            return Ok(());
        }
        Err(error)
    }

    /// Ends the term, so that the next one claims the rows again.
    fn fail(&self, error: BoxError) {
        if let Some(actor) = self.actor.get() {
            let _ = actor.cast(extension::Input::Fail(error));
        }
    }
}

impl Keys {
    fn note_repetition(&mut self, call: &mut Call) {
        match call.attempt {
            Attempt::First if self.repeated.contains_key(&call.id) => call.attempt = Attempt::Repeated,
            Attempt::Repeated => drop(self.repeated.insert(call.id.clone(), Instant::now())),
            Attempt::First | Attempt::Once => {}
        }
        while self.repeated.front().is_some_and(|(_, arrived)| arrived.elapsed() > KEEP_RECEIPT) {
            self.repeated.pop_front();
        }
    }
}

impl Handler for Shard {
    fn start(self: Arc<Self>, actor: ActorRef<extension::Input>) -> BoxFuture<'static, Result<(), BoxError>> {
        Box::pin(async move {
            let late = |_| format!("the database did not confirm the claim within {CLAIM_WITHIN:?}");
            timeout(CLAIM_WITHIN, self.claim()).await.map_err(late)??;
            self.actor.get_or_init(|| actor);
            lock(&self.kind.shards).insert(self.index, Arc::downgrade(&self));
            self.kind.mailboxes.search_soon();
            Ok(())
        })
    }

    /// The calls are answered by now, but alarms and messages may still be running.
    fn stop(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !lock(&self.keys).active.is_empty() {
                self.is_idle.notified().await;
            }
            if self.kind.storage.0.health.failure().is_none() && self.verify_commits().await {
                self.outlet.settle("", &[]);
            }
        })
    }
}

impl KeyedHandler for Shard {
    fn handle(self: Arc<Self>, Header { key, id, attempt, watch: is_watch }: Header, inner: KeyedCall) {
        if let Some(reason) = self.outlet.retirement() {
            return inner.refuse(reason.clone());
        }
        // Two owners of one key would overwrite each other.
        if self.kind.layout.shard_of(&*key) != self.index {
            return inner.refuse(Reason::Layout("the key belongs to another shard".into()));
        }
        // A watch has no effect, and needs the present state, so it has no receipt.
        let attempt = if is_watch { Attempt::First } else { attempt };
        let (variant, arrived, parent) = (self.kind.runner.variant(&inner), Instant::now(), Span::current());
        let timing = Timing { variant, arrived, timeout: inner.deadline() - arrived };
        self.queue(key, Job::Call(Box::new(Call { inner, id, attempt, is_watch, timing, parent })));
    }

    fn on_close(&self) {
        lock(&self.keys).active.values_mut().for_each(|active| active.wake = None);
    }
}
