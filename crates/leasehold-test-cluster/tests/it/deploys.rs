//! Two strict programs are rolled out and back, beside each other and under faults. The later one has a further field in its state, with
//! the same version, a further variant of messages and timers, and a further type of task. Nothing that it has stored may be lost.

use crate::{
    MS, SECOND,
    support::{
        keys::slot_of,
        tables::count,
        unfit,
        waits::{PATIENCE, TTL, until_count, until_ok, with_faults, within},
    },
};
use futures_util::future::join_all;
use leasehold_entity::{Host, ServeError, StorageError, prelude::*};
use leasehold_service::CallError;
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::{cell::Cell, rc::Rc, sync::LazyLock, time::Duration};
use tokio::time::sleep;

const KIND: &str = "account";
const SHARDS: u32 = 2;
const KEYS: u32 = 6;
const ROUNDS: u32 = 15;
/// The ways in which a credit reaches its account: at once, as a message, as a timer, and as the result of a task.
const WAYS: u32 = 4;
/// Timers and tasks take so long that a canary ends before them.
const DELAY: Duration = Duration::from_secs(8);
/// The items from here on belong to the part without faults.
const FIRST_CALM_ITEM: u32 = 1200;
/// The items from here on are sent while the canary cannot serve.
const FIRST_UNFIT_ITEM: u32 = 2400;

#[test]
#[ignore = "takes long"]
fn a_rollout_and_a_rollback_lose_nothing() {
    crate::databases::run(crate::seeds(4), simulate);
}

mod earlier {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) enum Msg {
        Deposit(u32),
        Deposited(u32),
    }
    protocol!(Msg, name = "account");

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Account {
        deposits: Vec<u32>,
    }

    impl Entity for Account {
        const KIND: &str = KIND;
        type Protocol = Msg;
        type Shared = ();

        async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
            match message {
                Msg::Deposit(item) => turn.send::<Self>(key_of(item), Msg::Deposited(item)),
                Msg::Deposited(item) => self.deposits.push(item),
            }
            Ok(())
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Deposit(u32),
    Deposited(u32),
    Credit(u32),
    Credited(u32),
    Read(Reply<Account>),
}
protocol!(Msg, name = "account");

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Account {
    deposits: Vec<u32>,
    #[serde(default)]
    credits: Vec<u32>,
}

impl Entity for Account {
    const KIND: &str = KIND;
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Deposit(item) => turn.send::<Self>(key_of(item), Msg::Deposited(item)),
            Msg::Deposited(item) => self.deposits.push(item),
            Msg::Credit(item) => match item / KEYS % WAYS {
                0 if turn.key() == key_of(item) => self.credits.push(item),
                0 | 1 => turn.send::<Self>(key_of(item), Msg::Credited(item)),
                2 => turn.timer(item.to_string(), DELAY, Msg::Credited(item)),
                _ => turn.start(item.to_string(), Approve(item)),
            },
            Msg::Credited(item) if turn.key() == key_of(item) => self.credits.push(item),
            Msg::Credited(item) => turn.send::<Self>(key_of(item), Msg::Credited(item)),
            Msg::Read(reply) => reply.send(self.clone()),
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Approve(u32);

impl Task for Approve {
    const KIND: &str = "approve";
    type Entity = Account;

    async fn run(self, _: &Run<Account>) -> Result<Msg, BoxError> {
        sleep(DELAY).await;
        Ok(Msg::Credited(self.0))
    }
}

/// The account in which an item must end.
fn key_of(item: u32) -> String {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| (0..KEYS).map(key_in_next_shard).collect());
    NAMES[(item % KEYS) as usize].clone()
}

fn key_in_next_shard(number: u32) -> String {
    let mut keys = (0..).map(|variation| format!("account {number}.{variation}"));
    keys.find(|key| slot_of(key) % SHARDS == number % SHARDS).unwrap()
}

async fn serve<E: Entity>(replica: &Replica, host: Host<E>) -> Result<(), ServeError> {
    let group = replica.node.shards("accounts", SHARDS).ttl(TTL);
    replica.serve_entities(group, host.strict(true)).await.map(drop)
}

async fn later_program(replica: Replica) -> Result<(), BoxError> {
    Ok(serve(&replica, replica.storage.host::<Account>(()).task::<Approve>()).await?)
}

/// A replica whose start is refused stays without the kind, and counts the refusal.
fn earlier_program(refusals: &Rc<Cell<u32>>) -> impl AsyncFn(Replica) -> Result<(), BoxError> + use<> {
    let refusals = refusals.clone();
    async move |replica: Replica| {
        match serve(&replica, replica.storage.host::<earlier::Account>(())).await {
            Err(ServeError::Storage(StorageError::Unreadable(_))) => refusals.set(refusals.get() + 1),
            served => served?,
        }
        Ok(())
    }
}

