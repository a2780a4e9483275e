//! `--health-cmd`: a periodic check that a command still works.
//!
//! A process that hangs would keep its lease for ever, because its wrapper renews it. Only a check that knows the work can
//! notice that.

use super::Duty;
use crate::{
    child::{Child, ChildEvent, ChildStatus, Keeper, Order, SpawnError, locate},
    exit::Exit,
    say,
};
use leasehold::Term;
use std::{path::Path, sync::LazyLock, time::Duration};
use tokio::time::{sleep, timeout};

/// Why a lease is given up although it could be renewed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HealthFailure {
    /// The check failed.
    #[error("the health command ended with status {}", .0.code())]
    Failed(ChildStatus),
    /// The check did not end in time.
    #[error("the health command did not end within {0:?}")]
    Hung(Duration),
    /// The check could not be started.
    #[error("the health command cannot be started: {0}")]
    NotStarted(SpawnError),
}

const SHELL: &str = "/bin/sh";

/// How the health command is started: by the shell, or directly in an image that has none.
pub(crate) fn health_order(script: &str) -> Result<Order, Exit> {
    static HAS_SHELL: LazyLock<bool> = LazyLock::new(|| Path::new(SHELL).exists());
    if *HAS_SHELL {
        return Ok(Order::new(SHELL.into(), vec!["-c".into(), script.into()]).apart());
    }
    let words = shlex::split(script)
        .filter(|_| !script.contains(['|', '&', ';', '<', '>', '(', '$', '`', '*', '\n']));
    let order = words.and_then(|words| Order::of_words(words.into_iter().map(Into::into)));
    order.filter(|order| locate(order.program()).is_some()).map(Order::apart).ok_or_else(|| {
        say::note(format_args!(
            "there is no {SHELL} here, so --health-cmd must be a program that exists, with plain arguments"
        ));
        Exit::Usage
    })
}

impl Duty {
    /// Runs the check as often as the lease is renewed, and completes only when it fails.
    pub(super) async fn watch_health(&self, term: &Term) -> HealthFailure {
        let Some(order) = self.health_cmd.clone() else { return std::future::pending().await };
        let order = self.with_term_variables(term, None, order.with_user(self.command.other_user().cloned()));
        // A keeper of its own, so that a check whose start hangs does not delay the end of the command.
        let keeper = Keeper::of_term(term, &self.reaper);
        loop {
            // The pause comes first, to give the command time to start.
            sleep(self.health_every).await;
            let start = Child::spawn(&keeper, order.clone(), None, || term.grant().trusted_until());
            let mut check = match timeout(self.health_every, start).await {
                Ok(Ok(Some(check))) => check,
                Ok(Ok(None)) => return super::wait_to_be_dropped().await,
                Ok(Err(error)) => return HealthFailure::NotStarted(error),
                Err(_) => return HealthFailure::Hung(self.health_every),
            };
            let ended = timeout(self.health_every, wait_for_exit(&mut check)).await;
            // Also ends the processes that it has left.
            check.kill().await;
            match ended {
                Ok(ChildStatus::Exited(0)) => {}
                Ok(status) => return HealthFailure::Failed(status),
                Err(_) => return HealthFailure::Hung(self.health_every),
            }
        }
    }
}

/// Waits for the exit. A stop does not count.
async fn wait_for_exit(check: &mut Child) -> ChildStatus {
    loop {
        if let ChildEvent::Exited(status) = check.event().await {
            return status;
        }
    }
}
