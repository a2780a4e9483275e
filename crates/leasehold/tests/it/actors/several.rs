//! Several names in one hold.

use super::{
    sharing::{start, term_of},
    stage::{DropLog, MS, SECOND, Stage, TTL, assert_at, until},
};
use futures_util::future::join_all;
use leasehold::{BoxError, ConfigError, Fence, HoldError, Node, Stopped, WorkEnd};
use leasehold_core::{Stale, Verb};
use leasehold_testkit::{Fault, steps};
use std::{future::pending, sync::mpsc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

async fn fail_with_note(node: &Node, name: &str) {
    let failed = node.lease(name).hold_scoped(async |term| Err::<(), _>(term.leave_note(*b"half")));
    assert!(failed.await.is_ok());
}

async fn assert_untouched(node: &Node, name: &str) {
    let next = term_of(node.lease(name).try_once()).await.expect("nothing is left held");
    assert_eq!(next.inherited().expect("I9").bytes(), b"half");
    assert_eq!(next.predecessor().work(), WorkEnd::Failed);
}

#[tokio::test(start_paused = true)]
async fn the_work_gets_the_first_name_and_each_name_has_its_own_token_and_note() {
    let node = Stage::new().node("a").await;
    fail_with_note(&node, "x").await;
    let lease = node.lease("y").shared().and("x").and_shared("z").and("y").and_shared("x");
    let held = lease.hold(async |term| {
        sleep(3 * TTL).await;
        let terms = ["x", "y", "z"].map(|name| term.of(name).unwrap());
        let seen = terms.each_ref().map(|term| (term.check().unwrap().fence().get(), term.is_shared()));
        assert_eq!(seen, [(2, false), (1, false), (1, true)]);
        assert!(term.name().as_str() == "y" && term.of("w").is_none() && term.inherited().is_none());
        assert_eq!(terms[0].inherited().unwrap().bytes(), b"half");
        terms[0].leave_note(*b"whole").unwrap();
    });
    assert_eq!(held.await.unwrap().fence, Fence::FIRST);
    assert_eq!(term_of(node.lease("x")).await.unwrap().inherited().unwrap().bytes(), b"whole");
    assert!(term_of(node.lease("y")).await.unwrap().inherited().is_none());
}

#[tokio::test(start_paused = true)]
async fn crossed_names_do_not_deadlock() {
    let stage = Stage::new();
    let nodes = [stage.node("a").await, stage.node("b").await];
    stage.faults.everything(&Fault::Late(MS));
    let holds = (0..12).map(|number| {
        let name = |offset: usize| ["x", "y", "z"][(number + offset) % 3];
        nodes[number % 2].lease(name(0)).and(name(1)).and_shared(name(2)).hold(|_| sleep(SECOND))
    });
    let begun = Instant::now();
    assert!(timeout(13 * SECOND, join_all(holds)).await.expect("I30").iter().all(Result::is_ok));
    assert!(begun.elapsed() >= 12 * SECOND, "any two of them exclude each other");
}

#[tokio::test(start_paused = true)]
async fn one_wait_covers_all_names_and_a_failed_one_changes_nothing() {
    for wait in [Duration::ZERO, 3 * TTL] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let other = stage.node("b").await;
        fail_with_note(&node, "x").await;
        let _holders = [start(other.lease("y"), wait / 2).await, start(other.lease("z"), 9 * TTL).await];
        let begun = Instant::now();
        let error = term_of(node.lease("z").and("y").and("x").wait(wait)).await.unwrap_err();
        assert!(matches!(error, HoldError::NotAcquired { name, .. } if name.as_str() == "z"));
        assert_at(Instant::now(), begun + wait);
        assert_untouched(&other, "x").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_is_cancelled_at_any_moment_changes_nothing() {
    for after in 0..12 {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let other = stage.sound("b").await;
        fail_with_note(&other, "x").await;
        fail_with_note(&other, "y").await;
        let _holder = start(other.lease("z"), TTL).await;
        stage.faults.everything(&Fault::Late(2 * MS));
        assert!(timeout(after * MS, node.lease("z").and("y").and("x").hold(async |_| ())).await.is_err());
        sleep(SECOND).await;
        assert_untouched(&other, "x").await;
        assert_untouched(&other, "y").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_lost_during_the_wait_is_acquired_again() {
    let stage = Stage::new();
    let _holder = start(stage.node("b").await.lease("y"), 5 * TTL).await;
    let hold = start(stage.node("a").await.lease("x").and("y"), SECOND).await;
    stage.force("x").await;
    assert_eq!(hold.await.unwrap().1.fence().get(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_any_name_ends_the_work_and_is_named() {
    for lost in ["x", "y", "z"] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let drops = DropLog::default();
        let hold = tokio::spawn(node.lease("y").and("x").and_shared("z").hold(drops.work()));
        sleep(SECOND).await;
        stage.force(lost).await;
        let error = timeout(TTL / 3, hold).await.unwrap().unwrap().unwrap_err();
        assert!(error.is_unknown() && matches!(error, HoldError::Lost(loss) if loss.name.as_str() == lost));
        assert!(!drops.only().1, "I30");
        assert!(term_of(node.lease("x").and("y").and("z").try_once()).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn every_check_fails_in_the_moment_in_which_one_name_is_lost() {
    let node = Stage::new().node("a").await;
    let held = node.lease("x").and("y").hold_scoped(async |term| {
        let grant = term.grant().clone();
        term.of("y").unwrap().outranked(Stale { presented: Fence::FIRST, highest: Fence::new(9).unwrap() });
        assert!(grant.remaining().is_zero() && term.permit(MS).is_err(), "I30");
        term.check()
    });
    let held = held.await.unwrap();
    assert!(held.lost.is_some() && held.output.unwrap_err().name.as_str() == "y");
}

#[tokio::test(start_paused = true)]
async fn every_name_tells_its_next_holder_of_a_failure() {
    let node = Stage::new().node("a").await;
    for how in ["error", "panic", "task"] {
        let hold = node.lease("y").and("x").hold(move |term| async move {
            match how {
                "error" => return Err::<(), BoxError>("broken".into()),
                "panic" => panic!("broken"),
                _ => term.spawn(async { panic!("broken") }),
            }
            pending().await
        });
        assert!(hold.await.unwrap_err().to_string().contains("broken"), "{how}");
        for name in ["x", "y"] {
            assert_eq!(
                term_of(node.lease(name)).await.unwrap().predecessor().work(),
                WorkEnd::Failed,
                "{how}"
            );
        }
    }
}

#[tokio::test]
async fn no_name_is_released_before_a_blocking_call_has_returned() {
    let (node, log) = Stage::new().told("a").await;
    let (finish, finished) = mpsc::channel::<()>();
    let (show, shown) = tokio::sync::oneshot::channel();
    let lease = node.lease("x").and("y").ttl(steps::TTL).join_within(MS);
    let hold = tokio::spawn(lease.hold(async |term| {
        tokio::select! {
            _ = term.spawn_blocking(move |_| (show.send(()), finished.recv())) => {}
            _ = shown => {}
        }
    }));
    until("both holders wait", || log.count("overrun") == 2).await;
    assert_eq!(log.count("released"), 0, "I6");
    drop(finish);
    assert!(steps::within(hold).await.unwrap().is_ok());
    assert_eq!(log.count("released"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_asks_the_work_to_stop_and_sends_a_partial_hold_away() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    fail_with_note(&node, "w").await;
    let working = tokio::spawn(node.lease("x").and("y").hold(async |term| _ = term.quiescing().await));
    sleep(SECOND).await;
    let waiting = tokio::spawn(term_of(node.lease("w").and("y")));
    sleep(SECOND).await;
    assert_eq!(node.shutdown(TTL).await, Stopped::Clean);
    assert!(working.await.unwrap().is_ok());
    let error = waiting.await.unwrap().unwrap_err();
    assert!(matches!(error, HoldError::Stopped { .. }) && !error.is_unknown());
    assert_untouched(&stage.node("b").await, "w").await;
}

#[tokio::test(start_paused = true)]
async fn too_many_names_and_an_invalid_one_are_refused_before_any_request() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let requests = stage.faults.total();
    let with = |names: usize| (0..names).fold(node.lease("0"), |lease, name| lease.and(name.to_string()));
    let error = term_of(with(65)).await.unwrap_err();
    assert!(matches!(error, HoldError::Config(ConfigError::TooManyNames { names: 65, max: 64 })));
    assert!(matches!(term_of(with(2).and("")).await, Err(HoldError::Config(ConfigError::Name(_)))));
    assert_eq!(stage.faults.total(), requests);
    assert!(term_of(with(64)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn work_that_cannot_begin_passes_all_notes_on() {
    let node = Stage::new().node("a").await;
    fail_with_note(&node, "y").await;
    assert!(node.lease("x").and("y").hold(async |term| term.pass_on()).await.is_ok());
    assert_untouched(&node, "y").await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_wait_that_is_no_longer_polled_loses_its_names() {
    let node = Stage::new().node("a").await;
    let _holder = start(node.lease("y"), 9 * TTL).await;
    let mut forgotten = Box::pin(term_of(node.lease("x").and("y").wait(3 * SECOND)));
    assert!(timeout(SECOND, &mut forgotten).await.is_err());
    assert!(term_of(node.lease("x").wait(3 * TTL)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn no_work_begins_under_a_name_that_is_asked_to_end() {
    let stage = Stage::new();
    let _holder = start(stage.sound("b").await.lease("y"), 8 * SECOND).await;
    stage.faults.always(Verb::Renew, Fault::LoseRequest);
    let hold = start(stage.node("a").await.lease("x").and("y").grace(3 * SECOND), TTL).await;
    sleep(5_500 * MS).await;
    stage.faults.heal();
    assert_eq!(hold.await.unwrap().1.fence().get(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_dropped_call_fails_the_checks_of_work_that_blocks_its_thread() {
    let node = Node::connect("memory:").await.unwrap();
    let (_finish, finished) = mpsc::channel::<()>();
    let (show, shown) = tokio::sync::oneshot::channel();
    let hold = node.lease("x").and("y").ttl(100 * TTL).hold(move |term| async move {
        show.send(term).unwrap();
        let _ = tokio::task::block_in_place(|| finished.recv());
    });
    let term = tokio::select! {
        held = hold => panic!("{held:?}"),
        term = shown => term.unwrap(),
    };
    until("the term ends", || term.check().is_err()).await;
}
