//! Tests of the testkit's tools, and of the faults that its suites must find.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod faulty_store;
mod flawed_stores;
mod kubernetes;
mod lab;
mod memory;
mod observed;
mod postgres;
mod process;
mod proxy;
mod server;
mod simulation;
mod steps;
