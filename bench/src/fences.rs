//! A write behind a fence, beside the same write without one.

mod http;
pub(crate) mod opened;
pub(crate) mod orders;
mod postgres;
mod redis;
mod sqlite;

use crate::{
    cores::Cores,
    table::{Figure, Table, median},
};
use leasehold::{
    Fence,
    store::{Grant, Mark, NameError},
};
use leasehold_testkit::fenced::term;
use std::time::Duration;

/// Many short turns, of each kind one after the other, so that a busy moment meets all of them.
const ROUNDS: usize = 200;

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    sqlite::run(table)?;
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        redis::run(table, &cores).await?;
        postgres::run(table, &cores).await?;
        http::run(table).await?;
        Ok(())
    })
}

fn mark() -> Result<Mark, NameError> {
    Mark::new("counter", "bench")
}

/// As the holder of a lease writes: its time limits are part of the price.
fn holder(mark: &Mark) -> Grant {
    term(mark, Fence::FIRST, Duration::from_secs(10)).grant().clone()
}

/// What is done a second, if it is done so many times in a turn.
fn a_second(times: u32, mut turns: Vec<Duration>) -> Figure {
    Figure::Rate(f64::from(times) / median(&mut turns).as_secs_f64())
}
