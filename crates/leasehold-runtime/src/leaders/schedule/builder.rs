//! [`ScheduleBuilder`], which configures and starts a schedule.
//!
//! A *slot* is one time at which the schedule is due. The *definition* is the part of the configuration that
//! all replicas share. It is kept in the *ledger*, the store's record of which slots were run.

use super::{
    Failure, Promise, Run, Schedule, ScheduleError,
    actor::{ScheduleActor, ScheduleArgs},
    failure::FailureHook,
    job::{Job, JobVersion},
    message::ScheduleMsg,
    roster::hash,
    settings::{Settings, lease_name},
};
use crate::{
    health::WeakHealth,
    leaders::election::{Election, Position},
    locks::lease_options::{LeaseOptions, lease_option_setters},
    node::{Node, error::ConfigError},
    observe::telemetry,
    support::early_drop::EarlyDrop,
    term::worker::BoxError,
};
use leasehold_core::{
    BoxFuture, LeaseName, NameError,
    schedule::{Definition, Ledger, Missed, Overlap, Slot, Timetable, TimetableError},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::watch;

/// Configures a schedule. Created by [`Node::schedule`].
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// use leasehold::{BoxError, schedule::AtLeastOnce};
/// use std::time::Duration;
///
/// let import = node
///     .schedule("import", AtLeastOnce::attempts(3))
///     .cron("0 2 * * *", "UTC")
///     .at_most_for(Duration::from_secs(600))
///     .on_failure(|failure| async move { eprintln!("the import needs attention: {failure:?}") })
///     .run(|run| async move {
///         println!("importing the new orders, due at {}", run.slot());
///         Ok::<_, BoxError>(())
///     })
///     .await?;
///
/// // The next slot is at 02:00 UTC.
/// assert_eq!(import.next(1).await?[0].unix() % 86_400, 2 * 3600);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a schedule runs nothing before `run` is called"]
pub struct ScheduleBuilder<P> {
    pub(super) node: Node,
    name: Result<LeaseName, NameError>,
    promise: P,
    pub(super) timetable: Option<Result<Timetable, TimetableError>>,
    missed: Missed,
    overlap: Overlap,
    revision: u32,
    /// The hash of the text that was passed to `job_version`.
    job_version: Option<u64>,
    pause_after: Option<u32>,
    at_least_for: Duration,
    at_most_for: Option<Duration>,
    retry_pause: Option<Duration>,
    pub(super) wait: Option<Duration>,
    jitter: Duration,
    on_failure: Option<FailureHook>,
    led_by: Option<watch::Receiver<Position>>,
    election_health: Option<WeakHealth>,
    pub(super) options: LeaseOptions,
}

/// The default of [`ScheduleBuilder::jitter`].
const DEFAULT_JITTER: Duration = Duration::from_millis(10);
/// The highest `max` of [`Missed::CatchUp`].
const MAX_CATCH_UP: u32 = 1_000;

impl<P: Promise> ScheduleBuilder<P> {
    lease_option_setters!(options);

    /// Runs the job according to a cron expression in a time zone, such as `("0 2 * * *", "Europe/Berlin")`.
    /// See [`Timetable::cron`].
    pub fn cron(mut self, expression: &str, zone: &str) -> Self {
        self.timetable = Some(Timetable::cron(expression, zone));
        self
    }

    /// Runs the job once per `interval`. Intervals are aligned to the Unix epoch, so that all replicas agree.
    /// See [`Timetable::every`].
    pub fn every(mut self, interval: Duration) -> Self {
        self.timetable = Some(Timetable::every(interval));
        self
    }

    /// Sets what happens to slots that no replica could run when they were due. Default: the latest of them
    /// is run.
    ///
    /// With [`Missed::CatchUp`], slots that fall due during the catch-up are caught up too, unless a run
    /// takes longer than the interval.
    pub const fn missed(mut self, missed: Missed) -> Self {
        self.missed = missed;
        self
    }

    /// Sets what happens to slots that fall due while another slot is being run. Default: they are skipped.
    ///
    /// With [`Overlap::Queue`], queued slots keep waiting during retries, and during an outage of up to five
    /// minutes. After a longer outage, they count as [missed](Self::missed).
    ///
    /// With [`Overlap::Allow`], concurrent runs hold the leases `NAME`, `NAME~1` and so on. Each of those has
    /// its own fencing tokens and its own handoff state, so a resource that is bound to one lease, such as
    /// that of `Node::fenced`, needs `Skip` or `Queue`. [`Run::since`] is then the last slot that has
    /// succeeded or is still unfinished.
    pub const fn overlap(mut self, overlap: Overlap) -> Self {
        self.overlap = overlap;
        self
    }

    /// Sets the revision of this replica's *definition* of the schedule: its timetable and policies. Default
    /// 0.
    ///
    /// During a rollout, replicas may define the schedule differently. All of them then follow the definition
    /// with the highest revision. If revisions are equal, the definition that was deployed last wins. The
    /// store remembers the last 16, so a replica that starts with a replaced one does not bring it back. Once
    /// all replicas with the winning definition are gone, the others revert to their own.
    ///
    /// To roll back, stop the newer replicas, or raise the revision. Without a higher revision, a newer replica
    /// that returns within a day wins again.
    ///
    /// Each replica runs its own job at the times of the definition in force. If the job changes too, set a
    /// [`job_version`](Self::job_version).
    ///
    /// # How soon replicas follow
    /// A replica that changes the definition sends a message to the others, which follow at once. The message
    /// is sent twice. If both copies are lost, they follow at their next slot, or within two hours.
    ///
    /// # How soon replicas revert
    /// The others revert 10 to 20 s after the last replica with the winning definition has stopped. One that
    /// starts later, with the same revision, reverts at once.
    ///
    /// * A killed replica still counts as alive for up to four hours.
    /// * If its definition or job has replaced another, that time is also limited to twice its uptime plus
    ///   10 s. For example, a canary that is killed after 60 s counts as alive for at most 130 s more.
    /// * These times apply only if the departed replicas left less than 22 hours ago.
    ///
    /// A replica that is paused for that whole time counts as killed. When it goes on, it puts its definition
    /// in force again. So do the running replicas after a restore of the store.
    ///
    /// # Slots of the old timetable
    /// After a change of the timetable, up to 16 slots that were due under the old one may still run,
    /// depending on the new rule for [missed](Self::missed) slots. But if the job version has changed within
    /// the last day, those slots and their retries are given up as missed, unless the new timetable has them
    /// too.
    pub const fn revision(mut self, revision: u32) -> Self {
        self.revision = revision;
        self
    }

    /// Labels this replica's job with a version, such as `"full"` or `"delta"`, so that it never runs on a
    /// timetable that was meant for another version. Default: none, and the job runs under any definition.
    ///
    /// * While [another definition](Self::revision) is in force, this replica runs slots only if every
    ///   replica that had that definition within the last day has the same job version. Otherwise this
    ///   replica logs a warning and runs nothing.
    /// * An unfinished slot of an earlier timetable is run only if all earlier definitions had this job
    ///   version. Otherwise the slot is given up.
    /// * Among replicas with the same definition, only those with the job version that was deployed last run
    ///   slots. The exception is the leader of [`led_by`](Self::led_by), for which no other could stand in.
    ///
    /// Once the replicas with the definition in force are gone, this replica reverts to its own definition,
    /// as `revision` describes. If the store has no record of those replicas, this replica reverts a minute
    /// after the schedule becomes overdue. With the same revision, it also does so if they were killed, and a
    /// minute after the lease of a run that they left unfinished has expired.
    ///
    /// The store keeps a non-cryptographic hash of `version`.
    ///
    /// Under another definition, a replica with a job version treats the job of a replica without one as
    /// different.
    pub fn job_version(mut self, version: impl AsRef<str>) -> Self {
        self.job_version = Some(hash(version.as_ref()));
        self
    }

    /// Pauses the schedule on all replicas after this many slots in a row have failed. Default: never.
    pub const fn pause_after(mut self, failures: u32) -> Self {
        self.pause_after = Some(failures);
        self
    }

    /// Keeps the lease for at least this long from the beginning of a run, so that the next run does not
    /// begin earlier. Default zero. You do not need this to run each slot only once, because the ledger
    /// ensures that.
    pub const fn at_least_for(mut self, time: Duration) -> Self {
        self.at_least_for = time;
        self
    }

    /// Ends a job that takes longer than this. The job is dropped at its next `.await`, and counts as failed.
    /// Default: no limit. The lease is renewed for as long as the job runs.
    pub const fn at_most_for(mut self, time: Duration) -> Self {
        self.at_most_for = Some(time);
        self
    }

    /// Sets the pause before the first retry of a failed slot, rounded up to whole seconds.
    ///
    /// The pause doubles with each further failure, up to five minutes: 60 s gives 60, 120, 240 and 300 s. If
    /// `first` is longer than five minutes, every retry waits for `first`. The replica on which the job
    /// failed waits up to 5 s longer, so that another replica can retry first.
    ///
    /// By default the pauses are 1, 2, 4 and 8 s for a job that runs every minute, and 1, 8, 64 and 300 s for
    /// a nightly one.
    pub const fn retry_pause(mut self, first: Duration) -> Self {
        self.retry_pause = Some(first);
        self
    }

    /// Sets how long [`run_slot`](Self::run_slot) and manual runs wait for the lease while another run holds
    /// it. If that time runs out, they fail with [`HoldError::NotAcquired`](crate::HoldError::NotAcquired).
    /// Default: no limit.
    pub const fn wait(mut self, at_most: Duration) -> Self {
        self.wait = Some(at_most);
        self
    }

    /// Sets the longest random pause before this replica tries to run a slot. The first replica that tries
    /// runs the slot. Default 10 ms. To spread runs evenly over the replicas, set a longer time than the
    /// difference between their clocks.
    ///
    /// A replica [whose last run has failed](super#after-a-failed-run) waits for all of this time, up to a
    /// quarter of the interval or 30 s.
    pub const fn jitter(mut self, most: Duration) -> Self {
        self.jitter = most;
        self
    }

    /// Lets only the leader of this election run slots. If a slot falls due while there is no leader, the
    /// next leader runs it. Default: any replica runs slots.
    ///
    /// The resources that a run [opens](crate::Term::open) count for the election's health, like those of its
    /// worker. So a leader that cannot reach one hands the lead to a replica that is not known to have that
    /// fault. The run's wait for the resource then fails, so that the new leader can go on. If the lead stays,
    /// each wait fails after a minute. An hour after its last run, a replica forgets the resource.
    ///
    /// The leader also runs all retries, and no other failure of a job ends its term. So if the job does not
    /// open its database that way, and only the leader cannot reach it, no run succeeds.
    pub fn led_by(mut self, election: &Election) -> Self {
        self.led_by = Some(election.position());
        self.election_health = Some(election.health());
        self
    }

    /// Calls `callback` when a slot is given up, or when the schedule becomes overdue. Default: none.
    ///
    /// * Only the replica that records the [`Failure`] in the ledger calls its callback, so give all replicas
    ///   the same callback. If that replica crashes before the call, the failure is not reported.
    /// * An overdue schedule is reported once, and not again until it has caught up. The report requires a
    ///   running replica that can reach the store.
    /// * Failures of manual runs are not reported.
    ///
    /// The callback runs in a separate task, without the lease. [`Schedule::drain`] and
    /// [`run_slot`](Self::run_slot) wait for it indefinitely, so give it a timeout. [`Schedule::stop`] waits
    /// no longer than its `within` argument.
    pub fn on_failure<F, Fut>(mut self, callback: F) -> Self
    where
        F: Fn(Failure) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.on_failure = Some(FailureHook::new(callback));
        self
    }

    fn new(node: Node, name: Result<LeaseName, NameError>, promise: P) -> Self {
        Self {
            node,
            name,
            promise,
            timetable: None,
            missed: Missed::default(),
            overlap: Overlap::default(),
            revision: 0,
            job_version: None,
            pause_after: None,
            at_least_for: Duration::ZERO,
            at_most_for: None,
            retry_pause: None,
            wait: None,
            jitter: DEFAULT_JITTER,
            on_failure: None,
            led_by: None,
            election_health: None,
            options: LeaseOptions::default(),
        }
    }

    /// Runs `job` from now on. Each slot is run on one of the replicas that have this schedule.
    /// See the [module's example](super#examples).
    ///
    /// This replica's definition may replace the one that all replicas follow; see
    /// [`revision`](Self::revision).
    ///
    /// The job runs as a task of its own, under a lease that is renewed meanwhile.
    ///
    /// * The job reports a failure by returning an error.
    /// * If the lease is lost, the job is dropped at its next `.await`. The [`Promise`] determines whether
    ///   another replica repeats the slot or skips it.
    /// * If the job is [asked to stop](crate::Term::quiescing), it should either finish or return an error.
    ///   After an error, the slot stays due, unless the promise is [`AtMostOnce`](super::AtMostOnce).
    ///
    /// # Errors
    /// Fails if a setting is invalid, or with [`ScheduleError::Start`] if the node has ended. An unreachable
    /// store is not an error: the schedule logs a warning and tries again.
    pub async fn run<F, Fut, E>(self, job: F) -> Result<Schedule, ScheduleError>
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<P::Done, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let timetable = self.checked_timetable()?;
        let now = Slot::at(self.node.context().wall_clock.time());
        let settings = Arc::new(self.settings(timetable, now, job)?);
        telemetry::timetable_read(&settings.name, &settings.definition().timetable, now);
        let args = ScheduleArgs {
            node: self.node.downgrade(),
            settings: settings.clone(),
            options: self.options.clone(),
            jitter: self.jitter,
        };
        let actor = spawn_actor(&self.node, args).await?;
        Ok(Schedule {
            node: self.node,
            settings,
            options: self.options,
            wait: self.wait,
            actor: Some(actor),
            early_drop: EarlyDrop::from_now(),
        })
    }

    /// Returns a handle to a schedule that other replicas run, for use in tools. The handle does not run
    /// slots when they fall due, and does not change the stored definition. `job` is called only by
    /// [`Schedule::run_now`] and [`Schedule::backfill`].
    ///
    /// # Errors
    /// [`ScheduleError::NotFound`], [`ScheduleError::Store`], or an invalid setting.
    pub async fn attach<F, Fut, E>(self, job: F) -> Result<Schedule, ScheduleError>
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<P::Done, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let now = Slot::at(self.node.context().wall_clock.time());
        let settings = Arc::new(self.settings(Timetable::external(), now, job)?);
        settings.read().await?.ok_or_else(|| ScheduleError::NotFound { name: settings.name.clone() })?;
        Ok(Schedule {
            node: self.node,
            settings,
            options: self.options,
            wait: self.wait,
            actor: None,
            early_drop: EarlyDrop::ALLOWED,
        })
    }

    /// Returns the name, or the error that [`Node::schedule`] has deferred.
    fn checked_name(&self) -> Result<LeaseName, ScheduleError> {
        Ok(self.name.clone().map_err(ConfigError::from)?)
    }

    /// Returns the timetable, or the error that its setter has deferred.
    fn checked_timetable(&self) -> Result<Timetable, ScheduleError> {
        match self.timetable.clone() {
            Some(Ok(timetable)) => Ok(timetable),
            Some(Err(why)) => Err(ScheduleError::Timetable { name: self.checked_name()?, why }),
            None => Err(ScheduleError::NoSlots { name: self.checked_name()? }),
        }
    }

    fn definition(&self, timetable: Timetable) -> Definition {
        let missed = match self.missed {
            // Truncate to whole seconds, as the ledger does. Otherwise the stored definition would never
            // equal this one.
            Missed::CatchUp { max, window } => {
                Missed::CatchUp { max, window: Duration::from_secs(window.as_secs()) }
            }
            other => other,
        };
        Definition {
            revision: self.revision,
            timetable,
            promise: self.promise.stated(),
            missed,
            overlap: self.overlap,
            pause_after: self.pause_after,
        }
    }

    /// Checks the settings and combines them. Slots up to `since` do not belong to this schedule.
    pub(super) fn settings<F, Fut, E>(
        &self,
        timetable: Timetable,
        since: Slot,
        job: F,
    ) -> Result<Settings, ScheduleError>
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<P::Done, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let name = self.checked_name()?;
        // Overlapping runs each hold a numbered lease, called a lane. The last lane has the longest name, so
        // checking it covers all of them.
        lease_name(&name, self.overlap.lanes() - 1).map_err(ConfigError::from)?;
        if let Missed::CatchUp { max, .. } = self.missed
            && !(1..=MAX_CATCH_UP).contains(&max)
        {
            return Err(ScheduleError::CatchUp { name, max });
        }
        let ctx = self.node.context().clone();
        // Validate the lease options now, so that a mistake is reported before the first run.
        let ttl = self.options.settings(&ctx)?.timing.ttl();

        let definition = self.definition(timetable);
        let job = Job::new::<P, _, _, _>(job, self.at_least_for, self.at_most_for);
        Ok(Settings {
            ctx,
            name,
            ttl,
            job,
            version: self.job_version.map(JobVersion::new),
            initial_ledger: Ledger::new(definition, since),
            retry_pause: self.retry_pause,
            on_failure: self.on_failure.clone(),
            led_by: self.led_by.clone(),
            election_health: self.election_health.clone(),
            ending: watch::Sender::new(false),
            newest_ledger: Mutex::new(None),
        })
    }
}

impl Node {
    /// Sets up a schedule. `promise` is the guarantee for each slot: at most once, at least once or exactly
    /// once. `name` is also the name of a lease. An invalid name is reported when the schedule is started.
    ///
    /// See [`ScheduleBuilder`] for an example.
    pub fn schedule<P: Promise>(&self, name: impl AsRef<str>, promise: P) -> ScheduleBuilder<P> {
        ScheduleBuilder::new(self.clone(), LeaseName::new(name.as_ref()), promise)
    }
}

/// Spawns the actor of a schedule. The future is boxed, so that the actor is compiled once, and not in each
/// crate that awaits it.
#[inline(never)]
fn spawn_actor(
    node: &Node,
    args: ScheduleArgs,
) -> BoxFuture<'_, Result<ractor::ActorRef<ScheduleMsg>, crate::node::error::StartError>> {
    Box::pin(node.spawn_child(ScheduleActor, args, |actor, plan| {
        let within = plan.work_until - tokio::time::Instant::now();
        drop(actor.cast(ScheduleMsg::Stop { within, by: "its node".into() }));
    }))
}
