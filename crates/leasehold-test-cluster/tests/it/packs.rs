//! Callers of release 0.1.6 repeat their calls, whose receipts an owner of that release has put into packs.

use crate::{
    MS, SECOND, databases,
    support::waits::{TTL, until_ok, with_faults},
};
use futures_util::future::try_join_all;
use leasehold_entity::prelude::*;
use leasehold_service::{
    CallError,
    extension::{self, Attempt, Header},
};
use leasehold_test_cluster::{
    Cluster,
    extension::{is_postgres, sql},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

const SHARDS: u32 = 2;
const CALLERS: u32 = 4;
const ROUNDS: u32 = 10;
const FAULTS_FOR: Duration = Duration::from_secs(30);

/// Gives the receipts of marked ids the form in which release 0.1.6 writes them.
const PACK: &str = "WITH moved AS (DELETE FROM @receipt WHERE kind = 'counter' AND starts_with(call_id, chr(127)) RETURNING *)
    INSERT INTO @receipt
    SELECT left(call_id, -2), '', min(call_id), string_agg(';' || right(call_id, 2) || rtrim(reply), '' ORDER BY call_id),
        now() + interval '5 min'
    FROM moved GROUP BY left(call_id, -2)";

#[derive(Serialize, Deserialize)]
enum Msg {
    Add(Reply<u32>),
}
protocol!(Msg, name = "counter");

#[derive(Default, Serialize, Deserialize)]
struct Counter(u32);

impl Entity for Counter {
    const KIND: &str = "counter";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, Msg::Add(reply): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.0 += 1;
        reply.send(self.0);
        Ok(())
    }
}

#[test]
#[ignore = "takes long"]
fn a_pack_answers_the_repetitions_of_its_own_calls_and_no_others() {
    databases::run(crate::seeds(6), simulate);
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let main = async |replica: Replica| {
        let shards = replica.node.shards("counters", SHARDS).ttl(TTL);
        Ok(Box::pin(replica.storage.host::<Counter>(()).serve(&replica.network, shards)).await?)
    };
    cluster.start(2, main).await;
    let callers = try_join_all((0..CALLERS).map(|caller| call_in_rounds(cluster, caller)));
    with_faults(cluster, FAULTS_FOR, callers).await?;
    Ok(())
}

/// Each caller has two keys of its own, so it knows each reply.
async fn call_in_rounds(cluster: &Cluster, caller: u32) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ u64::from(caller));
    let key = format!("order {caller}");
    let ledger = format!("ledger {caller}");
    for round in 1..=ROUNDS {
        // The ids of all callers share their packs, as those of one proxy do.
        let id = format!("\x7f0123456789abcdef-{:012x}", round * CALLERS + caller);
        let first = add(cluster, &key, &id, Attempt::First).await?;
        sleep(rng.random_range(0..2000) * MS).await;
        if is_postgres() {
            sql(&[PACK])?;
        }
        let repeated = add(cluster, &key, &id, Attempt::Repeated).await?;
        assert_eq!((first, repeated), (round, round), "I15: the replies of `{key}`");
        // A handler of that release may have passed the id on.
        let booked = add(cluster, &ledger, &id, Attempt::Once).await?;
        assert_eq!(booked, round, "I14: the reply of `{ledger}`");
        sleep(rng.random_range(0..4000) * MS).await;
    }
    Ok(())
}

/// Sends the header as a proxy of release 0.1.6 would, until there is a reply.
async fn add(cluster: &Cluster, key: &str, id: &str, attempt: Attempt) -> Result<u32, BoxError> {
    let proxy = cluster.network.sharded::<Msg>("counters", SHARDS)?.key(key).timeout(5 * SECOND);
    let mut header = Header { key: key.into(), id: id.into(), attempt, watch: false };
    let send = async || {
        let result: Result<u32, CallError> = extension::call(&proxy, Msg::Add(Reply::none()), &header).await;
        if header.attempt == Attempt::First {
            header.attempt = Attempt::Repeated;
        }
        result
    };
    Ok(until_ok("I20", send).await)
}
