//! Converts Redis errors to [`DriverError`]s, and decides whether the failed request may have taken effect.

use leasehold_core::{StoreErrorKind, driver::DriverError};
use leasehold_net::{unreachable, untrusted};
use redis::{ErrorKind, RedisError};
use std::time::Duration;

/// Converts the error of a request that changes nothing, or that is one plain command. An error reply or a
/// refused connection means that the request had no effect. After any other error, or if a proxy lost the
/// reply, the outcome is unknown.
pub(crate) fn failure(error: &RedisError) -> DriverError {
    let is_refused_by_server = error.code().is_some() && !is_lost_by_proxy(error);
    let is_refused = is_refused_by_server || error.is_connection_refusal();
    DriverError::refused(classify(error)).with_unknown(!is_refused).because(describe_error(error))
}

/// Whether a script may have written something before this error. Redis does not roll back a failed script,
/// and a proxy's own failures look like error replies of the server. An error reply therefore rules out a
/// write only if it is known to occur before the script's first write.
///
/// Only error replies are judged here. For other errors this returns `false`, and [`failure`] decides.
pub(crate) fn may_have_written(error: &RedisError) -> bool {
    match error.code() {
        Some(PARTIAL) => true,
        Some(_) => classify(error) == StoreErrorKind::Other && !is_rejected_before_start(error),
        None => false,
    }
}

/// Whether the server rejected a script without running it.
fn is_rejected_before_start(error: &RedisError) -> bool {
    is_cross_slot(error)
        || effective_code(error) == Some("NOSCRIPT")
        || error.detail().is_some_and(|message| message.starts_with("unknown command"))
}

/// The code with which a script reports a write that it could not undo.
const PARTIAL: &str = "PARTIAL";

/// How proxies say that they could not pass a request on: Envoy, and twemproxy.
const NOT_FORWARDED: [&str; 2] = ["no upstream host", "ERR Connection refused"];
/// How proxies say that a forwarded request got no answer: Envoy, Codis, and twemproxy, which quotes the
/// system's error.
const NOT_ANSWERED: [&str; 6] = [
    "upstream failure",
    "upstream protocol error",
    "ERR handle response",
    "ERR Connection timed out",
    "ERR Connection reset",
    "ERR Broken pipe",
];

/// Whether a proxy reports that it forwarded the request, but got no answer.
fn is_lost_by_proxy(error: &RedisError) -> bool {
    NOT_ANSWERED.iter().any(|text| server_message(error).starts_with(text))
}

/// Returns the reply as the server wrote it.
fn server_message(error: &RedisError) -> String {
    format!("{} {}", error.code().unwrap_or_default(), error.detail().unwrap_or_default()).trim().to_owned()
}

/// Converts the error of a request for `key`. Unlike [`failure`], it adds the key to a `WRONGTYPE` error,
/// because the server's message omits it.
pub(crate) fn failure_at(error: &RedisError, key: &str) -> DriverError {
    match effective_code(error) {
        Some("WRONGTYPE") => DriverError::corrupt(key, "it has another type of value"),
        _ => failure(error),
    }
}

/// Converts an error that occurred while connecting.
pub(crate) fn connect_error(error: &RedisError, uses_tls: bool) -> DriverError {
    let mut description = describe_error(error);
    if uses_tls && (error.is_timeout() || description.ends_with("timed out")) {
        description = format!("{description}; {NO_TLS_ADVICE}");
    }
    DriverError::refused(classify(error)).because(description)
}

/// Converts an error before or after the handshake of a connection, where advice about TLS would mislead.
pub(crate) fn setup_error(error: &RedisError) -> DriverError {
    DriverError::refused(classify(error)).because(describe_error(error))
}

/// Returns the error for a request on an open connection that got no answer within `waited`.
pub(crate) fn response_timeout_error(waited: Duration) -> DriverError {
    DriverError::refused(StoreErrorKind::TimedOut(waited)).because(SLOW_SERVER_ADVICE)
}

/// Returns the error for a connection that did not open within `waited`.
pub(crate) fn timeout_error(waited: Duration, uses_tls: bool) -> DriverError {
    let error = DriverError::refused(StoreErrorKind::TimedOut(waited));
    if uses_tls {
        error.because(format!("{NO_TLS_ADVICE}; {SLOW_SERVER_ADVICE}"))
    } else {
        error.because(SLOW_SERVER_ADVICE)
    }
}

const SLOW_SERVER_ADVICE: &str = "for a slow server, raise timeout= in the address";

/// Advice after a timeout. A server without TLS takes the TLS handshake for an incomplete request, and waits
/// for the rest.
const NO_TLS_ADVICE: &str = "if the server does not use TLS there, write redis instead of rediss";

/// Whether the server of a connection is gone, silent, no longer the primary, or wants a new login.
pub(crate) fn is_connection_lost(error: &RedisError) -> bool {
    match effective_code(error) {
        Some(code) => matches!(code, "READONLY" | "MASTERDOWN" | "LOADING" | "NOAUTH" | "WRONGPASS"),
        None => {
            error.is_io_error()
                || matches!(error.kind(), ErrorKind::Parse | ErrorKind::ClusterConnectionNotFound)
        }
    }
}

