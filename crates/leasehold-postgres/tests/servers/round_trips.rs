//! How many round trips a caller waits for.
//!
//! The store and the proxy share one thread. So requests that are sent together arrive as one chunk, which the proxy counts as one
//! command, and no task runs between an answer and the count.

use crate::common::{fresh, lease, open, open_write_connection, release, round, until, win};
use leasehold_core::{LeaseStore, Scope};
use leasehold_testkit::{
    Proxy,
    postgres::{Postgres, PostgresServer, framing},
    steps::requests_of_a_turn,
};

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        a_grant_does_not_wait_for_its_notification(fresh(&server).await),
        a_short_hold_needs_no_further_connection(fresh(&server).await),
        a_turn_in_a_line_costs_nine_requests(fresh(&server).await),
        the_opening_checks_take_two_round_trips(fresh(&server).await),
    );
}

async fn a_grant_does_not_wait_for_its_notification(server: &PostgresServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&server.url_at(proxy.addr())).await;
    round(&store, "job").await;
    open_write_connection(server, &store).await;
    let watcher = open(&server.url()).await;
    let mut watch = watcher.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let before = proxy.commands();
    let claim = win(&store, "job").await.claim;
    assert_eq!(proxy.commands() - before, 1);
    until(&mut watch, |record| record.claim() == Some(&claim)).await;
    assert_eq!(proxy.commands() - before, 2, "the notification follows");
}

/// A full server would refuse that connection, and with it the release.
async fn a_short_hold_needs_no_further_connection(server: &PostgresServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&server.url_at(proxy.addr())).await;
    // After a renewal, changes have a connection of their own.
    round(&store, "job").await;
    open_write_connection(server, &store).await;
    let watcher = open(&server.url()).await;
    let mut watch = watcher.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let before = proxy.connections();
    proxy.refuse();
    for is_notification_sent_first in [true, false] {
        let claim = win(&store, "job").await.claim;
        if is_notification_sent_first {
            tokio::task::yield_now().await;
        }
        release(&store, &claim).await;
        until(&mut watch, |record| record.counter == Some(claim.fence) && record.claim().is_none()).await;
    }
    assert_eq!(proxy.connections(), before);
}

async fn a_turn_in_a_line_costs_nine_requests(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let store = open(&server.url_at(proxy.addr())).await;
    assert_eq!(requests_of_a_turn(&store, || proxy.commands()).await, 9, "two are notifications");
}

async fn the_opening_checks_take_two_round_trips(server: &PostgresServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let _store = open(&server.url_at(proxy.addr())).await;
    assert_eq!(proxy.commands(), 3 + 2, "TLS, the login and the greeting come first");
}
