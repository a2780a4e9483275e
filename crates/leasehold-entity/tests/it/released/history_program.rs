//! A replica that serves journals, which keep a history. It answers one order for each line of its input, and leaves when the
//! input ends.
//!
//! `cargo xtask release` also builds this file as an example of the last release, so it may use only what that has. The rows in
//! `tests/stored` contain its types, so keep their JSON.
//!
//! `REPLICA` is its name. `DATABASE` keeps both the entities and the leases. `KEEP_SECONDS` is optional, and with 0 it keeps no
//! history. With `FAULTY`, the work of some keys goes wrong: see [`misbehave`].

use futures_util::future::try_join_all;
use leasehold::{BoxError, Node};
use leasehold_entity::{Entities, Entity, History, Progress, Run, Storage, Task, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::{env, time::Duration};
use tokio::sync::mpsc;

pub(crate) const SHARDS: u32 = 2;
/// The key at which all orders are booked.
pub(crate) const LEDGER: &str = "ledger";
const MINUTE: Duration = Duration::from_secs(60);
const NINETY_NINE_YEARS: u64 = 99 * 365 * 24 * 3600;

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    /// Its reply is the number of texts.
    Add(String, Reply<usize>),
    Texts(Reply<Vec<String>>),
    /// Sends a text to a key.
    Send(String, String),
    /// Sets a timer that is due at once.
    Timer(String),
    /// Starts a task that publishes its text, which is also its name.
    Start(String),
    /// Sets an alarm that is due at once.
    Alarm,
    /// Starts a task that adds the text to the ledger, under the id of this call.
    Order(String),
    /// Its reply is its text.
    Echo(String, Reply<String>),
    Erase,
}

protocol!(Msg, name = "journal", event = String);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Journal {
    texts: Vec<String>,
}

impl Entity for Journal {
    const KIND: &str = "journal";
    type Protocol = Msg;
    type Shared = Entities<Msg>;

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match msg {
            Msg::Add(text, reply) => {
                misbehave(turn.key()).await?;
                turn.record(&text);
                self.texts.push(text);
                reply.send(self.texts.len());
            }
            Msg::Texts(reply) => reply.send(self.texts.clone()),
            Msg::Send(text, to) => turn.send::<Self>(to, Msg::Add(text, Reply::none())),
            Msg::Timer(text) => turn.timer(&text, Duration::ZERO, Msg::Add(text.clone(), Reply::none())),
            Msg::Start(text) => turn.start(&text, Announce(text.clone())),
            Msg::Alarm => turn.alarm_in(Duration::ZERO),
            Msg::Order(text) => {
                let id = turn.call_id().ok_or("a call has an id")?.to_owned();
                turn.start(&text, Book { id, text: text.clone() });
            }
            Msg::Echo(text, reply) => reply.send(text),
            Msg::Erase => turn.erase(),
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        misbehave(turn.key()).await?;
        for text in ["ding", "dong"].map(String::from) {
            turn.record(&text);
            self.texts.push(text);
        }
        Ok(())
    }
}

/// With `FAULTY`, the first word of a key says how its work goes wrong.
async fn misbehave(key: &str) -> Result<(), BoxError> {
    match key.split('-').next().filter(|_| env::var_os("FAULTY").is_some()) {
        Some("crashing") => std::process::exit(70),
        Some("failing") => Err("no \"ink\" ä".into()),
        Some("hanging") => std::future::pending().await,
        _ => Ok(()),
    }
}

#[derive(Serialize, Deserialize)]
struct Announce(String);

impl Task for Announce {
    const KIND: &str = "announce";
    type Entity = Journal;

    async fn run(self, run: &Run<Journal>) -> Result<Msg, BoxError> {
        misbehave(run.key()).await?;
        run.publish(&self.0);
        Ok(Msg::Add(self.0, Reply::none()))
    }
}

#[derive(Serialize, Deserialize)]
struct Book {
    id: String,
    text: String,
}

impl Task for Book {
    const KIND: &str = "book";
    type Entity = Journal;

