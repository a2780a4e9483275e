//! Decides whether something that the workers need answers: an opened resource, or one type of request to the
//! entities' database.
//!
//! An *outage* begins with a failure, and ends with an answer. It counts from its first failure to its last, so one
//! failure of a request that is not repeated blames nobody.
//!
//! A probe can stand in for a request, but cannot show every fault. So its success does not count while our own
//! steps on the resource, such as `begin`, keep failing.

use super::times::{
    DECLINE_AFTER, HAND_OVER_AFTER, HUNG_AFTER, OUTAGE_EXPIRY, OWN_STEPS_EXPIRY, OWN_STEPS_FAIL_FOR,
    RECOVERY, TICK,
};
use crate::health::unfit::Unfit;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const NO_ANSWER: &str = "it does not answer";

/// Turns the results of requests into a finding about the replica. It has no clock, and counts ticks.
#[derive(Debug)]
pub struct Watchdog {
    subject: String,
    outage: Option<Outage>,
    /// For how long the running request has waited.
    pending: Option<Duration>,
    own_failures: Option<OwnFailures>,
    /// What is left of [`RECOVERY`].
    recovery: Duration,
    finding: Option<Unfit>,
}

#[derive(Debug, Default)]
struct Outage {
    age: Duration,
    /// The age at the last failure.
    length: Duration,
    /// The last error, if any request has returned one.
    error: Option<Arc<str>>,
    /// The error that the finding names. It stays, because each change is written to the store.
    named_error: Option<Arc<str>>,
    /// Whether it affects all replicas, so that moving the work would not help.
    is_shared: bool,
}

/// The failures of our own steps since the last success, unless a probe has shown the fault too.
#[derive(Debug)]
struct OwnFailures {
    first_at: Instant,
    last_at: Instant,
    error: Arc<str>,
}

impl Watchdog {
    /// The interval between two calls of [`on_tick`](Self::on_tick).
    pub const TICK: Duration = TICK;

    /// `subject` is what the findings name, such as "the resource ledger".
    #[must_use]
    pub const fn new(subject: String) -> Self {
        Self {
            subject,
            outage: None,
            pending: None,
            own_failures: None,
            recovery: Duration::ZERO,
            finding: None,
        }
    }

    /// Returns why the replica is unfit or declines handoffs, if it does.
    #[must_use]
    pub const fn finding(&self) -> Option<&Unfit> {
        self.finding.as_ref()
    }

    /// Returns the age and the last error of the present outage.
    #[must_use]
    pub fn outage(&self) -> Option<(Duration, &str)> {
        let outage = self.outage.as_ref()?;
        Some((outage.age, outage.error.as_deref().unwrap_or(NO_ANSWER)))
    }

    /// A request has succeeded.
    pub fn on_answer(&mut self) {
        self.own_failures = None;
        self.end_outage();
    }

    /// A request has failed. The error may go to the store. `is_shared` is for a fault such as a full disk.
    pub fn on_failure(&mut self, error: Arc<str>, is_shared: bool) {
        let outage = self.outage.get_or_insert_default();
        outage.length = outage.age;
        outage.error = Some(error);
        outage.is_shared = is_shared;
        self.judge();
    }

    /// A request was sent, which counts as failing if it hangs.
    pub const fn on_request(&mut self) {
        self.pending = Some(Duration::ZERO);
    }

    /// That request has ended. Returns whether it had hung.
    pub fn on_request_ended(&mut self) -> bool {
        self.pending.take().is_some_and(|waited| waited > HUNG_AFTER)
    }

    /// One [`TICK`](Self::TICK) has passed. The first can come at once, so a wait of `n` ticks proves only `n - 1`.
    pub fn on_tick(&mut self) {
        self.pending = self.pending.map(|waited| waited + TICK);
        let patience = if self.outage.is_some() { TICK } else { HUNG_AFTER };
        self.count_tick(self.pending.is_some_and(|waited| waited > patience));
    }

    /// One tick has passed, in which a request has succeeded.
    pub(crate) fn on_answered_tick(&mut self) {
        self.count_tick(false);
        self.end_outage();
    }

    /// One tick has passed without an answer, although requests or probes are sent all the time.
    pub(crate) fn on_silent_tick(&mut self) {
        self.count_tick(true);
    }

    /// One of our own steps on the resource has failed.
    pub(crate) fn on_own_failure(&mut self, error: Arc<str>, now: Instant) {
        let recent = self.own_failures.as_ref().filter(|failures| now - failures.last_at < OWN_STEPS_EXPIRY);
        let first_at = recent.map_or(now, |failures| failures.first_at);
        self.own_failures = Some(OwnFailures { first_at, last_at: now, error });
    }

    /// A request has succeeded, which the next tick will report.
    pub(crate) fn forget_own_failures(&mut self) {
        self.own_failures = None;
    }

    pub(crate) fn on_probe(&mut self, result: Result<(), Arc<str>>, now: Instant) {
        if let Err(error) = result {
            // The probes see this fault, so they will also see its end.
            self.own_failures = None;
            return self.on_failure(error, false);
        }
        match &self.own_failures {
            Some(OwnFailures { first_at, last_at, error })
                if *last_at - *first_at >= OWN_STEPS_FAIL_FOR && now - *last_at < OWN_STEPS_EXPIRY =>
            {
                self.on_failure(error.clone(), false);
            }
            _ => self.end_outage(),
        }
    }

    fn count_tick(&mut self, is_failing: bool) {
        self.recovery = self.recovery.saturating_sub(TICK);
        if is_failing {
            self.outage.get_or_insert_default();
        }
        if let Some(outage) = &mut self.outage {
            outage.age += TICK;
            if is_failing {
                outage.length = outage.age;
            } else if outage.age - outage.length > OUTAGE_EXPIRY {
                self.outage = None;
            }
        }
        self.judge();
    }

    fn end_outage(&mut self) {
        if self.outage.take().is_some() {
            self.judge();
        }
    }

    fn judge(&mut self) {
        let subject = &self.subject;
        let was_unfit = self.finding.as_ref().is_some_and(|finding| finding.is_certain);
        let own_outage = self.outage.as_mut().filter(|outage| !outage.is_shared);
        let declining = |what| Some(Unfit { why: format!("{subject} {what}").into(), is_certain: false });
        self.finding = match own_outage {
            Some(outage) if outage.length >= HAND_OVER_AFTER => {
                // A slow server may give its reason only after the verdict.
                if outage.named_error.is_none() {
                    outage.named_error.clone_from(&outage.error);
                }
                let error = outage.named_error.as_deref().unwrap_or(NO_ANSWER);
                Some(Unfit { why: format!("it cannot use {subject} ({error})").into(), is_certain: true })
            }
            Some(outage) if outage.length >= DECLINE_AFTER => declining("has stopped answering"),
            _ => {
                if was_unfit {
                    self.recovery = RECOVERY;
                }
                if self.recovery.is_zero() {
                    None
                } else {
                    declining("has only just recovered from an outage")
                }
            }
        };
    }
}
