//! The state machine that decides when an election ends. It does no I/O.
//!
//! ```text
//! Running ── leave ──► Leaving ── nobody relies on it ──► Stopped
//! ```
//!
//! An election that is asked to leave cannot always stop at once. A leader must end its term first, and a
//! candidate that has agreed to take over may have a leader waiting for it.
//!
//! An election can also [withdraw](Lifecycle::withdraw), which goes straight to `Stopped` from either state.

use crate::locks::departure::{Departure, Successors};
use tokio::time::Instant;

/// How far this replica is on the way to leading. The greater the value, the more is lost if the election
/// ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Involvement {
    /// The replica only campaigns or rests.
    None,
    /// The replica keeps warm, and has loaded its state or is loading it. No leader waits for it.
    Warm,
    /// The replica is warming up for a handoff.
    WarmingUp,
    /// The replica has reported that it is ready, so the leader may already have stopped its worker.
    Ready,
    /// The replica has a term.
    Leading,
}

/// How far an election is on the way to its end.
#[derive(Debug)]
pub(super) enum Lifecycle {
    Running,
    /// The election was asked to leave, with these deadlines and possible successors.
    Leaving(Box<Departure>),
    Stopped,
}

/// What the election actor should do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Continue,
    /// Continue, and call [`Lifecycle::advance`] again at this time.
    WakeAt(Instant),
    Stop,
}

impl Lifecycle {
    /// Records a request to leave. Several requests are merged into the earliest deadlines, the first reason,
    /// and the latest successors that are not `Undecided`.
    pub(super) fn leave(&mut self, departure: Box<Departure>) {
        match self {
            Self::Running => *self = Self::Leaving(departure),
            Self::Leaving(current_departure) => {
                current_departure.plan = current_departure.plan.min(departure.plan);
                if !matches!(departure.successors, Successors::Undecided) {
                    current_departure.successors = departure.successors;
                }
            }
            Self::Stopped => {}
        }
    }

    /// Ends the election if `involvement` is less than `unless`.
    pub(super) fn withdraw(&mut self, involvement: Involvement, unless: Involvement) {
        if involvement < unless {
            *self = Self::Stopped;
        }
    }

    /// Stops an election that is leaving, so that it does not campaign again.
    pub(super) fn on_term_ended(&mut self) {
        if matches!(self, Self::Leaving(_)) {
            *self = Self::Stopped;
        }
    }

    /// Returns the pending request to leave, which must be passed to the holder of any term.
    pub(super) fn departure(&self) -> Option<&Departure> {
        if let Self::Leaving(departure) = self { Some(departure) } else { None }
    }

    /// Decides whether the election continues, and moves to `Stopped` if not. Call this after each event.
    pub(super) fn advance(&mut self, involvement: Involvement, now: Instant) -> Next {
        let departure = match self {
            Self::Running => return Next::Continue,
            Self::Leaving(departure) => departure,
            Self::Stopped => return Next::Stop,
        };
        let has_no_successor =
            matches!(&departure.successors, Successors::Named(replicas, _) if replicas.is_empty());
        let search_until = departure.plan.search_until;
        match involvement {
            // The actor that runs the term enforces the deadlines, so no timer is needed here.
            Involvement::Leading => Next::Continue,
            // A ready successor still takes over and then hands the lease on, because the next term would
            // otherwise begin without a warm-up (I31 in `docs/invariants.md`).
            Involvement::Ready if now < search_until && !has_no_successor => Next::WakeAt(search_until),
            Involvement::None | Involvement::Warm | Involvement::WarmingUp | Involvement::Ready => {
                *self = Self::Stopped;
                Next::Stop
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{locks::departure::Inviter, node::stop_plan::StopPlan, support::reply::Callback};
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);
    const INVOLVEMENTS: [Involvement; 4] =
        [Involvement::None, Involvement::WarmingUp, Involvement::Ready, Involvement::Leading];

    fn departure(now: Instant, seconds: u32, successors: Successors) -> Box<Departure> {
        let plan = StopPlan::new(now, seconds * SECOND);
        Box::new(Departure::new(plan, successors, "a test", &format!("within {seconds}")))
    }

    fn leaving(now: Instant, successors: Successors) -> Lifecycle {
        let mut lifecycle = Lifecycle::Running;
        lifecycle.leave(departure(now, 10, successors));
        lifecycle
    }

    fn no_successors() -> Successors {
        Successors::Named(Vec::new(), Inviter { invite: Callback::new(drop), timeout: SECOND, hedging: None })
    }

    #[test]
    fn only_a_leader_or_a_ready_successor_outlasts_the_request_to_leave() {
        let now = Instant::now();
        let next = |at| {
            INVOLVEMENTS.map(|involvement| leaving(now, Successors::Candidates).advance(involvement, at))
        };
        let search_deadline = now + 5 * SECOND;
        assert_eq!(next(now), [Next::Stop, Next::Stop, Next::WakeAt(search_deadline), Next::Continue]);
        assert_eq!(next(search_deadline), [Next::Stop, Next::Stop, Next::Stop, Next::Continue]);
        assert_eq!(
            INVOLVEMENTS.map(|involvement| Lifecycle::Running.advance(involvement, now)),
            [Next::Continue; 4]
        );
    }

    #[test]
    fn a_ready_successor_does_not_wait_if_nobody_could_follow_it() {
        let now = Instant::now();
        assert_eq!(leaving(now, no_successors()).advance(Involvement::Ready, now), Next::Stop);
    }

    #[test]
    fn leave_requests_merge_deadlines_and_successors() {
        let now = Instant::now();
        let mut lifecycle = leaving(now, Successors::Undecided);
        lifecycle.leave(departure(now, 4, no_successors()));
        lifecycle.leave(departure(now, 60, Successors::Undecided));
        let merged = lifecycle.departure().unwrap();
        assert_eq!(merged.plan, StopPlan::new(now, 4 * SECOND));
        assert_eq!(&*merged.reason, "within 10");
        assert!(matches!(merged.successors, Successors::Named(..)));
    }

    #[test]
    fn the_end_of_a_term_is_final_only_for_an_election_that_leaves() {
        let now = Instant::now();
        let mut lifecycle = Lifecycle::Running;
        lifecycle.on_term_ended();
        assert_eq!(lifecycle.advance(Involvement::None, now), Next::Continue);
        lifecycle.leave(departure(now, 10, Successors::Candidates));
        lifecycle.on_term_ended();
        lifecycle.leave(departure(now, 10, Successors::Candidates));
        assert_eq!(lifecycle.advance(Involvement::Ready, now), Next::Stop);
    }

    #[test]
    fn withdraw_stops_only_below_involvement_threshold() {
        let stops = |unless| {
            INVOLVEMENTS.map(|involvement| {
                let mut lifecycle = Lifecycle::Running;
                lifecycle.withdraw(involvement, unless);
                lifecycle.advance(involvement, Instant::now()) == Next::Stop
            })
        };
        assert_eq!(stops(Involvement::WarmingUp), [true, false, false, false]);
        assert_eq!(stops(Involvement::Ready), [true, true, false, false]);
    }
}
