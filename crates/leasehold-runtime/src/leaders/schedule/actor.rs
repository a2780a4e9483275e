//! The actor that runs a schedule on one replica.
//!
//! A *slot* is one time at which the schedule is due. The *ledger* in the store records which slots were run,
//! and which definition (timetable and policies) is in force for all replicas. A *lane* is a lease that
//! allows one run at a time; a schedule has several only if its runs may overlap.
//!
//! The message handlers never wait for the store. They spawn tasks, whose results come back as messages. Most
//! messages lead to [`ScheduleState::step`], which reads the ledger if the cached copy may be stale, sets the
//! timer, and then decides for each lane whether to try the due slot or to *stand by*: to watch another
//! replica's lease, and take over if that replica crashes.

use super::{
    attempt::{AttemptResult, head_start_secs},
    deference::Deference,
    lane::{Availability, Lane, StandingBy},
    message::{AttemptEnd, ScheduleMsg},
    reading::{LedgerRead, is_blocked, read_ledger, retire},
    roster,
    settings::{LONGEST_SLEEP, Settings, lease_name},
    versions::is_outdated,
};
use crate::{
    client::pauses::Pauses,
    leaders::election::Position,
    locks::{
        lease::{Lease, StopHandle},
        lease_options::LeaseOptions,
    },
    node::{WeakNode, error::HoldError, presence::RosterEntry},
    observe::{Measurement, telemetry},
    support::alarm::Alarm,
};
use leasehold_core::{
    Defeat, Fence, LeaseRecord, Retry, StoreError,
    internal::{
        Deploy,
        sync::{AbortOnDrop, spawn},
    },
    schedule::{Definition, LATE, Ledger, Outlook, Slot, SlotOutcome, StoredLedger},
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::watch, task::JoinHandle};

/// The arguments of [`ScheduleActor`].
pub(crate) struct ScheduleArgs {
    pub(super) node: WeakNode,
    pub(super) settings: Arc<Settings>,
    pub(super) options: LeaseOptions,
    /// The longest random pause before this replica tries to run a due slot. The replica with the shortest
    /// pause runs it.
    pub(super) jitter: Duration,
}

/// Runs the due slots of one schedule on this replica, until the schedule is drained or stopped.
pub(crate) struct ScheduleActor;

/// The state of [`ScheduleActor`].
pub(crate) struct ScheduleState {
    me: ActorRef<ScheduleMsg>,
    args: ScheduleArgs,
    /// The ledger as it was last read or written.
    cached_ledger: Option<StoredLedger>,
    /// Whether a read of the ledger has begun since the last event that may have changed it.
    is_fresh: bool,
    /// The read of the ledger that is in flight.
    read_task: Option<AbortOnDrop>,
    /// What this replica is doing in each lane, by lane number.
    lanes: BTreeMap<u8, Lane>,
    /// The fencing token of this replica's last attempt in each lane, if its job failed.
    failed_fences: BTreeMap<u8, Fence>,
    /// Lets the others try new slots first after a failed run.
    deference: Deference,
    /// When this replica went to sleep, and when it reads the ledger again.
    sleep_interval: Option<Range<Slot>>,
    /// This replica's entry in the store's list of the live replicas with its definition. `None` until the
    /// first successful read.
    roster_entry: Option<RosterEntry>,
    /// Triggers a read of the ledger when another replica announces a change.
    _subscription: Option<roster::Subscription>,
    /// The task that notifies the replicas whose definition this replica has replaced.
    notify_task: Option<AbortOnDrop>,
    /// Set once the user has retired the schedule.
    retirement: Option<Retirement>,
    /// Set while the definition in force has no live replica.
    abandoned: Option<AbandonedDefinition>,
    /// The last decided slot that was seen while the ledger had this replica's definition. A ledger that is
    /// behind it was restored from a backup. `None` once a newer definition is in force.
    last_own_progress: Option<Slot>,
    /// Whether the ledger is ahead of this host's clock.
    is_ahead: bool,
    /// Whether the definition in force may belong to another version of the job. This replica then runs no
    /// slots.
    is_outdated: bool,
    /// Whether the actor is backing off after a failure. Only the timer ends the back-off.
    is_backing_off: bool,
    alarm: Alarm,
    /// The task that follows the election of `led_by`.
    _leader_task: Option<AbortOnDrop>,
    /// The source of back-off delays and jitter.
    pauses: Pauses,
    stop_request: Option<StopRequest>,
}

