//! A lease that is held once, while one future runs.

use crate::{
    election::{self, CampaignOptions, ElectionActor, ElectionArgs, ElectionMsg, Position},
    error::{ConfigError, HoldError},
    finished::Finished,
    holding::holder::TermReport,
    lease_options::{LeaseOptions, lease_option_setters},
    node::Node,
    observe::{
        event::WorkerOutcome,
        standing::{Standings, Stood},
    },
    stopped::Worst,
    term::Term,
    worker::{Returned, SharedError, TaskFactory, Work, WorkResult, once},
};
use leasehold_core::{
    LeaseName, Lost, NameError, Standing, TraceContext,
    campaign::{Defeat, Patience},
};
use ractor::ActorRef;
use std::{sync::Arc, time::Duration};
use tokio::sync::{oneshot, watch};

/// A lease before it is acquired. Created by [`Node::lease`].
#[derive(Debug)]
#[must_use = "a lease is acquired only once `hold` is called"]
pub struct Lease {
    node: Node,
    name: Result<LeaseName, NameError>,
    options: LeaseOptions,
    wait: Wait,
}

#[derive(Debug, Clone, Copy)]
enum Wait {
    Forever,
    For(Duration),
    Not,
}

impl Lease {
    lease_option_setters!();

    fn new(node: Node, name: Result<LeaseName, NameError>) -> Self {
        Self { node, name, options: LeaseOptions::default(), wait: Wait::Forever }
    }

    pub(crate) fn with(node: Node, name: LeaseName, options: LeaseOptions) -> Self {
        Self { node, name: Ok(name), options, wait: Wait::Forever }
    }

    /// Waits at most this long for the lease. Default: no limit.
    pub const fn wait(mut self, at_most: Duration) -> Self {
        self.wait = Wait::For(at_most);
        self
    }

    /// Asks for the lease once. If another replica holds it, [`hold`](Self::hold) returns [`HoldError::NotAcquired`]
    /// at once.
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

    /// Like [`hold`](Self::hold). `begun` receives the election, which can be used to stop it.
    pub(crate) async fn hold_as<R, F, Fut>(
        self,
        work: F,
        begun: impl FnOnce(&ActorRef<ElectionMsg>),
    ) -> Result<Finished<R::Output>, HoldError>
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        let returned = Returned::new();
        // Boxed, so that its memory is freed once the lease is held. A process may hold thousands of leases.
        let Holding { name, ended, mut stood, _election } =
            Box::pin(self.begin(once(work, &returned))).await?;
        begun(&_election.0);
        let report = match ended.await {
            Ok(Ok(report)) => *report,
            Ok(Err(defeat)) => return Err(HoldError::not_acquired(name, defeat)),
            Err(_) => return Err(HoldError::Stopped { name }),
        };
        let mut standings = Vec::new();
        while let Some(stood) = stood.next().await {
            let is_last = matches!(stood.standing, Standing::Lost { .. });
            standings.push(stood);
            if is_last {
                break;
            }
        }
        conclude(name, report, returned.take(), standings)
    }

    /// Starts an election for a single term.
    async fn begin<F>(self, work: F) -> Result<Holding, HoldError>
    where
        F: Fn(Term) -> Work + Send + Sync + 'static,
    {
        let name = self.name.map_err(ConfigError::from)?;
        let ctx = self.node.context();
        let settings = self.options.settings(ctx)?;
        let patience = match self.wait {
            Wait::Forever => Patience::Forever,
            Wait::For(at_most) => Patience::Until(ctx.now().after(at_most)),
            Wait::Not => Patience::Try,
        };
        let options = CampaignOptions {
            name: name.clone(),
            timing: settings.timing,
            patience,
            priority: self.options.priority,
            crash_witness: self.options.crash_witness,
            trace: ctx.traces.here(),
        };
        let factory = TaskFactory::new(work);
        let (standings, stood) = Standings::open();
        let (once, ended) = oneshot::channel();
        let args = ElectionArgs {
            ctx: ctx.clone(),
            options,
            settings,
            factory: Arc::new(factory),
            standings,
            position: watch::Sender::new(Position::Campaigning),
            leader: watch::Sender::new(None),
            once: Some(once),
            warm_up: None,
            preference: None,
            last_end: Worst::default(),
        };
        let Ok(election) = self.node.enrol(ElectionActor, args, election::shut).await else {
            return Err(HoldError::Stopped { name });
        };
        let _election = Leaves(election.clone());
        let _ = election.cast(ElectionMsg::Begin);
        Ok(Holding { name, ended, stood, _election })
    }
}

impl Node {
    /// Sets up a lease that is held once, while a future runs. An invalid name is reported when the lease is used.
    pub fn lease(&self, name: impl AsRef<str>) -> Lease {
        Lease::new(self.clone(), LeaseName::new(name.as_ref()))
    }
}

/// What the caller of [`Lease::hold`] waits for.
struct Holding {
    name: LeaseName,
    ended: oneshot::Receiver<Result<Box<TermReport>, Defeat>>,
    stood: Standings,
    _election: Leaves,
}

/// Stops the election when the caller drops its future. The result is not needed any more, so the work gets no time.
struct Leaves(ActorRef<ElectionMsg>);

impl Drop for Leaves {
    fn drop(&mut self) {
        let reason = "the future that waited for the work was dropped";
        election::stop(&self.0, Duration::ZERO, "its caller", reason, TraceContext::NONE);
    }
}

fn conclude<T>(
    name: LeaseName,
    report: TermReport,
    returned: Option<Result<T, SharedError>>,
    standings: Vec<Stood>,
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
