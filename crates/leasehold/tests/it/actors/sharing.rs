//! Shared holds. Most of these tests are failures that other read-write locks have had.

mod progress;
mod seats;

use super::stage::{DropLog, MS, SECOND, Stage, TRUST, TTL, assert_at};
use futures_util::future::join_all;
use leasehold::{ConfigError, Defeat, Fence, HoldError, Lease, Node, Stopped, Term, WorkEnd};
use leasehold_core::{EndReason, Stale, Verb, Writer};
use leasehold_testkit::Fault;
use std::time::Duration;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

/// Starts a hold whose work takes this long, and lets it queue. Returns when that work began, and its term.
pub(super) async fn start(lease: Lease, work: Duration) -> JoinHandle<(Instant, Term)> {
    let hold = lease.hold(move |term| async move {
        let begun = Instant::now();
        sleep(work).await;
        term.check().map(|_| (begun, term))
    });
    let hold = tokio::spawn(async { timeout(100 * TTL, hold).await.expect("I19").unwrap().output });
    sleep(SECOND).await;
    hold
}

/// The term of a hold that does nothing.
pub(super) async fn term_of(lease: Lease) -> Result<Term, HoldError> {
    let hold = timeout(100 * TTL, lease.hold_scoped(async |term| Ok::<_, ()>(term)));
    Ok(hold.await.expect("I19")?.output.unwrap())
}

fn share(node: &Node) -> Lease {
    node.lease("l").shared()
}

