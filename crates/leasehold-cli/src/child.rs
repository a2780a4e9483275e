//! Runs a command in its own process group. Its *family*, which is the command and all its descendants in any
//! group, cannot outlive this process and is ended as a whole.
//!
//! * [`Order`] says what to run. [`Reaper`] starts and reaps processes. [`Keeper`] runs blocking
//!   calls. [`Terminal`] decides which group is in the foreground.
//! * *Stopped* has its job-control meaning: suspended by a signal such as TSTP, until CONT.
//! * [`Child::event`] reports that the command has exited or stopped. The caller decides what follows,
//!   because it knows whether the lease is still held.
//! * [`Child::end`] returns when *nothing* of the family is left. Only then may the lease be released.
//! * If this process is killed, the kernel kills the command, and the [`Guard`] kills its family. The guard
//!   also does so if this process is paused past the lease's deadline: see [`Child::keep_trusted`].
//! * Dropping a `Child` kills the family at once, without waiting. That happens when the lease is lost.
//!
//! This does not cover processes that leave the session on purpose (`setsid`, a daemon), or that run on other
//! hosts. The module `family` says how the others are found.

mod account;
mod cause;
pub(crate) mod descriptors;
mod family;
mod group;
mod guard;
mod keeper;
mod kill;
mod mark;
mod order;
mod output;
mod parent_death;
mod processes;
mod reaper;
mod status;

pub use crate::terminal::Terminal;
pub use account::Account;
pub(crate) use cause::{display_program, locate};
pub use guard::Guard;
pub use keeper::Keeper;
pub use kill::Kill;
pub use order::{Order, Variables};
pub(crate) use output::{Capture, Tail};
pub use reaper::Reaper;
pub use status::ChildStatus;

use crate::signals::{self, Signals};
use family::Family;
use guard::GuardHandle;
use leasehold_core::{BootClock, Clock, Moment};
use mark::Mark;
use output::Relay;
use reaper::ProcessState;
use rustix::{
    io::Errno,
    process::{Signal, kill_current_process_group},
};
use std::{convert::Infallible, io, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// About how long the kernel needs to start a program.
const EXEC_TIME: Duration = Duration::from_millis(1);

/// The lower bound of [`check_interval`], which is the resolution of the timer.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The upper bound of [`check_interval`]. It is needed because the timer stands still while the host is
/// suspended, and the lease's clock does not.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for a dropped child. A loaded kernel may need this long to end a large process.
const KILL_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a command has to stop after TSTP, before we check whether it is stuck.
const STOP_TIMEOUT: Duration = Duration::from_millis(100);

/// How long to wait for a signal that was already sent to this process to reach its listener.
const SIGNAL_DELIVERY_TIMEOUT: Duration = Duration::from_millis(100);

/// A running command and its family.
#[derive(Debug)]
pub struct Child {
    family: Arc<Family>,
    /// The command's stops and its exit, as the reaper publishes them.
    state: watch::Receiver<ProcessState>,
    keeper: Keeper,
    terminal: Option<Terminal>,
    /// Set if the command has its own session, and so no access to our terminal.
    has_own_session: bool,
    /// Ends the family if we are killed or paused.
    guard: GuardHandle,
    /// Reads the command's output, if that is captured.
    relay: Option<Relay>,
    /// The number of stops that were already handled.
    stops_seen: u64,
    /// The number of INTs so far. The second one becomes KILL.
    interrupts: u32,
    /// Whether a repeated INT was escalated to KILL.
    killed_by_interrupt: bool,
    /// Whether a TSTP was passed on since the command was last continued.
    tstp_forwarded: bool,
}

/// What happened to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildEvent {
    /// The command has exited. Other members of its family may still run, until [`Child::end`].
    Exited(ChildStatus),
    /// The command was stopped by the signal with this number. See [`Child::suspend`].
    Stopped(i32),
}

/// Why a command was not started.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct SpawnError {
    text: String,
    /// The underlying OS error.
    pub source: io::Error,
}

/// What [`Child::suspend`] did about a stopped command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspended {
    /// This process was stopped too, possibly for a long time, and has been continued. The command is still
    /// stopped: check the lease, then [`Child::resume`] or end it.
    Woken,
    /// This process kept running, because there is no job-control shell that could continue it. The lease is
    /// still renewed. The command stays stopped until either it or this process receives CONT.
    Left,
}

/// How a command and its family ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupEnd {
    /// How the command itself ended.
    pub status: ChildStatus,
    /// Why KILL was sent, if it was.
    pub kill: Option<Kill>,
}

