//! The hooks by which a service stands between a term and its actor.

use super::Notice;
use ractor::ActorCell;
use std::any::Any;

/// What happens to the actor of a term.
#[derive(Debug)]
pub enum Intercepted {
    /// The actor has started, and `Inherited`, if there is a note, is in its mailbox.
    Started(ActorCell),
    /// A `Quiesce` or `Resume`, which the receiver must pass on.
    Notice(Notice),
}

/// Sees each message of a term's actor.
pub trait Gate: Send + Sync {
    /// The message has left the mailbox. Returns whether the actor is to handle it.
    fn enter(&self, message: &dyn Any) -> bool;

    /// The message was skipped, or handled without an error.
    fn leave(&self);
}
