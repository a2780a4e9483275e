//! The [`Turns`] of a pool of sqlx.

use super::error::step_failed;
use crate::{
    postgres::{
        outage::{self, ANSWER_TIMEOUT},
        turns::{Turns, Unserved, View},
    },
    probe::as_no_answer,
};
use leasehold_core::{FencedError, internal::sync::lock};
use sqlx::{ConnectOptions, Connection, PgPool};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::timeout;

/// How long a caller that is late already may wait to learn the cause.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Each term may wrap the same pool in a new `Database`, so the turns belong to the pool. The key is the
/// address of its options, which all its clones share.
static TURNS: Mutex<BTreeMap<usize, Weak<Turns>>> = Mutex::new(BTreeMap::new());

/// Returns the turns of `pool`. Keep them only together with a clone of it, so that its address is not reused.
pub(super) fn of(pool: &PgPool) -> Arc<Turns> {
    let key = std::ptr::from_ref(pool.options()).addr();
    let mut all = lock(&TURNS);
    if let Some(turns) = all.get(&key).and_then(Weak::upgrade) {
        return turns;
    }
    all.retain(|_, turns| turns.strong_count() > 0);
    let turns = Arc::new(Turns::new(pool.options().get_max_connections() as usize, View::Direct));
    all.insert(key, Arc::downgrade(&turns));
    turns
}

/// Limits a wait for the pool. The inner result has any error but the pool's own timeout.
pub(super) async fn in_time<T>(
    pool: &PgPool,
    acquire: impl Future<Output = sqlx::Result<T>>,
) -> Result<sqlx::Result<T>, Unserved> {
    match timeout(ANSWER_TIMEOUT, acquire).await {
        Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_) => Err(Unserved::Late(Box::pin(why_late(pool)).await)),
        Ok(result) => Ok(result),
    }
}

/// Returns why a pool has given no connection. sqlx hides that the server is full, and a hold has no probes that
/// would show it. So if the pool has room, this tries a connection of its own.
async fn why_late(pool: &PgPool) -> FencedError {
    if pool.size() >= pool.options().get_max_connections() {
        return outage::no_connection();
    }
    let connect = async { pool.connect_options().connect().await?.close().await };
    match timeout(CAUSE_TIMEOUT, connect).await {
        Ok(Err(error)) => as_no_answer(step_failed(error)),
        _ => outage::no_connection(),
    }
}
