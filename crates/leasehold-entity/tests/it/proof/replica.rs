//! The entity, the process that serves it, and the traps that hold that process at a commit until the test has struck.

use super::{
    history::{CallId, Summary},
    relay::Relay,
};
use leasehold::{BoxError, Node, observe::Measurement};
use leasehold_entity::{Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, protocol};
use leasehold_testkit::{
    process::{Process, is_role},
    steps::{PATIENCE, eventually},
};
use serde::{Deserialize, Serialize};
use std::{
    env, io,
    os::unix::process::CommandExt,
    process::Stdio,
    sync::{Condvar, Mutex},
    thread,
    time::Duration,
};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{Subscriber, span};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    layer::Context,
    prelude::*,
};

const ROLE: &str = "proof::replica::role_of_replica";
const OVERDRAFT: i64 = 100;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct List {
    pub(super) ids: Vec<CallId>,
    pub(super) balance: i64,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Msg {
    Append(CallId, Reply<Summary>),
    AppendAndFail(CallId, Reply<Summary>),
    Read(Reply<Summary>),
    /// Appends here, and by a deposit at the other key. It fails beyond the overdraft, after it has sent.
    Transfer(CallId, String, i64, Reply<Summary>),
    /// Sends a deposit of nothing, and changes no state.
    Forward(CallId, String, Reply<Summary>),
    Deposit(CallId, i64, Reply<Summary>),
}

protocol!(Msg, name = "list");

impl Entity for List {
    const KIND: &str = "list";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        TRAP.arm();
        let (id, reply, result) = match msg {
            Msg::Append(id, reply) => (Some(id), reply, Ok(())),
            Msg::AppendAndFail(id, reply) => (Some(id), reply, Err("as it was asked to".into())),
            Msg::Read(reply) => (None, reply, Ok(())),
            Msg::Transfer(id, to, amount, reply) => {
                turn.send::<Self>(to, Msg::Deposit(id, amount, Reply::none()));
                self.balance -= amount;
                (Some(id), reply, if self.balance < -OVERDRAFT { Err("overdrawn".into()) } else { Ok(()) })
            }
            Msg::Forward(id, to, reply) => {
                turn.send::<Self>(to, Msg::Deposit(id, 0, Reply::none()));
                (None, reply, Ok(()))
            }
            Msg::Deposit(id, amount, reply) => {
                self.balance += amount;
                (Some(id), reply, Ok(()))
            }
        };
        self.ids.extend(id);
        reply.send(Summary::of(&self.ids));
        result
    }
}

