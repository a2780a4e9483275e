//! Tests of time limits, hedged requests, the pool and the credentials cache, in paused time.

use super::*;
use futures_util::future::join_all;
use leasehold_core::internal::link::{Limits, as_renewal};
use std::{cell::Cell, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const S: Duration = Duration::from_secs(1);

#[test]
fn limits_follow_the_longest_ttl_and_patience_the_shortest() {
    let mut limits = Limits::default();
    assert_eq!(limits.response(), 5 * S);
    for (ttl, response) in [(2, 1), (12, 2), (3, 2), (3_600, 10)] {
        limits.follow(ttl * S);
        assert_eq!((limits.response(), limits.renewal_patience()), (response * S, S / 4));
    }
    limits.response_timeout = Some(S / 5);
    assert_eq!((limits.response(), limits.request()), (S / 5, S / 5));
}

struct Answer(u16, Option<u32>);

impl Reply for Answer {
    fn status(&self) -> u16 {
        self.0
    }

    fn retry_after(&self) -> Option<u32> {
        self.1
    }
}

/// Sends a request to a mock whose `answers` are a delay in seconds, a status and a `Retry-After`. Returns
/// the status, the elapsed seconds, and the numbers of requests and clients.
async fn send(is_repeatable: bool, answers: &[(u32, u16, Option<u32>)]) -> (Option<u16>, u64, usize, usize) {
    let (begun, requests, clients) = (Instant::now(), Cell::new(0), Cell::new(0));
    let make = || Ok::<_, ()>(clients.replace(clients.get() + 1));
    let ask = async |_| {
        let (after, status, retry_after) =
            answers[requests.replace(requests.get() + 1).min(answers.len() - 1)];
        sleep(after * S).await;
        Ok(Answer(status, retry_after))
    };
    let answer = Pool::default().send(&Limits::default(), S, is_repeatable, make, ask).await;
    (answer.map(|answer| answer.unwrap().0), begun.elapsed().as_secs(), requests.get(), clients.get())
}

#[tokio::test(start_paused = true)]
async fn a_second_request_does_not_cancel_the_first_and_a_write_is_sent_once() {
    assert_eq!(send(true, &[(2, 200, None), (2, 201, None)]).await, (Some(200), 2, 2, 2));
    assert_eq!(send(true, &[(99, 200, None), (0, 201, None)]).await, (Some(201), 1, 2, 2));
    assert_eq!(send(true, &[(99, 200, None)]).await, (None, 10, 4, 4));
    assert_eq!(send(false, &[(9, 200, None)]).await, (Some(200), 9, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_throttled_request_is_repeated_when_the_server_wants_it() {
    assert_eq!(send(false, &[(0, 429, Some(3)), (0, 200, None)]).await, (Some(200), 3, 2, 1));
    assert_eq!(send(false, &[(0, 429, Some(u32::MAX))]).await, (Some(429), 0, 1, 1));
    assert_eq!(send(false, &[(0, 503, None)]).await, (Some(503), 0, 1, 1));
    assert!(matches!(send(true, &[(0, 503, None)]).await, (Some(503), 7..=10, 8..=15, 1)));
}

#[tokio::test(start_paused = true)]
async fn credentials_are_loaded_once_ahead_of_their_expiry_and_after_a_refusal() {
    let (credentials, loads, works) = (Credentials::default(), Cell::new(0), Cell::new(true));
    let load = || {
        loads.set(loads.get() + 1);
        let loaded = works.get().then_some((loads.get(), 80 * S)).ok_or(());
        async move {
            sleep(4 * S).await;
            loaded
        }
    };
    let get = async || credentials.get(load).await.map(|token| *token);
    assert!(timeout(S, get()).await.is_err());
    assert_eq!(join_all((0..30).map(|_| get())).await, [Ok(1); 30]);
    for (after, token) in [(41, 1), (5, 2)] {
        sleep(after * S).await;
        assert_eq!(timeout(Duration::ZERO, get()).await, Ok(Ok(token)));
    }
    for _ in 0..2 {
        credentials.refused(|token| *token == 2);
        assert_eq!(get().await, Ok(3));
    }
    works.set(false);
    for (after, token) in [(41, Ok(3)), (30, Ok(3)), (10, Err(()))] {
        sleep(after * S).await;
        assert_eq!(get().await, token);
    }
}

#[tokio::test(start_paused = true)]
async fn credentials_that_are_always_refused_are_loaded_less_and_less_often_and_hold_up_nobody() {
    let (credentials, begun, loads) = (Credentials::<(), ()>::default(), Instant::now(), Cell::new(0));
    let load = || {
        loads.set(loads.get() + 1);
        async { Ok(((), Duration::MAX)) }
    };
    while begun.elapsed() < 55 * S {
        timeout(S + S / 10, credentials.get(load)).await.unwrap().unwrap();
        credentials.refused(|()| true);
        sleep(S / 100).await;
    }
    assert!((10..30).contains(&loads.get()), "{loads:?}");
}

#[tokio::test(start_paused = true)]
async fn only_a_renewal_awaits_its_answer_for_a_ttl() {
    assert_eq!(send(false, &[(29, 200, None)]).await, (None, 10, 1, 1));
    assert_eq!(as_renewal(send(false, &[(29, 200, None)])).await, (Some(200), 29, 1, 1));
    assert_eq!(as_renewal(send(false, &[(99, 200, None)])).await, (None, 30, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_stays_in_use_unless_its_replacement_answers_first() {
    for (status, replacement_takes, expected) in [(200, 5, 0), (200, 0, 1), (504, 5, 1)] {
        let pool = Pool::default();
        let limits = Limits::default();
        let clients = Cell::new(0);
        let make = || Ok::<_, ()>(clients.replace(clients.get() + 1));
        let write = async |after: u32, takes: u32, status| {
            sleep(after * S).await;
            let ask = async |_| {
                sleep(takes * S).await;
                Ok(Answer(status, None))
            };
            pool.send(&limits, S, false, make, ask).await;
        };
        tokio::join!(write(0, 3, status), write(2, replacement_takes, 200));
        assert_eq!(*pool.get(make).unwrap(), expected);
    }
}

/// A pool whose clients are numbered from 0. The first of them has answered a request.
struct WarmPool {
    pool: Pool<u32>,
    clients: Cell<u32>,
}

impl WarmPool {
    async fn new() -> Self {
        let warm = Self { pool: Pool::default(), clients: Cell::new(0) };
        assert!(warm.send(false, Duration::ZERO, |_| true).await);
        warm
    }

    /// Sends a request that ends after `takes`, and succeeds if `works` says so for its client.
    async fn send(&self, is_repeatable: bool, takes: Duration, works: impl Fn(u32) -> bool) -> bool {
        let make = || Ok(self.clients.replace(self.clients.get() + 1));
        let ask = async |client: std::sync::Arc<u32>| {
            sleep(takes).await;
            if works(*client) { Ok(Answer(200, None)) } else { Err(()) }
        };
        matches!(self.pool.send(&Limits::default(), S, is_repeatable, make, ask).await, Some(Ok(_)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_retires_a_client_only_once_it_answers_nothing_else() {
    let warm = WarmPool::new().await;
    let others = async {
        for _ in 0..8 {
            assert!(warm.send(false, S / 2, |client| client == 0).await);
        }
        sleep(2 * S).await;
        assert!(warm.send(false, S / 2, |client| client == 1).await);
    };
    tokio::join!(warm.send(false, 9 * S, |_| true), others);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_closes_fails_no_read_and_retires_no_client() {
    let warm = WarmPool::new().await;
    let closes_at = Instant::now() + S / 10;
    let request = |is_repeatable| warm.send(is_repeatable, S / 10, move |_| Instant::now() > closes_at);
    assert_eq!(join_all([true, false, true].map(request)).await, [true, false, true]);
    assert_eq!(warm.clients.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_keeps_failing_is_replaced_and_a_new_one_gets_one_attempt() {
    let warm = WarmPool::new().await;
    assert!(warm.send(true, S / 10, |client| client == 1).await);
    assert!(!warm.send(true, S / 10, |_| false).await);
    let began = Instant::now();
    assert!(!warm.send(true, S / 10, |_| false).await);
    assert_eq!((began.elapsed(), warm.clients.get()), (S / 10, 4));
}
