//! The errors of calls, subscriptions, publishing and network setup.

use leasehold_core::{NameError, StoreError};
use leasehold_runtime::{ElectError, ReplicaId, shards::ShardsError};
use serde::{Deserialize, Serialize};
use std::{io, path::PathBuf};

/// The error of a call that got no reply. The variant says whether the request may have had an effect.
///
/// A call that cannot be sent yet, for example because there is no leader, waits until its timeout. A call
/// that can never work, for example with a wrong protocol or certificate, fails at once. If the request was
/// handled but its reply is too large or malformed, the error is [`Unknown`](Self::Unknown).
///
/// # Examples
/// ```
/// # use leasehold::service::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # enum Msg {
/// #     Add(u64, Reply<u64>),
/// # }
/// # protocol!(Msg, name = "counter");
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let replica = Replica::in_memory().await?;
/// // No replica serves this lease, so the request is never sent.
/// let counter = replica.network.proxy::<Msg>("counter")?;
/// let result = call!(counter, Msg::Add, 5);
/// assert!(matches!(result, Err(CallError::NotDelivered(_))));
/// # Ok(())
/// # }
/// ```
///
/// # If the leader changes or fails
///
/// The table shows what happens to calls that the leader has already received. "Unknown" means that they fail
/// with [`CallError::Unknown`].
///
/// | what happens | the leader's calls |
/// |---|---|
/// | handoff, or `node.shutdown` | are answered, or go to the successor |
/// | the actor fails | are unknown if the actor had begun them, and otherwise go to the next leader |
/// | the process crashes | are unknown at once |
/// | the process is paused | are unknown once the caller sees that the lease is lost. The old leader admits and answers nothing when it wakes |
/// | the connection breaks | are unknown. A connection counts as broken when no byte has arrived for 20 s |
/// | the store fails | are answered, until the leader's lease ends |
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The request has had no effect, and never will. It is safe to send it again.
    #[error("not delivered: {0}")]
    NotDelivered(Reason),
    /// The request may have been handled, or may still be.
    #[error("outcome unknown: {0}")]
    Unknown(Reason),
    /// An entity's handler failed, and its changes were discarded. Calls to actors never return this.
    #[error("{0}")]
    Failed(Reason),
}

leasehold_core::debug_as_message!(CallError);

impl CallError {
    /// Creates the error for a call that is known to have had no effect. If an entity's handler failed, the
    /// call was delivered but rolled back, so the error is [`Self::Failed`].
    pub(crate) const fn without_effect(reason: Reason) -> Self {
        if matches!(reason, Reason::Turn(_)) { Self::Failed(reason) } else { Self::NotDelivered(reason) }
    }

    /// Returns whether the request may have been handled. Otherwise it has had no effect.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// Returns why the call failed.
    #[must_use]
    pub const fn reason(&self) -> &Reason {
        match self {
            Self::NotDelivered(reason) | Self::Unknown(reason) | Self::Failed(reason) => reason,
        }
    }
}

/// Why a call or a subscription failed. If a call times out before it can be sent, this is the last obstacle
/// that it met, such as [`NoLeader`](Self::NoLeader).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Reason {
    /// The lease is vacant: no replica serves that name, or its actor has failed and has not started again. The
    /// actor's error is left out, because callers often pass this text on to their own clients.
    #[error(
        "no replica holds the lease; either its actor keeps failing, and `leasehold status` shows where, or \
         no replica serves this name"
    )]
    NoLeader,
    /// The leader or its address could not be read from the store.
    #[error("the leader cannot be looked up: {0}")]
    Store(String),
    /// The given replica holds the lease, but has announced no address.
    #[error("replica {0} leads, but has announced no address; it must start its actor with `serve_actor`")]
    NoAddress(ReplicaId),
    /// The connection could not be made, or broke.
    #[error("the leader cannot be reached: {0}")]
    Unreachable(String),
    /// A certificate was refused, or the leader's address does not fit this [`Transport`](crate::Transport).
    #[error("no trusted connection to the leader: {0}")]
    Untrusted(String),
    /// A different process answered at the leader's address. The value is the replica id of that process.
    #[error(
        "another process, of replica {0}, answers at the leader's address; each process must advertise an address of its own"
    )]
    WrongProcess(ReplicaId),
    /// The leader's actor admits no calls at present.
    #[error("the leader's actor is starting or stopping, or is not served through a `Network`")]
    NotReady,
    /// The actor is too busy to answer in time, the caller or the leader has reached its limit on the number
    /// or total size of calls, or the call sends to an entity that has too many messages waiting.
    #[error("too many calls are waiting, or too many messages for an entity that this call sends to")]
    Overloaded,
    /// A message exceeds [`max_message_bytes`](crate::NetworkBuilder::max_message_bytes), at the caller or at
    /// the leader.
    #[error("a message of {bytes} bytes exceeds `max_message_bytes`, which is {limit}")]
    TooLarge {
        /// The size of the message as JSON, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A message cannot be serialized as JSON, or deserialized as the receiver's type.
    #[error("a malformed message: {0}")]
    Malformed(String),
    /// The leader does not [accept](crate::Protocol::accepts) the caller's version.
    #[error("the leader has version {leader} of the protocol, and does not accept version {caller}")]
    Version {
        /// The caller's version.
        caller: u32,
        /// The leader's version.
        leader: u32,
    },
    /// The caller expects a different number of shards than the group has, or another group has replaced it.
    #[error("{0}")]
    Layout(String),
    /// The leader did not answer within the timeout.
    #[error("the leader did not answer within the timeout")]
    Timeout,
    /// The leader's term (its tenure of the lease) ended before the answer came.
    #[error("the leader's term ended before it answered")]
    LeaderLost,
    /// The [`Reply`](crate::Reply) was dropped.
    #[error("the actor ended, or dropped the reply")]
    NoReply,
    /// The leader serves a protocol of another [name](crate::Protocol::NAME).
    #[error("the leader serves the protocol `{leader}`, not `{caller}`; check the name of the lease")]
    Protocol {
        /// The name of the caller's protocol.
        caller: String,
        /// The name of the leader's protocol.
        leader: String,
    },
    /// An entity's turn (one run of its handler) returned an error, panicked, or exceeded a limit; or its
    /// state cannot be read or stored.
    #[error("the turn failed: {0}")]
    Turn(String),
    /// The replica that owns the entity could not use its database in time.
    #[error("the leader cannot use its database: {0}")]
    Database(String),
}

