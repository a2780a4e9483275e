//! Writes to the user's own database, on real servers.

mod contract;
mod fenced;
mod once;
mod support;
mod triggers;
