//! The pure state machines, and what a holder knows from them.

pub mod campaign;
pub mod grant;
pub(crate) mod handoff;
pub mod standing;
pub mod tenure;
pub mod term_end;
