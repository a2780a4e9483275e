//! Tells the replicas of a group which of their keys have work.
//!
//! Such a *hint* lets the leader of an entity handle a stored message without waiting for its next database
//! poll.
//!
//! At most one hint for each group is in flight to a replica. Keys that are added meanwhile are merged into
//! the next hint.

use super::{client::Client, leases::Leases};
use crate::{
    TARGET, lock,
    server::HintCallback,
    wire::{HINT_BYTES, Hint},
};
use futures_util::future::join_all;
use leasehold_runtime::{LeaseName, ReplicaId, shards::Layout};
use std::{
    collections::{HashMap, hash_map::Entry},
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// How long a key waits for its shard's leader to be known, before it is dropped.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a hint has failed, because each attempt can cost a store request and a new connection.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Sends and receives hints, which tell a shard's leader that some of its entities have stored work.
///
/// Delivery is best effort: a lost hint is not resent. Clones share the store watches that track each group's
/// leaders.
#[derive(Clone)]
pub struct Hints {
    client: Arc<Client>,
    groups: Arc<Mutex<HashMap<LeaseName, Arc<HintQueue>>>>,
}

/// A guard that keeps the callback of [`Hints::listen`] registered until the guard is dropped. It owns the
/// callback, so that the network does not keep the callback alive.
#[must_use = "dropping it stops the hints"]
pub struct Listening {
    _callback: Arc<HintCallback>,
}

/// The unsent hints for one group of shards.
struct HintQueue {
    layout: Layout,
    leases: Arc<Leases>,
    /// The next hint for each destination. Each entry has a task that sends it.
    pending: Mutex<HashMap<Destination, PendingHint>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Destination {
    Replica(ReplicaId),
    /// The leaders of the keys' shards are not known yet.
    Unknown,
}

#[derive(Default)]
struct PendingHint {
    hint: Hint,
    /// An upper bound on the size of the hint's keys as JSON.
    bytes: usize,
}

impl Hints {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        Self { client, groups: Arc::default() }
    }

    /// Queues each key for the replica that leads its shard, and returns at once. Background tasks send the
    /// hints. The first use of a group starts a watch of its leases.
    pub fn send(&self, group: &Layout, keys: Vec<Arc<str>>) {
        let queue = self.queue_for(group);
        for key in keys {
            let leader = queue.leases.leader(&queue.lease_of(&key));
            let has_omitted_keys = false;
            queue.add(leader.map_or(Destination::Unknown, Destination::Replica), key, has_omitted_keys);
        }
    }

    /// Returns the queue of a group. Starts to watch the group if it is new, or if its layout has changed.
    fn queue_for(&self, layout: &Layout) -> Arc<HintQueue> {
        let mut groups = lock(&self.groups);
        if let Some(queue) = groups.get(layout.name())
            && queue.layout == *layout
        {
            return queue.clone();
        }
        let _runtime = self.client.runtime.enter();
        let leases = Leases::group(&self.client, layout);
        let queue = Arc::new(HintQueue { layout: layout.clone(), leases, pending: Mutex::default() });
        groups.insert(layout.name().clone(), queue.clone());
        queue
    }

    /// Calls `wake` with the keys of each hint for `group`, and a flag that is true if keys were omitted
    /// because the hint was full. `wake` must not block. The keys are not validated, and may belong to shards
    /// that this replica does not lead.
    ///
    /// `wake` is never called on a network that cannot serve.
    pub fn listen(
        &self,
        group: &LeaseName,
        wake: impl Fn(Vec<Arc<str>>, bool) + Send + Sync + 'static,
    ) -> Listening {
        let wake: Arc<HintCallback> = Arc::new(wake);
        if let Some(server) = &self.client.local {
            server.register_hint_callback(group, &wake);
        }
        Listening { _callback: wake }
    }
}

impl HintQueue {
    fn lease_of(&self, key: &str) -> LeaseName {
        self.layout.lease(self.layout.shard_of(key))
    }

    /// Adds `key` to the next hint for `destination`. If the hint is full, the key is left out, and the
    /// hint's `more` flag says so. `has_omitted_keys` carries that flag over from an earlier hint.
    fn add(self: &Arc<Self>, destination: Destination, key: Arc<str>, has_omitted_keys: bool) {
        let mut pending = lock(&self.pending);
        let PendingHint { hint, bytes } = pending.entry(destination).or_insert_with_key(|destination| {
            self.leases.client.runtime.spawn(self.clone().deliver(destination.clone()));
            PendingHint::default()
        });
        let size = max_json_size(&key);
        hint.more |= has_omitted_keys;
        if *bytes + size > HINT_BYTES {
            // The hint is full. Nothing is lost if it already has this key.
            hint.more |= !hint.keys.contains(&key);
        } else if hint.keys.insert(key) {
            *bytes += size;
        }
    }

    /// Takes the next hint. If there is none, this removes the entry, and the calling task must end, because
    /// the next `add` spawns a new one.
    fn take(&self, destination: Destination) -> Option<Hint> {
        let mut pending = lock(&self.pending);
        let Entry::Occupied(mut entry) = pending.entry(destination) else { return None };
        let PendingHint { hint, .. } = std::mem::take(entry.get_mut());
        if hint.keys.is_empty() && !hint.more {
            entry.remove();
            return None;
        }
        Some(hint)
    }

    /// Sends the hints for `destination` until none is left. Keys with an unknown destination are queued
    /// again once their leader is known, or dropped after [`LEADER_TIMEOUT`].
    async fn deliver(self: Arc<Self>, destination: Destination) {
        let group = self.layout.name();
        let mut has_failed = false;
        while let Some(hint) = self.take(destination.clone()) {
            let Destination::Replica(replica) = &destination else {
                let lookups = hint.keys.into_iter().map(|key| self.add_when_leader_is_known(key, hint.more));
                let _ = timeout(LEADER_TIMEOUT, join_all(lookups)).await;
                continue;
            };
            let result = self.leases.client.hint(replica, group, &hint, has_failed).await;
            has_failed = result.is_err();
            if let Err(reason) = result {
                tracing::debug!(target: TARGET, %group, %replica, %reason, "a hint is lost");
                sleep(FAILURE_PAUSE).await;
            }
        }
    }

    async fn add_when_leader_is_known(self: &Arc<Self>, key: Arc<str>, has_omitted_keys: bool) {
        let lease = self.lease_of(&key);
        drop(self.leases.view(&lease).wait_for(|view| view.leader.is_some()).await);
        if let Some(leader) = self.leases.leader(&lease) {
            self.add(Destination::Replica(leader), key, has_omitted_keys);
        }
    }
}

/// Returns an upper bound on the bytes that `key` takes in a JSON array.
fn max_json_size(key: &str) -> usize {
    let escape_count = key.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count();
    // An escape such as `\u001f` is up to five bytes longer than its character. Each key also has two
    // quotes and a comma.
    key.len() + 5 * escape_count + r#""","#.len()
}

impl fmt::Debug for Hints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hints")
    }
}

impl fmt::Debug for Listening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listening")
    }
}