impl Child {
    /// Spawns the command described by `order` on the thread of `keeper`, together with its [`Guard`] process.
    ///
    /// `until` must return the lease's current deadline, on [`BootClock`]. If the deadline has already
    /// passed, the command is not started, and this returns `Ok(None)`.
    ///
    /// The command becomes the foreground group of `terminal` when it first tries to use the terminal.
    /// Dropping the future kills any process that was already started.
    ///
    /// # Errors
    /// Returns [`SpawnError`] if the command cannot be started. No process is left behind in that case.
    pub async fn spawn(
        keeper: &Keeper,
        order: Order,
        terminal: Option<Terminal>,
        until: impl Fn() -> Moment,
    ) -> Result<Option<Self>, SpawnError> {
        let reaper = keeper.reaper.clone();
        let scratch = order.scratch().map(ToOwned::to_owned);
        let start_guard = move || reaper.start_guard(scratch.as_deref()).inspect_err(warn_unguarded).ok();
        let guard = keeper.call(start_guard).await;

        let mut pending_spawn = PendingSpawn { guard: guard.clone() };
        // The guard gets its deadline before the command starts, because we may be paused at any point.
        let remaining = pending_spawn.send_deadline(until());
        if remaining.is_zero() {
            if let Some(guard) = guard {
                guard.dismiss();
            }
            return Ok(None);
        }

        let send_deadlines = async {
            loop {
                sleep(check_interval(pending_spawn.send_deadline(until()))).await;
            }
        };
        let child_keeper = keeper.clone();
        let result = tokio::select! {
            biased;
            result = keeper.call(move || Self::fork(child_keeper, &order, guard, terminal)) => result,
            never = send_deadlines => never,
        };

        // Either the `Child` now owns the family, or nothing was started.
        pending_spawn.disarm();
        result.map(Some)
    }

    /// The blocking part of [`spawn`](Self::spawn), which runs on the keeper thread.
    fn fork(
        keeper: Keeper,
        order: &Order,
        guard: Option<Guard>,
        terminal: Option<Terminal>,
    ) -> Result<Self, SpawnError> {
        let mut command = order.command();
        let mark = Mark::random();
        command.env(Mark::VARIABLE, mark.to_string());
        parent_death::prepare_child(&mut command, guard.clone(), order, mark);
        let has_own_session = order.has_own_session();
        let guard = GuardHandle::new(guard, order.scratch());
        let spawn_error = |cause: String, source| {
            // The child registers with the guard before exec, so the guard may be watching a dead group.
            guard.dismiss();
            SpawnError { text: format!("{}: {cause}", cause::display_program(order.program())), source }
        };

        let relay = order
            .connect_streams(&mut command)
            .map_err(|error| spawn_error(format!("its input or output cannot be set up: {error}"), error))?;
        let (family, state) = keeper.reaper.spawn(&mut command, has_own_session, mark).map_err(|error| {
            let cause = match order.other_user() {
                Some(user) if Errno::from_io_error(&error) != Some(Errno::NOENT) => {
                    format!("it cannot be started as user {}: {error}", user.name)
                }
                _ => cause::explain_spawn_error(order.program(), &error),
            };
            spawn_error(cause, error)
        })?;

        Ok(Self {
            family,
            state,
            keeper,
            terminal: if has_own_session { None } else { terminal },
            has_own_session,
            guard,
            relay,
            stops_seen: 0,
            interrupts: 0,
            killed_by_interrupt: false,
            tstp_forwarded: false,
        })
    }

    /// Waits for the next event. Cancel safe. [`ChildEvent::Exited`] is returned again by each later call.
    ///
    /// Some stops are undone instead of reported: a command that needs the terminal is given it if possible,
    /// and a TSTP at a terminal without job control is answered with CONT.
    pub async fn event(&mut self) -> ChildEvent {
        loop {
            let state = *self.state.borrow_and_update();
            if let Some(status) = state.ended {
                return ChildEvent::Exited(status);
            }
            if let Some(signal) = state.stopped
                && state.stops != self.stops_seen
            {
                self.stops_seen = state.stops;
                let was_continued = self.try_continue(signal);
                if !was_continued {
                    return ChildEvent::Stopped(signal);
                }
            }

            let wait_limit = if self.tstp_forwarded { STOP_TIMEOUT } else { Duration::MAX };
            match timeout(wait_limit, self.state.changed()).await {
                Ok(Ok(())) => {}
                // The reaper drops the sender early only when the whole program ends.
                Ok(Err(_)) => std::future::pending().await,
                Err(_) => self.retry_tstp().await,
            }
        }
    }

