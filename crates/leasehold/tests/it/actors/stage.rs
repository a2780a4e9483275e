//! What every test here needs: a store with faults, nodes on it, and a log of what they tell.

use leasehold::{
    BoxError, Election, ElectionBuilder, Fence, LeaseName, MemoryStore, Node, Position, SharedStore, Term,
    observe::{Event, Happening, WorkerOutcome},
    store::{LeaseStore, TokioClock},
};
use leasehold_core::TestWallClock;
use leasehold_testkit::{Faults, FaultyStore, steps::within};
use std::{
    future::pending,
    io,
    pin::Pin,
    sync::{Arc, Mutex, OnceLock},
    time::{Duration, SystemTime},
};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::{
    Dispatch, Level,
    subscriber::{DefaultGuard, NoSubscriber},
};
use tracing_subscriber::{filter::Targets, fmt::format::FmtSpan, layer::SubscriberExt};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The default of a lease.
pub(crate) const TTL: Duration = Duration::from_secs(10);
/// How long a claim is trusted after its last request that succeeded.
pub(crate) const TRUST: Duration = Duration::from_secs(9);

/// A memory store, faults before it, and the clock that both and all nodes follow.
pub(crate) struct Stage {
    pub(crate) clock: Arc<TokioClock>,
    pub(crate) memory: MemoryStore,
    pub(crate) store: SharedStore,
    pub(crate) faults: Faults,
    /// The time of day of all nodes that have no other.
    pub(crate) wall: TestWallClock,
}

impl Stage {
    pub(crate) fn new() -> Self {
        let clock = Arc::new(TokioClock::new());
        let memory = MemoryStore::new(clock.clone());
        let (store, faults) = FaultyStore::new(Arc::new(memory.clone()));
        // A full hour, so that slots are easy to name.
        let wall = TestWallClock::starting_at(SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_225_600));
        Self { clock, memory, store, faults, wall }
    }

    /// A stage whose store lets waiters sleep only if `can_wake` is set. That of `new` always does.
    pub(crate) fn waking(can_wake: bool) -> Self {
        let stage = Self::new();
        let (store, faults) = FaultyStore::new(super::metered::Metered::new(&stage).waking(can_wake).store());
        Self { store, faults, ..stage }
    }

    /// A node behind the faults.
    pub(crate) async fn node(&self, id: &str) -> Node {
        self.at(id, self.wall.clone()).await
    }

    /// A node behind the faults, and what it tells.
    pub(crate) async fn told(&self, id: &str) -> (Node, Log) {
        let log = Log::default();
        (self.start(id, self.store.clone(), &log, self.wall.clone()).await, log)
    }

    /// A node that no fault touches.
    pub(crate) async fn sound(&self, id: &str) -> Node {
        self.start(id, Arc::new(self.memory.clone()), &Log::default(), self.wall.clone()).await
    }

    /// A node behind faults of its own, and what it tells.
    pub(crate) async fn apart(&self, id: &str) -> (Node, Faults, Log) {
        let ((store, faults), log) = (FaultyStore::new(Arc::new(self.memory.clone())), Log::default());
        (self.start(id, store, &log, self.wall.clone()).await, faults, log)
    }

    /// A node behind the faults, on a host with a clock of its own.
    pub(crate) async fn at(&self, id: &str, wall: TestWallClock) -> Node {
        self.start(id, self.store.clone(), &Log::default(), wall).await
    }

    async fn start(&self, id: &str, store: SharedStore, log: &Log, wall: TestWallClock) -> Node {
        let log = log.clone();
        let node = Node::builder(store).replica(id).clock(self.clock.clone());
        let node = node.wall_clock(Arc::new(wall));
        node.observe(move |event| log.write(event)).start().await.unwrap()
    }

    /// Who holds the lease by the store, if anyone does.
    pub(crate) async fn holder(&self, name: &str) -> Option<String> {
        let record = self.memory.inspect(&name_of(name)).await.unwrap();
        record.claim().map(|claim| claim.replica.to_string())
    }

    /// Ends somebody's claim from outside.
    pub(crate) async fn force(&self, name: &str) {
        let by = "operator".try_into().unwrap();
        let forced = self.memory.force_release(&name_of(name), &by, "testing").await;
        assert!(matches!(forced, leasehold::store::Force::Forced { .. }), "{forced:?}");
    }
}

pub(crate) fn name_of(name: &str) -> LeaseName {
    name.try_into().unwrap()
}

/// What nodes told, and when.
#[derive(Debug, Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<(Instant, Event)>>>);

impl Log {
    pub(crate) fn write(&self, event: &Event) {
        self.0.lock().unwrap().push((Instant::now(), event.clone()));
    }

    pub(crate) fn all(&self) -> Vec<(Instant, Event)> {
        self.0.lock().unwrap().clone()
    }

    /// The names of what happened, renewals and the steps of handoffs left out.
    pub(crate) fn names(&self) -> Vec<&'static str> {
        let names = self.all().into_iter().map(|(_, event)| event.what.name());
        names.filter(|name| !matches!(*name, "renewed" | "handoff")).collect()
    }

    pub(crate) fn count(&self, name: &str) -> usize {
        self.all().iter().filter(|(_, event)| event.what.name() == name).count()
    }

    /// When something was told first.
    pub(crate) fn first(&self, wanted: impl Fn(&Happening) -> bool) -> Option<Instant> {
        self.all().iter().find(|(_, event)| wanted(&event.what)).map(|(at, _)| *at)
    }
}

