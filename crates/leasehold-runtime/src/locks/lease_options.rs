//! The settings of leases and elections, and the setters that both share.

use crate::{
    locks::holding::holder::Settings,
    node::{context::Context, error::ConfigError, queue::Access},
};
use leasehold_core::{LeaseName, Timing, internal::forget};
use std::time::Duration;

/// The shortest timeout of a release.
const MIN_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
/// The usual upper limit for the timeout of a release. See [`release_timeout`] for the exception.
const MAX_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of a lease, which are documented at their setters below. They are checked when the lease is
/// first used, so that the setters can be chained.
#[derive(Debug, Clone)]
pub(crate) struct LeaseOptions {
    pub(crate) ttl: Duration,
    pub(crate) margin: Option<Duration>,
    pub(crate) renew_every: Option<Duration>,
    pub(crate) grace: Duration,
    pub(crate) priority: i32,
    pub(crate) crash_witness: bool,
    pub(crate) join_within: Duration,
    pub(crate) abort_on_overrun: bool,
    pub(crate) max_silence: Option<Duration>,
    /// Only holds have a setter for this.
    pub(crate) forget_after: Option<Duration>,
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(10),
            margin: None,
            renew_every: None,
            grace: Duration::ZERO,
            priority: 0,
            crash_witness: false,
            join_within: Duration::from_secs(2),
            abort_on_overrun: false,
            max_silence: None,
            forget_after: None,
        }
    }
}

impl LeaseOptions {
    /// Builds the lease's timing, and checks the ttl against the limits of the store.
    pub(crate) fn timing(&self, ctx: &Context) -> Result<Timing, ConfigError> {
        let capabilities = ctx.store.capabilities();
        let mut timing = Timing::new(self.ttl)?.within(capabilities.min_ttl, capabilities.max_ttl)?;
        if let Some(renew_every) = self.renew_every {
            timing = timing.with_renew_every(renew_every)?;
        }
        if let Some(margin) = self.margin {
            timing = timing.with_margin(margin)?;
        }
        Ok(timing.with_grace(self.grace)?)
    }

    /// Rejects a shared hold with a crash witness, the connection or file lock by which a store notices at
    /// once that a holder has died.
    pub(crate) fn check_access(&self, name: &LeaseName, access: Access) -> Result<(), ConfigError> {
        if access.is_shared() && self.crash_witness {
            return Err(ConfigError::SharedCrashWitness { name: name.clone() });
        }
        Ok(())
    }

    /// Validates the options against the store's capabilities, and derives the holder's settings from them.
    pub(crate) fn settings(&self, ctx: &Context) -> Result<Settings, ConfigError> {
        let timing = self.timing(ctx)?;
        if self.crash_witness && !ctx.store.capabilities().crash_witness {
            return Err(ConfigError::NoCrashWitness { kind: ctx.store.capabilities().kind });
        }

        let renew_every = timing.renew_every();
        if let Some(max_silence) = self.max_silence.filter(|max| *max <= renew_every) {
            return Err(ConfigError::SilenceTooShort { max_silence, renew_every });
        }

        // A release or an acquisition whose answer was lost is settled from the record, for about a ttl.
        let min = forget::MIN_TIME.max(timing.ttl() * 2);
        if let Some(time) = self.forget_after.filter(|time| *time < min) {
            return Err(ConfigError::ForgetTooSoon { time, min });
        }

        Ok(Settings {
            timing,
            join_within: self.join_within,
            release_within: release_timeout(timing.ttl(), ctx.store.time_limit()),
            abort_on_overrun: self.abort_on_overrun,
            max_silence: self.max_silence,
            // `wake_up` is the usual delay, so allow twice that as the longest.
            noticed_within: ctx.store.capabilities().wake_up * 2,
            is_quiet: false,
        })
    }
}

/// Returns the timeout of a release, which is normally the ttl clamped to between 500 ms and 5 s.
///
/// If the store's request timeout, `store_limit`, is longer, the result is raised to match it, but not beyond
/// the ttl. For example, a ttl of 30 s gives 5 s, or 8 s if `store_limit` is 8 s.
fn release_timeout(ttl: Duration, store_limit: Duration) -> Duration {
    let usual_timeout = ttl.clamp(MIN_RELEASE_TIMEOUT, MAX_RELEASE_TIMEOUT);
    usual_timeout.max(ttl.min(store_limit))
}

