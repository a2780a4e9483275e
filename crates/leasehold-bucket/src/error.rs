//! Classifies failed requests: why they failed, and whether they may have been carried out.

use http::{Response, StatusCode};
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, root_cause},
    internal::error::chain,
};
use leasehold_net::{is_refusal, unreachable, untrusted};
use object_store::{
    Error,
    client::{HttpError, HttpErrorKind},
};
use std::error::Error as _;

/// The length of an HTTP status code.
const STATUS_DIGITS: usize = 3;

const PERMISSION_ADVICE: &str = "the store's user needs permission to read, write and delete the objects \
                                 below the prefix, and to list the bucket";

/// Carries a failure to get credentials through `object_store`. No request was sent.
#[derive(Debug, thiserror::Error)]
#[error("no credentials")]
pub(crate) struct NoCredentials(pub(crate) DriverError);

/// The error for a bucket in another region.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bucket is in the region {0}; add region={0} to the address")]
pub(crate) struct WrongRegion(String);

impl WrongRegion {
    /// Returns the bucket's actual region if `error` was caused by a `WrongRegion`.
    pub(crate) fn of(error: &DriverError) -> Option<String> {
        let StoreErrorKind::Config(description) = error.kind() else { return None };
        // A `DriverError` keeps only the text of this error, so the region is parsed back from it.
        let (region, _) = description.strip_prefix("the bucket is in the region ")?.split_once(';')?;
        Some(region.to_owned())
    }

    /// Returns this error if the response reports it.
    pub(crate) fn from_response(response: &Response<impl AsRef<[u8]>>) -> Option<Self> {
        let body = || str::from_utf8(response.body().as_ref()).unwrap_or_default();
        let is_wrong_region = match response.status() {
            StatusCode::MOVED_PERMANENTLY | StatusCode::TEMPORARY_REDIRECT => true,
            StatusCode::BAD_REQUEST => xml_element(body(), "Code") == Some("AuthorizationHeaderMalformed"),
            _ => false,
        };
        if !is_wrong_region {
            return None;
        }
        let header_region =
            response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        let region = header_region.or_else(|| xml_element(body(), "Region"))?;
        Some(Self(region.to_owned()))
    }
}

/// S3's error codes for access keys that are wrong, revoked or expired. Some come with the status 400.
const BAD_KEY_CODES: [&str; 6] = [
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "InvalidTokenId",
    "SignatureDoesNotMatch",
    "TokenRefreshRequired",
];

/// Whether the response refuses the access keys themselves, as opposed to a missing permission.
pub(crate) fn refuses_keys(response: &Response<impl AsRef<[u8]>>) -> bool {
    let code = || xml_element(str::from_utf8(response.body().as_ref()).ok()?, "Code");
    response.status().is_client_error() && code().is_some_and(|code| BAD_KEY_CODES.contains(&code))
}

/// Returns the text of the first element called `name` in an XML response.
fn xml_element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(text, _)| text)
}

fn is_bucket_missing(error: &Error) -> bool {
    xml_element(&root_cause(error), "Code") == Some("NoSuchBucket")
}

/// Whether an object is missing, but not its bucket.
pub(crate) fn is_missing(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. }) && !is_bucket_missing(error)
}

/// Whether the condition of a write did not hold.
pub(crate) fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Precondition { .. } | Error::AlreadyExists { .. }) && !is_bucket_missing(error)
}

/// Converts the error for invalid environment variables, such as an access key without its secret.
pub(crate) fn config_error(error: &Error) -> DriverError {
    let description = root_cause(error);
    StoreErrorKind::Config(format!("the AWS_… environment variables are not usable: {description}").into())
        .into()
}

/// Converts the error of a request to a [`DriverError`].
///
/// The outcome is marked as unknown unless the request was rejected or never sent. Reads change nothing, so
/// their callers clear that mark with `with_unknown(false)`.
pub(crate) fn failure(error: &Error) -> DriverError {
    if let Some(NoCredentials(why)) = chain(error).find_map(|cause| cause.downcast_ref()) {
        return why.clone();
    }
    if let Some(error) = chain(error).find_map(|cause| cause.downcast_ref::<HttpError>()) {
        return transport_error(error);
    }

    // Only the root cause, the service's response, is inspected. The errors around it contain the name of the
    // object, which may be any text.
    let text = root_cause(error);
    let status = text.split_once("status code: ").map_or("", |(_, status)| status);
    let code = xml_element(&text, "Code").unwrap_or_default();
    let description = describe_response(&text, status, code);

    let refused = |kind, description| DriverError::refused(kind).because(description);
    match error {
        _ if code == "NoSuchBucket" => {
            let why = "the bucket does not exist; create it, or use another one";
            DriverError::refused(StoreErrorKind::NotLaidOut(why.into()))
        }
        _ if code == "XMinioInvalidObjectName" => {
            let why =
                "MinIO allows at most 255 bytes for a name once it is percent-encoded; use a shorter name";
            refused(StoreErrorKind::Config(why.into()), description)
        }

        // For list requests, `object_store` reports a denial only in the text of the error.
        _ if status.starts_with("403") || status.starts_with("401") || BAD_KEY_CODES.contains(&code) => {
            let has_specific_cause = !matches!(code, "" | "AccessDenied");
            refused(
                StoreErrorKind::Denied,
                if has_specific_cause { description } else { format!("{description}; {PERMISSION_ADVICE}") },
            )
        }
        Error::NotImplemented { .. } | Error::NotSupported { .. } => refused(
            StoreErrorKind::Config("this kind of store has no conditional writes".into()),
            description,
        ),
        // Throttling is transient, so it is reported as `Unreachable`, which callers retry.
        _ if status.starts_with("429") => refused(StoreErrorKind::Unreachable, description),
        // Any other status that proves that the request was not carried out.
        _ if status.get(..STATUS_DIGITS).and_then(|digits| digits.parse().ok()).is_some_and(is_refusal) => {
            refused(StoreErrorKind::Other, description)
        }
        // The service is overloaded, or has failed.
        _ => DriverError::unknown(StoreErrorKind::Unreachable).because(description),
    }
}