/// A write in progress that records in the ledger that the schedule was removed on purpose.
struct Retirement {
    task: JoinHandle<()>,
    /// Whether a job may have been running when the write began.
    was_job_running: bool,
}

/// A definition that is still in force, although all replicas that had it are gone.
struct AbandonedDefinition {
    deploy: Deploy,
    /// When this replica may put its own definition back in force.
    replace_at: Slot,
}

/// A request to stop the schedule on this replica.
struct StopRequest {
    /// How long a running job may take to end.
    within: Duration,
    /// Who asked for the stop.
    by: Arc<str>,
}

/// The time between two reads of the ledger, in seconds, while it is expected to change soon.
const SHORT_POLL_SECS: i64 = 10;
/// The longest time between two reads of the ledger, in seconds.
const IDLE_POLL_SECS: i64 = 2 * 3_600;
/// The lower bound of the back-off after a failure.
const MIN_BACKOFF: Duration = Duration::from_millis(200);
/// The upper bound of the back-off after a failure.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for ScheduleActor {
    type Msg = ScheduleMsg;
    type State = ScheduleState;
    type Arguments = ScheduleArgs;

    async fn pre_start(
        &self,
        me: ActorRef<ScheduleMsg>,
        args: ScheduleArgs,
    ) -> Result<ScheduleState, ActorProcessingErr> {
        let leader_task =
            args.settings.led_by.clone().map(|position| refresh_on_leader_change(me.clone(), position));
        let subscriber = me.clone();
        let subscription =
            roster::Subscription::start(&args.settings, move || drop(subscriber.cast(ScheduleMsg::Refresh)));
        Ok(ScheduleState {
            me: me.clone(),
            pauses: args.settings.ctx.store.pauses(MIN_BACKOFF, MAX_BACKOFF),
            args,
            cached_ledger: None,
            is_fresh: false,
            read_task: None,
            lanes: BTreeMap::new(),
            failed_fences: BTreeMap::new(),
            deference: Deference::default(),
            sleep_interval: None,
            roster_entry: None,
            _subscription: subscription,
            notify_task: None,
            retirement: None,
            abandoned: None,
            last_own_progress: None,
            is_ahead: false,
            is_outdated: false,
            is_backing_off: false,
            alarm: Alarm::with_callback(move || drop(me.cast(ScheduleMsg::Wake))),
            _leader_task: leader_task,
            stop_request: None,
        })
    }

    async fn post_start(
        &self,
        _: ActorRef<ScheduleMsg>,
        state: &mut ScheduleState,
    ) -> Result<(), ActorProcessingErr> {
        state.start_read();
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ScheduleMsg>,
        state: &mut ScheduleState,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(roster_entry) = state.roster_entry.take() {
            // If the withdrawal times out, the entry still expires after its ttl.
            let _ = tokio::time::timeout(roster::WITHDRAW_TIMEOUT, roster_entry.withdraw()).await;
        }
        let settings = &state.args.settings;
        let retirement = state.retirement.take();
        let finish = async {
            if let Some(Retirement { task, was_job_running }) = retirement {
                let _ = task.await;
                // A running job records the slots that it overlaps as skipped, which undoes the retirement.
                // Now that the job has ended, record the retirement again.
                if was_job_running {
                    retire(settings.clone()).await;
                }
            }
            settings.join_failure_hook().await;
        };
        let within = state.stop_request.as_ref().map_or(Duration::MAX, |request| request.within);
        let _ = tokio::time::timeout(within, finish).await;
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<ScheduleMsg>,
        msg: ScheduleMsg,
        state: &mut ScheduleState,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            ScheduleMsg::Wake => state.wake(),
            ScheduleMsg::Refresh => state.refresh(),
            ScheduleMsg::Drain => state.drain(),
            ScheduleMsg::Retire => state.retire(),
            ScheduleMsg::Read(read) => state.on_read(read),
            ScheduleMsg::Changed(ledger) => state.on_write(ledger),
            ScheduleMsg::HoldStarted { lane, hold } => state.on_hold_start(lane, hold),
            ScheduleMsg::Ended { lane, end } => state.on_attempt_end(lane, end),
            ScheduleMsg::LeaseSeen { lane, record } => state.on_lease_seen(lane, &record),
            ScheduleMsg::LeaseUnreadable { lane } => {
                if let Some(Lane::StandingBy(standing_by)) = state.lanes.get_mut(&lane) {
                    standing_by.retry_read();
                }
            }
            ScheduleMsg::Stop { within, by } => state.stop(within, by),
        }
        Ok(())
    }
}

