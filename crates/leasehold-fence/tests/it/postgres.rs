//! Writes to the user's own database, on real servers.

mod contract;
mod fenced;
mod once;
#[cfg(feature = "sqlx")]
mod sqlx;
mod support;
mod triggers;
