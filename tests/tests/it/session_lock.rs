//! Work under the lock of a PostgreSQL session, and how it ends (B17, B18, B46).

use leasehold::{
    BoxError, Term,
    session_lock::{self, Config, Locked, NotLocked, SessionHoldError, SessionLock, SessionLost, WantedLock},
};
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{Postgres, PostgresServer},
    steps::{ok, within},
};
use leasehold_tests::with_long_timeouts;
use ractor::{Actor, ActorRef};
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, task::JoinHandle};

type Case = fn(&mut PostgresServer);

const LOCKS: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";

async fn take_with(url: &str, silence: Duration) -> Result<SessionLock, NotLocked> {
    let config = Config::parse(&with_long_timeouts(url)).expect("an address");
    WantedLock::new("nightly").silence(silence).try_once().open(&config).await
}

async fn take(url: &str) -> Result<SessionLock, NotLocked> {
    take_with(url, Duration::from_secs(120)).await
}

#[test]
fn work_under_the_lock_of_a_session() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut server = runtime.block_on(Postgres::new().start()).unwrap();
    let cases = named![Case:
        work_that_ends_gives_the_lock_back_after_all_that_it_spawned_has_ended,
        the_lock_is_given_back_after_a_linked_actor_has_flushed,
        a_panic_and_a_dropped_future_give_the_lock_back,
        work_that_blocks_its_thread_keeps_the_lock_of_a_caller_who_has_gone,
        the_end_of_the_session_drops_the_work_and_its_tasks,
    ];
    crate::run_each(cases, |case| {
        server.terminate_clients();
        runtime.block_on(server.until(LOCKS, "0"));
        case(&mut server);
    });
}

/// Work that never ends by itself. `alive` has one more owner until it is dropped.
async fn endless(alive: Arc<()>) {
    let _alive = alive;
    std::future::pending::<()>().await;
}

/// Holds the lock for such work, which spawns such a task, and waits until it has begun.
async fn begin(
    lock: SessionLock,
    alive: &Arc<()>,
) -> (JoinHandle<Result<Locked<()>, SessionHoldError>>, Term) {
    let (alive, (begun, beginning)) = (alive.clone(), oneshot::channel());
    let held = tokio::spawn(session_lock::hold(lock, |term| async move {
        term.spawn(endless(alive.clone()));
        begun.send(term).ok();
        endless(alive).await;
    }));
    (held, within(beginning).await.unwrap())
}

#[tokio::main]
async fn work_that_ends_gives_the_lock_back_after_all_that_it_spawned_has_ended(server: &mut PostgresServer) {
    // I6
    let lock = take(&server.url()).await.unwrap();
    let fence = lock.fence();
    let alive = Arc::new(());
    let task = endless(alive.clone());
    let done = session_lock::hold(lock, move |term| async move {
        assert_eq!((term.name().as_str(), term.fence()), ("nightly", fence));
        assert_eq!(term.check().unwrap().fence(), fence);
        assert!(term.leave_note(*b"note").is_err(), "a session keeps none");
        term.spawn(task);
        ok("output")
    });
    let done = within(done).await.unwrap();
    assert_eq!((done.output, done.fence), ("output", fence));
    assert!(done.lost.is_none());
    assert_eq!(Arc::strong_count(&alive), 1);
    assert_eq!(server.sql(LOCKS), "0", "not only soon");
    assert!(take(&server.url()).await.unwrap().fence() > fence);
}

#[tokio::main]
async fn the_end_of_the_session_drops_the_work_and_its_tasks(server: &mut PostgresServer) {
    // B17, I5: the server ends the session, or crashes.
    for crash in [false, true] {
        let alive = Arc::new(());
        let (held, term) = begin(take(&server.url()).await.unwrap(), &alive).await;
        if crash {
            server.kill().await;
        } else {
            server.terminate_clients();
        }
        let lost = within(held).await.unwrap().unwrap_err();
        assert!(matches!(lost, SessionHoldError::Lost(SessionLost::Ended { .. })), "{lost}");
        assert!(term.check().unwrap_err().to_string().contains("its session has ended"), "{term:?}");
        assert_eq!(Arc::strong_count(&alive), 1);
        if crash {
            server.restart().await.unwrap();
        }
        // The client may see the end of the session before the server has released its locks.
        server.until(LOCKS, "0").await;
    }
}

