//! A new program, with a new version of the state and another number of shards, takes a kind over while the former one still runs.

use crate::{
    MS, SECOND,
    support::{
        tables::count,
        waits::{IN_DOUBT_FOR, PATIENCE, TTL, until_count, until_ok, with_faults},
    },
};
use futures_util::future::join_all;
use leasehold_entity::{extension::admin::Admin, prelude::*};
use leasehold_service::CallError;
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

const KEYS: u32 = 6;
const ROUNDS: u32 = 20;
const FORMER_SHARDS: u32 = 2;

#[test]
#[ignore = "takes long"]
fn a_kind_moves_to_another_group_with_all_its_work() {
    crate::databases::run(crate::seeds(6), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Answers with the position of the item.
    Add(u32, Reply<usize>),
    Echo(u32),
    Read(Reply<Items>),
}
protocol!(Msg, name = "shelf");

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Items {
    added: Vec<u32>,
    /// Each item comes back as a message or a timer.
    echoes: Vec<u32>,
    has_alarm: bool,
    upgrades: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Shelf<const VERSION: u32>(Items);

impl<const VERSION: u32> Entity for Shelf<VERSION> {
    const KIND: &str = "shelf";
    const VERSION: u32 = VERSION;
    const READS_UP_TO: u32 = 2;
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let items = &mut self.0;
        match message {
            Msg::Add(item, reply) => {
                let key = turn.key().to_owned();
                match item % 4 {
                    0 => turn.send::<Self>(key, Msg::Echo(item)),
                    1 => turn.timer(item.to_string(), 4 * SECOND, Msg::Echo(item)),
                    2 => {
                        turn.alarm_in(4 * SECOND);
                        items.has_alarm = true;
                    }
                    _ => {}
                }
                reply.send(items.added.len());
                items.added.push(item);
            }
            Msg::Echo(item) => items.echoes.push(item),
            Msg::Read(reply) => reply.send(items.clone()),
        }
        Ok(())
    }

    async fn alarm(&mut self, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.0.has_alarm = false;
        Ok(())
    }

    fn upgrade(version: u32, json: &str) -> Result<Self, BoxError> {
        assert_eq!(version, 1, "no program has written that version");
        let items: Items = serde_json::from_str(json)?;
        Ok(Self(Items { upgrades: items.upgrades + 1, ..items }))
    }
}

/// Another kind, whose rows the move must leave alone.
#[derive(Default, Serialize, Deserialize)]
struct Bystander {}

impl Entity for Bystander {
    const KIND: &str = "bystander";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, _: Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        Ok(())
    }
}

