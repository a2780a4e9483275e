//! Supervises the user's command, a child process: forwards signals to it, and handles job control.

use crate::{
    child::{Child, ChildEvent, Suspended},
    signals::Signals,
};
use rustix::process::Signal;

/// The set of signals that are forwarded to the command.
///
/// CONT is handled separately: with any of these, it resumes the command if the lease is still held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Passing {
    /// All signals.
    All,
    /// All but INT and TERM, which the caller answers with a graceful shutdown.
    AllButEnds,
    /// Only HUP, USR1 and USR2. This is for shards, where each copy of the command gets the signal.
    Notices,
    /// None: the command is one of many, and signals are meant for this process.
    None,
}

impl Passing {
    /// Returns whether `signal` is forwarded to the command.
    fn includes(self, signal: Signal) -> bool {
        match self {
            Self::All => true,
            Self::AllButEnds => !matches!(signal, Signal::INT | Signal::TERM),
            Self::Notices => matches!(signal, Signal::HUP | Signal::USR1 | Signal::USR2),
            Self::None => false,
        }
    }
}

/// The outcome of [`supervise`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Supervised<W> {
    /// The output of the `must_end` future, or `None` if the command exited first.
    pub why: Option<W>,
    /// The last signal that was forwarded.
    pub passed: Option<Signal>,
}

/// Supervises `child` until it exits, or `must_end` completes. The caller then [ends](Child::end) its family.
///
/// `forwarding` selects which of `signals` are forwarded to the command.
///
/// `may_resume` is called before a suspended command is resumed, and must return `false` if the lease has
/// been lost. The command then stays suspended until the caller terminates it.
pub async fn supervise<W>(
    child: &mut Child,
    signals: &mut Signals,
    forwarding: Passing,
    may_resume: impl Fn() -> bool,
    must_end: impl Future<Output = W>,
) -> Supervised<W> {
    tokio::pin!(must_end);
    let mut passed = None;
    loop {
        tokio::select! {
            // `must_end` is polled first, so that a pending CONT cannot resume a command that must end.
            biased;
            why = &mut must_end => return Supervised { why: Some(why), passed },
            event = child.event() => match event {
                ChildEvent::Exited(_) => return Supervised { why: None, passed },
                ChildEvent::Stopped(_) => {
                    let suspension = child.suspend(signals).await;
                    if suspension == Suspended::Woken && may_resume() {
                        child.resume();
                    }
                }
            },
            signal = signals.next() => {
                if let Some(signal) = on_signal(child, signal, forwarding, &may_resume) {
                    passed = Some(signal);
                }
            }
        }
    }
}

/// Sends TERM to the family of `child`, and waits until it is gone. Returns the output of `cancel` if that
/// completes first.
///
/// Waiting for the command alone is not enough, because it may be a shell whose children are still running.
/// The other parameters are as for [`supervise`].
pub async fn drain<T>(
    child: &mut Child,
    signals: &mut Signals,
    forwarding: Passing,
    may_resume: impl Fn() -> bool,
    cancel: impl Future<Output = T>,
) -> Option<T> {
    let gone = child.terminate();
    tokio::pin!(gone, cancel);
    loop {
        tokio::select! {
            // Signals are polled first, to consume the one that completes `cancel`. Otherwise `Child::end`
            // would receive it, and take it for a further signal.
            biased;
            signal = signals.next() => {
                on_signal(child, signal, forwarding, &may_resume);
            }
            () = &mut gone => return None,
            output = &mut cancel => return Some(output),
        }
    }
}

/// Handles a signal, and returns it if it was forwarded.
fn on_signal(
    child: &mut Child,
    signal: Signal,
    forwarding: Passing,
    may_resume: impl Fn() -> bool,
) -> Option<Signal> {
    match signal {
        Signal::CONT if may_resume() => child.resume(),
        Signal::CONT => {}
        _ if forwarding.includes(signal) => {
            child.pass(signal);
            return Some(signal);
        }
        // The caller handles this INT. Record it anyway, so that a second INT is escalated to KILL.
        Signal::INT => child.note_interrupt(),
        _ => {}
    }
    None
}
