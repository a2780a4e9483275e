//! A grant's check, beside one reading of the clock.

use crate::table::{Figure::Time, Table, median};
use leasehold::{
    Fence,
    store::{AttemptId, BootClock, Claim, Clock, GrantWriter, Moment},
};
use std::{hint::black_box, sync::Arc, time::Duration};

const ROUNDS: usize = 9;
const CALLS: u32 = 2_000_000;

pub(crate) fn run(table: &mut Table) {
    let (Ok(name), Ok(replica)) = ("bench".try_into(), "bench".try_into()) else { return };
    let claim = Claim { name, replica, attempt: AttemptId::random(), fence: Fence::FIRST };
    let grant = GrantWriter::new(claim, Moment::from_nanos(u64::MAX), Arc::new(BootClock));
    let (mut checks, mut readings) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        checks.push(timed(|| drop(black_box(black_box(&grant).check()))));
        readings.push(timed(|| {
            black_box(black_box(&BootClock).now());
        }));
    }
    let (check, reading) = (median(&mut checks) / CALLS, median(&mut readings) / CALLS);
    table.compare("`check()`", Time(check), "reading the clock", Time(reading));
}

fn timed(mut call: impl FnMut()) -> Duration {
    let start = BootClock.now();
    for _ in 0..CALLS {
        call();
    }
    BootClock.now().since(start)
}
