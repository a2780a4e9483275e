//! What `INFO` says about one run of a server.

use leasehold_core::{BootClock, Clock, Durability, Moment};
use std::{collections::HashMap, time::Duration};

/// How many characters of a run's id are in its tag.
const TAG_ID_LEN: usize = 8;
/// A primary sends a byte each second while it prepares a sync. The smallest whole sync has about 200.
const MAX_KEEPALIVE_BYTES: u64 = 100;
const SECOND: Duration = Duration::from_secs(1);

/// The life of one server process.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) id: String,
    pub(super) port: Option<String>,
    pub(super) start: Start,
    /// The upper bound of its age when the answer was read.
    pub(super) max_age: Duration,
    /// Whether `INFO` names a policy at all.
    pub(super) shows_policy: bool,
    /// The policy, if the server may evict keys without an expiry.
    pub(super) evicting_policy: Option<String>,
    /// Whether it has loaded keys from a snapshot. Redis 6.2 does not say.
    pub(super) has_loaded_keys: bool,
    pub(crate) has_log: bool,
    /// Whether it has found a log at its start. The first rewrite of the log erases that evidence.
    pub(super) has_loaded_log: bool,
    /// Whether it is or was a replica, whose own log may lack the last writes of its primary.
    pub(super) has_been_replica: bool,
    /// Whether its data came from a primary, and not from its own disk.
    pub(super) has_synced_with_primary: bool,
    /// What its settings promise. `INFO` does not show them, so this is the weakest until they are read.
    pub(crate) durability: Durability,
}

/// When a run began. That may precede the origin of this host's clock, so it is kept as an age.
#[derive(Debug, Clone, Copy)]
pub(super) struct Start {
    read_at: Moment,
    /// The lower bound of the age at that time. The server reports whole seconds.
    min_age: Duration,
}

impl Start {
    /// Returns for how long the server has run at least.
    pub(super) const fn age(self, now: Moment) -> Duration {
        self.min_age.saturating_add(now.since(self.read_at))
    }
}

impl Run {
    /// Reads the answer to a request that was sent at `sent_at`. Returns `None` if it names no run.
    pub(crate) fn read(info: &HashMap<String, String>, sent_at: Moment) -> Option<Self> {
        let text = |name: &str| info.get(name).map(String::as_str);
        let number = |name: &str| text(name)?.parse::<u64>().ok();
        let id = text("run_id").filter(|id| id.starts_with(|first: char| first.is_ascii_alphanumeric()))?;

        // The uptime is the difference of two times in whole seconds. It is negative if the clock was set back.
        let uptime = Duration::from_secs(number("uptime_in_seconds").unwrap_or(0));
        let fraction = Duration::from_micros(number("server_time_usec").unwrap_or(0) % 1_000_000);
        // A promotion leaves a second offset, whether or not the replica has ever reached its primary.
        let has_been_replica = text("role") == Some("slave") || number("second_repl_offset").is_some();
        // A replica gets its backlog when its first sync is complete. Since Redis 7, a primary that loads a
        // snapshot gets a backlog and a second offset too, but counts no bytes. Redis 6.2 has no such count.
        let has_received_data = text("repl_backlog_active") == Some("1")
            && text("master_link_status") != Some("down")
            && number("total_net_repl_input_bytes").is_none_or(|bytes| bytes > MAX_KEEPALIVE_BYTES);
        // A log that the server has created at its start counts as empty until it is rewritten.
        let has_loaded_log = number("aof_base_size").is_some_and(|size| size > 0)
            && text("aof_last_rewrite_time_sec") == Some("-1");
        let read_at = BootClock.now();
        Some(Self {
            id: id.to_owned(),
            port: text("tcp_port").map(str::to_owned),
            start: Start { read_at, min_age: uptime.saturating_add(fraction).saturating_sub(SECOND) },
            max_age: uptime.saturating_add(SECOND + read_at.since(sent_at)),
            shows_policy: text("maxmemory_policy").is_some(),
            evicting_policy: Self::evicting_policy(text("maxmemory_policy"), text("maxmemory")),
            has_loaded_keys: number("rdb_last_load_keys_loaded").is_some_and(|count| count > 0),
            has_log: text("aof_enabled") == Some("1"),
            has_loaded_log,
            has_been_replica,
            has_synced_with_primary: has_been_replica && has_received_data,
            durability: Durability::Server,
        })
    }

    /// Returns the policy unless it is known to keep keys without an expiry, because a managed service may have
    /// its own names for policies. It may also hide its limit. `scripts/run.lua` has the same rule.
    pub(crate) fn evicting_policy(policy: Option<&str>, limit: Option<&str>) -> Option<String> {
        let policy = policy?;
        let keeps_keys = policy.is_empty() || policy == "noeviction" || policy.starts_with("volatile-");
        (!keeps_keys && limit != Some("0")).then(|| policy.to_owned())
    }

    /// Appends the tag that `scripts/run.lua` computes for this run.
    pub(super) fn append_tag(&self, text: &mut String) {
        text.extend(self.id.chars().take_while(char::is_ascii_alphanumeric).take(TAG_ID_LEN));
        text.push(if self.evicting_policy.is_some() { '!' } else { '.' });
    }
}
