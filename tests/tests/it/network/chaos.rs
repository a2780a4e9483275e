//! Random partitions, forgotten connections and power losses, one after the other. `LEASEHOLD_SEED` chooses other ones.
//!
//! No terms overlap, and tokens rise. The manual promises that for etcd and for a synchronous standby. Behind sentinels, it holds
//! unless a failover loses a write, which takes a second fault before the replicas have caught up with the first.

use super::{assert_terms_follow_each_other, candidate, work_of};
use crate::REPLICA;
use leasehold_testkit::{
    lab::{self, Etcd, Lab, Postgres, Sentinels},
    steps::blocking_poll_within,
};
use leasehold_tests::{History, Replica, Site, What};
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use std::{env, thread, time::Duration};

const CLIENTS: [&str; 3] = ["a", "b", "c"];
const TTL: Duration = Duration::from_secs(8);
const DEFAULT_SEED: u64 = 1;
/// Each sort of fault comes this often.
const ROUNDS_PER_SORT: usize = 2;
/// How soon all leases must be served after the servers have recovered. A claim of a lost term may last for one more ttl.
const RECOVERY_LIMIT: Duration = TTL.saturating_add(Duration::from_secs(12));

/// The servers of a store, and the operator who repairs them.
trait Servers {
    fn url(&self) -> String;

    /// Returns the hosts, beginning with the primary's if there is one.
    fn hosts(&self) -> Vec<&'static str>;

    /// Reacts to a fault that has separated the hosts `lost` from all others.
    fn on_fault(&mut self, _lost: &[&str]) {}

    /// Ends all faults, of which one may have taken the power of the host `off`, and waits until the servers have recovered.
    fn repair(&mut self, lab: &Lab, off: Option<&str>);
}

fn restore(lab: &Lab, off: Option<&str>) {
    lab.heal();
    if let Some(host) = off {
        lab.power_on(host);
    }
}

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

impl Servers for Etcd {
    fn url(&self) -> String {
        Self::url(self)
    }

    fn hosts(&self) -> Vec<&'static str> {
        SERVERS.into()
    }

    fn repair(&mut self, lab: &Lab, off: Option<&str>) {
        restore(lab, off);
        self.wait_until_healthy();
    }
}

impl Servers for Sentinels<'_> {
    fn url(&self) -> String {
        format!("{}?wait=1&wait_timeout=1s", Self::url(self))
    }

    fn hosts(&self) -> Vec<&'static str> {
        let primary = self.wait_until_healthy();
        let mut hosts = Vec::from(SERVERS);
        hosts.sort_by_key(|host| *host != primary);
        hosts
    }

    fn repair(&mut self, lab: &Lab, off: Option<&str>) {
        restore(lab, off);
        self.wait_until_healthy();
    }
}

/// A primary with a synchronous standby, which is promoted when the primary is lost.
struct Pair<'a> {
    postgres: Postgres<'a>,
    primary: &'static str,
    standby: &'static str,
    has_failed_over: bool,
}

impl Servers for Pair<'_> {
    fn url(&self) -> String {
        format!("{}?migrate=true", self.postgres.url())
    }

    fn hosts(&self) -> Vec<&'static str> {
        vec![self.primary, self.standby]
    }

    fn on_fault(&mut self, lost: &[&str]) {
        if lost.contains(&self.primary) && !lost.contains(&self.standby) {
            // The old primary may still run, but can commit nothing without its standby.
            self.postgres.promote(self.standby);
            std::mem::swap(&mut self.primary, &mut self.standby);
            self.has_failed_over = true;
        }
    }

    fn repair(&mut self, lab: &Lab, off: Option<&str>) {
        if std::mem::take(&mut self.has_failed_over) {
            if off.is_none() {
                lab.power_off(self.standby);
            }
            lab.heal();
            self.postgres.rejoin(self.standby, self.primary);
        } else {
            restore(lab, off);
            self.postgres.wait_until_ready(self.standby);
            // This commit waits until the standby is back.
            self.postgres.sql(self.primary, "CREATE TABLE recovered (); DROP TABLE recovered");
        }
    }
}

/// The candidates for one lease.
struct Election {
    site: Site,
    hosts: Vec<&'static str>,
    /// All candidates that were ever started. Each is named after its host.
    candidates: Vec<Replica>,
}

impl Election {
    fn start(lab: &Lab, url: &str, number: usize, hosts: &[&'static str]) -> Self {
        let site = Site::at(url.to_owned(), REPLICA);
        for _ in 0..number {
            site.next_lease();
        }
        let mut election = Self { site, hosts: hosts.into(), candidates: Vec::new() };
        for host in hosts {
            election.start_on(lab, host);
        }
        election
    }

    fn start_on(&mut self, lab: &Lab, host: &str) {
        if self.hosts.contains(&host) {
            let mut replica = candidate(lab, host, &self.site, TTL);
            replica.campaigning();
            self.candidates.push(replica);
        }
    }

    /// Returns when a leader first proved that it reaches the store after `since`.
    fn served_at(&self, since: u64) -> Option<u64> {
        let events = self.candidates.iter().flat_map(Replica::said);
        let proofs =
            events.filter(|said| matches!(said.what, What::Acquired { .. } | What::StoodHeld { .. }));
        proofs.map(|said| said.at).filter(|at| *at > since).min()
    }

    fn latest_leader(&self) -> &'static str {
        let work = work_of(&self.candidates);
        let leader = self.hosts.iter().find(|host| work.last().is_some_and(|work| work.replica == **host));
        leader.unwrap_or(&self.hosts[0])
    }
}

