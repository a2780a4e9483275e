//! Single histories of a forgotten name, without nodes. Each request comes from a new process.

use super::{
    TIME, TTL,
    link::{Link, Server, Tokens},
};
use crate::{MS, SECOND};
use leasehold::store::{
    Acquire, AcquireRequest, Admit, Claim, DriverStore, Fence, FenceChecks, LeaseStore, ResourceName,
    driver::{Collection, Condition, Driver, Key, PAGE, Swap},
    store::ShareMode,
};
use leasehold_core::internal::forget;
use leasehold_testkit::{
    conformance::{lease, won},
    steps,
};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

const BOTH: [Tokens; 2] = [Tokens::Counted, Tokens::FromClock];

fn request(name: &str) -> AcquireRequest {
    AcquireRequest { ttl: TTL, ..steps::request(name, "a") }
}

fn shared_request(name: &str) -> AcquireRequest {
    let request = request(name);
    AcquireRequest { attempt: request.attempt.into_shared(), ..request }
}

pub(super) fn disk() -> ResourceName {
    ResourceName::new("disk").unwrap()
}

async fn send(store: &DriverStore<Link>, request: &AcquireRequest) -> Acquire {
    if request.attempt.is_shared() {
        store.share(request, ShareMode::JoinOrBegin).await
    } else {
        store.acquire(request).await
    }
}

pub(super) async fn hold(store: &DriverStore<Link>, name: &str, time: Option<Duration>) -> Claim {
    let claim = won(forget::after(time, store.acquire(&request(name))).await).claim;
    steps::release(store, &claim).await;
    claim
}

/// Sends a request that arrives only after its name was used and forgotten. Returns when it has arrived, with its
/// answer and the last token of the name.
async fn overtake(server: &Server, late_request: &AcquireRequest) -> (Acquire, Fence) {
    let late_store = server.connect();
    late_store.driver().delay(Collection::Lease, 4 * TIME);
    let others = async {
        sleep(SECOND).await;
        let store = server.connect();
        let mut last = Fence::FIRST;
        for _ in 0..5 {
            last = hold(&store, "order", Some(TIME)).await.fence;
        }
        assert_eq!(store.admit(&disk(), &lease("order"), last).await, Admit::Accepted);
        sleep(2 * TIME).await;
        assert_eq!(server.names(Collection::Lease).await, [""; 0]);
        last
    };
    tokio::join!(send(&late_store, late_request), others)
}

