//! The rounds: pause the holder, let the successor write, wake the holder.

use super::{Resource, holder};
use leasehold_testkit::steps::{PATIENCE, within};
use std::{fs, time::Duration};
use tokio::{runtime::Handle, task::JoinHandle};

/// How often the holder is paused in the middle of its writes.
const INTERRUPTIONS: u64 = 10;
/// A holder that is paused in its lock or transaction keeps its successor out, so it is woken after this time. The assertions hold
/// whether the successor has written by then or not.
const LONGEST_PAUSE: Duration = Duration::from_millis(150);

/// Pauses the holder once between two writes, and then at random points.
pub(super) async fn play<R: Resource>(resource: &str, address: &str) {
    let dir = tempfile::tempdir().unwrap();
    let stop = dir.path().join("stop");
    let mut holder = holder::start(resource, address, &stop);

    fs::write(&stop, "").unwrap();
    holder.write_line("1").unwrap();
    holder.line("is idle", PATIENCE).await;
    holder.pause();
    within(succeed::<R>(address, 2)).await.unwrap();
    holder.resume();
    holder.write_line("go on").unwrap();
    holder.line("was late", PATIENCE).await;

    for fence in (1..=INTERRUPTIONS).map(|round| 2 * round + 1) {
        fs::remove_file(&stop).unwrap();
        holder.write_line(&fence.to_string()).unwrap();
        holder.line("has written", PATIENCE).await;
        tokio::time::sleep(Duration::from_micros(rand::random_range(0..10_000))).await;
        holder.pause();
        // The holder will finish only the write that it has begun, so it cannot starve its successor.
        fs::write(&stop, "").unwrap();
        let mut successor = succeed::<R>(address, fence + 1);
        let early = tokio::time::timeout(LONGEST_PAUSE, &mut successor).await;
        holder.resume();
        if let Ok(written) = early { written } else { within(successor).await }.unwrap();
        holder.write_line("go on").unwrap();
        holder.line("was late", PATIENCE).await;
    }
    let mut accepted = R::open(address).await.history().await;
    accepted.dedup();
    assert_eq!(accepted, Vec::from_iter(1..=2 * (INTERRUPTIONS + 1)), "all terms wrote, in their order");
}

/// Writes once under a fence. It has a thread of its own, because some resources block.
fn succeed<R: Resource>(address: &str, fence: u64) -> JoinHandle<()> {
    let address = address.to_owned();
    let write = async move || R::open(&address).await.write(crate::fence(fence)).await.unwrap();
    tokio::task::spawn_blocking(move || Handle::current().block_on(write()))
}
