//! Classifies failed requests: why they failed, and whether they may have been carried out.

use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, root_cause},
    internal::error::chain,
};
use leasehold_net::{unreachable, untrusted};
use std::{error::Error, fmt, time::Duration};
use tonic::{Code, ConnectError, Status};

/// A request that failed.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    reason: Reason,
    message: String,
    /// Whether the request certainly changed nothing. If `false`, its outcome is unknown.
    had_no_effect: bool,
}

/// How far a failed request got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The request was never sent.
    Unsent,
    /// No answer came within the time limit.
    Timeout(Duration),
    /// The member returned an error, or the connection ended.
    Status(Code),
}

/// Pairs of a substring of an error message, and the advice that is appended to that message.
const ADVICE: [(&str, &str); 4] = [
    (
        "user name is empty",
        "the server requires a user and a password; put them in the address, or in ETCDCTL_USER, which is not \
         used if ETCDCTL_ENDPOINTS names other members than the address",
    ),
    ("permission denied", "the user needs permission to read and write all keys below the prefix"),
    (
        "space exceeded",
        "compact and defragment it, or raise --quota-backend-bytes, then run `etcdctl alarm disarm`",
    ),
    (
        "the member does not answer",
        "it is overloaded, cannot reach the other members, or the cluster has no leader; \
         for a slow server, use a longer ttl or response_timeout",
    ),
];

impl Failure {
    /// Creates a failure, and infers from its reason and message whether the request may have had an effect.
    fn new(reason: Reason, message: String) -> Self {
        let failure = Self { reason, message, had_no_effect: false };
        let had_no_effect = match reason {
            Reason::Unsent => true,
            Reason::Timeout(_) => false,
            Reason::Status(_) if failure.is_throttled() => true,
            // etcd applies the write that crosses its quota, and then reports the error.
            Reason::Status(_) if failure.is_full() => false,
            Reason::Status(code) => matches!(
                code,
                Code::InvalidArgument
                    | Code::NotFound
                    | Code::PermissionDenied
                    | Code::ResourceExhausted
                    | Code::FailedPrecondition
                    | Code::OutOfRange
                    | Code::Unimplemented
                    | Code::Unauthenticated
            ),
        };
        failure.with_no_effect(had_no_effect)
    }

    /// Creates the failure of a request that had no connection.
    pub(crate) fn unsent(error: &(dyn Error + 'static)) -> Self {
        Self::new(Reason::Unsent, root_cause(error))
    }

    pub(crate) fn timeout(waited: Duration) -> Self {
        Self::new(Reason::Timeout(waited), "the member does not answer".to_owned())
    }

    /// Creates a failure from the reason with which the server cancelled a watch.
    pub(crate) fn refusal(reason: String) -> Self {
        let is_denied = reason.contains("permission") || reason.contains("auth");
        let code = if is_denied { Code::PermissionDenied } else { Code::FailedPrecondition };
        Self::new(Reason::Status(code), reason)
    }

    /// Whether the error message contains `text`.
    pub(crate) fn message_contains(&self, text: &str) -> bool {
        self.message.contains(text)
    }

    pub(crate) const fn is_timeout(&self) -> bool {
        matches!(self.reason, Reason::Timeout(_))
    }

    /// Whether authentication failed, or the user lacks permission.
    pub(crate) fn is_denial(&self) -> bool {
        self.kind() == StoreErrorKind::Denied
    }

    /// Whether the failure is not transient, as with an untrusted certificate.
    pub(crate) fn is_permanent(&self) -> bool {
        !self.is_timeout() && self.kind() != StoreErrorKind::Unreachable
    }

    /// Whether the server is overloaded, and has refused the request before proposing it. This goes by the
    /// message, because the code may be just `Unknown`.
    pub(crate) fn is_throttled(&self) -> bool {
        self.message_contains("etcdserver: too many requests")
    }

    /// Whether the cluster has reached its space quota.
    pub(crate) fn is_full(&self) -> bool {
        self.message_contains("space exceeded")
    }

    pub(crate) const fn had_no_effect(&self) -> bool {
        self.had_no_effect
    }

    /// Overrides whether the request certainly changed nothing. The caller may know that it changes no entry,
    /// or that another attempt may have been carried out.
    pub(crate) fn with_no_effect(self, had_no_effect: bool) -> Self {
        Self { had_no_effect, ..self }
    }

    /// Whether another member may succeed.
    pub(crate) fn is_member_failure(&self) -> bool {
        let Reason::Status(code) = self.reason else { return true };
        matches!(
            code,
            Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled | Code::DeadlineExceeded
        )
    }

    /// Whether a new auth token may help: the old one has expired, or permissions were changed since.
    pub(crate) fn is_token_failure(&self) -> bool {
        self.reason == Reason::Status(Code::Unauthenticated)
            || self.message_contains("revision of auth store is old")
            || self.message_contains("user name is empty")
    }

    /// Whether the request named an etcd lease that has ended.
    pub(crate) fn is_lease_not_found(&self) -> bool {
        self.message_contains("requested lease not found")
    }

    fn kind(&self) -> StoreErrorKind {
        let code = match self.reason {
            Reason::Status(code) => code,
            Reason::Timeout(waited) => return StoreErrorKind::TimedOut(waited),
            // A connection fails because of an untrusted certificate, or else counts as unreachable.
            Reason::Unsent => return untrusted(&self.message).unwrap_or(StoreErrorKind::Unreachable),
        };
        match code {
            Code::PermissionDenied | Code::Unauthenticated => StoreErrorKind::Denied,
            Code::InvalidArgument
                if self.message_contains("authentication failed") || self.is_token_failure() =>
            {
                StoreErrorKind::Denied
            }
            Code::ResourceExhausted if self.is_full() => StoreErrorKind::Full,
            Code::DataLoss => StoreErrorKind::NotWriting(self.message.as_str().into()),
            _ if self.is_member_failure() || code == Code::ResourceExhausted => StoreErrorKind::Unreachable,
            _ => StoreErrorKind::Other,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        if let Some(error) = chain(&status).find(|error| error.is::<ConnectError>()) {
            return Self::unsent(error);
        }
        let message = match status.source() {
            Some(error) => root_cause(error),
            None => status.message().to_owned(),
        };
        Self::new(Reason::Status(status.code()), message)
    }
}

impl From<Failure> for DriverError {
    fn from(failure: Failure) -> Self {
        let kind = failure.kind();
        let known_error = ADVICE.iter().find(|(text, _)| failure.message_contains(text));
        let message = match known_error {
            Some((_, advice)) => format!("{failure}; {advice}"),
            None if kind == StoreErrorKind::Unreachable => unreachable(failure.message.clone()),
            None => failure.message.clone(),
        };
        Self::unknown(kind).with_unknown(!failure.had_no_effect()).because(message)
    }
}

#[test]
fn throttled_request_has_no_effect_regardless_of_code() {
    for code in [Code::Unknown, Code::ResourceExhausted] {
        let failure = Failure::from(Status::new(code, "etcdserver: too many requests"));
        assert!(failure.is_throttled() && !DriverError::from(failure).is_unknown(), "{code}");
    }
    assert!(!Failure::from(Status::unknown("etcdserver: request timed out")).had_no_effect());
}

#[test]
fn a_write_that_is_refused_at_the_quota_may_have_been_applied() {
    let error = DriverError::from(Failure::from(Status::resource_exhausted(
        "etcdserver: mvcc: database space exceeded",
    )));
    assert_eq!((error.kind(), error.is_unknown()), (&StoreErrorKind::Full, true));
}