    /// Waits until the command exits, even if a signal stops it in the meantime.
    pub(crate) async fn wait_for_exit(&mut self) -> ChildStatus {
        loop {
            if let ChildEvent::Exited(status) = self.event().await {
                return status;
            }
        }
    }

    /// Returns the command's process id, which is also the id of its group.
    pub(crate) fn pid(&self) -> i32 {
        self.family.group().id().as_raw_nonzero().get()
    }

    /// Returns whether the command, or anything that it has started, still runs.
    pub async fn has_leftovers(&self) -> bool {
        if !self.family.group().is_gone() {
            return true;
        }
        let family = self.family.clone();
        self.keeper.call(move || family.has_leftovers()).await
    }

    /// Returns whether the command was given the terminal, so that Ctrl-C reached it and not us.
    #[must_use]
    pub fn had_terminal(&self) -> bool {
        self.terminal.as_ref().is_some_and(Terminal::was_lent)
    }

    /// Counts an INT that was handled without passing it on, so that the next one becomes KILL.
    pub const fn note_interrupt(&mut self) {
        self.interrupts += 1;
    }

    /// Passes a signal on. The second INT becomes KILL, so that pressing Ctrl-C twice ends any command.
    ///
    /// INT and TERM go to the whole family. Other signals go only to the group, because HUP or USR1 would end
    /// the workers that a supervisor keeps in other groups.
    ///
    /// A termination signal also continues a stopped group, which could not handle it otherwise. CONT is
    /// not passed on, because only the caller knows whether the command may go on: see [`Self::resume`].
    /// TSTP is discarded if the command has its own session, or if the terminal has no job control.
    pub fn pass(&mut self, signal: Signal) {
        match signal {
            Signal::CONT => {}
            Signal::TSTP if self.ignores_tstp() => {}
            Signal::INT if self.interrupts > 0 => {
                self.killed_by_interrupt = true;
                self.family.kill_group();
                let family = self.family.clone();
                self.keeper.post(move || family.kill());
            }
            Signal::INT | Signal::TERM => {
                self.interrupts += u32::from(signal == Signal::INT);
                self.ask_to_end(signal);
            }
            Signal::HUP | Signal::QUIT => {
                self.family.group().signal(signal);
                self.family.group().signal(Signal::CONT);
            }
            signal => {
                self.tstp_forwarded |= signal == Signal::TSTP;
                self.family.group().signal(signal);
            }
        }
    }

    /// Lets the keeper thread send `signal` and CONT to the family.
    fn ask_to_end(&self, signal: Signal) {
        let family = self.family.clone();
        self.keeper.post(move || family.ask_to_end(signal));
    }

    /// Takes the terminal back, and stops this process and its group too, if a shell with job control can
    /// continue them.
    ///
    /// That shell shows its prompt only when *we* stop. Meanwhile the lease is not renewed, so the caller
    /// must check it before the command is continued.
    pub async fn suspend(&mut self, listener: &mut Signals) -> Suspended {
        let Some(terminal) = self.terminal.as_ref().filter(|terminal| terminal.has_job_control()) else {
            return Suspended::Left;
        };
        terminal.take_back();
        // The other members of our group, such as a script or the rest of a pipeline, missed the Ctrl-Z,
        // because the command has its own group.
        if kill_current_process_group(Signal::TSTP).is_ok() {
            // Consume our own TSTP now, or it would stop the command again after it is continued.
            timeout(SIGNAL_DELIVERY_TIMEOUT, listener.wait_for(Signal::TSTP)).await.ok();
        }
        // TSTP is handled by us and so did not stop us; STOP does, before this call returns.
        signals::pause();
        // Consume the CONT that woke us, or it would undo the next Ctrl-Z.
        timeout(SIGNAL_DELIVERY_TIMEOUT, listener.wait_for(Signal::CONT)).await.ok();
        Suspended::Woken
    }

    /// Returns whether TSTP is discarded instead of forwarded. At a terminal without job control, the stop
    /// would only be undone. In another session, the kernel discards it.
    fn ignores_tstp(&self) -> bool {
        self.has_own_session || self.terminal.as_ref().is_some_and(|terminal| !terminal.has_job_control())
    }

