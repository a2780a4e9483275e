//! Asks a member to campaign for shards that are about to be handed to it, whatever its own plan says.
//!
//! Every message between replicas names a lease. An invitation names the group's *roster*, its list of
//! members, to which all members subscribe. The body lists the leases of the shards, one on each line.
//!
//! Only a holder begins a move, and its successor must be a candidate for the shard. Members that balance by
//! count agree on the plan, so the target is a candidate already. An invitation is needed when the holder
//! leaves, balances by load, or departs from the plan after a failed move.

use crate::{client::messenger::MessengerMsg, node::context::Context};
use leasehold_core::{LeaseName, Message, ReplicaId, TraceContext};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// The message kind of an invitation.
const KIND: &str = "shards-offered";
/// The number of lease names that fit into a message, even if all have the greatest length.
const NAMES_PER_MESSAGE: usize = 256;
/// How long an invited member waits for the proposal of the handoff.
const VALID_FOR: Duration = Duration::from_secs(5);

/// The invitations that this replica has yet to send, and those that it has received.
pub(super) struct Invitations {
    /// How long the sender waits for an invitation to take effect, and how long the receiver honours it.
    pub(super) valid_for: Duration,
    unsent: BTreeMap<ReplicaId, Vec<LeaseName>>,
    /// When each received invitation expires, by shard.
    received: BTreeMap<LeaseName, Instant>,
}

impl Invitations {
    /// Creates an empty set. `delivery_time` is how long the store may take to deliver a message. Invitations
    /// stay valid for an extra round trip.
    pub(super) fn new(delivery_time: Duration) -> Self {
        Self { valid_for: VALID_FOR + delivery_time * 2, unsent: BTreeMap::new(), received: BTreeMap::new() }
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Queues an invitation until the next call of [`send`](Self::send).
    pub(super) fn add(&mut self, to: &ReplicaId, shard: &LeaseName) {
        self.unsent.entry(to.clone()).or_default().push(shard.clone());
    }

    /// Sends the queued invitations.
    pub(super) fn send(&mut self, ctx: &Context, roster: &LeaseName) {
        for (to, shards) in std::mem::take(&mut self.unsent) {
            for batch in shards.chunks(NAMES_PER_MESSAGE) {
                let names: Vec<_> = batch.iter().map(LeaseName::as_str).collect();
                let message = Message {
                    from: ctx.replica.clone(),
                    lease: roster.clone(),
                    kind: KIND.into(),
                    body: names.join("\n").into_bytes().into(),
                    trace: TraceContext::NONE,
                };
                let _ = ctx.messenger.cast(MessengerMsg::Send { to: to.clone(), message });
            }
        }
    }

    /// Records that this replica is invited to `shards`, and forgets expired invitations.
    pub(super) fn receive(&mut self, shards: Vec<LeaseName>, now: Instant) {
        self.received.retain(|_, until| now < *until);
        self.received.extend(shards.into_iter().map(|shard| (shard, now + self.valid_for)));
    }

    /// Forgets an invitation that has served its purpose.
    pub(super) fn remove(&mut self, shard: &LeaseName) {
        self.received.remove(shard);
    }

    pub(super) fn is_invited(&self, shard: &LeaseName, now: Instant) -> bool {
        self.received.get(shard).is_some_and(|until| now < *until)
    }
}

/// Returns the shards that a message offers, or `None` if it is not an invitation.
pub(super) fn decode(message: &Message) -> Option<Vec<LeaseName>> {
    if &*message.kind != KIND {
        return None;
    }
    let names = str::from_utf8(&message.body).ok()?.lines();
    Some(names.filter_map(|name| LeaseName::from_stored(name).ok()).collect())
}
