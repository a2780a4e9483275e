//! Finds and pauses a shard that kills its hosts.
//!
//! A dead process reports nothing, so the holder of a suspect writes ahead. Before the worker starts, it stores the *strike* that its death
//! would mean, and from the second strike on a *pause*, which it keeps refreshing. If it outlives the term, it withdraws both. If it dies,
//! the strike stays, and no member campaigns until the pause has expired.
//!
//! | file | its job |
//! |---|---|
//! | this one | the task that reads and writes |
//! | `stored` | the stored form |
//! | `trials` | what a holder stores and withdraws |
//! | `../view/pauses` | when a member may campaign |

mod stored;
mod trials;

pub(super) use stored::Entry;
pub use stored::{Pause, Suspects};

use super::layout::hash;
use crate::{
    client::handle::StoreHandle, health::Health, observe::telemetry, term::Term, worker::BeforeWork,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold_core::{AttemptId, LeaseName, Predecessor, StoreError, sync::lock};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, timeout},
};
use trials::{Trial, Trials};

/// How long a worker waits for its strike to be stored. It then starts anyway.
pub(super) const STORED_WITHIN: Duration = Duration::from_secs(2);
/// The terms of a crashed member begin together, and share their requests.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a round that has failed.
const RETRY: Duration = Duration::from_secs(1);
/// How many entries are withdrawn at once.
const WITHDRAWALS: usize = 16;

/// Whether the holder of that term may have died.
pub(super) const fn is_lost(term: &Predecessor) -> bool {
    matches!(term, Predecessor::Expired(_) | Predecessor::Crashed(_))
}

/// This replica in the roster of suspects.
pub(super) struct SuspectExchange {
    store: StoreHandle,
    group: LeaseName,
    member_ttl: Duration,
    health: Health,
    wake: Notify,
    state: Mutex<State>,
}

struct State {
    trials: Trials,
    terms: BTreeMap<u64, Term>,
    latest: Arc<Suspects>,
    /// Each worker starts when its sender is dropped.
    waiting: Vec<oneshot::Sender<()>>,
}

impl SuspectExchange {
    /// `member` and `member_ttl` are those of this replica's entry in the roster of the group.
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
                latest: Arc::default(),
                waiting: Vec::new(),
            }),
        })
    }

    pub(super) fn before_work(self: Arc<Self>) -> BeforeWork {
        BeforeWork::new(move |term| {
            let stored = self.begin_term(term);
            Box::pin(async move {
                if let Some(stored) = stored {
                    let _ = timeout(STORED_WITHIN, stored).await;
                }
            })
        })
    }

    /// Returns what the worker of a suspect must wait for.
    fn begin_term(&self, term: &Term) -> Option<oneshot::Receiver<()>> {
        let shard = hash(term.name().as_str());
        let mut state = lock(&self.state);
        state.terms.insert(shard, term.clone());
        state.trials.running.insert(shard, Trial::new(term.fence(), term.predecessor(), Instant::now()));
        if !is_lost(term.predecessor()) && state.latest.of(shard).is_empty() {
            return None;
        }
        let (sender, stored) = oneshot::channel();
        state.waiting.push(sender);
        self.read_now();
        Some(stored)
    }

    pub(super) fn read_now(&self) {
        self.wake.notify_one();
    }

    pub(super) fn set_shard_count(&self, count: usize) {
        lock(&self.state).trials.shard_count = count;
    }

    /// `on_read` gets each answer, or `None` after a failure, with the time at which the read began.
    pub(super) async fn run(self: Arc<Self>, on_read: impl Fn(Option<Arc<Suspects>>, Instant)) {
        loop {
            let pause = self.exchange(&on_read).await.unwrap_or_else(|error| {
                telemetry::roster_request_failed(&stored::roster(&self.group), &error);
                RETRY
            });
            let _ = tokio::join!(sleep(SHORTEST_PAUSE), timeout(pause, self.wake.notified()));
        }
    }

    /// Reads the roster, and brings this replica's part of it up to date. Returns the time until the next round.
    async fn exchange(
        &self,
        on_read: impl Fn(Option<Arc<Suspects>>, Instant),
    ) -> Result<Duration, StoreError> {
        let waiting = std::mem::take(&mut lock(&self.state).waiting);
        let begun = Instant::now();
        let read = Suspects::read(&self.store, &self.group).await.map(Arc::new);
        on_read(read.as_ref().ok().cloned(), begun);
        let suspects = read?;
        let changes = {
            let State { trials, terms, latest, .. } = &mut *lock(&self.state);
            *latest = suspects.clone();
            terms.retain(|_, term| !term.remaining().is_zero());
            trials.running.retain(|shard, _| terms.contains_key(shard));
            // An unfit replica hands over to standbys, and a pause would keep those away.
            trials.changes(&suspects, self.health.is_fit(), Instant::now())
        };
        let roster = stored::roster(&self.group);
        let longest = self.store.capabilities().max_ttl;
        let entries: Vec<_> =
            changes.store.iter().map(|(entry, ttl)| (entry.encode(&roster), longest.min(*ttl))).collect();
        self.store.announce(&entries).await?;
        drop(waiting);
        let withdraw = |entry: Entry| {
            let entry = entry.encode(&roster);
            async move { self.store.withdraw(&entry).await }
        };
        stream::iter(changes.withdraw).map(Ok).try_for_each_concurrent(WITHDRAWALS, withdraw).await?;
        let is_idle = entries.is_empty() && suspects.entries().next().is_none();
        Ok(if is_idle { self.member_ttl } else { self.member_ttl / 3 })
    }
}
