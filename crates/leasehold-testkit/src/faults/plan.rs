//! Decides which request gets which fault, and counts the requests.
//!
//! A [`Verb`] is a kind of request, such as acquire or renew.

use super::Fault;
use leasehold_core::{Acquire, Verb, internal::sync::lock};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex},
};

/// The faults that a [`FaultyStore`](super::FaultyStore) injects, and its request counts. Clones share one
/// plan.
///
/// Each request gets its fault, if any, from the first of these sources that has one:
///
/// 1. The *script* for its [`Verb`], a queue that [`next`](Self::next) fills.
/// 2. The permanent fault for its verb, set by [`always`](Self::always).
/// 3. The random mix, set by [`seeded`](Self::seeded).
#[derive(Debug, Clone, Default)]
pub struct Faults {
    plan: Arc<Mutex<Plan>>,
}

/// A set of faults to inject at random. The draws are deterministic for a given seed and request order.
#[derive(Debug, Clone, PartialEq)]
pub struct Mix {
    /// The seed of the random draws.
    pub seed: u64,
    /// The probability, from 0 to 1, that a request gets a fault.
    pub chance: f64,
    /// The faults to draw from, with equal probability.
    pub faults: Vec<Fault>,
}

/// The state that the clones of a [`Faults`] share.
#[derive(Debug, Default)]
struct Plan {
    /// The faults for the next requests of each verb, one per request.
    scripts: HashMap<Verb, VecDeque<Fault>>,
    /// The fault for every request of a verb whose script is empty.
    permanent: HashMap<Verb, Fault>,
    mix: Option<(Mix, StdRng)>,
    /// The number of requests, with or without a fault.
    counts: HashMap<Verb, u64>,
    /// The number of requests that got a fault.
    injected: u64,
    /// See [`Faults::on_job_end`].
    on_job_end: Option<fn() -> bool>,
    /// See [`Faults::on_grant`].
    on_grant: Option<fn() -> bool>,
}

impl Plan {
    /// Chooses the fault for a request, in the order of precedence that [`Faults`] documents.
    fn next_fault(&mut self, verb: Verb) -> Fault {
        if let Some(fault) = self.scripts.get_mut(&verb).and_then(VecDeque::pop_front) {
            return fault;
        }
        if let Some(fault) = self.permanent.get(&verb) {
            return fault.clone();
        }
        if let Some((mix, rng)) = &mut self.mix
            && !mix.faults.is_empty()
            && rng.random_bool(mix.chance.clamp(0.0, 1.0))
        {
            return mix.faults[rng.random_range(0..mix.faults.len())].clone();
        }
        Fault::None
    }
}

impl Faults {
    /// Queues one fault for each of the next requests of `verb`, after those already queued.
    pub fn next(&self, verb: Verb, faults: impl IntoIterator<Item = Fault>) {
        lock(&self.plan).scripts.entry(verb).or_default().extend(faults);
    }

    /// Sets the permanent fault of `verb`, which its requests get whenever its script is empty.
    pub fn always(&self, verb: Verb, fault: Fault) {
        lock(&self.plan).permanent.insert(verb, fault);
    }

    /// Sets the permanent fault of every verb, as if the store were down. See [`always`](Self::always).
    pub fn everything(&self, fault: &Fault) {
        for verb in VERBS {
            self.always(*verb, fault.clone());
        }
    }

    /// Sets the random mix, which applies to requests that get no scripted or permanent fault.
    pub fn seeded(&self, mix: Mix) {
        let rng = StdRng::seed_from_u64(mix.seed);
        lock(&self.plan).mix = Some((mix, rng));
    }

    /// Sets a hook for the test cluster, called before each write that records the end of a scheduled job. If
    /// the hook returns `true`, the write is lost.
    #[doc(hidden)]
    pub fn on_job_end(&self, is_lost: fn() -> bool) {
        lock(&self.plan).on_job_end = Some(is_lost);
    }

    /// Sets a hook for the test cluster. It is called before `acquire` or `share` returns a grant, but not
    /// for the grants of `acquire_new` and `release_and_acquire`. If it returns `true`, the answer is delayed
    /// by a millisecond.
    #[doc(hidden)]
    pub fn on_grant(&self, is_late: fn() -> bool) {
        lock(&self.plan).on_grant = Some(is_late);
    }

    /// Delays the answer to a granted request if the `on_grant` hook asks for it.
    pub(super) async fn delay_grant_if_hooked(&self, answer: Option<&Acquire>) {
        let hook = lock(&self.plan).on_grant;
        if !matches!(answer, Some(Acquire::Granted(_))) {
            return;
        }
        let should_delay = hook.is_some_and(|is_late| is_late());
        if should_delay {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    /// Calls the `on_job_end` hook, and returns whether it asks for the write of a job's end to be lost.
    pub(super) fn loses_job_end(&self) -> bool {
        let hook = lock(&self.plan).on_job_end;
        hook.is_some_and(|is_lost| is_lost())
    }

    /// Clears all faults, but keeps the counts and hooks. Requests that are already hanging are not resumed.
    pub fn heal(&self) {
        let mut plan = lock(&self.plan);
        plan.scripts.clear();
        plan.permanent.clear();
        plan.mix = None;
    }

    /// Returns the number of requests of `verb`. A batch of renewals counts as one.
    #[must_use]
    pub fn count(&self, verb: Verb) -> u64 {
        lock(&self.plan).counts.get(&verb).copied().unwrap_or(0)
    }

    /// Returns the number of requests of all verbs.
    #[must_use]
    pub fn total(&self) -> u64 {
        lock(&self.plan).counts.values().sum()
    }

    /// Returns how many requests got a fault. Assert on it, because a test whose faults never fired proves
    /// nothing.
    #[must_use]
    pub fn met(&self) -> u64 {
        lock(&self.plan).injected
    }

    /// Returns whether a request of `verb` can be merged into one of `other` without escaping a fault: `verb`
    /// has no script, and either no permanent fault or the same one as `other`.
    pub(super) fn is_covered_by(&self, verb: Verb, other: Verb) -> bool {
        let plan = lock(&self.plan);
        plan.scripts.get(&verb).is_none_or(VecDeque::is_empty)
            && plan.permanent.get(&verb).is_none_or(|fault| plan.permanent.get(&other) == Some(fault))
    }

    /// Counts a request, and decides what happens to it.
    pub(super) fn draw(&self, verb: Verb) -> Fault {
        let mut plan = lock(&self.plan);
        *plan.counts.entry(verb).or_default() += 1;
        let fault = plan.next_fault(verb);
        if fault != Fault::None {
            plan.injected += 1;
        }
        fault
    }
}

/// The verbs that [`Faults::everything`] affects.
const VERBS: &[Verb] = &[
    Verb::Acquire,
    Verb::Renew,
    Verb::Release,
    Verb::ForceRelease,
    Verb::Inspect,
    Verb::List,
    Verb::Watch,
    Verb::Announce,
    Verb::Withdraw,
    Verb::Candidates,
    Verb::Send,
    Verb::Inbox,
    Verb::CheckFence,
    Verb::ReadSchedule,
    Verb::WriteSchedule,
    Verb::Prune,
    Verb::Diagnose,
];
