//! Shopping carts as durable entities, with events and an alarm. Two replicas share eight shards of carts; then one leaves.
//!
//! `cargo run -p services --bin carts`
//!
//! Also needs `leasehold-entity`, `leasehold-service` and `serde`.

use leasehold::{BoxError, Node, SharedStore, shards::Shards};
use leasehold_entity::{Entities, Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SHARDS: u32 = 8;
const WITHIN: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
enum Carts {
    Add(String, Reply<Vec<String>>),
    /// The customer has left. The cart is kept for this long.
    Abandon(Duration),
}

protocol!(Carts, name = "carts", event = String);

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
}

impl Entity for Cart {
    const KIND: &str = "cart";
    type Protocol = Carts;
    type Shared = ();

    async fn handle(&mut self, request: Carts, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match request {
            Carts::Add(item, reply) => {
                self.items.push(item);
                turn.cancel_alarm();
                reply.send(self.items.clone());
            }
            Carts::Abandon(keep) => turn.alarm_in(keep),
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        turn.publish(&format!("{} has expired with {} items", turn.key(), self.items.len()));
        turn.delete();
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    // Two nodes stand in for two processes.
    let (store, storage) = (leasehold::connect("memory:").await?, Storage::connect("memory:").await?);
    let ((a, _, _of_a), (b, network, _of_b)) =
        tokio::try_join!(replica(&store, &storage, "a"), replica(&store, &storage, "b"))?;
    let carts = Entities::<Carts>::new(&network, "carts", SHARDS)?;
    let everybody_adds = async |item: &str| {
        for key in ["cart-1", "cart-2", "cart-3", "cart-4"] {
            println!("{key} has {:?}", call!(carts.key(key), Carts::Add, item.into())?);
        }
        Ok::<_, BoxError>(())
    };
    everybody_adds("tea").await?;
    println!("a has left: {:?}", a.shutdown(WITHIN).await);
    everybody_adds("milk").await?;

    let mut events = carts.key("cart-1").subscribe().await?;
    carts.key("cart-1").tell(Carts::Abandon(Duration::from_millis(500))).await?;
    println!("{}", events.recv().await?.value);
    everybody_adds("sugar").await?;
    println!("b has left: {:?}", b.shutdown(WITHIN).await);
    Ok(())
}

async fn replica(
    store: &SharedStore,
    storage: &Storage,
    id: &str,
) -> Result<(Node, Network, Shards), BoxError> {
    let node = Node::builder(store.clone()).replica(id).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let shards = storage.host::<Cart>(()).serve(&network, node.shards("carts", SHARDS)).await?;
    Ok((node, network, shards))
}
