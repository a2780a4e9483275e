//! What schedules cost while nothing is due, and how punctual they are.

use crate::{
    scale::cpu,
    table::{
        Figure::{Percent, Time},
        Table, median,
    },
};
use anyhow::bail;
use leasehold::{
    BoxError, Node,
    schedule::AtMostOnce,
    store::{BootClock, Clock, SystemWallClock, WallClock},
};
use std::{
    process::Command,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// Schedules of one process.
const IDLE: usize = 10_000;
/// Longer than the longest sleep of a schedule, so that each wakes up once at least.
const WATCHED: Duration = Duration::from_secs(40);

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    // A process of its own, so that nothing else is measured.
    let child = Command::new(std::env::current_exe()?).arg("schedules").output()?;
    if !child.status.success() {
        bail!("{IDLE} schedules: {}", String::from_utf8_lossy(&child.stderr));
    }
    let printed = String::from_utf8(child.stdout)?;
    let Some((share, late)) = printed.trim().split_once(' ') else { bail!("{printed}") };
    table.figure("share of a core for 10,000 schedules", Percent(share.parse::<f64>()? * 100.0));
    table.figure("start of a job after its slot", Time(Duration::from_secs_f64(late.parse()?)));
    Ok(())
}

#[tokio::main]
pub(crate) async fn child() -> anyhow::Result<()> {
    let node = Node::connect("memory:").await?;
    let mut schedules = Vec::new();
    for number in 0..IDLE {
        let yearly = node.schedule(format!("yearly {number}").as_str(), AtMostOnce).cron("0 0 1 1 *", "UTC");
        schedules.push(yearly.run(|_| async { Ok::<_, BoxError>(()) }).await?);
    }
    let late = Arc::new(Mutex::new(Vec::new()));
    let noting = late.clone();
    let job = move |run: leasehold::schedule::Run| {
        noting.lock().unwrap_or_else(PoisonError::into_inner).push(run.slot().since(SystemWallClock.time()));
        async { Ok::<_, BoxError>(()) }
    };
    schedules.push(node.schedule("each second", AtMostOnce).every(Duration::from_secs(1)).run(job).await?);
    // What it took to begin is not counted.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let (begun, busy) = (BootClock.now(), cpu()?);
    tokio::time::sleep(WATCHED).await;
    let share = (cpu()? - busy) / BootClock.now().since(begun).as_secs_f64();
    let mut late = late.lock().unwrap_or_else(PoisonError::into_inner).clone();
    println!("{share} {}", median(&mut late).as_secs_f64());
    // So many orderly ends prove nothing here.
    std::process::exit(0);
}
