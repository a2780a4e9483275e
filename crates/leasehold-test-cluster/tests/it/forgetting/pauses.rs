//! How much time sweeps waste under a steady stream of new names, and whether they keep up with it.

use super::{
    TIME,
    cases::{disk, hold},
    link::{Server, Tokens},
};
use crate::{MS, SECOND};
use leasehold::store::{Admit, FenceChecks, driver::Collection};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

/// The time in which the pause reaches its length.
const WARM_UP: Duration = Duration::from_mins(5);
const MEASURED: Duration = Duration::from_mins(15);
const DAY: Duration = Duration::from_hours(24);

/// A process that takes one new name after the other.
#[derive(Clone, Copy)]
struct Orders {
    period: Duration,
    has_marks: bool,
}

const ORDERS: Orders = Orders { period: SECOND, has_marks: false };

struct Outcome {
    /// The listings in the measured time.
    listings: u32,
    /// How long the oldest order has stayed.
    longest_stay: Duration,
}

impl Orders {
    async fn run(self, server: &Server) -> Outcome {
        let store = server.connect();
        let start = Instant::now();
        let orders = async {
            for number in 0..(WARM_UP + MEASURED).div_duration_f64(self.period) as u32 {
                sleep_until(start + self.period * number).await;
                let claim = hold(&store, &format!("order/{number}"), Some(TIME)).await;
                if self.has_marks {
                    assert_eq!(store.admit(&disk(), &claim.name, claim.fence).await, Admit::Accepted);
                }
            }
        };
        let measurement = async {
            sleep(WARM_UP).await;
            server.listings.store(0, Relaxed);
            let mut longest_stay = Duration::ZERO;
            while start.elapsed() < WARM_UP + MEASURED {
                let names = server.names(Collection::Lease).await;
                let numbers =
                    names.iter().filter_map(|name| name.strip_prefix("order/")?.parse::<u32>().ok());
                let oldest = numbers.min().expect("an order");
                longest_stay = longest_stay.max((start + self.period * oldest).elapsed());
                sleep(5 * SECOND).await;
            }
            Outcome { listings: server.listings.load(Relaxed), longest_stay }
        };
        tokio::join!(orders, measurement).1
    }
}

impl Outcome {
    /// Checks sweeps that waste so much time each.
    fn assert_a_tenth_is_wasted(&self, waste: Duration) {
        let share = (waste * self.listings).div_duration_f64(MEASURED);
        assert!((0.07..0.12).contains(&share), "{share:.2} of the time is wasted");
        // One sweep raises the floor above a token, and the next one removes its name.
        self.assert_orders_go_within(TIME + 2 * 11 * waste);
    }

    fn assert_orders_go_within(&self, time: Duration) {
        assert!(self.longest_stay < time, "an order has stayed for {:?}", self.longest_stay);
    }
}

/// Returns a server that lists its keys first, and then reads pages.
async fn start_server(tokens: Tokens, per_entry: Duration) -> Server {
    let mut server = Server::start(tokens).await;
    server.page_time = (MS, per_entry);
    server
}

/// As in a Redis Cluster that also has a cache. The rarer orders fit into one page.
#[tokio::test(start_paused = true)]
async fn sweeps_spend_a_tenth_of_the_time_on_foreign_keys() {
    for period in [SECOND, 10 * SECOND] {
        let mut server = start_server(Tokens::FromClock, MS).await;
        server.listing_time = 5 * SECOND;
        Orders { period, ..ORDERS }.run(&server).await.assert_a_tenth_is_wasted(server.listing_time);
    }
}

/// As on a single Redis, which has an index of its leases, but none of its marks.
#[tokio::test(start_paused = true)]
async fn sweeps_spend_a_tenth_of_the_time_on_finding_marks() {
    let mut server = start_server(Tokens::FromClock, MS).await;
    server.marks_listing_time = 5 * SECOND;
    let outcome = Orders { has_marks: true, ..ORDERS }.run(&server).await;
    outcome.assert_a_tenth_is_wasted(server.marks_listing_time);
}

#[tokio::test(start_paused = true)]
async fn sweeps_spend_a_tenth_of_the_time_on_names_with_a_longer_time() {
    let per_entry = 10 * MS;
    let mut server = start_server(Tokens::FromClock, per_entry).await;
    server.listing_time = MS;
    let patient = server.connect();
    for number in 0..500 {
        hold(&patient, &format!("cart/{number}"), Some(DAY)).await;
    }
    ORDERS.run(&server).await.assert_a_tenth_is_wasted(500 * per_entry);
}

#[tokio::test(start_paused = true)]
async fn a_process_with_a_long_time_also_leaves_a_pause_for_those_with_a_short_one() {
    let mut server = start_server(Tokens::FromClock, 10 * MS).await;
    server.listing_time = MS;
    let patient = server.connect();
    for number in 0..500 {
        hold(&patient, &format!("cart/{number}"), Some(DAY)).await;
    }
    sleep(DAY / 2 + 10 * SECOND).await;
    assert_eq!(server.listings.swap(0, Relaxed), 2);

    let hasty = server.connect();
    hold(&hasty, "order", Some(TIME)).await;
    sleep(TIME * 3 / 4).await;
    assert_eq!(server.listings.load(Relaxed), 0);
    sleep(TIME / 2).await;
    assert_eq!(server.listings.load(Relaxed), 1);
}

/// Returns a server at which the keys of the orders alone take over a tenth of the time. If those counted as
/// waste, each pause would make the next one longer.
async fn start_slow_server(tokens: Tokens) -> Server {
    let mut server = start_server(tokens, 30 * MS).await;
    server.listing_time = MS;
    server.key_time = 30 * MS;
    server.removal_time = 30 * MS;
    server
}

#[tokio::test(start_paused = true)]
async fn sweeps_that_are_busy_with_names_that_go_do_not_pause() {
    for tokens in [Tokens::Counted, Tokens::FromClock] {
        let server = start_slow_server(tokens).await;
        Orders { period: 250 * MS, ..ORDERS }.run(&server).await.assert_orders_go_within(3 * TIME);
    }
}

#[tokio::test(start_paused = true)]
async fn sweeps_keep_up_with_new_names_beside_many_that_stay() {
    let server = start_slow_server(Tokens::Counted).await;
    let other = server.connect();
    for number in 0..200 {
        hold(&other, &format!("lasting/{number}"), None).await;
    }
    Orders { period: 250 * MS, ..ORDERS }.run(&server).await.assert_orders_go_within(10 * TIME);
}
