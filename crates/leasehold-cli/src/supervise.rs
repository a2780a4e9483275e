//! Supervises a running command: passes signals on, handles its stops, and ends it when necessary.

use crate::{
    child::{Child, ChildEvent, GroupEnd, Suspended},
    signals::Signals,
};
use rustix::process::Signal;
use std::{future::Future, time::Duration};

/// Which signals go on to the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Passing {
    /// All.
    All,
    /// All but INT and TERM, which the caller answers with a graceful shutdown.
    AllButEnds,
    /// HUP, USR1 and USR2: the command is one of many of the same kind.
    Notices,
    /// None: the command is one of many, and signals are meant for this process.
    None,
}

/// How a supervised command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Supervised<W> {
    /// How the command and its group ended. Nothing of them is left.
    pub ended: GroupEnd,
    /// Why we ended it; `None` if it exited by itself.
    pub why: Option<W>,
    /// The last signal that was passed on.
    pub passed: Option<Signal>,
    /// Whether it exited by itself, and left processes that had to be ended.
    pub left_some: bool,
}

/// Supervises `child` until its group is empty.
///
/// * If the command exits by itself, the rest of its group has `grace` to end.
/// * When `must_end` completes, it gives the time that the command has to end.
/// * After a stop, `may_go_on` decides whether the command is continued. If not, the lease is lost, and the command stays
///   stopped until the caller ends it.
pub async fn supervise<W>(
    child: &mut Child,
    signals: &mut Signals,
    passing: Passing,
    grace: Duration,
    may_go_on: impl Fn() -> bool,
    must_end: impl Future<Output = (Duration, W)>,
) -> Supervised<W> {
    tokio::pin!(must_end);
    let mut passed = None;
    let (grace, why) = loop {
        tokio::select! {
            // A required end comes before a signal that would continue the command.
            biased;
            (grace, why) = &mut must_end => break (grace, Some(why)),
            event = child.event() => match event {
                ChildEvent::Exited(_) => break (grace, None),
                ChildEvent::Stopped(_) => {
                    if child.suspend(signals).await == Suspended::Woken && may_go_on() {
                        child.resume();
                    }
                }
            },
            signal = signals.next() => match signal {
                Signal::CONT => if may_go_on() { child.resume() },
                Signal::INT if passing != Passing::All => child.note_interrupt(),
                Signal::TERM if passing == Passing::AllButEnds => {}
                _ if passing == Passing::None => {}
                _ if passing == Passing::Notices && ![Signal::HUP, Signal::USR1, Signal::USR2].contains(&signal) => {}
                signal => {
                    passed = Some(signal);
                    child.pass(signal);
                }
            },
        }
    };
    let left_some = why.is_none() && !child.is_gone();
    Supervised { left_some, ended: child.end(grace, signals).await, why, passed }
}