    /// Sends TSTP again to a group that is stuck in vfork.
    ///
    /// A process that was stopped between vfork and exec keeps its parent waiting in the kernel, where the
    /// parent cannot stop. So the group is continued for a moment.
    async fn retry_tstp(&self) {
        let family = self.family.clone();
        if self.keeper.call(move || family.waits_in_vfork()).await {
            self.family.group().signal(Signal::CONT);
            // A blocking sleep, so that this future cannot be dropped here and leave the command running.
            std::thread::sleep(EXEC_TIME);
            self.family.group().signal(Signal::TSTP);
        }
    }

    /// Continues a stopped command. Returns the terminal to it if it had it before and this process is in the
    /// foreground.
    pub fn resume(&mut self) {
        let group = self.family.group().id();
        if let Some(terminal) = &mut self.terminal {
            terminal.lend_again(group);
        }
        self.tstp_forwarded = false;
        self.family.group().signal(Signal::CONT);
    }

    /// Continues a command that stopped to get the terminal, or that no shell could continue. Returns whether
    /// it did.
    fn try_continue(&mut self, signal: i32) -> bool {
        let group = self.family.group().id();
        let wants_terminal = signal == Signal::TTIN.as_raw() || signal == Signal::TTOU.as_raw();
        let should_continue = match &mut self.terminal {
            // CONT discards a pending TSTP, so it would undo a Ctrl-Z that came meanwhile. That is only
            // wanted without job control.
            Some(terminal) if wants_terminal => {
                let must_stay_stopped = self.tstp_forwarded && terminal.has_job_control();
                !must_stay_stopped && terminal.lend(group)
            }
            // The kernel itself ignores Ctrl-Z for groups without a shell above them.
            Some(terminal) if signal == Signal::TSTP.as_raw() => !terminal.has_job_control(),
            _ => false,
        };
        if should_continue {
            // CONT cancels the pending TSTP, which must not block the next request for the terminal.
            self.tstp_forwarded = false;
            self.family.group().signal(Signal::CONT);
        }
        should_continue
    }

    /// The message for the user when [`Self::was_killed_by_guard`] is true.
    pub(crate) const KILLED_BY_GUARD: &str =
        "this process was paused past its deadline, so the command was killed";

    /// Returns whether the guard caused `status`, because it did not learn of a renewal in time.
    pub(crate) fn was_killed_by_guard(&self, status: ChildStatus) -> bool {
        status.code() == ChildStatus::Signalled(Signal::KILL.as_raw()).code() && self.guard.has_killed()
    }

    /// Keeps the guard process informed of the lease's deadline, which `until` returns on [`BootClock`].
    ///
    /// The future never completes, and must be polled while the command runs. If this process is paused, the
    /// guard kills the command at the last deadline that it received.
    ///
    /// A failed write is retried at the next check. A guard that was killed is replaced.
    pub fn keep_trusted<F: Fn() -> Moment>(&self, until: F) -> impl Future<Output = Infallible> + use<F> {
        let guard = self.guard.clone();
        let keeper = self.keeper.clone();
        let family = self.family.clone();
        async move {
            let mut last_deadline = None;
            loop {
                // After the deadline, the guard exits by itself, and needs no replacement.
                if until() > BootClock.now() && guard.is_missing(&family) {
                    let guard = guard.clone();
                    let reaper = keeper.reaper.clone();
                    let family = family.clone();
                    keeper.call(move || guard.replace(&reaper, &family)).await;
                    last_deadline = None;
                }

                let deadline = until();
                let remaining = deadline.since(BootClock.now());
                if last_deadline != Some(deadline) {
                    let was_sent = guard.set_deadline(deadline);
                    if was_sent {
                        last_deadline = Some(deadline);
                    }
                }
                sleep(check_interval(remaining)).await;
            }
        }
    }

    /// Sends TERM to every member, and CONT in case it is stopped. The future completes when the family is
    /// gone.
    pub fn terminate(&self) -> impl Future<Output = ()> + use<> {
        self.ask_to_end(Signal::TERM);
        let family = self.family.clone();
        let keeper = self.keeper.clone();
        async move { keeper.reaper.wait_until_gone(&family, &keeper).await }
    }

