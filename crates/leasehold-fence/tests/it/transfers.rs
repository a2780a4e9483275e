//! Transfers between accounts, each under a hold of both names. Every opened resource keeps the sum (I34).
//!
//! Each holder has a store of its own. So like a paused process, it never notices its successors.

use futures_util::future::join_all;
use leasehold::{BoxError, Fence, FencedError, LeaseGuard, Node, Term};
use leasehold_testkit::{
    Interruption,
    steps::{TTL, within},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{cell::Cell, future::poll_fn, pin::pin, task::Poll, time::Duration};
use tokio::{sync::Mutex, time::sleep};

pub(crate) const ACCOUNTS: usize = 10;
pub(crate) const START_BALANCE: i64 = 1_000;
/// How long after its sender a write may take effect.
pub(crate) const COMMIT_DELAY: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_millis(100);
/// Each transfer shares this name, and an audit holds it exclusively.
const BANK: &str = "account";

pub(crate) type Balances = Vec<i64>;

/// A resource with the accounts. Each method opens it first.
pub(crate) trait Bank {
    async fn read(&self, term: &Term) -> Result<Balances, BoxError>;

    /// Sets the balances of two accounts atomically.
    async fn write(&self, term: &Term, changes: [(usize, i64); 2]) -> Result<(), BoxError>;
}

pub(crate) async fn check(bank: impl Bank) {
    let branch = Branch { bank, last_token: Cell::new(0) };
    for interruption in [Interruption::Drop, Interruption::Pause(PAUSE)] {
        branch.a_late_transfer_does_not_overwrite_the_next_holder_of_its_second_name(interruption).await;
        branch.no_transfer_lands_after_the_next_holder_of_its_shared_name_has_read(interruption).await;
    }
    branch.random_transfers_keep_the_sum().await;
    branch.a_refusal_raises_the_counter_of_the_refused_name().await;
}

struct Branch<B> {
    bank: B,
    last_token: Cell<u64>,
}

fn name(account: usize) -> String {
    format!("account/{account}")
}

impl<B: Bank> Branch<B> {
    /// Returns a node whose next tokens for these names are above all earlier ones.
    async fn next_node(&self, names: &[String]) -> Node {
        let node = Node::connect("memory:").await.unwrap();
        for name in names {
            self.last_token.set(self.last_token.get() + 10);
            let floor = Fence::new(self.last_token.get()).unwrap();
            node.store().raise_counter(&name.as_str().try_into().unwrap(), floor, None).await.unwrap();
        }
        node
    }

    async fn hold(&self, from: usize, to: usize, shares_bank: bool) -> (LeaseGuard, Node) {
        let node = self.next_node(&[name(from), name(to), BANK.into()]).await;
        let names = node.lease(name(from)).and(name(to)).ttl(TTL);
        let names = if shares_bank { names.and_shared(BANK) } else { names };
        (names.acquire().await.unwrap(), node)
    }

    /// Only the leases keep others from changing the balances between the read and the write.
    async fn transfer(&self, term: &Term, from: usize, to: usize, cents: i64) -> Result<(), BoxError> {
        let balances = self.bank.read(term).await?;
        self.bank.write(term, [(from, balances[from] - cents), (to, balances[to] + cents)]).await
    }

    /// Reads under new terms of `names`.
    async fn audit(&self, names: &[String]) -> Balances {
        let node = self.next_node(names).await;
        let all = names.iter().fold(node.lease(&names[0]), |lease, name| lease.and(name));
        let guard = all.ttl(TTL).acquire().await.unwrap();
        within(self.bank.read(guard.term())).await.unwrap()
    }

    async fn final_balances(&self) -> Balances {
        self.audit(&Vec::from_iter((0..ACCOUNTS).map(name))).await
    }

    async fn assert_sum(&self) {
        let balances = self.final_balances().await;
        assert_eq!(balances.iter().sum::<i64>(), START_BALANCE * ACCOUNTS as i64, "I34: {balances:?}");
    }

    async fn a_late_transfer_does_not_overwrite_the_next_holder_of_its_second_name(
        &self,
        interruption: Interruption,
    ) {
        let trials = interruption.at_every_await(async |point| {
            let (late, _late_node) = self.hold(1, 0, false).await;
            let (next, _next_node) = self.hold(2, 0, false).await;
            let run = point.run(self.transfer(late.term(), 1, 0, 100), self.transfer(next.term(), 2, 0, 7));
            within(run).await.rival.unwrap();
            self.assert_sum().await;
        });
        assert!(trials.await > 2);
    }

    async fn no_transfer_lands_after_the_next_holder_of_its_shared_name_has_read(
        &self,
        interruption: Interruption,
    ) {
        let trials = interruption.at_every_await(async |point| {
            let (late, _node) = self.hold(1, 0, true).await;
            let bank = [BANK.to_owned()];
            let seen =
                within(point.run(self.transfer(late.term(), 1, 0, 100), self.audit(&bank))).await.rival;
            assert_eq!(self.final_balances().await, seen, "I34");
        });
        assert!(trials.await > 2);
    }

    /// A mutex stands for each lease. It is unlocked when its holder is paused or cancelled.
    async fn random_transfers_keep_the_sum(&self) {
        let seed = std::env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().unwrap());
        let leases: [Mutex<()>; ACCOUNTS] = Default::default();
        let caller = async |number: u64| {
            let mut rng = StdRng::seed_from_u64(seed * 100 + number);
            for _ in 0..25 {
                let from = rng.random_range(0..ACCOUNTS);
                let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
                let held = (leases[from.min(to)].lock().await, leases[from.max(to)].lock().await);
                let (guard, _node) = self.hold(from, to, false).await;

                let mut transfer = pin!(self.transfer(guard.term(), from, to, rng.random_range(1..100)));
                let awaits = if rng.random_bool(0.3) { usize::MAX } else { rng.random_range(1..16) };
                if let Some(result) = poll_at_most(awaits, &mut transfer).await {
                    result.expect("I19: a holder without a successor is not refused");
                    continue;
                }
                drop(held);
                if rng.random_bool(0.5) {
                    sleep(PAUSE).await;
                    // A successor may have shut it out.
                    let _ = transfer.await;
                }
            }
        };
        within(join_all((0..4).map(caller))).await;
        self.assert_sum().await;
    }

    /// As after a store has lost the counter of one name.
    async fn a_refusal_raises_the_counter_of_the_refused_name(&self) {
        let node = self.next_node(&[name(0), name(1), BANK.into()]).await;
        for outranked in [name(0), BANK.into()] {
            self.last_token.set(self.last_token.get() + 1_000);
            self.audit(&[outranked]).await;
            let names = || node.lease(name(1)).and(name(0)).and_shared(BANK).ttl(TTL);

            let guard = within(names().acquire()).await.unwrap();
            let error = self.bank.read(guard.term()).await.unwrap_err();
            assert!(matches!(error.downcast_ref(), Some(FencedError::Stale(_))), "{error}");
            assert!(guard.term().check().is_err(), "a refusal ends the hold");
            let _ = guard.release().await;

            let guard = within(names().acquire()).await.unwrap();
            self.transfer(guard.term(), 1, 0, 1).await.unwrap();
            guard.release().await.unwrap();
        }
    }
}

/// Returns `None` if `future` has not ended after waiting this many times.
async fn poll_at_most<F: Future + Unpin>(mut awaits: usize, future: &mut F) -> Option<F::Output> {
    poll_fn(|context| match std::pin::Pin::new(&mut *future).poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if awaits == 0 => Poll::Ready(None),
        Poll::Pending => {
            awaits -= 1;
            Poll::Pending
        }
    })
    .await
}
