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
                             to the keys of the mark and of the data; an opened resource also needs \
                             +getrange +setbit, and the keys {RESOURCE}:requests:*";

/// Errors in the client's settings. Nothing was sent.
const MISCONFIGURED: [ErrorKind; 4] = [
    ErrorKind::AuthenticationFailed,
    ErrorKind::EmptySentinelList,
    ErrorKind::InvalidClientConfig,
    ErrorKind::RESP3NotSupported,
];

/// Errors of a client that finds no server. Nothing was sent.
const NO_SERVER: [ErrorKind; 3] = [
    ErrorKind::ClusterConnectionNotFound,
    ErrorKind::MasterNameNotFoundBySentinel,
    ErrorKind::NoValidReplicasFoundBySentinel,
];

/// The prefixes of errors with which the server refuses a script before it runs, because of the request.
///
/// Apart from these, [`TRANSIENT`] and [`DENIED_IN_SCRIPT`], an error reply leaves the outcome unknown, because
/// proxies report their own failures in the same form, even after the script has run.
const NEVER_RUN: [&str; 10] = [
    "CROSSSLOT ",
    "DENIED ",
    "NOAUTH ",
    "NOPERM ",
    "NOSCRIPT ",
    "WRONGPASS ",
    "WRONGTYPE ",
    "ERR Error compiling script",
    "ERR unknown command",
    "ERR Number of keys",
];

/// Like [`NEVER_RUN`], but because of a state that may pass. The last entry is an error of Envoy.
const TRANSIENT: [&str; 14] = [
    "ASK ",
    "BUSY ",
    "CLUSTERDOWN ",
    "LOADING ",
    "MASTERDOWN ",
    "MISCONF ",
    "MOVED ",
    "NOREPLICAS ",
    "OOM ",
    "READONLY ",
    "REDIRECT ",
    "TRYAGAIN ",
    "ERR max number of clients",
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
            "NOAUTH" | "WRONGPASS" => "; check the user and the password of the connection",
            _ if is_access_denied(message) => connection_advice(message).unwrap_or(DENIED_ADVICE),
            _ => "",
        };
        Self { message: message.to_owned(), advice }
    }

    /// Whether this error of a whole request proves that the script did not run.
    fn is_before_execution(&self) -> bool {
        is_access_denied(&self.message)
            || self.is_transient()
            || NEVER_RUN.iter().any(|prefix| self.message.starts_with(prefix))
    }

    fn is_transient(&self) -> bool {
        TRANSIENT.iter().any(|prefix| self.message.starts_with(prefix))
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
        None if error.is_connection_refusal()
            || MISCONFIGURED.contains(&error.kind())
            || NO_SERVER.contains(&error.kind()) =>
        {
            FencedError::failed(error)
        }
        None => FencedError::unknown(error),
    }
}

/// Turns a failure that may pass into `Unknown`, after which a term repeats a harmless step.
pub(super) fn for_retry(error: FencedError) -> FencedError {
    match error {
        FencedError::Failed(cause) if is_transient(&*cause) => FencedError::Unknown(cause),
        other => other,
    }
}

fn is_transient(cause: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(error) = cause.downcast_ref::<ServerError>() {
        return error.is_transient();
    }
    cause.downcast_ref::<RedisError>().is_some_and(|error| !MISCONFIGURED.contains(&error.kind()))
}

/// Returns whether a result of [`map_request_error`] says that the connection is closed.
pub(super) fn is_connection_dropped(error: &FencedError) -> bool {
    let FencedError::Unknown(cause) = error else { return false };
    cause.downcast_ref::<RedisError>().is_some_and(RedisError::is_connection_dropped)
}

/// Returns whether the user may not run a script, or one of its commands.
pub(super) fn lacks_permission(error: &RedisError) -> bool {
    let detail = error.detail().unwrap_or_default();
    error.code() == Some("NOPERM") || DENIED_IN_SCRIPT.iter().any(|text| detail.contains(text))
}

/// Returns the advice for a refusal of a command that the connection sends by itself.
pub(super) fn connection_advice(message: &str) -> Option<&'static str> {
    let refuses = |command| message.contains(&format!("no permissions to run the '{command}' command"));
    if refuses("select") {
        Some("; grant the user +select")
    } else if refuses("cluster|slots") || refuses("asking") {
        Some("; grant the user +cluster|slots +asking")
    } else {
        None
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
        // The client reports a refusal during its login under another code.
        || connection_advice(message).is_some()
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
