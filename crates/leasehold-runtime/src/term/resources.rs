//! Opens resources for a term (I34).
//!
//! Requests run in their callers' tasks. All handles of one name share an `entry`, which counts their writes
//! in doubt, and a `keeper`, the actor that settles those and supervises a user's actor. `link` connects a
//! handle to both.

mod entry;
mod keeper;
mod link;
mod opened_actor;

pub(super) use entry::Resources;
pub use keeper::OnFailure;
pub use opened_actor::OpenedActor;

use super::Term;
use crate::health::reachability::{ConsumerMonitor, Monitor, Probe};
use entry::Kind;
use leasehold_core::{
    FencedError, Mark,
    internal::feed::destination::Destination,
    resource::{Access, Keeping, Resource},
};
use link::Link;
use ractor::Actor;
use std::{any::TypeId, sync::Arc};

impl Term {
    /// Opens a resource for this term, and returns its handle. Call this before you read what you will change.
    ///
    /// `name` identifies the resource's mark, together with the lease. All terms must use the same name for
    /// the same data. The module `leasehold::fence` has resources for PostgreSQL, Redis and SQLite, with examples.
    ///
    /// To follow a feed, use a [`Consumer`](crate::feed::Consumer), which opens its database itself.
    ///
    /// # Guarantees
    /// * Once this has returned, no write of a former term takes effect.
    /// * A write through the handle that was dropped, or has returned [`FencedError::Unknown`], is settled
    ///   before the next request begins. So after any error, read again: the result is conclusive.
    /// * That holds across all handles of this name and term, so a restarted actor can open it again.
    /// * The term ends if the resource refuses its token, or if a write cannot be settled.
    /// * The handle works until the worker and its draining descendants have ended.
    ///
    /// # Several leases
    /// In work that holds [several names](crate::Lease::and), the resource is fenced by each of them, also by
    /// the shared ones. So the next holder of any of those names waits for a late write, or the write is
    /// refused. Every holder must open the data under the same `name`. Two cases are not covered:
    ///
    /// * A lock that the work takes by a separate call is not included. Take all names in one call.
    /// * An adapter of your own must compare all of [`Access::tokens`]. If it compares only the term's own
    ///   token, the other names do not protect its data. The same holds for [`open_actor`](Self::open_actor).
    ///
    /// # Outages
    /// Opening and later requests wait for a resource that cannot be reached, and log a warning. Holds and
    /// scheduled jobs cannot hand over, so each of their waits fails after a minute. In a stop, waits fail
    /// halfway to its deadline, but after 2 s at the earliest.
    ///
    /// A replica that has been unable to use the resource for 7 s is unfit, and an election or a group hands
    /// its work to a fit one. With the adapters of `leasehold::fence`, that includes a refused login, a missing
    /// right and a read-only session, but no error of your own statements. Under a
    /// [`LeaderGuard`](crate::LeaderGuard), the work moves only when you then drop the guard. The resources of
    /// a job with [`led_by`](crate::schedule::ScheduleBuilder::led_by) count for its election.
    ///
    /// A fault of all replicas moves nothing if it begins for them within about 5 s, and ends within about
    /// 10 s. But a replica watches only the first 64 names, and only from its first term on. So such a fault
    /// can move work once to each standby that has not led lately. If the resource's probe cannot see the fault,
    /// that repeats every two minutes.
    ///
    /// An election or a group keeps `resource` for up to an hour after the term, to probe it. So anything that
    /// must close with the term belongs in the handle, or in an [actor](Self::open_actor).
    ///
    /// # Errors
    /// * [`FencedError::Stale`] if the resource has accepted a higher token. The next term gets one above it.
    /// * [`FencedError::Lost`] if the term is over, and [`FencedError::Shared`] in a shared hold.
    /// * [`FencedError::Failed`] for an invalid name, a name of [`open_actor`](Self::open_actor), more than
    ///   1,024 names in one term, a wait that was given up, or a lasting fault such as a missing table.
    pub async fn open<R: Resource>(
        &self,
        name: impl AsRef<str>,
        resource: R,
    ) -> Result<R::Handle, FencedError> {
        let resource = Arc::new(resource);
        let link = Link::new(self, name.as_ref(), Kind::Adapter, Some(resource.clone()))?;
        let access = Access::new(link.clone());
        // The box keeps the adapter's future out of that of each worker.
        link.trace_open(Box::pin(async {
            link.wait_until_settled().await?;
            access.retry(|| resource.open(access.clone())).await
        }))
        .await
    }

