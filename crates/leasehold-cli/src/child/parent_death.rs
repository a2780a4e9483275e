//! What a child does between fork and exec: it drops root's privileges if it runs as another user, asks for
//! the parent-death signal, unblocks all signals, takes its [`Mark`], and registers with the [`Guard`], which
//! kills its family if this process dies.
//!
//! This is the only `unsafe` code of the program. The closure runs in the fork of a process with threads,
//! where only async-signal-safe calls are allowed. It makes system calls through libraries that neither
//! allocate nor take a lock for them.
//!
//! The kernel ties the death signal to the *thread* that forked, not to its process. Therefore only a
//! [`Keeper`](super::Keeper) may spawn children, since its thread outlives the child.

use super::{Account, Guard, Order, descriptors, family::FamilyId, mark::Mark};
use nix::sys::signal::{SigHandler, SigSet, Signal as NixSignal, signal};
use rustix::{
    fs::Mode,
    io::Errno,
    process::{Pid, chdir, getpid, getppid, setsid, umask},
};
use std::{
    ffi::{CStr, CString},
    io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    process::Command,
};

/// Makes the child lead a new group, die with the thread that spawns it (on Linux), start with no signal
/// blocked and the original descriptor limit, take `mark`, and register with `guard`. If `order` says so, the
/// child first starts a session and switches to another user.
///
/// The child must register itself, because this process may be paused or killed after the child has called
/// exec, but before it could tell the guard.
#[allow(unsafe_code, reason = "pre_exec has no safe equivalent; what the closure may do is stated above")]
pub(super) fn prepare_child(command: &mut Command, guard: Option<Guard>, order: &Order, mark: Mark) {
    let parent = getpid();
    let user = order.other_user().cloned();
    let home = order.home().and_then(|home| CString::new(home.as_os_str().as_bytes()).ok());
    let has_own_session = order.has_own_session();
    // `setsid` creates a group too, and would fail in the leader of one.
    if !has_own_session {
        command.process_group(0);
    }
    // SAFETY: the closure only makes async-signal-safe system calls, as the module docs explain.
    unsafe {
        command.pre_exec(move || {
            if has_own_session {
                setsid()?;
            }
            // The user is changed first, because that clears the parent-death signal.
            if let Some(user) = &user {
                start_user_session(user, home.as_deref())?;
            }
            descriptors::restore_limit();
            #[cfg(target_os = "linux")]
            mark.apply();
            die_with(parent)?;
            // Our signal mask blocks TTOU (see `signals::prepare`), and the child would inherit it.
            SigSet::empty().thread_set_mask()?;
            if let Some(guard) = &guard {
                register_with(guard, FamilyId::new(getpid(), has_own_session, mark));
            }
            Ok(())
        });
    }
}

/// Drops root's descriptors and keyring, switches to the user, and enters its home if permitted.
/// Also resets signal dispositions, and tightens the umask to at least 022.
fn start_user_session(user: &Account, home: Option<&CStr>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        // The descriptors close only at exec, because the guard's pipe and the pipe that reports a failed
        // exec are still needed.
        const FIRST_FD_AFTER_STDERR: i32 = 3;
        close_fds::set_fds_cloexec(FIRST_FD_AFTER_STDERR, &[]);
        // Leave root's session keyring, or the job could read its keys. A failure is ignored: a container
        // that forbids this call forbids it to the job too.
        keyutils::Keyring::join_anonymous_session().ok();
    }
    // Reset all signals, because ignored ones stay ignored after exec. This fails harmlessly for KILL and
    // STOP.
    for which in NixSignal::iterator() {
        set_disposition(which, Disposition::Default).ok();
    }
    user.switch_to()?;
    // Add 022 to the inherited umask instead of replacing it, because a stricter mask may protect what the
    // job writes. The mask can only be read by setting it, hence the two calls.
    let minimum_mask = Mode::WGRP | Mode::WOTH;
    let inherited_mask = umask(minimum_mask);
    umask(inherited_mask | minimum_mask);
    if let Some(home) = home {
        chdir(home).ok();
    }
    Ok(())
}

/// On Linux, asks the kernel for KILL when the parent dies. Fails if the parent has died already.
fn die_with(parent: Pid) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    // The parent may have died before the line above, and then no signal will come.
    if getppid() == Some(parent) { Ok(()) } else { Err(Errno::SRCH.into()) }
}

/// Sends the child's family to the guard. PIPE is ignored meanwhile: the standard library has reset it to its
/// default, so a write to a dead guard would kill the child.
fn register_with(guard: &Guard, family: FamilyId) {
    if let Ok(previous) = set_disposition(NixSignal::SIGPIPE, Disposition::Ignore) {
        guard.set_family(family);
        set_disposition(NixSignal::SIGPIPE, previous).ok();
    }
}

/// The ways to treat a signal that need no handler.
#[derive(Clone, Copy)]
enum Disposition {
    Default,
    Ignore,
}

/// Sets the disposition of a signal, and returns the previous one. A handler is reported as `Default`.
#[allow(unsafe_code, reason = "signal(2) is async-signal-safe; no handler of ours is installed")]
fn set_disposition(which: NixSignal, disposition: Disposition) -> nix::Result<Disposition> {
    let handler = match disposition {
        Disposition::Default => SigHandler::SigDfl,
        Disposition::Ignore => SigHandler::SigIgn,
    };
    // SAFETY: neither disposition runs any code, and the previous handler is not called.
    let previous = unsafe { signal(which, handler) }?;
    Ok(if matches!(previous, SigHandler::SigIgn) { Disposition::Ignore } else { Disposition::Default })
}
