//! [`Fenced`], an in-process resource that checks fencing tokens.
//!
//! The resource remembers its high-water *mark*, the highest token it has accepted. The type [`Mark`] holds
//! no token: it is the key (resource and lease name) under which that token is stored.

use crate::{
    node::{Node, context::Context, error::StartError},
    observe::event::Happening,
};
use leasehold_core::{
    Admit, Fence, FencedError, Mark, Writer, fenced::compare, internal::refusals::ListenerId,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{fmt, marker::PhantomData};
use tokio::sync::oneshot;

/// A value in an actor that remembers the highest accepted fencing token, and refuses writes with lower ones.
///
/// Use it on the receiving side of a server, for a value that lives in this process. It knows nothing of other
/// processes, so open a connection to a device with [`Term::open_actor`](crate::Term::open_actor) instead.
/// Clones are cheap, and share the same resource.
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use leasehold::{Fence, FencedError, Node};
/// # let node = Node::connect("memory:").await?;
/// let ledger = node.fenced("ledger", "invoice-run", Vec::new()).await?;
/// ledger.write(Fence::new(2)?, |lines| lines.push("by the new holder")).await?;
///
/// // The former holder wakes up from a pause, and still has the older token.
/// let late = ledger.write(Fence::new(1)?, |lines| lines.push("by one who woke up too late")).await;
/// assert!(matches!(late, Err(FencedError::Stale(stale)) if stale.highest == Fence::new(2)?));
/// # Ok(())
/// # }
/// ```
///
/// # What is guaranteed
/// No write is carried out with a lower fencing token than an earlier write. The actor compares and writes in
/// one step.
///
/// # What is not guaranteed
/// The *mark*, which is the highest accepted token, is lost when the actor ends, unless it is
/// [durable](Node::fenced_durable). A resource that several processes write to, such as a file, needs a mark
/// of its own: see `leasehold::fence` for files and databases.
pub struct Fenced<R> {
    actor: ActorRef<FencedMsg<R>>,
    mark: Mark,
}

/// The resource's actor has ended.
#[derive(Debug, thiserror::Error)]
#[error("the resource's actor has ended, because its node was stopped or a write panicked")]
struct ActorGone;

/// Runs the caller's write if it is given the resource, and sends the result or the error to the caller.
type Write<R> = Box<dyn FnOnce(Result<&mut R, FencedError>) + Send>;

/// One write: its fencing token, and a function that receives the resource or the error.
pub(crate) struct FencedMsg<R> {
    fence: Fence,
    /// The node of the writer, to which the caller reports a refusal.
    listener: ListenerId,
    write: Write<R>,
}

#[cfg(feature = "cluster")]
impl<R: Send + 'static> ractor::Message for FencedMsg<R> {}

/// The actor that owns the resource, and runs its writes one at a time.
struct FencedActor<R>(PhantomData<fn() -> R>);

/// Where the highest accepted token is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MarkStorage {
    /// Only in the actor.
    Memory,
    /// Also in the store, so that it outlives the process.
    Durable,
}

struct FencedState<R> {
    ctx: Context,
    mark: Mark,
    resource: R,
    /// The highest token known to be accepted; `None` before the first write.
    highest: Option<Fence>,
    storage: MarkStorage,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<R: Send + 'static> Actor for FencedActor<R> {
    type Msg = FencedMsg<R>;
    type State = FencedState<R>;
    type Arguments = FencedState<R>;

    async fn pre_start(
        &self,
        _: ActorRef<FencedMsg<R>>,
        state: FencedState<R>,
    ) -> Result<FencedState<R>, ActorProcessingErr> {
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<FencedMsg<R>>,
        FencedMsg { fence, listener, write }: FencedMsg<R>,
        state: &mut FencedState<R>,
    ) -> Result<(), ActorProcessingErr> {
        match state.admit(fence, listener).await {
            Ok(()) => write(Ok(&mut state.resource)),
            Err(error) => write(Err(error)),
        }
        Ok(())
    }
}

impl<R> FencedState<R> {
    /// Accepts and remembers a fencing token, unless a higher one was accepted before. A token below
    /// `highest` is reported in a span and an event, unless its writer does that on this node. With a durable
    /// mark, the store must accept a new token too.
    async fn admit(&mut self, fence: Fence, listener: ListenerId) -> Result<(), FencedError> {
        if let Err(error) = compare(self.highest, fence) {
            if let FencedError::Stale(stale) = error
                && listener != self.ctx.refusal_listener()
            {
                let Mark { resource, lease } = &self.mark;
                let origin = self.ctx.origins.of(lease, fence);
                self.ctx.traces.record_refused_write(lease, resource, &stale, &origin);
                let resource = resource.as_str().into();
                self.ctx.events.emit(lease, Some(fence), Happening::StaleRefused { resource, stale });
            }
            return Err(error);
        }

        if self.storage == MarkStorage::Durable && self.highest != Some(fence) {
            self.raise_stored_mark(fence).await?;
        }
        self.highest = Some(fence);
        Ok(())
    }

