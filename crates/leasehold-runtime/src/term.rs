//! [`Term`], the handle through which user code checks its lease and starts tasks that end with it.
//!
//! A term has two parts:
//!
//! * `claim` is the state of the lease: the grant, the predecessor and the notes.
//! * `work` is the state of the user's code: what it has spawned (`children`), whether it makes progress
//!   (`liveness`), whether it is asked to stop (`quiesce`), and what only an election needs (`leadership`).
//!
//! `elected` ties holds to the elected worker that takes them, `forest` tracks the linked descendants of the
//! term's actors, `resources` has what it has opened, and `pacer` makes busy work yield.
//!
//! A *hold* is a single use of a lease, whereas an election campaigns again after each term. A lease is
//! *trusted* until its ttl, less a safety margin, has passed since the last successful renewal was sent.
//! Labels such as I6 name the invariants in `docs/invariants.md`.

mod child_end;
mod children;
mod claim;
mod elected;
pub(crate) mod finished;
mod forest;
mod guards;
mod interception;
mod leadership;
mod liveness;
mod notice;
mod pacer;
mod panic;
mod quiesce;
pub mod resource;
mod resources;
mod stop_request;
pub(crate) mod stopped;
mod supervised;
mod work;
pub(crate) mod worker;

pub(crate) use claim::{ClaimState, SemaphorePlace};
pub(crate) use elected::{ElectedWorker, WorkerPhase};
pub(crate) use forest::{Role, Root, WalkBudget};
pub(crate) use interception::Interceptor;
pub use interception::{Gate, Intercepted, StopTree};
pub(crate) use leadership::{Leadership, PendingWarmUp, WarmUpOutput, Warmth};
pub use notice::Notice;
pub(crate) use pacer::paced;
pub use panic::panic_text;
pub use resources::{OnFailure, OpenedActor};
pub use stop_request::StopRequest;
pub(crate) use supervised::{EndRecord, Supervised};
pub(crate) use work::WorkState;

use crate::{observe::event::WorkerOutcome, support::reply::Reply};
use leasehold_core::{
    EncodeError, Fence, Grant, LeaseName, Lost, LostCause, Note, NoteTooLarge, Permit, PermitError,
    Predecessor, ReplicaId, Stale, TraceContext, UnreadableNote, WorkEnd, Writer,
    internal::{refusals::ListenerId, sync::lock},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, sync::Arc, time::Duration};

/// The cap on the load of one shard, which keeps sums of loads finite.
const MAX_LOAD: f64 = 1e30;

/// A handle to one term: an unbroken period in which this replica holds a lease under one fencing token. Each
/// worker receives the term in which it runs.
///
/// [Open](Term::open) the protected resource, and read and write through its handle. Where that is not
/// possible, call [`Term::check`] before each unit of work, and send [`Term::fence`] with every write.
/// `Term` is cheap to clone, and clones share the same term.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// let run = node.lease("invoices").hold(|term| async move {
///     for invoice in 1..=3 {
///         term.check()?;
///         println!("writing invoice {invoice} with fencing token {}", term.fence());
///     }
///     Ok::<_, leasehold::Lost>(())
/// }).await?;
/// assert!(run.lost.is_none());
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
/// Labels such as I2 refer to `docs/invariants.md` in the repository.
///
/// * The fencing token is higher than that of every previous term (I2). The holders of a
///   [shared](Term::is_shared) lease have one term, and so one token.
/// * [`Term::check`] fails as soon as the lease can no longer be trusted, even if nothing else has noticed
///   that yet (I4).
/// * When the term is over, the worker is dropped at its next `.await`. So is everything that it started with
///   [`Term::spawn`], [`Term::spawn_actor`] or [`Term::spawn_child`]. The linked descendants of these actors
///   and of the worker end too.
/// * The lease is released only after all of these have ended, and every [`Term::spawn_blocking`] call has
///   returned (I6).
///
/// # Limits
/// * Code that blocks its thread cannot be stopped from outside. It has to call [`Term::check`] itself.
/// * Tasks and actors that the worker starts in other ways outlive the term, and may write while the next
///   holder works. Examples are `tokio::spawn`, `tokio::task::spawn_blocking` and `Actor::spawn`.
/// * A linked actor can outlive the term if its parent ends within a second of starting it, or if that parent
///   is still in its `pre_start`.
/// * An actor started with `spawn_linked_instant` can outlive the term if it is still in its own `pre_start`.
#[derive(Clone)]
pub struct Term {
    pub(crate) claim: Arc<ClaimState>,
    pub(crate) work: Arc<WorkState>,
    /// Set if the work has several claims, or if the term is [limited by](Self::limited_by) another.
    combined: Option<Arc<CombinedClaims>>,
}

