//! Bank accounts as durable entities. Three replicas serve them while a teller moves money. One replica hands over, another is
//! stopped at once, and every balance is still what the replies said.
//!
//! `cargo run --example bank`
//!
//! Also needs `leasehold-entity`, `leasehold-service` and `serde`.

use leasehold::{BoxError, Node, shards::Shards};
use leasehold_entity::{Entities, Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SHARDS: u32 = 8;
const NAMES: [&str; 4] = ["alpha", "beta", "gamma", "delta"];

#[derive(Serialize, Deserialize)]
enum Bank {
    Deposit(u64, Reply<()>),
    /// Answers whether there was enough.
    Withdraw(u64, Reply<bool>),
    Balance(Reply<u64>),
}

protocol!(Bank, name = "bank");

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
}

impl Entity for Account {
    const KIND: &str = "account";
    type Protocol = Bank;
    type Shared = ();

    async fn handle(&mut self, request: Bank, _: &mut Turn<Self>) -> Result<(), BoxError> {
        match request {
            Bank::Deposit(amount, reply) => {
                self.balance = self.balance.checked_add(amount).ok_or("the account is full")?;
                reply.send(());
            }
            Bank::Withdraw(amount, reply) => {
                let rest = self.balance.checked_sub(amount);
                self.balance = rest.unwrap_or(self.balance);
                reply.send(rest.is_some());
            }
            Bank::Balance(reply) => reply.send(self.balance),
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    // Nodes stand in for processes. They share only a store of leases and a database.
    let folder = tempfile::tempdir()?;
    let (store, database) =
        (leasehold::connect("memory:").await?, format!("sqlite:{}/bank.db", folder.path().display()));
    let node = async |id: &str| Node::builder(store.clone()).replica(id).start().await;
    let (a, b, c, teller) = tokio::try_join!(node("a"), node("b"), node("c"), node("teller"))?;
    let _groups = tokio::try_join!(serve(&a, &database), serve(&b, &database), serve(&c, &database))?;
    let network = Network::builder(&teller, Transport::loopback()).start().await?;
    let bank = Entities::<Bank>::new(&network, "accounts", SHARDS)?;

    // However often a call with this id is sent, it counts once.
    for name in NAMES.iter().chain(&NAMES) {
        call!(bank.key(name).once("opening"), Bank::Deposit, 1000)?;
    }
    let mut expected = [1000; NAMES.len()];
    for (replica, within) in [(&a, Duration::from_secs(30)), (&b, Duration::ZERO)] {
        let (moved, stopped) = tokio::join!(transfer(&bank, &mut expected), replica.shutdown(within));
        println!(
            "{} had {within:?} to stop ({stopped:?}); {} transfers were made meanwhile",
            replica.replica(),
            moved?
        );
    }
    for (name, expected) in NAMES.into_iter().zip(expected) {
        let balance = call!(bank.key(name), Bank::Balance)?;
        println!("{name} has {balance}; the replies add up to {expected}");
        assert_eq!(balance, expected);
    }
    println!("the bank has {}, as at its opening", expected.iter().sum::<u64>());
    println!("stopped: {:?}", c.shutdown(Duration::from_secs(30)).await);
    Ok(())
}

async fn serve(node: &Node, database: &str) -> Result<Shards, BoxError> {
    let network = Network::builder(node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect(database).await?;
    // The shards of a replica that stops without a handoff are vacant for up to a ttl.
    let shards = node.shards("accounts", SHARDS).ttl(Duration::from_secs(4));
    Ok(storage.host::<Account>(()).serve(&network, shards).await?)
}

/// A transfer is two calls, and no transaction. A teller that can crash records its transfers, and repeats them with `once`.
async fn transfer(bank: &Entities<Bank>, expected: &mut [u64]) -> Result<u32, BoxError> {
    let mut made = 0;
    for n in 0..100 {
        let (from, to, amount) = (n % NAMES.len(), (n + 1) % NAMES.len(), 7 * n as u64);
        if call!(bank.key(NAMES[from]), Bank::Withdraw, amount)? {
            call!(bank.key(NAMES[to]), Bank::Deposit, amount)?;
            (expected[from], expected[to], made) = (expected[from] - amount, expected[to] + amount, made + 1);
        }
    }
    Ok(made)
}
