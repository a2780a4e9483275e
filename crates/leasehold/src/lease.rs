//! A lease that is held once, while one future runs.

mod inbox;
mod nesting;
mod scoped;
mod task;
mod waiting;

pub(crate) use inbox::StopHandle;

use crate::{
    election::CampaignOptions,
    error::{ConfigError, HoldError},
    finished::Finished,
    holding::holder::{Settings, TermReport},
    lease_options::{LeaseOptions, lease_option_setters},
    node::Node,
    observe::{
        event::WorkerOutcome,
        standing::{Standings, Stood},
    },
    queue::{Caller, LeaseChoice, Ticket},
    term::Term,
    worker::{ResultSlot, SharedError, TaskFactory, WorkResult, once},
};
use inbox::{Inbox, Msg};
use leasehold_core::{LeaseName, Lost, Standing, campaign::Patience};
use nesting::Nesting;
use std::{sync::Arc, time::Duration};
use task::{Outcome, WorkSite};
use tokio::{sync::oneshot, task::JoinHandle};
use tracing::Instrument;

/// A lease before it is acquired. Created by [`Node::lease`].
///
/// Callers that wait are served by [priority](Self::priority), and then in the order of their arrival, on all replicas together.
///
/// A lease is not reentrant: work that asks for its own lease waits for itself, which is logged as a warning at once. Any wait of
/// 30 s is logged once with the holder: as a warning if that is this replica, otherwise at level info.
#[derive(Debug)]
#[must_use = "a lease is acquired only once `hold` is called"]
pub struct Lease {
    node: Node,
    wanted: Result<LeaseChoice, ConfigError>,
    options: LeaseOptions,
    wait: Wait,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Wait {
    Forever,
    For(Duration),
    Not,
}

impl Lease {
    lease_option_setters!();

    pub(crate) const fn any_of(
        node: Node,
        wanted: Result<LeaseChoice, ConfigError>,
        options: LeaseOptions,
        wait: Wait,
    ) -> Self {
        Self { node, wanted, options, wait }
    }

    pub(crate) fn with(node: Node, name: LeaseName, options: LeaseOptions) -> Self {
        Self::any_of(node, Ok(name.into()), options, Wait::Forever)
    }

    /// Waits at most this long for the lease. Default: no limit. Zero is [`try_once`](Self::try_once).
    ///
    /// However short the wait is, it gets a lease that `try_once` would get: the store has 2 s for its first answer, and a server
    /// up to half the ttl. A lease that is overdue at the end is watched for at most its ttl.
    pub const fn wait(mut self, at_most: Duration) -> Self {
        self.wait = Wait::For(at_most);
        self
    }

    /// Asks for the lease once. If another replica holds it, [`hold`](Self::hold) returns [`HoldError::NotAcquired`]
    /// at once. It does not queue, so it can take a lease that was just released before those who wait.
    ///
    /// A lease that is [overdue](crate::store::LeaseStore::is_overdue) is watched for at most its ttl first. If the
    /// answer is lost, the request is repeated for at most 5 s, to learn its outcome.
    pub const fn try_once(mut self) -> Self {
        self.wait = Wait::Not;
        self
    }

    /// Acquires the lease, runs `work`, and releases the lease after the work has ended. Tasks that the work started
    /// with [`Term::spawn`] and did not wait for are aborted; the lease is released after they have ended.
    ///
    /// The work runs as a task of its own. If the lease is lost, the work is dropped at its next `.await`.
    ///
    /// If you drop the returned future, the work is dropped, and then the lease is released in the background. If the
    /// lease was still being acquired, what may have been acquired is released.
    ///
    /// # Errors
    /// [`HoldError`]: the lease was not acquired, or was lost; the node was stopped; or the work panicked or returned
    /// an error. The error of the work is in [`HoldError::Failed`].
    // Declared `Send`: the compiler cannot prove it for work that fails with a `BoxError` inside a spawned task.
    pub fn hold<R, F, Fut>(
        self,
        work: F,
    ) -> impl Future<Output = Result<Finished<R::Output>, HoldError>> + Send
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        let node = self.node.clone();
        async move {
            let held = self.hold_as(work, |_| ()).await;
            // Kept until here, because a node and its leases end with its last handle.
            drop(node);
            held
        }
    }

