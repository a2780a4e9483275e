//! Spawns commands and their guards, and reaps them and their orphans.
//!
//! The program is the *subreaper* of all its descendants: it adopts a process whose parent has died, and so
//! it can see when a group is empty. This also makes it usable as PID 1 of a container. A plain `wait` would
//! steal statuses that other code is waiting for, so it is restricted to the children of the main thread, to
//! which Linux reparents orphans. Commands are waited for by their ids. Other children of other threads, such
//! as credential plugins, are left alone.
//!
//! Each command has a [`Keeper`], the thread that runs its blocking calls, and a [`Guard`], the process
//! that kills its group if this process dies.

use super::{ChildStatus, Guard, Keeper, group::Group, output};
use leasehold::store::{BootClock, Clock, sync::lock};
use rustix::{
    io::Errno,
    process::{Pid, WaitOptions, WaitStatus, waitpgid, waitpid},
};
use std::{
    collections::HashMap,
    io,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
    time::timeout,
};

/// The longest time for which the start of one command delays the next.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the end of the program waits for keeper threads. After that, the guards kill any group that is
/// left.
const KEEPER_TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause between two checks of whether a group is empty.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The longest such pause.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Makes a wait report exits, stops and continuations, without blocking.
const WAIT_OPTIONS: WaitOptions =
    WaitOptions::NOHANG.union(WaitOptions::UNTRACED).union(WaitOptions::CONTINUED);

/// What is known of a process that we started.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ProcessState {
    /// The exit status, once the process has been reaped.
    pub(super) ended: Option<ChildStatus>,
    /// The signal that stopped the process, while it is stopped.
    pub(super) stopped: Option<i32>,
    /// How many times the process has stopped, so that no stop is reported twice.
    pub(super) stops: u64,
}

/// Starts processes, and reaps them and their orphans. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reaper {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// A plain mutex: never held over an await or a call that blocks.
    registry: Mutex<Registry>,
    /// Notified whenever processes have been reaped.
    reaped: Notify,
    /// Held for the start of a command.
    start_permit: tokio::sync::Mutex<()>,
    /// Each running keeper thread holds a receiver, so `closed` completes once all have finished.
    keepers: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Registry {
    /// The processes that we started and that have not ended.
    states: HashMap<Pid, watch::Sender<ProcessState>>,
    /// The groups that may still have members.
    groups: Vec<Arc<Group>>,
}

impl Registry {
    /// Publishes the exit of a process that we started. Adopted orphans have no entry, and are ignored.
    fn record_exit(&mut self, pid: Pid, status: ChildStatus) {
        let Some(sender) = self.states.remove(&pid) else { return };
        sender.send_modify(|state| {
            state.ended = Some(status);
            state.stopped = None;
        });
    }

    fn record_stop_or_continue(&self, pid: Pid, status: WaitStatus) {
        let Some(sender) = self.states.get(&pid) else { return };
        sender.send_modify(|state| {
            state.stopped = status.stopping_signal();
            if state.stopped.is_some() {
                state.stops += 1;
            }
        });
    }
}

