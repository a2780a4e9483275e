//! A replica that serves carts, and answers one order for each line of its input. It leaves when the input ends.
//!
//! `cargo xtask release` also builds this file as an example of releases since 0.1.4, so it may use only what all of them have.
//!
//! `REPLICA` is its name. `DATABASE` keeps both the entities and the leases. With `INSTALL`, it only creates the tables.

use leasehold::{BoxError, Node, Term};
use leasehold_entity::{Entities, Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::{env, time::Duration};
use tokio::{sync::mpsc, task::JoinHandle};

pub(crate) const SHARDS: u32 = 2;
/// Both shards have some of them.
pub(crate) const BUSY_KEYS: [&str; 4] = ["w", "x", "y", "z"];
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    Add(String, Reply<usize>),
    Items(Reply<Vec<String>>),
    /// In seconds.
    Remind(u64),
    Fail,
    /// The caller's metadata `user`.
    User(Reply<Option<String>>),
}

protocol!(Msg, name = "cart", event = String);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Cart {
    items: Vec<String>,
}

impl Entity for Cart {
    const KIND: &str = "cart";
    const VERSION: u32 = 2;
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match msg {
            Msg::Add(item, reply) => {
                turn.publish(&item);
                self.items.push(item);
                reply.send(self.items.len());
            }
            Msg::Items(reply) => reply.send(self.items.clone()),
            Msg::Remind(seconds) => turn.alarm_in(Duration::from_secs(seconds)),
            Msg::Fail => return Err("out of stock".into()),
            Msg::User(reply) => {
                let user = reply.metadata("user").map(str::to_owned);
                reply.send(user);
            }
        }
        Ok(())
    }

    async fn alarm(&mut self, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.items.push("reminded".into());
        Ok(())
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<(), BoxError> {
    let url = env::var("DATABASE")?;
    if env::var_os("INSTALL").is_some() {
        leasehold::migrate(&url).await?;
        Storage::install(&url).await?;
        return Ok(());
    }
    let name = env::var("REPLICA")?;
    let node = Node::builder(leasehold::connect(&url).await?).replica(name.as_str()).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect(&url).await?;
    let group = node.shards("carts", SHARDS).ttl(MINUTE).settle(Duration::ZERO).crash_witness(true);
    let shards = storage.host::<Cart>(()).serve(&network, group).await?;
    let carts = Entities::<Msg>::new(&network, "carts", SHARDS)?;
    println!("ready");

    let (sender, mut orders) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.send(line).ok()));
    let (mut events, mut writer) = (None, None);
    while let Some(order) = orders.recv().await {
        let order = order?;
        let answer = match order.split(' ').collect::<Vec<_>>()[..] {
            ["add", key, item] => call!(carts.key(key), Msg::Add, item.into())?.to_string(),
            ["add", key, item, id] => call!(carts.key(key).once(id), Msg::Add, item.into())?.to_string(),
            ["items", key] => call!(carts.key(key), Msg::Items)?.join(" "),
            ["remind", key, seconds] => {
                format!("{:?}", carts.key(key).tell(Msg::Remind(seconds.parse()?)).await)
            }
            ["fail", key] => format!("{:?}", carts.key(key).tell(Msg::Fail).await),
            ["subscribe", key] => {
                events = Some(carts.key(key).subscribe().await?);
                "ok".into()
            }
            ["event"] => events.as_mut().ok_or("no subscription")?.recv().await?.value,
            ["weight", weight] => {
                shards.set_weight(weight.parse()?);
                "ok".into()
            }
            ["leading"] => shards.leading().len().to_string(),
            ["count"] => count(&node, storage.clone()).await?.to_string(),
            ["write"] => {
                writer = Some(write(carts.clone(), name.clone()));
                "ok".into()
            }
            ["written"] => {
                let (running, task) = writer.take().ok_or("no writer")?;
                drop(running);
                task.await??.to_string()
            }
            _ => return Err(format!("unknown order: {order}").into()),
        };
        println!("answer: {answer}");
    }
    println!("stopped: {:?}", node.shutdown(MINUTE).await);
    Ok(())
}

/// Raises the number in a checkpoint, in a term of its own.
async fn count(node: &Node, storage: Storage) -> Result<u64, BoxError> {
    let work = move |term: Term| async move {
        let mut checkpoint = storage.checkpoint(&term).await?;
        let count = checkpoint.load::<u64>(3)?.unwrap_or(0) + 1;
        checkpoint.save(3, &count).await?;
        Ok::<_, BoxError>(count)
    };
    Ok(node.lease("consumer").ttl(MINUTE).wait(MINUTE).hold(work).await?.output)
}

/// Adds `NAME-0`, `NAME-1` and so on to each busy key, until the receiver is dropped. The task returns how many.
fn write(carts: Entities<Msg>, name: String) -> (mpsc::Receiver<()>, JoinHandle<Result<usize, BoxError>>) {
    let (wanted, running) = mpsc::channel(1);
    let task = tokio::spawn(async move {
        let mut rounds = 0;
        while !wanted.is_closed() {
            for key in BUSY_KEYS {
                call!(carts.key(key), Msg::Add, format!("{name}-{rounds}"))?;
            }
            rounds += 1;
            // So that a cart stays below the limit of its size.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(rounds)
    });
    (running, task)
}
