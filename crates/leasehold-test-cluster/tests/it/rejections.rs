//! A key gets calls with ids faster than it can read their receipts, and the database rejects one of its turns.
//!
//! A task makes the calls. Those of another process would arrive in bunches, with gaps in which the key is idle.

use crate::{
    MS, SECOND,
    support::{
        tables::{count, execute},
        waits::{PATIENCE, TTL, until_count, until_ok, with_faults},
    },
};
use futures_util::future::join_all;
use leasehold_entity::prelude::*;
use leasehold_service::CallError;
use leasehold_test_cluster::{Cluster, extension::is_postgres};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const CALLS: u32 = 80;
/// A request to the database takes 4 ms.
const CALL_EVERY: Duration = Duration::from_millis(3);
/// The name of the constraint, which refuses each state with the word `poison`.
const CONSTRAINT: &str = "no_poison";

#[test]
#[ignore = "takes long"]
fn a_rejected_turn_does_not_fail_the_later_calls_of_a_busy_key() {
    crate::databases::run(crate::seeds(6), simulate);
}

struct Shared {
    stocks: Entities<Msg>,
    calls: Arc<Mutex<Vec<Call>>>,
}

/// One call of one run of a [`Load`].
#[derive(Debug)]
struct Call {
    key: String,
    item: u32,
    began: Instant,
    /// `None` while it waits, and if its process has ended before.
    end: Option<(Instant, Result<usize, CallError>)>,
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Start(Load),
    Done,
    /// Answers with the position of the item.
    Add(String, Reply<usize>),
    Read(Reply<Vec<String>>),
}
protocol!(Msg, name = "stock");

#[derive(Default, Serialize, Deserialize)]
struct Stock(Vec<String>);

impl Entity for Stock {
    const KIND: &str = "stock";
    type Protocol = Msg;
    type Shared = Shared;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Start(load) => turn.start(load.key.clone(), load),
            Msg::Done => {}
            Msg::Add(item, reply) => {
                reply.send(self.0.len());
                self.0.push(item);
            }
            Msg::Read(reply) => reply.send(self.0.clone()),
        }
        Ok(())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Load {
    key: String,
    /// The item that the database rejects.
    poison: u32,
}

impl Task for Load {
    const KIND: &str = "load";
    type Entity = Stock;

    async fn run(self, run: &Run<Stock>) -> Result<Msg, BoxError> {
        let Shared { stocks, calls } = run.shared();
        let add = async |item: u32| {
            sleep(item * CALL_EVERY).await;
            let position = {
                let mut calls = calls.lock().unwrap();
                calls.push(Call { key: self.key.clone(), item, began: Instant::now(), end: None });
                calls.len() - 1
            };
            let text = if item == self.poison { "poison".to_owned() } else { item.to_string() };
            let result = call!(stocks.key(&self.key).once(&text).timeout(5 * SECOND), Msg::Add, text);
            calls.lock().unwrap()[position].end = Some((Instant::now(), result));
        };
        join_all((0..CALLS).map(add)).await;
        Ok(Msg::Done)
    }
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 7);
    add_constraint();
    let calls = Arc::<Mutex<Vec<Call>>>::default();
    let of_replicas = calls.clone();
    let main = async move |replica: Replica| {
        let shared = Shared { stocks: replica.network.entities("stocks", 1)?, calls: of_replicas.clone() };
        let host = replica.storage.host::<Stock>(shared).task::<Load>();
        Ok(replica.serve_entities(replica.node.shards("stocks", 1).ttl(TTL), host).await?)
    };
    cluster.start(2, main).await;
    let stocks = cluster.network.entities::<Msg>("stocks", 1)?;
    let loads: Vec<_> = (0..4)
        .map(|number| Load { key: format!("busy {number}"), poison: rng.random_range(0..30) })
        .collect();
    let start = async |load: &Load| {
        let starter = stocks.key("starter").once(&load.key);
        until_ok("I19", async || starter.tell(Msg::Start(load.clone())).await).await;
    };

    start(&loads[0]).await;
    until_count(PATIENCE, "I25", "@message", 0).await;
    check_recovery(&loads[0], &calls.lock().unwrap());
    let later_loads = async {
        for load in &loads[1..] {
            sleep(rng.random_range(1000..8000) * MS).await;
            start(load).await;
        }
        until_count(PATIENCE, "I25", "@message", 0).await;
    };
    with_faults(cluster, 30 * SECOND, later_loads).await;

    for load in &loads {
        let items = until_ok("I20", async || call!(stocks.key(&load.key), Msg::Read)).await;
        check_effects(load, &items, &calls.lock().unwrap());
        // A read that is repeated after a crash has a receipt, too. Its reply is a list.
        let receipts = count(&format!("@receipt WHERE key = '{}' AND reply NOT LIKE '[%'", load.key));
        assert_eq!(receipts, items.len(), "I15: the receipts");
    }
    Ok(())
}

fn add_constraint() {
    if is_postgres() {
        return execute(&format!(
            "ALTER TABLE @state ADD CONSTRAINT {CONSTRAINT} CHECK (state::text NOT LIKE '%poison%')"
        ));
    }
    for verb in ["INSERT", "UPDATE"] {
        execute(&format!(
            "CREATE TRIGGER before_{verb} BEFORE {verb} ON @state WHEN new.state LIKE '%poison%'
            BEGIN SELECT RAISE(ABORT, '{CONSTRAINT}'); END"
        ));
    }
}

/// Without faults, only the calls that overlap the rejected one may fail.
fn check_recovery(load: &Load, calls: &[Call]) {
    let poison = calls.iter().find(|call| call.item == load.poison).unwrap();
    let (rejected_at, result) = poison.end.as_ref().unwrap();
    let is_named =
        result.as_ref().is_err_and(|error| !error.is_unknown() && error.to_string().contains(CONSTRAINT));
    assert!(is_named, "I15: the rejected call has ended with {result:?}");
    assert!(calls.last().unwrap().began > *rejected_at, "I19: the rejection has taken longer than the load");
    for call in calls.iter().filter(|call| call.item < load.poison || call.began > *rejected_at) {
        let (ended, result) = call.end.as_ref().unwrap();
        assert!(
            result.is_ok() && *ended - call.began < SECOND,
            "I19: a rejection has cost another call: {call:?}"
        );
    }
}

fn check_effects(load: &Load, items: &[String], calls: &[Call]) {
    assert!(!items.iter().any(|item| item == "poison"), "I15: a rejected turn has had an effect");
    for item in 0..CALLS {
        let text = item.to_string();
        let positions: Vec<_> = (0..items.len()).filter(|at| items[*at] == text).collect();
        let mut may_exist = false;
        for call in calls.iter().filter(|call| call.key == load.key && call.item == item) {
            match &call.end {
                Some((_, Ok(position))) => assert_eq!(positions, [*position], "I14, I16: {call:?}"),
                Some((_, Err(error))) if !error.is_unknown() => continue,
                _ => {}
            }
            may_exist = true;
        }
        assert!(
            positions.len() <= may_exist.into(),
            "I15: the item {item} of {} is at {positions:?}",
            load.key
        );
    }
}
