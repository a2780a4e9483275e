//! Several callers place orders at once. A task books each order at one ledger, with the id of the order's call.

use crate::{
    MS, SECOND,
    support::{
        tables::count,
        waits::{PATIENCE, TTL, until_count, until_ok, with_faults},
    },
};
use futures_util::future::join_all;
use leasehold_entity::{Progress, prelude::*};
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::time::{sleep, timeout};

const CALLERS: u32 = 4;
const ROUNDS: u32 = 12;
const LEDGER: &str = "ledger";

#[test]
#[ignore = "takes long"]
fn the_id_of_a_call_can_be_passed_on_to_another_key() {
    crate::databases::run(crate::seeds(6), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Order(u32),
    Book(u32),
    Booked(u32),
    Read(Reply<Shop>),
}
protocol!(Msg, name = "shop", event = u32);

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Shop {
    /// Each order that was placed or booked here, with the id of that call.
    calls: Vec<(u32, String)>,
    /// The orders whose tasks have ended.
    results: Vec<u32>,
}

impl Entity for Shop {
    const KIND: &str = "shop";
    type Protocol = Msg;
    type Shared = Entities<Msg>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let call_id = turn.call_id().map(str::to_owned);
        match message {
            Msg::Order(order) => {
                let call_id = call_id.unwrap();
                let is_plain = call_id.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-');
                assert!(is_plain, "the id {call_id:?} does not fit into a header");
                self.calls.push((order, call_id.clone()));
                turn.start(order.to_string(), Booking { order, call_id });
            }
            Msg::Book(order) => self.calls.push((order, call_id.unwrap())),
            Msg::Booked(order) => {
                assert_eq!(call_id, None, "a result is no call");
                self.results.push(order);
            }
            Msg::Read(reply) => reply.send(self.clone()),
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Booking {
    order: u32,
    call_id: String,
}

impl Task for Booking {
    const KIND: &str = "booking";
    type Entity = Shop;

    async fn run(self, run: &Run<Shop>) -> Result<Msg, BoxError> {
        run.retry_in(300 * MS);
        run.publish(&run.failures());
        run.shared().key(LEDGER).once(self.call_id).timeout(5 * SECOND).tell(Msg::Book(self.order)).await?;
        // The next run then needs the receipt of this one.
        if self.order.is_multiple_of(3) && run.failures() == 0 {
            return Err("planned".into());
        }
        Ok(Msg::Booked(self.order))
    }
}

fn key_of(order: u32) -> String {
    format!("shop {}", order % CALLERS)
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 6);
    let shards = rng.random_range(1..=2);
    let main = async move |replica: Replica| {
        let host = replica.storage.host::<Shop>(replica.network.entities("shops", shards)?).task::<Booking>();
        Ok(replica.serve_entities(replica.node.shards("shops", shards).ttl(TTL), host).await?)
    };
    cluster.start(2, main).await;
    let shops = cluster.network.entities::<Msg>("shops", shards)?;
    timeout(20 * SECOND, watch_first_order(&shops)).await.map_err(|_| "I26: an event is missing")??;

    let mut results = BTreeMap::from([(0, Ok(()))]);
    let place =
        async |order| (order, shops.key(key_of(order)).timeout(5 * SECOND).tell(Msg::Order(order)).await);
    let orders = async {
        for round in 1..=ROUNDS {
            results.extend(join_all((round * CALLERS..).take(CALLERS as usize).map(place)).await);
            sleep(rng.random_range(0..4000) * MS).await;
        }
    };
    with_faults(cluster, 40 * SECOND, orders).await;

    // A read waits for the calls before it, so no order can follow.
    let read = async |key: &str| until_ok("I20", async || call!(shops.key(key), Msg::Read)).await;
    for caller in 0..CALLERS {
        read(&key_of(caller)).await;
    }
    until_count(PATIENCE, "I25", "@message", 0).await;
    let mut placed = Vec::new();
    for caller in 0..CALLERS {
        let mut shop = read(&key_of(caller)).await;
        shop.calls.sort();
        shop.results.sort_unstable();
        assert!(shop.calls.iter().map(|(order, _)| order).eq(&shop.results), "I25: {shop:?}");
        placed.append(&mut shop.calls);
    }
    for (order, result) in results {
        let times = placed.iter().filter(|(other, _)| *other == order).count();
        let is_right = match &result {
            Ok(()) => times == 1,
            Err(error) => times <= usize::from(error.is_unknown()),
        };
        assert!(is_right, "I14, I15: the order {order} has ended with {result:?}, and has {times} effects");
    }
    let mut booked = read(LEDGER).await.calls;
    booked.sort();
    placed.sort();
    assert_eq!(booked, placed, "I14, I15: the ledger differs from the orders");
    assert_eq!(
        count(&format!("@receipt WHERE key = '{LEDGER}' AND reply LIKE 'null%'")),
        booked.len(),
        "I15"
    );
    Ok(())
}

/// Its task fails once, so a watch must be told of two runs.
async fn watch_first_order(shops: &Entities<Msg>) -> Result<(), BoxError> {
    let shop = shops.key(key_of(0));
    let mut watch = shop.watch(Msg::Read).await?;
    shop.tell(Msg::Order(0)).await?;
    let mut is_announced = false;
    loop {
        match watch.recv_progress().await? {
            // A shard may move for balance. The events of that time are lost.
            Progress::Reply(shop) if !shop.calls.is_empty() => return Ok(()),
            Progress::TaskStarted(name) => is_announced = name == "0",
            Progress::Event(failures) => {
                assert!(is_announced, "I26: the run after {failures} failures was not announced");
                is_announced = false;
                if failures > 0 {
                    return Ok(());
                }
            }
            _ => {}
        }
    }
}
