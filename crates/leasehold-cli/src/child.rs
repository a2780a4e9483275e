//! Runs a command in its own process group, which cannot outlive this process and is ended as a whole.
//!
//! * [`Order`] says what to run. [`Reaper`] starts and reaps processes. [`Keeper`] runs blocking calls. [`Terminal`]
//!   decides which group is in the foreground.
//! * [`Child::event`] reports that the command has exited or stopped. The caller decides what follows, because it knows
//!   whether the lease is still held.
//! * [`Child::end`] returns when *nothing* of the group is left. Only then may the lease be released.
//! * If this process is killed, the kernel kills the command, and the [`Guard`] kills its group. The guard also does so if
//!   this process is paused past the lease's deadline: see [`Child::keep_trusted`].
//! * Dropping a `Child` kills the group at once, without waiting. That happens when the lease is lost.
//!
//! This does not cover processes that leave the group on purpose (`setsid`, a daemon, the jobs of an interactive shell), or
//! that run on other hosts.

mod account;
mod cause;
mod ending;
mod group;
mod guard;
mod keeper;
mod order;
mod output;
mod parent_death;
mod reaper;
mod start;
mod status;
mod suspend;
mod terminal;
mod trust;

pub use account::Account;
pub(crate) use cause::{locate, shown};
pub use ending::GroupEnd;
pub use guard::Guard;
pub use keeper::Keeper;
pub use order::{Order, Variables};
pub(crate) use output::{Capture, Tail};
pub use reaper::Reaper;
pub use start::SpawnError;
pub use status::ChildStatus;
pub use suspend::Suspended;
pub use terminal::Terminal;

use group::Group;
use guard::Guarded;
use output::Relay;
use reaper::ProcessState;
use rustix::process::Signal;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// The longest wait for a dropped child. A loaded kernel may need this long to end a large process.
const KILL_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a command has to stop after TSTP, before we check whether it is stuck.
const STOP_TIMEOUT: Duration = Duration::from_millis(100);

/// A running command and its group.
#[derive(Debug)]
pub struct Child {
    group: Arc<Group>,
    state: watch::Receiver<ProcessState>,
    keeper: Keeper,
    terminal: Option<Terminal>,
    /// Ends the group if we are killed or paused.
    guard: Guarded,
    /// Reads its output, if that is captured.
    relay: Option<Relay>,
    /// The stops that were reported.
    stops_seen: u64,
    /// The number of INTs so far. The second one becomes KILL.
    interrupts: u32,
    /// Whether a TSTP was passed on since the command was last continued.
    pause_asked: bool,
}

/// What happened to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildEvent {
    /// It has exited. Other members of its group may still run, until [`Child::end`].
    Exited(ChildStatus),
    /// A signal, by number, stopped it. See [`Child::suspend`].
    Stopped(i32),
}

impl Child {
    /// Waits for the next event. Cancel safe. [`ChildEvent::Exited`] is returned again by each later call.
    pub async fn event(&mut self) -> ChildEvent {
        loop {
            let state = *self.state.borrow_and_update();
            if let Some(status) = state.ended {
                return ChildEvent::Exited(status);
            }
            if let Some(signal) = state.stopped.filter(|_| state.stops != self.stops_seen) {
                self.stops_seen = state.stops;
                if !self.continued_at_once(signal) {
                    return ChildEvent::Stopped(signal);
                }
            }
            let patience = if self.pause_asked { STOP_TIMEOUT } else { Duration::MAX };
            match timeout(patience, self.state.changed()).await {
                Ok(Ok(())) => {}
                // The reaper drops the sender early only when the whole program ends.
                Ok(Err(_)) => std::future::pending().await,
                Err(_) => self.repeat_pause().await,
            }
        }
    }

    /// Whether nothing of its group is left.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.group.is_gone()
    }

    /// Whether the command was given the terminal, so that Ctrl-C reached it and not us.
    #[must_use]
    pub fn had_terminal(&self) -> bool {
        self.terminal.as_ref().is_some_and(Terminal::was_lent)
    }

    /// Counts an INT that was handled without passing it on, so that the next one becomes KILL.
    pub const fn note_interrupt(&mut self) {
        self.interrupts += 1;
    }

    /// Passes a signal on to the group. The second INT becomes KILL, so that pressing Ctrl-C twice ends any command.
    ///
    /// A signal that asks to end also continues a stopped group, which could not handle it otherwise. CONT is not passed
    /// on, because only the caller knows whether the command may go on: see [`Self::resume`].
    pub fn pass(&mut self, signal: Signal) {
        match signal {
            Signal::CONT => {}
            Signal::TSTP if self.ignores_pauses() => {}
            Signal::INT if self.interrupts > 0 => self.group.signal(Signal::KILL),
            Signal::INT | Signal::TERM | Signal::HUP | Signal::QUIT => {
                self.interrupts += u32::from(signal == Signal::INT);
                self.group.signal(signal);
                self.group.signal(Signal::CONT);
            }
            signal => {
                self.pause_asked |= signal == Signal::TSTP;
                self.group.signal(signal);
            }
        }
    }
}

impl Drop for Child {
    /// Kills the group, because the worker must not outlive its lease (I4, I5).
    ///
    /// The keeper waits until the group is gone, and the release of the lease waits for the keeper (I6).
    fn drop(&mut self) {
        self.group.signal(Signal::KILL);
        let (group, guard, reaper) = (self.group.clone(), self.guard.clone(), self.keeper.reaper.clone());
        let terminal = self.terminal.take().filter(|_| !group.is_gone());
        self.keeper.post(move || {
            reaper.reap_killed(&group, KILL_TIMEOUT);
            if let Some(terminal) = terminal {
                terminal.take_back();
                terminal.restore_modes();
            }
            // A group that cannot be killed keeps its guard, which tries again when this process ends.
            if group.is_gone() {
                guard.dismiss();
            }
        });
    }
}
