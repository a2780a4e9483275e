//! Scripts of one write on Redis.

use super::{ROUNDS, a_second, holder, mark};
use crate::{cores::Cores, table::Table};
use leasehold::store::{BootClock, Clock};
use leasehold_fence::redis::Fenced;
use leasehold_testkit::redis::Redis;
use redis::{AsyncCommands, aio::MultiplexedConnection};
use std::time::Duration;

const TIMES: u32 = 250;

pub(super) async fn run(table: &mut Table, cores: &Cores) -> anyhow::Result<()> {
    let server = cores.server(Redis::new().start()).await??;
    let connection = redis::Client::open(server.url())?.get_multiplexed_async_connection().await?;
    let data = Fenced::new(connection.clone(), mark()?);
    let mut turns = [const { Vec::new() }; 2];
    // As tasks, as in a service: the thread of `main` is no worker, and each answer would have to wake it.
    for _ in 0..ROUNDS {
        turns[0].push(tokio::spawn(fenced(data.clone())).await??);
        turns[1].push(tokio::spawn(command(connection.clone())).await??);
    }
    let [fenced, command] = turns.map(|turns| a_second(TIMES, turns));
    table.compare("fenced writes, Redis", fenced, "`SET`", command);
    Ok(())
}

async fn fenced(data: Fenced<MultiplexedConnection>) -> anyhow::Result<Duration> {
    let holder = holder(&mark()?);
    let begun = BootClock.now();
    for n in 0..TIMES {
        data.set(&holder, "{counter}", n).await?;
    }
    Ok(BootClock.now().since(begun))
}

async fn command(mut connection: MultiplexedConnection) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    for n in 0..TIMES {
        connection.set::<_, _, ()>("{counter}", n).await?;
    }
    Ok(BootClock.now().since(begun))
}
