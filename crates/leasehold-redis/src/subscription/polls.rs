//! Finds out which sessions of other processes have ended. A *session* is a subscription that a process keeps
//! for as long as it runs, so its end reveals a crash.
//!
//! Redis has no notification for a subscriber that disconnects. Waiting processes therefore poll, with one
//! small request for all sessions that they watch.
//!
//! The first process to notice the end of a session publishes it to the others, so the watchers can share the
//! work. Each polls at random times, and less often as their number grows. Their combined rate stays at about
//! [`MAX_FULL_RATE_POLLERS`] times that of a single watcher.
//!
//! With the default `session_poll`, up to 400 watchers together send about 400 requests a second. Beyond
//! that, each polls at least every 1.5 s. While one primary of a Cluster is down, the leases on the others
//! are checked once a second.

use crate::client::Client;
use futures_util::future::join_all;
use leasehold_core::{
    BoxFuture,
    backoff::{Backoff, now},
    driver::{DriverError, SessionId},
    internal::link::backoff,
};
use redis::FromRedisValue;
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// Up to this many watchers each poll at the full rate. More watchers share that total rate.
const MAX_FULL_RATE_POLLERS: u32 = 4;
/// Caps the mean pause at this multiple of the base interval, because the other watchers may all exit during
/// a pause.
const MAX_PAUSE_FACTOR: u32 = 100;
/// The pause after a failed poll.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Polls the sessions that one subscription watches. It makes progress only while [`Self::next`] is awaited.
pub(super) struct Polls {
    client: Client,
    own_session: SessionId,
    sessions: BTreeSet<SessionId>,
    pauses: Pauses,
    /// When the next poll starts.
    due: Instant,
    /// The request in progress. It is kept here, because the caller may stop waiting for the next event and
    /// do something else.
    in_flight: Option<BoxFuture<'static, Result<PollResult, DriverError>>>,
}

/// The results of a poll.
struct PollResult {
    ended: Vec<SessionId>,
    /// The smallest number of processes that watch one of the sessions.
    watchers: u32,
}

impl Polls {
    pub(super) fn new(client: Client, own_session: SessionId) -> Self {
        let pauses = Pauses::new(client.config().session_poll);
        Self { client, own_session, sessions: BTreeSet::new(), pauses, due: now(), in_flight: None }
    }

    /// Changes the set of watched sessions. This process's own session is never added.
    pub(super) fn update(&mut self, add: Vec<SessionId>, remove: &[SessionId]) {
        self.sessions.extend(add.into_iter().filter(|session| *session != self.own_session));
        self.sessions.retain(|session| !remove.contains(session));
    }

    /// Waits for the next poll, and publishes and returns the sessions that have ended. Waits forever if none
    /// is watched. This is cancel safe.
    ///
    /// A failed poll returns no sessions, except in a Cluster, where it returns all watched ones.
    pub(super) async fn next(&mut self) -> Vec<SessionId> {
        if self.sessions.is_empty() {
            return std::future::pending().await;
        }
        if self.in_flight.is_none() {
            sleep_until(self.due).await;
        }

        let client = &self.client;
        let sessions = &self.sessions;
        let in_flight =
            self.in_flight.get_or_insert_with(|| Box::pin(poll_sessions(client.clone(), sessions.clone())));
        let result = in_flight.await;
        self.in_flight = None;

        match result {
            Ok(PollResult { ended, watchers }) => {
                self.due = now() + self.pauses.next(watchers);
                ended
            }
            Err(_) => {
                self.due = now() + PAUSE_AFTER_FAILURE;
                // One silent node of a Cluster must not hide ended sessions on the others. So all sessions
                // are reported, and their leases are checked instead.
                if self.client.is_cluster() { self.sessions.iter().cloned().collect() } else { Vec::new() }
            }
        }
    }
}

/// Asks which sessions still have a subscriber, and how many processes watch for their end. Publishes the end
/// of each session that has no subscriber.
async fn poll_sessions(client: Client, sessions: BTreeSet<SessionId>) -> Result<PollResult, DriverError> {
    let names = client.names();
    let mut command = redis::cmd("PUBSUB");
    command.arg("NUMSUB");
    for session in &sessions {
        command.arg(names.session_channel(session)).arg(names.session_end_channel(session));
    }
    let answer = client.execute(&mut command).await?;
    let counts = HashMap::<String, u32>::from_redis_value(answer.value);
    let counts = counts.map_err(|error| crate::error::failure(&error.into()))?;

    let count = |channel: String| counts.get(&channel).copied().unwrap_or(0);
    let watchers =
        sessions.iter().map(|session| count(names.session_end_channel(session))).min().unwrap_or(1);
    let ended: Vec<_> =
        sessions.iter().filter(|session| count(names.session_channel(session)) == 0).cloned().collect();

    let announcements = ended.iter().map(async |session| {
        // If this fails, the other watchers notice the end at their own next poll.
        client.execute(redis::cmd("PUBLISH").arg(names.session_end_channel(session)).arg("")).await.ok();
    });
    join_all(announcements).await;
    Ok(PollResult { ended, watchers })
}

/// The pause between two polls.
#[derive(Debug)]
struct Pauses {
    base: Duration,
    /// Used only as a source of random jitter.
    random: Backoff,
}

impl Pauses {
    fn new(base: Duration) -> Self {
        Self { base, random: backoff(base, base) }
    }

    /// Returns the next pause: the base interval for a single watcher, or else a random pause whose mean
    /// grows with the number of watchers.
    ///
    /// For example, with a base of 10 ms and 40 watchers, the mean is 10 ms × 40 / 4 = 100 ms, and the pause
    /// is between 50 and 150 ms.
    fn next(&mut self, watchers: u32) -> Duration {
        if watchers <= 1 {
            return self.base;
        }
        let capped_watchers = watchers.min(MAX_FULL_RATE_POLLERS * MAX_PAUSE_FACTOR);
        let mean = (self.base * capped_watchers / MAX_FULL_RATE_POLLERS).max(self.base);
        mean / 2 + self.random.jitter(mean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE_INTERVAL: Duration = Duration::from_millis(10);

    /// Returns the combined poll rate of all watchers, relative to that of a single one.
    fn load(watchers: u32) -> f64 {
        let mut pauses = Pauses::new(BASE_INTERVAL);
        let mean = (0..2_000).map(|_| pauses.next(watchers)).sum::<Duration>() / 2_000;
        f64::from(watchers) * BASE_INTERVAL.as_secs_f64() / mean.as_secs_f64()
    }

    #[test]
    fn total_poll_rate_stays_flat_as_watchers_grow() {
        assert_eq!(Pauses::new(BASE_INTERVAL).next(1), BASE_INTERVAL);
        for watchers in [4, 7, 40, 100, 400] {
            assert!((3.5..4.5).contains(&load(watchers)), "{watchers}: {}", load(watchers));
        }
        assert!(load(1) <= 1.0 && load(3) < 3.5);
        assert!(load(4_000) < 45.0, "a process waits at most 1.5 s");
    }
}
