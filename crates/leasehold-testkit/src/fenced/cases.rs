//! The conformance cases for fenced resources. [`fenced_resource!`](crate::fenced_resource!) turns them into
//! tests.
//!
//! A *fence* is a fencing token, and a *mark* is where a resource keeps the highest one that it has accepted
//! for a lease. A *term* is the time for which one writer holds the lease under one token. Invariants such as
//! I1 are listed in `docs/invariants.md`.

use super::{CASE_TIMEOUT, Counter, Resource, halfway::Control, term};
use crate::stepper::Stepper;
use leasehold_core::{Fence, FencedError, LostCause, Mark, Stale, Writer, fenced::MAX_JUMP};
use std::{sync::Arc, time::Duration};

/// The value of writes that must be refused or superseded, so that no read may return it.
const FORBIDDEN_VALUE: u64 = 666;
/// What a successor writes if it does not increment. No increment in these cases can produce it.
const SUCCESSOR_VALUE: u64 = 100;
/// How long the old writer stays paused for the successor's write to finish.
const SUCCESSOR_HEAD_START: Duration = Duration::from_millis(300);

fn fence(number: u64) -> Fence {
    Fence::new(number).expect("a fence")
}

fn mark(resource: &str, lease: &str) -> Mark {
    Mark::new(resource, lease).expect("good names")
}

/// Returns the mark that most cases write under.
fn invoices() -> Mark {
    mark("invoices", "invoice-run")
}

/// Writes `number` under the token of the same number, and asserts that it can be read back.
async fn assert_accepted(resource: &impl Resource, mark: &Mark, number: u64) {
    let result = resource.write(mark, &fence(number), number).await;
    assert!(result.is_ok(), "{mark} should have accepted fence {number}: {result:?}");
    assert_eq!(resource.read(mark).await, Some(number), "the accepted write to {mark} should be readable");
}

/// Asserts that the token `number` is refused as lower than `highest`, and that nothing is written.
async fn assert_stale(resource: &impl Resource, mark: &Mark, number: u64, highest: u64) {
    let before = resource.read(mark).await;
    let refused = resource.write(mark, &fence(number), FORBIDDEN_VALUE).await;
    let expected = Stale { presented: fence(number), highest: fence(highest) };
    assert!(
        matches!(refused, Err(FencedError::Stale(stale)) if stale == expected),
        "{refused:?}, not {expected:?}"
    );
    assert_eq!(resource.read(mark).await, before, "a refused write changes nothing");
}

/// A token may be used for several writes, and tokens need not be consecutive.
pub async fn an_equal_or_a_higher_fence_is_accepted(resource: impl Resource) {
    // Most real fencing tokens are a server's time in milliseconds.
    for number in [1, 1, 2, 9, 10, 10, 100, 1_790_000_000_000, 1_790_000_000_001] {
        assert_accepted(&resource, &invoices(), number).await;
    }
}

/// A resource never accepts a lower token than it has accepted before (I1).
pub async fn a_lower_fence_is_told_the_highest_and_changes_nothing(resource: impl Resource) {
    assert_accepted(&resource, &invoices(), 10).await;
    // Compared as text, 9 would be above 10. The second 9 checks that the refusals have not lowered the
    // stored token.
    for number in [9, 1, 9] {
        assert_stale(&resource, &invoices(), number, 10).await;
    }
    assert_accepted(&resource, &invoices(), 11).await;
    assert_stale(&resource, &invoices(), 10, 11).await;
}

/// A token more than [`MAX_JUMP`] above the mark is refused, so that it cannot lock out legitimate writers.
pub async fn an_absurd_fence_shuts_nobody_out(resource: impl Resource) {
    assert_accepted(&resource, &invoices(), 7).await;
    for absurd in [8 + MAX_JUMP, Fence::MAX.get()] {
        let refused = resource.write(&invoices(), &fence(absurd), FORBIDDEN_VALUE).await;
        let is_stray = matches!(refused, Err(FencedError::Stray { presented, highest })
            if presented == fence(absurd) && highest == fence(7));
        assert!(is_stray, "{absurd}: {refused:?}");
        assert_eq!(resource.read(&invoices()).await, Some(7));
    }
    assert_accepted(&resource, &invoices(), 8).await;
    assert_accepted(&resource, &invoices(), 8 + MAX_JUMP).await;
}

/// [`MAX_JUMP`] does not apply to the first write under a mark.
pub async fn the_first_fence_may_be_any(resource: impl Resource) {
    let highest = Fence::MAX.get();
    assert_accepted(&resource, &invoices(), highest).await;
    // Even a resource that compares doubles must tell the two highest tokens apart.
    assert_stale(&resource, &invoices(), highest - 1, highest).await;
}

