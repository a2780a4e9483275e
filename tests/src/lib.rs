//! Shared pieces of the whole-system tests: real processes, real signals, a real resource, a real store.
//!
//! # Map
//! * [`Site`]: one test's own store, on each kind of [`Backend`], with the [`Server`] that keeps it; [`on_every_store!`] and its like
//!   run a test on many of them.
//! * [`Replica`]: a running `replica`, the small real program that is held, paused, killed and listened to. It obeys
//!   an [`Order`] a line, and what it does comes back as [`Said`].
//! * [`FencedLog`]: the resource that replicas write to, served over TCP by the test.
//! * [`Effects`]: what the jobs of schedules did, in a database of the test's own.
//! * [`Errand`]: a leader is asked to hand over, from outside; [`Wire`]: a way to the store that can be cut.
//! * [`WallClock`], [`FullDisk`]: what one replica's system tells it, at the test's command.
//! * [`History`]: all that was said and done, for the checkers of the testkit.
//! * `canary`: a password that all stores with a server are opened with, and that no process may write anywhere.
//! * [`Log`], [`Deadline`]: waiting for things that happen, never for time to pass.
//!
//! Every stamp is of the host's boot clock, which all processes of the host share.

mod backend;
mod canary;
mod deadline;
mod effects;
mod errand;
mod fenced_log;
mod history;
mod log;
mod on_stores;
mod order;
mod replica;
mod said;
mod shim;
mod site;
mod wire;

pub use backend::Backend;
pub use deadline::{Deadline, PATIENCE};
pub use effects::{Effects, Promised};
pub use errand::Errand;
pub use fenced_log::{Entry, FencedLog, Verdict};
pub use history::History;
pub use log::Log;
pub use order::Order;
pub use replica::{Acquired, Casting, Replica};
pub use said::{Said, What};
pub use shim::{FullDisk, WallClock};
pub use site::{Glance, Server, Site};
pub use wire::Wire;

#[cfg(doctest)]
#[doc = include_str!("../released/actors.md")]
mod released_actors {}

#[cfg(doctest)]
#[doc = include_str!("../released/resources.md")]
mod released_resources {}
