//! A check from outside that a command does its work: `--health-cmd`.
//!
//! A process that hangs keeps its lease for ever, since its wrapper renews it. Only somebody who knows the work can
//! tell that it hangs.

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
    /// Runs it as often as the lease is renewed; ends only when it fails.
    pub(super) async fn watch_health(&self, term: &Term) -> HealthFailure {
        let Some(order) = self.health_cmd.clone() else { return std::future::pending().await };
        let order = self.under(term, None, order.with_user(self.command.other_user().cloned()));
        // Its own, so that a check that hangs in its start does not hold up the end of the command.
        let keeper = Keeper::of_term(term, &self.reaper);
        loop {
            // First a pause: a command that is just starting may be excused.
            sleep(self.health_every).await;
            let start = Child::spawn(&keeper, order.clone(), None, || term.grant().trusted_until());
            let mut check = match timeout(self.health_every, start).await {
                Ok(Ok(Some(check))) => check,
                Ok(Ok(None)) => return super::lost().await,
                Ok(Err(error)) => return HealthFailure::NotStarted(error),
                Err(_) => return HealthFailure::Hung(self.health_every),
            };
            let ended = timeout(self.health_every, ended(&mut check)).await;
            // What it left behind goes with it.
            check.kill().await;
            match ended {
                Ok(ChildStatus::Exited(0)) => {}
                Ok(status) => return HealthFailure::Failed(status),
                Err(_) => return HealthFailure::Hung(self.health_every),
            }
        }
    }
}

/// A check that is stopped has not ended.
async fn ended(check: &mut Child) -> ChildStatus {
    loop {
        if let ChildEvent::Exited(status) = check.event().await {
            return status;
        }
    }
}