/// Work must stop once its lease can no longer be trusted (I4), even if the resource has seen no higher
/// token.
pub async fn a_writer_whose_term_is_over_writes_nothing(resource: impl Resource) {
    let writer_term = term(&invoices(), fence(7), CASE_TIMEOUT);
    let written = resource.write(&invoices(), writer_term.grant(), 1).await;
    assert!(written.is_ok(), "its term has just begun: {written:?}");
    writer_term.end(LostCause::Expired);
    let refused = resource.write(&invoices(), writer_term.grant(), FORBIDDEN_VALUE).await;
    assert!(matches!(&refused, Err(FencedError::Lost(lost)) if lost.fence == fence(7)), "{refused:?}");
    assert_eq!(resource.read(&invoices()).await, Some(1));
}

/// One resource tracks the tokens of different leases independently.
pub async fn marks_of_two_leases_are_apart(resource: impl Resource) {
    let other = mark("invoices", "corrections");
    assert_accepted(&resource, &invoices(), 10).await;
    assert_accepted(&resource, &other, 2).await;
    assert_stale(&resource, &invoices(), 9, 10).await;
    assert_stale(&resource, &other, 1, 2).await;
}

/// Distinct names never share a mark, whatever separators, escapes or Unicode forms they contain.
pub async fn marks_with_odd_names_are_apart(resource: impl Resource) {
    let long = "é".repeat(100);
    let names = [
        ("a", "b:c"),
        ("a:b", "c"),
        ("a", "b/c"),
        ("a/b", "c"),
        ("a/", "/c"),
        ("{a}", "b"),
        ("a}:fence:b", "c"),
        ("a", "b}:fence:c"),
        ("A", "b:c"),
        ("..", "."),
        ("../..", "../a"),
        ("it's \\ \"a\" name", "%2F$1;--"),
        ("%", "%%"),
        ("%25", "%%"),
        (" ", "  "),
        ("  ", " "),
        (&*long, &*long),
        ("e\u{301}", "x"),
        ("é", "x"),
    ];
    // The tokens decrease, so if two names shared a mark, the later write would be refused.
    let numbered = || names.iter().zip((1..=names.len() as u64).rev());
    for ((resource_name, lease), number) in numbered() {
        assert_accepted(&resource, &mark(resource_name, lease), number).await;
    }
    for ((resource_name, lease), number) in numbered() {
        assert_eq!(
            resource.read(&mark(resource_name, lease)).await,
            Some(number),
            "{resource_name:?} for {lease:?}"
        );
    }
}

