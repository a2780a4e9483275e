//! Finds and pauses a shard that kills its hosts. A shard becomes a *suspect* when one of its terms expires
//! or crashes.
//!
//! A dead process reports nothing, so the holder of a suspect writes ahead. Before the worker starts, it
//! stores a *strike*, which blames the shard in advance for the holder's death, and from the second strike on
//! a *pause*, which it keeps refreshing. If it outlives the term, it withdraws both. If it dies, the strike
//! stays, and no member campaigns until the pause has expired.
//!
//! Strikes and pauses are kept in a *roster*, a list in the store whose entries expire. In each *round*, a
//! background task reads the roster and updates this replica's entries.
//!
//! This module runs that task. `stored` encodes the entries, `trials` decides which of them a holder stores
//! and withdraws, and `view::pauses` decides when a member may campaign.
//!
//! A member runs a round once in a ttl, three times while the roster has entries, and after each lost term.
//! Only the holders of suspects write to the roster, so a healthy group writes nothing.

mod stored;
mod trials;

pub(super) use stored::Entry;
pub use stored::{Pause, Suspects};

use super::layout::hash;
use crate::{
    client::handle::StoreHandle,
    health::Health,
    observe::telemetry,
    term::{Term, worker::BeforeWork},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold_core::{AttemptId, LeaseName, Predecessor, StoreError, internal::sync::lock};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, timeout},
};
use trials::{Changes, Trial, Trials};

/// How long a worker waits for its strike to be stored before it starts anyway.
pub(super) const STORED_WITHIN: Duration = Duration::from_secs(2);
/// The shortest time between two rounds. The shards of a crashed member are taken over together, so this lets
/// them share requests.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a failed round is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How many entries are withdrawn at once.
const MAX_CONCURRENT_WITHDRAWALS: usize = 16;
/// While there are suspects, this many rounds run per `member_ttl`. Without suspects, one round does.
const BUSY_ROUNDS_PER_TTL: u32 = 3;

/// Returns whether a term has expired or crashed, so that its holder may have died.
pub(super) const fn is_lost(term: &Predecessor) -> bool {
    matches!(term, Predecessor::Expired(_) | Predecessor::Crashed(_))
}

/// Like [`is_lost`], but also looks behind terms that did no work.
const fn follows_loss(predecessor: &Predecessor) -> bool {
    is_lost(predecessor) || (!predecessor.was_lost() && !predecessor.has_stopped())
}

/// The task that reads the roster of suspects, and writes this replica's entries in it.
pub(super) struct SuspectExchange {
    store: StoreHandle,
    group: LeaseName,
    member_ttl: Duration,
    health: Health,
    /// Starts the next round early.
    wake: Notify,
    state: Mutex<State>,
}

/// The state that the task shares with the workers that are starting.
struct State {
    trials: Trials,
    /// The terms that run on this replica, by the hash of their shard.
    terms: BTreeMap<u64, Term>,
    /// The result of the last successful read of the roster.
    last_read: Arc<Suspects>,
    /// The workers that wait for their strikes to be stored. Each starts when its sender is dropped.
    waiting: Vec<oneshot::Sender<()>>,
}

impl SuspectExchange {
    /// Creates the exchange. `member` and `member_ttl` are the id and the ttl of this replica's entry in the
    /// group's roster.
    pub(super) fn new(
        store: &StoreHandle,
        group: &LeaseName,
        member: AttemptId,
        member_ttl: Duration,
        lease_ttl: Duration,
        health: Health,
    ) -> Arc<Self> {
        let trials = Trials::new(member, lease_ttl.max(member_ttl));
        Arc::new(Self {
            store: store.with_min_limit(member_ttl),
            group: group.clone(),
            member_ttl,
            health,
            wake: Notify::new(),
            state: Mutex::new(State {
                trials,
                terms: BTreeMap::new(),
                last_read: Arc::default(),
                waiting: Vec::new(),
            }),
        })
    }

    /// Returns the hook that delays the worker of a suspect until its strike is stored, for at most
    /// [`STORED_WITHIN`].
    pub(super) fn before_work(self: Arc<Self>) -> BeforeWork {
        BeforeWork::new(move |term| {
            let stored_rx = self.begin_term(term);
            Box::pin(async move {
                if let Some(stored_rx) = stored_rx {
                    let _ = timeout(STORED_WITHIN, stored_rx).await;
                }
            })
        })
    }