/// Whether a server has answered an attempt to connect, or has hung up. That says more than the error of another
/// address of its name, at which nothing listens.
pub(crate) fn is_from_server(error: &RedisError) -> bool {
    !error.is_io_error() || (error.is_connection_dropped() && !error.is_connection_refusal())
}

/// Whether a request was refused because its keys are in several slots. Some proxies put `ERR` before the
/// code.
pub(crate) fn is_cross_slot(error: &RedisError) -> bool {
    effective_code(error) == Some("CROSSSLOT")
        || error.detail().is_some_and(|message| message.starts_with("CROSSSLOT"))
}

/// Formats an error for the operator, with advice if there is any, and without secrets.
pub(crate) fn describe_error(error: &RedisError) -> String {
    if is_not_redis(error) {
        // The parser's error is only a list of byte positions, one for each line.
        return "what answers at this address is not a Redis server".to_owned();
    }

    let mut message = error.to_string();
    // The server quotes the arguments of an unknown command. They are cut off, because those of `AUTH`
    // include the password.
    if let Some(end) = message.find(", with args beginning with") {
        message.truncate(end);
    }

    // The error's kind already explains the certificate version, so this text only adds to it.
    if message.contains("UnsupportedCertVersion") {
        return "for Redis, this applies to the client's certificate too".to_owned();
    }
    if is_wrong_login(error) {
        return "the user or the password is wrong, or the server expects none; without one in the address, \
                REDISCLI_AUTH is used, and sentinels get sentinel_password"
            .to_owned();
    }

    match ADVICE.iter().find(|(code, _)| effective_code(error) == Some(code) || message.contains(code)) {
        Some((code, advice)) => format!("{code}: {advice}"),
        None if error.code().is_none() => unreachable(message),
        None => message,
    }
}

/// Whether the user or the password was refused. `AUTH` also fails if the server has too many clients or is
/// in protected mode; those errors yield `false`.
fn is_wrong_login(error: &RedisError) -> bool {
    (error.kind() == ErrorKind::AuthenticationFailed || is_denied_by_cluster(error))
        && classify(error) == StoreErrorKind::Denied
        && effective_code(error) != Some("DENIED")
}

/// Whether a Cluster refused the login. The `redis` crate reports that as an I/O error, and keeps only its
/// text.
fn is_denied_by_cluster(error: &RedisError) -> bool {
    error.is_io_error() && ["WRONGPASS", "NOAUTH"].iter().any(|code| error.to_string().contains(code))
}

/// Error codes or texts of servers, each with advice for the operator.
const ADVICE: [(&str, &str); 7] = [
    ("NOAUTH", "the server requires a password; put it in the address, for sentinels as sentinel_password"),
    (
        "DENIED",
        "the server is in protected mode, and accepts only clients on its own host; set a password on the server, or \
         set protected-mode to no",
    ),
    ("LOADING", "the server has started, and is still loading its data"),
    (
        "MASTERDOWN",
        "the server is a replica that has lost its primary; use the address of the primary, or of the sentinels",
    ),
    ("CLUSTERDOWN", "some slots of the Cluster have no primary; see `redis-cli cluster info`"),
    (
        "max number of clients reached",
        "raise maxclients, or check who uses the connections with `redis-cli client list`",
    ),
    ("max number of clients + cluster connections reached", "raise maxclients on this node of the Cluster"),
];

/// Server errors that show a mistake in the address, each with its explanation.
const ADDRESS_MISTAKES: [(&str, &str); 2] = [
    (
        "DB index is out of range",
        "the server has no database with this number: use a lower one, or raise `databases` there",
    ),
    ("cluster support disabled", "this server is not part of a Cluster: write redis:// or rediss://"),
];

/// Whether the peer does not speak the Redis protocol. The text is checked too, because the Cluster client
/// hides the kind of nested errors.
fn is_not_redis(error: &RedisError) -> bool {
    error.code().is_none() && (error.kind() == ErrorKind::Parse || error.to_string().contains("Parse error"))
}

/// Returns the code of a refusal. If a command in a script was refused, Redis 6.2 puts the code inside a
/// sentence: `ERR Error running script (call to …): @user_script: 1: -READONLY You can't …`. The dash is
/// missing if the command itself has failed, as with `WRONGTYPE`. If the script returns the error, the
/// sentence begins at `@user_script`.
fn effective_code(error: &RedisError) -> Option<&str> {
    let code = error.code()?;
    let after_script = match error.detail() {
        Some(detail) if code == "ERR" => detail.rsplit_once("@user_script:").map(|(_, rest)| rest),
        Some(detail) if code.starts_with("@user_script") => detail.rsplit("@user_script:").next(),
        _ => None,
    };

    let is_position = |c: char| c.is_ascii_digit() || ": -".contains(c);
    let word = after_script.and_then(|rest| rest.trim_start_matches(is_position).split(' ').next());
    match word {
        Some(word) if !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_uppercase()) => Some(word),
        _ => Some(code),
    }
}

