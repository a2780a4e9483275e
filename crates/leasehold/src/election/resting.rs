//! How long an election rests after a term before it campaigns again.

use super::{Electing, SHORTEST_REST};
use crate::{holding::holder::TermReport, observe::event::WorkerOutcome};
use leasehold_core::handoff::Ending;
use std::time::Duration;

impl Electing {
    pub(super) fn rest_after(&mut self, report: Option<&TermReport>) -> Duration {
        let ttl = self.args.settings.timing.ttl();
        // At most [`SHORTEST_REST`], however long the lease is.
        let spread = (ttl / 10).min(SHORTEST_REST);
        let stepped_down = std::mem::take(&mut self.stepped_down);
        let Some(report) = report else { return ttl };
        if report.lasted > ttl.max(Duration::from_secs(10)) {
            self.rest.reset();
        }
        match &report.worker {
            // The successor leads. Campaign again at once, because the lease may be handed back.
            _ if matches!(report.handed, Some(Ending::Done { .. })) => Duration::ZERO,
            // The handoff failed after the worker had ended. Campaign again at once, because there may be no
            // other candidate.
            _ if report.handed.is_some() && !stepped_down => self.rest.jitter(spread),
            // Give the others time to lead.
            _ if stepped_down => ttl,
            // The lease was lost. Campaign again at once, with some jitter, even if the worker noticed the
            // loss first and gave up.
            _ if !report.cause.is_voluntary() => self.rest.jitter(spread),
            // The worker ended by itself: it had nothing to do, or failed. The growing pause prevents a hot
            // loop.
            WorkerOutcome::Finished | WorkerOutcome::Failed(_) | WorkerOutcome::NotStarted(_) => {
                self.rest.next_delay()
            }
            WorkerOutcome::Killed => self.rest.jitter(spread),
        }
    }
}
