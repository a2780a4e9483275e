//! A replica that serves tallies, with bulk sends and changes of its group. It answers one order for each line of its input, and
//! leaves when the input ends.
//!
//! `cargo xtask release` also builds this file as an example of releases since 0.1.7, so it may use only what all of them have.
//!
//! `REPLICA` is its name. `DATABASE` keeps both the entities and the leases. Its group is `tallies-SHARDS`, and replaces the group
//! `REPLACING`, if that is set. With `ONLY_SENDS`, it serves nothing.

use leasehold::{BoxError, Node, Term};
use leasehold_entity::{Entities, Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::{env, time::Duration};
use tokio::sync::mpsc;

const MINUTE: Duration = Duration::from_secs(60);
/// The source of the import has the rows from 1 to this. Each adds its number to the key `imported`.
const ROWS: u64 = 4;

#[derive(Serialize, Deserialize)]
enum Msg {
    Add(u64, Reply<u64>),
}

protocol!(Msg, name = "tally");

#[derive(Default, Serialize, Deserialize)]
struct Tally {
    sum: u64,
}

impl Entity for Tally {
    const KIND: &str = "tally";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, Msg::Add(amount, reply): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.sum += amount;
        reply.send(self.sum);
        Ok(())
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<(), BoxError> {
    let url = env::var("DATABASE")?;
    let name = env::var("REPLICA")?;
    let count: u32 = env::var("SHARDS")?.parse()?;
    let group = format!("tallies-{count}");
    let node = Node::builder(leasehold::connect(&url).await?).replica(name.as_str()).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect(&url).await?;
    let mut host = storage.host::<Tally>(());
    if let Ok(former) = env::var("REPLACING") {
        host = host.replacing(former);
    }
    let shards = node.shards(group.as_str(), count).ttl(MINUTE).settle(Duration::ZERO).crash_witness(true);
    let _shards =
        if env::var_os("ONLY_SENDS").is_some() { None } else { Some(host.serve(&network, shards).await?) };
    let tallies = Entities::<Msg>::new(&network, group.as_str(), count)?;
    println!("ready");

    let (sender, mut orders) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.send(line).ok()));
    while let Some(order) = orders.recv().await {
        let order = order?;
        let answer = match order.split(' ').collect::<Vec<_>>()[..] {
            ["add", key, amount, id] => {
                let amount = amount.parse()?;
                call!(tallies.key(key).once(id), Msg::Add, amount).map_err(BoxError::from)
            }
            ["import"] => import(&node, storage.clone(), None).await,
            ["import", broken_row] => import(&node, storage.clone(), Some(broken_row.parse()?)).await,
            ["bonus"] => pay_bonus(&node, storage.clone()).await,
            _ => return Err(format!("unknown order: {order}").into()),
        };
        match answer {
            Ok(number) => println!("answer: {number}"),
            Err(error) => println!("answer: {error}"),
        }
    }
    println!("stopped: {:?}", node.shutdown(MINUTE).await);
    Ok(())
}

/// Returns how many messages all terms of the job have sent.
async fn import(node: &Node, storage: Storage, broken_row: Option<u64>) -> Result<u64, BoxError> {
    let source = move |after: Option<u64>| async move {
        let row = after.unwrap_or(0) + 1;
        if Some(row) == broken_row {
            Err(BoxError::from("the source is broken"))
        } else if row > ROWS {
            Ok(Vec::new())
        } else {
            Ok(vec![(row, "imported".to_owned(), Msg::Add(row, Reply::none()))])
        }
    };
    let work = move |term: Term| async move { storage.send_to_many::<Tally, _, _>(&term, source).await };
    Ok(node.lease("tallies-import").ttl(MINUTE).wait(MINUTE).hold(work).await?.output.sent)
}

/// Adds 100 to each tally, and returns how many messages all terms of the job have sent.
async fn pay_bonus(node: &Node, storage: Storage) -> Result<u64, BoxError> {
    let work = move |term: Term| async move {
        storage.send_to_all::<Tally>(&term, |_| Msg::Add(100, Reply::none())).await
    };
    Ok(node.lease("tallies-bonus").ttl(MINUTE).wait(MINUTE).hold(work).await?.output.sent)
}