    /// Registers a new term. For a suspect, also requests a round, and returns a receiver that resolves when
    /// the worker may start.
    fn begin_term(&self, term: &Term) -> Option<oneshot::Receiver<()>> {
        let shard = hash(term.name().as_str());
        let mut state = lock(&self.state);
        state.terms.insert(shard, term.clone());
        state.trials.running.insert(shard, Trial::new(term.fence(), term.predecessor(), Instant::now()));
        if !follows_loss(term.predecessor()) && state.last_read.of(shard).is_empty() {
            return None;
        }
        let (stored_tx, stored_rx) = oneshot::channel();
        state.waiting.push(stored_tx);
        self.read_now();
        Some(stored_rx)
    }

    /// Asks the task to start its next round without waiting for the interval.
    pub(super) fn read_now(&self) {
        self.wake.notify_one();
    }

    /// Sets the number of shards in the group, which is needed to tell whether most of them have strikes.
    pub(super) fn set_shard_count(&self, count: usize) {
        lock(&self.state).trials.shard_count = count;
    }

    /// Reads and writes the roster until the future is dropped. `on_read` gets each result, or `None` after a
    /// failure, with the time at which the read began.
    pub(super) async fn run(self: Arc<Self>, on_read: impl Fn(Option<Arc<Suspects>>, Instant)) {
        loop {
            let delay = self.run_round(&on_read).await.unwrap_or_else(|error| {
                telemetry::roster_request_failed(&stored::roster(&self.group), &error);
                RETRY_DELAY
            });
            let _ = tokio::join!(sleep(MIN_ROUND_INTERVAL), timeout(delay, self.wake.notified()));
        }
    }

    /// Reads the roster, and brings this replica's part of it up to date. Returns the time until the next
    /// round.
    async fn run_round(
        &self,
        on_read: impl Fn(Option<Arc<Suspects>>, Instant),
    ) -> Result<Duration, StoreError> {
        // If a request fails, these senders are dropped too, and the workers start without a stored strike.
        let waiters = std::mem::take(&mut lock(&self.state).waiting);
        let started_at = Instant::now();
        let read = Suspects::read(&self.store, &self.group).await.map(Arc::new);
        on_read(read.as_ref().ok().cloned(), started_at);
        let suspects = read?;

        let changes = self.plan_changes(&suspects);

        let roster = stored::roster(&self.group);
        let max_ttl = self.store.capabilities().max_ttl;
        let entries: Vec<_> =
            changes.store.iter().map(|(entry, ttl)| (entry.encode(&roster), max_ttl.min(*ttl))).collect();
        self.store.announce(&entries).await?;

        // The strikes are stored, so the waiting workers may start.
        drop(waiters);

        self.withdraw(changes.withdraw).await?;
        let is_idle = entries.is_empty() && suspects.entries().next().is_none();
        Ok(if is_idle { self.member_ttl } else { self.member_ttl / BUSY_ROUNDS_PER_TTL })
    }

    /// Withdraws the entries of this member, whose terms have all ended.
    ///
    /// A later holder ignores only the strike of a released term. That of a term which was lost in an outage would
    /// count as a death.
    pub(super) async fn leave(&self) -> Result<(), StoreError> {
        let member = lock(&self.state).trials.member;
        let suspects = Suspects::read(&self.store, &self.group).await?;
        self.withdraw(suspects.entries().filter(|entry| entry.member == member).copied().collect()).await
    }

    async fn withdraw(&self, entries: Vec<Entry>) -> Result<(), StoreError> {
        let roster = stored::roster(&self.group);
        let withdraw = |entry: Entry| {
            let entry = entry.encode(&roster);
            async move { self.store.withdraw(&entry).await }
        };
        stream::iter(entries).map(Ok).try_for_each_concurrent(MAX_CONCURRENT_WITHDRAWALS, withdraw).await
    }

    /// Caches a read of the roster, forgets the terms that have ended, and returns the writes that are due.
    fn plan_changes(&self, suspects: &Arc<Suspects>) -> Changes {
        let State { trials, terms, last_read, .. } = &mut *lock(&self.state);
        *last_read = suspects.clone();
        terms.retain(|_, term| !term.remaining().is_zero());
        trials.running.retain(|shard, _| terms.contains_key(shard));
        // An unfit (unhealthy) replica stores no pause: it hands over to standbys, which a pause would keep
        // from campaigning.
        let may_pause = !self.health.verdict().is_unfit();
        trials.changes(suspects, may_pause, Instant::now())
    }
}