async fn former_program(replica: Replica) -> Result<(), BoxError> {
    let group = replica.node.shards("former", FORMER_SHARDS).ttl(TTL);
    replica.serve_entities(group, replica.storage.host::<Shelf<1>>(())).await?;
    replica
        .serve_entities(replica.node.shards("bystanders", 1).ttl(TTL), replica.storage.host::<Bystander>(()))
        .await?;
    Ok(())
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 13);
    let shards = *[1, 4, 8].choose(rng).unwrap();
    cluster.start(1, former_program).await;
    let former = cluster.network.entities::<Msg>("former", FORMER_SHARDS)?;
    let later = cluster.network.entities::<Msg>("later", shards)?;
    let key_of = |item: u32| format!("shelf {}", item / 4 % KEYS);
    // These only change the state, so each is committed in the way of a lone call.
    let lone_items = |first: u32| (0..KEYS).map(move |key| 4 * (first * KEYS + key) + 3);
    let mut calls = Vec::new();
    for item in lone_items(100) {
        calls.push((item, Ok(call!(former.key(key_of(item)), Msg::Add, item)?)));
    }
    let claimed = "@owner WHERE kind = 'shelf' AND fence > 0";
    until_count(SECOND, "I19", claimed, FORMER_SHARDS as usize).await;
    cluster.start(1, former_program).await;
    assert_eq!(count(claimed), FORMER_SHARDS as usize, "I16: a start has forgotten the claims of its group");

    let moves_after = rng.random_range(0..12_000) * MS;
    let later_program = async move |replica: Replica| {
        let host = replica.storage.host::<Shelf<2>>(()).replacing("former");
        Ok(replica.serve_entities(replica.node.shards("later", shards).ttl(TTL), host).await?)
    };
    let move_kind = async {
        sleep(moves_after).await;
        cluster.start(1, later_program).await;
    };
    let add = async |item: u32| (item, call!(former.key(key_of(item)).timeout(SECOND), Msg::Add, item));
    let work = async {
        for round in 0..ROUNDS {
            calls.extend(join_all((5 * round..).take(5).map(add)).await);
            sleep(rng.random_range(0..1200) * MS).await;
        }
    };
    with_faults(cluster, 25 * SECOND, async { tokio::join!(move_kind, work) }).await;
    // The former group has taken the kind back if a fault has ended the only replica of the later one.
    sleep(IN_DOUBT_FOR).await;
    if count("@assignment WHERE group_name = 'former'") > 0 {
        cluster.restart("r3").await;
    }

    for item in lone_items(101) {
        let shelf = later.key(key_of(item)).once("last");
        calls.push((item, Ok(until_ok("I20", async || call!(shelf, Msg::Add, item)).await)));
    }
    until_count(PATIENCE, "I20", "(SELECT key FROM @message UNION ALL SELECT key FROM @alarm) work", 0).await;
    for key in (0..KEYS).map(|number| key_of(4 * number)) {
        let items = until_ok("I20", async || call!(later.key(&key), Msg::Read)).await;
        check_items(items, calls.iter().filter(|(item, _)| key_of(*item) == key));
    }
    check_tables(cluster, shards).await?;

    // After a rollback, the former version reads the newer states, and they keep their version.
    let rolled_back = async move |replica: Replica| {
        let host = replica.storage.host::<Shelf<1>>(());
        Ok(replica.serve_entities(replica.node.shards("later", shards).ttl(TTL), host).await?)
    };
    cluster.roll_out(["r3"], rolled_back).await;
    for item in lone_items(102) {
        let shelf = later.key(key_of(item)).once("rolled back");
        let position = until_ok("I20", async || call!(shelf, Msg::Add, item)).await;
        assert!(position >= 2, "I14: the rollback has lost the items of {}", key_of(item));
    }
    assert_eq!(count("@state WHERE version = 2"), KEYS as usize, "the rollback has lowered a version");
    Ok(())
}

fn check_items<'a>(mut items: Items, calls: impl Iterator<Item = &'a (u32, Result<usize, CallError>)>) {
    for (item, result) in calls {
        let positions: Vec<_> = (0..items.added.len()).filter(|at| items.added[*at] == *item).collect();
        let is_right = match result {
            Ok(position) => positions == [*position],
            Err(error) => positions.len() <= error.is_unknown().into(),
        };
        assert!(is_right, "I14, I15: the item {item} has ended with {result:?} in {items:?}");
    }
    assert!(items.upgrades == 1 && !items.has_alarm, "I16, I17: {items:?}");
    items.added.retain(|item| item % 4 < 2);
    items.added.sort_unstable();
    items.echoes.sort_unstable();
    assert_eq!(items.echoes, items.added, "I22, I24");
}

async fn check_tables(cluster: &Cluster, shards: u32) -> Result<(), BoxError> {
    let admin = Admin::beside(&cluster.storage).await?;
    let kinds = admin.kinds().await?;
    let kinds: Vec<_> = kinds.iter().map(|kind| (&*kind.kind, &*kind.group, kind.shards)).collect();
    assert_eq!(kinds, [("bystander", "bystanders", 1), ("shelf", "later", shards)]);
    assert_eq!(admin.layout("shelf").await?.count(), shards);
    until_count(Duration::ZERO, "I16", "@owner", shards as usize + 1).await;
    until_count(Duration::ZERO, "I14", "@state WHERE version = 2", KEYS as usize).await;
    until_count(PATIENCE, "I20", "@owner WHERE fence > 0", shards as usize + 1).await;
    Ok(())
}
