//! Real processes on real stores. Each replica serves the counter, calls it, and subscribes to it. Callers, actors and
//! subscribers write journals, which are joined at the end.

use crate::{
    cluster::{ANY_PORT, MINUTE, SECOND, until},
    counter::{Counter, Journal, Request},
};
use leasehold::{Leader, Node, handoff::To};
use leasehold_service::{CallError, Network, Transport};
use leasehold_testkit::{
    postgres::Postgres,
    process::{Process, is_role},
    redis::Redis,
};
use rustix::process::Signal;
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fs::{self, File},
    io::Write,
    net::SocketAddr,
    sync::Arc,
};
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

const ROLE: &str = "processes::role_of_replica";

/// A port in front of a listener, whose address is known before that listener's.
pub(crate) struct Front(TcpListener);

impl Front {
    pub(crate) async fn bind() -> (Self, SocketAddr) {
        let listener = TcpListener::bind(ANY_PORT).await.unwrap();
        let address = listener.local_addr().unwrap();
        (Self(listener), address)
    }

    /// A notification cuts all connections.
    pub(crate) fn forward_to(self, address: SocketAddr) -> Arc<Notify> {
        let cut = Arc::new(Notify::new());
        let (cutting, mut connections) = (cut.clone(), JoinSet::new());
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = cutting.notified() => connections.shutdown().await,
                    Ok((mut caller, _)) = self.0.accept() => drop(connections.spawn(async move {
                        let mut server = TcpStream::connect(address).await?;
                        caller.set_nodelay(true)?;
                        server.set_nodelay(true)?;
                        tokio::io::copy_bidirectional(&mut caller, &mut server).await
                    })),
                }
            }
        });
        cut
    }
}

/// SIGUSR1 hands off, SIGUSR2 cuts connections, SIGHUP ends the callers, and SIGTERM shuts down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a process that other tests start"]
async fn role_of_replica() {
    if !is_role(ROLE) {
        return;
    }
    let [url, id, path, faults] =
        ["STORE", "REPLICA", "JOURNAL", "FAULTS"].map(|name| env::var(name).unwrap());
    let has_faults = faults == "true";
    let file = File::options().create(true).append(true).open(path).unwrap();
    let log: Journal = Arc::new(move |line| (&file).write_all(format!("{line}\n").as_bytes()).unwrap());
    let kinds = [
        SignalKind::user_defined1(),
        SignalKind::user_defined2(),
        SignalKind::hangup(),
        SignalKind::terminate(),
    ];
    let [mut handoff, mut cut, mut hangup, mut terminate] = kinds.map(|kind| signal(kind).unwrap());

    let node = Node::builder(leasehold::connect(&url).await.unwrap()).replica(&id).start().await.unwrap();
    let (front, address) = Front::bind().await;
    let network = Network::builder(&node, Transport::loopback()).listen(ANY_PORT);
    let network = if has_faults { network.advertise(address) } else { network }.start().await.unwrap();
    let wire = front.forward_to(network.local_addr().unwrap());
    let handled = log.clone();
    let journal: Journal = Arc::new(move |id| handled(&format!("handled {id}")));
    let election =
        node.election("counter").ttl(if has_faults { 2 * SECOND } else { MINUTE }).crash_witness(has_faults);
    let make = move |term, publisher| (Counter { term, publisher, journal: journal.clone() }, ());
    let election = network.serve(election, make).await.unwrap();

    let counter = network.proxy::<Counter>("counter").unwrap().timeout(MINUTE);
    let (mut events, seen) = (counter.subscribe().await.unwrap(), log.clone());
    tokio::spawn(async move {
        loop {
            seen(
                &events
                    .recv()
                    .await
                    .map_or_else(|_| "gap".into(), |e| format!("event {} {}", e.fence, e.value)),
            );
        }
    });
    let (calling, mut callers) = (watch::Sender::new(true), JoinSet::new());
    for caller in 0..3 {
        // One caller is too impatient for a takeover.
        let counter = counter.timeout(if has_faults && caller == 0 { SECOND / 50 } else { MINUTE });
        let (log, calling) = (log.clone(), calling.subscribe());
        callers.spawn(async move {
            for n in (0..).take_while(|_| *calling.borrow()) {
                let (id, began) = (format!("{}/{caller}/{n}", std::process::id()), Instant::now());
                log(&match counter.call(Request::Add(id.clone(), 1)).await {
                    Ok(count) => format!("ok {id} {count}"),
                    Err(CallError::NotDelivered(why)) => format!("not-delivered {id} {why}"),
                    Err(why) => format!("unknown {id} {why}"),
                });
                // A busy machine gets less load.
                sleep((SECOND / 50 + began.elapsed()).min(SECOND / 2)).await;
            }
        });
    }
    println!("ready");
    loop {
        tokio::select! {
            _ = handoff.recv() => println!("handoff: {:?}", election.hand_off(To::Anyone, MINUTE, "a test").await),
            _ = cut.recv() => wire.notify_one(),
            _ = hangup.recv() => {
                calling.send_replace(false);
                while callers.join_next().await.is_some() {}
                println!("quiet");
            }
            _ = terminate.recv() => break,
        }
    }
    let _ = node.shutdown(MINUTE).await;
    // At once, so that only the shutdown can have sent the last replies.
    std::process::exit(0);
}

