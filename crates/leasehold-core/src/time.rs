//! Clocks, lease timing, retry back-off, and statistics on runtime stalls.

pub mod backoff;
pub mod clock;
pub mod stalls;
pub mod timing;
