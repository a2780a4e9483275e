//! The loop that one writes without a consumer: it waits for a record, and commits it with its offset.
//!
//! Each shard has its own connection to Redis, because a read may block. An error ends the measurement.

use super::INSERT;
use leasehold::{BoxError, Term};
use leasehold_fence::sqlx::Database;
use redis::{AsyncConnectionConfig, aio::MultiplexedConnection};
use sqlx::{query, query_scalar};
use std::{collections::HashMap, time::Duration};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);
const SAVE: &str = "INSERT INTO progress VALUES ($1, $2) ON CONFLICT (shard) DO UPDATE SET last = $2";

type Entry = (String, HashMap<String, Vec<u8>>);

pub(super) async fn work(shard: i32, term: Term, db: Database, redis_url: &str) -> Result<(), BoxError> {
    let ledger = term.open("ledger", db).await?;
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(Some(TIMEOUT));
    let mut feed =
        redis::Client::open(redis_url)?.get_multiplexed_async_connection_with_config(&config).await?;

    let load = query_scalar("SELECT last FROM progress WHERE shard = $1").bind(shard);
    let stored: Option<String> = load.fetch_optional(&mut *ledger.begin().await?).await?;
    let mut offset = stored.unwrap_or_else(|| "0-0".to_owned());
    loop {
        let (id, fields) = tokio::select! {
            biased;
            _ = term.quiescing() => return Ok(()),
            entry = read(&mut feed, shard, &offset) => entry?,
        };
        let mut tx = ledger.begin().await?;
        let commit = async {
            query(INSERT).bind(shard).bind(fields.get("body")).execute(&mut *tx).await?;
            query(SAVE).bind(shard).bind(&id).execute(&mut *tx).await?;
            Ok::<_, BoxError>(tx.commit().await?)
        };
        timeout(TIMEOUT, commit).await??;
        offset = id;
    }
}

async fn read(feed: &mut MultiplexedConnection, shard: i32, after: &str) -> Result<Entry, BoxError> {
    let mut command = redis::cmd("XREAD");
    command.arg(&["COUNT", "1", "BLOCK", "1000", "STREAMS", &format!("events:{shard}"), after]);
    loop {
        let streams: Option<Vec<(String, Vec<Entry>)>> = command.query_async(feed).await?;
        if let Some(entry) = streams.into_iter().flatten().flat_map(|stream| stream.1).next() {
            return Ok(entry);
        }
    }
}
