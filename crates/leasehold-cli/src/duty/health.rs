//! `--health-cmd`: a periodic check that a command still works.
//!
//! A command that hangs would keep its lease for ever, because this process goes on renewing it. Only an
//! application-specific check can detect that.

use super::CommandRunner;
use crate::{
    child::{Child, ChildStatus, Keeper, Order, SpawnError, locate},
    cli::HealthOptions,
    exit::Exit,
    say,
};
use leasehold::Term;
use leasehold_core::Timing;
use std::{path::Path, sync::LazyLock, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// The default of `--health-retries`, as in Docker. One slow check must not end a healthy daemon.
const DEFAULT_RETRIES: u32 = 3;

/// A health check command, with its timing and failure threshold.
#[derive(Debug, Clone)]
pub(crate) struct HealthCheck {
    command: Order,
    interval: Duration,
    timeout: Duration,
    /// The number of consecutive failures that end the command.
    retries: u32,
    /// The time after the command's start in which failures do not count. The first successful check ends it
    /// early.
    start_period: Duration,
}

impl HealthCheck {
    /// Builds the check, if `--health-cmd` is given. Unlike in Docker, the default times follow the ttl.
    pub(crate) fn new(options: &HealthOptions, timing: &Timing) -> Result<Option<Self>, Exit> {
        let Some(script) = &options.health_cmd else { return Ok(None) };
        Ok(Some(Self {
            command: health_command(script)?,
            interval: options.health_interval.unwrap_or_else(|| timing.renew_every()),
            timeout: options.health_timeout.unwrap_or_else(|| timing.renew_every()),
            retries: options.health_retries.unwrap_or(DEFAULT_RETRIES),
            start_period: options.health_start_period.unwrap_or_default(),
        }))
    }

    /// Sets a variable for the health command.
    pub(super) fn with_env(self, name: &'static str, value: &str) -> Self {
        Self { command: self.command.with(name, value), ..self }
    }
}

/// Why a lease is given up although it could be renewed.
pub(super) struct Unhealthy {
    /// The last failure.
    pub(super) failure: HealthFailure,
    /// Whether a check of this term has succeeded.
    was_healthy: bool,
}

impl Unhealthy {
    /// Names the option that helps if the command was only slow.
    pub(super) const fn advice(&self) -> &'static str {
        match (&self.failure, self.was_healthy) {
            (HealthFailure::Hung(_), true) => {
                "raise --health-timeout for a slow check, or --health-retries to allow more failures in a row"
            }
            (HealthFailure::Hung(_), false) => {
                "no check has succeeded: raise --health-timeout for a slow check, or \
                 --health-start-period for a slow start"
            }
            (HealthFailure::Failed(_), false) => {
                "no check has succeeded: raise --health-start-period for a slow start"
            }
            _ => "raise --health-retries to allow more failures in a row",
        }
    }
}

/// Why one check has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HealthFailure {
    /// The check exited with a non-zero status, or was killed by a signal.
    #[error("the health command ended with status {}", .0.code())]
    Failed(ChildStatus),
    /// The check did not end in time.
    #[error("the health command did not end within {0:?}, and was killed")]
    Hung(Duration),
    /// The check could not be started.
    #[error("the health command cannot be started: {0}")]
    NotStarted(SpawnError),
}

const SHELL: &str = "/bin/sh";

/// Builds the health command. It runs through the shell, or directly in a container image that has none. In
/// that case, a script that needs a shell or names a missing program is reported as a usage error.
fn health_command(script: &str) -> Result<Order, Exit> {
    static HAS_SHELL: LazyLock<bool> = LazyLock::new(|| Path::new(SHELL).exists());
    if *HAS_SHELL {
        return Ok(Order::new(SHELL.into(), vec!["-c".into(), script.into()]).apart());
    }
    let needs_shell = script.contains(['|', '&', ';', '<', '>', '(', '$', '`', '*', '\n']);
    let words = if needs_shell { None } else { shlex::split(script) };
    let command = words.and_then(|words| Order::of_words(words.into_iter().map(Into::into)));
    if let Some(command) = command
        && locate(command.program()).is_some()
    {
        return Ok(command.apart());
    }
    say::note(format_args!(
        "there is no {SHELL} here, so --health-cmd must be a program that exists, with plain arguments"
    ));
    Err(Exit::Usage)
}

impl CommandRunner {
    /// Runs the check periodically, and completes after `retries` consecutive failures. Never completes if no
    /// check is configured.
    pub(super) async fn watch_health(&self, term: &Term) -> Unhealthy {
        let Some(health) = &self.health else { return std::future::pending().await };
        let command = health.command.clone().with_user(self.command.other_user().cloned());
        let mut checker = Checker {
            command: self.with_term_env(term, None, command),
            timeout: health.timeout,
            term,
            keeper: Keeper::of_term(term, &self.reaper),
            has_warned: false,
        };

        let started_at = Instant::now();
        let mut was_healthy = false;
        let mut failures = 0;
        loop {
            // The pause comes first, to give the command time to start.
            sleep(health.interval).await;
            let is_starting = !was_healthy && started_at.elapsed() < health.start_period;
            match checker.check().await {
                Ok(()) => {
                    was_healthy = true;
                    failures = 0;
                }
                Err(failure) if is_starting => {
                    tracing::info!(
                        lease = %term.name(),
                        "{failure}; this does not count in the start period"
                    );
                }
                Err(failure) => {
                    failures += 1;
                    if failures >= health.retries {
                        return Unhealthy { failure, was_healthy };
                    }
                    tracing::warn!(
                        lease = %term.name(),
                        "{failure}; this is failure {failures} of {}",
                        health.retries
                    );
                }
            }
        }
    }
}

/// Runs the checks of one term.
struct Checker<'a> {
    command: Order,
    timeout: Duration,
    term: &'a Term,
    /// A separate thread for blocking calls, so that a check whose start hangs does not delay the end of the
    /// command.
    keeper: Keeper,
    /// Whether the warning about background processes was logged, which each check would otherwise repeat.
    has_warned: bool,
}

impl Checker<'_> {
    /// Runs the health command once, and kills whatever it leaves behind.
    async fn check(&mut self) -> Result<(), HealthFailure> {
        let grant = self.term.grant();
        let start = Child::spawn(&self.keeper, self.command.clone(), None, || grant.trusted_until());
        let spawn_result =
            timeout(self.timeout, start).await.map_err(|_| HealthFailure::Hung(self.timeout))?;
        let Some(mut child) = spawn_result.map_err(HealthFailure::NotStarted)? else {
            // The lease's deadline has passed, which is not a failure of the check.
            return super::wait_to_be_dropped().await;
        };

        let send_deadlines = child.keep_trusted(|| grant.trusted_until());
        let exit = tokio::select! {
            biased;
            exit = timeout(self.timeout, child.wait_for_exit()) => exit,
            never = send_deadlines => match never {},
        };
        if exit.is_ok() && !self.has_warned && child.has_leftovers().await {
            self.has_warned = true;
            tracing::warn!(
                lease = %self.term.name(),
                "the health command left processes in the background, which were killed"
            );
        }
        child.kill().await;
        match exit {
            Ok(ChildStatus::Exited(0)) => Ok(()),
            Ok(status) => Err(HealthFailure::Failed(status)),
            Err(_) => Err(HealthFailure::Hung(self.timeout)),
        }
    }
}
