//! Hooks for leasehold's own simulation tests, and the functions that `exact_replay!` calls.
//!
//! This module is only for leasehold's own crates, and may change in any release.
//!
//! A *run* executes a test with one seed. Its *store* keeps the leases, and its *database* the state of
//! entities.

#[cfg(target_os = "linux")]
pub use crate::replay::{clock_gettime, getrandom};
pub use crate::{
    findings::Findings,
    moment::Moment,
    resource::{TopicRequests, refuse_looks, topic_requests},
    trial::Template,
};

use crate::{
    Cluster,
    aim::CALLED_OFF,
    capacity::Capacity,
    faults::{Fault, Kind},
    log::LOG,
    search, world,
};
use leasehold::{BoxError, NodeBuilder};
use leasehold_core::driver::{Collection, Condition, Driver, Selection, Swap};
use std::{ops::Range, sync::Arc, time::Duration};

/// Like [`run`](crate::run), but returns the first failure without shrinking it.
#[track_caller]
pub fn search(seeds: Range<u64>, test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync) -> Findings {
    search::search(seeds, search::Goal::AnyFailure, test)
}

/// Like [`search()`], but shrinks the failure to the faults needed to reproduce it.
#[track_caller]
pub fn search_and_shrink(
    seeds: Range<u64>,
    test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
) -> Findings {
    search::search(seeds, search::Goal::SmallFailure, test)
}

/// Like [`search()`], but can run on PostgreSQL. `prepare` returns a closure that maps each seed to the
/// template of its PostgreSQL database, or to `None` for the in-memory database. A failure is shrunk if
/// `shrinks` is set.
///
/// `prepare` is called once, in the parent process only. It can therefore start a server, which the returned
/// closure keeps alive.
#[track_caller]
pub fn search_on<C: Fn(u64) -> Option<Template> + Sync>(
    seeds: Range<u64>,
    shrinks: bool,
    prepare: impl FnOnce() -> C,
    test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
) -> Findings {
    let goal = if shrinks { search::Goal::SmallFailure } else { search::Goal::AnyFailure };
    search::search_on(seeds, goal, prepare, test)
}

/// Whether the database of this run is PostgreSQL.
#[must_use]
pub fn is_postgres() -> bool {
    world::current().is_some_and(|world| world.trial.postgres.is_some())
}

/// Keeps each commit open for some milliseconds, until the next round of faults or until the cluster heals.
/// Does nothing unless the database is PostgreSQL.
pub fn keep_commits_open(cluster: &Cluster) {
    cluster.keep_commits_open();
}

/// Locks the rows of an entity that is being written, as a user's transaction would, and returns after
/// `length`. Does nothing unless the database is PostgreSQL.
pub async fn lock_rows(cluster: &Cluster, length: Duration) {
    cluster.run_postgres_fault(Fault::locked_rows, length).await;
}

/// Delays the responses to queries for due work, and returns after `length`. Does nothing unless the database
/// is PostgreSQL.
pub async fn delay_searches(cluster: &Cluster, length: Duration) {
    cluster.run_postgres_fault(Fault::late_searches, length).await;
}

/// Adds a number to the run's digest, the hash that shows whether two runs of a seed were identical.
pub fn witness(number: i64) {
    LOG.with_borrow_mut(|log| log.add_to_digest(number));
}

/// Like [`Cluster::disturb`], but injects only faults that `moment` triggers. The workload must reach that
/// moment within 12 s for them to fire.
pub async fn disturb_at(cluster: &Cluster, moment: Moment) {
    cluster.disturb_at(moment).await;
}

/// Deletes all entries in the store. Random faults never do this, because most invariants assume that the
/// store keeps its data.
///
/// # Errors
/// Fails outside of a run, or if the store cannot be listed.
pub async fn lose_store_data() -> Result<(), BoxError> {
    let driver = world::current().ok_or("only a test of a cluster has a store")?.store.driver().clone();
    LOG.with_borrow_mut(|log| log.note("the store loses its data"));
    for collection in Collection::ALL {
        let entries =
            driver.list(collection, Selection::Prefix("")).await.map_err(|error| format!("{error:?}"))?;
        for (key, _) in entries {
            driver.compare_and_swap(&[Swap::delete(key, Condition::Always)]).await;
        }
    }
    Ok(())
}

