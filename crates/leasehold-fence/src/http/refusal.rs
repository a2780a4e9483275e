//! Error responses for requests that were refused, or that were stopped after their handler had started.

use super::{HIGHEST, OUTCOME, TOKEN};
use ::http::{
    HeaderName, HeaderValue, Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE},
};
use bytes::Bytes;
use http_body_util::Full;
use leasehold_core::{Fence, FencedError, GateGuard, Stale};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::json;

// gRPC status codes, which are needed because gRPC clients ignore the HTTP status.
const INVALID_ARGUMENT: u16 = 3;
const FAILED_PRECONDITION: u16 = 9;
const UNAVAILABLE: u16 = 14;
/// The characters that gRPC requires to be encoded in a message.
const GRPC_MESSAGE_ENCODE_SET: &AsciiSet = &CONTROLS.add(b'%');

/// Why a request was refused or stopped, in a form that can be sent to an HTTP or a gRPC client.
#[derive(Debug)]
pub(super) struct ErrorResponse {
    status: StatusCode,
    grpc_code: u16,
    detail: String,
    /// The fencing token of the request, if it was compared.
    presented: Option<Fence>,
    /// The token that it was compared with.
    highest: Option<Fence>,
    /// Whether the handler had begun, so that the request may have taken effect in part.
    is_outcome_unknown: bool,
}

impl ErrorResponse {
    fn new(status: StatusCode, grpc_code: u16, detail: String) -> Self {
        Self { status, grpc_code, detail, presented: None, highest: None, is_outcome_unknown: false }
    }

    /// Returns the response to a request that needs a fencing token, and has none.
    pub(super) fn missing_token() -> Self {
        let detail = "this request changes a resource that a lease protects: send the fence token of your \
                      term in the headers Fence-Lease and Fence-Token";
        Self::new(StatusCode::PRECONDITION_REQUIRED, INVALID_ARGUMENT, detail.to_owned())
    }

    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, INVALID_ARGUMENT, detail.into())
    }

    fn unavailable(detail: String) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE, detail)
    }

    /// Returns the response to a request whose handler was stopped because its gate, the lock that keeps
    /// newer holders waiting, may no longer be held.
    pub(super) fn gate_lost(guard: &GateGuard) -> Self {
        let cause = if guard.is_removed() { "has lost the gate" } else { "was not reached in time" };
        let detail = format!(
            "the store of the fence marks {cause}, so a newer holder may write now: the request was stopped, \
             and may have been carried out in part"
        );
        Self { is_outcome_unknown: true, ..Self::unavailable(detail) }
    }

    /// Returns the response to a request whose upload was interrupted, because a newer holder waits.
    pub(super) fn interrupted(stale: Stale) -> Self {
        let detail =
            format!("{stale}; the upload was interrupted, and the handler has seen only its beginning");
        Self { detail, is_outcome_unknown: true, ..FencedError::Stale(stale).into() }
    }

    /// Builds the response: a gRPC status if the request's content type is gRPC, and otherwise a problem
    /// document.
    pub(super) fn into_response(self, content_type: Option<&HeaderValue>) -> Response<Full<Bytes>> {
        let Self { status, grpc_code, detail, presented, highest, is_outcome_unknown } = self;
        let is_grpc = content_type.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));

        let mut response = Response::new(Full::default());
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        for (name, fence) in [(TOKEN, presented), (HIGHEST, highest)] {
            if let Some(fence) = fence {
                headers.insert(name, fence.get().into());
            }
        }
        if is_outcome_unknown {
            headers.insert(OUTCOME, HeaderValue::from_static("unknown"));
        }

        if is_grpc {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            headers.insert(HeaderName::from_static("grpc-status"), grpc_code.into());
            let message = utf8_percent_encode(&detail, GRPC_MESSAGE_ENCODE_SET).to_string();
            let message = HeaderValue::from_str(&message).expect("percent signs and ASCII make a header");
            headers.insert(HeaderName::from_static("grpc-message"), message);
            return response;
        }

        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        *response.status_mut() = status;
        // Without a `type`, the title must be that of the status.
        let mut problem =
            json!({ "title": status.canonical_reason(), "status": status.as_u16(), "detail": detail });
        for (name, fence) in [("presented", presented), ("highest", highest)] {
            if let Some(fence) = fence {
                problem[name] = fence.get().into();
            }
        }
        *response.body_mut() = problem.to_string().into();
        response
    }
}

impl From<FencedError> for ErrorResponse {
    fn from(error: FencedError) -> Self {
        let detail = error.to_string();
        match error {
            FencedError::Stale(stale) => Self {
                status: StatusCode::CONFLICT,
                grpc_code: FAILED_PRECONDITION,
                detail,
                presented: Some(stale.presented),
                highest: Some(stale.highest),
                is_outcome_unknown: false,
            },
            // The token is implausibly high, so the request is invalid rather than late.
            FencedError::Stray { presented, highest } => {
                Self { presented: Some(presented), highest: Some(highest), ..Self::bad_request(detail) }
            }
            _ => Self::unavailable(detail),
        }
    }
}