impl ScheduleState {
    /// Handles the timer. A long sleep is split into several timers, so this may only set the next one.
    fn wake(&mut self) {
        self.is_backing_off = false;
        match &self.sleep_interval {
            Some(interval) if interval.contains(&self.args.settings.now()) => self.sleep(interval.end),
            _ => self.refresh(),
        }
    }

    /// Reads the ledger again, because other replicas may have changed it.
    fn refresh(&mut self) {
        self.is_fresh = false;
        self.step();
    }

    /// Adopts a ledger that this replica has written. A read in flight may return an older one, so another
    /// read must follow it.
    fn on_write(&mut self, ledger: StoredLedger) {
        if self.read_task.is_some() {
            self.is_fresh = false;
        }
        self.set_ledger(ledger);
    }

    /// Caches a ledger that was just read or written, and acts on it. Does nothing if the schedule is ending.
    fn set_ledger(&mut self, ledger: StoredLedger) {
        if self.is_ending() {
            return;
        }
        let through = &ledger.ledger.through;
        self.last_own_progress = if self.args.settings.is_in_force(&ledger.ledger) {
            Some(*through)
        } else {
            // A ledger whose progress has regressed was restored from a backup, so its definition is not
            // newer than this replica's. Keep the progress in that case, so that the next read reinstates the
            // local definition.
            self.last_own_progress.filter(|progress| through < progress)
        };
        self.update_status(&ledger.ledger);
        self.cached_ledger = Some(ledger);
        self.step();
    }

    /// Logs a failed request, and schedules a retry after a pause.
    fn back_off(&mut self, error: &dyn std::error::Error, retry: Retry) {
        telemetry::schedule_request_failed(&self.args.settings.name, error);
        self.is_backing_off = true;
        self.sleep_interval = None;
        match retry {
            Retry::Soon => self.alarm.ring_after(&Handle::current(), self.pauses.pause()),
            _ => self.alarm.ring_after(&Handle::current(), self.pauses.full_pause()),
        }
    }

    /// Sets the timer for `next` plus jitter. If `next` is more than [`LONGEST_SLEEP`] away, sets it for that
    /// long instead, because the system clock may be changed.
    fn sleep(&mut self, next: Slot) {
        let until = next.until(self.args.settings.ctx.wall_clock.time());
        let pause =
            if until > LONGEST_SLEEP { LONGEST_SLEEP } else { until + self.pauses.jitter(self.args.jitter) };
        let ctx = &self.args.settings.ctx;
        self.alarm.clear();
        self.alarm.set_if_earlier(ctx.now().after(pause), pause);
    }

    /// Drains, and asks the running jobs to end `within` this time. Only the first request counts.
    fn stop(&mut self, within: Duration, by: Arc<str>) {
        if self.stop_request.is_some() {
            return;
        }
        for lane in self.lanes.values() {
            lane.stop(within, &by);
        }
        self.stop_request = Some(StopRequest { within, by });
        self.drain();
    }

    /// Starts no further runs, and stops the actor once the running attempts have ended.
    fn drain(&mut self) {
        self.mark_ending();
        self.lanes.retain(|_, lane| matches!(lane, Lane::Trying { .. }));
        for lane in self.lanes.values_mut() {
            lane.stop_waiting();
        }
        self.stop_if_idle();
    }

    /// Drains, and starts to record in the ledger that the schedule was removed on purpose.
    fn retire(&mut self) {
        self.drain();
        if self.retirement.is_none() {
            let task = spawn(retire(self.args.settings.clone()));
            self.retirement = Some(Retirement { task, was_job_running: !self.lanes.is_empty() });
        }
    }

    /// Marks the schedule as ending, and removes its gauges at once, because a schedule with the same name
    /// may start on this node while a job drains.
    fn mark_ending(&self) {
        let Settings { ctx, name, ending, .. } = &*self.args.settings;
        let was_ending = ending.send_replace(true);
        if !was_ending {
            ctx.meters.record(&Measurement::ScheduleEnded { schedule: name, replica: &ctx.replica });
        }
    }

