//! The measurements of `doctor`: round trips to the store, the lag of the runtime, and steps of the wall
//! clock.

use crate::{exit::Exit, session::Session};
use leasehold::LeaseName;
use leasehold_core::{AttemptId, BootClock, Candidacy, Clock, Stalls, Verb};
use std::time::Duration;
use tokio::time::sleep;

/// The latencies of the store, and the stalls of this host.
#[derive(Debug)]
pub(super) struct Measurements {
    pub(super) samples: usize,
    pub(super) read: Percentiles,
    pub(super) write: Percentiles,
    /// How late the runtime woke up from its sleeps.
    pub(super) lag: Percentiles,
    /// The same samples as `lag`, in a form that can estimate how often longer stalls occur.
    pub(super) stalls: Stalls,
    /// How far the wall clock moved against the clock that leases use. Zero if below [`MAX_SLEW_MS`].
    pub(super) wall_clock_step_ms: i64,
}

/// Percentiles of a measurement.
#[derive(Debug)]
pub(super) struct Percentiles {
    pub(super) p50: Duration,
    pub(super) p99: Duration,
    pub(super) max: Duration,
}

/// The pause between two samples, which keeps the load low.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// How long the candidacy written by [`measure`] stays in the store if this process cannot withdraw it.
const CANDIDACY_TTL: Duration = Duration::from_secs(5);

/// A drift of the wall clock below this is taken for gradual adjustment, and is not reported as a step.
const MAX_SLEW_MS: i64 = 20;

/// Samples reads, writes and sleeps for `duration`, and at least once.
///
/// The write announces a candidacy, which is an entry in the queue for a lease. That is harmless, because it
/// acquires nothing and expires by itself.
pub(super) async fn measure(session: &Session, duration: Duration) -> Result<Measurements, Exit> {
    let clock = BootClock;
    // The name is random, so that it cannot collide with a real lease.
    let name = LeaseName::new(format!("leasehold doctor {}", AttemptId::random().to_hex()));
    let Ok(name) = name else { unreachable!("a short ASCII name without control characters is valid") };
    let candidacy =
        Candidacy { name, replica: session.replica.clone(), id: AttemptId::random(), priority: 0 };

    let mut reads = Vec::new();
    let mut writes = Vec::new();
    let mut lags = Vec::new();
    let mut stalls = Stalls::default();
    let started_at = clock.now();
    let wall_started_at = jiff::Timestamp::now();
    while reads.is_empty() || clock.now().since(started_at) < duration {
        let sent_at = clock.now();
        session.request(Verb::Inspect, session.store.inspect(&candidacy.name)).await?;
        reads.push(clock.now().since(sent_at));

        let sent_at = clock.now();
        session.request(Verb::Announce, session.store.announce(&candidacy, CANDIDACY_TTL)).await?;
        writes.push(clock.now().since(sent_at));

        let sleep_start = clock.now();
        sleep(SAMPLE_INTERVAL).await;
        // Lag is the time by which the sleep overran. It includes the timer's resolution of 1 ms.
        let elapsed = clock.now().since(sleep_start);
        let overrun = elapsed.saturating_sub(SAMPLE_INTERVAL);
        stalls.add(elapsed, overrun);
        lags.push(overrun);
    }

    let elapsed = clock.now().since(started_at);
    let wall_elapsed_ms = jiff::Timestamp::now().duration_since(wall_started_at).as_millis();
    session.request(Verb::Withdraw, session.store.withdraw(&candidacy)).await?;
    let step = i64::try_from(wall_elapsed_ms - elapsed.as_millis() as i128).unwrap_or(i64::MAX);
    Ok(Measurements {
        samples: reads.len(),
        read: Percentiles::of(reads),
        write: Percentiles::of(writes),
        lag: Percentiles::of(lags),
        stalls,
        wall_clock_step_ms: if step.abs() < MAX_SLEW_MS { 0 } else { step },
    })
}

impl Percentiles {
    /// Returns the percentiles of the samples, or zeros if there are none.
    fn of(mut samples: Vec<Duration>) -> Self {
        samples.sort_unstable();
        let at = |percent: usize| {
            let last = samples.len().saturating_sub(1);
            samples.get((samples.len() * percent / 100).min(last)).copied().unwrap_or_default()
        };
        Self { p50: at(50), p99: at(99), max: at(100) }
    }
}
