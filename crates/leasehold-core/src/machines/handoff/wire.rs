//! The encoding of a [`HandoffMessage`]: JSON in the body of a [`Message`], compatible with older and newer
//! versions.
//!
//! ```json
//! {"v":1,"min":1,"handoff":"000102…","fence":7,"remaining_ms":30000,"why":"shutting down"}
//! ```
//!
//! The [`Message`] itself contains the kind (`handoff.propose`, …), the lease and the trace. These rules
//! allow rolling upgrades:
//!
//! - A reader skips unknown fields.
//! - `min` is the oldest version that understands the message. An older reader reports
//!   [`Unreadable::TooNew`].
//! - A reader reports an unknown kind as [`Unreadable::UnknownKind`].
//! - A reader treats an unreadable message like a lost one, which every state machine tolerates.
//!
//! `ReadyToStart`, `Starting` and `AskToWithdraw` are written as `Ready`, and `NotStarted` as `Decline`, each
//! with one more field. An older reader skips that field, and sees a plain `Ready` or `Decline`, which is still
//! correct.

use super::{HandoffId, HandoffMessage, MessageKind};
use crate::{Fence, Message, ReplicaId};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};

/// The protocol version that this program writes.
pub const VERSION: u32 = 1;
/// The oldest version that understands what this program writes.
pub const OLDEST_READER: u32 = 1;
/// The largest body that is read, in bytes. Written bodies are much smaller.
pub const MAX_BODY_BYTES: usize = 4096;
/// The longest reason in a message, such as the `why` of a [`MessageKind::Decline`], in bytes. A longer one
/// is cut at a character boundary.
pub const MAX_WHY_BYTES: usize = 500;
/// The upper bound of [`HandoffMessage::remaining`], so that no message makes its reader wait forever.
pub const MAX_REMAINING: Duration = Duration::from_hours(48);
/// The upper bound of the `stay` of a [`MessageKind::Propose`].
pub const MAX_STAY: Duration = Duration::from_hours(24 * 7);

const KIND_PREFIX: &str = "handoff.";
/// This kind lacks [`KIND_PREFIX`], because 0.2.0 sends and expects it in this spelling.
const WARMING_UP: &str = "handoff-warming-up";

/// Why a message could not be read. It had no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unreadable {
    /// The message's kind is not one that this decoder handles. It may be meant for another reader.
    #[error("not a message about a handoff")]
    NotOurs,
    /// A newer program wrote a kind of message that this one does not know.
    #[error("a message of an unknown kind was ignored; its sender is probably newer than this program")]
    UnknownKind,
    /// A newer program wrote the message for readers of at least this version.
    #[error(
        "a message for protocol version {min} and above was ignored; this program reads up to {VERSION}: update it"
    )]
    TooNew {
        /// The oldest version that can read the message.
        min: u32,
    },
    /// The body is larger than [`MAX_BODY_BYTES`]. It was not decoded.
    #[error("a message of {0} bytes was ignored; a handoff message has at most {MAX_BODY_BYTES}")]
    TooLarge(
        /// The body's size in bytes.
        usize,
    ),
    /// The body is not JSON, or a field is missing or out of range.
    #[error("a damaged message was ignored ({0})")]
    Damaged(
        /// The problem, without the message's content.
        &'static str,
    ),
}

/// The JSON body of every kind of message.
#[derive(Serialize, Deserialize)]
struct Body {
    /// The sender's protocol version.
    v: u32,
    /// The oldest protocol version that can read the message.
    min: u32,
    /// The id of the handoff, as 32 hex digits.
    handoff: String,
    /// The fencing token of the term that is being handed over.
    fence: u64,
    /// How much longer the sender takes part in the handoff.
    remaining_ms: u64,
    /// Why the candidate declined or wants to withdraw, or why its worker did not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    /// In a proposal, how long the successor should suspend automatic handoffs.
    #[serde(default, skip_serializing_if = "is_zero")]
    stay_ms: u64,
    /// The fencing token of the successor's term, once it has acquired the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    assumed: Option<u64>,
    /// Distinguishes [`MessageKind::ReadyToStart`] from [`MessageKind::Ready`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    starts: bool,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde asks for a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The only part of a body that stays readable in all versions.
#[derive(Deserialize)]
struct Header {
    min: u32,
}

/// Encodes the message, with `from` as its sender. Its fields are limited to [`MAX_REMAINING`], [`MAX_STAY`]
/// and [`MAX_WHY_BYTES`].
#[must_use]
pub fn encode(message: &HandoffMessage, from: &ReplicaId) -> Message {
    let why = match &message.kind {
        MessageKind::Decline { why }
        | MessageKind::NotStarted { why, .. }
        | MessageKind::AskToWithdraw { why } => Some(truncate_reason(why).to_owned()),
        _ => None,
    };
    let assumed = match &message.kind {
        MessageKind::Assumed { fence }
        | MessageKind::Starting { fence }
        | MessageKind::NotStarted { fence, .. } => Some(fence.get()),
        _ => None,
    };
    let stay_ms = match &message.kind {
        MessageKind::Propose { stay } => u64::try_from(stay.min(&MAX_STAY).as_millis()).unwrap_or(u64::MAX),
        _ => 0,
    };

    let body = Body {
        v: VERSION,
        min: OLDEST_READER,
        handoff: message.handoff.to_string(),
        fence: message.fence.get(),
        remaining_ms: u64::try_from(message.remaining.min(MAX_REMAINING).as_millis()).unwrap_or(u64::MAX),
        why,
        stay_ms,
        assumed,
        starts: message.kind == MessageKind::ReadyToStart,
    };
    let json = serde_json::to_vec(&body).expect("numbers and strings are always JSON");

    Message {
        from: from.clone(),
        lease: message.lease.clone(),
        kind: encode_kind(&message.kind).into(),
        body: json.into(),
        trace: message.trace.clone(),
    }
}

const fn encode_kind(kind: &MessageKind) -> &'static str {
    match kind {
        MessageKind::Propose { .. } => "handoff.propose",
        MessageKind::Ready
        | MessageKind::ReadyToStart
        | MessageKind::Starting { .. }
        | MessageKind::AskToWithdraw { .. } => "handoff.ready",
        MessageKind::Decline { .. } | MessageKind::NotStarted { .. } => "handoff.decline",
        MessageKind::WarmingUp => WARMING_UP,
        MessageKind::Yours => "handoff.yours",
        MessageKind::Assumed { .. } => "handoff.assumed",
        MessageKind::Abort => "handoff.abort",
    }
}

