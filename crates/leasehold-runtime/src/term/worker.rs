//! Workers: the code that runs while a lease is held.
//!
//! A worker is a child of the *renewer*, the actor that keeps its lease alive. If the renewer ends for any
//! reason, ractor kills the worker directly, without a message that could wait in a mailbox (I5 in
//! `docs/invariants.md`). A [`Tree`], or a worker with linked children, is killed by a drop guard of the
//! renewer instead, which first records its descendants so that they can be awaited.

mod before_work;
mod dependent;
mod factory;
mod once;
mod result;
mod started;
mod task;
mod tree;
mod watched;

pub(crate) use before_work::BeforeWork;
pub(crate) use dependent::DependentFactory;
pub(crate) use factory::{ActorFactory, SpawnedWorker, WorkerFactory};
pub(crate) use once::{ResultSlot, SharedError, once};
pub use result::{BoxError, WorkResult};
pub(crate) use started::LocalWorker;
pub(crate) use task::{TaskFactory, Work};
pub use tree::Tree;
pub(crate) use tree::TreeFactory;

use crate::term::Notice;

/// An actor that runs while a lease is held, and gets its [notices](Notice). Any other actor can run as a
/// [`Tree`].
///
/// The actor is spawned for each term, with its own [`Term`](crate::Term), and ends with the term. The actor
/// can end the term by stopping itself (`myself.stop(None)`). Then the lease is released. `post_stop` does
/// not run if the actor is killed, so do not rely on it.
///
/// The actor has started when its `post_start` has returned. Only then is a handoff complete. If the actor
/// exits earlier without leaving a note, the next term gets the [inherited](crate::Term::inherited) one.
///
/// ```
/// use leasehold::{Notice, Term, Worker};
/// use ractor::{Actor, ActorProcessingErr, ActorRef};
///
/// struct Indexer;
/// enum IndexerMsg { Index, Lease(Notice) }
/// # #[cfg(feature = "cluster")]
/// # impl ractor::Message for IndexerMsg {}
///
/// # #[cfg_attr(feature = "async-trait", ractor::async_trait)]
/// impl Actor for Indexer {
///     type Msg = IndexerMsg;
///     type State = Term;
///     type Arguments = Term;
///
///     async fn pre_start(&self, me: ActorRef<IndexerMsg>, term: Term) -> Result<Term, ActorProcessingErr> {
///         me.cast(IndexerMsg::Index)?;
///         Ok(term)
///     }
///
///     async fn handle(
///         &self,
///         me: ActorRef<IndexerMsg>,
///         msg: IndexerMsg,
///         term: &mut Term,
///     ) -> Result<(), ActorProcessingErr> {
///         match msg {
///             IndexerMsg::Index => {
///                 let permit = term.check()?;
///                 // Index one document here, and send `permit.fence()` with the write.
///                 # let _ = permit;
///             }
///             IndexerMsg::Lease(Notice::Quiesce { done, .. }) => {
///                 // `None` leaves no note for the next term.
///                 let _ = done.send(None);
///                 me.stop(None);
///             }
///             IndexerMsg::Lease(_) => {}
///         }
///         Ok(())
///     }
/// }
///
/// impl Worker for Indexer {
///     fn notice(notice: Notice) -> IndexerMsg { IndexerMsg::Lease(notice) }
/// }
/// ```
pub trait Worker: ractor::Actor {
    /// Converts a message from the lease into the actor's own message type.
    fn notice(notice: Notice) -> Self::Msg;

    /// Converts a notice, or returns `None` to drop it. `leasehold::service` overrides this for actors that
    /// take no notices.
    #[doc(hidden)]
    #[must_use]
    fn wanted_notice(notice: Notice) -> Option<Self::Msg> {
        Some(Self::notice(notice))
    }
}
