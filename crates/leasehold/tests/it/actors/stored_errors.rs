//! The text of a user's error stays in the log of its replica. The store only says where to find it.

use super::stage::{Lines, Log, MS, SECOND, Stage, leads, name_of, obeys, rests};
use leasehold::{
    BoxError, FencedError, Node, StoreHandle, Term, TraceContext, Tree,
    handoff::To,
    observe::{Happening, Propagator},
    presence::QuarantineCause,
    resource::{Access, Resource},
    schedule::{AtLeastOnce, Failure, Slot, SlotOutcome},
};
use ractor::{Actor, ActorRef};
use std::{
    future::{Ready, pending, ready},
    sync::Arc,
};
use tokio::{sync::mpsc, time::sleep};
use tracing::Span;

const ERROR: &str = "error sending request for url (https://example.com/?api_key=hunter2)";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Puts every span into [`TRACE`].
#[derive(Debug)]
struct OneTrace;

impl Propagator for OneTrace {
    fn inject(&self, _: &Span) -> TraceContext {
        TraceContext::parse(&format!("00-{TRACE}-00f067aa0ba902b7-01"))
    }

    fn adopt(&self, _: &Span, _: &TraceContext) {}

    fn link(&self, _: &Span, _: &TraceContext) {}
}

/// Starts the replica `b`, whose code fails.
async fn failing_node(stage: &Stage, keeps_errors: bool) -> Node {
    let node = Node::builder(stage.store.clone()).replica("b").clock(stage.clock.clone());
    let node = node.wall_clock(Arc::new(stage.wall.clone())).propagator(Arc::new(OneTrace));
    let node = if keeps_errors { node.keep_errors(true) } else { node };
    node.start().await.unwrap()
}

fn fail() -> Ready<Result<(), BoxError>> {
    ready(Err(ERROR.into()))
}

async fn fail_or_panic(panics: bool) -> Result<(), BoxError> {
    assert!(!panics, "{ERROR}");
    fail().await
}

#[track_caller]
fn assert_stored(stored: &str, keeps_errors: bool, lines: &Lines) {
    assert_eq!(stored.contains("hunter2"), keeps_errors, "{stored}");
    assert!(keeps_errors || stored.contains("the log of replica b"), "{stored}");
    assert!(lines.with(ERROR).iter().any(|line| line.contains("WARN")), "no warning has the error");
}

