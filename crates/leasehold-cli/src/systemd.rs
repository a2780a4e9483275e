//! Notifies systemd, if it has started us with a notification socket.

use sd_notify::NotifyState;

/// Reports readiness although no command runs. Otherwise systemd would end a waiting replica of `Type=notify` after its
/// start timeout.
pub(crate) fn ready(status: String) {
    // Sending blocks while systemd does not read. A failure cannot be helped, so it is ignored.
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        tokio::task::spawn_blocking(move || {
            sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(&status)])
        });
    }
}
