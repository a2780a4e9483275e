//! Test tools for leasehold and its stores: conformance suites, fault injection, and launchers for real
//! servers.
//!
//! To test a store, start with [`conformance`](mod@conformance). To test a resource that checks fencing
//! tokens, use [`fenced_resource!`]. To test an application under faults, wrap its store in a
//! [`FaultyStore`], or connect it through a [`Proxy`]. To test its writes beside a second writer, use an
//! [`Interruption`].
//!
//! The launchers, `process` and `needs` exist only on Unix. The rest also builds for Windows.
//!
//! # Map
//! * `collector` (needs the feature of that name): receives traces and metrics over OTLP.
//! * [`conformance`](mod@conformance): the contract of a store as tests, for built-in and third-party stores.
//! * [`fenced`](mod@fenced): the contract of a fenced resource as tests, for authors of adapters.
//! * [`faults`]: injects faults between a program and its store, in process or on the wire.
//! * [`interruption`]: drops or pauses a future at each of its awaits, and runs a rival meanwhile.
//! * `kubernetes` (needs the feature of that name): a fake API server for `Lease` objects.
//! * [`needs`]: the programs and privileges that a test needs, and where programs are found.
//! * [`outages`](mod@outages): the server failures that a store must survive, as tests.
//! * [`process`] and [`server`]: real programs that end with their test; [`redis`], [`postgres`], [`etcd`],
//!   [`zookeeper`], [`consul`], [`kube_apiserver`] and [`s3`] are such servers.
//! * [`steps`]: helpers that acquire, renew and release leases, and that wait for conditions.

// The modules that are hidden from the documentation are for the tests of leasehold itself:
//
// history       event logs, and the invariants checked over them
// holders       holders that renew in real time while a server fails
// simulation    the state machines of `leasehold-core` in virtual time, under seeded faults
// stepper       tests cancel safety by dropping a future at each of its await points
// lab, haproxy  network namespaces, and an HTTP/2 proxy

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(unix)]
mod certificates;
mod clock;
#[cfg(feature = "collector")]
pub mod collector;
pub mod conformance;
#[cfg(unix)]
pub mod consul;
#[cfg(unix)]
pub mod etcd;
pub mod faults;
#[doc(hidden)]
pub mod feeds;
pub mod fenced;
mod fixtures;
#[cfg(unix)]
#[doc(hidden)]
pub mod haproxy;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod holders;
pub mod interruption;
#[cfg(unix)]
pub mod kube_apiserver;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
#[cfg(unix)]
#[doc(hidden)]
pub mod lab;
#[cfg(unix)]
pub mod needs;
pub mod outages;
#[cfg(unix)]
pub mod postgres;
#[cfg(unix)]
pub mod process;
#[cfg(unix)]
pub mod redis;
#[cfg(unix)]
pub mod s3;
#[cfg(unix)]
pub mod server;
#[doc(hidden)]
pub mod simulation;
#[doc(hidden)]
pub mod stepper;
pub mod steps;
#[cfg(unix)]
pub mod zookeeper;

#[doc(hidden)]
pub use clock::RuntimeClock;
pub use faults::{Fault, Faults, FaultyStore, Proxy};
pub use interruption::Interruption;
#[doc(hidden)]
pub use stepper::Stepper;
