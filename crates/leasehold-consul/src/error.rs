//! Classifies failed requests: why they failed, and whether they may have been carried out.

use http::StatusCode;
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, root_cause},
};
use leasehold_net::{is_refusal, unreachable, untrusted};
use std::{error::Error, time::Duration};

/// A request that failed.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    reason: Reason,
    message: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Reason {
    /// The request was never sent.
    Unsent,
    /// No answer came within the time limit.
    Timeout(Duration),
    /// The connection ended before the answer.
    Lost,
    /// The agent returned an error.
    Status(StatusCode),
    /// The client or the request could not be built from the configuration.
    Config(StoreErrorKind),
}

/// The kind of an error that Consul returns before anything is changed. Each variant maps to the
/// [`StoreErrorKind`] of the same name.
#[derive(Debug, Clone, Copy)]
enum Refusal {
    Denied,
    Unreachable,
    Config,
    Other,
}

/// How much of an error response is kept in a message.
const MAX_MESSAGE_CHARS: usize = 500;

/// A refusal that is recognized by its text.
struct KnownRefusal {
    /// A part of Consul's error message.
    text: &'static str,
    kind: Refusal,
    /// What the operator can do about it.
    advice: &'static str,
}

/// The known refusals. The first match is used.
const REFUSALS: &[KnownRefusal] = &[
    KnownRefusal {
        text: "invalid key name",
        kind: Refusal::Config,
        advice: "Consul 1.21.5 refuses names with other characters than letters, digits, `-`, `_` and \
                 single dots: install a later release. Later releases refuse `..` as a part of a name, \
                 unless `disable_kv_key_validation` is set",
    },
    KnownRefusal {
        text: "Permission denied",
        kind: Refusal::Denied,
        advice: "no token was given, or it lacks `key_prefix \"PREFIX/\" { policy = \"write\" }`, with the \
                 prefix of the address; CONSUL_HTTP_TOKEN is not used if CONSUL_HTTP_ADDR names another \
                 agent",
    },
    KnownRefusal {
        text: "ACL not found",
        kind: Refusal::Denied,
        advice: "the token does not exist, or was deleted; it comes from the address, else from \
                 CONSUL_HTTP_TOKEN_FILE or CONSUL_HTTP_TOKEN",
    },
    KnownRefusal {
        text: "No cluster leader",
        kind: Refusal::Unreachable,
        advice: "more than half of all servers must be able to reach each other; check them with `consul \
                 operator raft list-peers`",
    },
    KnownRefusal {
        text: "No known Consul servers",
        kind: Refusal::Unreachable,
        advice: "the agent has not joined any server; check `consul members` there",
    },
    KnownRefusal {
        text: "No path to datacenter",
        kind: Refusal::Config,
        advice: "the datacenter does not exist, or cannot be reached; check `consul members -wan`",
    },
    KnownRefusal {
        text: "\"ns\" - Namespaces",
        kind: Refusal::Config,
        advice: "this edition of Consul has no namespaces; use a prefix instead",
    },
    KnownRefusal {
        text: "HTTP request to an HTTPS server",
        kind: Refusal::Config,
        advice: "this agent accepts only encrypted connections: write consuls://",
    },
    KnownRefusal {
        text: "rate limit",
        kind: Refusal::Unreachable,
        advice: "raise `limits.request_limits` of the servers or `limits.rpc_rate` of the agent, or send \
                 fewer requests",
    },
    KnownRefusal {
        text: "too large",
        kind: Refusal::Other,
        advice: "raise `limits.txn_max_req_len` and `limits.kv_max_value_size` of all agents, or write less",
    },
];

impl Refusal {
    fn to_error(self, message: String, advice: &str) -> DriverError {
        let kind = match self {
            Self::Denied => StoreErrorKind::Denied,
            Self::Unreachable => StoreErrorKind::Unreachable,
            Self::Config => {
                return DriverError::refused(StoreErrorKind::Config(advice.into())).because(message);
            }
            Self::Other => StoreErrorKind::Other,
        };
        DriverError::refused(kind).because(format!("{message}; {advice}"))
    }
}

impl Failure {
    pub(crate) fn config(kind: StoreErrorKind) -> Self {
        Self { reason: Reason::Config(kind), message: String::new() }
    }

    pub(crate) fn timeout(waited: Duration) -> Self {
        let message = "the agent does not answer; it is overloaded, cannot reach a server, or the servers \
                       are electing a leader; for a slow server, use a longer ttl or response_timeout";
        Self { reason: Reason::Timeout(waited), message: message.to_owned() }
    }

