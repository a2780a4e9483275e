//! Entities get calls with the same few ids, and are erased now and then. Each reply and each receipt is known beforehand.

use crate::{
    MS, SECOND,
    support::{
        keys::{Address, KINDS},
        tables::{count, execute, time},
        time::{HOUR, SLACK, millis, now},
        waits::{TTL, until_count, until_ok, with_faults},
    },
};
use futures_util::future::join_all;
use leasehold_entity::{extension::admin::Admin, prelude::*};
use leasehold_service::{CallError, Reason};
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

const WORKS_FOR: Duration = Duration::from_secs(25);
/// By side: how long the receipts of `once` are kept.
const KEEP: [Duration; 2] = [HOUR, Duration::from_hours(24)];
/// The same for any other receipt, and for one that is erased.
const KEEP_BRIEFLY: Duration = Duration::from_mins(5);
/// The second needs room of its own, and the third is beyond the allowance of a first read.
const REPLY_BYTES: [usize; 3] = [0, 1500, 17_000];

#[test]
#[ignore = "takes long"]
fn a_receipt_answers_its_own_entity_until_it_expires_or_is_erased() {
    crate::databases::run(crate::seeds(9), simulate);
}

/// The entity that has answered, all numbers that it has got, and a padding.
type Answer = (String, Vec<u32>, String);

#[derive(Serialize, Deserialize)]
enum Msg {
    /// With the size of the padding.
    Put(u32, usize, Reply<Answer>),
    Read(Reply<Vec<u32>>),
    Erase,
}
protocol!(Msg, name = "safe");

#[derive(Default, Serialize, Deserialize)]
struct Safe<const SIDE: usize>(Vec<u32>);

impl<const SIDE: usize> Entity for Safe<SIDE> {
    const KIND: &str = KINDS[SIDE];
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Put(number, bytes, reply) => {
                self.0.push(number);
                reply.send(answer(Address::of(SIDE, turn.key()), &self.0, bytes));
            }
            Msg::Read(reply) => reply.send(self.0.clone()),
            Msg::Erase => turn.erase(),
        }
        Ok(())
    }
}

fn answer(entity: Address, numbers: &[u32], bytes: usize) -> Answer {
    (format!("{entity:?}"), numbers.to_vec(), "x".repeat(bytes))
}

async fn serve<const SIDE: usize>(replica: &Replica) -> Result<Entities<Msg>, BoxError> {
    let host = replica.storage.host::<Safe<SIDE>>(()).passivate_after(SECOND);
    // The other one has the default.
    let host = if SIDE == 0 { host.keep_receipts(KEEP[0]) } else { host };
    Ok(replica.serve_entities(replica.node.shards(KINDS[SIDE], 1).ttl(TTL), host).await?)
}

/// The only caller of one entity. It repeats each call until it knows the outcome.
struct Owner<'a> {
    entity: Address,
    safe: EntityRef<Msg>,
    admin: &'a Admin,
    rng: StdRng,
    numbers: Vec<u32>,
    receipts: BTreeMap<String, Receipt>,
    /// How many calls and erasures it has begun.
    steps: u32,
}

#[derive(Debug)]
struct Receipt {
    reply: Stored,
    /// The earliest and the latest time at which it may expire.
    expires: [i64; 2],
}

#[derive(Debug, PartialEq)]
enum Stored {
    Answer(Answer),
    /// Of an erasure.
    Null,
    Erased,
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 10);
    cluster
        .start(2, async |replica: Replica| Ok((serve::<0>(&replica).await?, serve::<1>(&replica).await?)))
        .await;
    let admin = &Admin::beside(&cluster.storage).await?;
    let safes = KINDS.map(|kind| cluster.network.entities::<Msg>(kind, 1).unwrap());
    let all = Address::all();
    let owner = |entity: Address| Owner {
        entity,
        safe: safes[entity.side].key(entity.key).timeout(5 * SECOND),
        admin,
        rng: StdRng::seed_from_u64(rng.random()),
        numbers: Vec::new(),
        receipts: BTreeMap::new(),
        steps: 0,
    };
    let mut owners = [all[0], all[1], all[3], all[4]].map(owner);
    with_faults(cluster, WORKS_FOR, join_all(owners.iter_mut().map(Owner::work))).await;

    for owner in &mut owners {
        let numbers = until_ok("I20", async || call!(owner.safe, Msg::Read)).await;
        assert_eq!(numbers, owner.numbers, "I14, I15: the state of {:?}", owner.entity);
        owner.put("last").await;
    }
    check_expiry(&mut owners).await;
    Ok(())
}