#[derive(Debug, Clone, Copy)]
enum Sort {
    /// The first server is cut off, together with some clients.
    CutOffZone,
    /// The hosts are split at random.
    Partition,
    ForgottenConnections,
    ServerLosesPower,
    LeaderLosesPower,
}

/// Waits until each lease is served, and returns how long that took.
fn await_full_service(elections: &[Election]) -> Duration {
    let since = History::now();
    let mut last = since;
    for election in elections {
        let served_at = blocking_poll_within(RECOVERY_LIMIT, || {
            // Each check reads all events.
            thread::sleep(Duration::from_millis(500));
            election.served_at(since)
        });
        let Some(served_at) = served_at else {
            let logs: Vec<_> = election.candidates.iter().map(Replica::complaints).collect();
            panic!("I20: {} is not served: {}", election.site.lease(), logs.join("\n---\n"));
        };
        last = last.max(served_at);
    }
    Duration::from_nanos(last - since)
}

fn run(lab: &Lab, mut servers: impl Servers) {
    let seed = env::var("LEASEHOLD_SEED")
        .map_or(DEFAULT_SEED, |seed| seed.parse().expect("LEASEHOLD_SEED is a number"));
    eprintln!("LEASEHOLD_SEED={seed}");
    let mut dice = StdRng::seed_from_u64(seed);
    for host in CLIENTS {
        lab.add_host(host);
    }
    // All hosts compete for one lease. Each also has one of its own, which shows that this host is served.
    let url = servers.url();
    let mut elections = vec![Election::start(lab, &url, 0, &CLIENTS)];
    elections
        .extend(CLIENTS.iter().zip(1..).map(|(host, number)| Election::start(lab, &url, number, &[host])));
    await_full_service(&elections);

    let mut sorts = [
        Sort::CutOffZone,
        Sort::Partition,
        Sort::ForgottenConnections,
        Sort::ServerLosesPower,
        Sort::LeaderLosesPower,
    ]
    .repeat(ROUNDS_PER_SORT);
    sorts.shuffle(&mut dice);
    for sort in sorts {
        let hosts = servers.hosts();
        let leader = elections[0].latest_leader();
        let mut everyone = [&hosts[..], &CLIENTS].concat();
        everyone.shuffle(&mut dice);
        let some_client = *CLIENTS.choose(&mut dice).unwrap();
        let some_server = *hosts.choose(&mut dice).unwrap();
        let lost = match sort {
            Sort::CutOffZone if some_client == leader => vec![hosts[0], leader],
            Sort::CutOffZone => vec![hosts[0], leader, some_client],
            Sort::Partition => everyone[..dice.random_range(1..everyone.len())].to_vec(),
            Sort::ForgottenConnections => Vec::new(),
            Sort::ServerLosesPower => vec![if dice.random_bool(0.5) { hosts[0] } else { some_server }],
            Sort::LeaderLosesPower => vec![leader],
        };
        let mut off = None;
        match sort {
            Sort::CutOffZone | Sort::Partition => lab.isolate(&lost),
            Sort::ForgottenConnections => lab.forget(&CLIENTS, &hosts),
            Sort::ServerLosesPower | Sort::LeaderLosesPower => {
                lab.power_off(lost[0]);
                off = Some(lost[0]);
            }
        }
        servers.on_fault(&lost);
        let length = TTL.mul_f64(dice.random_range(0.3..2.5));
        eprintln!("{sort:?} {lost:?} for {length:.1?}");
        thread::sleep(length);

        servers.repair(lab, off);
        if let Some(host) = off {
            for election in &mut elections {
                election.start_on(lab, host);
            }
        }
        let waited = await_full_service(&elections);
        eprintln!("full service after {waited:.1?}");
        assert!(waited < RECOVERY_LIMIT, "I20");
        for election in &elections {
            assert_terms_follow_each_other(&work_of(&election.candidates));
        }
    }
    let terms = work_of(&elections[0].candidates).len();
    eprintln!("the contested lease had {terms} terms");
    assert!(terms > 1, "the faults never moved the lease");
}

#[test]
fn extended_real_deadline_sentinels() {
    lab::run(|lab| run(lab, Sentinels::start(lab, &SERVERS)));
}

#[test]
fn extended_real_deadline_etcd() {
    lab::run(|lab| run(lab, Etcd::start(lab, &SERVERS)));
}

#[test]
fn extended_real_deadline_postgres() {
    lab::run(|lab| {
        let [primary, standby, _] = SERVERS;
        run(
            lab,
            Pair {
                postgres: Postgres::start(lab, &[primary, standby]),
                primary,
                standby,
                has_failed_over: false,
            },
        );
    });
}