/// The items that were sent, each with the outcome of its call.
#[derive(Default)]
struct Ledger {
    deposits: Vec<(u32, Result<(), CallError>)>,
    credits: Vec<(u32, Result<(), CallError>)>,
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 76);
    let refusals = Rc::default();
    let accounts = cluster.network.entities::<Msg>("accounts", SHARDS)?;
    let mut ledger = Ledger::default();
    cluster.start(1, earlier_program(&refusals)).await;
    run_canary(cluster, &accounts, &refusals, &mut ledger).await;

    let pauses: [Duration; 3] = std::array::from_fn(|_| rng.random_range(0..5000) * MS);
    let deploy = async {
        sleep(pauses[0]).await;
        cluster.roll_out(["r2"], earlier_program(&refusals)).await;
        sleep(pauses[1]).await;
        cluster.roll_out(["r2"], later_program).await;
        sleep(pauses[2]).await;
        cluster.roll_out(["r1"], later_program).await;
    };
    let tell = async |item: u32, message| {
        // Every other item enters by another account, which may be in the other shard.
        let entrance = key_of(item + item / (KEYS * WAYS) % 2);
        (item, accounts.key(entrance).timeout(SECOND).tell(message).await)
    };
    let work = async {
        for round in 0..ROUNDS {
            let items = || (4 * round..).take(4);
            ledger.deposits.extend(join_all(items().map(|item| tell(item, Msg::Deposit(item)))).await);
            ledger.credits.extend(join_all(items().map(|item| tell(item, Msg::Credit(item)))).await);
            sleep(rng.random_range(0..1000) * MS).await;
        }
    };
    with_faults(cluster, 25 * SECOND, async { tokio::join!(deploy, work) }).await;

    until_count(PATIENCE, "I20, I22", "@message", 0).await;
    for key in (0..KEYS).map(key_of) {
        let account = until_ok("I20", async || call!(accounts.key(&key), Msg::Read)).await;
        check_items(&key, &account.deposits, &ledger.deposits);
        check_items(&key, &account.credits, &ledger.credits);
    }
    Ok(())
}

/// One replica of the later program gets a shard, and then crashes. The earlier program is left with all sorts of its rows.
async fn run_canary(
    cluster: &Cluster,
    accounts: &Entities<Msg>,
    refusals: &Rc<Cell<u32>>,
    ledger: &mut Ledger,
) {
    cluster.start(1, later_program).await;
    // Only the later program can answer this call.
    let find_entrance = async || {
        for key in (0..KEYS).map(key_of) {
            if call!(accounts.key(&key).timeout(SECOND), Msg::Read).is_ok() {
                return Ok(accounts.key(key));
            }
        }
        Err("the later program leads no shard")
    };
    if !cluster.seed().is_multiple_of(2) {
        until_ok("I20", find_entrance).await;
        deposit_beside_unfit_canary(cluster, accounts, ledger).await;
    }
    let entrance = until_ok("I20", find_entrance).await;
    for item in (FIRST_CALM_ITEM..).take((KEYS * WAYS) as usize) {
        ledger.credits.push((item, entrance.tell(Msg::Credit(item)).await));
    }
    until_rows(
        "a message waits for a later program",
        "@message WHERE name IS NULL AND error LIKE '%`Credited`%'",
    )
    .await;
    cluster.crash("r2").await;
    until_rows("a task waits", "@message WHERE error LIKE '%has not registered%'").await;

    for item in (FIRST_CALM_ITEM..).take(KEYS as usize) {
        ledger.deposits.push((item, accounts.key(key_of(item)).tell(Msg::Deposit(item)).await));
    }
    let has_failed = |(_, result): &(u32, Result<(), CallError>)| {
        result.as_ref().is_err_and(|error| error.to_string().contains("would drop `credits`"))
    };
    assert!(
        ledger.deposits.iter().any(has_failed),
        "no state with a credit was refused: {:?}",
        ledger.deposits
    );
    until_rows("a timer fails", "@message WHERE name IS NOT NULL AND error LIKE '%`Credited`%'").await;
    // Each message is tried again meanwhile.
    sleep(5 * SECOND).await;
    assert_eq!(
        count("@message WHERE name IS NULL AND failures > 1"),
        0,
        "I22: a message that waits uses up its attempts"
    );

    cluster.roll_out(["r2"], earlier_program(refusals)).await;
    assert_eq!(refusals.get(), 1, "the rollback has started, although it would drop a field");
    cluster.roll_out(["r2"], later_program).await;
}

/// The canary leads a shard and cannot serve it, so the earlier program must take over.
async fn deposit_beside_unfit_canary(cluster: &Cluster, accounts: &Entities<Msg>, ledger: &mut Ledger) {
    unfit::disable(cluster, "r2", cluster.seed() / 2);
    for item in (FIRST_UNFIT_ITEM..).take(KEYS as usize) {
        let account = accounts.key(key_of(item)).once(item.to_string()).timeout(5 * SECOND);
        within(75 * SECOND, "I19", async || account.tell(Msg::Deposit(item)).await).await;
        ledger.deposits.push((item, Ok(())));
    }
    until_count(75 * SECOND, "I20", "@message", 0).await;
    cluster.heal().await;
}

async fn until_rows(what: &str, rows: &str) {
    within(30 * SECOND, what, async || if count(rows) > 0 { Ok(()) } else { Err("there is no such row") })
        .await;
}

/// An item whose call has succeeded is stored once. One whose outcome is unknown is stored at most once.
fn check_items(key: &str, stored: &[u32], sent: &[(u32, Result<(), CallError>)]) {
    for (item, result) in sent.iter().filter(|(item, _)| key_of(*item) == key) {
        let times = stored.iter().filter(|stored| *stored == item).count();
        let is_right = match result {
            Ok(()) => times == 1,
            Err(error) => times <= error.is_unknown().into(),
        };
        assert!(is_right, "I14, I22: the item {item} has ended with {result:?}, and {key} has {stored:?}");
    }
}