/// No lower token is accepted after a higher one (I1), in whatever order concurrent writers arrive.
pub async fn writers_at_once_leave_what_the_highest_fence_wrote(resource: impl Resource) {
    const HIGHEST: u64 = 40;
    let resource = Arc::new(resource);
    let writers: Vec<_> = (0..HIGHEST)
        .map(|n| {
            let resource = resource.clone();
            // 7 and `HIGHEST` are coprime, so this yields each token once, out of order.
            let number = 1 + (n * 7) % HIGHEST;
            tokio::spawn(async move {
                match resource.write(&invoices(), &fence(number), number).await {
                    Ok(()) => {
                        let found = resource.read(&invoices()).await;
                        assert!(found >= Some(number), "{found:?} after {number} was accepted");
                    }
                    Err(FencedError::Stale(stale)) => {
                        assert!(stale.presented == fence(number) && stale.highest > fence(number), "{stale}");
                    }
                    // Concurrent writers may conflict.
                    Err(FencedError::Failed(_)) if number != HIGHEST => {}
                    Err(error) => panic!("{error}"),
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.expect("no writer panics");
    }
    assert_accepted(&*resource, &invoices(), HIGHEST).await;
    assert_stale(&*resource, &invoices(), HIGHEST - 1, HIGHEST).await;
}

/// A writer that holds a different lease is refused, and its higher token does not raise the mark.
pub async fn a_term_of_another_lease_writes_nothing(resource: impl Resource) {
    assert_accepted(&resource, &invoices(), 7).await;
    let other = term(&mark("invoices", "corrections"), fence(9), CASE_TIMEOUT);
    let permit = other.grant().check().expect("its term has just begun");
    for writer in [other.grant() as &dyn Writer, &permit] {
        let refused = resource.write(&invoices(), writer, FORBIDDEN_VALUE).await;
        assert!(
            matches!(refused, Err(FencedError::OtherLease { .. })),
            "expected `OtherLease`, got {refused:?}; the adapter must call `Mark::present`"
        );
        assert_eq!(resource.read(&invoices()).await, Some(7));
    }
    assert_accepted(&resource, &invoices(), 7).await;
}

/// A cancelled write must not take effect after a write with a higher token (I1).
pub async fn a_writer_that_is_dropped_at_any_await_overwrites_no_successor(resource: impl Resource) {
    let mut number = 0;
    Stepper::at_every_await(async |stepper| {
        number += 2;
        let completed = stepper.run(resource.write(&invoices(), &fence(number - 1), FORBIDDEN_VALUE)).await;
        assert_accepted(&resource, &invoices(), number).await;
        assert_stale(&resource, &invoices(), number - 1, number).await;
        completed.is_some()
    })
    .await;
}

/// What happens to the old writer between its read and its write.
#[derive(Clone, Copy, PartialEq)]
enum Interruption {
    /// It pauses, and then continues.
    Stall,
    /// Its task is aborted.
    Drop,
    /// Its term ends, and it loses the session or lock that excluded other writers.
    LostGuard,
    /// It pauses as in `Stall`, but the successor increments the value instead of overwriting it.
    StallWithReadingSuccessor,
}

/// Interrupts a writer with token 7 between its read and its write, while a successor writes with token 8.
/// Asserts that the successor's write is not overwritten (I1).
async fn interrupt_halfway(counter: impl Counter, interruption: Interruption) {
    assert_accepted(&counter, &invoices(), 7).await;
    let counter = Arc::new(counter);
    let writer_term = term(&invoices(), fence(7), CASE_TIMEOUT);
    let (mut control, halfway) = Control::new();
    let task_counter = counter.clone();
    let grant = writer_term.grant().clone();
    let old_writer = tokio::spawn(async move { task_counter.increment(&invoices(), &grant, halfway).await });
    control.wait_until_halfway().await;

    match interruption {
        Interruption::Stall | Interruption::StallWithReadingSuccessor => {}
        Interruption::Drop => old_writer.abort(),
        Interruption::LostGuard => {
            writer_term.end(LostCause::Expired);
            counter.lose_guard(&invoices()).await;
        }
    }

    let task_counter = counter.clone();
    // The control is dropped at once, so the successor does not pause.
    let (_, no_pause) = Control::new();
    let mut successor = tokio::spawn(async move {
        match interruption {
            Interruption::StallWithReadingSuccessor => {
                task_counter.increment(&invoices(), &fence(8), no_pause).await
            }
            _ => task_counter.write(&invoices(), &fence(8), SUCCESSOR_VALUE).await,
        }
    });

    // An adapter may let the successor write now, or block it until the old writer is done. A timeout here is
    // therefore not a failure.
    let early_result = tokio::time::timeout(SUCCESSOR_HEAD_START, &mut successor).await;
    control.finish().await;
    let old_result = old_writer.await;
    let successor_result = match early_result {
        Ok(result) => result,
        Err(_) => successor.await,
    };
    assert!(matches!(successor_result, Ok(Ok(()))), "the successor's write failed: {successor_result:?}");

    // The counter began at 7, and each accepted increment must have added one.
    let expected = match (interruption, &old_result) {
        (Interruption::StallWithReadingSuccessor, Ok(Ok(()))) => 9,
        (Interruption::StallWithReadingSuccessor, _) => 8,
        _ => SUCCESSOR_VALUE,
    };
    assert_eq!(counter.read(&invoices()).await, Some(expected), "the old writer was told {old_result:?}");
}

/// A writer that pauses between its read and its write does not overwrite its successor.
pub async fn a_writer_that_stalls_halfway_overwrites_no_successor(counter: impl Counter) {
    interrupt_halfway(counter, Interruption::Stall).await;
}

/// A writer that is aborted between its read and its write does not overwrite its successor.
pub async fn a_writer_that_is_dropped_halfway_overwrites_no_successor(counter: impl Counter) {
    interrupt_halfway(counter, Interruption::Drop).await;
}

/// A writer that loses its session or lock between its read and its write does not overwrite its successor.
pub async fn a_writer_that_loses_its_guard_halfway_overwrites_no_successor(counter: impl Counter) {
    interrupt_halfway(counter, Interruption::LostGuard).await;
}

/// If the paused writer's increment is accepted, the successor's increment builds on it.
pub async fn a_successor_reads_what_was_accepted_before_it(counter: impl Counter) {
    interrupt_halfway(counter, Interruption::StallWithReadingSuccessor).await;
}
