//! The processor time of the parties to a call.

use super::Bench;
use crate::scale::cpu_of;
use anyhow::{Context, Result};

/// The ids of the processes.
pub(super) struct Processes {
    replica: String,
    postmaster: String,
}

/// Processor times in seconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Cpu {
    pub(super) callers: f64,
    pub(super) replica: f64,
    /// This counts all processes of the server.
    pub(super) server: f64,
}

impl Processes {
    pub(super) fn of(bench: &Bench) -> Self {
        let postmaster = bench.server.sql("SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)");
        Self { replica: bench.replica.process.id().to_string(), postmaster }
    }

    /// The times since their start.
    pub(super) fn cpu(&self) -> Result<Cpu> {
        let postmaster = &self.postmaster;
        let children = std::fs::read_to_string(format!("/proc/{postmaster}/task/{postmaster}/children"))
            .context("the server's processes are read from /proc")?;
        // A child that has just ended counts for its parent, which is read last.
        let of_children: f64 =
            children.split_whitespace().filter_map(|child| cpu_of(child, false).ok()).sum();
        Ok(Cpu {
            callers: cpu_of("self", false)?,
            replica: cpu_of(&self.replica, false)?,
            server: of_children + cpu_of(postmaster, true)?,
        })
    }
}

impl Cpu {
    pub(super) fn add_interval(&mut self, before: Self, after: Self) {
        self.callers += after.callers - before.callers;
        self.replica += after.replica - before.replica;
        self.server += after.server - before.server;
    }
}
