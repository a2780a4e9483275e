//! Notifies systemd, if it has started us with a notification socket.

use sd_notify::NotifyState;
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

const SOCKET_ENV_VAR: &str = "NOTIFY_SOCKET";

/// The time allowed for releasing leases after the child processes have exited.
const RELEASE_TIME: Duration = Duration::from_secs(10);

/// Whether [`reserve_socket`] was called.
static IS_RESERVED: AtomicBool = AtomicBool::new(false);

/// Hides the notification socket from child processes spawned from now on.
///
/// A subcommand that outlives its children needs this: if a child reported that it is stopping, systemd would
/// kill the whole unit. Other subcommands exit with their child, so it may notify systemd itself.
pub(crate) fn reserve_socket() {
    IS_RESERVED.store(true, Relaxed);
}

/// Keeps a child process from inheriting a socket that is [reserved](reserve_socket).
pub(crate) fn hide_reserved_socket(command: &mut Command) {
    if IS_RESERVED.load(Relaxed) {
        command.env_remove(SOCKET_ENV_VAR);
    }
}

/// Reports readiness without waiting for a child to start. Otherwise systemd would kill a standby replica of
/// `Type=notify` after its start timeout.
pub(crate) fn ready(status: String) {
    in_background(move || sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(&status)]));
}

/// Extends the stop timeout to cover `stop_time`, the time the children may take to exit, plus
/// [`RELEASE_TIME`]. Otherwise systemd would cut a graceful shutdown short after `TimeoutStopSec`.
pub(crate) fn extend_stop_timeout(stop_time: Duration) {
    // The message is formatted here, because the variant in `sd_notify` holds at most 71 minutes.
    let state = format!("EXTEND_TIMEOUT_USEC={}", (stop_time + RELEASE_TIME).as_micros());
    in_background(move || sd_notify::notify(&[NotifyState::Custom(&state)]));
}

/// Sends on another thread, because sending blocks while systemd does not read. A failure is ignored, since
/// nothing can be done about it.
fn in_background(send: impl FnOnce() -> std::io::Result<()> + Send + 'static) {
    if std::env::var_os(SOCKET_ENV_VAR).is_some() {
        tokio::task::spawn_blocking(send);
    }
}