#[tokio::test(start_paused = true)]
async fn a_lease_keeps_the_count_the_replica_and_the_trace_of_a_failure() {
    for (keeps_errors, panics) in [(false, false), (false, true), (true, false)] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let node = failing_node(&stage, keeps_errors).await;
        let election = node.election("l").lead(move |_| fail_or_panic(panics)).await.unwrap();
        rests(&election).await;
        let _ = node.lease("held").hold(move |_| fail_or_panic(panics)).await;
        sleep(60 * SECOND).await;
        for lease in ["l", "held"] {
            let record = stage.store.inspect(&name_of(lease)).await.unwrap();
            let failure = record.predecessor.failure().unwrap();
            assert_eq!(failure.in_a_row > 1, lease == "l");
            let stored = failure.error.unwrap();
            assert_stored(&stored, keeps_errors, &lines);
            assert!(keeps_errors || stored.contains(TRACE), "{stored}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_ledger_keeps_no_error_but_the_caller_and_the_hook_get_it() {
    for (keeps_errors, panics) in [(false, false), (false, true), (true, false)] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let node = failing_node(&stage, keeps_errors).await;
        let (failures_tx, mut failures) = mpsc::unbounded_channel();
        let hook = move |failure| {
            failures_tx.send(failure).unwrap();
            ready(())
        };
        let external = node.schedule("external", AtLeastOnce::attempts(2)).on_failure(hook);
        let outcome = external.run_slot(Slot::from_unix(1_767_225_600), move |_| fail_or_panic(panics)).await;
        let Ok(Failure::GivenUp { run, .. }) = failures.try_recv() else { panic!("the hook was not called") };
        let daily = node.schedule("daily", AtLeastOnce::attempts(1)).every(86_400 * SECOND);
        let daily = daily.run(move |_| fail_or_panic(panics)).await.unwrap();
        for outcome in [outcome.unwrap().unwrap(), run.outcome, daily.run_now().await.unwrap()] {
            assert!(matches!(&outcome, SlotOutcome::Failed(why) if why.contains(ERROR)), "{outcome:?}");
        }

        for schedule in ["external", "daily"] {
            let ledger = stage.store.ledger(&name_of(schedule)).await.unwrap().unwrap().ledger;
            let stored = format!("{ledger:?}");
            assert_stored(&stored, keeps_errors, &lines);
            assert!(keeps_errors || stored.contains(TRACE), "{stored}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_ledger_keeps_the_reasons_that_leasehold_has_worded() {
    let stage = Stage::new();
    let schedule = stage.node("a").await.schedule("slow", AtLeastOnce::attempts(1)).at_most_for(SECOND);
    let job = |_| pending::<Result<(), BoxError>>();
    schedule.run_slot(Slot::from_unix(1_767_225_600), job).await.unwrap();
    let ledger = stage.store.ledger(&name_of("slow")).await.unwrap().unwrap().ledger;
    assert_eq!(ledger.past[0].outcome, SlotOutcome::Failed("it took longer than 1s, and was stopped".into()));
}

struct Unstartable;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Unstartable {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        fail().await
    }
}

/// Returns the reasons that have reached a leader through the store.
fn refusals(log: &Log) -> String {
    let reason = |what| match what {
        Happening::Handoff { step, .. } => step.why(),
        _ => None,
    };
    log.all().into_iter().filter_map(|(_, event)| reason(event.what)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_handoff_carries_no_error_of_a_warm_up_or_of_a_start() {
    for (keeps_errors, fails_in_warm_up) in [(false, true), (false, false), (true, true), (true, false)] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let (node, log) = stage.told("a").await;
        let leader = node.election("l").lead(obeys).await.unwrap();
        leads(&leader).await;
        let mut successor = failing_node(&stage, keeps_errors).await.election("l");
        if fails_in_warm_up {
            successor = successor.warm_up(fail);
        }
        let _successor = successor.lead_tree(|_| Tree::new(Unstartable, ())).await.unwrap();
        sleep(SECOND).await;
        let _ = leader.hand_off(To::Anyone, 10 * SECOND, "a test").await;
        assert_stored(&refusals(&log), keeps_errors, &lines);
    }
}

/// Fails at the replica `b`, and works at any other.
struct Endpoint {
    is_broken: bool,
}

impl Resource for Endpoint {
    type Handle = ();

    async fn open(&self, _: Access) -> Result<(), FencedError> {
        self.probe().await
    }

    async fn probe(&self) -> Result<(), FencedError> {
        if self.is_broken { Err(FencedError::unknown(ERROR)) } else { Ok(()) }
    }
}

async fn use_endpoint(term: Term, is_broken: bool) -> Result<(), BoxError> {
    tokio::select! {
        _ = term.quiescing() => return Ok(()),
        opened = term.open("endpoint", Endpoint { is_broken }) => opened?,
    }
    obeys(term).await;
    Ok(())
}

/// Waits until a member of the group `g` has published why it is in quarantine.
async fn quarantine_cause(stage: &Stage) -> String {
    let store = StoreHandle::new(stage.store.clone());
    for _ in 0..600 {
        for member in store.candidates(&name_of("g/members")).await.unwrap() {
            if let Some(cause) = QuarantineCause::read(&store, member.id).await.unwrap() {
                return cause;
            }
        }
        sleep(500 * MS).await;
    }
    panic!("no member is in quarantine");
}

#[tokio::test(start_paused = true)]
async fn a_roster_keeps_no_error_of_a_warm_up_or_of_a_resource() {
    for (keeps_errors, fails_in_warm_up) in [(false, true), (false, false), (true, true), (true, false)] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let sound = stage.node("a").await.shards("g", 16);
        let _sound = sound.lead(|_, term| use_endpoint(term, false)).await.unwrap();
        sleep(30 * SECOND).await;
        let mut broken = failing_node(&stage, keeps_errors).await.shards("g", 16);
        if fails_in_warm_up {
            broken = broken.warm_up(|_| fail());
        }
        let _broken = broken.lead(|_, term| use_endpoint(term, true)).await.unwrap();
        assert_stored(&quarantine_cause(&stage).await, keeps_errors, &lines);
    }
}
