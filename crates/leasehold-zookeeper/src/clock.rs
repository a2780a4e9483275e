//! The leader's clock, by which entries expire.
//!
//! ZooKeeper reports its time only for writes: the time of a node is that of its last change, by the leader's clock. So
//! a node is written from time to time, and the time in between is calculated.
//!
//! The clocks of two leaders are never compared. For leases, an entry that was written under an earlier leader counts
//! as written at the start of the current leader's term, which is the time of the first write to `/term` in that term,
//! unless it is older by more than any two clocks differ.

use crate::link::Link;
use leasehold_core::{
    BootClock, Clock as _, Moment,
    driver::{Liveness, ServerClock},
};
use std::time::Duration;
use tokio::sync::Mutex;
use zookeeper_client::{Client, CreateMode, Error, Stat};

const CLOCK: &str = "/clock";
const TERM: &str = "/term";

/// How long the time is calculated before it is requested again.
const RECKONED: Duration = Duration::from_secs(5);
/// The largest difference between the clocks of two leaders that is allowed for.
const SKEW: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(crate) struct Clock {
    told: Mutex<Option<Told>>,
    /// The time for fence tokens, which is never behind the leader's clock.
    server: ServerClock,
}

/// The leader's answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Told {
    term: i64,
    /// When that term began. Used for leases.
    begun: Duration,
    time: Duration,
    /// When the answer arrived. So the calculated time is never ahead of the leader's clock, which would end leases
    /// early.
    at: Moment,
}

impl Clock {
    pub(crate) fn time(&self) -> Option<u64> {
        self.server.time()
    }

    /// The time, for entries that were last written with the change `zxid` or earlier.
    pub(crate) async fn told(&self, link: &Link, client: &Client, zxid: i64) -> Result<Told, Error> {
        let mut told = self.told.lock().await;
        if let Some(told) = *told
            && BootClock.now().since(told.at) < RECKONED
            && told.covers(zxid)
        {
            return Ok(told);
        }
        loop {
            let asked = BootClock.now();
            let stat = write(link, client, CLOCK, None).await?;
            let (at, term) = (BootClock.now(), term(stat.mzxid));
            let begun = match *told {
                Some(told) if told.term == term => told.begun,
                _ => match begun(link, client, term).await? {
                    Some(begun) => begun,
                    // There is already a newer leader.
                    None => continue,
                },
            };
            self.server.learn(since_1970(&stat), asked);
            return Ok(*told.insert(Told { term, begun, time: since_1970(&stat), at }));
        }
    }

    /// Our own writes also report the time, which saves a request.
    pub(crate) fn heard(&self, stat: &Stat, asked: Moment) {
        if let Ok(mut told) = self.told.try_lock()
            && let Some(told) = &mut *told
            && told.term == term(stat.mzxid)
        {
            (told.time, told.at) = (since_1970(stat), BootClock.now());
            self.server.learn(told.time, asked);
        }
    }
}

impl Told {
    /// Whether it is from the leader of this change, or a later one.
    pub(crate) const fn covers(&self, zxid: i64) -> bool {
        self.term >= term(zxid)
    }

    /// Whether a node's expiry would be over if the clocks of all leaders agreed.
    pub(crate) fn is_overdue(&self, stat: &Stat, ttl: Duration) -> bool {
        since_1970(stat) + ttl <= self.time + BootClock.now().since(self.at)
    }

    /// The remaining time of a node's expiry, counted from its last write.
    pub(crate) fn liveness(&self, stat: &Stat, ttl: Duration) -> Liveness {
        let began = if term(stat.mzxid) < self.term {
            self.begun.min(since_1970(stat) + SKEW)
        } else {
            since_1970(stat)
        };
        let now = self.time + BootClock.now().since(self.at);
        match (began + ttl).saturating_sub(now) {
            Duration::ZERO => Liveness::Expired,
            left => Liveness::Live(left.min(ttl)),
        }
    }
}

/// When a term began; `None` if it is over.
async fn begun(link: &Link, client: &Client, now: i64) -> Result<Option<Duration>, Error> {
    loop {
        let (synced, stat) =
            tokio::join!(link.ask(|| client.sync(TERM)), link.ask(|| client.check_stat(TERM)));
        synced?;
        let stat = match stat? {
            Some(stat) if term(stat.mzxid) >= now => stat,
            older => match write(link, client, TERM, older.map(|stat| stat.version)).await {
                Ok(stat) => stat,
                Err(Error::BadVersion) => continue,
                Err(error) => return Err(error),
            },
        };
        return Ok((term(stat.mzxid) == now).then(|| since_1970(&stat)));
    }
}

async fn write(link: &Link, client: &Client, path: &str, version: Option<i32>) -> Result<Stat, Error> {
    loop {
        match link.ask(|| client.set_data(path, b"", version)).await {
            Err(Error::NoNode) => {}
            answer => return answer,
        }
        let options = link.options(CreateMode::Persistent);
        match link.ask(|| client.create(path, b"", &options)).await {
            Err(Error::NodeExists) => {}
            answer => return answer.map(|(stat, _)| stat),
        }
    }
}

/// The leader's term: the upper half of a zxid.
const fn term(zxid: i64) -> i64 {
    zxid >> 32
}

fn since_1970(stat: &Stat) -> Duration {
    Duration::from_millis(stat.mtime.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_revives_no_lease_that_is_long_overdue() {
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
        for (later, expected) in
            [(ttl / 2, (true, false)), (ttl * 2, (true, true)), (ttl + SKEW, (false, true))]
        {
            let told = Told { term: 2, begun: written + later, time: written + later, at: BootClock.now() };
            assert_eq!((told.liveness(&stat, ttl).is_live(), told.is_overdue(&stat, ttl)), expected);
        }
    }
}
