//! Fault injection between a program and its store.
//!
//! * [`FaultyStore`] is an in-process wrapper for any store. It delays or loses requests and answers, hangs,
//!   fails or panics.
//! * [`Proxy`] forwards real TCP connections. It delays, discards or truncates their bytes, or resets them,
//!   either immediately or when the client sends a given command.

mod fault;
mod ledgers;
mod plan;
mod proxy;
mod store;

pub use fault::Fault;
pub use plan::{Faults, Mix};
pub use proxy::{Direction, Framing, Proxy};
pub use store::FaultyStore;
