//! The rounds: pause the holder, let the successor write, wake the holder.

use crate::paused::{
    holder,
    resource::{BARE, FENCED, Resource},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::time::Duration;

/// Rounds in which the successor wrote while the holder was paused, for each resource. 240 for all eight.
const ROUNDS: u64 = 30;
const WITHIN: Duration = Duration::from_secs(60);
/// Longer than a write takes. Who has not written by then is kept out by a holder that was paused within its lock or transaction.
const KEPT_OUT: Duration = Duration::from_millis(50);

/// With the fence no stale write is accepted; without it some are.
pub(crate) async fn play<R: Resource>(resource: &str) {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("{resource}: SEED={seed}");
    let (_server, address) = R::start().await;
    let fenced = history::<R>(resource, &address, FENCED, seed).await;
    assert_eq!(stale(&fenced), 0, "{fenced:?}");
    let bare = history::<R>(resource, &address, BARE, seed).await;
    assert!(stale(&bare) > 0, "without the fence nothing was late, so that nothing is proven: {bare:?}");
}

/// Plays all rounds in one place of the resource, and tells what the resource has accepted.
async fn history<R: Resource>(resource: &str, address: &str, name: &'static str, seed: u64) -> Vec<u64> {
    let mut dice = StdRng::seed_from_u64(seed);
    let notes = tempfile::tempdir().unwrap();
    let start = |fence| holder::start(resource, address, name, fence, notes.path());
    let (mut rounds, mut overtaken, mut wait) = (0, 0, KEPT_OUT);
    let mut holder = start(1);
    holder.line("wrote", WITHIN).await;
    while overtaken < ROUNDS {
        rounds += 1;
        // Into the midst of what it does, wherever that is.
        tokio::time::sleep(Duration::from_micros(dice.random_range(0..10_000))).await;
        holder.pause();
        let mut successor = start(rounds + 1);
        successor.line("begins", WITHIN).await;
        let has_written = tokio::time::timeout(wait, successor.line("wrote", WITHIN)).await.is_ok();
        holder.resume();
        // On a busy machine, every write may take longer.
        wait = if has_written { KEPT_OUT.max(wait / 2) } else { wait + KEPT_OUT };
        if has_written {
            overtaken += 1;
        } else {
            successor.line("wrote", WITHIN).await;
        }
        let end = holder.exit(WITHIN).await;
        assert!(end.success(), "{:?}", holder.printed());
        holder = successor;
    }
    holder.kill();
    holder.exit(WITHIN).await;
    let history = R::open(address, name).await.history().await;
    println!(
        "{resource}, {name}: {} stale writes accepted in {rounds} rounds, in {overtaken} of which the successor wrote during the pause",
        stale(&history)
    );
    history
}

/// How many writes were accepted after one of a higher fence.
fn stale(history: &[u64]) -> usize {
    let mut highest = 0;
    let is_stale = |fence: &&u64| {
        highest = highest.max(**fence);
        **fence < highest
    };
    history.iter().filter(is_stale).count()
}