/// A run is too short for any receipt to expire, so this brings the time of one forward.
async fn check_expiry(owners: &mut [Owner<'_>]) {
    let receipt = owners[0].entity.rows("receipt") + " AND call_id = 'last'";
    let expires_at = now() + millis(3 * SECOND);
    execute(&format!(
        "UPDATE {}",
        receipt.replacen("WHERE", &format!("SET expires_at = {} WHERE", time(expires_at)), 1)
    ));
    sleep(2900 * MS).await;
    assert_eq!(count(&receipt), 1, "I15: a receipt is swept before its time");
    // A sweep that has failed pauses for 15 s.
    until_count(20 * SECOND, "a receipt is not swept", &receipt, 0).await;
    owners[0].receipts.remove("last");
    for owner in owners {
        owner.check_table();
        owner.put("last").await;
    }
}

impl Owner<'_> {
    async fn work(&mut self) {
        let began = Instant::now();
        while began.elapsed() < WORKS_FOR {
            self.steps += 1;
            // All owners use the same ids at about the same time.
            let id = format!("id {}", self.rng.random_range(self.steps / 2..self.steps / 2 + 3));
            match self.rng.random_range(0..20) {
                0 | 1 => self.erase().await,
                2 => self.erase_as_operator().await,
                3 | 4 => self.misuse(&id).await,
                _ => self.put(&id).await,
            }
            self.check_table();
            sleep(*[0, 500, 1000, 2000].choose(&mut self.rng).unwrap() * MS).await;
        }
    }

    fn keep(&mut self, id: &str, reply: Stored, began: i64, keep: Duration) {
        let expires = [began - SLACK, now() + SLACK].map(|time| time + millis(keep));
        self.receipts.insert(id.into(), Receipt { reply, expires });
    }

    async fn put(&mut self, id: &str) {
        let bytes =
            *REPLY_BYTES.choose_weighted(&mut self.rng, |bytes| if *bytes == 0 { 4 } else { 1 }).unwrap();
        let began = now();
        let reply = until_ok("I19", async || match call!(self.safe.once(id), Msg::Put, self.steps, bytes) {
            Ok(answer) => Ok(Stored::Answer(answer)),
            Err(error) if is_erased(&error) => Ok(Stored::Erased),
            Err(error) => Err(error),
        })
        .await;
        if !self.receipts.contains_key(id) {
            self.numbers.push(self.steps);
            let answer = answer(self.entity, &self.numbers, bytes);
            self.keep(id, Stored::Answer(answer), began, KEEP[self.entity.side]);
        }
        let expected = &self.receipts[id].reply;
        assert!(
            reply == *expected,
            "I14, I15: {id} has got {:.200} for {:.200}",
            format!("{reply:?}"),
            format!("{expected:?}")
        );
    }

    /// Another request under a used id.
    async fn misuse(&self, id: &str) {
        let Some(Receipt { reply: Stored::Answer(_), .. }) = self.receipts.get(id) else { return };
        let is_refused = until_ok("I19", async || match call!(self.safe.once(id), Msg::Read) {
            Ok(_) => Ok(false),
            Err(CallError::NotDelivered(Reason::Malformed(_))) => Ok(true),
            Err(error) => Err(error),
        });
        assert!(is_refused.await, "I15: {id} has served two requests at {:?}", self.entity);
    }

    async fn erase(&mut self) {
        let id = format!("erasure {}", self.steps);
        let began = now();
        until_ok("I19", async || self.safe.once(&id).tell(Msg::Erase).await).await;
        self.forget(began);
        self.keep(&id, Stored::Null, began, KEEP_BRIEFLY);
    }

    async fn erase_as_operator(&mut self) {
        let kind = self.entity.kind();
        let began = now();
        let mut attempts = 0;
        let had_state = until_ok("I19", async || {
            attempts += 1;
            let (lease, keys) =
                self.admin.by_shard(kind, vec![self.entity.key.into()]).await?.pop_first().unwrap();
            self.admin.erase(kind, &lease, &keys).await
        })
        .await;
        assert!(
            had_state == [!self.numbers.is_empty()] || attempts > 1,
            "{had_state:?} for {:?}",
            self.numbers
        );
        self.forget(began);
    }

    /// An erasure has been committed since `began`.
    fn forget(&mut self, began: i64) {
        self.numbers.clear();
        let [earliest, latest] = [began - SLACK, now() + SLACK].map(|time| time + millis(KEEP_BRIEFLY));
        for receipt in self.receipts.values_mut() {
            receipt.reply = Stored::Erased;
            receipt.expires = [receipt.expires[0].min(earliest), receipt.expires[1].min(latest)];
        }
    }

    fn check_table(&self) {
        let rows = self.entity.rows("receipt");
        let condition = |(id, Receipt { reply, expires }): (&String, &Receipt)| {
            let comparison = if *reply == Stored::Erased { "=" } else { "<>" };
            let [earliest, latest] = expires.map(time);
            format!(
                " OR call_id = '{id}' AND reply {comparison} '' AND expires_at BETWEEN {earliest} AND {latest}"
            )
        };
        let conditions: String = self.receipts.iter().map(condition).collect();
        let found = count(&format!("{rows} AND (1 = 0{conditions})"));
        assert_eq!(
            found,
            self.receipts.len(),
            "I15: the receipts of {:?} differ from {:#?}",
            self.entity,
            self.receipts
        );
        let states = count(&self.entity.rows("state"));
        assert_eq!(states, usize::from(!self.numbers.is_empty()), "I14: the row of {:?}", self.entity);
    }
}

fn is_erased(error: &CallError) -> bool {
    matches!(error, CallError::Failed(Reason::Turn(why)) if why.contains("erased"))
}
