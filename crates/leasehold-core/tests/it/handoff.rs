//! The handoff: its messages, its machines one by one, and both machines together in every order of events.

mod model;
mod preference;
mod search;
mod successor;
mod term_end;
mod wire;

use crate::common::{MS, fence, lease};
use leasehold_core::{
    TraceContext,
    handoff::{HandoffId, To},
    internal::handoff::{Ask, HandoffMessage, MessageKind, Otherwise, Plan},
};
use std::time::Duration;

fn id(number: u128) -> HandoffId {
    HandoffId::from_u128(number)
}

/// Everything lasts 100 ms, but the release is repeated after 10, and candidates are read once.
fn plan() -> Plan {
    Plan { enlist: MS, retry: MS * 10, ..each(MS * 100) }
}

/// Every step lasts as long.
fn each(each: Duration) -> Plan {
    Plan {
        enlist: each,
        answer: each,
        quiesce: each,
        join: each,
        join_after_loss: each,
        commit: each,
        retry: each,
        window: each,
    }
}

const PROPOSE: MessageKind = MessageKind::Propose { stay: Duration::ZERO };

fn ask(to: To, within: Duration, otherwise: Otherwise) -> Ask {
    Ask {
        to,
        within,
        otherwise,
        stay: Duration::ZERO,
        by: "a test".into(),
        reason: "a deploy".into(),
        trace: TraceContext::NONE,
    }
}

fn message(handoff: u128, term: u64, kind: MessageKind) -> HandoffMessage {
    HandoffMessage {
        handoff: id(handoff),
        lease: lease(),
        fence: fence(term),
        remaining: MS * 500,
        trace: TraceContext::NONE,
        kind,
    }
}
