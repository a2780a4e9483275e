//! The builder of an [`Election`], which validates the settings and starts the election actor.

use super::{
    Election, ElectionActor, ElectionArgs, ElectionMsg, FirstWarmUps, Health, Pacer, Position, ShardGroup,
    WarmUp, WarmUpPool, WarmerMsg, handle::Observations,
};
use crate::{
    client::admission::Lane,
    health::{FurtherSuccessors, WeakHealth},
    locks::{
        acquisition::AcquireOptions,
        departure::{Departure, Successors},
        lease_options::{LeaseOptions, lease_option_setters},
    },
    node::{
        Node,
        error::{ConfigError, StartError},
    },
    observe::standing::Standings,
    support::early_drop::EarlyDrop,
    term::{
        Term,
        stopped::WorstOutcome,
        worker::{
            ActorFactory, BeforeWork, DependentFactory, TaskFactory, Tree, TreeFactory, WorkResult, Worker,
            WorkerFactory,
        },
    },
};
use leasehold_core::{BoxFuture, LeaseName, NameError, handoff::Preference, internal::campaign::Patience};
use ractor::{Actor, ActorCell, ActorRef};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// A builder for an [`Election`]. Created by [`Node::election`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// use std::time::Duration;
///
/// let election = node
///     .election("indexer")
///     .ttl(Duration::from_secs(30))
///     .priority(10)
///     .lead(|term| async move {
///         term.quiescing().await;
///     })
///     .await?;
/// assert_eq!(election.name().as_str(), "indexer");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "an election campaigns only once `lead`, `lead_actor`, `lead_tree` or `campaign` is called"]
pub struct ElectionBuilder {
    pub(crate) node: Node,
    name: Result<LeaseName, NameError>,
    options: LeaseOptions,
    warm_up: Option<WarmUp>,
    keeps_warm: bool,
    /// The pool of the shard's group, if that keeps warm.
    warm_up_pool: Option<WarmUpPool>,
    preference: Option<Preference>,
    health: Option<Health>,
    /// Set only for the election of a shard.
    group: Option<ShardGroup>,
    /// Another term on which each term of this election depends.
    parent: Option<Term>,
    before_work: BeforeWork,
}

/// The error returned when an election cannot be started. Nothing has been sent to the store.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ElectError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node has ended, and cannot start an election.
    #[error(transparent)]
    Start(#[from] StartError),
}

leasehold_core::debug_as_message!(ElectError);

impl ElectionBuilder {
    fn new(node: Node, name: Result<LeaseName, NameError>) -> Self {
        let options = LeaseOptions::default();
        Self {
            node,
            name,
            options,
            warm_up: None,
            keeps_warm: false,
            warm_up_pool: None,
            preference: None,
            health: None,
            group: None,
            parent: None,
            before_work: BeforeWork::default(),
        }
    }

    lease_option_setters!(options);

    /// Makes this replica, while it leads, hand over to a candidate of higher [`priority`](Self::priority).
    ///
    /// The leader polls the list of candidates at an interval between one second and one minute. The
    /// [`Preference`] sets the rules that keep leadership from flapping.
    ///
    /// This is off by default, in which case priorities only decide who leads next.
    pub fn prefer(mut self, preference: Preference) -> Self {
        self.preference = Some(preference);
        self
    }

    /// Sets the health checks that test whether this replica and its successors are reachable. Used by
    /// `leasehold::service`.
    #[doc(hidden)]
    pub fn health(mut self, health: impl Into<Option<Health>>) -> Self {
        self.health = health.into();
        self
    }

    /// Makes this the election of a shard. The group supervises it, and stops it when the node shuts down.
    pub(crate) fn in_shard_group(
        self,
        group: ActorCell,
        pacer: Pacer,
        further_successors: FurtherSuccessors,
        options: LeaseOptions,
        warm_up: Option<WarmUp>,
    ) -> Self {
        Self {
            options,
            warm_up,
            group: Some(ShardGroup { supervisor: group, pacer, further_successors }),
            ..self
        }
    }

