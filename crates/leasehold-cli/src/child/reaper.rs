//! The one place that waits for processes.
//!
//! The program is the *subreaper* of all its descendants: when a member of a command's group loses its parent, it
//! becomes ours, and so the group can be seen to end. Anything that waits for "any child" takes the status of every
//! child, so only the main thread does, to which Linux gives orphans. It also does what process 1 of a container must
//! do. Commands are waited for by their ids. Other children of other threads, such as credential plugins, are left alone.

use super::{ChildStatus, Guard, Keeper, group::Group, output};
use rustix::{
    io::Errno,
    process::{Pid, WaitOptions, WaitStatus, waitpgid, waitpid},
};
use std::{
    collections::HashMap,
    io,
    path::Path,
    process::Command,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
    time::timeout,
};

/// How long a start keeps the next one waiting.
const TURN: Duration = Duration::from_secs(1);
/// How long the end of the program waits for keepers. What they leave undone, the guards do.
const LAST_JOBS: Duration = Duration::from_secs(5);
const CHANGES: WaitOptions = WaitOptions::NOHANG.union(WaitOptions::UNTRACED).union(WaitOptions::CONTINUED);

/// What is known of a process that we started.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Life {
    /// Set once, when it ended and was reaped.
    pub(super) ended: Option<ChildStatus>,
    /// The signal that stopped it, while it is stopped.
    pub(super) stopped: Option<i32>,
    /// Counts its stops, so that none is reported twice.
    pub(super) stops: u64,
}

/// Starts processes and reaps them and what they leave. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reaper {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// A plain mutex: never held over an await or a call that blocks.
    book: Mutex<Book>,
    /// Notified after each sweep that reaped something.
    reaped: Notify,
    /// Held for the start of a command.
    turn: tokio::sync::Mutex<()>,
    /// Has a receiver for each keeper that is at work.
    keepers: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Book {
    /// The processes that we started and that have not ended.
    lives: HashMap<Pid, watch::Sender<Life>>,
    /// The groups that may still have members.
    groups: Vec<Arc<Group>>,
}

