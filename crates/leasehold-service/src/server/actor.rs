//! Type erasure for a served actor's messages, so that the rest of the server need not be generic.

use crate::{
    Reason, ServiceMessage,
    reply::{self, Port},
};
use leasehold_runtime::{
    Notice, Worker,
    extension::{HandlerActor, Notices, Plain},
    ractor::{Actor, ActorCell},
};
use std::{
    any::Any,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem::discriminant,
};

/// A boxed value of the actor's message type.
pub(super) type ActorMessage = Box<dyn Any + Send>;

/// The type-erased operations on the messages of one type of actor.
#[derive(Clone, Copy)]
pub(crate) struct Adapter {
    /// Decodes a request into a message whose [`Reply`](crate::Reply) answers through the given port.
    pub(super) decode: fn(&[u8], Port) -> Result<ActorMessage, Reason>,
    /// Puts a decoded message into the actor's mailbox.
    pub(super) send: fn(&ActorCell, ActorMessage),
    /// Sends a lifecycle notice to the actor. Returns `false` if the actor has no message for that notice.
    pub(super) notify: fn(&ActorCell, Notice) -> bool,
    /// Returns a hash of the message's enum discriminant.
    pub(super) variant: fn(&dyn Any) -> u64,
    /// Returns whether the message belongs to a call that was cancelled or refused while in the mailbox, and
    /// so must be skipped. Always `false` if the message cannot be inspected.
    pub(super) is_withdrawn: fn(&dyn Any) -> bool,
    /// `false` if the worker is a plain future that only publishes events.
    pub(super) has_actor: bool,
}

/// The worker for an actor whose messages are a [`ServiceMessage`].
pub(crate) type ServiceWorker<A> = Plain<A, ServiceNotices>;

/// Converts notices with [`ServiceMessage::notice`].
pub(crate) struct ServiceNotices;

impl<M: ServiceMessage> Notices<M> for ServiceNotices {
    fn message(notice: Notice) -> Option<M> {
        M::notice(notice)
    }
}

impl Adapter {
    /// Returns the adapter for an actor whose requests contain their [`Reply`](crate::Reply).
    pub(crate) fn of_actor<A: Actor<Msg: ServiceMessage>>() -> Self {
        let decode = |json: &[u8], port| match reply::decode_request(json, port)? {
            (_, Some(unused_port)) if !unused_port.is_cast() => {
                Err(Reason::Malformed("the request has no `Reply`, so it must be sent with `tell`".into()))
            }
            (request, _) => Ok(Box::new(A::Msg::request(request)) as ActorMessage),
        };
        let is_withdrawn = |message: &dyn Any| {
            message.downcast_ref().and_then(A::Msg::as_request).is_some_and(reply::is_withdrawn)
        };
        Self { is_withdrawn, ..Self::of_worker::<ServiceWorker<A>>(decode) }
    }

    /// Returns the adapter for the root of a tree, which gets no notices.
    pub(crate) fn of_tree<A: Actor<Msg: ServiceMessage>>() -> Self {
        Self { notify: |_, _| false, ..Self::of_actor::<A>() }
    }

    /// Returns the adapter for entities (virtual actors). Their calls go straight to a handler, and are not
    /// decoded here.
    pub(crate) fn of_handler() -> Self {
        Self::of_worker::<HandlerActor>(|_, _| Err(Reason::NotReady))
    }

    /// Returns the adapter for a future that only publishes.
    pub(crate) fn without_actor() -> Self {
        let decode =
            |_: &[u8], _| Err(Reason::Malformed("the leader only publishes, and takes no calls".into()));
        Self { has_actor: false, ..Self::of_worker::<HandlerActor>(decode) }
    }

    /// Returns the defaults for the worker `W`, which the other constructors adjust.
    fn of_worker<W: Worker>(decode: fn(&[u8], Port) -> Result<ActorMessage, Reason>) -> Self {
        Self {
            decode,
            // Sending fails only if the actor is stopping. The error is ignored, because the end of the term
            // refuses all calls that have not run.
            send: |actor, message| {
                if let Ok(message) = message.downcast::<W::Msg>() {
                    let _ = actor.send_message(*message);
                }
            },
            notify: |actor, notice| {
                let Some(message) = W::wanted_notice(notice) else { return false };
                let _ = actor.send_message(message);
                true
            },
            variant: |message| {
                let variant = message.downcast_ref::<W::Msg>().map(discriminant);
                BuildHasherDefault::<DefaultHasher>::new().hash_one(variant)
            },
            is_withdrawn: |_| false,
            has_actor: true,
        }
    }
}