    fn is_ending(&self) -> bool {
        *self.args.settings.ending.borrow()
    }

    fn stop_if_idle(&self) {
        if self.lanes.is_empty() {
            self.me.stop(None);
        }
    }

    /// Starts a read of the ledger in the background. The result arrives as `ScheduleMsg::Read`.
    fn start_read(&mut self) {
        let me = self.me.clone();
        let settings = self.args.settings.clone();
        let is_first_read = self.roster_entry.is_none();
        let last_own_progress = self.last_own_progress;
        let maybe_abandoned = match &self.abandoned {
            Some(abandoned) if abandoned.replace_at <= settings.now() => Some(abandoned.deploy),
            _ => None,
        };
        let task = spawn(async move {
            let result = read_ledger(&settings, is_first_read, last_own_progress, maybe_abandoned).await;
            let _ = me.cast(ScheduleMsg::Read(result));
        });
        self.read_task = Some(task.into());
        self.is_fresh = true;
    }

    /// Adopts the ledger that was read, or backs off after a failure. Also lists this replica as live, and
    /// notifies the replicas whose definition the read has replaced.
    fn on_read(&mut self, result: Result<LedgerRead, StoreError>) {
        self.read_task = None;
        let previously_abandoned = self.abandoned.take();
        let LedgerRead { ledger, displaced, is_abandoned } = match result {
            Ok(read) => read,
            Err(error) => return self.back_off(&error, error.retry()),
        };
        if is_abandoned {
            self.abandoned = Some(self.plan_replacement(&ledger.ledger, previously_abandoned));
        }

        let settings = &self.args.settings;
        match &self.roster_entry {
            None => {
                // A release that crashes and restarts must not hold up its rollback for hours.
                let has_displaced =
                    displaced.is_some() || ledger.ledger.has_earlier_deploy(settings.deploy());
                self.roster_entry = roster::enter(settings, has_displaced);
            }
            // Having to replace the definition after the first read suggests that the store was restored from
            // a backup. The backup may lack our entry, so write it again.
            Some(entry) if displaced.is_some() => entry.refresh(),
            Some(_) => {}
        }

        if let Some(displaced) = displaced {
            self.notify_task = Some(notify_displaced(settings.clone(), displaced));
        }
        self.set_ledger(ledger);
    }

    /// Decides when to replace the abandoned definition of `ledger`. If the `previous` read found the same
    /// definition abandoned, its deadline is kept.
    fn plan_replacement(
        &self,
        ledger: &Ledger,
        previous: Option<AbandonedDefinition>,
    ) -> AbandonedDefinition {
        let settings = &self.args.settings;
        // Leave time for a replica that is restarting, or that reconnects later than this one. Wait longer if
        // slots are overdue: that may be due to a store outage, after which the others are still backing off.
        // The same goes for an unfinished run.
        let has_unfinished_run =
            is_outdated(settings, ledger) && !ledger.outlook(settings.now()).under_way.is_empty();
        let grace_secs = if is_blocked(settings, ledger) || has_unfinished_run {
            LATE.as_secs().cast_signed()
        } else {
            SHORT_POLL_SECS
        };
        match previous {
            Some(previous) if previous.deploy == ledger.deploy() => previous,
            _ => AbandonedDefinition { deploy: ledger.deploy(), replace_at: settings.now().plus(grace_secs) },
        }
    }

