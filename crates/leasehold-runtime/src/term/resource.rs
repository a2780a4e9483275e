//! Resources that a term opens, so that its reads are conclusive and its writes are fenced.
//!
//! Begin with [`Term::open`](crate::Term::open) and an adapter of the module `leasehold::fence`. For another
//! server, write an actor for [`Term::open_actor`](crate::Term::open_actor), or implement [`Resource`].

pub use crate::term::{OnFailure, OpenedActor};
pub use leasehold_core::resource::{Access, Request, Resource};
