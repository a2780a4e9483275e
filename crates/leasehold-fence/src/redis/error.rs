//! Interprets the server's errors. They arrive in two forms: as the error of a whole script, with a code; and
//! as the error of a command in a script, which Redis 6.2 prefixes with `@user_script: 1: -`.

use ::redis::{ErrorKind, RedisError};
use leasehold_core::FencedError;

/// An error reply from Redis, with advice on how to fix it.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{message}{advice}")]
pub(super) struct ServerError {
    /// The server's message, without the position in the script.
    message: String,
    /// Empty, or a suffix that begins with `; `.
    advice: &'static str,
}

/// Missing permissions inside a script have no error code. These are the texts of Redis up to 7.0, and of
/// later versions and Valkey.
const DENIED_IN_SCRIPT: [&str; 2] = ["The user executing the script", "ACL failure in script"];
const DENIED_ADVICE: &str = "; grant the user +eval +evalsha +get +set, the command of the write, and access \
                             to the keys of the mark and of the data";

/// Errors that occur before there is a connection, so that nothing was sent.
const NEVER_SENT: [ErrorKind; 7] = [
    ErrorKind::AuthenticationFailed,
    ErrorKind::ClusterConnectionNotFound,
    ErrorKind::EmptySentinelList,
    ErrorKind::InvalidClientConfig,
    ErrorKind::MasterNameNotFoundBySentinel,
    ErrorKind::NoValidReplicasFoundBySentinel,
    ErrorKind::RESP3NotSupported,
];

/// The prefixes of errors with which the server refuses a script before it runs. The last entry is an error
/// of Envoy.
///
/// Apart from these and [`DENIED_IN_SCRIPT`], an error reply leaves the outcome unknown, because proxies
/// report their own failures in the same form, even after the script has run.
const NEVER_RUN: [&str; 24] = [
    "ASK ",
    "BUSY ",
    "CLUSTERDOWN ",
    "CROSSSLOT ",
    "DENIED ",
    "LOADING ",
    "MASTERDOWN ",
    "MISCONF ",
    "MOVED ",
    "NOAUTH ",
    "NOPERM ",
    "NOREPLICAS ",
    "NOSCRIPT ",
    "OOM ",
    "READONLY ",
    "REDIRECT ",
    "TRYAGAIN ",
    "WRONGPASS ",
    "WRONGTYPE ",
    "ERR Error compiling script",
    "ERR max number of clients",
    "ERR unknown command",
    "ERR Number of keys",
    "no upstream host",
];

impl ServerError {
    pub(super) fn new(raw_message: &str) -> Self {
        let message = strip_script_position(raw_message);
        let advice = match error_code(message) {
            "WRONGTYPE" => "; the key has another type of value: inspect it, or use another key",
            "OOM" => "; the server has reached its memory limit: raise maxmemory, or free some memory",
            "READONLY" | "MISCONF" | "NOREPLICAS" => {
                "; the server accepts no writes now: find its primary, or repair it, then write again"
            }
            "CROSSSLOT" => {
                "; the mark and the data need the same hash tag: store the data of resource prices at keys \
                 such as {prices}:all"
            }
            _ if is_access_denied(message) => DENIED_ADVICE,
            _ => "",
        };
        Self { message: message.to_owned(), advice }
    }

    /// Whether this error of a whole request proves that the script did not run.
    fn is_before_execution(&self) -> bool {
        is_access_denied(&self.message) || NEVER_RUN.iter().any(|prefix| self.message.starts_with(prefix))
    }

    pub(super) fn is_wrong_type(&self) -> bool {
        self.message.starts_with("WRONGTYPE")
    }
}

/// Converts an error of the whole request, or of the connection. The result is `Failed` if the script
/// certainly did not run, and otherwise `Unknown`.
pub(super) fn map_request_error(error: RedisError) -> FencedError {
    match error.code() {
        Some(code) => {
            let server_error = ServerError::new(&format!("{code} {}", error.detail().unwrap_or_default()));
            if server_error.is_before_execution() {
                FencedError::failed(server_error)
            } else {
                FencedError::unknown(server_error)
            }
        }
        None if error.is_connection_refusal() || NEVER_SENT.contains(&error.kind()) => {
            FencedError::failed(error)
        }
        None => FencedError::unknown(error),
    }
}

/// Returns the first word of an error message, which by convention is its code.
fn error_code(message: &str) -> &str {
    message.split(' ').next().unwrap_or_default()
}

/// Whether the message reports failed authentication or a missing ACL permission.
fn is_access_denied(message: &str) -> bool {
    matches!(error_code(message), "NOPERM" | "NOAUTH" | "WRONGPASS")
        || DENIED_IN_SCRIPT.iter().any(|text| message.contains(text))
}

/// Removes the position in the script from an error text.
fn strip_script_position(message: &str) -> &str {
    let message = message.trim();
    let inner = match message.rsplit_once("@user_script: ") {
        Some((_, after_marker)) => after_marker.split_once(": ").map_or(after_marker, |(_, text)| text),
        None => message,
    };
    inner.strip_prefix('-').unwrap_or(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_script_position() {
        for message in [
            "OOM no",
            "-OOM no",
            "@user_script: 12: -OOM no\r\n",
            "ERR Error running script (call to f_1): @user_script: 3: -OOM no",
        ] {
            assert_eq!(ServerError::new(message), ServerError::new("OOM no"), "{message}");
        }
        let denied = "@user_script: 1: The user executing the script can't run this command or subcommand";
        assert_eq!(ServerError::new(denied).advice, DENIED_ADVICE);
        assert_eq!(ServerError::new("user_script:1: mine").to_string(), "user_script:1: mine");
    }
}
