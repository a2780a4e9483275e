//! The end of a command: TERM, a grace, KILL, and a check that nothing is left.

use super::{Child, ChildStatus};
use crate::signals::Signals;
use rustix::process::Signal;
use std::time::Duration;
use tokio::time::timeout;

/// How a process group ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupEnd {
    /// How the command itself ended.
    pub status: ChildStatus,
    /// Whether the grace passed and KILL was sent.
    pub killed: bool,
}

impl Child {
    /// Ends the rest of the group, and returns when its last process is reaped.
    ///
    /// Every member gets TERM, and CONT in case it is stopped; what is left after `grace` gets KILL. A `grace` of zero
    /// is KILL at once. If the command has already exited and left nothing behind, nothing is sent. Signals that arrive
    /// during the grace are passed on.
    ///
    /// This returns late, or never, if a process cannot be killed because it waits for a dead disk or runs as another user.
    /// It may still be working, so the lease must not be released (I6).
    pub async fn end(&mut self, grace: Duration, signals: &mut Signals) -> GroupEnd {
        let (group, keeper) = (self.group.clone(), self.keeper.clone());
        let mut killed = grace.is_zero();
        if !killed {
            group.signal(Signal::TERM);
            group.signal(Signal::CONT);
            let gone = timeout(grace, keeper.reaper.wait_until_gone(&group, &keeper));
            tokio::pin!(gone);
            killed = loop {
                tokio::select! {
                    in_time = &mut gone => break in_time.is_err(),
                    signal = signals.next() => self.pass(signal),
                }
            };
        }
        if killed {
            keeper.reaper.kill(&group, Some(&keeper)).await;
        }
        let status = self.status().await;
        if let Some(relay) = self.relay.take() {
            relay.finish().await;
        }
        if let Some(terminal) = &self.terminal {
            terminal.take_back();
            if killed || matches!(status, ChildStatus::Signalled(_)) {
                terminal.restore_modes();
            }
        }
        GroupEnd { status, killed }
    }

    /// Kills the group at once, and returns when it is gone.
    pub async fn kill(&mut self) -> ChildStatus {
        self.keeper.reaper.kill(&self.group, Some(&self.keeper)).await;
        self.status().await
    }

    /// The status of the command, once its group is gone.
    async fn status(&mut self) -> ChildStatus {
        match self.state.wait_for(|state| state.ended.is_some()).await.map(|state| state.ended) {
            Ok(Some(status)) => status,
            // Another part of this process has reaped it, so its status is unknown.
            _ => ChildStatus::Signalled(Signal::KILL.as_raw()),
        }
    }
}
