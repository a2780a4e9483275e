//! Clocks, lease timing, retry back-off, and statistics on runtime stalls.

pub mod backoff;
pub(crate) mod clock;
pub(crate) mod stalls;
pub mod timing;
