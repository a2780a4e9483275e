//! Writes to the user's own database, on real servers.

mod contract;
mod fenced;
mod once;
mod outcomes;
#[cfg(feature = "sqlx")]
mod sqlx;
pub(crate) mod support;
mod takeover;
mod triggers;
pub(crate) mod upgrade;