/// The state of a term that depends on more than one lease.
struct CombinedClaims {
    /// All claims of the work, beginning with the term's own.
    claims: Vec<Arc<ClaimState>>,
    /// The term's combined grant, which ends as soon as any of the leases is lost.
    grant: Grant,
}

impl Term {
    pub(crate) fn new(claim: ClaimState, work: Arc<WorkState>) -> Self {
        Self { claim: Arc::new(claim), work, combined: None }
    }

    /// Creates the term of `claims[0]`, which is trusted only while all `claims` are.
    pub(crate) fn of_claims(claims: Vec<Arc<ClaimState>>, work: Arc<WorkState>) -> Self {
        let claim = claims[0].clone();
        if claims.len() == 1 {
            return Self { claim, work, combined: None };
        }
        let grant = claim.grant.limited_by(claims.iter().map(|claim| claim.grant.grant().clone()).collect());
        Self { claim, work, combined: Some(Arc::new(CombinedClaims { claims, grant })) }
    }

    /// Returns a clone of this term that is trusted only while `other` is too.
    pub(crate) fn limited_by(&self, other: &Self) -> Self {
        let grant = self.grant().limited_by([self.grant().clone(), other.grant().clone()].into());
        let combined = CombinedClaims { claims: self.claims().to_vec(), grant };
        Self { combined: Some(Arc::new(combined)), ..self.clone() }
    }

    /// Returns all claims under which the work runs.
    pub(crate) fn claims(&self) -> &[Arc<ClaimState>] {
        self.combined.as_ref().map_or_else(|| std::slice::from_ref(&self.claim), |combined| &combined.claims)
    }

    /// Returns the term of another lease of the same hold, or `None` if the hold has no lease of that name.
    /// See [`Lease::and`](crate::Lease::and).
    ///
    /// The returned term has that lease's fencing token, predecessor and notes. All terms of a hold share
    /// their tasks, and stop being trusted at the same time.
    #[must_use]
    pub fn of(&self, name: impl AsRef<str>) -> Option<Self> {
        let name = LeaseName::new(name.as_ref()).ok()?;
        let mut claims = self.claims().to_vec();
        let index = claims.iter().position(|claim| *claim.grant.name() == name)?;
        if index == 0 {
            return Some(self.clone());
        }
        // `of_claims` makes the first claim the term's own.
        claims.swap(0, index);
        Some(Self::of_claims(claims, self.work.clone()))
    }

