//! The protocol of a [handoff](crate::handoff).
//!
//! Two pure state machines, the leader's [`TermEnd`](crate::term_end::TermEnd) and the candidate's
//! [`Successor`], exchange [`HandoffMessage`]s.
//!
//! # Map
//! * [`Ask`] and [`Plan`]: the request for a handoff, and how long each step may take.
//! * [`HandoffMessage`], [`MessageKind`]: the messages; [`wire`]: their encoding; [`request`]: requesting a
//!   handoff by message; [`follow`]: subscribing to the handoffs of a term.
//! * [`Preference`]: when leadership moves to a candidate of higher priority without a request.
//! * [`Ending`]: how a handoff ended. The leader's side is part of the [end of a term](crate::term_end).
//! * [`Successor`]: the candidate's side, which turns [`successor::Event`]s into [`successor::Action`]s.

pub mod ask;
pub mod ending;
pub mod follow;
pub mod id;
pub mod message;
pub mod plan;
pub mod preference;
pub mod request;
pub mod step;
pub mod successor;
pub mod wire;

pub use ask::{Ask, Otherwise, Refusal, To};
pub use ending::{Ending, Kept, Vacated};
pub use id::HandoffId;
pub use message::{HandoffMessage, MessageKind};
pub(crate) use plan::LONGEST;
pub use plan::Plan;
pub use preference::Preference;
pub use step::Step;
pub use successor::Successor;
