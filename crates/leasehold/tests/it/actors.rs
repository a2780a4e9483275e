//! The actors over a store with faults, under tokio's paused clock: an hour of leases takes milliseconds.
//!
//! One theme a module. Comments name the invariants (I…) and the cases (B…) that a test is about.

mod access;
mod admission;
mod arrivals;
mod blocking;
mod clockwork;
mod contention;
mod descendants;
mod drains;
mod elections;
mod electors;
mod fenced;
mod forgetting;
mod guards;
mod handoffs;
mod holds;
mod lasting_failures;
mod late_guards;
mod late_starts;
mod long_waits;
mod losses;
mod metered;
mod mistakes;
mod notices;
mod observations;
mod overdue;
mod queues;
mod refusals;
mod renewals;
mod resources;
mod round_trips;
mod runtimes;
mod schedules;
mod scoped;
mod several;
mod shards;
mod sharing;
mod shutdown;
pub(crate) mod stage;
mod stop_results;
pub(crate) mod threads;
mod tree;
mod unknown;
mod wait_limits;
mod watching;
mod workers;
