//! Asks the sentinels which server is the primary.
//!
//! Each failover raises the *epoch* of the primary's configuration. So of several answers, the one with the
//! highest epoch is the newest.

use ::redis::{ErrorKind, RedisError, RedisResult, aio::ConnectionLike};
use leasehold_core::driver::address::Host;
use std::{collections::HashMap, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};

/// How long the other sentinels may take after the first has answered.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(250);

type Fields = HashMap<String, String>;

pub(super) struct Primary {
    pub(super) host: Host,
    pub(super) epoch: u64,
}

pub(super) async fn find_primary<C>(sentinels: &[C], name: &str) -> RedisResult<Primary>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    let mut queries: JoinSet<_> =
        sentinels.iter().map(|sentinel| ask(sentinel.clone(), name.to_owned())).collect();
    let mut last_error = RedisError::from((ErrorKind::EmptySentinelList, "there is no sentinel"));
    let mut newest = loop {
        match queries.join_next().await {
            Some(Ok(Ok(primary))) => break primary,
            Some(Ok(Err(error))) => last_error = error,
            Some(Err(_cancelled)) => {}
            None => return Err(last_error),
        }
    };

    let deadline = Instant::now() + STRAGGLER_TIMEOUT;
    while let Ok(Some(answer)) = timeout_at(deadline, queries.join_next()).await {
        if let Ok(Ok(primary)) = answer
            && primary.epoch > newest.epoch
        {
            newest = primary;
        }
    }
    // Cancelling a slow sentinel's query would also cancel its dial, again and again.
    queries.detach_all();
    Ok(newest)
}

/// During a failover, `MASTERS` has the new epoch beside the old address. So the address is asked for
/// separately, and afterwards.
async fn ask(mut sentinel: impl ConnectionLike, name: String) -> RedisResult<Primary> {
    let mut query = redis::pipe();
    query.cmd("SENTINEL").arg("MASTERS").cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&name);
    let (primaries, address): (Vec<Fields>, Option<(String, u16)>) = query.query_async(&mut sentinel).await?;
    let (Some(fields), Some((host, port))) =
        (primaries.iter().find(|fields| fields.get("name") == Some(&name)), address)
    else {
        return Err(
            (ErrorKind::InvalidClientConfig, "the sentinels know no primary of this name", name).into()
        );
    };
    let epoch = fields.get("config-epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
    Ok(Primary { host: Host { name: host, port }, epoch })
}
