//! The settings of a holder, and the term that it holds.

use super::TermNews;
use crate::{context::Context, observe::standing::StandingFeed, support::reply::Callback, term::Term};
use leasehold_core::{
    Claim, Moment, Timing,
    handoff::Plan,
    term_end::{SearchLimits, TermEnd},
};
use std::time::Duration;

/// A message is written, announced, listed, read and removed, and may wait for one other request.
const REQUESTS_OF_A_MESSAGE: u32 = 6;
/// The time to finish for a worker that lacks what it needs. It probably waits for that, and would use any time in vain.
const STUCK_WITHIN: Duration = Duration::from_secs(5);
/// On a nearby store, a leader that has handed over is a candidate again within this time.
const REJOIN_WITHIN: Duration = Duration::from_millis(150);
/// A renewal that takes less may only have met a busy host.
const SLOW: Duration = Duration::from_secs(1);
/// At least: the roster is read, and two messages are written and removed.
const REQUESTS_OF_A_SEARCH: u32 = 5;

/// What decides the time limits at the end of a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// Any end but a handoff after whose failure the worker would go on.
    Leave,
    Handoff,
    /// The same, for a worker that lacks what it needs.
    HandoffOfStuckWorker,
}

/// The settings for every term of a lease or election.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) timing: Timing,
    /// How long to wait for a killed worker before an overrun is reported.
    pub(crate) join_within: Duration,
    /// The timeout of a release.
    pub(crate) release_within: Duration,
    pub(crate) abort_on_overrun: bool,
    /// The longest time without progress of the worker. `None`: one ttl without yielding its thread.
    pub(crate) max_silence: Option<Duration>,
    /// How late candidates may notice a message or a release.
    pub(crate) noticed_within: Duration,
    /// Whether the events of every term are logged at level debug.
    pub(crate) is_quiet: bool,
}

impl Settings {
    /// The state machine of a term whose worker runs, if a renewal takes `latency`.
    pub(super) fn term_end(&self, claim: &Claim, latency: Duration, occasion: Occasion) -> TermEnd {
        let mut plan = self.plan(latency);
        match occasion {
            // A process that is about to exit cannot wait longer for reports. Its successor still needs the whole window.
            Occasion::Leave => plan.answer = self.plan(Duration::ZERO).answer,
            Occasion::Handoff => {}
            Occasion::HandoffOfStuckWorker => plan.quiesce = STUCK_WITHIN,
        }
        TermEnd::new(claim.replica.clone(), claim.name.clone(), claim.fence, plan)
    }

    /// The limits of a search that may take `within`, if a renewal takes `latency`.
    pub(super) fn search_limits(&self, latency: Duration, within: Duration) -> SearchLimits {
        let enlist = REJOIN_WITHIN.max(self.noticed_within).max(latency * REQUESTS_OF_A_MESSAGE * 2);
        SearchLimits { within, answer: self.plan(latency).answer, enlist }
    }

    /// The trust that a search leaves to the worker. A renewal's first attempt gets a third of the trust that is left
    /// when it is due, and its retry a ninth, so that one lost request costs no warm-up.
    pub(super) fn trust_for_worker(&self) -> Duration {
        self.timing.trust().saturating_sub(self.timing.renew_every()) * 5 / 9
    }

    /// The time limits for the steps that end a term.
    fn plan(&self, latency: Duration) -> Plan {
        let Plan { answer, window, .. } = Plan::default();
        let delivery = latency * REQUESTS_OF_A_MESSAGE;
        Plan {
            answer: answer.max(self.noticed_within).max(delivery * 2),
            // The worker gets all the time that is left after choosing a successor.
            quiesce: Duration::MAX,
            join: self.join_within,
            // With `abort_on_overrun`, the process must end before the store grants the lease to another replica. Half of the
            // margin is for the worker, and half for clocks of different rates.
            join_after_loss: match self.abort_on_overrun {
                true => self.join_within.min(self.timing.margin() / 2),
                false => self.join_within,
            },
            commit: self.release_within,
            // The store client itself repeats a release for this long.
            retry: self.release_within,
            // At most a ttl, so that a lost successor costs no more than a crash.
            window: window.max(self.noticed_within).max(delivery).min(self.timing.ttl()),
            ..Plan::default()
        }
    }

    /// The timeout of the read at the end of a handoff: as long as the handoff waits for it.
    pub(super) fn read_within(&self, latency: Duration) -> Duration {
        self.plan(latency).answer
    }

    /// The longest wait for a successor that does not take over.
    pub(crate) fn taking_over(&self) -> Duration {
        let plan = self.plan(Duration::ZERO);
        plan.window + plan.answer
    }
}

/// Whether a search could not succeed `within` its time, and would only take that from the worker and the release.
pub(super) fn is_too_slow_to_search(latency: Duration, within: Duration) -> bool {
    latency >= SLOW && latency * REQUESTS_OF_A_SEARCH > within
}

pub(crate) struct HolderArgs {
    pub(crate) ctx: Context,
    pub(crate) settings: Settings,
    pub(crate) term: Term,
    pub(crate) standings: StandingFeed,
    /// When the granted request was sent.
    pub(crate) sent: Moment,
    /// The remaining time that the store reported.
    pub(crate) remaining: Duration,
    /// The election that started this holder. It receives news of the term.
    pub(crate) owner: Callback<TermNews>,
}
