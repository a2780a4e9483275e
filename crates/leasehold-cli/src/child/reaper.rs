//! Spawns commands and their guards, and reaps them and their orphans.
//!
//! The program is the *subreaper* of all its descendants: it adopts a process whose parent has died, and so
//! it can see when a group is empty. This also makes it usable as PID 1 of a container. A plain `wait` would
//! steal statuses that other code is waiting for, so it is restricted to the children of the main thread, to
//! which Linux reparents orphans. Commands are waited for by their ids. Other children of other threads, such
//! as credential plugins, are left alone.
//!
//! Each command has a [`Keeper`], the thread that runs its blocking calls, and a [`Guard`], the process
//! that kills its [`Family`] if this process dies.

use super::{
    ChildStatus, Guard, Keeper,
    family::{Family, FamilyId},
    mark::Mark,
    output,
};
use leasehold_core::{BootClock, Clock, backoff::doubled, internal::sync::lock};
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
/// How long the end of the program waits for keeper threads. After that, the guards kill any family that is
/// left.
const KEEPER_TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause between two checks of whether a family is gone.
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
    /// The families whose groups may still have members.
    families: Vec<Arc<Family>>,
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

    /// Spawns the leader of a new process group, and returns its family and a receiver of its state.
    ///
    /// This blocks, and must be called on a keeper thread. A child of the main thread could be reaped as an
    /// orphan before it is registered, which would lose its exit status.
    pub(super) fn spawn(
        &self,
        command: &mut Command,
        has_own_session: bool,
        mark: Mark,
    ) -> io::Result<(Arc<Family>, watch::Receiver<ProcessState>)> {
        let (pid, receiver) = self.start_process(command)?;
        let family = Arc::new(Family::new(FamilyId::new(pid, has_own_session, mark)));
        let mut registry = lock(&self.shared.registry);
        registry.families.retain(|family| !family.group().is_gone());
        registry.families.push(family.clone());
        Ok((family, receiver))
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

    /// Waits until no member of the family is alive.
    pub(super) async fn wait_until_gone(&self, family: &Arc<Family>, keeper: &Keeper) {
        self.poll_until_gone(family, Some(keeper), false).await;
    }

    /// Kills a family until no member is alive. KILL is repeated, because a member may fork between two
    /// checks. Without a `keeper`, the searches for members block the calling thread.
    pub(super) async fn kill(&self, family: &Arc<Family>, keeper: Option<&Keeper>) {
        self.poll_until_gone(family, keeper, true).await;
    }

    /// Kills and reaps all remaining families, so that no command outlives this process. Then waits up to 5 s
    /// for the keeper threads, and flushes the commands' output.
    ///
    /// This can block the thread, so call it only at exit, when no lease needs renewing.
    pub async fn settle(&self) {
        let families = std::mem::take(&mut lock(&self.shared.registry).families);
        for family in families {
            self.kill(&family, None).await;
        }
        timeout(KEEPER_TIMEOUT, self.shared.keepers.closed()).await.ok();
        output::flush();
    }

    /// Kills a family, and blocks until it is gone and reaped, but not much longer than `max_wait`.
    pub(super) fn kill_and_reap(&self, family: &Family, max_wait: Duration) {
        let until = BootClock.now().after(max_wait);
        loop {
            family.kill();
            self.reap(family);
            if family.was_seen_gone() || BootClock.now() >= until {
                return;
            }
            std::thread::sleep(MIN_POLL_INTERVAL);
        }
    }

    /// Reaps the members that have exited. Returns whether the command's own group is empty.
    fn reap(&self, family: &Family) -> bool {
        // A sweep would come too late for the terminal, which is not taken from a group that still exists.
        for pid in family.take_zombies() {
            self.shared.collect(|| waitpid(Some(pid), WAIT_OPTIONS));
        }
        let group = family.group();
        if !group.is_gone() {
            self.shared.collect(|| waitpgid(group.id(), WAIT_OPTIONS));
        }
        group.is_gone()
    }

    /// Waits until no member of the family is alive. It checks after each reaping, and also periodically: we
    /// get no CHLD for a member whose parent is another process.
    async fn poll_until_gone(&self, family: &Arc<Family>, keeper: Option<&Keeper>, sends_kill: bool) {
        let mut pause = MIN_POLL_INTERVAL;
        while !family.was_seen_gone() {
            let reaped = self.shared.reaped.notified();
            if sends_kill {
                // The group does not wait for the keeper thread, which may be busy.
                family.kill_group();
                search(family, keeper, Family::kill).await;
            }
            // A search is slow, so it is only done once the group is empty, or if it lingers as zombies do.
            let may_be_gone = self.reap(family) || pause >= MAX_POLL_INTERVAL;
            if may_be_gone && search(family, keeper, Family::is_gone).await {
                break;
            }
            timeout(pause, reaped).await.ok();
            pause = doubled(pause, 1, MAX_POLL_INTERVAL);
        }
        self.reap(family);
    }
}

/// Searches for the members of a family on its keeper thread. Without one, this blocks.
async fn search<T: Send + 'static>(
    family: &Arc<Family>,
    keeper: Option<&Keeper>,
    job: fn(&Family) -> T,
) -> T {
    let family = family.clone();
    match keeper {
        Some(keeper) => keeper.call(move || job(&family)).await,
        None => job(&family),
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
