//! Notifications are a help: what they cost, and that nobody depends on them.

use crate::common::{client, fresh, lease, open, release, renew, server, set, until, win, within};
use leasehold_core::{LeaseState, LeaseStore, Renew, Scope, Watch};
use leasehold_testkit::postgres::{Flavour, Postgres, PostgresServer};
use std::future::poll_fn;
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, Client, NoTls};

async fn vacant(watch: &mut Watch) {
    until(watch, |record| record.state == LeaseState::Vacant).await;
}

/// A client that hears all that is told, and the channels on which it heard something.
async fn overhearing(server: &PostgresServer) -> (Client, mpsc::UnboundedReceiver<String>) {
    let (client, mut connection) = tokio_postgres::connect(&server.url(), NoTls).await.unwrap();
    let (tell, told) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
            if let AsyncMessage::Notification(news) = message {
                tell.send(news.channel().to_owned()).ok();
            }
        }
    });
    let channels: String = (0..64).map(|n| format!("LISTEN leasehold_leasehold_{n};")).collect();
    client.batch_execute(&format!("{channels} LISTEN the_end")).await.unwrap();
    (client, told)
}

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        a_change_is_told_only_if_somebody_listens(fresh(&server).await),
        whoever_begins_to_listen_during_a_silent_change_sees_it_and_does_not_wait_for_it(
            fresh(&server).await
        ),
    );
}

/// Commits of those that notify follow one another, for a lock that PostgreSQL takes: a change that nobody hears takes none.
async fn a_change_is_told_only_if_somebody_listens(server: &PostgresServer) {
    let store = open(&server.url()).await;
    // It does not say that it listens, as those of a store do.
    let (client, mut told) = overhearing(server).await;
    let mut change_twice = async |is_told: bool| {
        let granted = win(&store, "job").await;
        // A notification may be sent after its change has returned.
        if is_told {
            within(told.recv()).await.unwrap();
        }
        release(&store, &granted.claim).await;
        if is_told {
            within(told.recv()).await.unwrap();
        }
        // Notifications come in the order of their commits.
        client.batch_execute("NOTIFY the_end").await.unwrap();
        assert_eq!(within(told.recv()).await.unwrap(), "the_end", "no other notification was sent");
    };
    change_twice(false).await;
    let watching = open(&server.url()).await;
    for scope in [Scope::Names(vec![lease("job")]), Scope::All] {
        let watch = watching.watch(scope).await.unwrap();
        change_twice(true).await;
        drop(watch);
    }
    drop(watching);
    // The locks of whoever listened go with it.
    server.until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'", "0").await;
    change_twice(false).await;
}

/// A candidate that begins to listen while a change that found nobody is not committed yet: it does not wait for the commit, which may
/// never come, and sees the change all the same.
async fn whoever_begins_to_listen_during_a_silent_change_sees_it_and_does_not_wait_for_it(
    server: &PostgresServer,
) {
    let store = open(&server.url()).await;
    let listening = store.watch(Scope::All).await.unwrap();
    // The numbers of the channels' locks, as `pg_locks` shows them.
    let class =
        server.sql("SELECT DISTINCT classid FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2");
    drop(listening);
    for (name, by_name) in [("one", true), ("two", false)] {
        win(&store, name).await;
        let client = client(server).await;
        let change = format!(
            "BEGIN; SELECT pg_advisory_xact_lock({class}, n) FROM generate_series(0, 31) n; \
             UPDATE leasehold.entry SET expires_at = NULL WHERE name = '{name}'"
        );
        client.batch_execute(&change).await.unwrap();
        let other = open(&server.url()).await;
        let scope = if by_name { Scope::Names(vec![lease(name)]) } else { Scope::All };
        let mut watch = within(other.watch(scope)).await.unwrap();
        assert_eq!(server.sql("SELECT count(*) FROM pg_locks WHERE NOT granted"), "0");
        client.batch_execute("COMMIT").await.unwrap();
        vacant(&mut watch).await;
    }
}

/// A holder opens a second connection for its release, and may end before that login does.
#[tokio::test]
async fn a_last_release_is_announced_although_a_login_is_slow() {
    let server = server(Postgres::new()).await;
    let waiter = open(&server.url()).await;
    let _watch = waiter.watch(Scope::All).await.unwrap();
    let (_client, mut told) = overhearing(&server).await;
    let holder = tokio::task::spawn_blocking(move || {
        // The store's tasks end with this runtime, as they do with a process.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let store = open(&server.url()).await;
            let granted = win(&store, "job").await;
            within(told.recv()).await.expect("the grant is announced");
            assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
            set(&server, "pre_auth_delay = 20");
            release(&store, &granted.claim).await;
        });
        (server, told)
    });
    let (_server, mut told) = holder.await.unwrap();
    within(told.recv()).await.expect("the release is announced");
}

/// The queue of all notifications of a server is as long as its slowest listener is behind. When it is full, whoever notifies is refused.
#[tokio::test]
async fn a_full_queue_delays_news_and_nothing_else() {
    // Older versions have no setting for it: their queue takes 8 GB.
    let small = Postgres::new().flavour(Flavour::Postgres18).config("max_notify_queue_pages", "64");
    let server = server(small).await;
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let granted = win(&store, "job").await;
    let mut watch = other.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let forgotten = client(&server).await;
    forgotten.batch_execute("LISTEN something").await.unwrap();
    forgotten.batch_execute("BEGIN; SELECT 1").await.unwrap();
    let fill = "SELECT count(pg_notify('something', n || repeat('x', 7000))) FROM generate_series(1, 20) n";
    let full = (0..1_000).find_map(|_| server.try_sql(fill).err()).expect("it is full in the end");
    assert!(full.contains("too many notifications"), "{full}");

    assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
    release(&store, &granted.claim).await;
    vacant(&mut watch).await;
    let found = store.diagnose().await.unwrap();
    let queue = found.iter().find(|finding| finding.code == "notify-queue").expect("it is found");
    let culprit = server.sql("SELECT pid FROM pg_stat_activity WHERE query = 'BEGIN; SELECT 1'");
    assert!(queue.text.contains(&format!("process {culprit} of user postgres")), "{}", queue.text);
    drop(forgotten);
}
