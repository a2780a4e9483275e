//! The versions of a node begin again when it is created anew.

use crate::common::{chroot, open, round};
use leasehold_core::driver::{Condition, Driver, Key, Swap, Swapped};
use leasehold_testkit::{conformance::lease, zookeeper::ZooKeeperServer};
use std::{future::poll_fn, pin::pin, slice::from_ref, task::Poll};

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
        // The write sends its read, and is not polled again when the answer arrives.
        let mut has_read = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_read, true) {
                return Poll::Ready(());
            }
            assert!(writing.as_mut().poll(cx).is_pending());
            Poll::Pending
        })
        .await;

        let removal = other.driver().compare_and_swap(&[Swap::delete(key.clone(), unchanged)]).await;
        assert!(matches!(removal[..], [Ok(Swapped::Done(_))]), "{removal:?}");
        round(&other, "order").await;
        let answers = writing.await;
        assert!(matches!(answers[..], [Ok(Swapped::Conflict(Some(_)))]), "I2: {answers:?}");
    }
}