    /// Makes the election of a shard keep warm, if its group has a pool.
    pub(crate) fn with_warm_up_pool(self, warm_up_pool: Option<WarmUpPool>) -> Self {
        Self { warm_up_pool, ..self }
    }

    /// Sets the hook that runs in each term before the worker starts.
    pub(crate) fn before_work(self, before_work: BeforeWork) -> Self {
        Self { before_work, ..self }
    }

    /// Makes each term [depend](DependentFactory) on `parent`, if there is one.
    pub(crate) fn depending_on(self, parent: Option<Term>) -> Self {
        Self { parent, ..self }
    }

    /// Sets a function that prepares this replica to lead, for example by filling caches or opening
    /// connections.
    ///
    /// The warm-up runs when a leader asks this replica to take over. The leader keeps working meanwhile. It
    /// also asks the next candidate once the warm-up exceeds either of these limits:
    ///
    /// * 30 s.
    /// * A third of the time that the leader has to find a successor, such as 5 s out of 15 s.
    ///
    /// The leader then hands over to whichever candidate is ready first.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # use leasehold::{BoxError, Node, Position, handoff::To};
    /// # use std::time::Duration;
    /// # let other = Node::builder(node.store().clone()).start().await?;
    /// # let leader = other.election("prices").campaign().await?;
    /// # leader.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
    /// let load_prices = || async { Ok::<_, BoxError>(vec![3_u32, 5, 8]) };
    /// let successor = node.election("prices").warm_up(load_prices).campaign().await?;
    /// # while node.store().candidates(successor.name()).await?.is_empty() {
    /// #     tokio::task::yield_now().await;
    /// # }
    ///
    /// // Another replica leads, and hands over to this one.
    /// leader.hand_off(To::Anyone, Duration::from_secs(10), "deploy").await?;
    ///
    /// let guard = successor.guard().await.ok_or("the election has ended")?;
    /// assert_eq!(guard.term().take_warmed::<Vec<u32>>(), Some(vec![3, 5, 8]));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Failures and repetition
    /// If the warm-up returns an error or panics, this replica does not take over. If the handoff is
    /// cancelled, the future is dropped.
    ///
    /// The warm-up runs on the same runtime as the worker, which gets the result from [`Term::take_warmed`].
    /// It runs once for each handoff, and a term that begins without a handoff has no warm-up.
    ///
    /// With [`keep_warm`](Self::keep_warm), the warm-up runs in advance instead, and outlives a cancelled
    /// handoff.
    pub fn warm_up<F, Fut>(mut self, warm_up: F) -> Self
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output: Send + 'static>> + Send + 'static,
    {
        self.warm_up = Some(WarmUp::new(warm_up));
        self
    }

