//! Ten thousand renewals on Redis, together and one by one. The figures are processor time of both sides.

use crate::{
    crowd,
    table::{Figure::Time, Table},
};
use leasehold::{
    SharedStore,
    store::{Renew, Renewal},
};
use leasehold_testkit::redis::{Redis, RedisServer};
use std::time::Duration;

pub(crate) const LEASES: usize = 10_000;
/// It is long, so that no lease expires while the others are renewed one by one.
pub(crate) const TTL: Duration = Duration::from_secs(600);

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let server = Redis::new().start().await?;
    let store = leasehold::connect(&server.url()).await?;
    let renewals = crowd::acquire(&store, LEASES, TTL).await?;
    let together = cost(&server, async || renewed(&store, &renewals).await).await?;
    let each = cost(&server, async || {
        for renewal in &renewals {
            renewed(&store, std::slice::from_ref(renewal)).await?;
        }
        Ok(())
    })
    .await?;
    table.compare("10,000 renewals in one store call, Redis", Time(together), "single calls", Time(each));
    Ok(())
}

pub(crate) async fn renewed(store: &SharedStore, renewals: &[Renewal]) -> anyhow::Result<()> {
    let all = store.renew(renewals).await.iter().all(|answer| matches!(answer, Renew::Renewed { .. }));
    if all { Ok(()) } else { anyhow::bail!("a renewal failed") }
}

/// The processor time of this process and of the server.
async fn cost(
    server: &RedisServer,
    work: impl AsyncFnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Duration> {
    let before = cpu(server);
    work().await?;
    Ok(Duration::try_from_secs_f64(cpu(server) - before)?)
}

/// Seconds of the processor, ours and the server's.
fn cpu(server: &RedisServer) -> f64 {
    let info = server.cli(&["INFO", "cpu"]).text();
    let field = |name: &str| {
        let line = info.lines().find_map(|line| line.trim().strip_prefix(name));
        line.and_then(|value| value.parse::<f64>().ok()).unwrap_or(0.0)
    };
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let ticks = stat[stat.rfind(')').unwrap_or(0)..].split(' ').skip(12).take(2);
    let ours: f64 = ticks.filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
    field("used_cpu_user:") + field("used_cpu_sys:") + ours / rustix::param::clock_ticks_per_second() as f64
}
