//! The demos, and what operators see of them: traces, and dashboards and alerts in a real Prometheus.

#![allow(clippy::unwrap_used, reason = "a test that cannot be set up has failed")]

mod alerts;
mod dashboard;
mod postgres;
mod programs;
mod prometheus;
mod stage;
mod trace;