#[tokio::test(start_paused = true)]
async fn the_token_of_a_request_that_arrives_after_its_name_was_forgotten_goes_to_nobody() {
    for tokens in BOTH {
        for late_request in [request("order"), shared_request("order")] {
            let server = Server::start(tokens).await;
            let (answer, _) = overtake(&server, &late_request).await;
            assert!(matches!(answer, Acquire::Unknown(_)), "I2, {tokens:?}: {answer:?}");
            for request in [late_request, shared_request("order")] {
                let answer = send(&server.connect(), &request).await;
                assert!(!matches!(answer, Acquire::Granted(_)), "I2, {tokens:?}: {answer:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_term_after_such_a_request_has_a_token_above_the_forgotten_ones() {
    for tokens in BOTH {
        let server = Server::start(tokens).await;
        let (_, last) = overtake(&server, &request("order")).await;
        sleep(TTL).await;
        assert!(hold(&server.connect(), "order", None).await.fence > last, "I2, {tokens:?}");
    }
}

/// The late request has counted from the same floor as the first term, and so has its token.
#[tokio::test(start_paused = true)]
async fn the_entry_that_such_a_request_leaves_does_not_vouch_for_an_old_token() {
    let server = Server::start(Tokens::Counted).await;
    let (_, last) = overtake(&server, &request("order")).await;
    sleep(TTL).await;
    let answer = server.connect().admit(&disk(), &lease("order"), Fence::FIRST).await;
    assert!(matches!(answer, Admit::Refused(_)), "I1: {answer:?} after {last}");
}

#[tokio::test(start_paused = true)]
async fn new_names_share_one_read_of_the_floor_for_a_few_seconds() {
    let server = Server::start(Tokens::Counted).await;
    hold(&server.connect(), "order", Some(TIME)).await;
    let store = server.connect();
    for round in 0..3 {
        server.floor_reads.store(0, Relaxed);
        for number in 0..100 {
            hold(&store, &format!("new/{round}/{number}"), None).await;
        }
        assert_eq!(server.floor_reads.load(Relaxed), 1);
        sleep(3 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_may_not_read_the_floor_gets_new_names_only_without_the_setting() {
    let mut server = Server::start(Tokens::Counted).await;
    server.denies_floor = true;
    let store = server.connect();
    hold(&store, "lasting", None).await;
    let answer = forget::after(Some(TIME), store.acquire(&request("order"))).await;
    assert!(matches!(answer, Acquire::Refused(_)), "I2: {answer:?}");
}

/// The process keeps taking new names, so it always has a floor from before the latest sweep.
#[tokio::test(start_paused = true)]
async fn a_process_that_reuses_the_floor_neither_issues_nor_accepts_a_token_that_was_just_forgotten() {
    for lead in 0..3 {
        let server = Server::start(Tokens::Counted).await;
        let sweeper = server.connect();
        let former = hold(&sweeper, "order", Some(TIME)).await;
        let last = hold(&sweeper, "order", Some(TIME)).await;
        sleep(lead * SECOND).await;
        let store = server.connect();
        let mut number = 0;
        while server.names(Collection::Lease).await.contains(&"order".to_owned()) {
            number += 1;
            hold(&store, &format!("other/{number}"), None).await;
            sleep(200 * MS).await;
        }
        assert!(hold(&store, "order", None).await.fence > last.fence, "I2");
        let answer = store.admit(&disk(), &former.name, former.fence).await;
        assert!(matches!(answer, Admit::Stale(_)), "I1: {answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_request_is_granted_if_no_name_with_such_a_token_was_forgotten() {
    for tokens in BOTH {
        let store = Server::start(tokens).await.connect();
        store.driver().delay(Collection::Lease, 4 * TIME);
        hold(&store, "order", Some(TIME)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn under_a_stream_of_new_names_each_stays_for_its_time_and_is_gone_after_twice_that() {
    for tokens in BOTH {
        let server = Server::start(tokens).await;
        let store = server.connect();
        let start = Instant::now();
        let kept = TIME.as_secs() as u32;
        for second in 0..10 * kept {
            sleep_until(start + second * SECOND).await;
            hold(&store, &format!("order/{second}"), Some(TIME)).await;
            let count = server.names(Collection::Lease).await.len() as u32;
            assert!((kept.min(second)..2 * kept).contains(&count), "{tokens:?}: {count} at {second} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn processes_that_die_as_soon_as_they_have_their_lock_remove_the_names_of_earlier_ones() {
    for tokens in BOTH {
        let server = Server::start(tokens).await;
        for number in 0..20 {
            let store = server.connect();
            won(forget::after(Some(TIME), store.acquire(&request(&format!("order/{number}")))).await);
            drop(store);
            sleep(2 * TIME).await;
        }
        assert_eq!(server.names(Collection::Lease).await, ["order/18", "order/19"], "{tokens:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_process_sweeps_although_short_lived_ones_get_each_turn() {
    let mut server = Server::start(Tokens::Counted).await;
    server.listing_time = 2 * SECOND;
    let lasting = server.connect();
    hold(&lasting, "order", Some(TIME)).await;
    for number in 0..2_000 {
        let store = server.connect();
        tokio::spawn(async move { hold(&store, &format!("short/{number}"), Some(TIME)).await });
        sleep(100 * MS).await;
    }
    assert!(!server.names(Collection::Lease).await.contains(&"order".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_fleet_spends_a_tenth_of_the_time_on_listing_leases_that_stay() {
    let mut server = Server::start(Tokens::Counted).await;
    server.listing_time = 10 * SECOND;
    let fleet = [(); 5].map(|()| server.connect());
    for number in 0..100 {
        hold(&fleet[0], &format!("lasting/{number}"), None).await;
    }
    for store in &fleet {
        hold(store, "order", Some(TIME)).await;
    }
    sleep(1_000 * SECOND).await;
    assert!((5..=12).contains(&server.listings.load(Relaxed)), "{:?}", server.listings);
    assert_eq!(server.names(Collection::Lease).await.len(), 100);
}

/// Lets sweeps remove 2,100 names, and returns the size of their largest page.
async fn largest_page(latency: Duration, per_entry: Duration) -> usize {
    let mut server = Server::start(Tokens::Counted).await;
    server.page_time = (latency, per_entry);
    let store = server.connect();
    for number in 0..2_100 {
        hold(&store, &format!("order/{number}"), Some(TIME)).await;
    }
    sleep(5 * TIME).await;
    assert_eq!(server.names(Collection::Lease).await, [""; 0]);
    server.pages.lock().unwrap().iter().copied().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_sweep_reads_small_pages_through_a_narrow_link() {
    let per_entry = 5 * MS;
    assert!(per_entry * largest_page(MS, per_entry).await as u32 <= 500 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_sweep_reads_full_pages_from_a_store_that_is_far_away() {
    assert_eq!(largest_page(500 * MS, Duration::ZERO).await, PAGE);
}

#[tokio::test(start_paused = true)]
async fn one_sweep_that_has_stalled_does_not_hold_up_the_later_ones() {
    let mut server = Server::start(Tokens::Counted).await;
    let sound = server.connect();
    hold(&sound, "lasting", None).await;
    server.listing_time = 20 * TIME;
    let stalled = server.connect();
    hold(&stalled, "first", Some(TIME)).await;
    sleep(server.listing_time).await;
    drop(stalled);

    hold(&sound, "second", Some(TIME)).await;
    sleep(3 * TIME).await;
    assert_eq!(server.names(Collection::Lease).await, ["lasting"]);
}

#[tokio::test(start_paused = true)]
async fn a_process_with_a_long_time_does_not_hold_up_the_names_of_one_with_a_short_time() {
    let server = Server::start(Tokens::Counted).await;
    let patient = server.connect();
    let hasty = server.connect();
    hold(&patient, "day", Some(Duration::from_hours(24))).await;
    hold(&hasty, "minute", Some(TIME)).await;
    sleep(2 * TIME).await;
    assert_eq!(server.names(Collection::Lease).await, ["day"]);
}

#[tokio::test(start_paused = true)]
async fn the_marks_of_a_name_go_with_it_and_its_old_tokens_stay_refused() {
    for tokens in BOTH {
        let server = Server::start(tokens).await;
        let store = server.connect();
        let former = hold(&store, "order", Some(TIME)).await;
        let last = hold(&store, "order", Some(TIME)).await;
        assert_eq!(store.admit(&disk(), &last.name, last.fence).await, Admit::Accepted);
        sleep(2 * TIME).await;
        assert_eq!(server.names(Collection::FenceMark).await, ["leasehold"; 2]);

        hold(&store, "order", Some(TIME)).await;
        let answer = store.admit(&disk(), &former.name, former.fence).await;
        assert!(matches!(answer, Admit::Stale(_)), "I1, {tokens:?}: {answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn marks_that_a_sweep_could_not_read_go_with_a_later_one() {
    let server = Server::start(Tokens::Counted).await;
    let store = server.connect();
    let claim = hold(&store, "order", Some(TIME)).await;
    assert_eq!(store.admit(&disk(), &claim.name, claim.fence).await, Admit::Accepted);
    server.fails_marks.store(true, Relaxed);
    sleep(3 * TIME).await;
    server.fails_marks.store(false, Relaxed);
    sleep(2 * TIME).await;
    assert_eq!(server.names(Collection::Lease).await, [""; 0]);
    assert_eq!(server.names(Collection::FenceMark).await, ["leasehold"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_mark_that_arrives_after_a_higher_one_was_forgotten_is_not_accepted() {
    for tokens in BOTH {
        let server = Server::start(tokens).await;
        let store = server.connect();
        let former = hold(&store, "order", Some(TIME)).await;
        let late_store = server.connect();
        // The first write announces that there are marks.
        late_store.driver().delay(Collection::FenceMark, MS);
        late_store.driver().delay(Collection::FenceMark, 4 * TIME);
        let disk = disk();
        let successor = async {
            sleep(SECOND).await;
            let last = hold(&store, "order", Some(TIME)).await;
            assert_eq!(store.admit(&disk, &last.name, last.fence).await, Admit::Accepted);
        };
        let (answer, ()) = tokio::join!(late_store.admit(&disk, &former.name, former.fence), successor);
        assert_ne!(answer, Admit::Accepted, "I1, {tokens:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_stays_while_one_of_its_gates_is_held() {
    let server = Server::start(Tokens::Counted).await;
    let store = server.connect();
    let claim = hold(&store, "order", Some(TIME)).await;
    let gate = store.hold_gate(&disk(), &claim.name, claim.fence).await.unwrap();
    sleep(4 * TIME).await;
    assert_eq!(server.names(Collection::Lease).await, ["order"]);
    gate.open().await;
    sleep(TIME).await;
    assert_eq!(server.names(Collection::Lease).await, [""; 0]);
}

/// Version 0.1.10 keeps the fields that it does not know, and so this record after its own term.
#[tokio::test(start_paused = true)]
async fn a_name_stays_if_an_earlier_release_has_held_it_last() {
    let server = Server::start(Tokens::Counted).await;
    let store = server.connect();
    let record = r#"{"fence":2,"forget":{"after_ms":30000,"fence":1,"since":0},"v":1}"#;
    let write = Swap::put(Key::lease(&lease("old")), Condition::Absent, record, None);
    store.driver().compare_and_swap(&[write]).await.remove(0).unwrap();
    for _ in 0..3 {
        hold(&store, "new", Some(TIME)).await;
    }
    sleep(4 * TIME).await;
    assert_eq!(server.names(Collection::Lease).await, ["old"]);
}
