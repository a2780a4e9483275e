//! Outcomes that nobody knows: lost answers, dropped futures, timeouts at the moment of success.

use super::stage::{MS, SECOND, Stage, leads, obeys, until};
use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use leasehold::{
    Node, Stopped, Term,
    store::{Release, Verb},
};
use leasehold_testkit::{Fault, Stepper};
use std::{
    future::{Ready, pending},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// B81: the retry has the same attempt id, so the store grants the same fence again, and at once.
#[tokio::test(start_paused = true)]
async fn an_acquire_whose_reply_was_lost_is_recognized_by_its_attempt() {
    for way in [Fault::LoseReply, Fault::LoseRequest] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        stage.faults.next(Verb::Acquire, [way.clone(), way.clone()]);
        let begun = Instant::now();
        let held = node.lease("l").wait(5 * SECOND).hold(|_| async {}).await.unwrap();
        assert!(begun.elapsed() < SECOND, "{way:?}: {:?}", begun.elapsed());
        assert_eq!(held.fence.get(), 1, "{way:?}: one claim, one fence");
        assert_eq!(stage.faults.count(Verb::Acquire), 3);
    }
}

/// Requests that are ready together share a task in the store client.
#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_or_panics_delays_none_that_was_sent_with_it() {
    for verb in [Verb::Acquire, Verb::Release] {
        for way in [Fault::Hang, Fault::Panic] {
            let stage = Stage::new();
            let node = stage.node("a").await;
            stage.faults.next(verb, [way.clone()]);
            let begun = Instant::now();
            let holds = ["a", "b", "c", "d"].map(async |name| {
                let held = node.lease(name).try_once().hold(|_| async {}).await;
                held.is_ok_and(|held| held.release == Some(Release::Released)) && begun.elapsed() < MS
            });
            let prompt = join_all(holds).await.into_iter().filter(|is_prompt| *is_prompt).count();
            assert_eq!(prompt, 3, "{verb:?}, {way:?}");
        }
    }
}

/// A request that was stuck on its way for longer than its own term lasted holds the lease for nobody.
#[tokio::test(start_paused = true)]
async fn a_request_that_straggles_past_the_end_of_its_term_is_granted_to_nobody() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    stage.faults.next(Verb::Acquire, [Fault::Straggle(5 * SECOND)]);
    let held = node.lease("l").hold(|_| sleep(SECOND)).await.unwrap();
    assert_eq!((held.fence.get(), held.release), (1, Some(Release::Released)));
    for _ in 0..10 {
        assert_eq!(stage.holder("l").await, None);
        sleep(SECOND).await;
    }
    let next = node.lease("l").hold(|_| async {}).await.unwrap();
    assert_eq!(next.fence.get(), 2, "no term was begun in between");
}

/// An attempt that was granted unheard, and forced before it was asked about, costs a new attempt and no candidacy.
#[tokio::test(start_paused = true)]
async fn a_candidate_whose_attempt_is_spent_goes_on_with_a_new_one() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    stage.faults.next(Verb::Acquire, [Fault::LoseReply]);
    let election = node.election("l").lead(|_| pending::<()>()).await.unwrap();
    until("it is granted unheard", || stage.faults.count(Verb::Acquire) == 1).await;
    stage.force("l").await;
    assert_eq!(leads(&election).await.get(), 2);
    assert_eq!(stage.faults.count(Verb::Acquire), 3, "unheard, spent, granted");
}

/// I7: a try that cannot be settled gives back what it may have got.
#[tokio::test(start_paused = true)]
async fn a_single_try_whose_replies_are_lost_leaves_nothing_held() {
    let stage = Stage::new();
    let (a, b) = (stage.node("a").await, stage.sound("b").await);
    stage.faults.always(Verb::Acquire, Fault::LoseReply);
    let tried = a.lease("l").try_once().hold(|_| async {}).await.unwrap_err();
    assert!(tried.to_string().contains("not acquired"), "{tried}");
    assert!(stage.faults.count(Verb::Acquire) > 1, "it tried to learn what became of its request");
    assert_free_soon(&b, "tried").await;
}

