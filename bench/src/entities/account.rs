//! The measured entity, and the process that serves it.

use anyhow::{Context, Result, ensure};
use leasehold::{BoxError, Node, observe::Measurement};
use leasehold_entity::{Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, protocol};
use leasehold_testkit::process::{Lines, Process};
use serde::{Deserialize, Serialize};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

pub(super) const GROUP: &str = "accounts";
pub(super) const SHARDS: u32 = 64;
pub(super) const TTL: Duration = Duration::from_secs(4);
/// The default.
pub(super) const CACHED: u32 = 100_000;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Account {
    /// Transfers may overdraw it, so that none is refused.
    pub(super) balance: i64,
    holder: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    history: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    reference: String,
    amount: u64,
}

impl Account {
    /// 100 bytes as JSON.
    pub(super) fn example() -> Self {
        Self { balance: 0, holder: "x".repeat(75), history: Vec::new() }
    }

    /// 10 KB as JSON. One long text would be cheaper to parse and to compress than a real state.
    pub(super) fn large() -> Self {
        let hashes = (1..=210_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let history = hashes.map(|n| Entry { reference: format!("{n:016x}"), amount: n % 10_000 });
        Self { history: history.collect(), ..Self::example() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Msg {
    Deposit(i64, Reply<i64>),
    Balance(Reply<i64>),
    Transfer(String, i64, Reply<i64>),
    /// Transfers 1 to this key, by a `Pong`.
    Ping(String),
    /// A deposit of 1 that publishes an event.
    Pong,
    /// The id of the replica's process.
    Process(Reply<u32>),
    /// A deposit whose reply is a text.
    Confirm(i64, Reply<String>),
}

protocol!(Msg, name = "account", event = i64);

impl Entity for Account {
    const KIND: &str = "account";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match msg {
            Msg::Deposit(amount, reply) => {
                self.balance += amount;
                reply.send(self.balance);
            }
            Msg::Confirm(amount, reply) => {
                self.balance += amount;
                reply.send(format!("your balance is {}", self.balance));
            }
            Msg::Balance(reply) => reply.send(self.balance),
            Msg::Transfer(to, amount, reply) => {
                self.balance -= amount;
                turn.send::<Self>(to, Msg::Deposit(amount, Reply::none()));
                reply.send(self.balance);
            }
            Msg::Ping(to) => {
                self.balance -= 1;
                turn.send::<Self>(to, Msg::Pong);
            }
            Msg::Pong => {
                self.balance += 1;
                turn.publish(&self.balance);
            }
            Msg::Process(reply) => reply.send(std::process::id()),
        }
        Ok(())
    }
}

/// Serves until its standard input ends. It answers each line with the number of its commits, and their time in microseconds.
#[tokio::main]
pub(crate) async fn replica(url: &str, keeps_history: bool) -> Result<()> {
    static COMMITS: AtomicU64 = AtomicU64::new(0);
    static COMMIT_MICROS: AtomicU64 = AtomicU64::new(0);
    let count = |measurement: &Measurement<'_>| {
        if let Measurement::EntityCommit { took, .. } = measurement {
            COMMITS.fetch_add(1, Relaxed);
            COMMIT_MICROS.fetch_add(took.as_micros() as u64, Relaxed);
        }
    };
    let node = Node::builder(leasehold::connect(url).await?).measure(count).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let host = Storage::connect(url).await?.host::<Account>(()).max_cached(CACHED as usize);
    let host = if keeps_history { host.keep_history(Duration::from_hours(24)) } else { host };
    let _shards = host.serve(&network, node.shards(GROUP, SHARDS).ttl(TTL).crash_witness(true)).await?;
    println!("joined");
    let mut input = BufReader::new(stdin()).lines();
    while input.next_line().await?.is_some() {
        println!("{} {}", COMMITS.load(Relaxed), COMMIT_MICROS.load(Relaxed));
    }
    let _ = node.shutdown(Duration::from_secs(30)).await;
    Ok(())
}

/// The commits of a replica since its start.
pub(super) struct Commits {
    pub(super) count: u32,
    /// The sum of their times, each from its request to its answer.
    pub(super) took: Duration,
}

pub(super) struct Replica {
    pub(super) process: Process,
    output: Lines,
}

impl Replica {
    pub(super) async fn start(url: &str) -> Result<Self> {
        Self::start_as("entities", url).await
    }

    pub(super) async fn start_as(role: &str, url: &str) -> Result<Self> {
        let process = crate::child::start(&[role, url])?;
        let mut output = process.stdout();
        ensure!(output.next_line().await.as_deref() == Some("joined"), "a replica did not join");
        Ok(Self { process, output })
    }

    pub(super) async fn commits(&mut self) -> Result<Commits> {
        self.process.write_line("")?;
        let line = self.output.next_line().await.context("the replica has ended")?;
        let (count, micros) = line.split_once(' ').context("the replica has not told its commits")?;
        Ok(Commits { count: count.parse()?, took: Duration::from_micros(micros.parse()?) })
    }
}