#[tokio::main]
async fn a_panic_and_a_dropped_future_give_the_lock_back(server: &mut PostgresServer) {
    // B46
    let lock = take(&server.url()).await.unwrap();
    let panicked = session_lock::hold(lock, async |_: Term| -> () { panic!("in the middle") });
    let panicked: Result<Locked<()>, _> = within(panicked).await;
    let panicked = panicked.unwrap_err().to_string();
    assert!(panicked.contains("in the middle"), "{panicked}");
    assert_eq!(server.sql(LOCKS), "0");

    let alive = Arc::new(());
    let (held, _) = begin(take(&server.url()).await.unwrap(), &alive).await;
    held.abort();
    server.until(LOCKS, "0").await;
    assert_eq!(Arc::strong_count(&alive), 1);
}

#[tokio::main(worker_threads = 4)]
async fn work_that_blocks_its_thread_keeps_the_lock_of_a_caller_who_has_gone(server: &mut PostgresServer) {
    // I6: no other holder may begin while the work runs.
    let lock = take(&server.url()).await.unwrap();
    let (begun, beginning) = oneshot::channel();
    let (end, ending) = std::sync::mpsc::channel::<()>();
    let held = tokio::spawn(session_lock::hold(lock, move |_| async move {
        begun.send(()).ok();
        tokio::task::block_in_place(|| ending.recv()).ok();
    }));
    within(beginning).await.unwrap();
    held.abort();
    assert!(within(held).await.unwrap_err().is_cancelled());
    let busy = take(&server.url()).await.unwrap_err();
    assert!(matches!(busy, NotLocked::Busy { .. }), "{busy}");
    end.send(()).unwrap();
    server.until(LOCKS, "0").await;
}

mod real_deadline {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_network_that_swallows_everything_ends_the_work_by_the_clock() {
        // B18, I4
        let server = Postgres::new().start().await.unwrap();
        let proxy = Proxy::start(server.addr()).await.unwrap();
        let lock = take_with(&server.url_at(proxy.addr()), Duration::from_secs(10)).await.unwrap();
        let (held, term) = begin(lock, &Arc::new(())).await;
        proxy.blackhole(Direction::Both);
        let lost = within(held).await.unwrap().unwrap_err();
        assert!(matches!(lost, SessionHoldError::Lost(SessionLost::Silent { .. })), "{lost}");
        assert!(term.check().is_err());
        proxy.heal();
        proxy.reset();
        server.until(LOCKS, "0").await;
    }
}

/// Its `post_stop` runs its argument.
struct Flusher;

impl Actor for Flusher {
    type Msg = ();
    type State = leasehold::store::BoxFuture<'static, ()>;
    type Arguments = Self::State;

    async fn pre_start(&self, _: ActorRef<()>, flush: Self::State) -> Result<Self::State, BoxError> {
        Ok(flush)
    }

    async fn post_stop(&self, _: ActorRef<()>, flush: &mut Self::State) -> Result<(), BoxError> {
        flush.await;
        Ok(())
    }
}

#[tokio::main]
async fn the_lock_is_given_back_after_a_linked_actor_has_flushed(server: &mut PostgresServer) {
    let url = server.url();
    let lock = take(&url).await.unwrap();
    let (report, mut was_locked) = oneshot::channel();
    let held = session_lock::hold(lock, move |term| async move {
        let parent = term.spawn_actor(Flusher, Box::pin(async {})).unwrap();
        let (begin, begun) = oneshot::channel();
        let flush = Box::pin(async move {
            begin.send(()).unwrap();
            term.ended().await;
            report.send(take(&url).await.is_err()).unwrap();
        });
        parent.spawn_linked(None, Flusher, flush).await.unwrap().0.stop(None);
        begun.await.unwrap();
    });
    assert!(within(held).await.is_ok());
    assert_eq!(was_locked.try_recv(), Ok(true), "I6");
}
