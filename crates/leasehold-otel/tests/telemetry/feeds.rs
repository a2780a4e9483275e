//! The gauges and spans of real consumers on SQLite.

use crate::{
    rig::{ANY, Rig, SECOND, scrape, value},
    traces::{named, traced},
};
use leasehold::{
    BoxError, Election, FencedError, Node, Term,
    feed::{Consumer, Gap, Handler, Record, Source},
    ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call},
    resource::{Access, Resource},
    store::TraceContext,
};
use leasehold_core::internal::feed::destination::{Destination, Key, Row};
use leasehold_fence::sqlite::{Database, Opened, Transaction};
use leasehold_otel::{Telemetry, opentelemetry_sdk::trace::Sampler};
use leasehold_testkit::{
    collector::Collector,
    steps::{PATIENCE, poll},
};
use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};
use tracing::{Span, info_span};
use tracing_subscriber::layer::SubscriberExt;

const STALLED: &str = "leasehold_feed_stalled_seconds";
const LAG: &str = "leasehold_feed_lag_seconds";
const RECORDS: &str = "leasehold_feed_records_total";

/// What a record does to the consumer.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Good,
    /// Its handler fails.
    Bad,
    /// Its handler never returns.
    Endless,
    /// A read that would begin with it finds a gap.
    Lost,
    /// A read that would begin with it never returns.
    Unreadable,
}

#[derive(Clone)]
struct List {
    name: String,
    records: Arc<Mutex<Vec<Record<Kind>>>>,
}

impl List {
    fn new(name: &str, kinds: &[Kind]) -> Self {
        let records = kinds.iter().zip(1..).map(|(kind, offset)| Record::new(offset, *kind)).collect();
        Self { name: name.to_owned(), records: Arc::new(Mutex::new(records)) }
    }

    fn edit(&self, index: usize, edit: impl FnOnce(&mut Record<Kind>)) {
        edit(&mut self.records.lock().unwrap()[index]);
    }
}

impl Source for List {
    type Value = Kind;

    fn name(&self) -> &str {
        &self.name
    }

    async fn read(&self, after: Option<&str>, limit: usize) -> Result<Vec<Record<Kind>>, BoxError> {
        let done = after.map_or(Ok(0), str::parse)?;
        let records: Vec<_> = self.records.lock().unwrap().iter().skip(done).take(limit).cloned().collect();
        match records.first().map(|record| record.value) {
            Some(Kind::Lost) => Err(Gap::new("trimmed", None).into()),
            Some(Kind::Unreadable) => pending().await,
            _ => Ok(records),
        }
    }
}

/// Keeps the span of each call for ever, as a message in a mailbox would.
struct Hoarder;

impl Actor for Hoarder {
    type Msg = RpcReplyPort<()>;
    type State = Vec<Span>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<Vec<Span>, ActorProcessingErr> {
        Ok(Vec::new())
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        reply: Self::Msg,
        spans: &mut Vec<Span>,
    ) -> Result<(), ActorProcessingErr> {
        spans.push(Span::current());
        drop(info_span!("actor"));
        Ok(reply.send(())?)
    }
}

#[derive(Default)]
struct Ledger {
    actor: Option<ActorRef<RpcReplyPort<()>>>,
}

impl Handler<Transaction, Kind> for Ledger {
    async fn prepare(&self, records: &[Record<Kind>]) -> Result<(), BoxError> {
        if records[0].value == Kind::Endless {
            pending::<()>().await;
        }
        if let Some(actor) = &self.actor {
            call!(actor, |reply| reply)?;
        }
        Ok(())
    }

    async fn write(
        &self,
        _: &mut Transaction,
        records: &[Record<Kind>],
        (): &mut (),
    ) -> Result<(), BoxError> {
        drop(info_span!("write"));
        if records.iter().any(|record| record.value == Kind::Bad) {
            Err("a bad record".into())
        } else {
            Ok(())
        }
    }
}

fn database() -> Database {
    Database::new(rusqlite::Connection::open_in_memory().unwrap())
}

fn consumer(term: &Term, list: &List, database: &Database) -> Consumer<Database, List, Ledger> {
    let consumer = Consumer::new(term.clone(), "ledger", list.clone(), database.clone(), Ledger::default());
    consumer.start_at_oldest().timeout(3600 * SECOND).poll(5 * SECOND)
}

async fn elect(node: &Node, list: &List, batch: usize) -> Election {
    let list = list.clone();
    let database = database();
    node.election("books")
        .lead(move |term| consumer(&term, &list, &database).batch(batch).run())
        .await
        .unwrap()
}

