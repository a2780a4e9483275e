//! Classifies failed requests: why they failed, and whether they may have been carried out.

use kube::{Error, core::Status};
use leasehold_core::{StoreErrorKind, causes, driver::DriverError};
use leasehold_net::{is_refusal, unreachable, untrusted};
use std::time::Duration;

/// No response arrived within this time.
#[derive(Debug, thiserror::Error)]
#[error("timed out")]
struct TimedOut(Duration);

/// The credential plugin has failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoCredentials(pub(crate) String);

/// Returns the error for a response that did not arrive within `limit`.
pub(crate) fn timed_out(limit: Duration) -> Error {
    Error::Service(Box::new(TimedOut(limit)))
}

/// Converts a kube error to a [`DriverError`], which records whether the request may have taken effect.
pub(crate) fn failure(error: &Error) -> DriverError {
    match error {
        Error::Api(status) => status_error(status),
        Error::Service(cause) if let Some(TimedOut(limit)) = cause.downcast_ref() => {
            DriverError::unknown(StoreErrorKind::TimedOut(*limit))
                .because("for a slow server, use a longer ttl or response_timeout")
        }
        Error::Service(cause) if cause.is::<NoCredentials>() => denied(cause.to_string()),
        // The cause is left out, because it may quote a secret from the output of a credential plugin.
        Error::Auth(_) => denied(
            "cannot get the credentials that the kubeconfig names; `kubectl get lease` shows the reason"
                .into(),
        ),
        Error::RustlsTls(_) if causes("", error).contains("UnsupportedCertVersion") => denied(
            "the kubeconfig's client certificate has X.509 version 1; sign it again with `-extfile FILE`, \
             for version 3"
                .into(),
        ),
        // The files may be in the middle of being replaced, so a retry can succeed. `StoreErrorKind::Config`
        // would make an election give up instead.
        Error::InferKubeconfig(_) | Error::RustlsTls(_) => {
            denied(format!("a certificate or key of the kubeconfig cannot be used{}", causes("", error)))
        }
        Error::SerdeError(cause) => DriverError::unknown(StoreErrorKind::Other)
            .because(format!("the answer is not from a Kubernetes API server: {cause}")),
        _ => transport_error(error),
    }
}

fn denied(message: String) -> DriverError {
    DriverError::refused(StoreErrorKind::Denied).because(message)
}

/// Converts a failure of the connection, which is classified by the text of its causes.
fn transport_error(error: &Error) -> DriverError {
    let message = causes("", error).trim_start_matches(": ").to_owned();
    let kind = match untrusted(&message) {
        // The general advice names the address, but here the certificates are configured in the kubeconfig.
        Some(StoreErrorKind::Untrusted(why)) => {
            StoreErrorKind::Untrusted(why.replace("in the address", "in the kubeconfig").into())
        }
        _ => StoreErrorKind::Unreachable,
    };
    // hyper marks a failure to connect with `(Connect)`. Only then is it certain that nothing was sent.
    let is_unknown = !message.contains("(Connect)");
    let prefix = if message.contains("tunnel error") { "the proxy: " } else { "" };
    DriverError::unknown(kind).with_unknown(is_unknown).because(format!("{prefix}{}", unreachable(message)))
}

/// Converts an error response from the API server, or from a gateway in front of it.
fn status_error(status: &Status) -> DriverError {
    let message = &status.message;
    let refused = DriverError::refused;
    let (error, advice) = match status.code {
        401 => (refused(StoreErrorKind::Denied), "the server does not accept these credentials; renew them"),
        403 if message.contains("exceeded quota") => {
            (refused(StoreErrorKind::Full), "raise the quota of the namespace")
        }
        403 if message.contains("being terminated") => {
            (refused(StoreErrorKind::NotWriting("the namespace is being removed".into())), "")
        }
        403 => (
            refused(StoreErrorKind::Denied),
            "give the user a Role with get, list, watch, create, update and delete on leases in \
             coordination.k8s.io",
        ),
        404 if message.starts_with("namespaces") => {
            let name = status.details.as_ref().map_or("", |details| &details.name);
            let why = format!(
                "namespace {name} does not exist in the cluster; check the address, or run `kubectl create \
                 namespace {name}`"
            );
            (refused(StoreErrorKind::NotLaidOut(why.into())), "")
        }
        404 => (
            refused(StoreErrorKind::Other),
            "the server does not support leases: it is not a Kubernetes API server, or is older than 1.14",
        ),
        429 => (refused(StoreErrorKind::Unreachable), "the server has too many requests"),
        // Statuses such as 408 and 502 do not prove that the request had no effect.
        code if !is_refusal(code) => (
            DriverError::unknown(StoreErrorKind::Unreachable),
            "the server, its etcd or a gateway has failed",
        ),
        _ => (refused(StoreErrorKind::Other), ""),
    };
    let message = if advice.is_empty() { message.clone() } else { format!("{message}; {advice}") };
    error.because(message)
}

#[test]
fn gateway_errors_have_unknown_outcome() {
    for (code, is_unknown) in [(408, true), (499, true), (502, true), (504, true), (422, false), (429, false)]
    {
        assert_eq!(status_error(&Status { code, ..Status::default() }).is_unknown(), is_unknown, "{code}");
    }
}
