//! Ends a command within the time that its term allows, and reports if it had to be killed.
//!
//! A *term* is the time for which this replica holds the lease. A command is ended with TERM, and with KILL
//! after the *grace period*. If `--drain` is set and the lease is given up voluntarily, a *drain* comes
//! first: an earlier TERM, followed by that much time to finish.

use super::{CommandRunner, drain::CommandDrain};
use crate::{
    child::{Child, GroupEnd},
    say,
    signals::Signals,
    supervise,
};
use leasehold::Term;
use std::time::Duration;
use tokio::time::sleep;

/// The upper bound on the time that [`usable_time`] reserves for killing and reaping.
const MAX_KILL_TIME: Duration = Duration::from_secs(2);
/// The longest sleep between two checks of the term's deadline. Timers stop while the host is suspended, so
/// one long sleep could overshoot the deadline.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a command is ended.
pub(super) enum StopReason {
    /// The term ends within this time, on purpose or because renewals fail.
    Quiesce(Duration),
    /// The health check has failed, or the command took too long. The text says which.
    GaveUp(String),
}

/// A grace period, with the advice to print if the command exceeds it.
#[derive(Clone, Copy)]
struct Grace {
    length: Duration,
    advice: &'static str,
}

// The advice that is appended to the message about a killed command.
const RAISE_GRACE: &str = "a longer --grace gives it more time";
const RAISE_DRAIN: &str = "a longer --drain gives it more time";
const RAISE_WITHIN: &str = "the handoff allowed no more: a longer `handoff --within` gives it more time";
const LEASE_ENDS: &str = "the lease could not be renewed, and then only --grace counts";
const SECOND_SIGNAL: &str = "a second signal has cut its drain short";

impl CommandRunner {
    /// Ends what is left of the command and its descendants, and prints a message if that takes KILL. `why` is
    /// `None` if the command has exited by itself.
    pub(super) async fn end(
        &self,
        child: &mut Child,
        why: Option<&StopReason>,
        drain: Option<&CommandDrain>,
        term: &Term,
        signals: &mut Signals,
    ) -> GroupEnd {
        let grace = match why {
            Some(StopReason::Quiesce(within)) => self.quiesce(child, *within, drain, term, signals).await,
            Some(StopReason::GaveUp(_)) | None => Grace { length: self.grace, advice: RAISE_GRACE },
        };
        let group_end = child.end(grace.length, signals).await;
        if let Some(kill) = group_end.kill {
            let advice = if kill.is_after_grace() { format!("; {}", grace.advice) } else { String::new() };
            say::note(format_args!("lease {}: {kill}{advice}", term.name()));
        }
        group_end
    }

    /// Lets the command drain, if a drain is configured and there is time for it. Returns the grace period to
    /// apply afterwards. `within` is the total time available for draining, grace period and kill.
    async fn quiesce(
        &self,
        child: &mut Child,
        within: Duration,
        drain: Option<&CommandDrain>,
        term: &Term,
        signals: &mut Signals,
    ) -> Grace {
        // If the lease is about to expire, there is no drain, and the grace is whatever time is left.
        let grace_until_expiry =
            || Grace { length: usable_time(within.min(term.remaining())), advice: LEASE_ENDS };
        if term.remaining() <= self.grace {
            return grace_until_expiry();
        }

        // The grace has priority. The drain gets the time that remains.
        let length = self.grace.min(usable_time(within));
        let drain_limit = drain.map_or(Duration::ZERO, |drain| drain.limit);
        let drain_time = drain_limit.min(usable_time(within) - length);
        let advice = if drain_time < drain_limit || length < self.grace {
            RAISE_WITHIN
        } else if self.offers_drain {
            RAISE_DRAIN
        } else {
            RAISE_GRACE
        };
        let grace = Grace { length, advice };

        let Some(drain) = drain else { return grace };
        if drain_time.is_zero() {
            return grace;
        }
        let drain_end = async {
            tokio::select! {
                biased;
                // Watch the deadline here, because the library does not warn of expiry once it has asked the
                // work to finish.
                () = wait_until_remaining(self.grace, term) => grace_until_expiry(),
                () = sleep(drain_time) => grace,
                () = drain.wait_for_end() => Grace { length, advice: SECOND_SIGNAL },
            }
        };
        supervise::drain(child, signals, self.forwarding, || term.check().is_ok(), drain_end)
            .await
            .unwrap_or(grace)
    }
}

/// Completes when at most `threshold` is left until the term's deadline.
async fn wait_until_remaining(threshold: Duration, term: &Term) {
    loop {
        let spare = term.remaining().saturating_sub(threshold);
        if spare.is_zero() {
            return;
        }
        sleep(spare.min(MAX_CHECK_INTERVAL)).await;
    }
}

/// Returns the part of `within` that the command may use. A tenth, up to [`MAX_KILL_TIME`], is reserved for
/// killing and reaping. For example, the command gets 9 s out of 10 s, and 58 s out of 60 s.
fn usable_time(within: Duration) -> Duration {
    within - (within / 10).min(MAX_KILL_TIME)
}

/// A drop guard that prints that the command was killed. It fires if the future that runs the command is
/// dropped, as when the lease is lost.
pub(super) struct KillReport<'a> {
    /// `None` once the report is cancelled.
    term: Option<&'a Term>,
}

impl<'a> KillReport<'a> {
    pub(super) const fn new(term: &'a Term) -> Self {
        Self { term: Some(term) }
    }

    /// Cancels the report, because the command has ended in another way.
    pub(super) fn cancel(mut self) {
        self.term = None;
    }
}

impl Drop for KillReport<'_> {
    fn drop(&mut self) {
        let Some(term) = self.term else { return };
        let (name, why) = match term.check() {
            Err(lost) if !lost.cause.is_voluntary() => (lost.name, "the lease was lost"),
            _ => (term.name().clone(), "it did not stop in time"),
        };
        say::note(format_args!("lease {name}: the command was killed, because {why}"));
    }
}