/// Defines the setters that all builders share. The argument is the path of the builder's `LeaseOptions`
/// field.
macro_rules! lease_option_setters {
    ($($options:ident).+) => {
        /// Sets how long the store keeps the lease without a renewal: 50 ms to 24 h, rounded up to whole
        /// milliseconds. A store may have narrower limits. Defaults to 10 s.
        ///
        /// After a crash, other replicas wait up to this long, unless [`crash_witness`](Self::crash_witness)
        /// is on. The work may take longer than the ttl, because the lease is renewed.
        pub fn ttl(mut self, ttl: std::time::Duration) -> Self {
            self.$($options).+.ttl = ttl;
            self
        }

        /// Sets the safety margin for the difference in clock rate between this host and the store. Defaults
        /// to a tenth of the ttl, but at least 5 ms.
        ///
        /// This replica stops trusting the lease `margin` before it expires. With a ttl of 10 s and a margin
        /// of 1 s, each renewal is trusted for 9 s.
        pub fn margin(mut self, margin: std::time::Duration) -> Self {
            self.$($options).+.margin = Some(margin);
            self
        }

        /// Sets the time from one renewal to the next. Defaults to a third of the ttl.
        pub fn renew_every(mut self, every: std::time::Duration) -> Self {
            self.$($options).+.renew_every = Some(every);
            self
        }

        /// Sets how much time the *worker*, your code that runs under the lease, gets to stop gracefully when
        /// renewals keep failing.
        ///
        /// The worker is dropped at the trust deadline, which is one [`margin`](Self::margin) before the
        /// lease expires. It is asked to stop `grace` before that. With a ttl of 10 s, a margin of 1 s and a
        /// grace of 2 s, it is asked to stop 7 s after the last successful renewal, and dropped after 9 s.
        ///
        /// Defaults to zero, in which case the worker is only notified that the lease is in jeopardy.
        pub fn grace(mut self, grace: std::time::Duration) -> Self {
            self.$($options).+.grace = grace;
            self
        }

        /// Makes the store free the lease as soon as this process dies, without waiting for the ttl. Use this
        /// with resources that check fencing tokens. A process that is only paused keeps its lease until the
        /// ttl is over. Off by default.
        ///
        /// The setting is refused for a shared lease, and if the store does not support it.
        pub fn crash_witness(mut self, on: bool) -> Self {
            self.$($options).+.crash_witness = on;
            self
        }

        /// Sets the priority among waiting candidates. Higher values are served first. Defaults to 0.
        pub fn priority(mut self, priority: i32) -> Self {
            self.$($options).+.priority = priority;
            self
        }

        /// Sets how long a killed worker may take to exit before an `overrun` event is emitted. Defaults to 2
        /// s.
        ///
        /// The lease is never released while the worker is running. If the worker does not exit, the lease
        /// expires instead. The lease of a guard is renewed until the guard is dropped.
        pub fn join_within(mut self, within: std::time::Duration) -> Self {
            self.$($options).+.join_within = within;
            self
        }

        /// Aborts the whole process if a killed worker has not exited after
        /// [`join_within`](Self::join_within). Use this for work that must not continue without its lease,
        /// and whose resource cannot check fencing tokens. Off by default.
        ///
        /// After a loss, the process waits for the worker for at most half of the [`margin`](Self::margin).
        /// So the process ends before the store grants the lease to another replica. If the worker may block
        /// all threads of its runtime, give renewals [their own runtime](crate::NodeBuilder::renew_on).
        /// Otherwise no thread is left to abort the process.
        pub fn abort_on_overrun(mut self, on: bool) -> Self {
            self.$($options).+.abort_on_overrun = on;
            self
        }

        /// Sets the longest time without a sign of progress from the worker. After that, the lease is no
        /// longer renewed, and is lost within a ttl. Must be longer than [`renew_every`](Self::renew_every).
        ///
        /// Each message that an actor finishes counts as progress, so this setting detects an actor that is
        /// stuck at an `.await`, including in `pre_start` or `post_start`. A worker that is a future, or an
        /// actor that needs longer than this to start or to handle a message, must call
        /// [`Term::heartbeat`](crate::Term::heartbeat).
        ///
        /// Default: no limit. A worker may wait indefinitely, and loses its lease only if it *blocks its
        /// thread* for a ttl. Calls of [`Term::spawn_blocking`](crate::Term::spawn_blocking) are not
        /// monitored, with or without a limit.
        pub fn max_silence(mut self, max: std::time::Duration) -> Self {
            self.$($options).+.max_silence = Some(max);
            self
        }
    };
}
pub(crate) use lease_option_setters;
