//! A driver whose requests are late, lost, and carried out after their caller has given up.

use leasehold_core::{
    Capabilities, Finding, StoreErrorKind,
    driver::{
        Collection, Condition, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped, Write,
    },
    memory::{MemoryDriver, MemorySubscription},
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::task::yield_now;

/// What a driver does wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// It does not compare whether an entry is live.
    IgnoresLiveness,
    /// It extends an entry without comparing anything.
    ExtendsWhateverIsThere,
    /// It writes without comparing anything.
    ForgetsConditions,
}

/// Random numbers that a seed repeats.
#[derive(Debug, Clone)]
pub(super) struct Dice(Arc<AtomicU64>);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(AtomicU64::new(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)))
    }

    /// From 0 to below `sides`.
    pub(super) fn roll(&self, sides: u64) -> u64 {
        let mut x = self.0.load(Ordering::Relaxed);
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        self.0.store(x, Ordering::Relaxed);
        (x >> 11) % sides
    }

    /// Lets the others go on for a while.
    pub(super) async fn wait(&self, longest: u64) {
        for _ in 0..self.roll(longest) {
            yield_now().await;
        }
    }
}

#[derive(Debug)]
pub(super) struct Faulty {
    driver: MemoryDriver,
    dice: Dice,
    flaw: Option<Flaw>,
}

impl Faulty {
    pub(super) const fn new(driver: MemoryDriver, dice: Dice, flaw: Option<Flaw>) -> Self {
        Self { driver, dice, flaw }
    }
}

async fn carry_out(driver: MemoryDriver, mut swap: Swap, flaw: Option<Flaw>) -> Result<Swapped, DriverError> {
    let found = driver.get(std::slice::from_ref(&swap.key)).await.remove(0)?;
    let is_extension = swap.write == Write::Extend;
    if let (Condition::Unchanged { version, live }, Some(entry)) = (&mut swap.condition, found) {
        match flaw {
            Some(Flaw::IgnoresLiveness) => *live = entry.liveness.is_live(),
            Some(Flaw::ExtendsWhateverIsThere) if is_extension => {
                (*version, *live) = (entry.version, entry.liveness.is_live());
            }
            Some(Flaw::ForgetsConditions) if !is_extension => {
                (*version, *live) = (entry.version, entry.liveness.is_live());
            }
            _ => {}
        }
    }
    driver.compare_and_swap(&[swap]).await.remove(0)
}

impl Driver for Faulty {
    type Subscription = MemorySubscription;

    fn address(&self) -> &str {
        self.driver.address()
    }

    fn capabilities(&self) -> &Capabilities {
        self.driver.capabilities()
    }

    fn time(&self) -> Option<u64> {
        self.driver.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        self.dice.wait(8).await;
        let found = self.driver.get(keys).await;
        self.dice.wait(8).await;
        found
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.driver.attachment(key).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let mut answers = Vec::new();
        for swap in swaps {
            self.dice.wait(8).await;
            let lost = DriverError::unknown(StoreErrorKind::Unreachable);
            let done = carry_out(self.driver.clone(), swap.clone(), self.flaw);
            answers.push(match self.dice.roll(12) {
                0 => Err(lost),
                1 => {
                    drop(done.await);
                    Err(lost)
                }
                // Still on its way when its caller has given up.
                2 => {
                    let dice = self.dice.clone();
                    tokio::spawn(async move {
                        dice.wait(400).await;
                        drop(done.await);
                    });
                    Err(lost)
                }
                // Twice, and the second time late.
                3 => {
                    let answer = done.await;
                    let again = carry_out(self.driver.clone(), swap.clone(), self.flaw);
                    let dice = self.dice.clone();
                    tokio::spawn(async move {
                        dice.wait(400).await;
                        drop(again.await);
                    });
                    answer
                }
                _ => done.await,
            });
            self.dice.wait(8).await;
        }
        answers
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.driver.list(collection, selection).await
    }

    async fn subscribe(&self) -> Result<MemorySubscription, DriverError> {
        self.driver.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.driver.diagnose().await
    }
}