#[tokio::test(start_paused = true)]
async fn both_modes_wait_in_one_order_and_sharers_are_renewed() {
    for count in [1, 2, 6] {
        let stage = Stage::new();
        let nodes = join_all(["a", "b", "c", "d", "e", "f"][..count].iter().map(|id| stage.node(id))).await;
        let begun = Instant::now();
        let mut holds = Vec::new();
        for (is_shared, node) in [true, true, false, true, true, false].into_iter().zip(nodes.iter().cycle())
        {
            holds.push(start(if is_shared { share(node) } else { node.lease("l") }, 3 * TTL).await);
        }
        let mut seen = Vec::new();
        for hold in holds {
            let (at, term) = hold.await.unwrap();
            seen.push(((at - begun).as_millis() / 100, term.fence().get(), term.is_shared()));
        }
        let expected =
            [(0, 1, true), (10, 1, true), (310, 2, false), (610, 3, true), (610, 3, true), (910, 4, false)];
        assert_eq!(seen, expected, "I29, on {count} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn no_sharer_passes_a_waiting_writer_however_short_its_wait_or_slow_its_store() {
    let stage = Stage::new();
    let _first = start(share(&stage.node("a").await), 50 * TTL).await;
    let writer = start(stage.node("b").await.lease("l"), SECOND).await;
    for slow in [Verb::Watch, Verb::Candidates, Verb::Acquire] {
        for wait in [Duration::ZERO, MS, 300 * MS, TTL] {
            let (node, faults, _) = stage.apart("c").await;
            faults.always(slow, Fault::Slow(1_500 * MS));
            let error = term_of(share(&node).wait(wait)).await.unwrap_err();
            assert!(error.to_string().contains("(shared)"), "{slow:?}, {wait:?}: {error}");
        }
    }
    let node = stage.node("c").await;
    assert!(term_of(share(&node).priority(1).try_once()).await.is_ok());
    let blocked = start(share(&node), SECOND).await;
    sleep(TTL).await;
    writer.abort();
    let left = Instant::now();
    assert!(blocked.await.unwrap().0 - left <= TTL / 3 + MS);
    for wait in [Duration::ZERO, MS] {
        assert_eq!(term_of(share(&node).wait(wait)).await.unwrap().fence(), Fence::FIRST);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_sharer_costs_the_next_writer_the_longest_ttl_of_its_term() {
    let stage = Stage::new();
    let (crashing, faults, _) = stage.apart("a").await;
    let drops = DropLog::default();
    let begun = Instant::now();
    let crashed = tokio::spawn(share(&crashing).ttl(2 * TTL).hold(drops.work()));
    let _living = start(share(&stage.node("b").await), 5 * TTL).await;
    faults.everything(&Fault::Hang);
    let writer = term_of(stage.node("c").await.lease("l")).await.unwrap();
    assert_at(Instant::now(), begun + 7 * TTL);
    assert_eq!(writer.predecessor().end_reason(), EndReason::Expired);
    assert!(matches!(crashed.await.unwrap(), Err(HoldError::Lost(_))));
    assert_at(drops.only().0, begun + 2 * TRUST);
}

#[tokio::test(start_paused = true)]
async fn a_crashed_writer_in_the_roster_never_gets_the_lease_and_keeps_no_sharer_out_for_good() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let _first = start(share(&node), 20 * TTL).await;
    let (crashing, faults, log) = stage.apart("b").await;
    let _writer = start(crashing.lease("l"), SECOND).await;
    faults.everything(&Fault::Hang);
    assert_eq!(term_of(share(&node).wait(5 * TTL)).await.unwrap().fence(), Fence::FIRST);
    assert_eq!(log.count("acquired"), 0);
}

#[tokio::test(start_paused = true)]
async fn sharers_leave_the_note_and_the_failure_of_a_writer_to_the_next_writer() {
    let (node, log) = Stage::new().told("a").await;
    let failed = node.lease("l").hold_scoped(async |term| Err::<(), _>(term.leave_note(*b"half")));
    assert!(failed.await.is_ok());
    let sharer = share(&node).hold(async |term| {
        assert!(term.inherited().is_none() && term.leave_note(*b"mine").is_err());
        assert!(term.check().unwrap().is_shared() && Writer::is_shared(&&term));
        assert_eq!(term.predecessor().work(), WorkEnd::Failed);
    });
    assert!(sharer.await.is_ok());
    let writer = term_of(node.lease("l")).await.unwrap();
    assert_eq!(
        (writer.inherited().unwrap().bytes(), writer.predecessor().work()),
        (&b"half"[..], WorkEnd::Failed),
        "I9"
    );
    let marked: Vec<_> = log.all().iter().map(|(_, event)| event.is_shared).collect();
    assert_eq!(marked, [[false; 4], [true; 4], [false; 4]].concat());
}

#[tokio::test(start_paused = true)]
async fn a_sharer_that_is_dropped_or_loses_answers_takes_only_its_own_seat_away() {
    for fault in [Fault::Late(2 * MS), Fault::LoseReply, Fault::LoseRequest, Fault::Straggle(5 * MS)] {
        for after in [0, 1, 3, 6, 1_000] {
            let stage = Stage::new();
            let other = start(share(&stage.sound("b").await), TTL).await;
            let node = stage.node("a").await;
            stage.faults.next(Verb::Acquire, [fault.clone()]);
            stage.faults.next(Verb::Release, [fault.clone()]);
            if let Ok(held) = timeout(after * MS, share(&node).hold(|_| sleep(2 * MS))).await {
                assert_eq!(held.unwrap().lost, None, "{fault:?}");
            }
            other.await.expect("I29");
            assert_eq!(stage.holder("l").await, None, "I7: {fault:?}, after {after} ms");
            assert_eq!(node.shutdown(SECOND).await, Stopped::Clean);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_forced_release_ends_all_sharers_by_their_next_renewal() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let drops = DropLog::default();
    let sharers = [(); 3].map(|()| tokio::spawn(share(&node).hold(drops.work())));
    sleep(SECOND).await;
    stage.force("l").await;
    let ended = timeout(TTL / 3, join_all(sharers)).await.unwrap();
    assert!(ended.iter().all(|held| matches!(held, Ok(Err(HoldError::Lost(_))))));
}

#[tokio::test(start_paused = true)]
async fn an_outranked_sharer_does_not_join_that_term_again() {
    let stage = Stage::new();
    let other = start(share(&stage.sound("b").await), TTL).await;
    let node = stage.node("a").await;
    let highest = Fence::new(50).unwrap();
    let _ =
        share(&node).hold(async move |term| term.outranked(Stale { presented: term.fence(), highest })).await;
    assert!(term_of(share(&node)).await.unwrap().fence() > highest, "I2");
    assert_eq!(stage.faults.count(Verb::Acquire), 3);
    other.await.expect("the others keep their token");
}

#[tokio::test(start_paused = true)]
async fn nesting_an_upgrade_a_downgrade_and_a_crash_witness_are_refused_at_once() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let pairs = [
        (share(&node), share(&node)),
        (share(&node), node.lease("l")),
        (node.lease("l"), share(&node)),
        (node.lease("l"), node.lease("k").and("l")),
        (node.lease("k").and_shared("l"), node.lease("l")),
    ];
    for (outer, inner) in pairs {
        let error = outer.hold_scoped(|_| inner.hold(async |_| ())).await.unwrap().output.unwrap_err();
        assert!(matches!(error, HoldError::Config(ConfigError::Nested { name }) if name.as_str() == "l"));
    }
    for lease in [share(&node), node.lease("k").and_shared("l")] {
        let error = term_of(lease.crash_witness(true)).await.unwrap_err();
        assert!(matches!(error, HoldError::Config(ConfigError::SharedCrashWitness { .. })));
    }
    let _sharer = start(share(&node), TTL).await;
    let error = term_of(node.lease("l").try_once()).await.unwrap_err();
    assert!(matches!(error, HoldError::NotAcquired { defeat: Defeat::Busy(_), .. }));
}

#[tokio::test(start_paused = true)]
async fn without_the_roster_a_sharer_gets_a_vacant_lease_and_joins_no_term() {
    for fault in [Fault::Hang, Fault::LoseRequest] {
        for wait in [Duration::ZERO, 100 * MS, 3 * SECOND] {
            let stage = Stage::new();
            let node = stage.node("a").await;
            stage.faults.always(Verb::Candidates, fault.clone());
            assert!(timeout(3 * SECOND, term_of(share(&node).wait(wait))).await.unwrap().is_ok());
            let _other = start(share(&stage.sound("b").await), TTL).await;
            assert!(term_of(share(&node).wait(wait)).await.is_err(), "{fault:?}, {wait:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_does_not_fail_beside_a_term_that_it_may_join() {
    let stage = Stage::new();
    let _first = start(share(&stage.node("a").await), 9 * TTL).await;
    let writer = start(stage.node("b").await.lease("l"), SECOND).await;
    let sharer = start(share(&stage.node("c").await).wait(5 * SECOND), SECOND).await;
    sleep(3_990 * MS).await;
    writer.abort();
    assert_eq!(sharer.await.unwrap().1.fence(), Fence::FIRST);
}
