//! Chooses the trace for each acquire request of an election. A campaign may last for months, so its requests
//! cannot all stay in the trace that began it.
//!
//! Requests are children of that initial trace until the lease is found held. After that they only link to
//! it, and a request that follows a release becomes a child of the release's trace.
//!
//! The same observations serve to report store failures, and to describe the takeover when the campaign wins.

use crate::{
    client::store_client::AcquireMode,
    node::context::Context,
    observe::{
        incidents::Incidents,
        sightings::{Sighting, Sightings},
        spans::Takeover,
    },
};
use leasehold_core::{
    Acquire, Granted, LeaseName, LeaseState, Moment, TraceContext, internal::campaign::Event,
};
use std::{sync::Arc, time::Duration};

/// What an election's campaign has observed, as far as it determines the parents and links of its spans.
pub(super) struct CampaignTrace {
    /// The trace in which the campaign began.
    initial_trace: TraceContext,
    /// Whether the lease was found held. From then on, requests only link to `initial_trace`.
    is_standby: bool,
    /// The trace of the release that has left the lease vacant.
    release_trace: TraceContext,
    /// The last holder and the store outage that the campaign has observed.
    sightings: Sightings,
    incidents: Arc<Incidents>,
}

impl CampaignTrace {
    pub(super) fn new(ctx: &Context, name: &LeaseName, ttl: Duration, initial_trace: TraceContext) -> Self {
        // If this replica lost the lease earlier, it is itself the last known holder.
        let last_held = ctx.origins.last_loss(name).map(|loss| Sighting {
            at: loss.at,
            holder: ctx.replica.clone(),
            fence: loss.fence,
        });
        let sightings = Sightings::new(ctx.replica.clone(), ttl, last_held);
        Self {
            initial_trace,
            is_standby: false,
            release_trace: TraceContext::NONE,
            sightings,
            incidents: ctx.store.incidents().clone(),
        }
    }

    /// Updates the observations from a campaign event, and reports store failures as incidents.
    pub(super) fn on_event(&mut self, now: Moment, event: &Event) {
        self.sightings.on(now, event);
        match event {
            Event::Answered { answer: Acquire::Held(_), .. } => {
                self.is_standby = true;
                self.release_trace = TraceContext::NONE;
            }
            Event::Observed(record) => {
                let is_released = record.state == LeaseState::Vacant && !record.predecessor.was_lost();
                self.release_trace = match record.predecessor.ended() {
                    Some(ended) if is_released => ended.trace.clone(),
                    _ => TraceContext::NONE,
                };
            }
            Event::Answered { answer: Acquire::Refused(error) | Acquire::Unknown(error), .. }
            | Event::ReadFailed(error) => self.incidents.on_store_failure(error),
            _ => {}
        }
    }

    /// Returns the parent of the next request. `caller_trace` is the trace that began the campaign, or the
    /// trace of a handoff to this replica.
    pub(super) fn parent(&self, caller_trace: &TraceContext) -> TraceContext {
        let is_outdated = self.is_standby && *caller_trace == self.initial_trace;
        if is_outdated || caller_trace.is_none() { self.release_trace.clone() } else { caller_trace.clone() }
    }

    /// Returns the mode of the next request, which carries the link for its span.
    pub(super) fn mode(&self) -> AcquireMode {
        AcquireMode::Candidate {
            link: if self.is_standby { self.initial_trace.clone() } else { TraceContext::NONE },
        }
    }

    /// Records the takeover in the traces and the incident log, with what is known about the end of the
    /// previous term. Consumes this node's record of having lost the lease, if there is one.
    pub(super) fn on_won(&self, ctx: &Context, granted: &Granted, ttl: Duration, acquired_in: &TraceContext) {
        let last_held = self.sightings.last_held.as_ref();
        let previous_fence = granted.predecessor.fence().or_else(|| last_held.map(|held| held.fence));
        let local_loss =
            ctx.origins.take_loss(&granted.claim.name).filter(|loss| Some(loss.fence) == previous_fence);
        // If this replica lost the previous term, prefer the time of that loss, because the store shows a
        // lease as held for a while after its holder has given it up.
        let seen_at = local_loss.as_ref().map(|loss| loss.at).or_else(|| last_held.map(|held| held.at));

        let takeover = Takeover {
            granted,
            ttl,
            acquired_in,
            last_holder: last_held.map(|held| &held.holder),
            unseen_for: seen_at.map(|at| ctx.now().since(at)),
            store_error: self.sightings.outage.as_ref().map(|outage| &outage.last_error),
            lost_in: local_loss.as_ref().map(|loss| &loss.trace),
        };
        ctx.traces.record_takeover(&takeover);
        ctx.store.incidents().on_elected(takeover.granted, takeover.ttl, takeover.store_error);
    }
}
