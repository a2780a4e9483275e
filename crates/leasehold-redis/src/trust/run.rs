//! What `INFO` says about one run of a server.

use leasehold_core::{BootClock, Clock, Durability, Moment};
use std::{collections::HashMap, time::Duration};

/// How many characters of a run's id are in its tag.
const TAG_ID_LEN: usize = 8;
const SECOND: Duration = Duration::from_secs(1);

/// The life of one server process.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) id: String,
    pub(super) port: Option<String>,
    /// When the answer was read. The start itself may precede the origin of this host's clock.
    read_at: Moment,
    /// The bounds of its age at that time. The server reports whole seconds.
    min_age: Duration,
    pub(super) max_age: Duration,
    /// The policy, if the server may evict keys without an expiry.
    pub(super) evicting_policy: Option<String>,
    /// Whether it has loaded keys from a snapshot. Redis 6.2 does not say.
    pub(super) has_loaded_keys: bool,
    pub(crate) has_log: bool,
    /// Whether its data came from a primary, and not from its own disk.
    has_been_replica: bool,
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
        // A primary that loads a snapshot also has a second offset, but has received nothing as a replica.
        let was_promoted =
            number("second_repl_offset").is_some() && number("total_net_repl_input_bytes") != Some(0);
        let read_at = BootClock.now();
        Some(Self {
            id: id.to_owned(),
            port: text("tcp_port").map(str::to_owned),
            read_at,
            min_age: uptime.saturating_add(fraction).saturating_sub(SECOND),
            max_age: uptime.saturating_add(SECOND + read_at.since(sent_at)),
            evicting_policy: Self::evicting_policy(text("maxmemory_policy"), text("maxmemory")),
            has_loaded_keys: number("rdb_last_load_keys_loaded").is_some_and(|count| count > 0),
            has_log: text("aof_enabled") == Some("1"),
            has_been_replica: was_promoted || text("role") == Some("slave"),
        })
    }

    /// Returns for how long the server has run at least.
    pub(super) const fn age(&self, now: Moment) -> Duration {
        self.min_age.saturating_add(now.since(self.read_at))
    }

    /// Returns the policy if it evicts keys without an expiry. A managed service may hide its limit.
    pub(crate) fn evicting_policy(policy: Option<&str>, limit: Option<&str>) -> Option<String> {
        let policy = policy?;
        (policy.starts_with("allkeys") && limit != Some("0")).then(|| policy.to_owned())
    }

    /// Whether a crash before this run may have undone confirmed writes. `durability` is that of the settings.
    /// If those are hidden, an append-only file is taken to be complete.
    pub(super) fn loses_in_a_crash(&self, durability: Durability) -> bool {
        !self.has_been_replica && (!self.has_log || durability == Durability::ProcessCrash)
    }

    /// Appends the tag that `scripts/run.lua` computes for this run.
    pub(super) fn append_tag(&self, text: &mut String) {
        text.extend(self.id.chars().take_while(char::is_ascii_alphanumeric).take(TAG_ID_LEN));
        text.push(if self.evicting_policy.is_some() { '!' } else { '.' });
    }
}