    /// Sets whether this replica runs its [`warm_up`](Self::warm_up) as soon as it waits for the lease, so
    /// that it also starts warm after a crash of the leader. Default: off. Without a warm-up, it has no
    /// effect.
    ///
    /// ```
    /// # use leasehold::{BoxError, Node};
    /// # struct Prices;
    /// # async fn load() -> Result<Prices, BoxError> { Ok(Prices) }
    /// # async fn elect(node: Node) -> Result<(), BoxError> {
    /// let election = node.election("prices").warm_up(load).keep_warm(true);
    /// let election = election.lead(|term| async move {
    ///     let prices = match term.take_warmed::<Prices>() {
    ///         Some(prices) => prices,
    ///         None => load().await?,
    ///     };
    ///     // Catch up with the changes since the load, and then serve.
    ///     term.quiescing().await;
    ///     Ok::<_, BoxError>(())
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The result of the warm-up is kept until this replica's next term, which may be months away. If the
    /// loaded data can become stale, let the result own a task that keeps it up to date. A term consumes the
    /// result, and the next campaign warms up again.
    ///
    /// # Retries and timeouts
    /// * A failed warm-up is logged, and retried with a backoff from 1 s to 60 s.
    /// * A warm-up times out after 10 minutes. Each timeout doubles the limit for the next attempt.
    ///
    /// # Deploys
    /// Stop an old replica only when the new one has [warmed up](Election::warmed_up). A replica whose
    /// warm-ups all fail or hang does not warm up unless it leads.
    ///
    /// # If the lease becomes vacant before this replica is warm
    /// Whatever its priority, this replica waits before it requests the lease, so that a warm candidate can
    /// win. It waits 2 s, or longer on a store that is slow to report changes. As an exception, a newly
    /// started election takes a free lease at once.
    ///
    /// If this replica wins, its worker waits for the warm-up. As soon as another candidate is warm, the lease
    /// is handed to that one, and the worker never starts. The worker starts *cold*, that is, without a
    /// result, in these cases:
    ///
    /// * The term is the very first of the lease.
    /// * The warm-up fails or times out, or the one before it has timed out.
    /// * The term is asked to stop. An actor starts cold, whereas the future of [`lead`](Self::lead) never
    ///   runs.
    ///
    /// A term that has started cold after a timeout is also handed to the first candidate that becomes warm.
    /// These handoffs have a time limit of 10 s.
    pub const fn keep_warm(mut self, enabled: bool) -> Self {
        self.keeps_warm = enabled;
        self
    }

    /// Starts the election, and runs `work` whenever this replica leads.
    ///
    /// In a handoff or a stop, [`Term::quiescing`] resolves, so that `work` can finish. If it is still
    /// running when the term ends, for any reason, it is dropped at its next `.await`.
    ///
    /// When `work` returns unasked, the lease is released, and this replica campaigns again after a pause.
    /// The pause grows while terms end quickly. If `work` returns an error, the error is also logged, and
    /// reported as the worker's outcome.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let (sender, mut tokens) = tokio::sync::mpsc::unbounded_channel();
    /// let _election = node.election("indexer").lead(move |term| {
    ///     let sender = sender.clone();
    ///     async move {
    ///         sender.send(term.fence().get())?;
    ///         term.quiescing().await;
    ///         Ok::<_, leasehold::BoxError>(())
    ///     }
    /// }).await?;
    /// assert_eq!(tokens.recv().await, Some(1));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ElectError`] if a setting is invalid or the node has ended.
    ///
    /// Store errors are not returned here. If the store is unreachable or refuses the request, the election
    /// logs a warning and retries. If no retry can succeed, the election ends, and [`Election::position`]
    /// becomes `Failed`.
    // Not an `async fn`, so that the signature declares the future to be `Send`.
    pub fn lead<F, Fut>(self, work: F) -> impl Future<Output = Result<Election, ElectError>> + Send
    where
        F: Fn(Term) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output = ()>> + Send + 'static,
    {
        let boxed_work = move |term| {
            let future = work(term);
            Box::pin(async move { future.await.into_result() }) as _
        };
        let factory = TaskFactory::new(boxed_work).preceded_by(self.before_work.clone());
        self.start(Arc::new(factory))
    }