/// Applies `configure` to each node that starts from now on. Only the first call of a run has an effect.
pub fn configure_nodes(configure: impl Fn(NodeBuilder) -> NodeBuilder + 'static) {
    if let Some(world) = world::current() {
        world.configure_node.get_or_init(|| Box::new(configure));
    }
}

/// Sets the round-trip times to the store for the replicas that are added next. This latency is not a fault,
/// so healing does not remove it.
pub fn set_round_trips(round_trips: impl IntoIterator<Item = Duration>) {
    let Some(world) = world::current() else { return };
    for (host, round_trip) in (world.replica_count() + 1..).zip(round_trips) {
        LOG.with_borrow_mut(|log| log.note(&format!("r{host} is {round_trip:?} from the store")));
        world.round_trips.borrow_mut().insert(host, round_trip);
    }
}

/// Limits the store's throughput for the replicas that start from now on. Only the first call of a run has an
/// effect.
pub fn set_store_capacity(requests_per_second: u32) {
    if let Some(world) = world::current() {
        world.store_capacity.get_or_init(|| Arc::new(Capacity::new(requests_per_second, world::TICK)));
    }
}

/// Returns whether the current simulated process is being killed. A real process would report nothing at that
/// point.
#[must_use]
pub fn is_dying() -> bool {
    LOG.with_borrow(|log| log.is_muted)
}

/// Increments the coverage counter `what` in [`Findings::reached`], to record that a workload has reached a
/// limit or another rare state.
pub fn reach(what: &str) {
    LOG.with_borrow_mut(|log| log.count(what));
}

/// Runs statements on the database of the run, in one step. `@` stands for the prefix of the table names.
/// Returns the number that the last statement selects.
///
/// # Errors
/// Fails outside of a run, before the database is created, or if a statement fails.
pub fn sql(statements: &[&str]) -> Result<Option<i64>, BoxError> {
    let world = world::current().ok_or("only a test of a cluster has a database")?;
    let execute = world.sql.get().ok_or("the database is not created yet")?;
    Ok(execute(statements)?)
}

/// Returns the names of the built-in coverage counters in [`Findings::reached`] that do not need PostgreSQL:
/// those for kinds of faults, for [`Moment`]s, and for handoffs that are called off.
pub fn faults() -> impl Iterator<Item = &'static str> {
    Kind::NAMES.into_iter().chain(Moment::ALL.map(Moment::name)).chain([CALLED_OFF])
}

/// Like [`faults`], but returns the counters that only runs on PostgreSQL have.
#[cfg(feature = "_postgres")]
pub fn faults_of_postgres() -> impl Iterator<Item = &'static str> {
    crate::postgres::COUNTERS.into_iter().chain([Moment::OpenCommit.name()])
}

/// Cuts a replica off from the database and all test resources, until it restarts or the cluster heals. Its
/// requests time out if `hangs` is set, and fail at once otherwise.
pub fn cut_off_database(cluster: &Cluster, replica: &str, hangs: bool) {
    cluster.begin_fault(replica, Kind::DatabaseDown { hangs });
}

/// Loses the answers to some of a replica's writes to test resources, until it restarts or the cluster heals.
pub fn lose_answers(cluster: &Cluster, replica: &str) {
    cluster.begin_fault(replica, Kind::LostAnswers);
}

/// Refuses a replica's commits and answers its other requests, until it restarts or the cluster heals.
pub fn refuse_commits(cluster: &Cluster, replica: &str) {
    cluster.begin_fault(replica, Kind::DatabaseRefuses(leasehold_entity::extension::Verb::Commit));
}

/// Like [`cut_off_database`], but for the lease store.
pub fn cut_off_store(cluster: &Cluster, replica: &str, hangs: bool) {
    cluster.begin_fault(replica, Kind::StoreDown { hangs });
}

/// Blocks a replica's incoming connections from other hosts, including established ones, until it restarts or
/// the cluster heals. The firewall drops packets if `is_silent` is set, and rejects them otherwise.
pub fn put_behind_firewall(cluster: &Cluster, replica: &str, is_silent: bool) {
    cluster.begin_fault(replica, Kind::Firewall { is_silent, stops_itself: false, breaks_connections: true });
}

/// Makes each database request of a replica take `latency`, until it restarts or the cluster heals.
pub fn slow_down_database(cluster: &Cluster, replica: &str, latency: Duration) {
    let kind = Kind::SlowDatabase {
        latency,
        per_row: Duration::ZERO,
        per_kib: Duration::ZERO,
        statement_timeout: None,
    };
    cluster.begin_fault(replica, kind);
}
