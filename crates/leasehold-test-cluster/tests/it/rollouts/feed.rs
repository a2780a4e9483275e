//! A feed with one reader for each shard. A reader needs time to warm up, and publishes numbered records.

use leasehold::{BoxError, HoldError, Node, Term, shards::Shards};
use leasehold_service::{Publisher, Subscription, protocol};
use leasehold_test_cluster::Replica;
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

pub(super) const GROUP: &str = "feed";
/// Records are lost at the two ends of a term, where a reader always publishes. More between them would only slow the run.
const PUBLISH_EVERY: Duration = Duration::from_secs(30);
/// The readers of so many shards need a shared lease too.
const SHARERS: usize = 4;

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Records {}
protocol!(Records, name = "records", event = u64);

/// The result of a warm-up.
struct Cache;

/// The program of a replica. Clones share the state.
#[derive(Clone)]
pub(super) struct Feed {
    pub(super) warm_up: Duration,
    /// How long a reader takes to stop.
    pub(super) flush: Duration,
    pub(super) balances_by_load: bool,
    state: Arc<Mutex<State>>,
}

/// What the readers of all processes and the subscribers have done.
pub(super) struct State {
    pub(super) shards: Vec<Shard>,
    pub(super) figures: Figures,
}

#[derive(Clone, Default)]
pub(super) struct Shard {
    /// Its latest term.
    pub(super) term: Option<Term>,
    /// The number of the last record that was published.
    pub(super) published: u64,
    /// The number of the last record that has reached the subscriber.
    pub(super) received: u64,
    /// What its readers report.
    pub(super) load: Option<f64>,
}

impl Shard {
    pub(super) fn set_load(&mut self, load: f64) {
        self.load = Some(load);
        self.term.as_ref().unwrap().set_load(load);
    }
}

/// What a user feels. Each new term counts as a move.
#[derive(Clone, Default)]
pub(super) struct Figures {
    moves_by_shard: BTreeMap<usize, usize>,
    /// The moves after which the new reader still had to warm up.
    pub(super) cold_moves: usize,
    pub(super) first_move: Option<Instant>,
    pub(super) last_move: Option<Instant>,
    /// The most shards that a replica had after it got one.
    pub(super) largest_share: usize,
    pub(super) gaps: usize,
    pub(super) lost_records: u64,
}

impl Figures {
    pub(super) fn moves(&self) -> usize {
        self.moves_by_shard.values().sum()
    }

    pub(super) fn most_moves_of_a_shard(&self) -> usize {
        self.moves_by_shard.values().copied().max().unwrap_or(0)
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cold_moves, largest_share, gaps, lost_records, .. } = self;
        write!(
            f,
            "{} moves, {cold_moves} cold, at most {} of one shard; largest share {largest_share}; {gaps} gaps, {lost_records} lost records",
            self.moves(),
            self.most_moves_of_a_shard()
        )
    }
}

impl Feed {
    pub(super) fn new(shards: usize) -> Self {
        let state = State { shards: vec![Shard::default(); shards], figures: Figures::default() };
        Self {
            warm_up: Duration::from_secs(2),
            flush: Duration::ZERO,
            balances_by_load: false,
            state: Arc::new(Mutex::new(state)),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The `main` of a replica.
    pub(super) async fn serve(self, replica: Replica) -> Result<Shards, BoxError> {
        let count = self.state().shards.len() as u32;
        let warm_up = self.warm_up;
        let group = replica.node.shards(GROUP, count).balance_by_load(self.balances_by_load).warm_up(
            move |_| async move {
                sleep(warm_up).await;
                Ok::<_, BoxError>(Cache)
            },
        );
        let node = replica.node.clone();
        let read =
            move |shard: u32, term, events| self.clone().read(node.clone(), shard as usize, term, events);
        Ok(replica.network.serve_shard_events(group, read).await?)
    }

    async fn read(self, node: Node, shard: usize, term: Term, events: Publisher<Records>) {
        let is_warm = term.take_warmed::<Cache>().is_some();
        if term.check().is_ok() {
            self.state().on_term(shard, &term, is_warm);
        }
        if !is_warm && timeout(self.warm_up, term.quiescing()).await.is_ok() {
            return;
        }
        self.publish(shard, &term, &events);
        while !term.is_quiescing() {
            if shard >= SHARERS {
                let _ = timeout(PUBLISH_EVERY, term.quiescing()).await;
            } else if let Err(HoldError::Stopped { .. }) = wait_as_sharer(&node, &term).await {
                break;
            }
            self.publish(shard, &term, &events);
        }
        sleep(self.flush).await;
    }

    fn publish(&self, shard: usize, term: &Term, events: &Publisher<Records>) {
        let shard = &mut self.state().shards[shard];
        if events.publish(&(shard.published + 1)).is_ok() {
            shard.published += 1;
            let latest = shard.term.as_ref().map(Term::fence);
            assert_eq!(latest, Some(term.fence()), "I4: {term:?} publishes after a later term has begun");
        }
    }

    /// Checks each record that a subscriber gets, for ever.
    pub(super) async fn receive(self, shard: usize, mut events: Subscription<u64>) {
        let mut last = None;
        let mut has_gap = false;
        loop {
            let event = events.recv().await;
            let mut state = self.state();
            let Ok(event) = event else {
                tracing::info!(shard, "the subscriber has a gap");
                state.figures.gaps += 1;
                has_gap = true;
                continue;
            };
            if let Some(last) = last.replace(event.value) {
                assert!(event.value > last, "shard {shard} repeats record {}", event.value);
                let lost = event.value - last - 1;
                assert!(lost == 0 || has_gap, "shard {shard} loses {lost} records without a gap");
                state.figures.lost_records += lost;
            }
            state.shards[shard].received = event.value;
            has_gap = false;
        }
    }
}

/// Waits for the next record, or until either term is to end.
async fn wait_as_sharer(node: &Node, term: &Term) -> Result<(), HoldError> {
    let stop = |index: Term| async move {
        tokio::select! {
            biased;
            _ = term.quiescing() => {}
            _ = index.quiescing() => {}
        }
    };
    node.lease("index").shared().hold_scoped(|index| timeout(PUBLISH_EVERY, stop(index))).await.map(drop)
}

impl State {
    fn on_term(&mut self, shard: usize, term: &Term, is_warm: bool) {
        if let Some(former) = self.shards[shard].term.replace(term.clone()) {
            assert!(former.fence() < term.fence(), "I4: {term:?} begins after {former:?}");
            if !is_warm {
                tracing::info!(shard, from = %former.replica(), "a move is cold");
            }
        }
        if let Some(load) = self.shards[shard].load {
            term.set_load(load);
        }
        let share = self.shards_of(term.replica().as_str()).count();
        let figures = &mut self.figures;
        *figures.moves_by_shard.entry(shard).or_default() += 1;
        figures.cold_moves += usize::from(!is_warm);
        figures.first_move.get_or_insert_with(Instant::now);
        figures.last_move = Some(Instant::now());
        figures.largest_share = figures.largest_share.max(share);
    }

    /// The shards that a replica leads now.
    pub(super) fn shards_of(&self, replica: &str) -> impl Iterator<Item = &Shard> {
        let leads = move |term: &Term| term.replica().as_str() == replica && term.check().is_ok();
        self.shards.iter().filter(move |shard| shard.term.as_ref().is_some_and(leads))
    }
}