    /// [Opens](Self::open) a database and begins a transaction, in one step. Use it under a short lock, whose work is one
    /// transaction. On PostgreSQL, that saves a round trip and a commit.
    ///
    /// The transaction sees all that former terms have committed. Once it commits, no write of theirs takes effect. If it
    /// rolls back, one still may, so act on what it has read only after its commit. Until it ends, the term's other
    /// transactions under this `name` may wait for it.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub async fn begin<D: Destination>(
        &self,
        name: impl AsRef<str>,
        database: D,
    ) -> Result<D::Transaction, FencedError> {
        let database = Arc::new(database);
        let link = Link::new(self, name.as_ref(), Kind::Adapter, Some(database.clone()))?;
        let access = Access::new(link.clone());
        link.trace_open(Box::pin(async {
            link.wait_until_settled().await?;
            // A lazy opening has not asked the database, so it must not count as an answer.
            let opened = match database.open_lazily(access.clone()) {
                Some(opened) => opened,
                None => access.retry(|| database.open(access.clone())).await?,
            };
            D::begin(&opened, None).await
        }))
        .await
    }

    /// Starts your own actor as a resource of this term, and returns when its `pre_start` has succeeded. If
    /// the term has an actor of this `name` already, that one is returned, and the other arguments are unused.
    ///
    /// The actor outlives the worker's `post_stop`, and is killed before the lease is released. Its own
    /// `post_stop` does not run then. It must keep three rules:
    ///
    /// 1. `pre_start` presents the token to the server, which from then on refuses lower ones.
    /// 2. A handler awaits its write, which carries the token, before it replies or returns.
    /// 3. A handler that gets no answer, or a refusal, returns an error.
    ///
    /// In work that holds several leases, rules 1 and 2 apply to each of [`Access::tokens`].
    ///
    /// An error that is or wraps a [`Stale`](crate::Stale) ends the term, and makes the next token high
    /// enough. After [`FencedError::Unknown`], `pre_start` is repeated with a new actor from `make`.
    ///
    /// ```
    /// use leasehold::ractor::{Actor, ActorRef, RpcReplyPort};
    /// use leasehold::resource::{Access, OnFailure};
    /// use leasehold::{BoxError, Fenced, Node};
    ///
    /// /// The field stands for the client of a device that compares tokens.
    /// struct Press(Fenced<Vec<u32>>);
    ///
    /// impl Actor for Press {
    ///     type Msg = (u32, RpcReplyPort<()>);
    ///     type State = Access;
    ///     type Arguments = Access;
    ///
    ///     async fn pre_start(&self, _: ActorRef<Self::Msg>, access: Access) -> Result<Access, BoxError> {
    ///         self.0.write(&access, |_| ()).await?;
    ///         Ok(access)
    ///     }
    ///
    ///     async fn handle(
    ///         &self,
    ///         _: ActorRef<Self::Msg>,
    ///         (serial, reply): Self::Msg,
    ///         access: &mut Access,
    ///     ) -> Result<(), BoxError> {
    ///         self.0.write(&*access, move |stamps| stamps.push(serial)).await?;
    ///         // The caller may have left, which is no failure.
    ///         let _ = reply.send(());
    ///         Ok(())
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let node = Node::connect("memory:").await?;
    /// # let device = node.fenced("press", "stamping", Vec::new()).await?;
    /// let guard = node.lease("stamping").acquire().await?;
    /// let make = move |access| (Press(device.clone()), access);
    /// let press = guard.term().open_actor("press", OnFailure::EndTerm, make).await?;
    /// press.call(|reply| (7, reply)).await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Any other error of `pre_start`, and those of [`open`](Self::open). It also fails if the name is open
    /// as another type of resource.
    pub async fn open_actor<A: Actor>(
        &self,
        name: impl AsRef<str>,
        on_failure: OnFailure,
        make: impl Fn(Access) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Result<OpenedActor<A::Msg>, FencedError> {
        let link = Link::new(self, name.as_ref(), Kind::Actor(TypeId::of::<A>()), None)?;
        let spec = keeper::ChildSpec::new(link.clone(), on_failure, make);
        link.trace_open(Box::pin(link.start_actor(spec))).await?;
        link.check()?;
        Ok(OpenedActor::new(link))
    }

    /// Makes the replica unfit while `probe` fails. Returns `None` unless the work counts for an election.
    pub(crate) fn monitor(&self, mark: &Mark, probe: Arc<dyn Probe>) -> Option<Arc<Monitor>> {
        let runtime = self.work.children.worker_runtime();
        self.work.monitors()?.watch(mark, probe, runtime, &self.claim.resource_telemetry)
    }

    /// Returns what watches a consumer's stalls, under the same condition.
    pub(crate) fn consumer_monitor(&self, mark: &Mark) -> Option<Arc<ConsumerMonitor>> {
        let runtime = self.work.children.worker_runtime();
        self.work.monitors()?.watch_consumer(mark, runtime, &self.claim.resource_telemetry)
    }
}
