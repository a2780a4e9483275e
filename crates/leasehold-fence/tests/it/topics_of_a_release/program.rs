//! Appends to topics, and runs their consumers and relays. `testdata/write_topics.sh` builds this file with the
//! libraries of a release.

use leasehold::{
    BoxError, Election, Node,
    feed::{Handler, Record},
    relay::Call,
    shards::Shards,
    topic::{Event, Topics},
};
use std::{
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::Duration,
};

const KEYS: [&str; 4] = ["ann", "bob", "zoë", ""];
const TTL: Duration = Duration::from_secs(60);

/// Returns the key of the record with this value.
pub(crate) const fn key_of(value: u32) -> &'static str {
    KEYS[value as usize % KEYS.len()]
}

pub(crate) async fn append(database: &impl Topics, topic: &str, values: RangeInclusive<u32>) {
    for value in values {
        database.topic(topic).send(key_of(value), &value).await.unwrap();
    }
}

/// The handler of a consumer, or the function of a relay.
#[derive(Clone, Default)]
pub(crate) struct Receiver {
    /// The values for which it fails.
    refused: Vec<u32>,
    /// The records that were committed or delivered.
    pub(crate) received: Arc<Mutex<Vec<Event<u32>>>>,
}

impl Receiver {
    fn check(&self, value: u32) -> Result<(), BoxError> {
        if self.refused.contains(&value) { Err(format!("\"{value}\" is refüsed").into()) } else { Ok(()) }
    }

    fn deliver(&self, call: &Call<u32>) -> Result<(), BoxError> {
        call.retry_in(Duration::from_hours(1));
        self.check(*call.value())?;
        self.received.lock().unwrap().push(Event::new(call.id(), call.key(), *call.value()));
        Ok(())
    }

    pub(crate) async fn consume(
        self,
        node: &Node,
        database: &impl Topics,
        topic: &str,
        name: &str,
    ) -> Shards {
        let subscription = database.topic::<u32>(topic).subscription(name).await.unwrap();
        let group = node.shards(subscription.group(), subscription.count()).ttl(TTL).settle(Duration::ZERO);
        group.lead(move |shard, term| subscription.consumer(term, shard, self.clone()).run()).await.unwrap()
    }

    pub(crate) async fn relay(
        self,
        node: &Node,
        database: &impl Topics,
        topic: &str,
        name: &str,
    ) -> Election {
        let relay = database.topic::<u32>(topic).relay(name).await.unwrap();
        let election = node.election(name).ttl(TTL).lead(move |term| {
            let receiver = self.clone();
            relay.run(term, move |call| std::future::ready(receiver.deliver(&call)))
        });
        election.await.unwrap()
    }
}

impl<Tx: Send> Handler<Tx, Event<u32>, Vec<Event<u32>>> for Receiver {
    async fn write(
        &self,
        _: &mut Tx,
        records: &[Record<Event<u32>>],
        batch: &mut Vec<Event<u32>>,
    ) -> Result<(), BoxError> {
        for Record { value: event, .. } in records {
            self.check(event.value)?;
            batch.push(event.clone());
        }
        Ok(())
    }

    async fn committed(&mut self, batch: Vec<Event<u32>>) -> Result<(), BoxError> {
        self.received.lock().unwrap().extend(batch);
        Ok(())
    }
}

/// `append TOPIC FIRST LAST` appends these values. `consume TOPIC NAME VALUE…` and `relay TOPIC NAME VALUE…` fail for
/// those values, and run until the process is killed.
async fn obey(database: &impl Topics, order: &[&str]) {
    let numbers = |words: &[&str]| Vec::from_iter(words.iter().map(|word| word.parse().unwrap()));
    let refusing = |values| Receiver { refused: numbers(values), ..Receiver::default() };
    let store = leasehold::connect("memory:").await.unwrap();
    let node = Node::builder(store).replica("web-1").start().await.unwrap();
    match order {
        ["append", topic, first, last] => {
            append(database, topic, first.parse().unwrap()..=last.parse().unwrap()).await;
        }
        ["consume", topic, name, values @ ..] => {
            let _shards = refusing(values).consume(&node, database, topic, name).await;
            std::future::pending::<()>().await;
        }
        ["relay", topic, name, values @ ..] => {
            let _election = refusing(values).relay(&node, database, topic, name).await;
            std::future::pending::<()>().await;
        }
        _ => panic!("there is no order {order:?}"),
    }
}

/// Its arguments are the address of the database, and an order.
#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "only the program of `write_topics.sh` calls it")]
pub(crate) async fn main() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let words = Vec::from_iter(arguments.iter().map(String::as_str));
    let (address, order) = words.split_first().unwrap();
    if let Some(path) = address.strip_prefix("sqlite:") {
        obey(&leasehold_fence::sqlite::Database::new(rusqlite::Connection::open(path).unwrap()), order).await;
    } else {
        obey(&leasehold_fence::sqlx::Database::new(sqlx::PgPool::connect(address).await.unwrap()), order)
            .await;
    }
}
