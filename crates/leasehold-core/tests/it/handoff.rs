//! The handoff: its messages, its machines one by one, and both machines together in every order of events.

mod common;
mod model;
mod preference;
mod successor;
mod term_end;
mod wire;
