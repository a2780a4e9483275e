//! A lock for a session of its own.

use crate::support::{LOCKS, WAITING, server, take, wanted, within};
use leasehold_postgres_locks::{NotLocked, SessionLock, SessionLost};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use std::time::Duration;
use tokio_postgres::{Config, NoTls};

async fn try_lock(server: &PostgresServer) -> Result<SessionLock, NotLocked> {
    take(wanted("run").try_once(), server.url()).await
}

#[tokio::test]
async fn every_case_holds() {
    let server = server().await;
    leasehold_testkit::run_cases!(
        one_session_holds_it_until_it_lets_go_and_each_holder_has_a_higher_fence(server.reset()),
        the_servers_end_of_the_session_is_heard_at_once_and_nothing_locks_again(server.reset()),
        a_dropped_wait_leaves_nobody_in_the_queue(server.reset()),
        a_lock_that_was_unlocked_in_its_own_session_is_lost(server.reset()),
    );
}

async fn one_session_holds_it_until_it_lets_go_and_each_holder_has_a_higher_fence(server: &PostgresServer) {
    let first = try_lock(server).await.unwrap();
    let busy = try_lock(server).await.unwrap_err();
    assert!(busy.to_string().starts_with("run (advisory key"), "{busy}");
    first.prove().await.unwrap();
    first.check().unwrap();

    let waited = take(wanted("run").within(Duration::from_millis(50)), server.url()).await;
    assert!(matches!(waited, Err(NotLocked::Busy { waited, .. }) if !waited.is_zero()));

    let waiting = async { take(wanted("run"), server.url()).await.unwrap() };
    let fence = first.fence();
    let release = async {
        server.until(WAITING, "1").await;
        first.release().await.unwrap();
    };
    let (second, ()) = tokio::join!(waiting, release);
    assert!(second.fence() > fence);
    drop(second);
    // Dropping it closes its connection.
    server.until("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'", "1").await;
    assert_eq!(server.sql(LOCKS), "0");
}

#[tokio::test]
async fn fences_grow_over_a_crash_of_the_server() {
    // I2
    let mut server = server().await;
    let mut highest = None;
    for _ in 0..3 {
        let lock = try_lock(&server).await.unwrap();
        assert!(Some(lock.fence()) > highest, "{lock:?} after {highest:?}");
        highest = Some(lock.fence());
        server.kill().await;
        server.restart().await.unwrap();
        let lost = within(lock.lost()).await;
        assert!(matches!(lost, SessionLost::Ended { .. }), "{lost}");
    }
}

async fn the_servers_end_of_the_session_is_heard_at_once_and_nothing_locks_again(server: &PostgresServer) {
    // B17
    let lock = try_lock(server).await.unwrap();
    server.sql(&format!("SELECT pg_terminate_backend({})", lock.backend()));
    let lost = within(lock.lost()).await;
    assert!(lost.to_string().contains("its connection has ended"), "{lost}");
    assert!(lost.to_string().contains("administrator command"), "{lost}");
    // The server sends its message before it releases the lock.
    server.until(LOCKS, "0").await;
    let next = try_lock(server).await.unwrap();
    assert!(next.fence() > lock.fence());
    assert!(matches!(lock.check(), Err(SessionLost::Ended { .. })));
    assert!(matches!(lock.prove().await, Err(SessionLost::Ended { .. })), "what is lost stays lost");
    assert_eq!(server.sql(LOCKS), "1");
}

#[tokio::test]
async fn a_standby_is_refused_for_its_locks_keep_nobody_out() {
    let primary = server().await;
    let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    let refused = try_lock(&standby).await.unwrap_err();
    assert!(refused.to_string().contains("read-only standby"), "{refused}");
    assert_eq!(standby.sql(LOCKS), "0");
}

#[tokio::test]
async fn a_silence_that_no_system_can_count_is_refused_before_anything_is_sent() {
    for silence in [Duration::ZERO, Duration::from_millis(3_999), Duration::MAX] {
        let refused = wanted("run").silence(silence).take(&Config::new(), NoTls).await.unwrap_err();
        assert!(refused.to_string().contains("out of range: 4s to 3600s"), "{refused}");
    }
}

async fn a_dropped_wait_leaves_nobody_in_the_queue(server: &PostgresServer) {
    let lock = try_lock(server).await.unwrap();
    tokio::select! {
        _ = take(wanted("run").within(Duration::from_secs(3_600)), server.url()) => panic!("it is locked"),
        () = server.until(WAITING, "1") => {}
    }
    server.until(WAITING, "0").await;
    lock.release().await.unwrap();
    try_lock(server).await.unwrap();
}

/// Whoever can run statements in the session, by a function that it calls, can unlock it there. The next proof sees it, and so
/// does the release.
async fn a_lock_that_was_unlocked_in_its_own_session_is_lost(server: &PostgresServer) {
    server.sql("CREATE SCHEMA early; ALTER ROLE postgres SET search_path = early, pg_catalog");
    let lock = try_lock(server).await.unwrap();
    let other = take(wanted("other").try_once(), server.url()).await.unwrap();
    lock.prove().await.unwrap();
    server.sql(
        "CREATE FUNCTION early.pg_backend_pid() RETURNS integer LANGUAGE sql VOLATILE AS \
         'SELECT pg_catalog.pg_advisory_unlock_all(); SELECT pg_catalog.pg_backend_pid()'",
    );
    let _ = lock.prove().await;
    let lost = lock.prove().await.unwrap_err();
    assert!(matches!(lost, SessionLost::Unlocked { .. }), "{lost}");
    assert!(lost.to_string().contains("a statement there released it"), "{lost}");
    let _ = other.prove().await;
    assert!(matches!(other.release().await, Err(SessionLost::Unlocked { .. })));
    server.sql("DROP FUNCTION early.pg_backend_pid()");
    try_lock(server).await.expect("it is free, though the session lives");
}

/// I2: a standby that is promoted would issue the same token again.
#[tokio::test]
async fn a_token_that_the_synchronous_standby_lacks_is_not_used() {
    let mut server = Postgres::new().config("client_min_messages", "error").start().await.unwrap();
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'");
    server.restart().await.unwrap();
    let cancel = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let (taken, ()) = tokio::join!(try_lock(&server), server.until(cancel, "1"));
    assert!(taken.unwrap_err().to_string().contains("synchronous standby"));
}
