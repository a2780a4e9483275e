//! I4: a pause between the grant and the start of the work lets no work begin under the lost lease.

use super::stage::{SECOND, TTL, until};
use leasehold::{
    BoxError, HoldError, MemoryStore, Node, Notice, Term, Tree, Worker,
    store::{Clock, Moment, TokioClock},
};
use ractor::{Actor, ActorRef};
use std::{
    future::pending,
    sync::{Arc, Mutex},
};

/// A clock that jumps beyond the ttl at one of its readings, unless the work has begun by then.
#[derive(Debug)]
struct Pause {
    clock: TokioClock,
    state: Mutex<PauseState>,
}

#[derive(Debug, Default)]
struct PauseState {
    readings_left: Option<usize>,
    has_happened: bool,
    /// Whether the lease was valid, at each start of the work.
    starts: Vec<bool>,
}

impl Clock for Pause {
    fn now(&self) -> Moment {
        let mut state = self.state.lock().unwrap();
        state.has_happened |= state.readings_left == Some(0);
        state.readings_left = state.readings_left.and_then(|left| left.checked_sub(1));
        let now = self.clock.now();
        if state.has_happened { now.after(TTL + SECOND) } else { now }
    }
}

impl Pause {
    fn on_start(&self, term: &Term) {
        self.state.lock().unwrap().readings_left = None;
        let is_valid = term.check().is_ok();
        self.state.lock().unwrap().starts.push(is_valid);
    }

    fn has_started(&self) -> bool {
        !self.state.lock().unwrap().starts.is_empty()
    }

    /// Checks that a hold has either run its work, or says that it has lost the lease before that.
    fn assert_explains<T>(&self, result: Result<T, HoldError>) {
        match result {
            Ok(_) => assert!(self.has_started()),
            Err(error) => {
                assert!(matches!(error, HoldError::Lost(_)), "{error}");
                assert!(!error.is_unknown() && !self.has_started(), "{error}");
            }
        }
    }
}

/// Runs `case` with a pause at the first reading of the clock, at the second, and so on.
async fn with_each_pause(case: impl AsyncFn(Node, Arc<Pause>)) {
    for reading in 0.. {
        let pause = Arc::new(Pause { clock: TokioClock::new(), state: Mutex::default() });
        let store = Arc::new(MemoryStore::new(pause.clone()));
        let node = Node::builder(store).clock(pause.clone()).start().await.unwrap();
        pause.state.lock().unwrap().readings_left = Some(reading);
        case(node, pause.clone()).await;
        let state = pause.state.lock().unwrap();
        assert!(!state.starts.contains(&false), "I4: a pause at reading {reading}");
        if !state.has_happened {
            assert!(reading > 0);
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_begins_only_under_a_valid_lease() {
    for names in [&[][..], &["m"]] {
        with_each_pause(async |node, pause| {
            let lease = names.iter().fold(node.lease("l").ttl(TTL), |lease, name| lease.and(*name));
            let recorder = pause.clone();
            pause.assert_explains(lease.hold(async move |term| recorder.on_start(&term)).await);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_scoped_hold_begins_only_under_a_valid_lease() {
    for names in [&[][..], &["m"]] {
        with_each_pause(async |node, pause| {
            let lease = names.iter().fold(node.lease("l").ttl(TTL), |lease, name| lease.and(*name));
            let hold = lease.hold_scoped(async |term| {
                pause.on_start(&term);
                Ok::<_, BoxError>(())
            });
            pause.assert_explains(hold.await);
        })
        .await;
    }
}

struct Idle;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Idle {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}

impl Worker for Idle {
    fn notice(_: Notice) {}
}

#[tokio::test(start_paused = true)]
async fn an_elected_actor_begins_only_under_a_valid_lease() {
    with_each_pause(async |node, pause| {
        let recorder = pause.clone();
        let make = move |term: Term| {
            recorder.on_start(&term);
            (Idle, ())
        };
        let _election = node.election("l").ttl(TTL).lead_actor(make).await.unwrap();
        until("a term begins", || pause.has_started()).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_elected_function_begins_only_under_a_valid_lease() {
    with_each_pause(async |node, pause| {
        let recorder = pause.clone();
        let work = move |term: Term| {
            recorder.on_start(&term);
            pending::<()>()
        };
        let _election = node.election("l").ttl(TTL).lead(work).await.unwrap();
        until("a term begins", || pause.has_started()).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_elected_tree_begins_only_under_a_valid_lease() {
    with_each_pause(async |node, pause| {
        let recorder = pause.clone();
        let make = move |term: Term| {
            recorder.on_start(&term);
            Tree::new(Idle, ())
        };
        let _election = node.election("l").ttl(TTL).lead_tree(make).await.unwrap();
        until("a term begins", || pause.has_started()).await;
    })
    .await;
}