#[derive(Clone, Copy)]
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) shards: u32,
    pub(super) replacing: Option<&'static str>,
    pub(super) ttl: Duration,
    pub(super) max_cached: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Point {
    /// The lease was checked, and the batch is not yet sent.
    BeforeCommit,
    /// The database has answered, and no caller has been told.
    AfterCommit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TrapState {
    Open,
    /// It waits for a turn, so that it does not catch a claim.
    Set(Point),
    Armed(Point),
    Sprung,
}

struct Trap(Mutex<TrapState>, Condvar);

static TRAP: Trap = Trap(Mutex::new(TrapState::Open), Condvar::new());

impl Trap {
    /// Each line of the input sets the trap, or opens it.
    fn obey_input(&self) {
        for line in io::stdin().lines() {
            let point: Option<Point> = serde_json::from_str(&line.unwrap()).unwrap();
            let mut state = self.0.lock().unwrap();
            *state = point.map_or(TrapState::Open, TrapState::Set);
            // Under the lock, so that it comes before the lines that the order causes.
            println!("obeyed");
            self.1.notify_all();
        }
    }

    fn arm(&self) {
        let mut state = self.0.lock().unwrap();
        if let TrapState::Set(point) = *state {
            *state = TrapState::Armed(point);
        }
    }

    /// Blocks the one thread of the runtime. A signal to itself could reach another thread first, and let this one run on.
    fn pass(&self, point: Point) {
        let mut state = self.0.lock().unwrap();
        if *state == TrapState::Armed(point) {
            *state = TrapState::Sprung;
            println!("trapped");
            drop(self.1.wait_while(state, |state| *state == TrapState::Sprung).unwrap());
        }
    }
}

struct CommitSpans;

impl<S: Subscriber> Layer<S> for CommitSpans {
    fn on_new_span(&self, span: &span::Attributes<'_>, _: &span::Id, _: Context<'_, S>) {
        if span.metadata().name() == "entity.commit" {
            TRAP.pass(Point::BeforeCommit);
        }
    }
}

fn report(measurement: &Measurement<'_>) {
    match measurement {
        Measurement::EntityTurn { outcome: "repeated", .. } => println!("answered from a receipt"),
        Measurement::EntityCommit { outcome, .. } => {
            println!("commit {outcome}");
            TRAP.pass(Point::AfterCommit);
        }
        _ => {}
    }
}

#[tokio::test]
#[ignore = "a process that other tests start"]
async fn role_of_replica() {
    if !is_role(ROLE) {
        return;
    }
    let [name, leases, database, advertise, group, shards, ttl, cached] =
        ["REPLICA", "LEASES", "DATABASE", "ADVERTISE", "GROUP", "SHARDS", "TTL", "CACHED"]
            .map(|name| env::var(name).unwrap());
    let log = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(false);
    // Tests wait for the events of single shards.
    let filter =
        Targets::new().with_default(LevelFilter::INFO).with_target("leasehold::event", LevelFilter::DEBUG);
    tracing_subscriber::registry().with(filter).with(CommitSpans).with(log).init();
    thread::spawn(|| TRAP.obey_input());
    let mut terminate = signal(SignalKind::terminate()).unwrap();

    let node = Node::builder(leasehold::connect(&leases).await.unwrap()).replica(name).measure(report);
    let node = node.start().await.unwrap();
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").advertise(advertise);
    let network = network.start().await.unwrap();
    println!("listening {}", network.local_addr().unwrap());
    let mut host =
        Storage::connect(&database).await.unwrap().host::<List>(()).max_cached(cached.parse().unwrap());
    if let Ok(former) = env::var("REPLACING") {
        host = host.replacing(former);
    }
    let ttl = Duration::from_secs(ttl.parse().unwrap());
    let shards = node.shards(group, shards.parse().unwrap()).ttl(ttl).crash_witness(true);
    let shards = host.serve(&network, shards).await.unwrap();
    println!("ready");

    let mut reported = 0;
    while tokio::time::timeout(Duration::from_millis(20), terminate.recv()).await.is_err() {
        let leading = shards.leading().len();
        if std::mem::replace(&mut reported, leading) != leading {
            println!("leading {leading}");
        }
    }
    let _ = node.shutdown(2 * PATIENCE).await;
    // At once, so that only the shutdown can have sent the last replies.
    std::process::exit(0);
}

/// The test's side of a replica.
pub(super) struct Replica {
    pub(super) name: String,
    pub(super) process: Process,
    /// Between the callers and this replica.
    pub(super) calls: Relay,
}

impl Replica {
    pub(super) async fn start(name: String, leases: &str, database: &str, group: Group) -> Self {
        let (calls, mut command) = (Relay::start("\"digest\"").await, Process::role(ROLE));
        command.env("REPLICA", &name).env("LEASES", leases).env("DATABASE", database);
        command.env("ADVERTISE", calls.addr.to_string()).env("TTL", group.ttl.as_secs().to_string());
        command.env("GROUP", group.name).env("SHARDS", group.shards.to_string());
        command.env("CACHED", group.max_cached.to_string());
        command.envs(group.replacing.map(|former| ("REPLACING", former)));
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Process::spawn_as_given(&mut command).unwrap();
        let listening = process.line("listening ", PATIENCE).await;
        calls.forward_to(listening.rsplit(' ').next().unwrap().parse().unwrap());
        process.line("ready", PATIENCE).await;
        Self { name, process, calls }
    }

    /// Sets the trap for the first commit after the next turn.
    pub(super) async fn set_trap(&mut self, point: Point) {
        self.order(Some(point)).await;
    }

    pub(super) async fn open_trap(&mut self) {
        self.order(None).await;
    }

    /// Lets a replica that was paused in its trap send the batch, and waits for the database's answer.
    pub(super) async fn resume_its_batch(&mut self) {
        self.process.resume();
        self.open_trap().await;
        self.says("commit ok").await;
    }

    async fn order(&mut self, trap: Option<Point>) {
        self.process.write_line(&serde_json::to_string(&trap).unwrap()).unwrap();
        self.says("obeyed").await;
    }

    /// Waits for the next line with this text.
    pub(super) async fn says(&mut self, text: &str) {
        self.process.line(text, PATIENCE).await;
    }

    /// Whether it has printed this line at any time.
    pub(super) fn has_said(&self, text: &str) -> bool {
        self.process.stdout().all().iter().any(|line| line == text)
    }

    /// How many shards it believes that it leads.
    pub(super) fn leading(&self) -> usize {
        let lines = self.process.stdout().all();
        lines.iter().rev().find_map(|line| line.strip_prefix("leading ")?.parse().ok()).unwrap_or(0)
    }

    /// A replica that joins others campaigns only after one of them has reached it.
    pub(super) async fn until_it_stands_by(&mut self) {
        self.process.error_line("campaigning lease=lists/shard/0", PATIENCE).await;
    }

    pub(super) async fn until_it_leads(&self) {
        eventually("the replica leads", async || self.leading() > 0).await;
    }

    pub(super) async fn kill(&mut self) {
        self.process.kill();
        self.process.exit(PATIENCE).await;
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the log of {}:\n{}", self.name, self.process.stderr().text());
        }
    }
}
