//! Bursts of messages and timers, tasks and moves of shards. The seed chooses all sizes, on both sides of the engine's thresholds.

mod handoffs;

use crate::{MS, SECOND, databases::run};
use futures_util::future::join_all;
use leasehold::shards::{Layout, Shards};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{Cluster, abort, extension::reach};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, collections::HashMap, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep};

/// The bound of I20 at the default ttl, and the longest pause of a row that has failed.
const PATIENCE: Duration = Duration::from_secs(75 + 300);
const WORKS_FOR: Duration = Duration::from_secs(70);

#[derive(Debug, Clone, Copy)]
struct Settings {
    shards: u32,
    keys: usize,
    /// A state of more than 16 KiB takes a second read.
    padding: usize,
    /// A first page has 16 KiB, and a later one 256 rows or 64 KiB.
    burst: u32,
    body: usize,
    /// A page ends after 250 ms.
    handler: Duration,
    /// Of a timer that sets itself again.
    step: Option<Duration>,
    places: usize,
    /// The keys whose tasks hang.
    hogs: usize,
    cached: usize,
    aborts: bool,
}

impl Settings {
    fn choose(rng: &mut StdRng) -> Self {
        fn one<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
            *values.choose(rng).unwrap()
        }
        let (keys, burst) = one(rng, &[(1, 300), (1, 300), (2, 150), (2, 40), (6, 8), (12, 1)]);
        let places = one(rng, &[2, 4, 256]);
        Self {
            shards: one(rng, &[1, 2, 8, 8, 16, 16]),
            keys,
            padding: one(rng, if burst > 8 { &[0, 0, 1100] } else { &[1100, 20_000, 50_000] }),
            burst,
            body: one(rng, if burst > 8 { &[0, 0, 300] } else { &[0, 300, 20_000] }),
            handler: one(rng, if burst > 8 { &[0, 0, 2] } else { &[0, 100, 300] }) * MS,
            step: Some(one(rng, &[0, 0, 100, 300, 400]) * MS).filter(|step| !step.is_zero() && keys <= 2),
            places,
            hogs: rng.random_range(0..places.min(3)),
            cached: one(rng, &[0, 1, 1000, 1000]),
            aborts: rng.random_bool(0.25),
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Sends so many messages to a key, or as timers to itself.
    Burst {
        to: Option<String>,
        count: u32,
    },
    Item(String),
    /// The number of an item at the key that has passed it on.
    Entry(u32),
    Step,
    Stop,
    Start(Errand, usize),
    Done,
    Poison,
    Abort,
    Read(Reply<Tally>),
}
protocol!(Msg, name = "mailroom");

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Tally {
    sent: u32,
    received: u32,
    entries: u32,
    /// The first entry that was out of its order.
    stray: Option<u32>,
    started: u32,
    done: u32,
    is_stopped: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    tally: Tally,
    padding: String,
}

impl Entity for Clerk {
    const KIND: &str = "clerk";
    type Protocol = Msg;
    type Shared = Settings;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let (settings, tally) = (*turn.shared(), &mut self.tally);
        match message {
            Msg::Burst { to, count } => {
                for number in tally.sent..tally.sent + count {
                    let item = Msg::Item("x".repeat(settings.body));
                    match &to {
                        Some(to) => turn.send::<Self>(to, item),
                        None => turn.timer(number.to_string(), Duration::ZERO, item),
                    }
                }
                tally.sent += count;
            }
            Msg::Item(_) => {
                if !settings.handler.is_zero() {
                    sleep(settings.handler).await;
                }
                let ledger = format!("ledger of {}", turn.key());
                turn.send::<Self>(ledger, Msg::Entry(tally.received));
                tally.received += 1;
                self.padding = "x".repeat(settings.padding);
            }
            Msg::Entry(number) => {
                tally.stray = tally.stray.or_else(|| (number != tally.entries).then_some(number));
                tally.entries += 1;
            }
            Msg::Step if !tally.is_stopped => {
                sleep(settings.step.unwrap_or_default()).await;
                turn.timer("step", Duration::ZERO, Msg::Step);
            }
            Msg::Step => {}
            Msg::Stop if turn.sender().is_none() => turn.send::<Self>(key(0), Msg::Stop),
            Msg::Stop => tally.is_stopped = true,
            Msg::Start(errand, count) => {
                for _ in 0..count {
                    tally.started += 1;
                    turn.start(format!("task {}", tally.started), errand);
                }
            }
            Msg::Done => tally.done += 1,
            Msg::Poison => turn.send::<Self>("poisoned", Msg::Abort),
            Msg::Abort => match abort().await {},
            Msg::Read(reply) => reply.send(tally.clone()),
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Errand {
    Takes(Duration),
    Hangs,
    Aborts,
}

impl Task for Errand {
    const KIND: &str = "errand";
    type Entity = Clerk;

    async fn run(self, _: &Run<Clerk>) -> Result<Msg, BoxError> {
        match self {
            Self::Takes(time) => sleep(time).await,
            Self::Hangs => std::future::pending().await,
            Self::Aborts => match abort().await {},
        }
        Ok(Msg::Done)
    }
}

fn key(number: usize) -> String {
    format!("key {number}")
}

/// By replica: the group of its latest process.
type Groups = Rc<RefCell<HashMap<String, Shards>>>;

async fn start(cluster: &Cluster, settings: Settings) -> Groups {
    cluster.note(format_args!("{settings:?}"));
    let groups = Groups::default();
    let of_replicas = groups.clone();
    let main = async move |replica: Replica| {
        let host = replica.storage.host::<Clerk>(settings).task::<Errand>();
        let host = host.max_running_tasks(settings.places).max_cached(settings.cached);
        let group = replica.node.shards("clerks", settings.shards).settle(2 * SECOND);
        let group = Box::pin(host.serve(&replica.network, group)).await?;
        of_replicas.borrow_mut().insert(replica.node.replica().to_string(), group);
        Ok(())
    };
    cluster.start(2, main).await;
    groups
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 1);
    let settings = Settings::choose(rng);
    let groups = start(cluster, settings).await;
    let clerks = cluster.network.entities::<Msg>("clerks", settings.shards)?;
    // The tallies tell what has become of a call.
    let tell = async |key: &str, message| _ = clerks.key(key).timeout(8 * SECOND).tell(message).await;
    for hog in 0..settings.hogs {
        clerks.key(format!("hog {hog}")).tell(Msg::Start(Errand::Hangs, settings.places / 2 + 1)).await?;
    }
    if settings.step.is_some() {
        clerks.key(key(0)).tell(Msg::Step).await?;
    }
    if settings.aborts {
        tell("poisoner", if rng.random() { Msg::Poison } else { Msg::Start(Errand::Aborts, 1) }).await;
    }

    let layout = Layout::new("clerks", settings.shards)?;
    let shard = layout.shard_of(key(0));
    let neighbour =
        (0..).map(|n| format!("neighbour {n}")).find(|other| layout.shard_of(other) == shard).unwrap();
    let work = async {
        let began = Instant::now();
        while began.elapsed() < WORKS_FOR {
            let by_timers = rng.random_bool(0.3);
            join_all((0..settings.keys).map(async |number| {
                let (from, to) = if by_timers {
                    (key(number), None)
                } else {
                    (format!("sender {number}"), Some(key(number)))
                };
                tell(&from, Msg::Burst { to, count: settings.burst }).await;
            }))
            .await;
            // The owner of the first key is drained in the middle of the burst, while calls wait in that shard.
            let errand = Errand::Takes(rng.random_range(0..2000) * MS);
            let is_first = groups.borrow()["r1"].leading().contains(&shard);
            let [owner, successor] = if is_first { ["r1", "r2"] } else { ["r2", "r1"] };
            let set_weight = |weight| groups.borrow()[owner].set_weight(weight);
            let (wait, restart_after) = (
                rng.random_range(0..1500) * MS,
                rng.random_bool(0.5).then(|| rng.random_range(200..2000) * MS),
            );
            let drain = async {
                sleep(wait).await;
                set_weight(0);
                if let Some(time) = restart_after {
                    sleep(time).await;
                    cluster.restart(successor).await;
                }
            };
            let calls = join_all((0..8).map(async |number| {
                sleep(number * 400 * MS).await;
                match number {
                    0 | 1 => tell(&format!("caller {number}"), Msg::Start(errand, 1)).await,
                    _ => tell(&neighbour, Msg::Done).await,
                }
            }));
            tokio::join!(drain, calls);
            sleep(3 * SECOND).await;
            set_weight(1);
        }
        while clerks.key("foreman").tell(Msg::Stop).await.is_err() && began.elapsed() < 4 * WORKS_FOR {
            sleep(SECOND).await;
        }
    };
    let rounds = async {
        loop {
            cluster.disturb().await;
        }
    };
    tokio::select! {
        () = work => {}
        () = rounds => {}
    }
    cluster.heal().await;
    until_all_is_done(&clerks, &settings).await
}

async fn until_all_is_done(clerks: &Entities<Msg>, settings: &Settings) -> Result<(), BoxError> {
    let healed = Instant::now();
    while let Err(why) = Box::pin(check(clerks, settings)).await? {
        if healed.elapsed() > PATIENCE {
            return Err(why.into());
        }
        sleep(5 * SECOND).await;
    }
    Ok(())
}

/// The outer error is for good. The inner one says what has not happened yet.
async fn check(clerks: &Entities<Msg>, settings: &Settings) -> Result<Result<(), String>, String> {
    let keys = (0..settings.keys)
        .flat_map(|number| [format!("ledger of {}", key(number)), key(number), format!("sender {number}")]);
    let mut tallies = Vec::new();
    for key in keys.chain(["caller 0", "caller 1"].map(String::from)) {
        match call!(clerks.key(&key).timeout(5 * SECOND), Msg::Read) {
            Ok(tally) => tallies.push(tally),
            Err(error) => return Ok(Err(format!("I20: a call is not answered: {key}: {error}"))),
        }
    }
    let (of_keys, callers) = tallies.split_at(3 * settings.keys);
    let mut late = None;
    for [ledger, own, sender] in of_keys.as_chunks().0 {
        if ledger.stray.is_some() || own.received > own.sent + sender.sent {
            return Err(format!(
                "I22: a message has counted twice, or is lost: {ledger:?}, {own:?}, {sender:?}"
            ));
        } else if ledger.entries < own.sent + sender.sent {
            late = Some(format!("I19: a key does not get its messages: {ledger:?}, {own:?}, {sender:?}"));
        } else if own.received > 256 {
            reach("more messages than a page");
        }
    }
    if settings.step.is_some() && !of_keys[1].is_stopped {
        late = Some("I19: a key does not get its messages: its timers have not stopped".into());
    }
    if let Some(caller) = callers.iter().find(|caller| caller.done != caller.started) {
        late = late.or_else(|| Some(format!("I19: a task does not run: {caller:?}")));
    }
    Ok(late.map_or(Ok(()), Err))
}

#[test]
#[ignore = "takes long"]
fn each_message_counts_once_in_each_world() {
    run(crate::seeds(16), async |cluster| simulate(cluster).await);
}
