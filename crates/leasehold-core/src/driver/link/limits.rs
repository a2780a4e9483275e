//! How long a server may take.
//!
//! A slow server and a dead connection look alike. So after a short *patience* another connection is tried, while the request
//! goes on until its *limit*.

use super::{hedge::run_hedged, renewal::is_renewal};
use crate::{
    BootClock, Clock, StoreErrorKind,
    driver::{
        address::{Parameters, checked_timeout},
        renewal_patience,
    },
};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

const SECOND: Duration = Duration::from_secs(1);
/// Assumed until a lease is requested.
const FIRST_TTL: Duration = Duration::from_secs(30);
/// The round trips that fit into a ttl. No operation on a lease needs more.
const ROUND_TRIPS: u32 = 6;
const LONGEST_RESPONSE: Duration = Duration::from_secs(10);

/// The time limits of one store: those of its address, or else parts of the ttls of its leases. A clone learns on its own.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    /// The address's limit for connecting.
    pub connect_timeout: Option<Duration>,
    /// The address's limit for an answer.
    pub response_timeout: Option<Duration>,
    least: Duration,
    longest_ttl: Millis,
    shortest_ttl: Millis,
    /// The duration of recent answers. It rises at once, and halves with each quick one.
    latency: Millis,
}

impl Limits {
    /// Takes `timeout` and `response_timeout`.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if one is no duration, or out of range.
    pub fn read(parameters: &mut Parameters) -> Result<Self, StoreErrorKind> {
        Ok(Self {
            connect_timeout: parse_timeout(parameters, "timeout")?,
            ..Self::read_response(parameters)?
        })
    }

    /// Takes only `response_timeout`.
    ///
    /// # Errors
    /// Like [`read`](Self::read).
    pub fn read_response(parameters: &mut Parameters) -> Result<Self, StoreErrorKind> {
        Ok(Self { response_timeout: parse_timeout(parameters, "response_timeout")?, ..Self::default() })
    }

    /// For a server that may need more than a second, however short a ttl is.
    #[must_use]
    pub const fn at_least(self, least: Duration) -> Self {
        Self { least, ..self }
    }

    /// Records the ttl of a requested lease.
    pub fn follow(&self, ttl: Duration) {
        if self.longest_ttl.get() < Some(ttl) {
            self.longest_ttl.0.fetch_max(millis(ttl), Relaxed);
        }
        let shorter = |known| (known == 0 || known > millis(ttl)).then(|| millis(ttl));
        self.shortest_ttl.0.fetch_update(Relaxed, Relaxed, shorter).ok();
    }

    fn round_trip(&self) -> Duration {
        (self.longest_ttl.get().unwrap_or(FIRST_TTL) / ROUND_TRIPS)
            .clamp(SECOND, LONGEST_RESPONSE)
            .max(self.least)
    }

    /// The limit for one answer on an open connection.
    #[must_use]
    pub fn response(&self) -> Duration {
        self.response_timeout.unwrap_or_else(|| self.round_trip())
    }

    /// The limit for a request that may need a handshake first, or wait behind others.
    #[must_use]
    pub fn request(&self) -> Duration {
        self.response_timeout.unwrap_or_else(|| self.round_trip() * 2)
    }

    /// The limit for the caller's answer: `usual`, or about a ttl for a [renewal](super::as_renewal), unless
    /// the address sets one.
    #[must_use]
    pub fn for_caller(&self, usual: Duration) -> Duration {
        if is_renewal() && self.response_timeout.is_none() { self.operation() } else { usual }
    }

    /// The limit for an operation of several requests.
    #[must_use]
    pub fn operation(&self) -> Duration {
        self.response() * ROUND_TRIPS
    }

    /// The limit for opening a connection, with so many round trips.
    #[must_use]
    pub fn connect(&self, round_trips: u32) -> Duration {
        self.connect_timeout.unwrap_or_else(|| self.round_trip() * round_trips)
    }

    /// How long a request usually takes at present, even with a handshake.
    fn usual_latency(&self) -> Duration {
        self.latency.get().unwrap_or_default() * 5 / 2
    }

    /// After this time without an answer, another connection is tried.
    #[must_use]
    pub fn patience(&self) -> Duration {
        let usual = self.usual_latency().min(self.request() * 3 / 4);
        self.response_timeout.map_or(usual, |limit| limit / 2).max(SECOND)
    }

    /// The same, but soon enough to save the shortest lease.
    #[must_use]
    pub fn renewal_patience(&self) -> Duration {
        let Some(ttl) = self.shortest_ttl.get() else { return self.patience() };
        self.usual_latency().min(ttl / 4).max(renewal_patience(ttl)).min(self.patience())
    }

    /// Awaits an answer, and learns from its duration.
    ///
    /// # Errors
    /// That of the request.
    pub async fn timed<T, E>(&self, answer: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let asked = BootClock.now();
        let answer = answer.await?;
        let before = self.latency.0.load(Relaxed);
        self.latency.0.store(millis(BootClock.now().since(asked)).max(before / 2), Relaxed);
        Ok(answer)
    }

    /// Sends a request. If it is repeatable and its answer is late, sends it again beside the first. `None` after
    /// [`request`](Self::request), or the [limit of a renewal](Self::for_caller).
    pub async fn send<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        is_repeatable: bool,
        mut attempt: impl FnMut() -> F,
    ) -> Option<Result<T, E>> {
        let patience = if is_repeatable { self.patience() } else { Duration::MAX };
        run_hedged(patience, self.for_caller(self.request()), || self.timed(attempt())).await
    }

    /// Opens a connection. An attempt that began during an outage may never end, so others start beside it. `None` after
    /// [`connect`](Self::connect). With a limit in the address, there is one attempt, which must keep to it.
    pub async fn open<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        round_trips: u32,
        mut attempt: impl FnMut() -> F,
    ) -> Option<Result<T, E>> {
        match self.connect_timeout {
            Some(_) => Some(attempt().await),
            None => run_hedged(self.round_trip(), self.connect(round_trips), attempt).await,
        }
    }
}

fn parse_timeout(parameters: &mut Parameters, name: &str) -> Result<Option<Duration>, StoreErrorKind> {
    parameters.duration(name)?.map(|limit| checked_timeout(name, limit)).transpose()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Zero while unknown.
#[derive(Debug, Default)]
struct Millis(AtomicU64);

impl Millis {
    fn get(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.0.load(Relaxed))).filter(|known| !known.is_zero())
    }
}

impl Clone for Millis {
    fn clone(&self) -> Self {
        Self(self.0.load(Relaxed).into())
    }
}