impl Reason {
    /// Returns the `error.type` in spans and metrics.
    #[doc(hidden)]
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NoLeader => "no-leader",
            Self::Store(_) => "store",
            Self::NoAddress(_) => "no-address",
            Self::Unreachable(_) => "unreachable",
            Self::Untrusted(_) => "untrusted",
            Self::WrongProcess(_) => "wrong-process",
            Self::NotReady => "not-ready",
            Self::Overloaded => "overloaded",
            Self::TooLarge { .. } => "too-large",
            Self::Malformed(_) => "malformed",
            Self::Version { .. } => "version",
            Self::Layout(_) => "layout",
            Self::Timeout => "timeout",
            Self::LeaderLost => "leader-lost",
            Self::NoReply => "no-reply",
            Self::Protocol { .. } => "protocol",
            Self::Turn(_) => "turn",
            Self::Database(_) => "database",
        }
    }

    /// Returns whether a call should keep waiting, because a new leader or a new connection is likely to
    /// help.
    pub(crate) const fn is_transient(&self) -> bool {
        !matches!(
            self,
            Self::Untrusted(_)
                | Self::Overloaded
                | Self::TooLarge { .. }
                | Self::Malformed(_)
                | Self::Version { .. }
                | Self::Protocol { .. }
                | Self::Layout(_)
                | Self::Turn(_)
                | Self::Database(_)
        )
    }
}

/// Tells a subscriber that it may have missed events. The subscription continues with the oldest event that
/// is still available. The keys of a lease share their buffers, so a subscriber of a key also gets a gap if the
/// missing events were all for other keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Gap {
    /// The subscriber fell behind by more than the [buffer](crate::NetworkBuilder::event_buffer_bytes).
    #[error("events are missing, because the subscriber fell behind")]
    Lagged,
    /// The last events of a leader could not be read, or its worker has failed or was killed, perhaps between a
    /// commit and its event. This is reported when the next leader is reached.
    ///
    /// Subscribers also get this gap if no leader was reached for 30 s, if the store or the database was
    /// restored, or if the entities have moved to another group.
    #[error("events may be missing, because a leader was lost")]
    LeaderLost,
    /// An event cannot be deserialized as the subscriber's type, or a new leader refuses the subscriber. The
    /// details are logged as a warning.
    #[error("events cannot be read; the log says why")]
    Unreadable,
}

/// The error returned when an event could not be published.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The term is over.
    #[error("the event was not published, because the term is over")]
    TermOver,
    /// The event is too large or cannot be written as JSON, or its key is invalid.
    #[error("the event was not published: {0}")]
    Invalid(Reason),
    /// The key belongs to another shard of the group, so its subscribers would never get the event.
    #[error(
        "the event was not published, because its key belongs to shard {owner}; \
         assign keys to shards with `Layout::shard_of`"
    )]
    OtherShard {
        /// The index of the key's shard.
        owner: u32,
    },
}

leasehold_core::debug_as_message!(PublishError);

/// The error returned when a network, a service or a proxy could not be started.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum NetworkError {
    /// A setting is invalid, or conflicts with another.
    #[error("{0}")]
    Config(String),
    /// A certificate or key cannot be used.
    #[error("cannot use {} for TLS: {why}", path.display())]
    Tls {
        /// The path of the certificate or key.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The address cannot be resolved or bound.
    #[error("cannot listen on {address:?}: {error}")]
    Listen {
        /// The address.
        address: String,
        /// The cause.
        error: io::Error,
    },
    /// The address could not be announced.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The name of the lease is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The election was not started.
    #[error(transparent)]
    Elect(#[from] ElectError),
    /// The group of shards is invalid, or was not joined.
    #[error(transparent)]
    Shards(#[from] ShardsError),
}

leasehold_core::debug_as_message!(NetworkError);