    async fn run(self, run: &Run<Journal>) -> Result<Msg, BoxError> {
        let ledger = run.shared().key(LEDGER).once(&self.id);
        ledger.tell(Msg::Add(self.text.clone(), Reply::none())).await?;
        Ok(Msg::Add(self.text, Reply::none()))
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<(), BoxError> {
    let url = env::var("DATABASE")?;
    let name = env::var("REPLICA")?;
    let node = Node::builder(leasehold::connect(&url).await?).replica(name.as_str()).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect(&url).await?;
    let journals = Entities::<Msg>::new(&network, "journals", SHARDS)?;
    let host = storage.host::<Journal>(journals.clone()).task::<Announce>().task::<Book>();
    let host = match env::var("KEEP_SECONDS").map_or(Ok(NINETY_NINE_YEARS), |seconds| seconds.parse())? {
        0 => host,
        seconds => host.keep_history(Duration::from_secs(seconds)),
    };
    let group = node.shards("journals", SHARDS).ttl(MINUTE).settle(Duration::ZERO).crash_witness(true);
    let shards = host.serve(&network, group).await?;
    println!("ready");

    let (sender, mut orders) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.send(line).ok()));
    let tell = async |key: &str, msg| journals.key(key).tell(msg).await.map(|()| "ok".to_owned());
    let add = async |key: &str, text: String| call!(journals.key(key), Msg::Add, text);
    let mut watch = None;
    while let Some(order) = orders.recv().await {
        let order = order?;
        let answer = match order.split(' ').collect::<Vec<_>>()[..] {
            ["add", key, text] => add(key, text.into()).await?.to_string(),
            // Calls that are made at once share a commit, and on PostgreSQL release 0.1.6 packs their receipts.
            ["burst", key, text, count] => {
                let calls = (1..=count.parse()?).map(|n: u32| add(key, format!("{text}-{n}")));
                format!("{:?}", try_join_all(calls).await?)
            }
            ["orders", text, count] => {
                let keys: Vec<_> = (1..=count.parse()?).map(|n: u32| format!("{text}-{n}")).collect();
                try_join_all(keys.iter().map(|key| tell(key, Msg::Order(key.clone())))).await?;
                "ok".into()
            }
            ["texts", key] => call!(journals.key(key), Msg::Texts)?.join(" "),
            ["send", key, text, to] => tell(key, Msg::Send(text.into(), to.into())).await?,
            ["timer", key, text] => tell(key, Msg::Timer(text.into())).await?,
            ["start", key, text] => tell(key, Msg::Start(text.into())).await?,
            ["alarm", key] => tell(key, Msg::Alarm).await?,
            ["erase", key] => tell(key, Msg::Erase).await?,
            ["echo", key, count] => {
                let text: String = (0..count.parse()?).map(|n: u32| format!("{n:8}")).collect();
                (call!(journals.key(key), Msg::Echo, text.clone())? == text).to_string()
            }
            ["history", key] => entries(&storage.history::<Journal>(key)).await?.join(", "),
            ["watch", key] => {
                watch = Some(journals.key(key).watch(Msg::Texts).await?);
                "ok".into()
            }
            ["progress"] => match watch.as_mut().ok_or("no watch")?.recv_progress().await? {
                Progress::Reply(texts) => format!("{} texts", texts.len()),
                other => format!("{other:?}"),
            },
            ["weight", weight] => {
                shards.set_weight(weight.parse()?);
                "ok".into()
            }
            ["leading"] => shards.leading().len().to_string(),
            ["crash"] => std::process::exit(70),
            _ => return Err(format!("unknown order: {order}").into()),
        };
        println!("answer: {answer}");
    }
    println!("stopped: {:?}", node.shutdown(MINUTE).await);
    Ok(())
}

/// Each entry as `NUMBER TRIGGER VARIANT (SENDER) VALUES`, without the parts that it lacks.
pub(crate) async fn entries(history: &History) -> Result<Vec<String>, BoxError> {
    let mut lines = Vec::new();
    for entry in history.after::<String>(0, 1000).await? {
        let mut words = vec![entry.sequence.to_string(), entry.trigger];
        words.extend(entry.variant);
        words.extend(entry.sender.map(|(kind, key)| format!("({kind} {key})")));
        words.extend(entry.values);
        lines.push(words.join(" "));
    }
    Ok(lines)
}
