//! The records of seats: when the ttl shrinks, and when a barrier applies.

use super::{TTL, empty_store, entry, join, leave, renew, request, stepped::Stepped};
use crate::common::{MS, lease};
use futures_util::FutureExt;
use leasehold_core::{
    Acquire, DriverStore, LeaseStore, MemoryStore, Renew,
    driver::{Condition, Driver, Key, Swap},
    internal::roster::Barrier,
    store::ShareMode,
};
use std::pin::pin;

async fn overdue(store: &MemoryStore) -> Option<Barrier> {
    store.sharers(&lease()).await.unwrap().unwrap().overdue
}

async fn is_barred(store: &MemoryStore, number: u8, barrier: Barrier) -> bool {
    matches!(store.share(&request(number, TTL), ShareMode::UnlessBarred(barrier)).await, Acquire::Held(_))
}

#[tokio::test]
async fn a_barrier_outlasts_visits_but_neither_a_renewal_nor_its_term() {
    for is_alive in [false, true] {
        let (store, clock) = empty_store();
        let silent = join(&store, 1, TTL).await;
        for number in [2, 3] {
            clock.advance(TTL / 2);
            leave(&store, &join(&store, number, TTL).await).await;
            assert_eq!(overdue(&store).await, None);
        }
        clock.advance(MS);
        let barrier = overdue(&store).await.unwrap();
        assert_eq!(barrier.entry(&lease()).id.as_bytes(), b"barr\0\0\0\0\x01\0\0\0\0shr");
        leave(&store, &join(&store, 4, TTL).await).await;
        assert!(is_barred(&store, 5, barrier).await);
        if is_alive {
            assert_eq!(renew(&store, &silent, TTL).await, Renew::Renewed { remaining: TTL });
        } else {
            clock.advance(TTL);
        }
        assert!(!is_barred(&store, 6, barrier).await && !is_barred(&store, 7, barrier).await);
    }
}

#[tokio::test]
async fn a_seat_of_release_0_1_8_keeps_the_ttl_and_is_never_overdue() {
    let (store, clock) = empty_store();
    let text = concat!(
        r#"{"v":1,"fence":1,"owner":{"holder":{"replica":"(shared)","attempt":"0101010101010101010101010173688d","#,
        r#""shared":{"ttl_ms":5000000,"writes":1,"seats":{"01010101010101010101010101736872":"web-1"}}}}}"#,
    );
    let put = Swap::put(Key::lease(&lease()), Condition::Absent, text, Some(5 * TTL));
    assert!(store.driver().compare_and_swap(&[put]).await[0].is_ok());
    for number in 2..5 {
        clock.advance(4 * TTL);
        let visitor = join(&store, number, TTL).await;
        assert_eq!(entry(&store).await.liveness.left(), 5 * TTL, "I29");
        leave(&store, &visitor).await;
        assert_eq!(overdue(&store).await, None);
    }
}

#[tokio::test]
async fn records_make_room_for_seats_and_the_ttl_then_stays() {
    let (store, _) = empty_store();
    join(&store, 0, 2 * TTL).await;
    for number in 1..70 {
        join(&store, number, TTL).await;
        assert_eq!(entry(&store).await.liveness.left(), 2 * TTL, "I29");
    }
    assert_eq!(store.sharers(&lease()).await.unwrap().unwrap().seats.len(), 70);
}

#[tokio::test]
async fn a_renewal_does_not_rely_on_the_ttl_of_a_neighbour() {
    let (store, _) = empty_store();
    let distant = DriverStore::on(Stepped::new(store.driver()));
    let neighbour = join(&store, 1, 2 * TTL).await;
    let claim = join(&distant, 2, TTL).await;
    let mut renewal = pin!(renew(&distant, &claim, 2 * TTL));
    for _ in 0..5 {
        assert_eq!(renewal.as_mut().now_or_never(), None);
        // The swap is polled again only after the runtime has woken it.
        tokio::task::yield_now().await;
        assert_eq!(renew(&store, &neighbour, TTL).await, Renew::Renewed { remaining: TTL });
    }
    assert_eq!(renewal.await, Renew::Renewed { remaining: 2 * TTL });
    leave(&store, &neighbour).await;
    assert_eq!(entry(&store).await.liveness.left(), 2 * TTL, "I29");
}