/// Decodes a message. Invalid bytes give an error, never a panic.
///
/// # Errors
/// [`Unreadable`] if the kind, size, version or body is not valid. The caller should ignore the message.
pub fn decode(message: &Message) -> Result<HandoffMessage, Unreadable> {
    let kind_name = match &*message.kind {
        WARMING_UP => WARMING_UP,
        kind => kind.strip_prefix(KIND_PREFIX).ok_or(Unreadable::NotOurs)?,
    };
    if message.body.len() > MAX_BODY_BYTES {
        return Err(Unreadable::TooLarge(message.body.len()));
    }
    // Check the version and the kind before parsing, because a newer body may have other fields.
    check_version(&message.body)?;
    if !matches!(kind_name, "propose" | "ready" | "decline" | "yours" | "assumed" | "abort" | WARMING_UP) {
        return Err(Unreadable::UnknownKind);
    }

    let body: Body =
        serde_json::from_slice(&message.body).map_err(|_| Unreadable::Damaged("a field is missing"))?;
    let kind = decode_kind(kind_name, &body)?;
    let handoff = HandoffId::from_hex(&body.handoff)
        .ok_or(Unreadable::Damaged("the id does not have 32 hex digits"))?;
    Ok(HandoffMessage {
        handoff,
        lease: message.lease.clone(),
        fence: decode_fence(body.fence)?,
        remaining: Duration::from_millis(body.remaining_ms).min(MAX_REMAINING),
        trace: message.trace.clone(),
        kind,
    })
}

/// Decodes the content of a message from the name of its kind, without the prefix, and its body.
fn decode_kind(name: &str, body: &Body) -> Result<MessageKind, Unreadable> {
    let why = || Arc::from(truncate_reason(body.why.as_deref().unwrap_or_default()));
    Ok(match (name, body.assumed) {
        ("propose", _) => MessageKind::Propose { stay: Duration::from_millis(body.stay_ms).min(MAX_STAY) },
        ("ready", None) if body.why.is_some() => MessageKind::AskToWithdraw { why: why() },
        ("ready", None) if body.starts => MessageKind::ReadyToStart,
        ("ready", None) => MessageKind::Ready,
        ("ready", Some(fence)) => MessageKind::Starting { fence: decode_fence(fence)? },
        ("decline", None) => MessageKind::Decline { why: why() },
        ("decline", Some(fence)) => MessageKind::NotStarted { fence: decode_fence(fence)?, why: why() },
        (WARMING_UP, _) => MessageKind::WarmingUp,
        ("yours", _) => MessageKind::Yours,
        ("assumed", None) => return Err(Unreadable::Damaged("the new fence is missing")),
        ("assumed", Some(fence)) => MessageKind::Assumed { fence: decode_fence(fence)? },
        ("abort", _) => MessageKind::Abort,
        _ => return Err(Unreadable::UnknownKind),
    })
}

fn decode_fence(number: u64) -> Result<Fence, Unreadable> {
    Fence::new(number).map_err(|_| Unreadable::Damaged("a fence is out of its range"))
}

/// Checks that this version may read a body.
pub(super) fn check_version(body: &[u8]) -> Result<(), Unreadable> {
    let Header { min } = serde_json::from_slice(body)
        .map_err(|_| Unreadable::Damaged("its body is not JSON with a version"))?;
    if min > VERSION { Err(Unreadable::TooNew { min }) } else { Ok(()) }
}

/// Cuts `text` to at most [`MAX_WHY_BYTES`], at a character boundary.
pub(super) fn truncate_reason(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_WHY_BYTES)]
}
