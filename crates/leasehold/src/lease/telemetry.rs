//! Reports the beginning and the end of a hold to observers, meters and traces.
//!
//! A *hold* is one use of a lease. It is reported with the same events as a candidate in an election.

use super::wait_span::WaitSpan;
use crate::{
    acquisition::AcquireOptions,
    context::Context,
    observe::measurement::Measurement,
    queue::{Access, LeaseChoice},
};
use leasehold_core::{LeaseName, campaign::Patience};

/// A hold that has been reported as a candidate. Dropping this reports that the hold has left.
pub(super) struct HoldTelemetry {
    ctx: Context,
    /// The lease to report on drop. `None` for a shared hold, which meters do not track as a candidate.
    exclusive_lease: Option<LeaseName>,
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
        let exclusive_lease = (!access.is_shared()).then(|| choice.name.clone());
        Self { ctx: ctx.clone(), exclusive_lease, wait_span }
    }
}

impl Drop for HoldTelemetry {
    fn drop(&mut self) {
        if let Some(lease) = &self.exclusive_lease {
            self.ctx.meters.record(&Measurement::Left { lease, replica: &self.ctx.replica });
        }
    }
}
