//! Estimates the clock of the ZooKeeper leader, by which entries expire.
//!
//! ZooKeeper reports its time only for writes: the leader stamps each changed node with an `mtime`. This
//! module therefore writes a node to read the clock, and extrapolates between readings.
//!
//! The clocks of two leaders may differ, so a change of leader restarts each TTL at the start of the new
//! leader's epoch. This extends a TTL by at most [`MAX_CLOCK_SKEW`], so that long-expired entries stay
//! expired. An *epoch* is the tenure of one leader. Its start is taken to be the time at which a client first
//! writes [`EPOCH_PATH`] under that leader.

use crate::link::Link;
use leasehold_core::{
    BootClock, Clock as _, Moment,
    driver::{Liveness, ServerClock},
};
use std::time::Duration;
use tokio::sync::RwLock;
use zookeeper_client::{Client, CreateMode, Error, Stat};

/// The node that is touched to read the leader's time.
const CLOCK_PATH: &str = "/clock";
/// The node whose modification time marks the start of the current leader's epoch.
const EPOCH_PATH: &str = "/term";

/// A transaction id that is older than every leader, so that any reading covers it.
pub(crate) const ANY_ZXID: i64 = 0;

/// How long the time is extrapolated before it is requested again.
const MAX_READING_AGE: Duration = Duration::from_secs(5);
/// The largest difference between the clocks of two leaders that is allowed for.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(5);

/// An estimate of the leader's clock, refreshed on demand.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// The latest reading. Every read of an entry needs it, so it is behind an `RwLock`: a mutex would wake
    /// one request at a time, and under load its queue would never drain.
    leader_time: RwLock<Option<LeaderTime>>,
    /// A second estimate, from which fencing tokens are derived. It errs towards a later time, whereas
    /// `leader_time` errs towards an earlier one.
    token_clock: ServerClock,
}

/// A reading of the leader's clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderTime {
    /// The leader's epoch, which grows with each election in the ensemble.
    epoch: i64,
    /// When the leader's epoch began, since 1970.
    epoch_start: Duration,
    /// The leader's time at the reading, since 1970.
    time: Duration,
    /// When the response arrived. Extrapolating from this moment keeps the estimate from running ahead of the
    /// leader's clock, which would end leases early.
    received_at: Moment,
}

impl Clock {
    /// Returns the time for fencing tokens, in milliseconds since 1970, or `None` before the first reading.
    pub(crate) fn time(&self) -> Option<u64> {
        self.token_clock.time()
    }

    /// Returns a recent reading from the leader that committed transaction `zxid`, or from a later leader.
    /// [`ANY_ZXID`] accepts any leader.
    ///
    /// If the cached reading does not qualify, takes a new one and updates both estimates. That writes
    /// [`CLOCK_PATH`], and also [`EPOCH_PATH`] if no client has done so in this epoch.
    pub(crate) async fn read_leader_time(
        &self,
        link: &Link,
        client: &Client,
        zxid: i64,
    ) -> Result<LeaderTime, Error> {
        let is_usable = |time: &LeaderTime| {
            BootClock.now().since(time.received_at) < MAX_READING_AGE && time.covers(zxid)
        };
        if let Some(leader_time) = self.leader_time.read().await.filter(is_usable) {
            return Ok(leader_time);
        }

        // Another task may have taken a reading while this one waited for the lock.
        let mut cache = self.leader_time.write().await;
        if let Some(leader_time) = cache.filter(is_usable) {
            return Ok(leader_time);
        }

        loop {
            let sent_at = BootClock.now();
            let stat = touch_or_create(link, client, CLOCK_PATH, None).await?;
            let received_at = BootClock.now();

            let epoch = epoch_of(stat.mzxid);
            let epoch_start = match *cache {
                Some(leader_time) if leader_time.epoch == epoch => leader_time.epoch_start,
                _ => match read_or_mark_epoch_start(link, client, epoch).await? {
                    Some(epoch_start) => epoch_start,
                    // The leader has changed meanwhile, so read the clock of the new one.
                    None => continue,
                },
            };

            self.token_clock.learn(modified_at(&stat), sent_at);
            return Ok(*cache.insert(LeaderTime {
                epoch,
                epoch_start,
                time: modified_at(&stat),
                received_at,
            }));
        }
    }

    /// Updates both estimates from the response to a write, which saves a request. The update is optional, so
    /// it is skipped if the lock is contended, or if there is no reading from the same leader.
    pub(crate) fn on_write(&self, stat: &Stat, sent_at: Moment) {
        if let Ok(mut cache) = self.leader_time.try_write()
            && let Some(leader_time) = &mut *cache
            && leader_time.epoch == epoch_of(stat.mzxid)
        {
            leader_time.time = modified_at(stat);
            leader_time.received_at = BootClock.now();
            self.token_clock.learn(leader_time.time, sent_at);
        }
    }
}