/// Later refusals say nothing about the request whose answer was lost.
#[tokio::test(start_paused = true)]
async fn a_hold_that_gives_up_after_a_lost_answer_ends_soon_and_says_that_the_lease_may_be_held() {
    for wait in [Duration::ZERO, SECOND, 4 * SECOND] {
        for (first, is_granted) in
            [(Some(Fault::LoseReply), true), (Some(Fault::HangAfter), true), (None, false)]
        {
            // The answer to a single try is awaited for as long as a grant could be trusted.
            if wait.is_zero() && first == Some(Fault::HangAfter) {
                continue;
            }
            let case = format!("{first:?}, wait {wait:?}");
            let stage = Stage::new();
            let a = stage.node("a").await;
            stage.faults.always(Verb::Acquire, Fault::Error(leasehold::store::StoreErrorKind::Unreachable));
            stage.faults.next(Verb::Acquire, first);
            let begun = Instant::now();
            let sent_before_limit = async {
                sleep(wait.saturating_sub(MS / 2)).await;
                stage.faults.count(Verb::Acquire)
            };
            let hold = a.lease("l").ttl(60 * SECOND).wait(wait).hold(|_| async {});
            let (sent_before_limit, held) = tokio::join!(biased; sent_before_limit, hold);
            let error = held.unwrap_err();
            assert!(begun.elapsed() < 6 * SECOND, "{case}: {:?}", begun.elapsed());
            // The pauses are random, so a repetition can be on its way just when the time is over.
            let is_cut_off = !wait.is_zero() && stage.faults.count(Verb::Acquire) > sent_before_limit;
            let is_granted = is_granted || is_cut_off;
            let leasehold::HoldError::NotAcquired { defeat, .. } = &error else { panic!("{case}: {error}") };
            let says = error.to_string().contains("may be held until its ttl ends");
            assert_eq!((defeat.may_be_held(), says), (is_granted, is_granted), "{case}: {error}");
            assert!(!error.is_unknown(), "{case}: the work never began");
        }
    }
}

/// B78 for a release: nobody waits for the ttl because an answer was lost, and nobody is told of a loss that was none.
#[tokio::test(start_paused = true)]
async fn a_release_whose_reply_was_lost_is_repeated_and_no_loss() {
    for way in
        [Fault::LoseReply, Fault::LoseRequest, Fault::Error(leasehold::store::StoreErrorKind::Unreachable)]
    {
        for rival in [false, true] {
            let stage = Stage::new();
            let (a, b) = (stage.node("a").await, stage.sound("b").await);
            let rivals = tokio::spawn(async move {
                // With a rival in line the lease is another's before the release is repeated.
                if rival {
                    sleep(MS).await;
                    b.lease("l").hold(|_| sleep(30 * SECOND)).await.map(drop).unwrap();
                }
            });
            stage.faults.next(Verb::Release, [way.clone()]);
            let held = a.lease("l").hold(|_| sleep(SECOND)).await.unwrap();
            assert_eq!((held.lost, held.release), (None, Some(Release::Released)), "{way:?}, rival {rival}");
            rivals.await.unwrap();
        }
    }
}

/// A claim that expired before its release arrived was not released: the answer says so.
#[tokio::test(start_paused = true)]
async fn a_release_that_came_after_the_expiry_is_not_taken_for_one() {
    let stage = Stage::new();
    let a = stage.node("a").await;
    stage.faults.always(Verb::Renew, Fault::LoseRequest);
    stage.faults.next(Verb::Release, vec![Fault::LoseRequest; 3]);
    // Ends a moment before the end of trust; the release gets through only after the store's own expiry.
    stage.faults.next(Verb::Release, [Fault::Slow(3 * SECOND / 2)]);
    let held = a.lease("l").hold(|_| sleep(Duration::from_millis(8_990))).await.unwrap();
    assert!(matches!(held.release, Some(Release::NotHolder(_))), "{:?}", held.release);
}

/// A hold is woken only by its end. This one is also woken in each of its first milliseconds, so that it can be dropped there.
async fn restless<F: Future>(hold: F) -> F::Output {
    let wakes = async {
        tokio::task::yield_now().await;
        for _ in 0..8 {
            sleep(MS).await;
        }
        std::future::pending().await
    };
    tokio::select! { biased; held = hold => held, never = wakes => never }
}

/// I7, B78: the future of `hold` dropped at each of its awaits. Nobody holds the lease soon after, and no work runs on.
#[tokio::test(start_paused = true)]
async fn a_hold_dropped_at_any_await_leaves_nothing_held() {
    for fault in [Fault::None, Fault::Slow(5 * MS), Fault::Late(5 * MS), Fault::LoseReply] {
        let polls = Stepper::at_every_await(async |stepper| {
            let stage = Stage::new();
            let (a, b) = (stage.node("a").await, stage.sound("b").await);
            stage.faults.next(Verb::Acquire, [fault.clone()]);
            // Longer than anybody waits: work that runs on is found out.
            let running = Running::default();
            let work = running.work(2 * SECOND);
            let done = stepper.run(restless(a.lease("l").hold(work))).await;
            assert_free_soon(&b, &format!("{fault:?} {stepper:?}")).await;
            assert_eq!(running.count(), 0, "{fault:?} {stepper:?}: the work runs on");
            assert_eq!(stage.store.candidates(&super::stage::name_of("l")).await.unwrap(), []);
            done.is_some()
        })
        .await;
        assert!(polls >= 3, "{fault:?}: {polls} polls are no sweep");
    }
}

