//! A command in a process group of its own, tied to this process, and ended as a whole.
//!
//! * [`Order`]: what to run. [`Reaper`]: starts and reaps. [`Keeper`]: does what blocks. [`Terminal`]: who may read and
//!   gets Ctrl-C.
//! * [`Child::event`] tells that the command ended or stopped; what then happens is the caller's choice, for it knows
//!   whether the lease still stands.
//! * [`Child::end`] returns when *nothing* of the group is left. Only then may the lease be released.
//! * If this process itself is killed, so is the command, by the kernel, and its group, by the [`Guard`]. If it is paused
//!   past the end of trust, so is the group: see [`Child::keep_trusted`].
//! * Dropping a `Child` kills the group at once, without waiting: the end of trust in a lease.
//!
//! What this does not reach: a process that leaves the group on purpose (`setsid`, a daemon, an interactive shell's
//! jobs) and what runs on other hosts.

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
pub use ending::Ended;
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
use reaper::Life;
use rustix::process::Signal;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// How long a dropped child is waited for at most: what a kernel under load may need to end a large process.
const DEATH_THROES: Duration = Duration::from_millis(500);

/// How long a command has to stop when it is asked to, before it is looked at.
const PAUSE: Duration = Duration::from_millis(100);

/// A running command and its group.
#[derive(Debug)]
pub struct Child {
    group: Arc<Group>,
    life: watch::Receiver<Life>,
    keeper: Keeper,
    terminal: Option<Terminal>,
    /// Ends the group if we are killed or paused.
    guard: Guarded,
    /// Reads its output, if that is captured.
    relay: Option<Relay>,
    /// The stops that were reported.
    stops_seen: u64,
    /// The INTs that were passed on; the second one is a KILL.
    interrupts: u32,
    /// Whether a TSTP was passed on since the command was last continued.
    pause_asked: bool,
}

/// What happened to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildEvent {
    /// It ended. Others of its group may still run: [`Child::end`] them.
    Exited(ChildStatus),
    /// A signal, by number, stopped it. See [`Child::suspend`].
    Stopped(i32),
}

impl Child {
    /// Waits for what happens next. Cancel safe. After [`ChildEvent::Exited`] it says the same again.
    pub async fn event(&mut self) -> ChildEvent {
        loop {
            let life = *self.life.borrow_and_update();
            if let Some(status) = life.ended {
                return ChildEvent::Exited(status);
            }
            if let Some(signal) = life.stopped.filter(|_| life.stops != self.stops_seen) {
                self.stops_seen = life.stops;
                if !self.continued_at_once(signal) {
                    return ChildEvent::Stopped(signal);
                }
            }
            let patience = if self.pause_asked { PAUSE } else { Duration::MAX };
            match timeout(patience, self.life.changed()).await {
                Ok(Ok(())) => {}
                // The reaper keeps the sender until the end was told: it is gone only with the whole program.
                Ok(Err(_)) => std::future::pending().await,
                Err(_) => self.insist_on_pause().await,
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

    /// Counts an INT that was answered otherwise than by passing it on: the next one is a KILL all the same.
    pub const fn note_interrupt(&mut self) {
        self.interrupts += 1;
    }

    /// Passes a signal on to the group. The second INT becomes a KILL: who presses Ctrl-C twice has lost patience.
    ///
    /// What asks for an end also continues a stopped group, which could not hear it otherwise. CONT is not passed on,
    /// as only the caller knows whether the command may go on: see [`Self::resume`].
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
    /// The worker must not outlive the trust in its lease (I4, I5): whoever drops a child has stopped to wait for it.
    ///
    /// The keeper waits until the kernel has done what it was told, and the release of the lease waits for the keeper (I6).
    fn drop(&mut self) {
        self.group.signal(Signal::KILL);
        let (group, guard, reaper) = (self.group.clone(), self.guard.clone(), self.keeper.reaper.clone());
        let terminal = self.terminal.take().filter(|_| !group.is_gone());
        self.keeper.post(move || {
            reaper.bury(&group, DEATH_THROES);
            if let Some(terminal) = terminal {
                terminal.take_back();
                terminal.restore_modes();
            }
            // What cannot be killed stays guarded until this process ends, and is then killed once more.
            if group.is_gone() {
                guard.stand_down();
            }
        });
    }
}
