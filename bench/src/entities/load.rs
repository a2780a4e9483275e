//! Callers that each make one call after the other, on random keys.

use super::{account::Msg, row_locks::RowLocks, statement::Statements};
use anyhow::Result;
use leasehold_entity::Entities;
use leasehold_service::call;
use std::{
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};

#[derive(Clone)]
pub(super) enum Side {
    Entities(Entities<Msg>),
    Texts(Entities<Msg>),
    Once(Entities<Msg>),
    RowLocks(Arc<RowLocks>),
    Update(Arc<Statements>),
    Reads(Entities<Msg>),
    Select(Arc<Statements>),
    Transfers(Entities<Msg>),
    SqlTransfers(Arc<RowLocks>),
}

pub(super) struct Calls {
    /// Of each call.
    pub(super) times: Vec<Duration>,
    /// Until the last answer.
    took: Duration,
}

impl Calls {
    pub(super) fn rate(&self) -> f64 {
        self.times.len() as f64 / self.took.as_secs_f64()
    }
}

pub(super) fn key(number: u32) -> String {
    format!("{number:07}")
}

/// Calls until `work` has ended. A call that fails ends the measurement.
pub(super) async fn calls_during(
    side: &Side,
    callers: usize,
    keys: u32,
    work: impl Future<Output = Result<()>>,
) -> Result<Calls> {
    let (began, is_over, mut tasks) = (Instant::now(), Arc::new(AtomicBool::new(false)), JoinSet::new());
    for caller in 0..callers {
        let (side, is_over) = (side.clone(), is_over.clone());
        tasks.spawn(async move {
            let (random, mut times) = (RandomState::new(), Vec::new());
            while !is_over.load(Relaxed) {
                let hash = random.hash_one(times.len());
                let number = hash as u32 % keys;
                let other = || key((number + 1 + (hash >> 32) as u32 % (keys - 1)) % keys);
                let (key, sent) = (key(number), Instant::now());
                match &side {
                    Side::Entities(accounts) => call!(accounts.key(key), Msg::Deposit, 1)?,
                    Side::Texts(accounts) => call!(accounts.key(key), Msg::Confirm, 1).map(|_| 0)?,
                    // As long and as random as a UUID.
                    Side::Once(accounts) => {
                        call!(accounts.key(key).once(format!("{hash:016x}{hash:020}")), Msg::Deposit, 1)?
                    }
                    Side::RowLocks(rows) => rows.deposit(&key, 1).await?,
                    Side::Update(rows) => rows.deposit(caller, &key, 1).await?,
                    Side::Reads(accounts) => call!(accounts.key(key), Msg::Balance)?,
                    Side::Select(rows) => rows.balance(caller, &key).await?,
                    Side::Transfers(accounts) => call!(accounts.key(key), Msg::Transfer, other(), 1)?,
                    Side::SqlTransfers(rows) => rows.transfer(&key, &other(), 1).await?,
                };
                times.push(sent.elapsed());
            }
            anyhow::Ok(times)
        });
    }
    work.await?;
    is_over.store(true, Relaxed);
    let times = tasks.join_all().await;
    let took = began.elapsed();
    Ok(Calls { times: times.into_iter().collect::<Result<Vec<_>>>()?.concat(), took })
}