    /// Creates the failure of a request whose connection ended before the answer.
    pub(crate) fn lost(error: &(dyn Error + 'static)) -> Self {
        Self { reason: Reason::Lost, message: root_cause(error) }
    }

    pub(crate) fn from_response(status: StatusCode, body: &[u8]) -> Self {
        let message =
            String::from_utf8_lossy(body).trim().chars().take(MAX_MESSAGE_CHARS).collect::<String>();
        let message = if message.is_empty() { status.to_string() } else { message };
        Self { reason: Reason::Status(status), message }
    }

    /// Whether the connection could not be opened or broke, so that another one may succeed.
    pub(crate) const fn is_connection_failure(&self) -> bool {
        matches!(self.reason, Reason::Lost | Reason::Unsent)
    }
}

impl From<hyper_util::client::legacy::Error> for Failure {
    fn from(error: hyper_util::client::legacy::Error) -> Self {
        let reason = if error.is_connect() { Reason::Unsent } else { Reason::Lost };
        Self { reason, message: root_cause(&error) }
    }
}

impl From<Failure> for DriverError {
    fn from(Failure { reason, message }: Failure) -> Self {
        match reason {
            Reason::Config(kind) => Self::refused(kind),
            Reason::Unsent => {
                let kind = untrusted(&message).unwrap_or(StoreErrorKind::Unreachable);
                Self::refused(kind).because(unreachable(message))
            }
            Reason::Lost => Self::unknown(StoreErrorKind::Unreachable).because(unreachable(message)),
            Reason::Timeout(waited) => Self::unknown(StoreErrorKind::TimedOut(waited)).because(message),
            Reason::Status(status) => status_error(status, message),
        }
    }
}

/// Classifies an error response by its text if that is known, and otherwise by its status.
fn status_error(status: StatusCode, message: String) -> DriverError {
    // The error page of a gateway may contain any words, so match the text only for a status that Consul
    // itself uses. Of the server errors, those are 500 and 503. A 200 gets here if its body is an error, or
    // cannot be parsed.
    let is_from_consul = is_refusal(status.as_u16()) || matches!(status.as_u16(), 200 | 500 | 503);
    if is_from_consul && let Some(refusal) = REFUSALS.iter().find(|refusal| message.contains(refusal.text)) {
        return refusal.kind.to_error(message, refusal.advice);
    }

    match status {
        StatusCode::FORBIDDEN => DriverError::refused(StoreErrorKind::Denied).because(message),
        StatusCode::TOO_MANY_REQUESTS => Refusal::Unreachable.to_error(
            message,
            "the agent accepts no more connections from this host: raise `limits.http_max_conns_per_client`",
        ),
        _ if is_refusal(status.as_u16()) => DriverError::refused(StoreErrorKind::Other).because(message),
        // The outcome is unknown: a leader that has just lost its leadership reports an error, although the
        // other servers may have the change.
        _ => DriverError::unknown(StoreErrorKind::Unreachable).because(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_key_name_is_a_config_error_naming_the_consul_version() {
        let body = b"invalid key name, keys should respect the format";
        let error = DriverError::from(Failure::from_response(StatusCode::INTERNAL_SERVER_ERROR, body));
        assert!(
            matches!(error.kind(), StoreErrorKind::Config(why) if why.contains("1.21.5"))
                && !error.is_unknown()
        );
    }

    #[test]
    fn classifies_error_responses_and_adds_advice() {
        for (status, body, kind, is_unknown, advice) in [
            (403, "Permission denied", StoreErrorKind::Denied, false, "key_prefix"),
            (
                409,
                "Permission denied: token with AccessorID 'x' lacks",
                StoreErrorKind::Denied,
                false,
                "key_prefix",
            ),
            (403, "ACL not found", StoreErrorKind::Denied, false, "the token does not exist"),
            (500, "No cluster leader", StoreErrorKind::Unreachable, false, "list-peers"),
            (
                500,
                "rpc error making call: leadership lost while committing log",
                StoreErrorKind::Unreachable,
                true,
                "leadership",
            ),
            (429, "Too Many Requests", StoreErrorKind::Unreachable, false, "http_max_conns_per_client"),
            (
                503,
                "rate limit exceeded, try again later or against a different server",
                StoreErrorKind::Unreachable,
                false,
                "request_limits",
            ),
            (
                413,
                "Request body(699118 bytes) too large, max size: 524288 bytes.",
                StoreErrorKind::Other,
                false,
                "txn_max_req_len",
            ),
            (502, "", StoreErrorKind::Unreachable, true, "502"),
            (502, "the upstream's header is too large", StoreErrorKind::Unreachable, true, "upstream"),
            (408, "stream timeout", StoreErrorKind::Unreachable, true, "timeout"),
        ] {
            let error = DriverError::from(Failure::from_response(
                StatusCode::from_u16(status).unwrap(),
                body.as_bytes(),
            ));
            assert_eq!((error.kind(), error.is_unknown()), (&kind, is_unknown), "{body}");
            assert!(format!("{error:?}").contains(advice), "{error:?}");
        }
    }
}
