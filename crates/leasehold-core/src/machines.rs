//! The state machines of a lease, and a holder's read-only views of their state (`grant`, `standing`).
//!
//! A state machine reads no clock and does no I/O: it takes an event and the time, and returns actions for
//! its caller to carry out.

pub mod campaign;
pub(crate) mod grant;
pub(crate) mod handoff;
pub(crate) mod standing;
pub mod tenure;
pub mod term_end;
