//! The background task of a *hold*, a single use of a lease. It waits for the lease, and then keeps it until
//! the work has ended. The task is independent of its caller, so it still cleans up in the store if the
//! caller's future is dropped.

use super::{
    holding::{Holding, WorkSite},
    inbox::Inbox,
    long_wait::LongWait,
    request::Abandoned,
    telemetry::HoldTelemetry,
    wait::Wait,
    waiting::{Waiting, WonPlace},
};
use crate::{
    client::admission::UnsentRequest,
    locks::{
        acquisition::{AcquireOptions, Win},
        holding::holder::{HolderArgs, Settings, TermReport},
    },
    node::queue::{LeaseChoice, Ticket},
    observe::{
        measurement::{Measurement, SharedHoldCount},
        standing::StandingFeed,
    },
    term::{SemaphorePlace, Term, WorkState},
};
use leasehold_core::LeaseName;
use std::sync::Arc;

/// The result of a hold: which lease was held, and how its term ended.
pub(super) struct HoldReport {
    pub(super) name: LeaseName,
    pub(super) term: Box<TermReport>,
}

/// The state of a hold's task, from the wait for the lease to its release.
pub(super) struct HoldTask {
    /// The position in the queue. `None` for an exclusive `try_once`, which bypasses the queue.
    pub(super) ticket: Option<Ticket>,
    /// The state that the holds of all leases share, if the work needs several.
    pub(super) shared_work: Option<Arc<WorkState>>,
    /// Declared last, because a shutdown considers the hold finished once the inbox is dropped.
    pub(super) inbox: Inbox,
}

/// What a hold needs only until its term begins. It is freed then, because a term may last long.
pub(super) struct HoldArgs {
    /// Counts a hold from the backlog against the node's limit until its task begins.
    pub(super) unsent: Option<UnsentRequest>,
    pub(super) wait: Wait,
    /// Set if the start of the hold was already reported, while it waited for a saturated store.
    pub(super) telemetry: Option<HoldTelemetry>,
    /// A lease that the calling work holds, and whose name sorts after the requested one. That violates the
    /// lock order, so a long wait is logged as a possible deadlock.
    pub(super) outer_lease: Option<Box<LeaseName>>,
    /// The leases of which any one satisfies the caller, called *places*. Only a semaphore has several.
    pub(super) choice: LeaseChoice,
    pub(super) priority: i32,
    pub(super) options: AcquireOptions,
    pub(super) settings: Settings,
    /// Reports to the caller whether the lease is held, at risk or lost.
    pub(super) standings: StandingFeed,
}

impl HoldTask {
    /// Runs the hold. The ticket is kept to the end, because the next caller may already have been granted
    /// the lease, and starts as soon as the ticket is dropped.
    #[allow(clippy::manual_async_fn, reason = "an `async fn` would keep two copies of `self`")]
    pub(super) fn run(
        mut self,
        mut args: Box<HoldArgs>,
        site: WorkSite,
    ) -> impl Future<Output = Result<HoldReport, Abandoned>> {
        async move {
            args.unsent = None;
            let mut telemetry = args.telemetry.take().unwrap_or_else(|| {
                HoldTelemetry::begin(&self.inbox.ctx, &args.choice, args.wait.access(), &mut args.options)
            });
            let outcome = self.wait_and_hold(args, site, &mut telemetry).await;
            if outcome.is_err()
                && let Some(work) = &self.shared_work
            {
                // The caller must now release its other leases. Count it as blocked until it is polled, so that
                // those leases expire if that never happens.
                work.liveness.expect_poll();
            }
            outcome
        }
    }

    /// Runs the waiting phase and then the holding phase. Each is boxed, so that the task uses memory only
    /// for the current one.
    async fn wait_and_hold(
        &mut self,
        mut args: Box<HoldArgs>,
        site: WorkSite,
        telemetry: &mut HoldTelemetry,
    ) -> Result<HoldReport, Abandoned> {
        let won_place = self.wait(&mut args, telemetry).await?;
        let name = args.choice.places[won_place.place].clone();
        let is_semaphore = args.choice.is_semaphore();
        let _shared_hold_count =
            args.wait.access().is_shared().then(|| SharedHoldCount::new(&self.inbox.ctx.meters, &name));

        let mut holding = self.begin_term(args, won_place);
        let report = holding.run(&mut self.inbox, site).await;
        self.ticket = holding.into_ticket();
        if is_semaphore {
            self.record_place_left(&name);
        }
        Ok(HoldReport { name, term: report.ok_or(Abandoned::Stopped)? })
    }

    /// Waits for the lease, and reports how that has ended.
    async fn wait(
        &mut self,
        args: &mut HoldArgs,
        telemetry: &mut HoldTelemetry,
    ) -> Result<WonPlace, Abandoned> {
        let mut span = telemetry.wait_span.take();
        let mut waiting = Waiting::new(
            &mut self.inbox,
            &args.choice,
            &args.options,
            args.wait,
            args.priority,
            span.as_deref_mut(),
            LongWait::new(args.options.begun, args.outer_lease.take()),
        );
        let result = Box::pin(waiting.acquire(&mut self.ticket)).await;
        telemetry.measure_wait(result.as_ref().err());
        if let Some(mut span) = span {
            match &result {
                Ok(won_place) => span.on_granted(&self.inbox.ctx, &won_place.win),
                Err(abandoned) => span.on_abandoned(&self.inbox.ctx, &args.choice, abandoned),
            }
        }
        result
    }

    /// Sets up the holding phase, which takes over the ticket, and registers the work with the shutdown
    /// watch.
    fn begin_term(&mut self, args: Box<HoldArgs>, won_place: WonPlace) -> Box<Holding> {
        let args = self.holder_args(args, won_place);
        self.inbox.shutdown.work = Some(args.term.work.clone());
        Box::new(Holding::new(&self.inbox, args, self.ticket.take()))
    }

    /// Creates the term of the granted lease, and the arguments for the holder that will release it.
    fn holder_args(&self, args: Box<HoldArgs>, WonPlace { place, win }: WonPlace) -> HolderArgs {
        let ctx = &self.inbox.ctx;
        let Win { sent, remaining, mut claim } = *win;
        if args.choice.is_semaphore() {
            claim.place = Some(SemaphorePlace { semaphore: args.choice.name, number: place as u32 });
        }
        let new_work = || {
            Arc::new(WorkState::new(
                ctx.clock.clone(),
                ctx.worker_runtime.clone(),
                self.inbox.shutdown.owner.worker.clone(),
            ))
        };
        HolderArgs {
            ctx: ctx.clone(),
            settings: args.settings,
            term: Term::new(claim, self.shared_work.clone().unwrap_or_else(new_work)),
            standings: args.standings,
            sent,
            remaining,
            owner: self.inbox.callback(),
        }
    }

    /// Tells the meters that this replica no longer uses one lease of a semaphore. [`HoldTelemetry`] does so
    /// only for the name of the semaphore itself.
    fn record_place_left(&self, lease: &LeaseName) {
        let ctx = &self.inbox.ctx;
        ctx.meters.record(&Measurement::Left { lease, replica: &ctx.replica });
    }
}