/// The texts with which an ACL refuses a command inside a script, where the error has no `NOPERM` code. The
/// first is that of Redis up to 7.0, the second that of later versions and Valkey.
const DENIED_IN_SCRIPT: [&str; 2] = ["The user executing the script", "ACL failure in script"];

fn config_error(problem: &str) -> StoreErrorKind {
    StoreErrorKind::Config(problem.into())
}

/// Classifies an error by its code, or else by its text.
fn classify(error: &RedisError) -> StoreErrorKind {
    let message = server_message(error);
    match effective_code(error) {
        Some("OOM") => return StoreErrorKind::Full,
        Some("MISCONF" | "NOREPLICAS" | "NOGOODSLAVE") => return StoreErrorKind::NotWriting(message.into()),
        Some("READONLY") => return StoreErrorKind::ReadOnly,
        Some("NOAUTH" | "WRONGPASS" | "NOPERM" | "DENIED") => return StoreErrorKind::Denied,
        Some("LOADING" | "MASTERDOWN" | "CLUSTERDOWN" | "TRYAGAIN" | "BUSY" | "UNKILLABLE") => {
            return StoreErrorKind::Unreachable;
        }
        // The Cluster client follows redirections and never mixes slots, so these errors mean that a Cluster
        // node was addressed as a single server.
        Some("MOVED" | "ASK" | "CROSSSLOT") => {
            return config_error("this server is part of a Cluster: write redis+cluster:// and its hosts");
        }
        Some("WRONGTYPE") => {
            return StoreErrorKind::Corrupt {
                key: "a key of this lease".into(),
                problem: "it has another type of value".into(),
            };
        }
        Some(_) if DENIED_IN_SCRIPT.iter().any(|text| message.contains(text)) => {
            return StoreErrorKind::Denied;
        }
        Some(_) if NOT_FORWARDED.iter().chain(&NOT_ANSWERED).any(|text| message.starts_with(text)) => {
            return StoreErrorKind::Unreachable;
        }
        _ => {}
    }

    classify_by_text(error)
}

/// Classifies an error that has no code, or an unspecific one such as `ERR`.
fn classify_by_text(error: &RedisError) -> StoreErrorKind {
    let text = error.to_string();
    if let Some((_, mistake)) = ADDRESS_MISTAKES.iter().find(|(message, _)| text.contains(message)) {
        return config_error(mistake);
    }
    // `ERR_IAM_EXHAUSTED` is Memorystore's limit on the rate of logins.
    if text.contains("max number of clients") || text.contains("ERR_IAM_EXHAUSTED") {
        return StoreErrorKind::Unreachable;
    }
    if let Some(kind) = untrusted(&text) {
        return kind;
    }

    match error.kind() {
        ErrorKind::AuthenticationFailed => StoreErrorKind::Denied,
        ErrorKind::InvalidClientConfig => config_error(&text),
        ErrorKind::ClusterConnectionNotFound => StoreErrorKind::Unreachable,
        _ if is_denied_by_cluster(error) => StoreErrorKind::Denied,
        _ if is_not_redis(error) || error.is_io_error() => StoreErrorKind::Unreachable,
        _ => StoreErrorKind::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{Retry, StoreError, Verb};

    /// Converts an error reply, given as a server sends it.
    fn store_error(reply: &str) -> StoreError {
        let value = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes()).unwrap();
        let failure = failure(&value.extract_error().unwrap_err());
        assert!(!failure.is_unknown(), "{reply}: a refusal");
        failure.into_store_error(Verb::Acquire, "redis://h:6379/0", None)
    }

    #[test]
    fn maps_error_replies_to_retry_advice() {
        for (retry, replies) in [
            (
                Retry::Soon,
                &[
                    "LOADING Redis is loading the dataset in memory",
                    "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
                    "CLUSTERDOWN The cluster is down",
                    "TRYAGAIN Multiple keys request during rehashing of slot",
                    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
                ][..],
            ),
            (
                Retry::AfterRepair,
                &[
                    "OOM command not allowed when used memory > 'maxmemory'.",
                    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk.",
                    "NOREPLICAS Not enough good replicas to write.",
                    "READONLY You can't write against a read only replica.",
                    "NOAUTH Authentication required.",
                    "WRONGPASS invalid username-password pair or user is disabled.",
                    "NOPERM this user has no permissions to run the 'evalsha' command",
                    "WRONGTYPE Operation against a key holding the wrong kind of value",
                    // Redis 6.2.
                    "ERR Error running script (call to f_f7): @user_script:61: WRONGTYPE Operation against a key",
                    "ERR Error running script (call to f_f7): @user_script:61: @user_script: 61: -READONLY You can't",
                    "@user_script: 61: -MISCONF Errors writing to the AOF file: No space left on device",
                ],
            ),
            (
                Retry::Never,
                &["CROSSSLOT Keys in request don't hash to the same slot", "MOVED 7365 127.0.0.1:7001"],
            ),
        ] {
            for reply in replies {
                let error = store_error(reply);
                assert_eq!(error.retry(), retry, "{reply}: {error}");
            }
        }
    }
}