    /// Raises the mark in the store. If the store has a higher one, remembers that, so that further stale
    /// writes are refused without a request.
    async fn raise_stored_mark(&mut self, fence: Fence) -> Result<(), FencedError> {
        match self.ctx.store.admit(&self.mark, fence).await {
            Admit::Accepted => Ok(()),
            Admit::Stale(stale) => {
                self.highest = Some(stale.highest);
                Err(stale.into())
            }
            // Even if the store did raise the mark, the resource was not written. So report a definite
            // failure, and not an unknown outcome.
            Admit::Refused(error) | Admit::Unknown(error) => {
                Err(FencedError::failed(error.with_unknown(false)))
            }
        }
    }
}

impl<R: Send + 'static> Fenced<R> {
    /// Runs `write` if the writer's fencing token is at least as high as every accepted one, and remembers
    /// the token.
    ///
    /// Writes run one after another, so `write` must not block for long. Once the returned future has been
    /// polled, dropping it does not cancel the write. If `write` panics, the resource is lost.
    ///
    /// # Errors
    /// Returns a [`FencedError`] if the write was refused or did not complete. The resource is unchanged
    /// unless the error is `Unknown`, which means that `write` panicked or the node was stopped.
    pub async fn write<T: Send + 'static>(
        &self,
        writer: impl Writer,
        write: impl FnOnce(&mut R) -> T + Send + 'static,
    ) -> Result<T, FencedError> {
        let (fence, _) = self.mark.present(&writer)?;
        let (result_tx, result_rx) = oneshot::channel();
        let write_and_reply: Write<R> = Box::new(move |resource| drop(result_tx.send(resource.map(write))));
        self.actor
            .cast(FencedMsg { fence, listener: writer.listener(), write: write_and_reply })
            .map_err(|_| FencedError::failed(ActorGone))?;
        let result = result_rx.await.map_err(|_| FencedError::unknown(ActorGone))?;
        // A bare token would only log the refusal again.
        if let Err(FencedError::Stale(stale)) = &result
            && writer.listener() != ListenerId::default()
        {
            writer.refused(&self.mark, *stale);
        }
        result
    }
}

impl Node {
    /// Wraps `resource` in an actor that checks the fencing tokens of `lease`, and lives as long as the node.
    /// `name` identifies the resource in events and traces. See [`Fenced`] for an example.
    ///
    /// # Errors
    /// [`StartError`] for an invalid name, or if the node was stopped.
    pub async fn fenced<R: Send + 'static>(
        &self,
        name: impl AsRef<str>,
        lease: impl AsRef<str>,
        resource: R,
    ) -> Result<Fenced<R>, StartError> {
        self.spawn_fenced(Mark::new(name, lease)?, resource, MarkStorage::Memory).await
    }

    /// Like [`fenced`](Self::fenced), but saves the highest accepted token in the node's store, so that it
    /// outlives this process. Use this for a resource that the next process opens again, while a former
    /// holder may still have an old fencing token.
    ///
    /// The first write with each new token checks and saves that token in the store. If the store does not
    /// answer, that write fails, and nothing is written. Only one process at a time may have the resource
    /// open; otherwise another process could write between the store's answer and the write.
    ///
    /// # Errors
    /// Like [`fenced`](Self::fenced).
    pub async fn fenced_durable<R: Send + 'static>(
        &self,
        name: impl AsRef<str>,
        lease: impl AsRef<str>,
        resource: R,
    ) -> Result<Fenced<R>, StartError> {
        self.spawn_fenced(Mark::new(name, lease)?, resource, MarkStorage::Durable).await
    }

    async fn spawn_fenced<R: Send + 'static>(
        &self,
        mark: Mark,
        resource: R,
        storage: MarkStorage,
    ) -> Result<Fenced<R>, StartError> {
        let state =
            FencedState { ctx: self.context().clone(), mark: mark.clone(), resource, highest: None, storage };
        let actor = self.spawn(FencedActor(PhantomData), state).await?;
        Ok(Fenced { actor, mark })
    }
}

impl<R> Clone for Fenced<R> {
    fn clone(&self) -> Self {
        Self { actor: self.actor.clone(), mark: self.mark.clone() }
    }
}

impl<R> fmt::Debug for Fenced<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fenced")
    }
}
