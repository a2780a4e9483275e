//! `--on-failure`: a command that runs when a slot is given up, or a schedule is overdue.
//!
//! A *slot* is one time at which a scheduled job is due. It is given up when its last attempt has failed.

use crate::{
    child::{Child, ChildStatus, Keeper, Order, Reaper},
    duty::CommandRunner,
    say,
};
use leasehold::{
    LeaseName,
    schedule::{Failure, Slot, SlotOutcome},
};
use leasehold_core::{BootClock, Clock};
use std::{path::Path, time::Duration};
use tokio::time::timeout;

/// The command is killed after this time, so that hung commands of a frequently failing job cannot pile up.
const TIMEOUT: Duration = Duration::from_secs(60);
const SHELL: &str = "/bin/sh";

/// The `--on-failure` command. It inherits the environment and the user of the scheduled job.
#[derive(Clone)]
pub(super) struct OnFailure {
    /// The name of the schedule.
    name: LeaseName,
    command: Order,
    reaper: Reaper,
}

impl OnFailure {
    pub(super) fn new(name: &LeaseName, script: &str, job: &CommandRunner) -> Self {
        let mut command =
            job.command.clone().with_command_of(command_for(script)).with("LEASEHOLD_NAME", name.as_str());
        // The store's address may contain a password, so withhold it from a command that runs as another
        // user.
        if command.other_user().is_none() {
            command = command.with("LEASEHOLD_STORE", &*job.url);
        }
        Self { name: name.clone(), command, reaper: job.reaper.clone() }
    }

    /// Runs the command for `failure`. If the command itself fails, that is only reported on standard error.
    pub(super) async fn run(self, failure: Failure) {
        let Some(command) = with_failure(self.command, failure) else { return };
        if let Err(problem) = run_with_timeout(command, &self.reaper).await {
            say::note(format_args!("schedule {}: {problem}", self.name));
        }
    }
}

/// Returns the command that runs `script`. In a container image without a shell, the script is split into a
/// program and its arguments.
fn command_for(script: &str) -> Order {
    if !Path::new(SHELL).exists()
        && let Some(words) = shlex::split(script)
        && let Some(command) = Order::of_words(words.into_iter().map(Into::into))
    {
        return command;
    }
    Order::new(SHELL.into(), vec!["-c".into(), script.into()])
}

/// Describes the failure in the command's environment, and passes any kept output of the job on its standard
/// input. Returns `None` for an unknown kind of failure.
fn with_failure(command: Order, failure: Failure) -> Option<Order> {
    match failure {
        Failure::GivenUp { run, output, .. } => {
            let command = command
                .with("LEASEHOLD_ATTEMPT", run.attempts.to_string())
                .with("LEASEHOLD_FAILED_REPLICA", run.replica.to_string())
                .with_input(&output.map(|output| format!("{output}\n")).unwrap_or_default());
            let reason = failure_reason(&run.outcome).unwrap_or_default();
            Some(with_summary(command, run.slot, run.outcome.as_str(), &reason))
        }
        Failure::Overdue { slot, .. } => {
            let reason = "it should have begun or ended more than a minute ago";
            Some(with_summary(command, slot, "overdue", reason))
        }
        _ => None,
    }
}

/// Sets the variables that are common to all kinds of failure.
fn with_summary(command: Order, slot: Slot, kind: &str, reason: &str) -> Order {
    command
        .with("LEASEHOLD_SLOT", slot.to_string())
        .with("LEASEHOLD_FAILURE", kind)
        .with("LEASEHOLD_REASON", crate::escape::line(reason))
}

/// Runs the command for at most [`TIMEOUT`], and kills whatever it leaves behind. The error is a message for
/// the user.
async fn run_with_timeout(command: Order, reaper: &Reaper) -> Result<(), String> {
    let keeper = Keeper::without_term(reaper);

    // If this process is paused and cannot enforce the timeout, a separate guard process kills the command at
    // this later deadline.
    let deadline = BootClock.now().after(TIMEOUT * 2);
    let spawn = Box::pin(Child::spawn(&keeper, command, None, || deadline));
    let spawned = reaper
        .start_permit()
        .await
        .run(spawn)
        .await
        .map_err(|error| format!("the --on-failure command cannot be started: {error}"))?;
    let mut child = spawned.ok_or("the --on-failure command was not started in time")?;

    let send_deadlines = child.keep_trusted(move || deadline);
    let exit = child.wait_for_exit();
    let status = tokio::select! {
        status = timeout(TIMEOUT, exit) => status,
        never = send_deadlines => match never {},
    };

    let has_leftovers = child.has_leftovers().await;
    child.kill().await;
    match status {
        Ok(status) if has_leftovers => Err(format!(
            "the --on-failure command ended with {status}, and left processes in the background, which were \
             killed"
        )),
        Ok(ChildStatus::Exited(0)) => Ok(()),
        Ok(status) => Err(format!("the --on-failure command ended with {status}")),
        Err(_) => Err(format!("the --on-failure command was killed after {TIMEOUT:?}")),
    }
}

/// Returns a human-readable reason why a slot did not succeed, or `None` if it did.
pub(super) fn failure_reason(outcome: &SlotOutcome) -> Option<String> {
    let why = match outcome {
        SlotOutcome::Done => return None,
        SlotOutcome::Failed(why) => why,
        SlotOutcome::Crashed => "its process ended, or lost the lease",
        SlotOutcome::Interrupted => "its host was told to stop",
        SlotOutcome::Skipped(_) => "no replica began it in time, or a later slot was claimed first",
    };
    Some(why.to_owned())
}
