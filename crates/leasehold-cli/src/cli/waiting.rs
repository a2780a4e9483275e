//! The options that control waiting for a lease, and that override the exit status when it cannot be acquired
//! ([`Waiting`]) or is lost ([`Losing`]).

use super::duration;
use crate::exit::Exit;
use std::time::Duration;

/// Waiting for a lease.
#[derive(Debug, clap::Args)]
pub struct Waiting {
    /// How long to wait for the lease [default: no limit]. With it, `run` also waits for a store that is not up yet.
    #[arg(long, value_name = "DUR", value_parser = duration::span, allow_hyphen_values = true)]
    pub wait: Option<Duration>,

    /// Do not wait: exit with 75 if another replica holds the lease.
    #[arg(long = "try", conflicts_with = "wait")]
    pub try_once: bool,

    /// The priority among waiting replicas. The highest number is served first.
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    pub priority: i32,

    /// The exit status if the lease was not acquired.
    #[arg(long, value_name = "N", default_value_t = Exit::NOT_ACQUIRED)]
    pub conflict_exit_code: u8,
}

/// The exit status if a lease was lost.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Losing {
    /// The exit status if the lease was lost while the command ran.
    #[arg(long, value_name = "N", default_value_t = Exit::LOST)]
    pub lost_exit_code: u8,
}