    /// Starts the election, and runs an actor as the worker whenever this replica leads. For each term,
    /// `make` returns the actor and its arguments.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # use leasehold::{Notice, Position, Term, Worker};
    /// # use leasehold::ractor::{Actor, ActorProcessingErr, ActorRef};
    /// # struct Indexer;
    /// # #[cfg_attr(feature = "async-trait", ractor::async_trait)]
    /// # impl Actor for Indexer {
    /// #     type Msg = ();
    /// #     type State = Term;
    /// #     type Arguments = Term;
    /// #     async fn pre_start(&self, _: ActorRef<()>, term: Term) -> Result<Term, ActorProcessingErr> {
    /// #         Ok(term)
    /// #     }
    /// # }
    /// # impl Worker for Indexer {
    /// #     fn notice(_: Notice) {}
    /// # }
    /// // `Indexer` implements `Worker`, and takes its term as the argument of `pre_start`.
    /// let election = node.election("indexer").lead_actor(|term| (Indexer, term)).await?;
    ///
    /// election.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
    /// assert!(election.leading().is_some());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`ElectionBuilder::lead`].
    pub async fn lead_actor<W, F>(self, make: F) -> Result<Election, ElectError>
    where
        W: Worker,
        F: Fn(Term) -> (W, W::Arguments) + Send + Sync + 'static,
    {
        let factory = ActorFactory::new(Arc::new(make), self.before_work.clone());
        self.start(Arc::new(factory)).await
    }

    /// Starts the election, and runs any actor with its linked descendants whenever this replica leads. For
    /// each term, `make` returns the [`Tree`].
    ///
    /// * A handoff to this replica completes when the root actor's `post_start` returns. The handoff fails if
    ///   the root fails to start.
    /// * The term ends when the root exits.
    /// * When this replica hands over or shuts down, the root is [asked to stop](Tree::stop_with).
    /// * If the lease is lost, the whole tree is killed.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # use leasehold::ractor::{Actor, ActorProcessingErr, ActorRef};
    /// # struct Pool;
    /// # #[cfg_attr(feature = "async-trait", ractor::async_trait)]
    /// # impl Actor for Pool {
    /// #     type Msg = ();
    /// #     type State = u32;
    /// #     type Arguments = u32;
    /// #     async fn pre_start(&self, _: ActorRef<()>, size: u32) -> Result<u32, ActorProcessingErr> {
    /// #         Ok(size)
    /// #     }
    /// # }
    /// use leasehold::{Position, Tree};
    ///
    /// // `Pool` is any actor. This replaces `Actor::spawn(None, Pool, 8)`.
    /// let election = node.election("pool").lead_tree(|_term| Tree::new(Pool, 8)).await?;
    ///
    /// election.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
    /// assert!(election.leading().is_some());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`ElectionBuilder::lead`].
    pub fn lead_tree<A, F>(self, make: F) -> impl Future<Output = Result<Election, ElectError>> + Send
    where
        A: Actor,
        F: Fn(Term) -> Tree<A> + Send + Sync + 'static,
    {
        let factory = TreeFactory::new(Arc::new(make), self.before_work.clone());
        self.start(Arc::new(factory))
    }

