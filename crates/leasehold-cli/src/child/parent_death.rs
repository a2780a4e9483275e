//! What a child does between fork and exec: it changes its user, asks for the parent-death signal, unblocks all signals,
//! and sends its group to its guard.
//!
//! This is the only `unsafe` code of the program. The closure runs in the fork of a process with threads, where only
//! async-signal-safe calls are allowed. It makes system calls through rustix and nix, and neither allocates nor takes a
//! lock.
//!
//! The kernel ties the death signal to the *thread* that forked, not to its process. Therefore only a
//! [`Keeper`](super::Keeper) spawns, whose thread outlives the child.

use super::{Account, Guard};
use nix::sys::signal::{SigHandler, SigSet, Signal as NixSignal, signal};
use rustix::{
    io::Errno,
    process::{Pid, getpid, getppid},
};
use std::{io, os::unix::process::CommandExt, process::Command, sync::Arc};

/// Makes the child die with the thread that spawns it, start with no signal blocked, and register with `guard`.
///
/// The child must register itself, because this process may be paused or killed when the program has already begun.
#[allow(unsafe_code, reason = "pre_exec has no safe equivalent; what the closure may do is stated above")]
pub(super) fn prepare_child(command: &mut Command, guard: Option<Guard>, user: Option<Arc<Account>>) {
    let parent = getpid();
    // SAFETY: the closure only makes async-signal-safe system calls, see the module's text.
    unsafe {
        command.pre_exec(move || {
            // First, because a change of user clears the parent-death signal.
            if let Some(user) = &user {
                user.switch_to()?;
            }
            die_with(parent)?;
            // Ours blocks TTOU, see `signals::prepare`, and the standard library passes it on.
            SigSet::empty().thread_set_mask()?;
            if let Some(guard) = &guard {
                register_with(guard);
            }
            Ok(())
        });
    }
}

fn die_with(parent: Pid) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    // The parent may have died before the line above, and then no signal will come.
    if getppid() == Some(parent) { Ok(()) } else { Err(Errno::SRCH.into()) }
}

/// The child leads its group by now. The standard library has reset PIPE to its default, so a guard that is gone would kill
/// the child.
#[allow(unsafe_code, reason = "signal(2) is async-signal-safe; no handler of ours is installed")]
fn register_with(guard: &Guard) {
    // SAFETY: only "ignore", and then whatever was there before.
    if let Ok(before) = unsafe { signal(NixSignal::SIGPIPE, SigHandler::SigIgn) } {
        guard.set_group(getpid());
        // SAFETY: as above.
        unsafe { signal(NixSignal::SIGPIPE, before) }.ok();
    }
}