    /// Returns whether the lease is [shared](crate::Lease::shared). If so, other replicas may hold it at the
    /// same time, with the same fencing token.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.grant().is_shared()
    }

    /// Returns the parent for the spans of the worker's start.
    pub(crate) fn start_trace(&self) -> &TraceContext {
        match self.work.leadership() {
            Some(leadership) if !leadership.takeover_trace.is_none() => &leadership.takeover_trace,
            _ => &self.claim.acquired_in,
        }
    }

    /// Returns the hooks of the service that runs in front of the worker actor, if there is one.
    pub(crate) fn interceptor(&self) -> Option<&Interceptor> {
        self.work.leadership()?.interceptor.get()
    }

    /// The name of the lease.
    #[must_use]
    pub fn name(&self) -> &LeaseName {
        self.claim.grant.name()
    }

    /// The replica that holds the lease, which is this one.
    #[must_use]
    pub fn replica(&self) -> &ReplicaId {
        self.claim.grant.replica()
    }

    /// The fencing token, to be sent with every write.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let first = node.lease("report").acquire().await?;
    /// let old_token = first.term().fence();
    /// first.release().await?;
    ///
    /// let second = node.lease("report").acquire().await?;
    /// assert!(second.term().fence() > old_token);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.claim.grant.fence()
    }

    /// How long the lease can be trusted without another renewal. Zero if it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.grant().remaining()
    }

    /// Checks that the lease can still be trusted.
    ///
    /// Each call compares the current time with the lease's local deadline, and costs about as much as
    /// reading a clock. On Linux, that clock also counts the time during which the machine slept.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let guard = node.lease("report").acquire().await?;
    /// let term = guard.term().clone();
    /// assert!(term.check().is_ok());
    ///
    /// guard.release().await?;
    /// assert!(term.check().is_err());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Lost`] if the lease can no longer be trusted.
    pub fn check(&self) -> Result<Permit, Lost> {
        self.grant().check()
    }

    /// Records that the user's code is about to be called, unless the lease is lost. Call this last: the process
    /// may have been paused since the grant, and the renewer may not have run since.
    pub(crate) fn begin_work(&self) -> Result<(), Lost> {
        self.check()?;
        self.work.begin();
        Ok(())
    }

    /// Checks that the lease can be trusted for long enough to finish an operation that takes at most
    /// `op_budget`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let guard = node.lease("report").ttl(Duration::from_secs(60)).acquire().await?;
    /// assert!(guard.term().permit(Duration::from_secs(1)).is_ok());
    /// assert!(guard.term().permit(Duration::from_secs(90)).is_err());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`PermitError`] if the lease is lost, or if it may expire before the operation has finished. Do not
    /// begin the operation then.
    pub fn permit(&self, op_budget: Duration) -> Result<Permit, PermitError> {
        self.grant().permit(op_budget)
    }

    /// Returns the lease's local state: its fencing token and its deadline. Pass it to code that only needs
    /// to check the lease.
    #[must_use]
    pub fn grant(&self) -> &Grant {
        self.combined.as_ref().map_or_else(|| self.claim.grant.grant(), |combined| &combined.grant)
    }

    /// How the previous term ended.
    ///
    /// * If [`Predecessor::work`] does not report finished work, the previous worker may have left something
    ///   half done. Repair that before you begin.
    /// * If [`Predecessor::has_stopped`] is `false`, the previous worker may still be running. Only the
    ///   fencing token then protects the resource from its writes.
    #[must_use]
    pub fn predecessor(&self) -> &Predecessor {
        &self.claim.predecessor
    }

    /// Returns the trace context in which the lease was acquired. It is empty without a
    /// [propagator](crate::observe::Propagator).
    ///
    /// A term may last for months, so link the worker's spans to this context. Use it as a parent only for
    /// spans of the takeover itself, such as the first write.
    #[must_use]
    pub fn trace(&self) -> &TraceContext {
        &self.claim.acquired_in
    }

    /// The note that the previous term left, if there is one.
    #[must_use]
    pub fn inherited(&self) -> Option<&Note> {
        self.claim.inherited.as_ref()
    }

    /// Decodes the value that the previous term left with [`Self::leave_as`], or returns `None` if there is
    /// no note. `version` is the schema version that you expect.
    ///
    /// # Errors
    /// Logs a warning and returns [`UnreadableNote`], which contains the note, if:
    ///
    /// * the note is plain bytes,
    /// * the note has another schema version, or
    /// * the value cannot be deserialized as `T`.
    ///
    /// Do not fail an actor's start with this error, because the next term would get the same note. To read
    /// several versions without a warning, use [`Note::version`] and [`Note::decode`].
    pub fn inherited_as<T: DeserializeOwned>(&self, version: u32) -> Result<Option<T>, UnreadableNote> {
        let result = self.inherited().map(|note| note.decode(version)).transpose();
        result.inspect_err(
            |error| tracing::warn!(target: "leasehold::term", lease = %self.name(), fence = %self.fence(), %error, "unreadable note"),
        )
    }

    /// Takes the value that [`warm_up`](crate::ElectionBuilder::warm_up) returned for this term.
    ///
    /// Returns `None` if no warm-up ran, if the value was already taken, or if it is not a `T`. In the last
    /// case, the value stays available, and a warning with both type names is logged.
    #[must_use]
    pub fn take_warmed<T: Send + 'static>(&self) -> Option<T> {
        self.work.leadership()?.take_warmed(self.name())
    }

    /// Reports the load of this shard to a group that
    /// [balances by load](crate::shards::ShardsBuilder::balance_by_load). In other terms, this has no effect.
    /// The value applies until the next call or the end of the term. The call sends no request to the store.
    ///
    /// Use any unit in which the loads of shards add up, such as records per second. Negative and non-finite
    /// values are ignored, and values are capped at 10³⁰.
    pub fn set_load(&self, load: f64) {
        if let Some(leadership) = self.work.leadership()
            && load.is_finite()
            && load >= 0.0
        {
            *lock(&leadership.load) = Some(load.min(MAX_LOAD));
        }
    }

    /// Returns the last load that [`Self::set_load`] has accepted, if any.
    pub(crate) fn load(&self) -> Option<f64> {
        *lock(&self.work.leadership()?.load)
    }

    /// Waits until this worker is asked to stop, and returns its grace period. A worker that is still running
    /// after that period is dropped.
    ///
    /// Select between this and the wait for the next unit of work. Keep writes out of that `select!`, because
    /// a stop would drop them halfway. A [`Consumer`](crate::feed::Consumer) does that for a feed.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use leasehold::{Position, Stopped};
    /// use std::time::Duration;
    ///
    /// let election = node.election("cleanup").lead(|term| async move {
    ///     let mut interval = tokio::time::interval(Duration::from_secs(60));
    ///     loop {
    ///         tokio::select! {
    ///             _ = term.quiescing() => break,
    ///             _ = interval.tick() => println!("cleaning up"),
    ///         }
    ///     }
    /// }).await?;
    /// election.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
    ///
    /// assert_eq!(election.stop(Duration::from_secs(10)).await, Stopped::Clean);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Repeated calls and guards
    /// Once the worker has been asked to stop, every call returns at once, unless the request was
    /// [withdrawn](Self::is_quiescing).
    ///
    /// If the term belongs to a guard, this method also returns when the term is over, with a duration of
    /// zero. The code that holds a guard cannot be cancelled, so it must stop by itself.
    pub async fn quiescing(&self) -> Duration {
        self.work.quiesce.wait().await
    }

    /// Waits until the term is over, for any reason: its worker has ended, or is being killed. This is for
    /// code outside of the worker, such as a request handler that has a clone of the term. The lease may not
    /// be released yet. Before a write, call [`check`](Self::check).
    pub async fn ended(&self) {
        // The task is aborted when the term ends, which drops the sender. If the caller stops waiting first,
        // the task returns.
        let (mut ended_tx, ended_rx) = tokio::sync::oneshot::channel::<()>();
        self.spawn(async move { ended_tx.closed().await });
        let _ = ended_rx.await;
    }

    /// Whether this worker is asked to stop.
    ///
    /// The request can be withdrawn if no other replica takes over after all. A worker that gets `false` from
    /// this method after its current unit of work can continue, and [wait for the next
    /// request](Self::quiescing).
    ///
    /// A loop that only checks this cannot stop while it waits, as on a quiet feed. Select between that wait
    /// and [`quiescing`](Self::quiescing) instead.
    #[must_use]
    pub fn is_quiescing(&self) -> bool {
        self.work.quiesce.is_asked()
    }

    /// Leaves a note for the next term. The note is stored when the lease is released. A later note replaces
    /// an earlier one.
    ///
    /// The note is lost if the term ends without a release, by a crash or an expiry. So commit an offset
    /// together with its data, in an [opened](Self::open) resource, and not only here.
    ///
    /// # Errors
    /// Returns [`NoteTooLarge`] if the note exceeds the size limit. Any earlier note is then kept. The limit
    /// is:
    ///
    /// * 256 KiB by default,
    /// * 184 KiB on Kubernetes,
    /// * 0 bytes if the lease is [shared](Self::is_shared).
    pub fn leave_note(&self, bytes: impl Into<Arc<[u8]>>) -> Result<(), NoteTooLarge> {
        self.claim.leave_note(Note::new(self.fence(), bytes)?)
    }

    /// Records how the work ended when its return value does not show it, for example when a child process
    /// exits with a non-zero status. The next term is [told how the work ended](Predecessor::work). You do
    /// not need this for work that returns an error, panics or is killed.
    pub fn work_ended(&self, how: WorkEnd) {
        self.work.set_end(how);
    }

    /// Sets whether the inherited note is passed on if the elected worker fails without leaving its own.
    pub(crate) fn keeping_note(self, keeps: bool) -> Self {
        if let Some(leadership) = self.work.leadership() {
            leadership.keep_note_after_failure(keeps);
        }
        self
    }

    /// Passes what this term inherited on to the next term. Call this if the work could not begin.
    ///
    /// The next term then gets the same [note](Self::inherited) and the same [outcome of the previous
    /// work](Predecessor::work) as this one, and the same answer from [`Predecessor::has_stopped`]. Without this
    /// call, they reach only one term. If this term leaves its own note, that note replaces the inherited one.
    ///
    /// If the work holds several leases, the call applies to all of them.
    pub fn pass_on(&self) {
        for claim in self.claims() {
            claim.pass_on();
        }
    }

    /// Leaves a value for the next term, as [`Self::leave_note`] does, together with the version of its
    /// schema. See [`Note::encode`]. The next term reads the value with [`Self::inherited_as`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let first = node.lease("import").acquire().await?;
    /// first.term().leave_as(1, &42_u64)?;
    /// first.release().await?;
    ///
    /// let second = node.lease("import").acquire().await?;
    /// assert_eq!(second.term().inherited_as::<u64>(1)?, Some(42));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`EncodeError`] if the value is too large, or would not come back from JSON as it is, like a NaN or
    /// `Some(None)`. An earlier note is kept.
    pub fn leave_as<T: Serialize + ?Sized>(&self, version: u32, value: &T) -> Result<(), EncodeError> {
        self.claim.leave_note(Note::encode(self.fence(), version, value)?)?;
        Ok(())
    }

    /// Starts a task that belongs to the term. The task runs on the worker's runtime. It is aborted when the
    /// term ends, and the lease is released after the task has ended (I6). If the term is already over, the
    /// task is dropped without being started.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let (sender, mut jobs) = tokio::sync::mpsc::channel::<u32>(8);
    /// let guard = node.lease("jobs").acquire().await?;
    /// guard.term().spawn(async move {
    ///     while let Some(job) = jobs.recv().await {
    ///         println!("running job {job}");
    ///     }
    /// });
    ///
    /// guard.release().await?;
    /// assert!(sender.is_closed(), "the task has ended with the term");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Failures and tracing
    /// If the task panics, the term ends as if the worker had panicked.
    ///
    /// With a [propagator](crate::observe::Propagator), the task's spans are children of the current span.
    /// The task does not keep that span open. If there is no current span, the task's spans are linked to the
    /// start of the term.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let work = Arc::downgrade(&self.work);
        let is_stopping = move || work.upgrade().is_some_and(|work| work.quiesce.is_pending());
        self.work.children.spawn(Box::pin(task), is_stopping);
    }

    /// Runs code that blocks, such as a synchronous database client, on its own thread, and waits for the
    /// result. The lease is [checked](Self::check) right before the code begins, and the code is given the
    /// [`Permit`].
    ///
    /// Such code cannot be ended from outside, not even by dropping this future. So the lease is not released
    /// before the code has returned (I6). If that takes too long, the lease expires. Call
    /// [`check`](Self::check) in long loops.
    ///
    /// A panic is passed on to the caller. If the caller no longer waits, the term ends as if the worker had
    /// panicked.
    ///
    /// ```
    /// # async fn example(term: &leasehold::Term) -> Result<(), leasehold::Lost> {
    /// // `write_the_old_way` stands for a call of a synchronous database client.
    /// let rows = term.spawn_blocking(|permit| write_the_old_way(permit.fence().get())).await?;
    /// # Ok(())
    /// # }
    /// # fn write_the_old_way(_fence: u64) -> usize { 1 }
    /// ```
    ///
    /// # Errors
    /// [`Lost`] if the lease was lost before the code began. The code was not run then.
    pub async fn spawn_blocking<T, F>(&self, call: F) -> Result<T, Lost>
    where
        T: Send + 'static,
        F: FnOnce(Permit) -> T + Send + 'static,
    {
        let grant = self.grant().clone();
        let result_rx = self.work.children.spawn_blocking(move || grant.check().map(call));
        let lost_error = || {
            let cause = self.grant().cause().cloned().unwrap_or(LostCause::Released);
            Lost::new(self.name().clone(), self.fence(), cause)
        };
        match result_rx.ok_or_else(lost_error)?.await {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => std::panic::resume_unwind(panic),
            // The code was not started.
            Err(_) => Err(lost_error()),
        }
    }

    /// Starts an actor that belongs to the term. The actor runs on the worker's runtime. It is killed when
    /// the term ends, and the lease is released after the actor and its linked descendants have ended (I6).
    /// This call returns before the actor's `pre_start` has run.
    ///
    /// If the actor fails, or stops because one of its linked children has failed, the term ends as if the
    /// worker had failed. If the actor stops by itself, the term continues. If `pre_start` fails, a warning
    /// is logged and the term continues too. To handle failures yourself, use
    /// [`spawn_child`](Self::spawn_child).
    ///
    /// # Errors
    /// [`SpawnErr`](ractor::SpawnErr) if the term is over.
    pub fn spawn_actor<A: ractor::Actor>(
        &self,
        actor: A,
        args: A::Arguments,
    ) -> Result<ractor::ActorRef<A::Msg>, ractor::SpawnErr> {
        self.work.children.spawn_actor(actor, args, None)
    }

    /// Like [`spawn_actor`](Self::spawn_actor), but a failure of the actor does not end the term. `on_end` is
    /// called once when the actor has ended: if it stopped, was killed, failed, panicked or did not start. It
    /// is not called once the term is over.
    ///
    /// `on_end` must not block. Use it to notify the worker, with a cast or through a channel. If `on_end`
    /// panics, the term ends as if the worker had panicked.
    ///
    /// # Errors
    /// [`SpawnErr`](ractor::SpawnErr) if the term is over.
    pub fn spawn_child<A: ractor::Actor>(
        &self,
        actor: A,
        args: A::Arguments,
        on_end: impl FnOnce(WorkerOutcome) + Send + 'static,
    ) -> Result<ractor::ActorRef<A::Msg>, ractor::SpawnErr> {
        self.work.children.spawn_actor(actor, args, Some(Reply::new(on_end)))
    }

    /// Reports that the worker is making progress, so that it is not considered stuck.
    ///
    /// Call this periodically in two cases:
    ///
    /// * The worker blocks its thread for longer than the ttl.
    /// * [`max_silence`](crate::ElectionBuilder::max_silence) is set, and the worker's future, or an actor's
    ///   handling of one message, runs for longer than that limit.
    pub fn heartbeat(&self) {
        self.work.liveness.heartbeat();
    }

    /// Reports that a fenced resource refused this term's fencing token as stale. The term ends now. An
    /// [opened](Self::open) resource does this by itself.
    ///
    /// Releasing the lease then raises the store's token counter above the token that the resource has
    /// accepted, so the next term, in any process, can write again. This repairs a store that has lost its
    /// counter.
    ///
    /// If the accepted token is implausibly high, the resource's record of it is corrupt, and you must repair
    /// that record by hand.
    pub fn outranked(&self, stale: Stale) {
        self.claim.report_outranked(stale);
    }
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Term({:?}, after {:?})", self.claim.grant, self.claim.predecessor.end_reason())
    }
}

/// Supplies the fencing token for a write, and the [remaining](Term::remaining) time as its limit. Fails once
/// the term is over.
impl Writer for Term {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        self.grant().present()
    }

    fn issuer(&self) -> Option<&LeaseName> {
        Some(self.name())
    }

    fn live_grant(&self) -> Option<&Grant> {
        Some(self.grant())
    }

    fn is_shared(&self) -> bool {
        self.grant().is_shared()
    }

    fn listener(&self) -> ListenerId {
        self.grant().listener()
    }
}

impl From<&Term> for Fence {
    fn from(term: &Term) -> Self {
        term.fence()
    }
}
