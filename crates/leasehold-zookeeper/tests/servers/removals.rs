//! The versions of a node begin again when it is created anew.

use crate::common::{chroot, open, round};
use leasehold_core::driver::{Condition, Driver, Key, Swap, Swapped};
use leasehold_testkit::{conformance::lease, zookeeper::ZooKeeperServer};
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    slice::from_ref,
    task::Poll,
    time::Duration,
};

/// Lets a swap send its read, and does not poll it again when the answer arrives.
async fn pause_after_read(mut swap: Pin<&mut impl Future>, driver: &impl Driver, key: &Key) {
    let mut has_read = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_read, true) {
            return Poll::Ready(());
        }
        assert!(swap.as_mut().poll(cx).is_pending());
        Poll::Pending
    })
    .await;
    // A session is served in order. Without this, another session's removal could overtake that read.
    driver.get(from_ref(key)).await.remove(0).unwrap().unwrap();
}

pub(crate) async fn a_write_misses_a_lease_that_was_removed_and_created_again_since_its_read(
    server: &ZooKeeperServer,
) {
    let paused = open(&chroot(server, "removals")).await;
    let other = open(&chroot(server, "removals")).await;
    let key = Key::lease(&lease("order"));
    round(&other, "order").await;
    // The first removal creates the node that counts them, and the second writes it.
    for _ in 0..2 {
        let entry = paused.driver().get(from_ref(&key)).await.remove(0).unwrap().unwrap();
        let unchanged = Condition::Unchanged { version: entry.version, live: false };
        let write = [Swap::put(key.clone(), unchanged.clone(), entry.value, None)];
        let mut writing = pin!(paused.driver().compare_and_swap(&write));
        pause_after_read(writing.as_mut(), paused.driver(), &key).await;

        let removal = other.driver().compare_and_swap(&[Swap::delete(key.clone(), unchanged)]).await;
        assert!(matches!(removal[..], [Ok(Swapped::Done(_))]), "{removal:?}");
        round(&other, "order").await;
        let answers = writing.await;
        assert!(matches!(answers[..], [Ok(Swapped::Conflict(Some(_)))]), "I2: {answers:?}");
    }
}

/// The renewal would otherwise replace the ttl of the new holder by its own, which is shorter.
pub(crate) async fn a_renewal_misses_a_lease_that_was_removed_and_created_again_since_its_read(
    server: &ZooKeeperServer,
) {
    let paused = open(&chroot(server, "renewals")).await;
    let other = open(&chroot(server, "renewals")).await;
    let key = Key::lease(&lease("order"));
    let create = async || {
        let write = Swap::put(key.clone(), Condition::Absent, "claim", Some(Duration::from_hours(1)));
        match other.driver().compare_and_swap(&[write]).await.remove(0) {
            Ok(Swapped::Done(version)) => version,
            answer => panic!("{answer:?}"),
        }
    };
    let version = create().await;
    paused.driver().get(from_ref(&key)).await.remove(0).unwrap().unwrap();
    let renewal = [Swap::extend(key.clone(), version, Duration::from_secs(1))];
    let mut renewing = pin!(paused.driver().compare_and_swap(&renewal));
    pause_after_read(renewing.as_mut(), paused.driver(), &key).await;

    let removal = other.driver().compare_and_swap(&[Swap::delete(key.clone(), Condition::Always)]).await;
    assert!(matches!(removal[..], [Ok(Swapped::Done(_))]), "{removal:?}");
    create().await;
    let answers = renewing.await;
    assert!(matches!(answers[..], [Ok(Swapped::Conflict(Some(_)))]), "I3: {answers:?}");
}