/// Summarizes an error response. `status` is the part of `text` from the HTTP status on, and `code` is S3's
/// error code. Either is empty if the response lacks it.
///
/// The whole text is never quoted, because the response to a wrong signature repeats all that was signed.
fn describe_response(text: &str, status: &str, code: &str) -> String {
    if let Some(message) = xml_element(text, "Message") {
        return format!("{code}: {}", message.trim_end_matches('.'));
    }
    if status.starts_with("400") && status.contains("HTTPS") {
        return "the service accepts only encrypted connections; write https:// in the endpoint".to_owned();
    }
    if !code.is_empty() {
        return code.to_owned();
    }
    match status.get(..STATUS_DIGITS) {
        Some(digits) => format!("the service answered with the status {digits}"),
        None => "the service answered with an error".to_owned(),
    }
}

/// Converts an error of the HTTP transport. If a connection broke or timed out, the outcome is unknown.
fn transport_error(error: &HttpError) -> DriverError {
    let description = root_cause(error);
    if let Some(kind) = untrusted(&description) {
        return DriverError::refused(kind);
    }
    if error.source().is_some_and(|source| source.is::<WrongRegion>()) {
        return DriverError::refused(StoreErrorKind::Config(description.into()));
    }
    let is_unknown = error.kind() != HttpErrorKind::Connect;
    DriverError::refused(StoreErrorKind::Unreachable)
        .with_unknown(is_unknown)
        .because(unreachable(description))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, region: Option<&str>, body: &'static str) -> Response<&'static str> {
        let mut response = Response::builder().status(status);
        if let Some(region) = region {
            response = response.header("x-amz-bucket-region", region);
        }
        response.body(body).unwrap()
    }

    #[test]
    fn extracts_region_from_wrong_region_responses() {
        let malformed = "<Error><Code>AuthorizationHeaderMalformed</Code><Message>the region 'us-east-1' is wrong</Message>\
                         <Region>eu-west-1</Region></Error>";
        for (response, region) in [
            (response(301, Some("eu-west-1"), ""), Some("eu-west-1")),
            (response(400, None, malformed), Some("eu-west-1")),
            (response(400, Some("eu-west-1"), "<Error><Code>InvalidRequest</Code></Error>"), None),
            (response(200, Some("eu-west-1"), ""), None),
        ] {
            assert_eq!(
                WrongRegion::from_response(&response),
                region.map(|region| WrongRegion(region.to_owned()))
            );
        }
    }

    #[test]
    fn a_gateway_that_gives_up_leaves_the_outcome_unknown() {
        for (status, is_unknown) in [(408, true), (499, true), (502, true), (400, false), (429, false)] {
            let source = format!("Server returned non-2xx status code: {status}").into();
            assert_eq!(failure(&Error::Generic { store: "S3", source }).is_unknown(), is_unknown, "{status}");
        }
    }

    #[test]
    fn signature_error_omits_the_signed_request() {
        let body = "Server returned non-2xx status code: 403 Forbidden: <Error><Code>SignatureDoesNotMatch</Code><Message>It does \
                    not match.</Message><CanonicalRequest>x-amz-security-token:canary</CanonicalRequest></Error>";
        let error = failure(&Error::PermissionDenied { path: "p".to_owned(), source: body.into() });
        let error = error.into_store_error(leasehold_core::Verb::Acquire, "s3://b/p", None);
        assert!(error.to_string().ends_with("SignatureDoesNotMatch: It does not match"), "{error}");
        assert!(!format!("{error} {error:?}").contains("canary"), "{error:?}");
    }

    #[test]
    fn object_name_does_not_affect_classification() {
        let path = "lease/NoSuchBucket status code: 403".to_owned();
        let response = |code| {
            format!("Server returned non-2xx status code: 404 Not Found: <Error><Code>{code}</Code></Error>")
        };
        let missing = |code| Error::NotFound { path: path.clone(), source: response(code).into() };
        assert!(is_missing(&missing("NoSuchKey")) && !is_missing(&missing("NoSuchBucket")));
        let taken = Error::AlreadyExists { path: path.clone(), source: "status code: 412".into() };
        assert!(is_conflict(&taken));
        let busy = Error::Precondition { path, source: "status code: 503 Slow Down".into() };
        assert!(failure(&busy).is_unknown());
    }
}