    /// Boxes the future of `spawn_election`, so that the actors are compiled once and not in every crate that
    /// awaits it.
    #[inline(never)]
    fn start(self, factory: Arc<dyn WorkerFactory>) -> BoxFuture<'static, Result<Election, ElectError>> {
        Box::pin(self.spawn_election(factory))
    }

    /// Validates the settings, spawns the election actor, starts its first campaign, and returns its handle.
    async fn spawn_election(self, factory: Arc<dyn WorkerFactory>) -> Result<Election, ElectError> {
        let name = self.name.map_err(ConfigError::from)?;
        let ctx = self.node.context();
        let settings = self.options.settings(ctx)?;
        let mut warm_up_pool = self.warm_up_pool;
        let mut unready_guard = None;
        if self.keeps_warm && self.warm_up.is_some() {
            // An election has no setting for the duration of a warm-up, so the pool's own minimum applies.
            let (pool, guard) = WarmUpPool::start(ctx, &name, Duration::ZERO);
            warm_up_pool = Some(pool);
            unready_guard = Some(guard);
        } else if self.keeps_warm {
            tracing::warn!(
                target: "leasehold::election::builder",
                lease = %name,
                "`keep_warm` does nothing without `warm_up`, so each term starts cold"
            );
        }

        let options = AcquireOptions {
            limit: None,
            lane: Lane::default(),
            name: name.clone(),
            timing: settings.timing,
            patience: Patience::Forever,
            crash_witness: self.options.crash_witness,
            forget_after: None,
            trace: ctx.traces.here(),
            begun: ctx.now(),
            is_quiet: false,
        };

        let (standings_tx, standings_rx) = Standings::open();
        let (position_tx, position_rx) = watch::channel(Position::Campaigning);
        let (leader_tx, leader_rx) = watch::channel(None);
        let max_teardown_time = settings.join_within + settings.release_within + settings.takeover_timeout();
        let last_end = WorstOutcome::default();
        let ctx = ctx.clone();

        // The elections of a group share one health state. Any other election gets its own.
        let is_shard = self.group.is_some();
        let health = match self.health {
            Some(health) if is_shard => health,
            Some(health) => health.fork(),
            None => Health::default(),
        };

        let worker = factory.local_worker();
        let factory: Arc<dyn WorkerFactory> = match self.parent {
            Some(parent) => Arc::new(DependentFactory { inner: factory, parent }),
            None => factory,
        };

        let first_warm_ups = FirstWarmUps::of(warm_up_pool.as_ref());
        let weak_health = WeakHealth::of(&health);
        let args = ElectionArgs {
            ctx,
            options,
            priority: self.options.priority,
            group: self.group.clone(),
            settings,
            factory,
            standings: standings_tx,
            position: position_tx,
            leader: leader_tx,
            warm_up: self.warm_up,
            warm_up_pool,
            preference: self.preference,
            health,
            last_end: last_end.clone(),
        };

        let actor = match self.group {
            Some(ShardGroup { supervisor, .. }) => spawn_under_group(supervisor, args).await?,
            None => spawn_under_node(&self.node, args).await?,
        };

        // The election begins only after its handle exists, so that it can always be stopped.
        let observations = Observations {
            standings: standings_rx,
            position: position_rx,
            leader: leader_rx,
            first_warm_ups,
            health: weak_health,
        };
        let mut election =
            Election::new(&self.node, name, actor.clone(), observations, max_teardown_time, last_end);
        election.worker = worker;
        if !is_shard {
            // Warn if the user drops the handle right away, which stops the election.
            election.early_drop = EarlyDrop::from_now();
        }
        if let Some(guard) = unready_guard {
            let _ = actor.cast(WarmerMsg::KeepUnready(guard).into());
        }
        let _ = actor.cast(if is_shard { ElectionMsg::Begin } else { ElectionMsg::Start });
        Ok(election)
    }
}

/// Spawns the election of a shard as a child of its group's actor.
async fn spawn_under_group(
    group: ActorCell,
    args: ElectionArgs,
) -> Result<ActorRef<ElectionMsg>, StartError> {
    let spawn_result = Box::pin(Actor::spawn_linked(None, ElectionActor, args, group)).await;
    let (actor, _) = spawn_result.map_err(|_| StartError::Stopped)?;
    Ok(actor)
}

/// Spawns an election as a child of `node`, which asks it to leave when the node shuts down.
async fn spawn_under_node(node: &Node, args: ElectionArgs) -> Result<ActorRef<ElectionMsg>, StartError> {
    let ctx = args.ctx.clone();
    node.spawn_child(ElectionActor, args, move |actor, plan| {
        let departure = Departure::new(plan, Successors::Candidates, "its node", &ctx.shutdown_reason());
        let _ = actor.cast(ElectionMsg::Leave(Box::new(departure)));
    })
    .await
}

impl Node {
    /// Sets up an election: this replica campaigns for the lease `name` until the election is stopped. An
    /// invalid name is reported when the election is started.
    ///
    /// While a group of [shards](Self::shards) or partitions with this name works, the election waits.
    pub fn election(&self, name: impl AsRef<str>) -> ElectionBuilder {
        ElectionBuilder::new(self.clone(), LeaseName::new(name.as_ref()))
    }
}