    /// Updates `is_outdated`, `is_ahead` and the gauges from `ledger`. Logs a changed definition or a wrong
    /// clock.
    fn update_status(&mut self, ledger: &Ledger) {
        let settings = &self.args.settings;
        let differs_from_local = ledger.definition != *settings.definition();
        let was_outdated = std::mem::replace(&mut self.is_outdated, is_outdated(settings, ledger));
        let has_changed = was_outdated != self.is_outdated
            || self.cached_ledger.as_ref().is_none_or(|stored| stored.ledger.definition != ledger.definition);
        if has_changed && self.is_outdated {
            let ours = format!("{:#}", settings.definition());
            let in_force = format!("{:#}", ledger.definition);
            tracing::warn!(
                target: "leasehold::schedule::actor",
                schedule = %settings.name, definition = in_force, ours,
                "another replica has a newer job, or a newer definition that is not known to have the same \
                 job, so this replica stands by; update it, or stop the newer replicas, or raise its revision"
            );
        } else if has_changed && differs_from_local {
            telemetry::definition_adopted(&settings.name, settings.definition(), &ledger.definition);
        }

        let is_ahead = ledger.is_ahead(settings.now());
        if is_ahead && !self.is_ahead {
            telemetry::ledger_ahead(&settings.name, ledger.through);
        }
        self.is_ahead = is_ahead;
        settings.ctx.meters.record(&Measurement::Schedule {
            schedule: &settings.name,
            replica: &settings.ctx.replica,
            last_success: ledger.last_success(),
            oldest_undecided: ledger.oldest_undecided(),
            is_paused: ledger.paused.is_some(),
            is_mismatched: !settings.is_in_force(ledger) || is_ahead,
        });
    }

    /// Does what is due now, and sleeps until the next slot.
    fn step(&mut self) {
        let may_queue = self.may_queue();
        for lane in self.lanes.values_mut() {
            if may_queue {
                lane.notice_sharers();
            } else {
                lane.stop_waiting();
            }
        }
        if self.is_ending() || self.is_backing_off || self.read_task.is_some() {
            return;
        }
        if !self.is_fresh {
            return self.start_read();
        }
        let Some(StoredLedger { ledger, .. }) = &self.cached_ledger else {
            return self.start_read();
        };

        let now = self.args.settings.now();
        let mut outlook = self.outlook(ledger, now);
        let has_work = outlook.due.is_some() || !outlook.under_way.is_empty();
        let next_poll = now.plus(self.poll_interval_secs(ledger, has_work));
        let wake_at = self.next_wake_up(ledger, &outlook, now, next_poll);
        let wait = self.wait_for_others(ledger, &outlook);
        self.sleep_interval = Some(now..wake_at);
        self.sleep(wake_at);
        if !wait.is_zero() {
            outlook.due = None;
            self.sleep_interval = None;
            self.alarm.set_if_earlier(self.args.settings.ctx.now().after(wait), wait);
        }
        if !has_work {
            self.pauses.reset();
        }
        self.update_lanes(outlook);
    }

    /// Returns how much longer this replica leaves the due slot to the others, because its last run has failed.
    fn wait_for_others(&self, ledger: &Ledger, outlook: &Outlook) -> Duration {
        if !outlook.due.is_some_and(|lane| self.is_idle(lane) && takes_new_slot(ledger, lane)) {
            return Duration::ZERO;
        }
        self.deference.remaining_wait(ledger, self.args.jitter, self.args.settings.ctx.wall_clock.time())
    }

    /// Returns how long the ledger may go unread. `has_work` is whether a slot is due or running.
    fn poll_interval_secs(&self, ledger: &Ledger, has_work: bool) -> i64 {
        let expects_change = self.is_ahead
            || self.lanes.values().any(Lane::holds_up_sharers)
            || !self.args.settings.is_in_force(ledger);
        // A follower of `led_by` watches no lease, so it has to poll to learn how a run ended.
        if expects_change || (has_work && !self.leads()) { SHORT_POLL_SECS } else { IDLE_POLL_SECS }
    }

    /// Returns when to read the ledger again: at the next slot, retry or overdue report, and by `next_poll`
    /// at the latest.
    fn next_wake_up(&self, ledger: &Ledger, outlook: &Outlook, now: Slot, next_poll: Slot) -> Slot {
        let mut wake_at = next_poll;
        if let Some(due_at) = outlook.next {
            wake_at = wake_at.min(due_at);
        }
        if let Some(next_slot) = ledger.definition.timetable.next(now) {
            wake_at = wake_at.min(next_slot);
        }
        if let Some(overdue_at) = ledger.overdue_from()
            && overdue_at > now
            && self.args.settings.on_failure.is_some()
        {
            wake_at = wake_at.min(overdue_at);
        }

        let is_blocked_by_retry = ledger.paused.is_none()
            && ledger.runs.iter().any(|run| run.retry_at > Some(now))
            && ledger.definition.timetable.next(ledger.through).is_some_and(|slot| slot <= now);
        if is_blocked_by_retry {
            // A due slot is waiting behind a retry, which a manual run on another replica may settle at any
            // time. Poll often, and wake a second early, to run the waiting slot before the next one
            // supersedes it.
            wake_at = wake_at.plus(-1).clamp(now.plus(1), now.plus(SHORT_POLL_SECS));
        }
        wake_at
    }

