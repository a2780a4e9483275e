//! Real processes on PostgreSQL, which are replaced one by one as their `/readyz` allows.

use crate::rig::{ANY, scrape, value};
use leasehold::{Node, Term};
use leasehold_otel::Telemetry;
use leasehold_testkit::{
    postgres::Postgres,
    process::{Process, Signal, is_role},
    steps::PATIENCE,
};
use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::{Instant, sleep};

const ROLE: &str = "deploy::role_of_a_reader";
const SHARDS: u32 = 12;
const REPLICAS: usize = 3;
const LOAD: Duration = Duration::from_secs(15);
/// This leaves 6 s for the search, so a shard that is handed to a cold member stands still for 9 s.
const STOP_WITHIN: Duration = Duration::from_secs(14);
/// A handoff takes milliseconds. The rest is for processes that stall.
const LONGEST_GAP: Duration = Duration::from_secs(4);

struct Reader {
    process: Process,
    page: SocketAddr,
}

impl Reader {
    async fn start(store: &str) -> Self {
        let mut process = Process::spawn(Process::role(ROLE).env("STORE", store)).unwrap();
        let line = process.line("answers at", PATIENCE).await;
        Self { process, page: line.rsplit(' ').next().unwrap().parse().unwrap() }
    }

    fn copies(&self) -> f64 {
        value(&scrape(self.page, "/metrics").1, "leasehold_standbys_warm", &[]).unwrap_or(0.0)
    }
}

/// Waits for something that takes several loads.
async fn until_loaded(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < 6 * LOAD + PATIENCE, "this has not happened: {what}");
        sleep(Duration::from_millis(250)).await;
    }
}

/// Returns the time from the end of each worker to the start of the next one of its shard.
fn gaps(output: &str) -> Vec<Duration> {
    let mut histories = BTreeMap::<&str, Vec<(u64, &str)>>::new();
    for line in output.lines().filter_map(|line| line.strip_prefix("shard ")) {
        let [shard, step, micros] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        histories.entry(shard).or_default().push((micros.parse().unwrap(), step));
    }
    let mut gaps = Vec::new();
    for history in histories.values_mut() {
        history.sort_unstable();
        assert_eq!(history.last().unwrap().1, "begins", "a shard stays unserved: {history:?}");
        for pair in history[1..].chunks(2) {
            let [(end, "ends"), (start, "begins")] = *pair else { panic!("I4: {history:?}") };
            gaps.push(Duration::from_micros(start - end));
        }
    }
    gaps
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn extended_real_deadline_no_shard_waits_for_a_load_in_a_deploy() {
    let server = Postgres::new().start().await.unwrap();
    let store = format!("{}?migrate=true", server.url());
    let mut readers = VecDeque::new();
    for _ in 0..REPLICAS {
        readers.push_back(Reader::start(&store).await);
    }
    let has_all_copies =
        |readers: &VecDeque<Reader>| readers.iter().map(Reader::copies).sum::<f64>() >= SHARDS.into();
    until_loaded("each shard has a copy", || has_all_copies(&readers)).await;

    let mut stopping = Vec::new();
    for _ in 0..REPLICAS {
        let new = Reader::start(&store).await;
        until_loaded("the new replica is ready", || scrape(new.page, "/readyz").0 == 200).await;
        readers.push_back(new);
        let old = readers.pop_front().unwrap().process;
        old.signal(Signal::TERM);
        stopping.push(old);
    }
    let mut output = String::new();
    for mut old in stopping {
        assert!(old.exit(STOP_WITHIN + PATIENCE).await.success(), "{}", old.report());
        output += &old.printed().0;
    }
    let whole_output =
        || readers.iter().fold(output.clone(), |text, new| text + &new.process.stdout().text() + "\n");
    let gaps = gaps_once_served(whole_output).await;
    let longest = gaps.iter().max().unwrap();
    println!(
        "{} moves, unserved for {:?} in all, and at most {longest:?}",
        gaps.len(),
        gaps.iter().sum::<Duration>()
    );
    assert!(gaps.len() >= SHARDS as usize && *longest < LONGEST_GAP, "I35: {gaps:?}");
}

/// Returns the gaps as of a moment in which no shard is between two workers.
async fn gaps_once_served(read_output: impl Fn() -> String) -> Vec<Duration> {
    leasehold_testkit::steps::poll("each shard is served", async || {
        let output = read_output();
        let served = output.matches(" begins ").count().saturating_sub(output.matches(" ends ").count());
        (served == SHARDS as usize).then(|| gaps(&output))
    })
    .await
}

async fn read(shard: u32, term: Term) {
    let say = |step| println!("shard {shard} {step} {}", UNIX_EPOCH.elapsed().unwrap().as_micros());
    // The very first term has nothing to load.
    if term.take_warmed::<()>().is_none() && term.predecessor().ended().is_some() {
        sleep(LOAD).await;
    }
    say("begins");
    term.quiescing().await;
    say("ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a role that another test runs as a process"]
async fn role_of_a_reader() {
    if !is_role(ROLE) {
        return;
    }
    let has_joined = Arc::new(AtomicBool::new(false));
    let probed = has_joined.clone();
    let setup = Telemetry::builder("reader").prometheus(ANY).ready(move || probed.load(Ordering::Relaxed));
    let telemetry = setup.start().unwrap();
    let store = leasehold::connect(&std::env::var("STORE").unwrap()).await.unwrap();
    let node = telemetry.observe(Node::builder(store)).start().await.unwrap();
    let group = node.shards("feeds", SHARDS).ttl(Duration::from_secs(30)).move_within(3 * LOAD);
    let _group = group.warm_up(|_| sleep(LOAD)).keep_warm(true).lead(read).await.unwrap();
    has_joined.store(true, Ordering::Relaxed);
    println!("answers at {}", telemetry.metrics_address().unwrap());
    telemetry.run(&node, STOP_WITHIN, std::future::pending::<()>()).await.unwrap();
}
