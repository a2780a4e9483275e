//! The faults of a test cluster: their kinds, the set of active faults, and their random generation.
//!
//! The *store* keeps the leases, and the *database* keeps the state of entities. The order of the random
//! draws matters: changing it changes the faults of every seed.

use crate::lock;
use leasehold_entity::extension::Verb;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use std::{
    fmt,
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::Duration,
};

/// The number of a simulated host: [`CLIENT`], or a replica, counted from 1.
pub(crate) type Host = u8;
/// The host of the test itself. Only the faults that affect all hosts apply to it.
pub(crate) const CLIENT: Host = 0;

/// An injected failure, and the hosts that it affects.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Fault {
    /// The host that has the fault, or `None` for all.
    pub(crate) host: Option<Host>,
    pub(crate) kind: Kind,
}

/// What goes wrong. Reports show the `Debug` form, so the names of variants and fields are visible to users.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// The process is killed. If its host crashes too, neither the store nor the peers are notified.
    Crash { with_host: bool },
    /// None of the process's tasks run, as after SIGSTOP.
    Pause,
    /// The process is asked to shut down gracefully within this time.
    Shutdown { within: Duration },
    /// Traffic between the host and other hosts takes `latency` in each direction.
    SlowLinks { latency: Duration },
    /// The host's connections are reset, and a new one is slow to open, as with slow name resolution.
    SlowConnections { takes: Duration },
    /// Other hosts cannot open new connections to the host.
    Firewall {
        /// Whether packets are dropped. Otherwise they are rejected.
        is_silent: bool,
        /// Whether the host's connections to itself are blocked too.
        stops_itself: bool,
        /// Whether established connections are blocked too.
        breaks_connections: bool,
    },
    /// The host's links have limited bandwidth.
    NarrowLinks { bytes_per_second: u32 },
    /// The host is partitioned from all other hosts.
    CutLinks,
    /// The host's traffic to this other host is blocked, in that direction only.
    CutLinkTo(Host),
    /// Requests to the store are delayed.
    SlowStore { latency: Duration },
    /// Requests to the store hang, or else fail at once.
    StoreDown { hangs: bool },
    /// The store loses or delays some requests and replies.
    LossyStore,
    /// A database request takes `latency`, plus `per_row` for each key and `per_kib` for each KiB. It is
    /// cancelled if that exceeds `statement_timeout`.
    SlowDatabase {
        latency: Duration,
        per_row: Duration,
        per_kib: Duration,
        statement_timeout: Option<Duration>,
    },
    /// Commits are slow while reads stay fast, so uncommitted changes of entities pile up.
    SlowCommits { latency: Duration },
    /// Commits are slow, and the budget for uncommitted changes is used up, so the handlers of entities wait.
    BackPressure { latency: Duration },
    /// Requests to the database hang, or else fail at once.
    DatabaseDown { hangs: bool },
    /// The database executes each request, but the response is lost. The request times out if `hangs` is set,
    /// and otherwise fails as if the connection broke.
    MuteDatabase { hangs: bool },
    /// The database refuses one type of request.
    DatabaseRefuses(Verb),
    /// The database loses some requests and responses, and executes some requests late.
    LossyDatabase,
    /// The database refuses the row of the entity that was written last.
    BadRow {
        /// Whether only writes are rejected. Otherwise the row is unavailable for reads too.
        is_rejected: bool,
    },
    /// The host's wall clock is ahead by `millis`, or behind if that is negative.
    ClockOffset { millis: i64 },
    /// Only with a test resource. Some of its writes lose their answers, as if the connection broke during
    /// the commit.
    LostAnswers,
    /// Only on PostgreSQL. One commit at a time stays open for `length`, with all its locks. With `yields`,
    /// it ends when another commit waits for it. Otherwise that wait times out.
    OpenCommits { length: Duration, yields: bool },
    /// Only on PostgreSQL. A user's transaction locks the rows of an entity that is being written.
    LockedRows(LockedTable),
    /// Only on PostgreSQL. Commits arrive a second time, and the database's fencing must refuse them. This
    /// stands in for the late commits of a shard's former owner, which are too rare to cover that refusal.
    DuplicateCommits { after: Duration },
    /// Only on PostgreSQL. Queries for due work are answered late, so the work that they return may already
    /// be done or postponed.
    LateSearches { by: Duration },
}