    /// Starts and stops this replica's activity in each lane to match `outlook`.
    fn update_lanes(&mut self, outlook: Outlook) {
        // Stop waiting for the lanes that have nothing to run.
        for (number, lane) in &mut self.lanes {
            if outlook.due != Some(*number) && !outlook.under_way.contains(number) {
                lane.stop_waiting();
            }
        }
        if self.is_outdated || !self.leads() {
            return;
        }

        // Stand by for the runs in progress, and try to run the slot that is due.
        let due = outlook.due.filter(|lane| self.is_idle(*lane));
        let under_way: Vec<u8> = outlook.under_way.into_iter().filter(|lane| self.is_idle(*lane)).collect();
        for lane in under_way {
            if self.lanes.contains_key(&lane) {
                // An idle lane has an entry only if its lease was seen free or shared. So the replica that
                // began the run is gone, and this one takes over.
                self.attempt(lane);
            } else {
                self.stand_by(lane);
            }
        }
        if let Some(lane) = due {
            self.attempt(lane);
        }
        self.lanes.retain(|_, lane| !lane.is_idle());
    }

    /// Returns what is due for this replica. It retries its own failures later than other replicas would.
    fn outlook(&self, ledger: &Ledger, now: Slot) -> Outlook {
        let mut ledger = ledger.clone();
        for run in &mut ledger.runs {
            let has_failed_here =
                run.fence.is_some_and(|fence| self.failed_fences.get(&run.lane) == Some(&fence));
            if has_failed_here {
                run.retry_at = run.retry_at.map(|at| at.plus(head_start_secs(run.attempts)));
            }
        }
        ledger.outlook(now)
    }

    /// Returns whether this replica is not doing anything about a lane.
    fn is_idle(&self, lane: u8) -> bool {
        self.lanes.get(&lane).is_none_or(Lane::is_idle)
    }

    /// Returns whether this replica may queue for a lease that is held in shared mode. Queueing blocks new
    /// shared holders, so only a replica that would run the job may do it.
    fn may_queue(&self) -> bool {
        let is_paused = self.cached_ledger.as_ref().is_some_and(|stored| stored.ledger.paused.is_some());
        !is_paused && !self.is_outdated && self.leads()
    }

    /// Returns whether this replica leads the election of `led_by`, or `true` if there is no such election.
    fn leads(&self) -> bool {
        let Some(position) = &self.args.settings.led_by else { return true };
        matches!(*position.borrow(), Position::Leading(_))
    }

    /// Starts a task that acquires the lane's lease, and runs the due slot under it. Stops the actor instead
    /// if its node is gone.
    fn attempt(&mut self, lane: u8) {
        let Some(node) = self.args.node.upgrade() else { return self.me.stop(None) };
        let Ok(name) = lease_name(&self.args.settings.name, lane) else { return };
        let should_queue = self.may_queue() && matches!(self.lanes.get(&lane), Some(Lane::Shared));
        if should_queue {
            tracing::info!(
                target: "leasehold::schedule::actor",
                schedule = %self.args.settings.name,
                "a slot is due, and waits until the sharers of its lease have left"
            );
        }
        let lease = Lease::with(node, name, self.args.options.clone());
        let lag = match &self.cached_ledger {
            Some(StoredLedger { ledger, .. }) if takes_new_slot(ledger, lane) => {
                self.deference.next_lag(ledger, self.args.jitter, self.args.settings.ctx.wall_clock.time())
            }
            _ => Duration::ZERO,
        };
        let trying = Lane::attempt(
            &self.me,
            &self.args.settings,
            lease,
            should_queue,
            lane,
            lag,
            self.cached_ledger.clone(),
        );
        self.lanes.insert(lane, trying);
    }

    /// Watches the lane's lease, to learn when it becomes free.
    fn stand_by(&mut self, lane: u8) {
        let Ok(name) = lease_name(&self.args.settings.name, lane) else { return };
        let standing_by = StandingBy::begin(&self.me, &self.args.settings, name, lane);
        self.lanes.insert(lane, Lane::StandingBy(standing_by));
    }

