//! I4: a pause between the grant and the start of the work lets no work begin under the lost lease.

use super::stage::{Log, MS, SECOND, TRUST, TTL, until};
use leasehold::{
    BoxError, HoldError, MemoryStore, Node, Notice, Term, Tree, Worker,
    observe::Happening,
    schedule::{AtLeastOnce, AtMostOnce, Run, Slot, SlotOutcome},
    store::{Clock, Moment, TokioClock},
};
use leasehold_core::TestWallClock;
use ractor::{Actor, ActorRef};
use std::{
    future::{Ready, pending, ready},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use tokio::time::sleep;

/// A pause after which the lease is no longer trusted, but can still be released.
const SHORT_PAUSE: Duration = TRUST.saturating_add(Duration::from_millis(200));
/// A pause after which the lease has expired.
const LONG_PAUSE: Duration = TTL.saturating_add(SECOND);
/// The time of day at which each case begins, in Unix seconds.
const START: i64 = 1_767_225_600;

/// A clock that jumps ahead at one of its readings, unless the work has begun by then.
#[derive(Debug)]
struct Pause {
    clock: TokioClock,
    length: Duration,
    log: Log,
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
        if state.has_happened { now.after(self.length) } else { now }
    }
}

impl Pause {
    fn on_start(&self, term: &Term) {
        self.state.lock().unwrap().readings_left = None;
        let is_valid = term.check().is_ok();
        self.state.lock().unwrap().starts.push(is_valid);
    }

    /// Runs `setup`, whose readings of the clock do not count.
    async fn skip<T>(&self, setup: impl Future<Output = T>) -> T {
        let readings_left = self.state.lock().unwrap().readings_left.take();
        let output = setup.await;
        self.state.lock().unwrap().readings_left = readings_left;
        output
    }