/// Waits until the election leads.
pub(crate) async fn leads(election: &Election) -> Fence {
    let mut position = election.position();
    let leading = position.wait_for(|position| matches!(position, Position::Leading(_)));
    let leading = timeout(600 * SECOND, leading).await.expect("leads within ten minutes").unwrap();
    let Position::Leading(fence) = &*leading else { unreachable!() };
    *fence
}

/// Starts an election for "l" whose work never ends, and waits until it leads.
pub(crate) async fn leader_on(node: &Node) -> Election {
    let election = node.election("l").lead(|_| pending::<()>()).await.unwrap();
    leads(&election).await;
    election
}

/// Waits until the election's term is over and its worker has ended.
pub(crate) async fn rests(election: &Election) -> Option<WorkerOutcome> {
    let mut position = election.position();
    let resting = position.wait_for(|position| matches!(position, Position::Resting { .. }));
    let resting = timeout(600 * SECOND, resting).await.expect("rests within ten minutes").unwrap();
    let Position::Resting { last } = &*resting else { unreachable!() };
    last.clone()
}

/// Waits until something holds, looking each virtual millisecond; fails after a virtual minute.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..60_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(MS).await;
    }
    panic!("not within a minute: {what}");
}

/// The future of work that has no end.
pub(crate) type Endless = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;

/// Records when work was dropped, and whether its term could still be trusted then.
#[derive(Debug, Clone, Default)]
pub(crate) struct DropLog(Arc<Mutex<Vec<(Instant, bool)>>>);

impl DropLog {
    /// A value for the work to own. Its drop is recorded.
    pub(crate) fn probe(&self, term: &Term) -> DropProbe {
        DropProbe(self.clone(), Some(term.clone()))
    }

    /// The same, for work that has no access to its term.
    pub(crate) fn mark(self) -> DropProbe {
        DropProbe(self, None)
    }

    /// Work that never ends. Its drop is recorded in each term.
    pub(crate) fn work(&self) -> impl Fn(Term) -> Endless + Send + Sync + use<> {
        let drops = self.clone();
        move |term| {
            let gone = drops.probe(&term);
            Box::pin(async move {
                let _gone = gone;
                pending().await
            })
        }
    }

    /// Leads with that work, and returns its first term as well.
    pub(crate) async fn lead(&self, election: ElectionBuilder) -> (Election, Term) {
        let ((show, mut shown), work) = (mpsc::unbounded_channel(), self.work());
        let election = election.lead(move |term: Term| {
            let _ = show.send(term.clone());
            work(term)
        });
        (election.await.unwrap(), within(shown.recv()).await.unwrap())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    pub(crate) fn times(&self) -> Vec<Instant> {
        self.0.lock().unwrap().iter().map(|(at, _)| *at).collect()
    }

    pub(crate) fn only(&self) -> (Instant, bool) {
        let dropped = self.0.lock().unwrap();
        assert_eq!(dropped.len(), 1, "one work was dropped: {dropped:?}");
        dropped[0]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_empty()
    }
}

pub(crate) struct DropProbe(DropLog, Option<Term>);

impl Drop for DropProbe {
    fn drop(&mut self) {
        let is_trusted = self.1.as_ref().is_some_and(|term| term.check().is_ok());
        self.0.0.lock().unwrap().push((Instant::now(), is_trusted));
    }
}

/// The two moments are the same, but for the granularity of tokio's timers.
pub(crate) fn assert_at(at: Instant, expected: Instant) {
    let late = at.saturating_duration_since(expected);
    let early = expected.saturating_duration_since(at);
    assert!(early.is_zero() && late <= 2 * MS, "{early:?} early, {late:?} late");
}

/// What is logged on this thread.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Mutex<Vec<u8>>>);

impl Lines {
    pub(crate) fn capture() -> (Self, DefaultGuard) {
        Self::capture_from(Level::INFO)
    }

    pub(crate) fn capture_from(level: Level) -> (Self, DefaultGuard) {
        Self::capture_with(Targets::new().with_default(level), FmtSpan::NONE)
    }

    pub(crate) fn capture_target(target: &str) -> (Self, DefaultGuard) {
        Self::capture_with(Targets::new().with_target(target, Level::DEBUG), FmtSpan::NONE)
    }

    /// The end of each span is a line too.
    pub(crate) fn capture_spans() -> (Self, DefaultGuard) {
        Self::capture_with(Targets::new().with_default(Level::INFO), FmtSpan::CLOSE)
    }

    fn capture_with(targets: Targets, spans: FmtSpan) -> (Self, DefaultGuard) {
        // With only one subscriber in the process, another test's thread could disable a message for all.
        static SECOND_SUBSCRIBER: OnceLock<Dispatch> = OnceLock::new();
        SECOND_SUBSCRIBER.get_or_init(|| Dispatch::new(NoSubscriber::new()));
        let lines = Self::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
        (
            lines,
            tracing::subscriber::set_default(
                subscriber.with_span_events(spans).with_max_level(Level::TRACE).finish().with(targets),
            ),
        )
    }

    pub(crate) fn with(&self, words: &str) -> Vec<String> {
        let text = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
        text.lines().filter(|line| line.contains(words)).map(String::from).collect()
    }
}

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::Write::write(&mut *self.0.lock().unwrap(), bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Work that ends as soon as it is asked to.
pub(crate) async fn obeys(term: Term) {
    term.quiescing().await;
}
