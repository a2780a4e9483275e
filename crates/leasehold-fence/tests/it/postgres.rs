//! Writes to the user's own database, on real servers.

mod contract;
mod fenced;
mod once;
mod opened;
mod outcomes;
mod refusals;
#[cfg(feature = "sqlx")]
mod sqlx;
pub(crate) mod support;
mod takeover;
mod triggers;
pub(crate) mod upgrade;