impl LeaderTime {
    /// Extrapolates the leader's current time from this reading.
    fn now(&self) -> Duration {
        self.time + BootClock.now().since(self.received_at)
    }

    /// Whether this reading is from the leader that committed transaction `zxid`, or from a later one.
    pub(crate) const fn covers(&self, zxid: i64) -> bool {
        self.epoch >= epoch_of(zxid)
    }

    /// Whether a node's TTL has elapsed, without the allowance for a change of leader that [`Self::liveness`]
    /// makes.
    pub(crate) fn is_overdue(&self, stat: &Stat, ttl: Duration) -> bool {
        modified_at(stat) + ttl <= self.now()
    }

    /// Returns how much of a node's TTL remains. The TTL counts from the node's last write. If an earlier
    /// leader made that write, it counts from the start of this epoch, but at most [`MAX_CLOCK_SKEW`] after
    /// the write.
    pub(crate) fn liveness(&self, stat: &Stat, ttl: Duration) -> Liveness {
        let ttl_start = if epoch_of(stat.mzxid) < self.epoch {
            self.epoch_start.min(modified_at(stat) + MAX_CLOCK_SKEW)
        } else {
            modified_at(stat)
        };
        let now = self.now();
        // The estimate of the time may be before the write. A vacant entry, whose TTL is zero, must not be live then.
        match (ttl_start + ttl).saturating_sub(now).min(ttl) {
            Duration::ZERO => Liveness::Expired,
            remaining => Liveness::Live(remaining),
        }
    }
}

/// Returns when `target_epoch` began, or `None` if it is already over. The first client to ask in an epoch
/// marks the start by touching [`EPOCH_PATH`].
async fn read_or_mark_epoch_start(
    link: &Link,
    client: &Client,
    target_epoch: i64,
) -> Result<Option<Duration>, Error> {
    loop {
        // The `sync` makes the member catch up with the leader before it answers the read.
        let (sync_result, stat) =
            tokio::join!(link.send(|| client.sync(EPOCH_PATH)), link.send(|| client.check_stat(EPOCH_PATH)));
        sync_result?;
        let stat = match stat? {
            Some(stat) if epoch_of(stat.mzxid) >= target_epoch => stat,
            stale_stat => {
                match touch_or_create(link, client, EPOCH_PATH, stale_stat.map(|stat| stat.version)).await {
                    Ok(stat) => stat,
                    // Another client has marked the start first.
                    Err(Error::BadVersion) => continue,
                    Err(error) => return Err(error),
                }
            }
        };
        if epoch_of(stat.mzxid) != target_epoch {
            return Ok(None);
        }
        return Ok(Some(modified_at(&stat)));
    }
}

/// Updates the modification time of an empty node, or creates the node if it is missing. With a `version`, an
/// existing node must have that version.
async fn touch_or_create(
    link: &Link,
    client: &Client,
    path: &str,
    version: Option<i32>,
) -> Result<Stat, Error> {
    loop {
        match link.send(|| client.set_data(path, b"", version)).await {
            Err(Error::NoNode) => {}
            result => return result,
        }
        let options = link.options(CreateMode::Persistent);
        match link.send(|| client.create(path, b"", &options)).await {
            // Another client has just created the node, so touch it instead.
            Err(Error::NodeExists) => {}
            result => return result.map(|(stat, _)| stat),
        }
    }
}

/// Returns the leader's epoch, which is the upper half of a zxid.
const fn epoch_of(zxid: i64) -> i64 {
    zxid >> 32
}

/// Returns the time of a node's last write, since 1970.
fn modified_at(stat: &Stat) -> Duration {
    Duration::from_millis(stat.mtime.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_change_extends_ttl_by_at_most_max_clock_skew() {
        let (ttl, written) = (Duration::from_secs(60), Duration::from_secs(1_000));
        let stat = Stat {
            czxid: 0,
            mzxid: 1 << 32,
            pzxid: 0,
            ctime: 0,
            mtime: 1_000_000,
            version: 0,
            cversion: 0,
            aversion: 0,
            ephemeral_owner: 0,
            data_length: 0,
            num_children: 0,
        };
        for (elapsed, (is_live, is_overdue)) in
            [(ttl / 2, (true, false)), (ttl * 2, (true, true)), (ttl + MAX_CLOCK_SKEW, (false, true))]
        {
            let leader_time = LeaderTime {
                epoch: 2,
                epoch_start: written + elapsed,
                time: written + elapsed,
                received_at: BootClock.now(),
            };
            assert_eq!(
                (leader_time.liveness(&stat, ttl).is_live(), leader_time.is_overdue(&stat, ttl)),
                (is_live, is_overdue)
            );
        }
        let lagging = LeaderTime {
            epoch: 1,
            epoch_start: Duration::ZERO,
            time: Duration::ZERO,
            received_at: BootClock.now(),
        };
        assert!(!lagging.liveness(&stat, Duration::ZERO).is_live());
    }
}