/// B77: the same while another holds it; the candidate that nobody waits for leaves the line.
#[tokio::test(start_paused = true)]
async fn a_wait_dropped_at_any_await_leaves_the_line() {
    let polls = Stepper::at_every_await(async |stepper| {
        let stage = Stage::new();
        let (a, b) = (stage.node("a").await, stage.sound("b").await);
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let holding =
            tokio::spawn(async move { b.lease("l").hold(|_| async { drop(ended.await) }).await.map(drop) });
        sleep(MS).await;
        let running = Running::default();
        tokio::spawn(async move {
            sleep(50 * MS).await;
            drop(end);
        });
        let done = stepper.run(restless(a.lease("l").hold(running.work(2 * SECOND)))).await;
        if done.is_none() {
            sleep(5 * MS).await;
            let line = stage.store.candidates(&super::stage::name_of("l")).await.unwrap();
            assert_eq!(line, [], "{stepper:?}: still in line, while it is held and for nobody");
        }
        holding.await.unwrap().unwrap();
        sleep(20 * MS).await;
        assert_eq!(running.count(), 0, "{stepper:?}");
        assert_eq!(stage.holder("l").await, None, "{stepper:?}");
        assert_eq!(stage.store.candidates(&super::stage::name_of("l")).await.unwrap(), [], "{stepper:?}");
        done.is_some()
    })
    .await;
    assert!(polls >= 3, "{polls} polls are no sweep");
}

/// B78 for an election that is dropped, or stopped, at any moment of its beginning.
#[tokio::test(start_paused = true)]
async fn an_election_dropped_at_any_moment_leaves_nothing_held() {
    for fault in [Fault::None, Fault::Slow(5 * MS), Fault::Late(5 * MS), Fault::LoseReply] {
        for step in 0..24 {
            let stage = Stage::new();
            let (a, b) = (stage.node("a").await, stage.sound("b").await);
            stage.faults.next(Verb::Acquire, [fault.clone()]);
            let election = a.election("l").lead(obeys).await.unwrap();
            if step % 2 == 0 {
                sleep(step / 2 * MS).await;
                drop(election);
            } else {
                for _ in 0..step {
                    tokio::task::yield_now().await;
                }
                assert_eq!(election.stop(SECOND).await, Stopped::Clean, "{fault:?} at step {step}");
            }
            assert_free_soon(&b, &format!("{fault:?} at step {step}")).await;
        }
    }
}

/// A request of which nobody knows whether it arrived is looked for again, and a shutdown does not wait long for that.
#[tokio::test(start_paused = true)]
async fn a_shutdown_searches_a_last_time_for_a_request_that_was_lost() {
    let stage = Stage::new();
    let a = stage.node("a").await;
    stage.faults.always(Verb::Acquire, Fault::LoseRequest);
    let election = a.election("l").lead(|_| -> Ready<()> { unreachable!("never granted") }).await.unwrap();
    until("it has asked twice", || stage.faults.count(Verb::Acquire) == 2).await;
    let begun = Instant::now();
    assert_eq!(a.shutdown(5 * SECOND).await, Stopped::Clean);
    let took = begun.elapsed();
    assert!(took >= 250 * MS && took <= 260 * MS, "{took:?}");
    assert!(stage.faults.count(Verb::Inspect) >= 2);
    drop(election);
}

/// What is undone in the ordinary way costs no search: a late grant is released directly.
#[tokio::test(start_paused = true)]
async fn an_undo_whose_request_was_answered_costs_only_its_release() {
    let stage = Stage::new();
    let a = stage.node("a").await;
    stage.faults.always(Verb::Acquire, Fault::Slow(200 * MS));
    let dropped = timeout(10 * MS, a.lease("l").hold(|_| pending::<()>())).await;
    assert!(dropped.is_err());
    sleep(10 * SECOND).await;
    assert_eq!(stage.holder("l").await, None);
    assert_eq!((stage.faults.count(Verb::Inspect), stage.faults.count(Verb::Release)), (0, 1));
}

/// I7: the undo does not wait long for an answer that may never come.
#[tokio::test(start_paused = true)]
async fn a_grant_whose_answer_hangs_is_found_soon_after_its_caller_has_left() {
    let stage = Stage::new();
    let a = stage.node("a").await;
    stage.faults.always(Verb::Acquire, Fault::HangAfter);
    assert!(timeout(10 * MS, a.lease("l").hold(|_| pending::<()>())).await.is_err());
    assert_free_soon(&stage.sound("b").await, "dropped").await;
}

/// Counts the works under way. Each has a clone until it ends.
#[derive(Default)]
struct Running(Arc<()>);

impl Running {
    fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    /// A work of this length.
    fn work(&self, length: Duration) -> impl FnOnce(Term) -> BoxFuture<'static, ()> + Send + use<> {
        let count = Arc::downgrade(&self.0);
        move |_| {
            let running = count.upgrade().unwrap();
            sleep(length).map(move |()| drop(running)).boxed()
        }
    }
}

/// Half a second is what a caller is promised; what was undone is free within a few round trips.
async fn assert_free_soon(by: &Node, when: &str) {
    let free = timeout(SECOND / 2, by.lease("l").hold(|_| async {})).await;
    assert!(matches!(free, Ok(Ok(_))), "{when}: still held after half a second: {free:?}");
}
