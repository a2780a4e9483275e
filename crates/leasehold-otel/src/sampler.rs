//! A sampler that keeps changes of leader.

use opentelemetry::{
    Context, KeyValue, TraceId, Value,
    trace::{Link, SpanKind, TraceContextExt, TraceState},
};
use opentelemetry_sdk::trace::{SamplingDecision, SamplingResult, ShouldSample};

/// The attribute of the spans that can begin a replica's part of a change.
#[doc(hidden)]
pub const LEADER_CHANGE: &str = "leader_change";
/// The entry of `tracestate` that passes the decision to all descendants, in any process.
const STATE_KEY: &str = "leasehold";
const STATE_VALUE: &str = "change";
/// The attribute of a span that only this sampler has kept, and that has no sampled parent.
pub(crate) const FORCED_ROOT: &str = "leasehold.forced_root";

/// A sampler that keeps each change of an elected leader, and leaves all other spans to the sampler that it wraps.
///
/// It keeps handoffs, takeovers, losses, and the starts and ends of elected workers, with all spans below them, including yours.
/// For that, it adds `leasehold=change` to their `tracestate`. The move of a shard is a handoff too.
///
/// Give it to every replica, together with a [`Processor`](crate::Processor).
#[derive(Debug, Clone)]
pub struct KeepLeaderChanges(Box<dyn ShouldSample>);

impl KeepLeaderChanges {
    /// `others` decides on all other spans, such as requests, holds and renewals. It need not be parent-based.
    pub fn new(others: impl Into<Box<dyn ShouldSample>>) -> Self {
        Self(others.into())
    }
}

pub(crate) fn is_of_change(state: &TraceState) -> bool {
    state.get(STATE_KEY) == Some(STATE_VALUE)
}

impl ShouldSample for KeepLeaderChanges {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        trace: TraceId,
        name: &str,
        kind: &SpanKind,
        attributes: &[KeyValue],
        links: &[Link],
    ) -> SamplingResult {
        let mut result = self.0.should_sample(parent, trace, name, kind, attributes, links);
        let parent = parent.map(TraceContextExt::span);
        let sampled_parent = parent.as_ref().map(|span| span.span_context()).filter(|span| span.is_sampled());
        let is_mark = |pair: &KeyValue| pair.key.as_str() == LEADER_CHANGE && pair.value == Value::Bool(true);
        if !attributes.iter().any(is_mark)
            && !sampled_parent.is_some_and(|span| is_of_change(span.trace_state()))
        {
            return result;
        }
        if result.decision != SamplingDecision::RecordAndSample && sampled_parent.is_none() {
            result.attributes.push(KeyValue::new(FORCED_ROOT, true));
        }
        result.decision = SamplingDecision::RecordAndSample;
        if let Ok(state) = result.trace_state.insert(STATE_KEY, STATE_VALUE) {
            result.trace_state = state;
        }
        result
    }
}
