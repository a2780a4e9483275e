//! The [`Turns`] of a pool of sqlx.

use crate::postgres::{
    outage::{self, ANSWER_TIMEOUT},
    turns::{Turns, Unserved, View},
};
use leasehold_core::sync::lock;
use sqlx::PgPool;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
};
use tokio::time::timeout;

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
    acquire: impl Future<Output = sqlx::Result<T>>,
) -> Result<sqlx::Result<T>, Unserved> {
    match timeout(ANSWER_TIMEOUT, acquire).await {
        Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_) => Err(Unserved::Late(outage::no_connection())),
        Ok(result) => Ok(result),
    }
}