/// The table in which a `LockedRows` fault locks rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockedTable {
    State,
    Alarm,
    Receipt,
    Message,
    History,
    /// The owner row of one shard, which need not be the entity's shard.
    Owner,
}

impl Kind {
    /// The names of the faults that exist on both SQLite and PostgreSQL.
    pub(crate) const NAMES: [&str; 21] = [
        "Crash",
        "Pause",
        "Shutdown",
        "SlowLinks",
        "SlowConnections",
        "Firewall",
        "NarrowLinks",
        "CutLinks",
        "CutLinkTo",
        "SlowStore",
        "StoreDown",
        "LossyStore",
        "SlowDatabase",
        "SlowCommits",
        "BackPressure",
        "DatabaseDown",
        "MuteDatabase",
        "DatabaseRefuses",
        "LossyDatabase",
        "BadRow",
        "ClockOffset",
    ];

    /// Returns the name of the variant, without its fields.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").chars().take_while(char::is_ascii_alphabetic).collect()
    }

    /// Returns whether [`Fault::any`] may apply this kind to all hosts at once.
    const fn may_affect_all_hosts(self) -> bool {
        !matches!(
            self,
            Self::Crash { .. }
                | Self::Pause
                | Self::Shutdown { .. }
                | Self::Firewall { .. }
                | Self::CutLinkTo(_)
                | Self::ClockOffset { .. }
        )
    }
}

/// Where a fault comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The fault was generated from the seed. The number identifies it within the run.
    Seed(u32),
    /// The test has asked for the fault, so a new round does not end it. The number distinguishes equal
    /// faults.
    Script(u32),
}

impl Origin {
    pub(crate) const fn is_script(self) -> bool {
        matches!(self, Self::Script(_))
    }
}

/// The faults that are in force.
#[derive(Debug, Clone, Default)]
pub(crate) struct ActiveFaults(Arc<Mutex<Vec<ActiveFault>>>);

#[derive(Debug)]
struct ActiveFault {
    origin: Origin,
    fault: Fault,
}

impl ActiveFaults {
    pub(crate) fn add(&self, origin: Origin, fault: Fault) {
        lock(&self.0).push(ActiveFault { origin, fault });
    }

    /// Removes the faults that are over, and returns them.
    pub(crate) fn remove(&self, is_over: impl Fn(Origin, Fault) -> bool) -> Vec<Fault> {
        let mut entries = lock(&self.0);
        let ended = entries.extract_if(.., |entry| is_over(entry.origin, entry.fault));
        ended.map(|entry| entry.fault).collect()
    }

    /// Returns the faults of `host`, from the oldest to the latest.
    pub(crate) fn kinds_of(&self, host: Host) -> Vec<Kind> {
        lock(&self.0).iter().filter(|entry| entry.fault.affects(host)).map(|entry| entry.fault.kind).collect()
    }

    /// Returns whether `host` has an active fault that the test itself has asked for.
    pub(crate) fn is_scripted(&self, host: Host) -> bool {
        lock(&self.0).iter().any(|entry| entry.origin.is_script() && entry.fault.host == Some(host))
    }

    /// Returns the offset of the wall clock of `host`, in milliseconds.
    pub(crate) fn clock_offset(&self, host: Host) -> i64 {
        let millis = |kind| if let Kind::ClockOffset { millis } = kind { Some(millis) } else { None };
        self.find(host, millis).unwrap_or(0)
    }

    /// Applies `pick` to the faults of `host`, newest first, and returns the first `Some`.
    pub(crate) fn find<T>(&self, host: Host, pick: impl Fn(Kind) -> Option<T>) -> Option<T> {
        let entries = lock(&self.0);
        entries
            .iter()
            .rev()
            .filter(|entry| entry.fault.affects(host))
            .find_map(|entry| pick(entry.fault.kind))
    }

