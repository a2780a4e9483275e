//! The settings and arguments of a holder, and the timeouts that it derives from them and from the store's
//! latency.
//!
//! The *holder* runs one term of a lease. *Trust* is the time for which it may rely on the lease without a
//! renewal: the ttl less a safety margin.

use super::TermEvent;
use crate::{node::context::Context, observe::standing::StandingFeed, support::reply::Callback, term::Term};
use leasehold_core::{
    Claim, Moment, Timing,
    internal::{
        handoff::Plan,
        term_end::{SearchLimits, TermEnd},
    },
};
use std::time::Duration;

/// The number of store round trips needed to deliver one message: it is written, announced, listed, read and
/// removed, and may wait for one other request.
const ROUND_TRIPS_PER_MESSAGE: u32 = 6;
/// The stop timeout for a worker whose dependency is unavailable. The worker is probably blocked on that
/// dependency, so more time would not help.
const STUCK_WORKER_TIMEOUT: Duration = Duration::from_secs(5);
/// On a nearby store, a leader that has handed over is a candidate again within this time.
const REJOIN_WITHIN: Duration = Duration::from_millis(150);
/// The latency at which the store counts as slow. A shorter delay may just come from a busy host.
const SLOW_LATENCY: Duration = Duration::from_secs(1);
/// The minimum number of store round trips needed to find a successor: the roster is read, and two messages
/// are written and removed.
const MIN_ROUND_TRIPS_PER_SEARCH: u32 = 5;

/// The way in which a term is ending, which determines the timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndKind {
    /// The term ends whether or not a successor is found.
    Leave,
    /// A handoff was requested. The worker continues if no successor is found.
    Handoff,
    /// A handoff was requested while a dependency of the worker is unavailable.
    HandoffOfStuckWorker,
}

/// The settings for every term of a lease or election.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) timing: Timing,
    /// How long to wait for a killed worker to end. A worker that takes longer is reported as an *overrun*.
    pub(crate) join_within: Duration,
    /// The timeout of a release.
    pub(crate) release_within: Duration,
    /// Whether to abort the process on an overrun.
    pub(crate) abort_on_overrun: bool,
    /// How long the worker may go without progress before it counts as stuck. With `None`, it counts as stuck
    /// only if it blocks its thread for a ttl.
    pub(crate) max_silence: Option<Duration>,
    /// The longest time that a candidate may take to notice a message or a release.
    pub(crate) noticed_within: Duration,
    /// Whether routine events, such as a release, are logged at debug level.
    pub(crate) is_quiet: bool,
}

impl Settings {
    /// Creates the state machine that ends the term, with timeouts for a store whose renewals take `latency`.
    pub(super) fn term_end(&self, claim: &Claim, latency: Duration, end_kind: EndKind) -> TermEnd {
        let mut plan = self.plan(latency);
        match end_kind {
            // A process that is about to exit cannot wait longer for answers on a slow store. The reservation
            // `window` still grows with the latency, because the successor needs it.
            EndKind::Leave => plan.answer = self.plan(Duration::ZERO).answer,
            EndKind::Handoff => {}
            EndKind::HandoffOfStuckWorker => plan.quiesce = STUCK_WORKER_TIMEOUT,
        }
        TermEnd::new(claim.replica.clone(), claim.name.clone(), claim.fence, plan)
    }

    /// Returns the limits of a search for a successor that may take `within`, if a renewal takes `latency`.
    pub(super) fn search_limits(&self, latency: Duration, within: Duration) -> SearchLimits {
        // How long to wait for a candidate to appear if there is none yet.
        let enlist = REJOIN_WITHIN.max(self.noticed_within).max(latency * ROUND_TRIPS_PER_MESSAGE * 2);
        SearchLimits { within, answer: self.plan(latency).answer, enlist }
    }

    /// Returns the remaining trust at which the search for a successor is abandoned, so that the worker still
    /// has time to stop.
    ///
    /// The trust that is left when a renewal is due is divided as follows. The examples use the default
    /// timing, which leaves about 5.7 s.
    ///
    /// * 3/9 (1.9 s) for the renewal.
    /// * 1/9 (0.6 s) for a retry, so that one lost request does not cancel a successor's warm-up.
    /// * 5/9 (3.1 s) for the worker to stop. This is the returned value.
    pub(super) fn trust_for_worker(&self) -> Duration {
        self.timing.trust().saturating_sub(self.timing.renew_every()) * 5 / 9
    }

    /// Returns the timeouts for the steps that end a term.
    fn plan(&self, latency: Duration) -> Plan {
        let Plan { answer, window, .. } = Plan::default();
        let delivery = latency * ROUND_TRIPS_PER_MESSAGE;
        Plan {
            // An answer takes two deliveries: the message to the candidate, and its reply.
            answer: answer.max(self.noticed_within).max(delivery * 2),
            // The worker gets all the time that is left after choosing a successor.
            quiesce: Duration::MAX,
            join: self.join_within,
            // With `abort_on_overrun`, the process must end before the store grants the lease to another
            // replica. Half of the margin is for the worker, and half for clocks of different rates.
            join_after_loss: if self.abort_on_overrun {
                self.join_within.min(self.timing.margin() / 2)
            } else {
                self.join_within
            },
            commit: self.release_within,
            // The store client itself repeats a release for this long.
            retry: self.release_within,
            // How long the lease is reserved for the successor. At most a ttl, so that a successor that
            // disappears costs no more than a crash.
            window: window.max(self.noticed_within).max(delivery).min(self.timing.ttl()),
            ..Plan::default()
        }
    }

    /// Returns the timeout for reading the lease at the end of a handoff, which is as long as the handoff
    /// waits for an answer.
    pub(super) fn read_within(&self, latency: Duration) -> Duration {
        self.plan(latency).answer
    }

    /// Returns how long a leader waits for its successor to take over, without any allowance for the latency
    /// of renewals.
    pub(crate) fn takeover_timeout(&self) -> Duration {
        let plan = self.plan(Duration::ZERO);
        plan.window + plan.answer
    }
}

/// Returns whether the store is too slow to find a successor `within` the given time. A search would then
/// only take time from the worker and the release.
pub(super) fn is_too_slow_to_search(latency: Duration, within: Duration) -> bool {
    latency >= SLOW_LATENCY && latency * MIN_ROUND_TRIPS_PER_SEARCH > within
}

/// What a holder needs to run a term that was just granted.
pub(crate) struct HolderArgs {
    pub(crate) ctx: Context,
    pub(crate) settings: Settings,
    pub(crate) term: Term,
    /// Publishes whether the lease is held, at risk or lost.
    pub(crate) standings: StandingFeed,
    /// When the granted request was sent.
    pub(crate) sent: Moment,
    /// The remaining ttl that the store reported with the grant.
    pub(crate) remaining: Duration,
    /// Sends the events of the term to the election or the single job that started this holder.
    pub(crate) owner: Callback<TermEvent>,
}
