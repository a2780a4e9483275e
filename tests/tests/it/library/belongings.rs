//! Everything that a worker has started ends before the next holder begins.

use crate::library::{PATIENCE, two};
use leasehold::{BoxError, HoldError, Lost, Node, Term};
use leasehold_testkit::steps::{TTL, within};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::Duration,
};
use tokio::time::timeout;

/// Set while something of a term runs.
#[derive(Clone, Default)]
struct AtWork(Arc<AtomicBool>);

impl AtWork {
    fn begin(&self) -> impl Drop + use<> {
        struct Ends(AtWork);
        impl Drop for Ends {
            fn drop(&mut self) {
                self.0.0.store(false, Ordering::SeqCst);
            }
        }
        self.0.store(true, Ordering::SeqCst);
        Ends(self.clone())
    }

    fn is(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Whether anything of the previous term runs while the next holder works.
async fn overlaps(next: &Node, at_work: &AtWork) -> bool {
    let at_work = at_work.clone();
    let look = move |_| async move { Ok::<_, BoxError>(at_work.is()) };
    within(next.lease("job").hold(look)).await.unwrap().output
}

/// Blocking code cannot be cancelled. Its term waits for it, even if the caller no longer waits for the term.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_blocking_call_ends_before_the_lease_is_released() {
    let (a, b) = two().await;
    let (at_work, (begins, begun)) = (AtWork::default(), tokio::sync::oneshot::channel());
    let (free, freed) = mpsc::channel::<()>();
    let writing = at_work.clone();
    let job = a.lease("job").ttl(TTL).join_within(TTL).hold(move |term| async move {
        term.spawn_blocking(move |permit| {
            let _at_work = writing.begin();
            begins.send(permit.fence()).unwrap();
            let _ = freed.recv_timeout(PATIENCE);
        })
        .await
    });
    tokio::select! {
        _ = job => panic!("it blocks"),
        fence = within(begun) => assert_eq!(fence.unwrap().get(), 1),
    }
    let mut next = std::pin::pin!(overlaps(&b, &at_work));
    assert!(
        timeout(Duration::from_millis(200), &mut next).await.is_err(),
        "I6: released while the call blocks"
    );
    free.send(()).unwrap();
    assert!(!next.await);
}

#[tokio::test(start_paused = true)]
async fn a_blocking_call_answers_and_its_panic_is_that_of_the_work() {
    let (a, _) = two().await;
    let asks = |term: Term| async move { term.spawn_blocking(|permit| permit.fence().get()).await };
    assert_eq!(a.lease("job").hold(asks).await.unwrap().output, 1);
    let panics = |term: Term| async move { term.spawn_blocking(|_| -> () { panic!("no disk") }).await };
    let panicked = a.lease("job").hold(panics).await.unwrap_err();
    assert!(
        matches!(&panicked, HoldError::Panicked { message, .. } if message.contains("no disk")),
        "{panicked}"
    );

    // Long after the term.
    let keep = |term: Term| async move { Ok::<_, BoxError>(term) };
    let late = a.lease("job").hold(keep).await.unwrap().output;
    let refused: Result<(), Lost> = late.spawn_blocking(|_| unreachable!("nobody holds the lease")).await;
    assert_eq!(refused.unwrap_err().fence, late.fence());
}

/// Works until it is killed.
struct Writer;

impl Actor for Writer {
    type Msg = ();
    type State = AtWork;
    type Arguments = AtWork;

    async fn pre_start(&self, me: ActorRef<()>, at_work: AtWork) -> Result<AtWork, ActorProcessingErr> {
        me.cast(())?;
        Ok(at_work)
    }

    async fn handle(&self, _: ActorRef<()>, (): (), at_work: &mut AtWork) -> Result<(), ActorProcessingErr> {
        let _at_work = at_work.begin();
        pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn an_actor_of_the_term_ends_before_the_lease_is_released() {
    let (a, b) = two().await;
    let at_work = AtWork::default();
    let writing = at_work.clone();
    let job = a.lease("job").hold(move |term| async move {
        let writer = term.spawn_actor(Writer, writing.clone())?;
        while !writing.is() {
            tokio::task::yield_now().await;
        }
        Ok::<_, BoxError>(writer)
    });
    let writer = within(job).await.unwrap().output;
    assert!(!at_work.is(), "its time was over with that of the work");
    assert!(!overlaps(&b, &at_work).await);
    assert_eq!(writer.get_status(), ractor::ActorStatus::Stopped);
}

/// Fails at its first message.
struct Fails;

impl Actor for Fails {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(me.cast(())?)
    }

    async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Result<(), ActorProcessingErr> {
        Err("planned: no disk".into())
    }
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_an_actor_of_the_term_ends_the_term() {
    let (a, _) = two().await;
    let job = a.lease("job").hold(|term| async move {
        let _fails = term.spawn_actor(Fails, ());
        pending::<()>().await;
    });
    let failed = within(job).await.unwrap_err();
    assert!(failed.to_string().contains("no disk"), "{failed}");
}

/// On a multi-threaded runtime, renewals continue while the worker blocks its thread. That worker must not lead forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_worker_that_blocks_its_thread_for_a_ttl_loses_its_lease() {
    let (a, b) = two().await;
    let (free, freed) = mpsc::channel::<()>();
    let freed = Arc::new(Mutex::new(freed));
    let ttl = Duration::from_millis(600);
    let (begins, begun) = mpsc::channel();
    let stuck = a.election("job").ttl(ttl).lead(move |_| {
        let (begins, freed) = (begins.clone(), freed.clone());
        async move {
            let _ = begins.send(());
            let _ = freed.lock().unwrap().recv_timeout(2 * PATIENCE);
        }
    });
    let _stuck = stuck.await.unwrap();
    begun.recv_timeout(PATIENCE).unwrap();
    within(b.lease("job").hold(|_| async {})).await.map(drop).expect("it is free at last");
    free.send(()).unwrap();
}
