//! Events and measurements of leases, for logs, metrics and traces.
//!
//! Do not base decisions on them, because they may be out of date when you read them. To find out whether a
//! lease is still held, call [`Term::check`](crate::Term::check) instead.

pub(crate) mod ambient;
pub(crate) mod cause;
pub(crate) mod event;
pub(crate) mod failure;
pub(crate) mod incidents;
pub(crate) mod lasting_failures;
pub(crate) mod measurement;
pub(crate) mod origins;
pub(crate) mod probe;
pub(crate) mod resources;
pub(crate) mod sightings;
pub(crate) mod spans;
pub(crate) mod standing;
pub(crate) mod stored_errors;
pub(crate) mod subscriber;
pub(crate) mod telemetry;
pub(crate) mod vitals;

pub use self::{
    event::{Event, Happening, WorkerOutcome},
    measurement::Measurement,
    spans::Propagator,
    standing::{Standings, Stood},
};
pub use leasehold_core::{JeopardyCause, LostCause, Standing};