    /// Like [`hold`](Self::hold), for request handlers: the work runs in the caller's task, so it may borrow, and need not be `Send`.
    /// Its result, with its own error type, is [`Finished::output`]. Only trouble with the lease is logged above level debug.
    ///
    /// If the lease is lost, the work is dropped at its next `.await`. It has always ended before the lease is released. A panic of
    /// the work is passed on after the release.
    ///
    /// Poll the future to its end, or drop it. Work that has begun keeps its lease even if it is no longer polled.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let mut stock = vec!["lamp"];
    /// let sale = node.lease("stock").hold_scoped(async |_term| stock.pop().ok_or(404)).await?;
    /// assert_eq!(sale.output, Ok("lamp"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`HoldError`]: the lease was not acquired, or was lost; the node was stopped; or a task or actor of the term failed.
    pub async fn hold_scoped<T, E, F, Fut>(self, work: F) -> Result<Finished<Result<T, E>>, HoldError>
    where
        F: FnOnce(Term) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        let _keeps_node = self.node.clone();
        let (lend, lent) = oneshot::channel();
        let nesting = self.nesting();
        let holding = self.begin(WorkSite::Caller(lend))?;
        let mut has_begun = false;
        let work = |term| {
            has_begun = true;
            nesting.enclose(term, work)
        };
        let returned = match lent.await {
            Ok(lent) => lent.run(work).await,
            Err(_) => None,
        };
        let ended = holding.join().await;
        let returned = returned.transpose().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        ended.and_then(|ended| conclude(ended, returned.map(Ok))).map_err(|error| error.with_begun(has_begun))
    }

    /// Like [`hold`](Self::hold). `begun` receives a handle to stop it.
    pub(crate) async fn hold_as<R, F, Fut>(
        self,
        work: F,
        begun: impl FnOnce(&StopHandle),
    ) -> Result<Finished<R::Output>, HoldError>
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        let (returned, nesting) = (ResultSlot::new(), self.nesting());
        let work = move |term| nesting.enclose(term, work);
        let holding = self.begin(WorkSite::Worker(Arc::new(TaskFactory::new(once(work, &returned)))))?;
        begun(&holding.stop);
        let ended = holding.join().await;
        // The worker of a node that was killed may still be on its way.
        let has_begun = !returned.take_start();
        ended.and_then(|ended| conclude(ended, returned.take())).map_err(|error| error.with_begun(has_begun))
    }

    /// The terms around this call. Logs if the call would wait for one of them.
    fn nesting(&self) -> Nesting {
        let nesting = Nesting::here(self.node.context());
        if let Ok(wanted) = &self.wanted
            && !matches!(self.wait, Wait::Not | Wait::For(Duration::ZERO))
        {
            nesting.check(wanted);
        }
        nesting
    }

    /// Starts the task of the hold. It does not depend on its caller, so that a dropped call is still settled.
    fn begin(self, site: WorkSite) -> Result<HoldTask, HoldError> {
        let (wanted, ctx) = (self.wanted?, self.node.context());
        let name = wanted.name.clone();
        let settings =
            Settings { is_quiet: matches!(site, WorkSite::Caller(_)), ..self.options.settings(ctx)? };
        let (patience, wait) = match self.wait {
            Wait::Forever => (Patience::Forever, Some(Duration::MAX)),
            Wait::Not | Wait::For(Duration::ZERO) => (Patience::Try, None),
            Wait::For(at_most) => (Patience::Until(ctx.now().after(at_most)), Some(at_most)),
        };
        let options = CampaignOptions {
            pacer: None,
            name: name.clone(),
            timing: settings.timing,
            patience,
            priority: self.options.priority,
            crash_witness: self.options.crash_witness,
            trace: ctx.traces.here(),
            begun: ctx.now(),
            is_quiet: settings.is_quiet,
        };
        let Some(inbox) = Inbox::open(ctx) else { return Err(HoldError::Stopped { name }.with_begun(false)) };
        let ((feed, standings), stop) = (Standings::open(), inbox.stop_handle());
        // Taken here, because tasks do not start in the order of their callers.
        let ticket = wait.map(|wait| {
            let on_offer = inbox.address(Msg::Offer);
            let caller = Caller { priority: options.priority, ttl: options.timing.ttl(), wait, on_offer };
            Ticket::take(ctx, self.node.queues(), &wanted, caller)
        });
        let task = task::run(inbox, ticket, wanted, options, settings, feed, site);
        let task = ctx.own.spawn(task.in_current_span());
        Ok(HoldTask { name, task, standings, stop })
    }
}

impl Node {
    /// Sets up a lease that is held once, while a future runs. An invalid name is reported when the lease is used.
    pub fn lease(&self, name: impl AsRef<str>) -> Lease {
        let wanted = LeaseName::new(name.as_ref()).map(LeaseChoice::from).map_err(ConfigError::from);
        Lease::any_of(self.clone(), wanted, LeaseOptions::default(), Wait::Forever)
    }
}

/// What the caller of [`Lease::hold`] waits for.
struct HoldTask {
    name: LeaseName,
    task: JoinHandle<Outcome>,
    standings: Standings,
    stop: StopHandle,
}

type HoldReport = (LeaseName, TermReport, Vec<Stood>);

impl HoldTask {
    async fn join(mut self) -> Result<HoldReport, HoldError> {
        let (name, report) = match (&mut self.task).await {
            Ok(Some(Ok(held))) => held,
            Ok(Some(Err(defeat))) => return Err(HoldError::NotAcquired { name: self.name.clone(), defeat }),
            Ok(None) | Err(_) => return Err(HoldError::Stopped { name: self.name.clone() }),
        };
        let mut standings = Vec::new();
        while let Some(change) = self.standings.next().await {
            let is_last = matches!(change.standing, Standing::Lost { .. });
            standings.push(change);
            if is_last {
                break;
            }
        }
        Ok((name, *report, standings))
    }
}

/// The caller has dropped its future. The result is not needed any more, so the work gets no time.
impl Drop for HoldTask {
    fn drop(&mut self) {
        self.stop.stop(Duration::ZERO, "its caller", "the future that waited for the work was dropped");
    }
}

fn conclude<T>(
    (name, report, standings): HoldReport,
    returned: Option<Result<T, SharedError>>,
) -> Result<Finished<T>, HoldError> {
    let TermReport { fence, worker, cause, release, .. } = report;
    let lost = (!cause.is_voluntary()).then_some(cause);
    match (returned, lost, worker) {
        (Some(Ok(output)), lost, _) => Ok(Finished { output, fence, lost, release, standings }),
        (Some(Err(error)), lost, _) => {
            let held = Box::new(Finished { output: (), fence, lost, release, standings });
            Err(HoldError::Failed { name, held, error })
        }
        (None, _, WorkerOutcome::Failed(message)) => Err(HoldError::Panicked { name, message }),
        (None, Some(cause), _) => Err(HoldError::Lost(Lost { name, fence, cause })),
        (None, None, _) => Err(HoldError::Stopped { name }),
    }
}