struct Fleet {
    url: String,
    has_faults: bool,
    dir: TempDir,
    started: usize,
    replicas: BTreeMap<String, (Process, usize)>,
    leaders: watch::Receiver<Option<Leader>>,
    _observer: Node,
}

impl Fleet {
    async fn new(url: &str, has_faults: bool) -> Self {
        let (observer, dir) = (Node::connect(url).await.unwrap(), tempfile::tempdir().unwrap());
        let (leaders, replicas) = (observer.leaders("counter").unwrap(), BTreeMap::new());
        let mut fleet =
            Self { url: url.into(), has_faults, dir, started: 0, replicas, leaders, _observer: observer };
        for id in ["a", "b", "c"] {
            fleet.start(id).await;
        }
        fleet
    }

    async fn start(&mut self, id: &str) {
        let mut command = Process::role(ROLE);
        command.env("STORE", &self.url).env("REPLICA", id).env("FAULTS", self.has_faults.to_string());
        let mut process =
            Process::spawn(command.env("JOURNAL", self.dir.path().join(self.started.to_string()))).unwrap();
        process.line("ready", MINUTE).await;
        self.replicas.insert(id.into(), (process, self.started));
        self.started += 1;
    }

    fn process(&mut self, id: &str) -> &mut Process {
        &mut self.replicas.get_mut(id).unwrap().0
    }

    async fn leader_above(&mut self, fence: u64) -> (String, u64) {
        let leader =
            self.leaders.wait_for(|leader| leader.as_ref().is_some_and(|leader| leader.fence.get() > fence));
        let leader = timeout(MINUTE, leader).await.unwrap().unwrap().clone().unwrap();
        (leader.replica.to_string(), leader.fence.get())
    }

    fn journal(&self, number: usize) -> String {
        let mut text = fs::read_to_string(self.dir.path().join(number.to_string())).unwrap();
        // A line may be half written.
        text.truncate(text.rfind('\n').unwrap_or(0));
        text
    }

    /// Waits until every replica has had a new answer, and an event of at least the present term.
    async fn progress(&mut self) {
        let (_, fence) = self.leader_above(0).await;
        let marks: Vec<_> = self.replicas.values().map(|(_, n)| (*n, self.journal(*n).len())).collect();
        for (number, mark) in marks {
            until(|| {
                let news = &self.journal(number)[mark..];
                news.contains("\nok ") && events(news).any(|event| event.is_some_and(|(of, _)| of >= fence))
            })
            .await;
        }
    }

    async fn quiet(&mut self, id: &str) {
        self.process(id).signal(Signal::HUP);
        self.process(id).line("quiet", MINUTE).await;
    }

    /// Checks what holds under any fault, and returns all journals.
    async fn finish(mut self) -> String {
        for id in ["a", "b", "c"] {
            self.quiet(id).await;
        }
        let journals: Vec<_> = (0..self.started).map(|number| self.journal(number)).collect();
        for journal in &journals {
            let events: Vec<_> = events(journal).collect();
            assert!(events.iter().flatten().is_sorted_by(|a, b| a < b), "I1: {events:?}");
            for pair in events.windows(2) {
                if let [Some((old, before)), Some((new, after))] = *pair {
                    // A term without a note counts from the start.
                    assert!(
                        after == before + 1 || (new > old && after == 1),
                        "I13: a loss without a gap: {pair:?}"
                    );
                }
            }
        }
        let all = journals.join("\n");
        let mut handled = BTreeSet::new();
        column(&all, "handled", 1).for_each(|id| assert!(handled.insert(id), "I13: {id} ran twice"));
        column(&all, "ok", 1)
            .for_each(|id| assert!(handled.contains(id), "{id} was answered, but did not run"));
        column(&all, "not-delivered", 1)
            .for_each(|id| assert!(!handled.contains(id), "I13: {id} was not delivered, but ran"));
        println!(
            "{:?}",
            ["ok", "not-delivered", "unknown", "gap"].map(|kind| (kind, column(&all, kind, 0).count()))
        );
        all
    }
}

