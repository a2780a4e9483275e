//! Reads and lowers the budget that tokio gives each poll of a task. Each ready channel, socket or timer
//! takes a unit of it.
//!
//! tokio has no API to read or set the budget. It only lets a task spend one unit, and returns a guard that
//! resets the budget to its earlier value on drop. This module holds such a guard while it spends further
//! units, and so can undo all of that spending at once.

use std::task::{Context, Poll, Waker};
use tokio::task::coop::{RestoreOnPending, has_budget_remaining, poll_proceed};

/// The budget of a new poll. tokio does not promise this, so a test checks it.
pub(super) const FULL: u32 = 128;

/// Spends one unit, or returns `None` if none is left. Dropping the guard resets the budget to what it was
/// before this call.
fn take_unit() -> Option<RestoreOnPending> {
    if has_budget_remaining()
        && let Poll::Ready(unit) = poll_proceed(&mut Context::from_waker(Waker::noop()))
    {
        return Some(unit);
    }
    None
}

/// Spends up to `units`, and returns how many were spent.
fn spend(units: u32) -> u32 {
    for spent in 0..units {
        let Some(unit) = take_unit() else { return spent };
        unit.made_progress();
    }
    units
}

/// Returns the remaining budget, or [`FULL`] for an unconstrained task.
pub(super) fn remaining() -> u32 {
    // Count the units by spending all of them. The guard gives them back on return.
    let Some(_restore) = take_unit() else { return 0 };
    1 + spend(FULL - 1)
}

/// Runs `poll` with a budget of about `units`. If `poll` exhausts it, the task has to yield. Otherwise the
/// withheld units are restored. `units` must not be zero.
///
/// The withheld amount is rounded down to a multiple of `units`. For example, with 125 units left and a limit
/// of 8, 112 are withheld and `poll` gets 13. If the cost of a loop's iteration divides `units`, the loop
/// therefore yields at the same `.await` as it would without the limit.
pub(super) fn limit<T>(units: u32, poll: impl FnOnce() -> T) -> T {
    let units_before = remaining();
    let units_withheld = units_before.saturating_sub(units) / units * units;
    if units_withheld == 0 {
        return poll();
    }

    let restore = take_unit();
    spend(units_withheld - 1);
    let output = poll();

    // Restore the budget, and then charge it with what `poll` has used.
    let units_left = remaining();
    drop(restore);
    if units_left == 0 {
        // `poll` has reached its limit, so exhaust the real budget too, which makes the task yield.
        spend(FULL);
    } else {
        let units_used = (units_before - units_withheld).saturating_sub(units_left);
        spend(units_used);
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::{coop::unconstrained, yield_now};

    #[tokio::test]
    async fn a_poll_begins_with_the_expected_budget() {
        yield_now().await;
        assert_eq!(spend(100 * FULL), FULL);
    }

    #[tokio::test]
    async fn limit_charges_used_units_and_exhausts_budget_when_reached() {
        yield_now().await;
        assert_eq!(limit(8, || spend(3)), 3);
        assert_eq!(remaining(), FULL - 3);
        // The tighter outer limit applies. It withholds a multiple of 8, so the remainder is available too.
        assert_eq!(limit(8, || limit(20, || spend(FULL))), 8 + (FULL - 3) % 8);
        assert_eq!(remaining(), 0);
    }

    #[tokio::test]
    async fn an_unconstrained_task_has_no_limit() {
        assert_eq!(unconstrained(async { limit(1, || spend(1000)) }).await, 1000);
    }
}
