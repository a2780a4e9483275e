//! Why a request failed, and whether it may have been carried out.

use kube::{Error, core::Status};
use leasehold_core::{
    StoreErrorKind, causes,
    driver::{DriverError, link::is_refusal, unreachable, untrusted},
};
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
#[error("timed out")]
struct TimedOut(Duration);

/// The credential plugin has failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoCredentials(pub(crate) String);

/// No answer came in time.
pub(crate) fn timed_out(limit: Duration) -> Error {
    Error::Service(Box::new(TimedOut(limit)))
}

/// An error of the client, or a refusal by the server.
pub(crate) fn failure(error: &Error) -> DriverError {
    let (failure, said) = match error {
        Error::Api(status) => return status_error(status),
        Error::Service(error) if let Some(TimedOut(limit)) = error.downcast_ref() => {
            return DriverError::unknown(StoreErrorKind::TimedOut(*limit))
                .because("for a slow server, use a longer ttl or response_timeout");
        }
        Error::Service(error) if error.is::<NoCredentials>() => {
            (DriverError::refused(StoreErrorKind::Denied), error.to_string())
        }
        // The output of a credentials program may contain a secret.
        Error::Auth(_) => (
            DriverError::refused(StoreErrorKind::Denied),
            "cannot get the credentials that the kubeconfig names; `kubectl get lease` shows the reason"
                .into(),
        ),
        Error::RustlsTls(_) if causes("", error).contains("UnsupportedCertVersion") => (
            DriverError::refused(StoreErrorKind::Denied),
            "the kubeconfig's client certificate has X.509 version 1; sign it again with `-extfile FILE`, for version 3".into(),
        ),
        // Not `Config`, which would end an election: the files may be in the middle of being replaced.
        Error::InferKubeconfig(_) | Error::RustlsTls(_) => (
            DriverError::refused(StoreErrorKind::Denied),
            format!("a certificate or key of the kubeconfig cannot be used{}", causes("", error)),
        ),
        Error::SerdeError(error) => (
            DriverError::unknown(StoreErrorKind::Other),
            format!("the answer is not from a Kubernetes API server: {error}"),
        ),
        error => {
            // Only the last cause has the details.
            let said = causes("", error).trim_start_matches(": ").to_owned();
            let kind = match untrusted(&said) {
                // Where the certificates for all clients of the cluster are configured.
                Some(StoreErrorKind::Untrusted(why)) => {
                    StoreErrorKind::Untrusted(why.replace("in the address", "in the kubeconfig").into())
                }
                _ => StoreErrorKind::Unreachable,
            };
            // Without a connection, nothing was sent.
            let is_unknown = !said.contains("(Connect)");
            let to_proxy = if said.contains("tunnel error") { "the proxy: " } else { "" };
            (DriverError::unknown(kind).with_unknown(is_unknown), format!("{to_proxy}{}", unreachable(said)))
        }
    };
    failure.because(said)
}

/// An error that the server, or a gateway in front of it, has answered.
fn status_error(status: &Status) -> DriverError {
    let said = &status.message;
    let refused = DriverError::refused;
    let (failure, advice) = match status.code {
        401 => (refused(StoreErrorKind::Denied), "the server does not accept these credentials; renew them"),
        403 if said.contains("exceeded quota") => {
            (refused(StoreErrorKind::Full), "raise the quota of the namespace")
        }
        403 if said.contains("being terminated") => {
            (refused(StoreErrorKind::NotWriting("the namespace is being removed".into())), "")
        }
        403 => (
            refused(StoreErrorKind::Denied),
            "give the user a Role with get, list, watch, create, update and delete on leases in coordination.k8s.io",
        ),
        404 if said.starts_with("namespaces") => {
            let name = status.details.as_ref().map_or("", |details| &details.name);
            let why = format!(
                "namespace {name} does not exist in the cluster; check the address, or run `kubectl create namespace {name}`"
            );
            (refused(StoreErrorKind::NotLaidOut(why.into())), "")
        }
        404 => (
            refused(StoreErrorKind::Other),
            "the server does not support leases: it is not a Kubernetes API server, or is older than 1.14",
        ),
        429 => (refused(StoreErrorKind::Unreachable), "the server has too many requests"),
        code if !is_refusal(code) => (
            DriverError::unknown(StoreErrorKind::Unreachable),
            "the server, its etcd or a gateway has failed",
        ),
        _ => (refused(StoreErrorKind::Other), ""),
    };
    let said = if advice.is_empty() { said.clone() } else { format!("{said}; {advice}") };
    failure.because(said)
}

#[test]
fn a_gateway_that_gives_up_leaves_the_outcome_unknown() {
    for (code, is_unknown) in [(408, true), (499, true), (502, true), (504, true), (422, false), (429, false)]
    {
        assert_eq!(status_error(&Status { code, ..Status::default() }).is_unknown(), is_unknown, "{code}");
    }
}