impl Reaper {
    /// Makes this process the subreaper of its descendants and begins to reap. Needs a running tokio runtime.
    ///
    /// # Errors
    /// If the handler for CHLD cannot be installed.
    pub fn start() -> io::Result<Self> {
        // An inherited "ignore" of CHLD would have the kernel throw statuses away; the handler undoes it.
        let mut children = signal(SignalKind::child())?;
        #[cfg(target_os = "linux")]
        if let Err(errno) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
            tracing::warn!(%errno, "orphans of the command will not be waited for");
        }
        let reaper = Self { shared: Arc::default() };
        let shared = Arc::downgrade(&reaper.shared);
        tokio::spawn(async move {
            while children.recv().await.is_some() {
                let Some(shared) = shared.upgrade() else { break };
                shared.sweep();
            }
        });
        Ok(reaper)
    }

    /// Waits until it is the caller's turn to start a command. Each fork stalls the other threads of this process for a
    /// moment, so commands start one after another.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        Turn(self.shared.turn.lock().await)
    }

    /// [`settle`](Self::settle) waits until this is dropped.
    pub(super) fn keeper_at_work(&self) -> watch::Receiver<()> {
        self.shared.keepers.subscribe()
    }

    /// Starts a process that leads a new group. Its status will be told on the receiver. Blocks, and is for keepers only:
    /// no sweep takes the status of their children before those are in the book.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<(Arc<Group>, watch::Receiver<Life>)> {
        let (pid, told) = self.start_process(command)?;
        let group = Arc::new(Group::new(pid));
        let mut book = self.shared.book();
        book.groups.retain(|group| !group.is_gone());
        book.groups.push(group.clone());
        Ok((group, told))
    }

    /// Starts a guard, likewise. Nobody waits for it, except the sweep that reaps it.
    pub(super) fn post_guard(&self, scratch: Option<&Path>) -> io::Result<Guard> {
        let (guard, mut command) = Guard::prepare(scratch)?;
        self.start_process(&mut command).map(|_| guard)
    }

    fn start_process(&self, command: &mut Command) -> io::Result<(Pid, watch::Receiver<Life>)> {
        let pid = Pid::from_child(&command.spawn()?);
        let (life, told) = watch::channel(Life::default());
        self.shared.book().lives.insert(pid, life);
        // Its CHLD may have come already.
        self.shared.collect(|| waitpid(Some(pid), CHANGES));
        Ok((pid, told))
    }

    /// Waits until no member of the group is left.
    pub(super) async fn gone(&self, group: &Arc<Group>, keeper: &Keeper) {
        self.watch_over(group, Some(keeper), || {}).await;
    }

    /// Kills what is left of a group, again and again, until nothing is: a member may fork between two checks.
    pub(super) async fn kill(&self, group: &Arc<Group>, keeper: Option<&Keeper>) {
        self.watch_over(group, keeper, || group.signal(rustix::process::Signal::KILL)).await;
    }

    /// Kills and reaps whatever is left of all groups, so that nothing that ran under a lease outlives this process.
    /// For the end, when no lease is renewed any more.
    pub async fn settle(&self) {
        let groups = std::mem::take(&mut self.shared.book().groups);
        for group in groups {
            self.kill(&group, None).await;
        }
        timeout(LAST_JOBS, self.shared.keepers.closed()).await.ok();
        output::flush();
    }

    /// Blocks until a group that was sent KILL is gone, but not longer than `at_most`.
    pub(super) fn bury(&self, group: &Group, at_most: Duration) {
        for _ in 0..at_most.as_millis() {
            if self.reap(group) {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Reaps the members of a group that have ended. Whether it is gone.
    fn reap(&self, group: &Group) -> bool {
        if !group.is_gone() {
            self.shared.collect(|| waitpgid(group.id(), CHANGES));
        }
        group.is_gone()
    }

    /// Looks after each reaping, and now and then besides: the death of a member whose parent lives outside of the
    /// group is told to that parent, not to us.
    async fn watch_over(&self, group: &Arc<Group>, keeper: Option<&Keeper>, mut each: impl FnMut()) {
        let is_dead = |group: Arc<Group>| async move {
            match keeper {
                _ if self.shared.book().lives.contains_key(&group.id()) => false,
                Some(keeper) => keeper.call(move || group.is_dead()).await,
                None => group.is_dead(),
            }
        };
        let mut pause = Duration::from_millis(1);
        loop {
            let reaped = self.shared.reaped.notified();
            each();
            if self.reap(group) || (pause >= Self::SLOWEST && is_dead(group.clone()).await) {
                return;
            }
            timeout(pause, reaped).await.ok();
            pause = (pause * 2).min(Self::SLOWEST);
        }
    }

    const SLOWEST: Duration = Duration::from_millis(50);
}

/// The right to start a command.
pub(crate) struct Turn<'a>(tokio::sync::MutexGuard<'a, ()>);

impl Turn<'_> {
    /// Runs a start. One that hangs does not keep the turn.
    pub(crate) async fn take<T>(self, start: impl Future<Output = T>) -> T {
        let mut start = std::pin::pin!(start);
        let in_time = timeout(TURN, &mut start).await;
        drop(self.0);
        match in_time {
            Ok(started) => started,
            Err(_) => start.await,
        }
    }
}

impl Shared {
    fn book(&self) -> MutexGuard<'_, Book> {
        // Each change of the book is one call, so that a panic leaves it whole.
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the changes of all processes that we started or adopted.
    fn sweep(&self) {
        // Elsewhere, no orphans are adopted.
        if cfg!(target_os = "linux") && std::thread::current().name() == Some("main") {
            /// `__WNOTHREAD`, which rustix has no name for.
            const OF_THIS_THREAD: WaitOptions = WaitOptions::from_bits_retain(0x2000_0000);
            self.collect(|| rustix::process::wait(CHANGES | OF_THIS_THREAD));
        }
        let started: Vec<_> = self.book().lives.keys().copied().collect();
        for pid in started {
            self.collect(|| waitpid(Some(pid), CHANGES));
        }
    }

    /// Notes the changes that `wait` returns, until there is none.
    fn collect(&self, wait: impl Fn() -> Result<Option<(Pid, WaitStatus)>, Errno>) {
        let mut book = self.book();
        let mut any = false;
        loop {
            match wait() {
                Ok(Some((pid, status))) => {
                    if let Some(status) = ChildStatus::of(status) {
                        any = true;
                        if let Some(life) = book.lives.remove(&pid) {
                            life.send_modify(|life| (life.ended, life.stopped) = (Some(status), None));
                        }
                    } else if let Some(life) = book.lives.get(&pid) {
                        life.send_modify(|life| {
                            life.stopped = status.stopping_signal();
                            life.stops += u64::from(life.stopped.is_some());
                        });
                    }
                }
                Err(Errno::INTR) => {}
                // None changed, or none left.
                Ok(None) | Err(_) => break,
            }
        }
        drop(book);
        if any {
            self.reaped.notify_waiters();
        }
    }
}
