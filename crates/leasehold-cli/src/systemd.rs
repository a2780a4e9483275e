//! Notifies systemd, if it has started us with a notification socket.

use sd_notify::NotifyState;
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

const SOCKET_ENV_VAR: &str = "NOTIFY_SOCKET";

/// The time for the releases after the commands have ended, as the manual recommends for `TimeoutStopSec`.
const RELEASE_TIME: Duration = Duration::from_secs(10);

/// Whether [`reserve_socket`] was called.
static IS_RESERVED: AtomicBool = AtomicBool::new(false);

/// Hides the notification socket from commands that are started from now on. A verb that outlives its
/// commands needs that: if a command reported that it is stopping, systemd would kill the whole unit. Under
/// the other verbs, the unit ends with the command, and may wait for the command's readiness.
pub(crate) fn reserve_socket() {
    IS_RESERVED.store(true, Relaxed);
}

/// Keeps a command from inheriting a socket that is [reserved](reserve_socket).
pub(crate) fn hide_reserved_socket(command: &mut Command) {
    if IS_RESERVED.load(Relaxed) {
        command.env_remove(SOCKET_ENV_VAR);
    }
}

/// Reports readiness although no command runs. Otherwise systemd would end a waiting replica of `Type=notify`
/// after its start timeout.
pub(crate) fn ready(status: String) {
    in_background(move || sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(&status)]));
}

/// Asks for the time that the commands may take to end. Otherwise systemd would kill a drain after
/// `TimeoutStopSec`.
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