    /// Returns whether any active fault of `host` matches `predicate`.
    pub(crate) fn has(&self, host: Host, predicate: impl Fn(Kind) -> bool) -> bool {
        lock(&self.0).iter().any(|entry| entry.fault.affects(host) && predicate(entry.fault.kind))
    }
}

/// Draws a duration from a range of milliseconds.
pub(crate) fn random_millis(rng: &mut StdRng, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

impl Fault {
    fn affects(self, host: Host) -> bool {
        self.host.is_none_or(|target| target == host)
    }

    /// Draws a slowdown under which everything still works.
    pub(crate) fn slow(rng: &mut StdRng, replicas: Host, max_millis: u64) -> Self {
        let kind = match rng.random_range(0..3) {
            0 => Kind::SlowLinks { latency: random_millis(rng, 20..=max_millis) },
            1 => Kind::SlowStore { latency: random_millis(rng, 20..=max_millis) },
            _ => Kind::SlowDatabase {
                latency: random_millis(rng, 0..=max_millis.min(500)),
                per_row: random_millis(rng, 0..=60),
                per_kib: random_millis(rng, 0..=20),
                statement_timeout: if rng.random_bool(0.5) { Some(Duration::from_secs(1)) } else { None },
            },
        };
        let host = if rng.random_bool(0.5) { Some(rng.random_range(1..=replicas)) } else { None };
        Self { host, kind }
    }

    /// Draws one of the faults in [`Kind::NAMES`].
    pub(crate) fn any(rng: &mut StdRng, replicas: Host) -> Self {
        let host = rng.random_range(1..=replicas);
        // The flag chooses between the two variants that many kinds have.
        let flag = rng.random();
        // The number of values that an arm matches is the weight of its fault.
        let kind = match rng.random_range(0..27) {
            0..3 => return Self::slow(rng, replicas, if flag { 300 } else { 1000 }),
            3 | 4 => Kind::Crash { with_host: flag },
            5 | 6 | 22 => Kind::Pause,
            7 | 8 => Kind::Shutdown { within: random_millis(rng, 1000..=20_000) },
            9 | 10 => {
                let stops_itself = rng.random();
                let breaks_connections = rng.random_bool(0.7);
                Kind::Firewall { is_silent: flag, stops_itself, breaks_connections }
            }
            11 => Kind::CutLinks,
            12 => {
                // The other end is any other host, which may be the client.
                let hosts = u16::from(replicas) + 1;
                let distance = u16::from(rng.random_range(1..=replicas));
                let other = (u16::from(host) + distance) % hosts;
                Kind::CutLinkTo(other as Host)
            }
            13 | 14 => Kind::StoreDown { hangs: flag },
            15 => Kind::LossyStore,
            16 => Kind::DatabaseDown { hangs: flag },
            17 => {
                let verb = [Verb::Commit, Verb::Read, Verb::SearchAlarms].choose(rng);
                Kind::DatabaseRefuses(*verb.expect("the array is not empty"))
            }
            18 => Kind::LossyDatabase,
            19 => Kind::NarrowLinks { bytes_per_second: rng.random_range(2000..=100_000) },
            20 => Kind::SlowCommits { latency: random_millis(rng, 200..=4000) },
            21 => Kind::ClockOffset { millis: rng.random_range(-5000..=5000) },
            23 => Kind::BackPressure { latency: random_millis(rng, 200..=4000) },
            24 => Kind::MuteDatabase { hangs: flag },
            // I19 in `docs/invariants.md` allows 10 s for a connection, and slow links add to this time.
            25 => Kind::SlowConnections { takes: random_millis(rng, 4000..=8000) },
            _ => return Self { host: None, kind: Kind::BadRow { is_rejected: flag } },
        };

        let targets_one_host = !kind.may_affect_all_hosts() || rng.random_bool(0.7);
        Self { host: if targets_one_host { Some(host) } else { None }, kind }
    }

    /// Draws a fault that keeps commits open so briefly that everything still works.
    pub(crate) fn brief_open_commits(rng: &mut StdRng) -> Self {
        Self { host: None, kind: Kind::OpenCommits { length: random_millis(rng, 5..=60), yields: true } }
    }

    /// Draws a fault that can keep commits open past the end of a lease, or past their sender's timeout.
    pub(crate) fn long_open_commits(rng: &mut StdRng) -> Self {
        let ranges = [100..=1000, 1000..=4500, 5500..=15_000];
        let range = ranges.choose(rng).expect("the array is not empty").clone();
        let kind = Kind::OpenCommits { length: random_millis(rng, range), yields: rng.random_bool(0.7) };
        Self { host: None, kind }
    }

    pub(crate) fn duplicate_commits(rng: &mut StdRng) -> Self {
        Self { host: None, kind: Kind::DuplicateCommits { after: random_millis(rng, 100..=1500) } }
    }

    pub(crate) fn late_searches(rng: &mut StdRng) -> Self {
        Self { host: None, kind: Kind::LateSearches { by: random_millis(rng, 200..=1500) } }
    }

    pub(crate) fn locked_rows(rng: &mut StdRng) -> Self {
        use LockedTable::{Alarm, History, Message, Owner, Receipt, State};
        // Most commits change a state or a message, so those tables have twice the weight.
        let table = [State, State, Message, Message, Alarm, Receipt, History, Owner].choose(rng);
        Self { host: None, kind: Kind::LockedRows(*table.expect("the array is not empty")) }
    }

    /// Returns whether this fault may stay active until the next round of faults. That is allowed only if the
    /// cluster can still serve the client under it.
    ///
    /// The `spared` replicas must keep working, although they may be slow. `has_tiebreaker` is true if enough
    /// replicas are spared that a third one can decide which end of a broken link is isolated.
    pub(crate) fn may_last(self, spared: &[Host], has_tiebreaker: bool) -> bool {
        match self.kind {
            Kind::SlowLinks { .. }
            | Kind::SlowConnections { .. }
            | Kind::SlowStore { .. }
            | Kind::SlowDatabase { .. }
            | Kind::BadRow { .. }
            | Kind::ClockOffset { .. } => true,
            // These faults would make calls time out.
            Kind::NarrowLinks { .. } | Kind::SlowCommits { .. } | Kind::BackPressure { .. } => false,
            // A leader keeps its lease while some replicas can reach it, so a caller that is cut off is not
            // served.
            Kind::CutLinkTo(_) => false,
            // Two replicas that cannot reach each other need a third to tell which is cut off.
            Kind::CutLinks if !has_tiebreaker => false,
            // Any other fault may last only on a single replica that is not spared.
            _ => self.host.is_some_and(|host| !spared.contains(&host)),
        }
    }
}

/// Returns the name of a host in reports, which is also its replica ID.
pub(crate) fn host_name(host: Host) -> String {
    if host == CLIENT { "client".into() } else { format!("r{host}") }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.map_or_else(|| "all".into(), host_name);
        match self.kind {
            Kind::CutLinkTo(to) => write!(f, "{host}: CutLinkTo({})", host_name(to)),
            kind => write!(f, "{host}: {kind:?}"),
        }
    }
}

#[test]
fn cut_link_targets_another_valid_host_at_max_cluster_size() {
    let rng = &mut <StdRng as rand::SeedableRng>::seed_from_u64(0);
    let cuts = (0..10_000).filter_map(|_| match Fault::any(rng, 200) {
        Fault { host: Some(host), kind: Kind::CutLinkTo(other) } => Some((host, other)),
        _ => None,
    });
    let cuts: Vec<_> = cuts.collect();
    assert!(cuts.len() > 100 && cuts.iter().all(|(host, other)| host != other && *other <= 200));
}

#[test]
fn names_match_the_generated_kinds() {
    let rng = &mut <StdRng as rand::SeedableRng>::seed_from_u64(0);
    let names: std::collections::BTreeSet<_> = (0..2000).map(|_| Fault::any(rng, 3).kind.name()).collect();
    assert_eq!(names, Kind::NAMES.map(String::from).into());
}
