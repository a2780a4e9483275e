//! An actor for each key, which stops when it is idle. Two replicas share eight shards of shopping carts; then one leaves.
//!
//! `cargo run -p services --bin carts`
//!
//! Stopped carts stay with their shard, and move in its note. That holds 256 KiB, and a crash loses it: for more, load and
//! save each cart in your database, under `term.fence()`.
//!
//! Also needs `leasehold-service`.

use leasehold::{
    BoxError, Node, Notice, SharedStore, Term, Worker,
    ractor::{Actor, ActorRef, RpcReplyPort, call},
    shards::Shards,
};
use leasehold_service::{Network, Protocol, Reply, Service, Transport};
use std::{collections::HashMap, time::Duration};
use tokio::time::{Instant, sleep};

const SHARDS: u32 = 8;
const IDLE: Duration = Duration::from_millis(500);
/// The running carts of one shard.
const MOST_ACTIVE: usize = 1000;
const WITHIN: Duration = Duration::from_secs(30);

type Items = Vec<String>;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    // Two nodes stand in for two processes.
    let store = leasehold::connect("memory:").await?;
    let ((a, _, _of_a), (b, network, _of_b)) = tokio::try_join!(replica(&store, "a"), replica(&store, "b"))?;
    let carts = network.sharded::<Shard>("carts", SHARDS)?;
    let everybody_adds = async |item: &str| {
        for key in ["cart-1", "cart-2", "cart-3", "cart-4"] {
            println!("{key} has {:?}", carts.key(key).call((key.into(), item.into())).await?);
        }
        Ok::<_, BoxError>(())
    };
    everybody_adds("tea").await?;
    sleep(3 * IDLE).await;
    everybody_adds("milk").await?;
    println!("a has left: {:?}", a.shutdown(WITHIN).await);
    everybody_adds("sugar").await?;
    println!("b has left: {:?}", b.shutdown(WITHIN).await);
    Ok(())
}

async fn replica(store: &SharedStore, id: &str) -> Result<(Node, Network, Shards), BoxError> {
    let node = Node::builder(store.clone()).replica(id).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let shards =
        network.serve_shards(node.shards("carts", SHARDS), |_, term, _| (Shard { term }, ())).await?;
    Ok((node, network, shards))
}

struct Cart;

enum CartMsg {
    Add(String, Reply<Items>),
    Stop(RpcReplyPort<Items>),
}

impl Actor for Cart {
    type Msg = CartMsg;
    type State = Items;
    type Arguments = Items;

    async fn pre_start(&self, _: ActorRef<CartMsg>, items: Items) -> Result<Items, BoxError> {
        Ok(items)
    }

    async fn handle(&self, me: ActorRef<CartMsg>, msg: CartMsg, items: &mut Items) -> Result<(), BoxError> {
        match msg {
            CartMsg::Add(item, reply) => {
                items.push(item);
                reply.send(items.clone());
            }
            CartMsg::Stop(saved) => {
                let _ = saved.send(std::mem::take(items));
                me.stop(None);
            }
        }
        Ok(())
    }
}

/// Starts and stops the carts of one shard. They belong to its term, so none outlives the lease.
struct Shard {
    term: Term,
}

enum ShardMsg {
    Add { key: String, item: String, reply: Reply<Items> },
    Sweep,
    Lease(Notice),
}

struct Carts {
    active: HashMap<String, (ActorRef<CartMsg>, Instant)>,
    stopped: HashMap<String, Items>,
}

impl Carts {
    /// The shard waits here, so the next call for a key finds its cart running or saved, and never in between.
    async fn stop_if(&mut self, is_old: impl Fn(Instant) -> bool) -> Result<(), BoxError> {
        for (key, (cart, _)) in self.active.extract_if(|_, (_, used)| is_old(*used)).collect::<Vec<_>>() {
            println!("{key} stops");
            self.stopped.insert(key, call!(cart, CartMsg::Stop)?);
        }
        Ok(())
    }
}

impl Actor for Shard {
    type Msg = ShardMsg;
    type State = Carts;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<ShardMsg>, (): ()) -> Result<Carts, BoxError> {
        me.cast(ShardMsg::Sweep)?;
        Ok(Carts { active: HashMap::new(), stopped: self.term.inherited_as(1)?.unwrap_or_default() })
    }

    async fn handle(&self, me: ActorRef<ShardMsg>, msg: ShardMsg, carts: &mut Carts) -> Result<(), BoxError> {
        match msg {
            ShardMsg::Add { key, item, reply } => {
                let cart = match carts.active.remove(&key) {
                    Some((cart, _)) => cart,
                    None => {
                        println!("{key} starts on {}", self.term.replica());
                        self.term.spawn_actor(Cart, carts.stopped.remove(&key).unwrap_or_default())?
                    }
                };
                cart.cast(CartMsg::Add(item, reply))?;
                carts.active.insert(key, (cart, Instant::now()));
                if carts.active.len() > MOST_ACTIVE {
                    let oldest = carts.active.values().map(|(_, used)| *used).min();
                    carts.stop_if(|used| Some(used) == oldest).await?;
                }
            }
            ShardMsg::Sweep => {
                carts.stop_if(|used| used.elapsed() >= IDLE).await?;
                me.send_after(IDLE, || ShardMsg::Sweep);
            }
            ShardMsg::Lease(Notice::Quiesce { .. }) => {
                carts.stop_if(|_| true).await?;
                self.term.leave_as(1, &carts.stopped)?;
                me.stop(None);
            }
            ShardMsg::Lease(_) => {}
        }
        Ok(())
    }
}

impl Worker for Shard {
    fn notice(notice: Notice) -> ShardMsg {
        ShardMsg::Lease(notice)
    }
}

impl Protocol for Shard {
    /// A key and an item.
    type Request = (String, String);
    type Reply = Items;
    type Event = ();
}

impl Service for Shard {
    type Protocol = Self;

    fn request((key, item): (String, String), reply: Reply<Items>) -> ShardMsg {
        ShardMsg::Add { key, item, reply }
    }
}
