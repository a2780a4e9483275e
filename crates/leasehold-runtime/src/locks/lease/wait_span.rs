//! The tracing span that covers a caller's wait for a lease.

use super::request::Abandoned;
use crate::{
    locks::acquisition::Win,
    node::{
        context::Context,
        queue::{Access, LeaseChoice},
    },
    observe::{failure::Failure, spans::integer, subscriber::catch_subscriber_panic},
};
use leasehold_core::{Defeat, Fence, Obstacle, ReplicaId, TraceContext};
use tracing::Span;

/// The span of one wait. On drop, it records the outcome and the holder that blocked the caller.
pub(super) struct WaitSpan {
    span: Span,
    /// The value for the span's field `outcome`. It stays "cancelled" unless a result is recorded.
    outcome: &'static str,
    /// The holder and the fencing token of the last term known to have blocked the caller.
    holder: Option<(ReplicaId, Fence)>,
}

impl WaitSpan {
    /// Opens the span, and replaces `trace` with its context, so that later spans become its children.
    /// Returns `None`, and leaves `trace` unchanged, if the wait is not traced.
    pub(super) fn begin(
        ctx: &Context,
        choice: &LeaseChoice,
        access: Access,
        trace: &mut TraceContext,
    ) -> Option<Box<Self>> {
        let span = ctx.traces.wait(&choice.name, &ctx.replica, access.is_shared(), trace)?;
        let span_context = ctx.traces.of(&span);
        if span_context.is_none() {
            return None;
        }
        *trace = span_context;
        Some(Box::new(Self { span, outcome: "cancelled", holder: None }))
    }

    /// Remembers the holder that `obstacle` names, if any.
    pub(super) fn on_obstacle(&mut self, obstacle: Option<&Obstacle>) {
        if let Some(Obstacle::Held(held)) = obstacle {
            self.on_holder(&held.by, held.fence);
        }
    }

    /// Remembers who blocks the caller, in place of any earlier holder.
    pub(super) fn on_holder(&mut self, holder: &ReplicaId, fence: Fence) {
        self.holder = Some((holder.clone(), fence));
    }

    /// Records the grant, and links the span to the trace of the holder that the caller waited for.
    pub(super) fn on_granted(&mut self, ctx: &Context, win: &Win) {
        self.outcome = "granted";
        // Keep the holder only if its term directly preceded this grant. The queue may have reported a holder
        // from before this caller arrived, or the holder of another lease of the semaphore.
        if let Some((_, fence)) = self.holder.take()
            && let Some(ended) = win.claim.predecessor.ended()
            && ended.fence == fence
        {
            self.on_holder(&ended.replica, fence);
            ctx.traces.link(&self.span, &ended.trace);
        }
    }

    /// Records a wait that ended without the lease, and links the span to the trace of the last known holder.
    /// Only a store failure marks the span as an error.
    pub(super) fn on_abandoned(&mut self, ctx: &Context, choice: &LeaseChoice, abandoned: &Abandoned) {
        match abandoned {
            // The outcome stays "cancelled".
            Abandoned::Stopped => {}
            Abandoned::Defeat(
                Defeat::Store(error) | Defeat::TimedOut { last: Some(Obstacle::Store(error)) },
            ) => {
                self.outcome = "failed";
                Failure::of_store(error).record(&self.span);
            }
            Abandoned::Defeat(defeat) | Abandoned::Blocked(defeat, _) => {
                self.outcome = "timed-out";
                if let Defeat::TimedOut { last } = defeat {
                    self.on_obstacle(last.as_ref());
                }
            }
        }
        if let Some((_, fence)) = &self.holder {
            ctx.traces.link(&self.span, &ctx.origins.of(&choice.name, *fence));
        }
    }
}

impl Drop for WaitSpan {
    fn drop(&mut self) {
        catch_subscriber_panic(|| {
            self.span.record("outcome", self.outcome);
            if let Some((holder, fence)) = &self.holder {
                self.span.record("holder", holder.as_str()).record("holder_fence", integer(fence.get()));
            }
        });
    }
}
