//! A command that was stopped, by Ctrl-Z or otherwise.
//!
//! A shell that started us shows its prompt only when *we* stop. So we stop together with the command. Meanwhile the lease
//! is not renewed, so it must be checked before the command is continued.

use super::Child;
use crate::signals::{self, Signals};
use rustix::process::{Signal, kill_current_process_group};
use std::time::Duration;
use tokio::time::timeout;

/// What the kernel needs to start a program.
const EXEC_TIME: Duration = Duration::from_millis(1);

/// What [`Child::suspend`] did about a stopped command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspended {
    /// This process was stopped too, perhaps for long, and has been continued. The command is still stopped: check the
    /// lease, then [`Child::resume`] or end it.
    Woken,
    /// No shell would continue us, so we did not stop. The command stays stopped, and the lease is renewed, until it or
    /// this process gets CONT.
    Left,
}

impl Child {
    /// Stops this process too, if a shell with job control can continue it.
    pub async fn suspend(&mut self, listener: &mut Signals) -> Suspended {
        let Some(terminal) = self.terminal.as_ref().filter(|terminal| terminal.has_job_control()) else {
            return Suspended::Left;
        };
        terminal.take_back();
        // The other members of our group, such as a script or the rest of a pipeline, missed the Ctrl-Z, because the
        // command has its own group.
        if kill_current_process_group(Signal::TSTP).is_ok() {
            // Consume our own TSTP now, or it would stop the command again after it is continued.
            timeout(Duration::from_millis(100), listener.wait_for(Signal::TSTP)).await.ok();
        }
        // TSTP is handled by us and so did not stop us; STOP does, before this call returns.
        signals::pause();
        // Consume the CONT that woke us, or it would undo the next Ctrl-Z.
        timeout(Duration::from_millis(100), listener.wait_for(Signal::CONT)).await.ok();
        Suspended::Woken
    }

    /// Whether TSTP is not passed on. At a terminal without job control, the stop would only be undone.
    pub(super) fn ignores_pauses(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| !terminal.has_job_control())
    }

    /// Sends TSTP again to a group that is stuck in vfork.
    ///
    /// A process that was stopped between vfork and exec keeps its parent waiting in the kernel, where the parent cannot
    /// stop. So the group is continued for a moment.
    pub(super) async fn repeat_pause(&self) {
        let group = self.group.clone();
        if self.keeper.call(move || group.waits_in_vfork()).await {
            self.group.signal(Signal::CONT);
            // A blocking sleep, so that this future cannot be dropped here and leave the command running.
            std::thread::sleep(EXEC_TIME);
            self.group.signal(Signal::TSTP);
        }
    }

    /// Continues a stopped command. If it had the terminal, and we have it now, it gets it back.
    pub fn resume(&mut self) {
        let group = self.group.id();
        if let Some(terminal) = &mut self.terminal {
            terminal.lend_again(group);
        }
        self.pause_asked = false;
        self.group.signal(Signal::CONT);
    }

    /// Continues a command that stopped to get the terminal, or that no shell could continue. Returns whether it did.
    pub(super) fn continued_at_once(&mut self, signal: i32) -> bool {
        let group = self.group.id();
        let asks = signal == Signal::TTIN.as_raw() || signal == Signal::TTOU.as_raw();
        let go_on = match &mut self.terminal {
            // CONT discards a pending TSTP, so it would undo a Ctrl-Z that came meanwhile. That is only wanted without job
            // control.
            Some(terminal) if asks => {
                !(self.pause_asked && terminal.has_job_control()) && terminal.lend(group)
            }
            // The kernel itself ignores Ctrl-Z for groups without a shell above them.
            Some(terminal) if signal == Signal::TSTP.as_raw() => !terminal.has_job_control(),
            _ => false,
        };
        if go_on {
            // The request to stop is void, and must not block the next request for the terminal.
            self.pause_asked = false;
            self.group.signal(Signal::CONT);
        }
        go_on
    }
}