pub(crate) async fn stalled_consumer(node: &Node) -> Election {
    elect(node, &List::new("events", &[Kind::Bad]), 1).await
}

#[expect(clippy::disallowed_methods, reason = "records have wall-clock times")]
fn now() -> SystemTime {
    SystemTime::now()
}

fn series<'a>(page: &'a str, name: &str) -> Vec<&'a str> {
    page.lines().filter(|line| line.starts_with(name)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_gauges_rise_during_a_stall_show_its_cause_and_vanish_at_the_end() {
    let rig = Rig::with_page();
    let node = rig.node("a").await;
    let list = List::new("events", &[Kind::Good, Kind::Good, Kind::Bad]);
    list.edit(2, |record| record.time = Some(now() - 100 * SECOND));
    let _election = elect(&node, &list, 100).await;

    let partition = [("lease", "books"), ("replica", "a"), ("consumer", "ledger"), ("source", "events")];
    let stall = [&partition[..], &[("stall", "record")]].concat();
    let first = rig.metrics_after(10 * SECOND).await;
    let second = rig.metrics_after(20 * SECOND).await;
    assert_eq!(value(&first, STALLED, &stall).map(f64::round), Some(10.0), "{first}");
    assert_eq!(value(&second, STALLED, &stall).map(f64::round), Some(30.0), "{second}");
    assert!(value(&first, LAG, &partition) >= Some(100.0), "{first}");
    assert!(value(&second, LAG, &partition) > value(&first, LAG, &partition));
    assert_eq!(value(&second, RECORDS, &[("lease", "books"), ("consumer", "ledger")]), Some(2.0));
    // No other replica has committed the record, so it says nothing about this one.
    assert_ne!(value(&second, "leasehold_unfit", &[("lease", "books"), ("cause", "database")]), Some(1.0));

    list.edit(2, |record| record.value = Kind::Good);
    let page = rig.metrics_after(20 * SECOND).await;
    assert!(value(&page, STALLED, &[("stall", "none")]).unwrap() <= 5.0, "{page}");
    assert_eq!(value(&page, LAG, &[]), Some(0.0));
    assert_eq!(value(&page, RECORDS, &[]), Some(3.0));
    assert!(!page.contains("source=\"events\""), "{page}");

    let _ = node.shutdown(PATIENCE).await;
    let page = rig.metrics_after(SECOND).await;
    assert!(series(&page, STALLED).is_empty() && series(&page, LAG).is_empty(), "{page}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_has_no_cause_and_a_record_from_the_future_no_lag() {
    let rig = Rig::with_page();
    let list = List::new("events", &[Kind::Endless]);
    list.edit(0, |record| record.time = Some(now() + 3600 * SECOND));
    let _election = elect(&rig.node("a").await, &list, 1).await;
    let page = rig.metrics_after(130 * SECOND).await;
    let labels = [("source", "events"), ("stall", "none")];
    assert_eq!(value(&page, STALLED, &labels).map(f64::round), Some(130.0), "{page}");
    assert_eq!(value(&page, LAG, &[]), Some(0.0));
}

#[tokio::test(start_paused = true)]
async fn the_lag_of_a_backlog_lasts_between_its_batches() {
    let rig = Rig::with_page();
    let list = List::new("events", &[Kind::Good, Kind::Unreadable]);
    list.edit(0, |record| record.time = Some(now() - 100 * SECOND));
    let _election = elect(&rig.node("a").await, &list, 1).await;
    let page = rig.metrics_after(SECOND).await;
    assert_eq!(value(&page, RECORDS, &[]), Some(1.0));
    assert!(value(&page, LAG, &[("source", "events")]) >= Some(100.0), "{page}");
}

/// SQLite behind a switch, because a file has no outages.
#[derive(Clone)]
struct Remote {
    database: Database,
    is_down: Arc<AtomicBool>,
}

impl Resource for Remote {
    type Handle = Opened;

    async fn open(&self, access: Access) -> Result<Opened, FencedError> {
        self.probe().await?;
        self.database.open(access).await
    }

    async fn probe(&self) -> Result<(), FencedError> {
        if self.is_down.load(Relaxed) { Err(FencedError::unknown("connection refused")) } else { Ok(()) }
    }
}

impl Destination for Remote {
    type Transaction = Transaction;

    async fn begin(opened: &Opened, _: Option<std::time::Duration>) -> Result<Transaction, FencedError> {
        opened.begin().await
    }

    async fn load(&self, tx: &mut Transaction, key: &Key) -> Result<Row, FencedError> {
        self.database.load(tx, key).await
    }

    async fn consumers_of(
        &self,
        tx: &mut Transaction,
        source: &str,
    ) -> Result<Vec<(String, Row)>, FencedError> {
        self.database.consumers_of(tx, source).await
    }

    async fn swap(&self, tx: &mut Transaction, key: &Key, from: &str, to: &Row) -> Result<bool, FencedError> {
        self.database.swap(tx, key, from, to).await
    }

    async fn commit(tx: Transaction) -> Result<(), FencedError> {
        tx.commit().await
    }

    async fn peek(&self, key: &Key) -> Result<Option<Row>, FencedError> {
        self.database.peek(key).await
    }
}

#[tokio::test(start_paused = true)]
async fn shards_that_wait_for_their_database_show_that_cause() {
    let rig = Rig::with_page();
    let is_down = Arc::new(AtomicBool::new(true));
    let remote = Remote { database: database(), is_down: is_down.clone() };
    let group = rig.node("a").await.shards("books", 2).lead(move |shard, term| {
        let list = List::new(&format!("events:{shard}"), &[]);
        Consumer::new(term, "ledger", list, remote.clone(), Ledger::default()).run()
    });
    let _group = group.await.unwrap();
    let page = rig.metrics_after(130 * SECOND).await;
    for source in ["events:0", "events:1"] {
        assert!(value(&page, STALLED, &[("source", source), ("stall", "database")]) > Some(120.0), "{page}");
    }
    is_down.store(false, Relaxed);
    let page = rig.metrics_after(20 * SECOND).await;
    assert_eq!(series(&page, STALLED).len(), 1, "{page}");
    assert!(value(&page, STALLED, &[("stall", "none")]).unwrap() < 1.0, "{page}");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_consumer_leaves_the_gauges_of_its_successor() {
    let rig = Rig::with_page();
    let guard = rig.node("a").await.lease("books").acquire().await.unwrap();
    let list = List::new("events", &[Kind::Endless]);
    let database = database();
    let old = tokio::spawn(consumer(guard.term(), &list, &database).run());
    tokio::time::sleep(10 * SECOND).await;
    let new = tokio::spawn(consumer(guard.term(), &list, &database).run());
    assert_eq!(value(&rig.metrics_after(SECOND).await, STALLED, &[]).map(f64::round), Some(11.0));
    old.abort();
    assert_eq!(value(&rig.metrics_after(SECOND).await, STALLED, &[]).map(f64::round), Some(2.0));
    new.abort();
    assert_eq!(value(&rig.metrics_after(SECOND).await, STALLED, &[]), None);
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_group_share_a_series_unless_they_stall() {
    let rig = Rig::with_page();
    let database = database();
    let group = rig.node("a").await.shards("books", 4).lead(move |shard, term| {
        let list = List::new(&format!("events:{shard}"), &[if shard == 2 { Kind::Lost } else { Kind::Good }]);
        consumer(&term, &list, &database).run()
    });
    let _group = group.await.unwrap();
    let page = rig.metrics_after(30 * SECOND).await;
    assert_eq!(series(&page, STALLED).len(), 2, "{page}");
    assert!(value(&page, STALLED, &[("lease", "books"), ("source", "events:2"), ("stall", "gap")]).is_some());
    assert!(value(&page, STALLED, &[("lease", "books"), ("stall", "none")]).is_some());
    assert_eq!(value(&page, RECORDS, &[("lease", "books")]), Some(3.0));
}

/// The SDK has room for 2,000 series.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn no_limit_on_series_hides_a_stall() {
    let rig = Rig::start(Telemetry::builder("test").prometheus(ANY).lease_names(0));
    let guard = rig.node("a").await.lease("books").acquire().await.unwrap();
    let database = database();
    let spawn =
        |name: &str, kind| tokio::spawn(consumer(guard.term(), &List::new(name, &[kind]), &database).run());
    for partition in 0..2_100 {
        spawn(&format!("slow:{partition}"), Kind::Endless);
    }
    tokio::time::sleep(70 * SECOND).await;
    spawn("newest", Kind::Lost);
    let page = rig.metrics_after(10 * SECOND).await;
    assert!(!page.contains("otel_metric_overflow"));
    assert_eq!(series(&page, STALLED).len(), 502);
    let labels = [("lease", "other"), ("consumer", "ledger"), ("stall", "gap")];
    assert_eq!(value(&page, STALLED, &labels).map(f64::round), Some(10.0));
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_keeps_ending_counts_as_a_failing_worker() {
    let rig = Rig::with_page();
    let _election = elect(&rig.node("a").await, &List::new("events", &[]), 0).await;
    // The alert needs an increase in each five minutes.
    let mut last = None;
    for _ in 0..3 {
        let failures = value(&rig.metrics_after(240 * SECOND).await, "leasehold_worker_failures_total", &[]);
        assert!(failures > last, "{failures:?} after {last:?}");
        last = failures;
    }
}

fn trace(id: u8, is_sampled: bool) -> TraceContext {
    TraceContext::parse(&format!("00-{id:032x}-{id:016x}-0{}", u8::from(is_sampled)))
}

fn link(id: u8) -> (String, String) {
    (format!("{id:032x}"), format!("{id:016x}"))
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_a_trace_that_links_its_records_and_contains_its_handler() {
    let (collector, rig, _subscribed) = traced();
    let list = List::new("events", &[Kind::Good, Kind::Good, Kind::Bad]);
    list.edit(0, |record| record.trace = trace(1, true));
    list.edit(1, |record| record.trace = trace(2, true));
    let (actor, _) = Actor::spawn(None, Hoarder, ()).await.unwrap();
    let database = database();
    let election = rig.node("a").await.election("books").lead(move |term| {
        let ledger = Ledger { actor: Some(actor.clone()) };
        Consumer::new(term, "ledger", list.clone(), database.clone(), ledger).start_at_oldest().batch(2).run()
    });
    let _election = election.await.unwrap();
    tokio::time::sleep(SECOND).await;
    // The consumer runs on, and the actor still has the spans. So only those that were ended are sent.
    rig.telemetry.shutdown_blocking(PATIENCE).unwrap();

    let spans = collector.spans();
    let batches = named(&spans, "feed.batch");
    let [good, bad, ..] = batches[..] else { panic!("{spans:#?}") };
    assert_eq!(good.links, [link(1), link(2)]);
    for (key, value) in
        [("consumer", "ledger"), ("source", "events"), ("offset", "2"), ("outcome", "committed")]
    {
        assert_eq!(good.attributes[key], value);
    }
    assert_eq!(good.kind, "SPAN_KIND_CONSUMER");
    assert_eq!(good.error, None);
    assert_eq!(bad.error.as_deref(), Some("a bad record"));
    assert_eq!(bad.attributes["error.type"], "record");
    assert_ne!(good.trace, bad.trace);
    for batch in [good, bad] {
        assert_eq!(batch.parent, "");
        for child in ["actor", "write"] {
            assert!(named(&spans, child).iter().any(|span| span.parent == batch.id), "{child}: {spans:#?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sampled_record_is_linked_before_those_whose_flags_only_say_random() {
    let (collector, rig, _subscribed) = traced();
    let list = List::new("events", &[Kind::Good; 200]);
    for id in 1..200_u8 {
        let random = TraceContext::parse(&format!("00-{id:032x}-{id:016x}-02"));
        list.edit(usize::from(id - 1), |record| record.trace = random);
    }
    list.edit(199, |record| record.trace = trace(200, true));
    let _election = elect(&rig.node("a").await, &list, 200).await;
    tokio::time::sleep(SECOND).await;
    rig.telemetry.shutdown_blocking(PATIENCE).unwrap();
    assert!(named(&collector.spans(), "feed.batch")[0].links.contains(&link(200)));
}

#[tokio::test]
async fn a_batch_is_kept_for_a_sampled_record() {
    let collector = Collector::start().unwrap();
    let sampler = Sampler::ParentBased(Box::new(Sampler::AlwaysOff));
    let setup = Telemetry::builder("test").otlp(collector.url()).prometheus(ANY).sampler(sampler);
    let rig = Rig::start(setup.keep_leader_changes());
    let _subscribed =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(rig.telemetry.layer()));
    let list = List::new("events", &[Kind::Good; 3]);
    list.edit(0, |record| record.trace = trace(1, false));
    list.edit(1, |record| record.trace = trace(2, true));
    let _election = elect(&rig.node("a").await, &list, 1).await;
    let is_done = || value(&scrape(rig.page(), "/metrics").1, RECORDS, &[]) == Some(3.0);
    poll("three records", async || is_done().then_some(())).await;
    rig.telemetry.shutdown_blocking(PATIENCE).unwrap();

    let spans = collector.spans();
    let [batch] = named(&spans, "feed.batch")[..] else { panic!("{spans:#?}") };
    assert_eq!(batch.links, [link(2)]);
    let [write] = named(&spans, "write")[..] else { panic!("{spans:#?}") };
    assert_eq!(write.parent, batch.id);
}
