//! What the workers of all replicas have done, and the figures that follow from it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold::Stopped;
use tokio::time::Instant;

use crate::report::Figure;

/// Clones share the record.
#[derive(Clone)]
pub(super) struct Record(Arc<Mutex<State>>);

struct State {
    leases: u32,
    /// The replica of each lease that has a worker.
    holders: BTreeMap<u32, u32>,
    /// The leases for which nobody works.
    idle_since: BTreeMap<u32, Instant>,
    has_overlap: bool,
    totals: Totals,
}

#[derive(Default)]
struct Totals {
    idle: Duration,
    longest_gap: Duration,
    cold_starts: u32,
    busiest: u32,
    moves: u32,
    warm_ups: u32,
    lost_flushes: u32,
    unclean_stops: u32,
    longest_stop: Duration,
}

impl State {
    fn busiest(&self) -> u32 {
        let mut shares = BTreeMap::new();
        for replica in self.holders.values() {
            *shares.entry(replica).or_default() += 1;
        }
        shares.into_values().max().unwrap_or(0)
    }

    fn close_gap(&mut self, lease: u32) {
        if let Some(since) = self.idle_since.remove(&lease) {
            self.totals.idle += since.elapsed();
            self.totals.longest_gap = self.totals.longest_gap.max(since.elapsed());
        }
    }
}

impl Record {
    pub(super) fn new(leases: u32) -> Self {
        let idle_since = (0..leases).map(|lease| (lease, Instant::now())).collect();
        let state = State {
            leases,
            holders: BTreeMap::new(),
            idle_since,
            has_overlap: false,
            totals: Totals::default(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether all workers work, and no replica has more than this share.
    pub(super) fn is_at_rest(&self, share: u32) -> bool {
        let state = self.state();
        state.idle_since.is_empty() && state.busiest() <= share
    }

    pub(super) fn reset(&self) {
        let mut state = self.state();
        state.totals = Totals { busiest: state.busiest(), ..Totals::default() };
    }

    pub(super) fn on_warm_up(&self) {
        self.state().totals.warm_ups += 1;
    }

    pub(super) fn on_stopped(&self, result: Stopped, took: Duration) {
        let totals = &mut self.state().totals;
        totals.unclean_stops += u32::from(result != Stopped::Clean);
        totals.longest_stop = totals.longest_stop.max(took);
    }

    pub(super) fn begin_term(&self, lease: u32, replica: u32, is_cold: bool) -> TermProbe {
        let mut state = self.state();
        state.has_overlap |= state.holders.insert(lease, replica).is_some();
        state.totals.moves += 1;
        state.totals.cold_starts += u32::from(is_cold);
        state.totals.busiest = state.totals.busiest.max(state.busiest());
        TermProbe { record: self.clone(), lease, needs_flush: false }
    }

    /// Counts the gaps that are still open.
    pub(super) fn close_gaps(&self) {
        let mut state = self.state();
        for lease in 0..state.leases {
            state.close_gap(lease);
        }
    }

    pub(super) fn figures(&self) -> Result<Vec<Figure>> {
        let state = self.state();
        ensure!(!state.has_overlap, "I4: two workers of one lease have overlapped");
        let totals = &state.totals;
        // In a group, a race can decide where a single shard goes. After an outage, races place all of them.
        let tolerance = u32::from(state.leases > 1);
        Ok(vec![
            Figure::total_time("unserved", totals.idle, state.leases),
            Figure::time("longest gap", totals.longest_gap),
            Figure::count("cold starts", totals.cold_starts, tolerance),
            Figure::count("busiest", totals.busiest, 2 * tolerance),
            Figure::count("busiest at end", state.busiest(), 2 * tolerance),
            Figure::count("moves", totals.moves, tolerance),
            Figure::count("warm-ups", totals.warm_ups, tolerance),
            Figure::count("lost flushes", totals.lost_flushes, tolerance),
            Figure::count("unclean stops", totals.unclean_stops, 0),
            Figure::time("longest stop", totals.longest_stop),
        ])
    }
}

/// Lives as long as a worker, so that the end of one that is killed is recorded too.
pub(super) struct TermProbe {
    record: Record,
    lease: u32,
    needs_flush: bool,
}

impl TermProbe {
    pub(super) fn begin_work(&mut self) {
        self.needs_flush = true;
        self.record.state().close_gap(self.lease);
    }

    pub(super) fn end_work(&self) {
        self.record.state().idle_since.entry(self.lease).or_insert_with(Instant::now);
    }

    pub(super) fn on_flushed(&mut self) {
        self.needs_flush = false;
    }
}

impl Drop for TermProbe {
    fn drop(&mut self) {
        self.end_work();
        let mut state = self.record.state();
        state.holders.remove(&self.lease);
        state.totals.lost_flushes += u32::from(self.needs_flush);
    }
}