impl Reaper {
    /// Makes this process the subreaper of its descendants and begins to reap. Needs a running tokio runtime.
    ///
    /// # Errors
    /// If the handler for CHLD cannot be installed.
    pub fn start() -> io::Result<Self> {
        // If CHLD was inherited as ignored, the kernel would discard statuses. The handler undoes that.
        let mut sigchld = signal(SignalKind::child())?;
        #[cfg(target_os = "linux")]
        if let Err(errno) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
            tracing::warn!(%errno, "orphans of the command will not be waited for");
        }
        let reaper = Self { shared: Arc::default() };
        let shared = Arc::downgrade(&reaper.shared);
        tokio::spawn(async move {
            while sigchld.recv().await.is_some() {
                let Some(shared) = shared.upgrade() else { break };
                shared.sweep();
            }
        });
        Ok(reaper)
    }

    /// Waits until it is the caller's turn to start a command. Each fork stalls the other threads of this
    /// process for a moment, so commands start one after another.
    pub(crate) async fn start_permit(&self) -> StartPermit<'_> {
        StartPermit(self.shared.start_permit.lock().await)
    }

    /// Registers a running keeper thread. [`settle`](Self::settle) waits until the returned
    /// receiver is dropped.
    pub(super) fn register_keeper(&self) -> watch::Receiver<()> {
        self.shared.keepers.subscribe()
    }

    /// Spawns the leader of a new process group, and returns the group and a receiver of the leader's state.
    ///
    /// This blocks, and must be called on a keeper thread. A child of the main thread could be reaped as an
    /// orphan before it is registered, which would lose its exit status.
    pub(super) fn spawn(
        &self,
        command: &mut Command,
    ) -> io::Result<(Arc<Group>, watch::Receiver<ProcessState>)> {
        let (pid, receiver) = self.start_process(command)?;
        let group = Arc::new(Group::new(pid));
        let mut registry = lock(&self.shared.registry);
        registry.groups.retain(|group| !group.is_gone());
        registry.groups.push(group.clone());
        Ok((group, receiver))
    }

    /// Starts a guard process. Like [`spawn`](Self::spawn), this blocks and is only for keeper threads. The
    /// guard is reaped by a later sweep.
    pub(super) fn start_guard(&self, scratch: Option<&Path>) -> io::Result<Guard> {
        let (guard, mut command) = Guard::prepare(scratch)?;
        self.start_process(&mut command).map(|_| guard)
    }

    /// Spawns a process and registers it, so that its stops and its exit are published to the receiver.
    fn start_process(&self, command: &mut Command) -> io::Result<(Pid, watch::Receiver<ProcessState>)> {
        let pid = Pid::from_child(&command.spawn()?);
        let (state, receiver) = watch::channel(ProcessState::default());
        lock(&self.shared.registry).states.insert(pid, state);
        // The child's CHLD may have arrived before the child was registered.
        self.shared.collect(|| waitpid(Some(pid), WAIT_OPTIONS));
        Ok((pid, receiver))
    }

    /// Waits until the group is empty or has only zombies.
    pub(super) async fn wait_until_gone(&self, group: &Arc<Group>, keeper: &Keeper) {
        self.poll_until_gone(group, Some(keeper), || {}).await;
    }

    /// Kills a group until it is empty or has only zombies. KILL is repeated, because a member may fork
    /// between two checks. Without a `keeper`, the search for zombies blocks the calling thread.
    pub(super) async fn kill(&self, group: &Arc<Group>, keeper: Option<&Keeper>) {
        self.poll_until_gone(group, keeper, || group.signal(rustix::process::Signal::KILL)).await;
    }

    /// Kills and reaps all remaining process groups, so that no command outlives this process. Then waits up
    /// to 5 s for the keeper threads, and flushes the commands' output.
    ///
    /// This can block the thread, so call it only at exit, when no lease needs renewing.
    pub async fn settle(&self) {
        let groups = std::mem::take(&mut lock(&self.shared.registry).groups);
        for group in groups {
            self.kill(&group, None).await;
        }
        timeout(KEEPER_TIMEOUT, self.shared.keepers.closed()).await.ok();
        output::flush();
    }

    /// Blocks until a group that was sent KILL is gone, but not longer than `max_wait`.
    pub(super) fn reap_killed(&self, group: &Group, max_wait: Duration) {
        let until = BootClock.now().after(max_wait);
        loop {
            let is_empty = self.reap(group);
            if is_empty || BootClock.now() >= until {
                return;
            }
            std::thread::sleep(MIN_POLL_INTERVAL);
        }
    }

    /// Reaps the members of a group that have exited. Returns whether it is empty.
    fn reap(&self, group: &Group) -> bool {
        if !group.is_gone() {
            self.shared.collect(|| waitpgid(group.id(), WAIT_OPTIONS));
        }
        group.is_gone()
    }

    /// Waits until the group is empty or has only zombies. It checks after each reaping, and also
    /// periodically: we get no CHLD for a member whose parent is outside of the group.
    async fn poll_until_gone(
        &self,
        group: &Arc<Group>,
        keeper: Option<&Keeper>,
        mut before_check: impl FnMut(),
    ) {
        let mut pause = MIN_POLL_INTERVAL;
        loop {
            let reaped = self.shared.reaped.notified();
            before_check();
            let is_empty = self.reap(group);
            if is_empty {
                return;
            }
            // The search for zombies reads all of `/proc`, so it is only done for a group that lingers.
            if pause >= MAX_POLL_INTERVAL && self.has_only_zombies(group.clone(), keeper).await {
                return;
            }
            timeout(pause, reaped).await.ok();
            pause = (pause * 2).min(MAX_POLL_INTERVAL);
        }
    }

    /// Returns whether the leader was reaped, and all other members are zombies. Blocks if there is no
    /// keeper thread.
    async fn has_only_zombies(&self, group: Arc<Group>, keeper: Option<&Keeper>) -> bool {
        let is_leader_unreaped = lock(&self.shared.registry).states.contains_key(&group.id());
        if is_leader_unreaped {
            return false;
        }
        match keeper {
            Some(keeper) => keeper.call(move || group.has_only_zombies()).await,
            None => group.has_only_zombies(),
        }
    }
}

/// The right to start a command.
pub(crate) struct StartPermit<'a>(tokio::sync::MutexGuard<'a, ()>);

impl StartPermit<'_> {
    /// Awaits `start`, and then releases the permit. If `start` hangs, the permit is released after
    /// [`START_TIMEOUT`].
    pub(crate) async fn run<T>(self, start: impl Future<Output = T>) -> T {
        let mut start = std::pin::pin!(start);
        let result = timeout(START_TIMEOUT, &mut start).await;
        drop(self.0);
        match result {
            Ok(started) => started,
            Err(_) => start.await,
        }
    }
}

impl Shared {
    /// Collects the state changes of all processes that we started or adopted.
    fn sweep(&self) {
        // Only the main thread on Linux adopts orphans.
        if cfg!(target_os = "linux") && std::thread::current().name() == Some("main") {
            /// `__WNOTHREAD`, which rustix has no name for.
            const WNOTHREAD: WaitOptions = WaitOptions::from_bits_retain(0x2000_0000);
            self.collect(|| rustix::process::wait(WAIT_OPTIONS | WNOTHREAD));
        }
        let pids: Vec<_> = lock(&self.registry).states.keys().copied().collect();
        for pid in pids {
            self.collect(|| waitpid(Some(pid), WAIT_OPTIONS));
        }
    }

    /// Records the changes that `wait` returns, until there is none.
    fn collect(&self, wait: impl Fn() -> Result<Option<(Pid, WaitStatus)>, Errno>) {
        let mut registry = lock(&self.registry);
        let mut has_reaped = false;
        loop {
            match wait() {
                // A wait status that is not an exit reports a stop or a continuation.
                Ok(Some((pid, wait_status))) => match ChildStatus::from_wait_status(wait_status) {
                    Some(exit_status) => {
                        has_reaped = true;
                        registry.record_exit(pid, exit_status);
                    }
                    None => registry.record_stop_or_continue(pid, wait_status),
                },
                Err(Errno::INTR) => {}
                // No child has changed, or none is left.
                Ok(None) | Err(_) => break,
            }
        }
        drop(registry);
        if has_reaped {
            self.reaped.notify_waiters();
        }
    }
}