fn column<'a>(journal: &'a str, kind: &'a str, at: usize) -> impl Iterator<Item = &'a str> {
    journal
        .lines()
        .filter(move |line| line.starts_with(kind))
        .map(move |line| line.split(' ').nth(at).unwrap())
}

/// Fence tokens and values. `None` is a gap.
fn events(journal: &str) -> impl Iterator<Item = Option<(u64, u64)>> {
    journal.lines().filter(|line| *line == "gap" || line.starts_with("event ")).map(|line| {
        let (fence, value) = line.strip_prefix("event ")?.split_once(' ')?;
        Some((fence.parse().unwrap(), value.parse().unwrap()))
    })
}

async fn planned(url: &str) {
    let mut fleet = Fleet::new(url, false).await;
    let (mut handoffs, mut before) = (0, 0);
    while handoffs < 101 {
        let (id, fence) = fleet.leader_above(before).await;
        // Most terms are as short as they can be.
        if handoffs % 4 == 0 {
            fleet.progress().await;
        }
        fleet.process(&id).signal(Signal::USR1);
        if fleet.process(&id).line("handoff:", 2 * MINUTE).await.contains("gap: Some") {
            (handoffs, before) = (handoffs + 1, fence);
        }
    }
    for _ in 0..4 {
        let (id, fence) = fleet.leader_above(before).await;
        fleet.progress().await;
        fleet.quiet(&id).await;
        fleet.process(&id).signal(Signal::TERM);
        assert!(fleet.process(&id).exit(2 * MINUTE).await.success());
        fleet.start(&id).await;
        before = fence;
    }
    fleet.progress().await;
    let all = fleet.finish().await;
    assert_eq!(
        all.lines().find(|line| ["unknown", "not-delivered", "gap"].iter().any(|bad| line.starts_with(bad))),
        None
    );
    let mut counts: Vec<usize> = column(&all, "ok", 2).map(|count| count.parse().unwrap()).collect();
    counts.sort_unstable();
    assert!(counts.into_iter().eq(1..=column(&all, "handled", 1).count()), "a note lacks an answered call");
}

async fn faulty(url: &str) {
    let mut fleet = Fleet::new(url, true).await;
    let rounds = env::var("LEASEHOLD_SERVICE_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for fault in
        [Signal::USR2, Signal::KILL, Signal::USR2, Signal::STOP, Signal::USR2, Signal::KILL].repeat(rounds)
    {
        fleet.progress().await;
        let (id, fence) = fleet.leader_above(0).await;
        fleet.process(&id).signal(fault);
        if fault != Signal::USR2 {
            fleet.leader_above(fence).await;
        }
        if fault == Signal::KILL {
            fleet.start(&id).await;
        }
        fleet.process(&id).resume();
    }
    fleet.progress().await;
    let all = fleet.finish().await;
    assert!(all.contains("\nunknown ") || all.contains("\ngap"), "the faults were felt");
}

macro_rules! on_stores {
    ($($name:ident = $test:ident;)*) => { $(mod $name {
        use super::*;

        #[tokio::test]
        async fn sqlite() {
            let dir = tempfile::tempdir().unwrap();
            $test(&format!("sqlite:{}", dir.path().join("leases.db").display())).await;
        }

        #[tokio::test]
        async fn redis() {
            let server = Redis::new().start().await.unwrap();
            $test(&server.url()).await;
        }

        #[tokio::test]
        async fn postgres() {
            let server = Postgres::new().start().await.unwrap();
            $test(&format!("{}?migrate=yes", server.url())).await;
        }
    })* };
}

on_stores! {
    handoffs_and_restarts_fail_no_call_and_skip_no_event = planned;
    kills_pauses_and_cuts_run_no_call_twice_and_no_refused_one = faulty;
}
