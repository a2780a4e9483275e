//! Classifies failed requests: why they failed, and whether they may have been carried out.

use leasehold_core::{StoreErrorKind, driver::DriverError};
use leasehold_net::{unreachable, untrusted};
use zookeeper_client::Error;

const PERMISSION_ADVICE: &str = "the user needs all permissions on the nodes below the chroot, which belong to the user that \
                        created them; check them with `getAcl`";

/// Converts an error of the client. After a lost connection or an expired session, it is unknown whether the
/// request was carried out.
pub(crate) fn driver_error(error: &Error) -> DriverError {
    let refused = DriverError::refused;
    let (failure, message) = match error {
        Error::AuthFailed => {
            let why = "the server requires a login by SASL: the address needs a user of its JAAS file, and the right password; \
                       DIGEST-MD5 is supported, and Kerberos is not";
            (refused(StoreErrorKind::Denied), why.to_owned())
        }
        Error::NoAuth | Error::InvalidAcl => {
            (refused(StoreErrorKind::Denied), format!("{error}; {PERMISSION_ADVICE}"))
        }
        Error::NotReadOnly => {
            let why = "this member cannot reach the others, and accepts only reads";
            (refused(StoreErrorKind::NotWriting(why.into())), error.to_string())
        }
        Error::QuotaExceeded => (refused(StoreErrorKind::Full), error.to_string()),
        Error::Throttled | Error::NoHosts => (refused(StoreErrorKind::Unreachable), error.to_string()),
        Error::Unimplemented => {
            let why = "the server is too old: leasehold needs ZooKeeper 3.6 or later";
            (refused(StoreErrorKind::Config(why.into())), error.to_string())
        }
        // Callers handle the missing nodes of entries themselves, so this points to the chroot.
        Error::NoNode => {
            let why =
                "the chroot was removed from ZooKeeper; create it again with `create`, or reopen the store";
            (refused(StoreErrorKind::NotLaidOut(why.into())), error.to_string())
        }
        Error::NodeExists | Error::BadVersion | Error::NotEmpty | Error::BadArguments(_) => {
            (refused(StoreErrorKind::Other), error.to_string())
        }
        Error::ConnectionLoss | Error::SessionExpired | Error::ClientClosed | Error::Timeout => {
            let message = "the connection was lost before the answer; the server is restarting, or cannot reach the other members";
            (DriverError::unknown(StoreErrorKind::Unreachable), message.to_owned())
        }
        // Any other error may have occurred after the request was sent, so the outcome is unknown.
        _ => (DriverError::unknown(StoreErrorKind::Unreachable), unreachable(error.to_string())),
    };
    failure.because(message)
}

/// Returns the error for a request that was never sent, because no connection could be made. The error kind
/// depends on whether `message` describes a rejected certificate or an unreachable server.
pub(crate) fn unsent_error(message: &str) -> DriverError {
    DriverError::refused(untrusted(message).unwrap_or(StoreErrorKind::Unreachable))
        .because(unreachable(message.to_owned()))
}
