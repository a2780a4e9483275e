//! Clocks, and the durations of a lease.

pub mod backoff;
pub mod clock;
pub mod stalls;
pub mod timing;
