//! The rounds: pause the holder, let the successor write, wake the holder.

use crate::paused::{
    holder,
    resource::{BARE, FENCED, Resource},
};
use leasehold_testkit::steps::{PATIENCE, within};
use std::{fs, time::Duration};
use tokio::{runtime::Handle, task::JoinHandle};

/// How often the holder is paused in the middle of its writes.
const INTERRUPTIONS: u64 = 10;
/// A holder that is paused in its lock or transaction keeps its successor out, so it is woken after this time. The assertions hold
/// whether the successor has written by then or not.
const LONGEST_PAUSE: Duration = Duration::from_millis(150);

/// No stale write is accepted, wherever the holder is paused.
pub(crate) async fn with_a_fence<R: Resource>(resource: &str) {
    let (_server, address) = R::start().await;
    let mut fenced = history::<R>(resource, &address, FENCED, INTERRUPTIONS).await;
    fenced.dedup();
    assert_eq!(fenced, Vec::from_iter(1..=2 * (INTERRUPTIONS + 1)), "I1: all terms wrote, in their order");
}

/// The control: the holder's late write follows that of its successor.
pub(crate) async fn without_a_fence<R: Resource>(resource: &str) {
    let (_server, address) = R::start().await;
    assert_eq!(history::<R>(resource, &address, BARE, 0).await, [1, 2, 1]);
}

/// Pauses the holder once between two writes, and then at random points. Returns the fences of the accepted writes.
async fn history<R: Resource>(
    resource: &str,
    address: &str,
    name: &'static str,
    interruptions: u64,
) -> Vec<u64> {
    let dir = tempfile::tempdir().unwrap();
    let stop = dir.path().join("stop");
    let mut holder = holder::start(resource, address, name, &stop);

    fs::write(&stop, "").unwrap();
    holder.write_line("1").unwrap();
    holder.line("is idle", PATIENCE).await;
    holder.pause();
    within(succeed::<R>(address, name, 2)).await.unwrap();
    holder.resume();
    holder.write_line("go on").unwrap();
    holder.line("was late", PATIENCE).await;

    for fence in (1..=interruptions).map(|round| 2 * round + 1) {
        fs::remove_file(&stop).unwrap();
        holder.write_line(&fence.to_string()).unwrap();
        holder.line("has written", PATIENCE).await;
        tokio::time::sleep(Duration::from_micros(rand::random_range(0..10_000))).await;
        holder.pause();
        // The holder will finish only the write that it has begun, so it cannot starve its successor.
        fs::write(&stop, "").unwrap();
        let mut successor = succeed::<R>(address, name, fence + 1);
        let early = tokio::time::timeout(LONGEST_PAUSE, &mut successor).await;
        holder.resume();
        if let Ok(written) = early { written } else { within(successor).await }.unwrap();
        holder.write_line("go on").unwrap();
        holder.line("was late", PATIENCE).await;
    }
    R::open(address, name).await.history().await
}

/// Writes once under a fence. It has a thread of its own, because some resources block.
fn succeed<R: Resource>(address: &str, name: &'static str, fence: u64) -> JoinHandle<()> {
    let (address, fence) = (address.to_owned(), crate::fence(fence));
    tokio::task::spawn_blocking(move || {
        Handle::current().block_on(async {
            holder::write(&mut R::open(&address, name).await, name, fence).await.unwrap();
        });
    })
}
