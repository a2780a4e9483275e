//! Transfers under holds of two accounts, whose callers time out, beside audits under a name that they share.

use super::random_replica;
use crate::{MS, SECOND};
use leasehold::{BoxError, FencedError, Node, Term};
use leasehold_test_cluster::{Cluster, TestResource, extension::cut_off_database, run};
use tokio::time::{sleep, timeout};

const ACCOUNTS: usize = 4;

#[derive(Clone, Default)]
struct Bank {
    /// They add up to zero.
    balances: [i64; ACCOUNTS],
    transfers: u32,
    audits: u32,
    /// The audits during which a transfer has landed.
    disturbed_audits: u32,
}

#[test]
#[ignore = "takes long"]
fn the_sum_is_kept_and_no_transfer_lands_during_an_audit() {
    run(crate::seeds(6), simulate);
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let bank = cluster.resource(Bank::default());
    let client = bank.clone();
    cluster.start(3, async move |replica| Ok(tokio::spawn(call(replica.node.clone(), client.clone())))).await;
    for _ in 0..2 {
        cut_off_database(cluster, &random_replica(), rand::random());
        cluster.disturb().await;
        cluster.heal().await;
        let before = bank.with(|bank| bank.clone());
        let progress = async {
            while bank.with(|bank| bank.transfers < before.transfers + 10 || bank.audits == before.audits) {
                sleep(500 * MS).await;
            }
        };
        timeout(120 * SECOND, progress).await.map_err(|_| "I19: transfers or audits stand still")?;
    }
    let bank = bank.with(|bank| bank.clone());
    assert_eq!(bank.balances.iter().sum::<i64>(), 0, "I34: {:?}", bank.balances);
    assert_eq!(bank.disturbed_audits, 0, "I34");
    Ok(())
}

/// Each process has its own ttl.
async fn call(node: Node, bank: TestResource<Bank>) {
    let ttl = rand::random_range(4..=10) * SECOND;
    loop {
        if rand::random_bool(0.1) {
            let _ = node.lease("account").ttl(ttl).hold_scoped(async |term| audit(&term, &bank).await).await;
        }
        let from = rand::random_range(0..ACCOUNTS);
        let to = (from + rand::random_range(1..ACCOUNTS)) % ACCOUNTS;
        let names = node.lease(format!("account/{from}")).and(format!("account/{to}")).and_shared("account");
        let hold = names.ttl(ttl).hold_scoped(async |term| {
            // A caller that gives up leaves its write under way.
            timeout(500 * MS, transfer(&term, &bank, from, to)).await
        });
        let _ = hold.await;
        sleep(rand::random_range(1..300) * MS).await;
    }
}

async fn transfer(term: &Term, bank: &TestResource<Bank>, from: usize, to: usize) -> Result<(), FencedError> {
    let bank = term.open("bank", bank.clone()).await?;
    let balances = bank.read(|bank| bank.balances).await?;
    let cents = rand::random_range(1..1_000);
    let write = bank.write(move |bank| {
        bank.balances[from] = balances[from] - cents;
        bank.balances[to] = balances[to] + cents;
        bank.transfers += 1;
    });
    write.await
}

async fn audit(term: &Term, bank: &TestResource<Bank>) -> Result<(), FencedError> {
    let bank = term.open("bank", bank.clone()).await?;
    let transfers = bank.read(|bank| bank.transfers).await?;
    let write = bank.write(move |bank| {
        bank.audits += 1;
        bank.disturbed_audits += u32::from(bank.transfers != transfers);
    });
    write.await
}