    /// Terminates all remaining processes of the family, and waits until the last one has ended.
    ///
    /// Each process receives TERM, and CONT in case it is stopped. Processes that still run after `grace`
    /// receive KILL. If `grace` is zero, KILL is sent immediately. If the family is already gone, no signal
    /// is sent. Signals that arrive during the grace period are [passed on](Self::pass).
    /// Afterwards the terminal is taken back, and its modes are restored if a signal ended the command or
    /// KILL was needed.
    ///
    /// This returns late, or never, if a process cannot be killed because it waits for a dead disk or runs as
    /// another user. It may still be working, so the lease must not be released.
    pub async fn end(&mut self, grace: Duration, signals: &mut Signals) -> GroupEnd {
        let mut is_overdue = true;
        if !grace.is_zero() {
            let gone = timeout(grace, self.terminate());
            tokio::pin!(gone);
            is_overdue = loop {
                tokio::select! {
                    in_time = &mut gone => break in_time.is_err(),
                    signal = signals.next() => self.pass(signal),
                }
            };
        }

        let has_exited = self.state.borrow().ended.is_some();
        let needs_kill = is_overdue && self.has_leftovers().await;
        let status = if is_overdue { self.kill().await } else { self.status().await };
        if let Some(terminal) = &self.terminal {
            terminal.take_back();
            if needs_kill || matches!(status, ChildStatus::Signalled(_)) {
                terminal.restore_modes();
            }
        }

        let kill = if self.killed_by_interrupt {
            Some(Kill::SecondInterrupt)
        } else if !needs_kill {
            None
        } else if has_exited {
            Some(Kill::Leftovers { grace })
        } else {
            Some(Kill::Command { grace })
        };
        GroupEnd { status, kill }
    }

    /// Kills the family at once, and returns when it is gone.
    pub async fn kill(&mut self) -> ChildStatus {
        self.keeper.reaper.kill(&self.family, Some(&self.keeper)).await;
        self.status().await
    }

    /// Returns the status of the command, once its family is gone and its output is read.
    async fn status(&mut self) -> ChildStatus {
        if let Some(relay) = self.relay.take() {
            relay.finish().await;
        }
        match self.state.wait_for(|state| state.ended.is_some()).await.map(|state| state.ended) {
            Ok(Some(status)) => status,
            // Other code in this process has reaped the command. Its real status is unknown, so report it as
            // killed.
            _ => ChildStatus::Signalled(Signal::KILL.as_raw()),
        }
    }
}

impl Drop for Child {
    /// Kills the family, because the command must not outlive its lease.
    ///
    /// The keeper thread kills the members of other groups, and waits until all are gone. The release of the
    /// lease waits for that thread.
    fn drop(&mut self) {
        self.family.kill_group();
        let family = self.family.clone();
        let guard = self.guard.clone();
        let reaper = self.keeper.reaper.clone();
        let terminal =
            if self.terminal.is_some() && !family.was_seen_gone() { self.terminal.take() } else { None };
        self.keeper.post(move || {
            reaper.kill_and_reap(&family, KILL_TIMEOUT);
            if let Some(terminal) = terminal {
                terminal.take_back();
                terminal.restore_modes();
            }
            // A family that cannot be killed keeps its guard, which tries again when this process ends.
            if family.was_seen_gone() {
                guard.dismiss();
            }
        });
    }
}

/// Kills a command whose start is cancelled. Until the start returns, only the guard process knows the id of
/// the family, so dropping this value makes the guard kill it.
struct PendingSpawn {
    guard: Option<Guard>,
}

impl PendingSpawn {
    fn disarm(&mut self) {
        self.guard = None;
    }

    /// Sends the deadline, and returns the time that is left.
    fn send_deadline(&self, until: Moment) -> Duration {
        if let Some(guard) = &self.guard {
            guard.set_deadline(until);
        }
        until.since(BootClock.now())
    }
}

impl Drop for PendingSpawn {
    fn drop(&mut self) {
        // A deadline in the past makes the guard kill the family at once.
        self.send_deadline(Moment::from_nanos(0));
    }
}

fn warn_unguarded(error: &io::Error) {
    tracing::warn!(
        %error,
        "no guard could be started: until one is, what the command starts will not be ended if this process \
         is killed"
    );
}

/// Returns how long to wait before the deadline is read again: an eighth of the time left, such as 500 ms for
/// 4 s. Checks become more frequent near the deadline, so that even a late renewal reaches the guard in time.
fn check_interval(left: Duration) -> Duration {
    (left / 8).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a renewal comes more than one tick before the deadline, it is noticed in time.
    #[test]
    fn check_interval_does_not_overshoot_deadline() {
        let mut left = Duration::from_secs(3600);
        let mut readings = 0;
        while left > MIN_CHECK_INTERVAL * 2 {
            left -= check_interval(left);
            readings += 1;
        }
        assert!(left >= MIN_CHECK_INTERVAL && readings < 3700, "{left:?} left after {readings} readings");
    }
}