    /// Stores the handle that stops the job of a lane, and applies a stop that was requested before the
    /// handle arrived.
    fn on_hold_start(&mut self, lane: u8, handle: StopHandle) {
        if let Some(Lane::Trying { hold, .. }) = self.lanes.get_mut(&lane) {
            *hold = Some(handle);
        }
        if let Some(request) = &self.stop_request
            && let Some(lane_state) = self.lanes.get(&lane)
        {
            lane_state.stop(request.within, &request.by);
        }
    }

    /// Clears the lane, and then continues, stands by, backs off or stops, depending on how the attempt
    /// ended.
    fn on_attempt_end(&mut self, lane: u8, end: AttemptEnd) {
        self.lanes.remove(&lane);
        if self.is_ending() {
            return self.stop_if_idle();
        }
        match end {
            AttemptEnd::Held(Ok(AttemptResult { ledger, fence, outcome })) => {
                self.pauses.reset();
                self.failed_fences.remove(&lane);
                match outcome {
                    Some(SlotOutcome::Done) => self.deference.on_success(),
                    Some(SlotOutcome::Failed(_)) => {
                        self.failed_fences.insert(lane, fence);
                        self.on_run_failed(&ledger.ledger);
                    }
                    _ => {}
                }
                self.on_write(ledger);
            }
            AttemptEnd::Held(Err(error)) => self.back_off(&error, error.retry()),
            AttemptEnd::Busy => {
                self.stand_by(lane);
                self.refresh();
            }
            AttemptEnd::Failed(HoldError::Stopped { .. }) => self.me.stop(None),
            AttemptEnd::Failed(error) => {
                // A run has no outcome if a resource has ended its term, or a child has panicked.
                if !matches!(error, HoldError::NotAcquired { .. })
                    && let Some(stored) = self.cached_ledger.clone()
                {
                    self.on_run_failed(&stored.ledger);
                }
                // Only a store error says how soon a retry can succeed.
                let retry = match &error {
                    HoldError::NotAcquired { defeat: Defeat::Store(cause), .. } => cause.retry(),
                    _ => Retry::Soon,
                };
                self.back_off(&error, retry);
            }
        }
    }

    /// Lets the others try the next slots first. With `led_by`, no other replica would.
    fn on_run_failed(&mut self, ledger: &Ledger) {
        if self.args.settings.led_by.is_none() {
            self.deference.on_failure(ledger, self.args.settings.ctx.wall_clock.time());
        }
    }

    /// Handles a record of a watched lease. Reads the ledger again if the lease can now be acquired or queued
    /// for.
    fn on_lease_seen(&mut self, lane: u8, record: &LeaseRecord) {
        let Some(Lane::StandingBy(standing_by)) = self.lanes.get_mut(&lane) else { return };
        let availability = standing_by.observe(record);
        if availability == Availability::Free {
            self.lanes.insert(lane, Lane::Free);
            self.refresh();
        } else if standing_by.is_shared && self.may_queue() {
            self.refresh();
        }
    }
}

/// Returns whether an attempt in `lane` would claim a new slot, because the lane has no run to repeat.
fn takes_new_slot(ledger: &Ledger, lane: u8) -> bool {
    ledger.runs.iter().all(|run| run.lane != lane)
}

/// Spawns a task that asks the replicas of the `displaced` definition to read the ledger.
fn notify_displaced(settings: Arc<Settings>, displaced: Definition) -> AbortOnDrop {
    let task = spawn(async move {
        roster::notify(&settings, &displaced).await;
        // Notify again, for a replica that had read the ledger but was not on the roster yet.
        tokio::time::sleep(Duration::from_secs(SHORT_POLL_SECS.cast_unsigned())).await;
        roster::notify(&settings, &displaced).await;
    });
    task.into()
}

/// Spawns a task that makes `actor` read the ledger whenever this replica's position in the election changes.
fn refresh_on_leader_change(
    actor: ActorRef<ScheduleMsg>,
    mut position: watch::Receiver<Position>,
) -> AbortOnDrop {
    let task = spawn(async move {
        while position.changed().await.is_ok() {
            if actor.cast(ScheduleMsg::Refresh).is_err() {
                break;
            }
        }
    });
    task.into()
}

impl Drop for ScheduleState {
    fn drop(&mut self) {
        self.mark_ending();
    }
}
