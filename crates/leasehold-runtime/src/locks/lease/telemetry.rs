//! Reports the beginning and the end of a hold to observers, meters and traces.
//!
//! A *hold* is one use of a lease. It is reported with the same events as a candidate in an election.

use super::{request::Abandoned, wait_span::WaitSpan};
use crate::{
    locks::acquisition::AcquireOptions,
    node::{
        context::Context,
        queue::{Access, LeaseChoice},
    },
    observe::measurement::Measurement,
};
use leasehold_core::{Defeat, LeaseName, Moment, Obstacle, internal::campaign::Patience};

/// A hold that has been reported as a candidate. Dropping this reports that the hold has left.
pub(super) struct HoldTelemetry {
    ctx: Context,
    lease: LeaseName,
    /// Meters do not track a shared hold as a candidate.
    is_shared: bool,
    is_try: bool,
    /// `None` once the wait has been measured, and without meters.
    waiting_since: Option<Moment>,
    /// The span of the wait. `None` for `try_once`, for a hold that is not traced, and after the wait.
    pub(super) wait_span: Option<Box<WaitSpan>>,
}

impl HoldTelemetry {
    /// Emits the event `Campaigning`, and makes the span of the wait the parent in `options.trace`.
    pub(super) fn begin(
        ctx: &Context,
        choice: &LeaseChoice,
        access: Access,
        options: &mut AcquireOptions,
    ) -> Self {
        ctx.events.emit_campaigning(&choice.name, access.is_shared(), options.is_quiet);
        let wait_span = match options.patience {
            Patience::Try => None,
            Patience::Until(_) | Patience::Forever => {
                WaitSpan::begin(ctx, choice, access, &mut options.trace)
            }
        };
        Self {
            ctx: ctx.clone(),
            lease: choice.name.clone(),
            is_shared: access.is_shared(),
            is_try: options.patience == Patience::Try,
            waiting_since: ctx.is_metered.then_some(options.begun),
            wait_span,
        }
    }

    /// Measures the wait, which has ended with a grant unless it was `abandoned`. Only the first call counts.
    pub(super) fn measure_wait(&mut self, abandoned: Option<&Abandoned>) {
        let Some(since) = self.waiting_since.take() else { return };
        let outcome = match abandoned {
            None => "granted",
            Some(Abandoned::Stopped) => "cancelled",
            Some(Abandoned::Defeat(
                Defeat::Store(_) | Defeat::TimedOut { last: None | Some(Obstacle::Store(_)) },
            )) => "failed",
            Some(_) if self.is_try => "busy",
            Some(_) => "timed-out",
        };
        let took = self.ctx.now().since(since);
        self.ctx.meters.record(&Measurement::HoldWait { lease: &self.lease, outcome, took });
    }
}

impl Drop for HoldTelemetry {
    fn drop(&mut self) {
        self.measure_wait(Some(&Abandoned::Stopped));
        if !self.is_shared {
            self.ctx.meters.record(&Measurement::Left { lease: &self.lease, replica: &self.ctx.replica });
        }
    }
}