    /// Returns a job that records its start.
    fn job(self: &Arc<Self>) -> impl Fn(Run) -> Ready<Result<(), BoxError>> + Send + Sync + use<> {
        let pause = self.clone();
        move |run| {
            pause.on_start(run.term());
            ready(Ok(()))
        }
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

async fn with_each_pause(case: impl AsyncFn(Node, Arc<Pause>)) {
    with_each_pause_of(LONG_PAUSE, &case).await;
}

async fn with_long_and_short_pauses(case: impl AsyncFn(Node, Arc<Pause>)) {
    with_each_pause_of(LONG_PAUSE, &case).await;
    with_each_pause_of(SHORT_PAUSE, &case).await;
}

/// Runs `case` with a pause at the first reading of the clock, at the second, and so on.
async fn with_each_pause_of(length: Duration, case: &impl AsyncFn(Node, Arc<Pause>)) {
    for reading in 0.. {
        let log = Log::default();
        let pause =
            Arc::new(Pause { clock: TokioClock::new(), length, log: log.clone(), state: Mutex::default() });
        let store = Arc::new(MemoryStore::new(pause.clone()));
        let wall =
            TestWallClock::starting_at(SystemTime::UNIX_EPOCH + Duration::from_secs(START.unsigned_abs()));
        let node = Node::builder(store).clock(pause.clone()).wall_clock(Arc::new(wall));
        let node = node.observe(move |event| log.write(event)).start().await.unwrap();
        pause.state.lock().unwrap().readings_left = Some(reading);
        case(node, pause.clone()).await;
        let state = pause.state.lock().unwrap();
        assert!(!state.starts.contains(&false), "I4: a pause of {length:?} at reading {reading}");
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

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_shared_hold_begins_only_under_a_valid_lease() {
    for has_other_reader in [false, true] {
        with_long_and_short_pauses(async |node, pause| {
            let lease = || node.lease("l").ttl(TTL).shared();
            let mut _other_reader = None;
            if has_other_reader {
                _other_reader = Some(pause.skip(lease().acquire()).await.unwrap());
            }
            let recorder = pause.clone();
            pause.assert_explains(lease().hold(async move |term| recorder.on_start(&term)).await);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_hold_behind_a_local_caller_begins_only_under_a_valid_lease() {
    with_long_and_short_pauses(async |node, pause| {
        let first = pause.skip(node.lease("l").ttl(TTL).acquire()).await.unwrap();
        let recorder = pause.clone();
        let second = tokio::spawn(node.lease("l").ttl(TTL).hold(async move |term| recorder.on_start(&term)));
        pause.skip(sleep(MS)).await;
        drop(first);
        pause.assert_explains(second.await.unwrap());
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_scheduled_job_begins_only_under_a_valid_lease_and_keeps_its_slot() {
    with_long_and_short_pauses(async |node, pause| {
        let _schedule =
            node.schedule("s", AtLeastOnce::default()).every(30 * SECOND).run(pause.job()).await.unwrap();
        pause.skip(sleep(29 * SECOND)).await;
        sleep(29 * SECOND).await;
        assert_eq!(pause.state.lock().unwrap().starts.len(), 1, "I12");
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_slot_that_a_pause_has_cost_is_reported() {
    with_long_and_short_pauses(async |node, pause| {
        let _schedule = node.schedule("s", AtMostOnce).every(30 * SECOND).run(pause.job()).await.unwrap();
        pause.skip(sleep(29 * SECOND)).await;
        sleep(29 * SECOND).await;
        assert_eq!(pause.log.count("slot"), 1, "I12: {:?}", pause.log.names());
        let is_done =
            |what: &Happening| matches!(what, Happening::Slot(report) if report.outcome == SlotOutcome::Done);
        assert_eq!(pause.log.first(is_done).is_some(), pause.has_started());
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_job_on_request_begins_only_under_a_valid_lease() {
    with_long_and_short_pauses(async |node, pause| {
        let result =
            node.schedule("s", AtLeastOnce::default()).run_slot(Slot::from_unix(START), pause.job()).await;
        assert_eq!(matches!(result, Ok(Some(SlotOutcome::Done))), pause.has_started(), "{result:?}");
    })
    .await;
    with_long_and_short_pauses(async |node, pause| {
        let schedule = node.schedule("s", AtMostOnce).every(30 * SECOND).run(pause.job());
        let result = pause.skip(schedule).await.unwrap().run_now().await;
        assert_eq!(matches!(result, Ok(SlotOutcome::Done)), pause.has_started(), "{result:?}");
    })
    .await;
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

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_shard_begins_only_under_a_valid_lease() {
    with_long_and_short_pauses(async |node, pause| {
        let recorder = pause.clone();
        let work = move |_, term: Term| {
            recorder.on_start(&term);
            pending::<()>()
        };
        let _group = pause.skip(node.shards("g", 1).lead(work)).await.unwrap();
        until("a term begins", || pause.has_started()).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_term_that_a_pause_has_cost_is_reported_as_lost_and_passes_its_note_on() {
    for kind in ["function", "actor", "tree"] {
        with_each_pause_of(SHORT_PAUSE, &async |node: Node, pause: Arc<Pause>| {
            let leave_note = node.lease("l").hold(async |term| term.leave_note(*b"state"));
            let _ = pause.skip(leave_note).await.unwrap();
            let recorder = pause.clone();
            let inherited = Arc::new(Mutex::new(None));
            let inherited_by_worker = inherited.clone();
            let on_start = move |term: Term| {
                recorder.on_start(&term);
                *inherited_by_worker.lock().unwrap() = term.inherited().map(|note| note.bytes().to_vec());
            };
            let election = node.election("l").ttl(TTL);
            let election = match kind {
                "function" => {
                    election
                        .lead(move |term| {
                            on_start(term);
                            pending::<()>()
                        })
                        .await
                }
                "actor" => {
                    election
                        .lead_actor(move |term| {
                            on_start(term);
                            (Idle, ())
                        })
                        .await
                }
                _ => {
                    election
                        .lead_tree(move |term| {
                            on_start(term);
                            Tree::new(Idle, ())
                        })
                        .await
                }
            };
            let _election = election.unwrap();
            until("a term begins", || pause.has_started()).await;
            assert_eq!(inherited.lock().unwrap().as_deref(), Some(&b"state"[..]), "I9: {kind}");
            // The other two terms are that of the hold, and the current one.
            assert_eq!(pause.log.count("lost"), pause.log.count("acquired") - 2, "{kind}");
        })
        .await;
    }
}
