//! The error responses of the fake Kubernetes API server, with the messages of the real one.

use axum::{
    body::Body,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

/// An error response, as a Kubernetes `Status` object.
#[derive(Debug, Clone)]
pub(super) struct Refusal(Value);

pub(super) type ApiResult<T> = Result<T, Refusal>;

impl Refusal {
    /// Builds the `Status` for an HTTP status code. An empty `reason` and null `details` are omitted.
    fn new(code: u16, reason: &str, message: String, details: Value) -> Self {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": message, "code": code,
        });
        if !reason.is_empty() {
            status["reason"] = reason.into();
        }
        if !details.is_null() {
            status["details"] = details;
        }
        Self(status)
    }

    /// Creates a refusal that concerns the lease `name`, or the whole collection if `name` is empty.
    fn for_lease(code: u16, reason: &str, name: &str, message: String) -> Self {
        let mut details = json!({ "group": "coordination.k8s.io", "kind": "leases" });
        if !name.is_empty() {
            details["name"] = name.into();
        }
        Self::new(code, reason, message, details)
    }

    pub(super) fn not_found(name: &str) -> Self {
        Self::for_lease(404, "NotFound", name, format!("leases.coordination.k8s.io {name:?} not found"))
    }

    pub(super) fn unknown_namespace(name: &str) -> Self {
        let details = json!({ "name": name, "kind": "namespaces" });
        Self::new(404, "NotFound", format!("namespaces {name:?} not found"), details)
    }

    pub(super) fn unknown_path() -> Self {
        Self::new(404, "NotFound", "the server could not find the requested resource".into(), json!({}))
    }

    pub(super) fn already_exists(name: &str) -> Self {
        Self::for_lease(
            409,
            "AlreadyExists",
            name,
            format!("leases.coordination.k8s.io {name:?} already exists"),
        )
    }

    pub(super) fn version_conflict(name: &str) -> Self {
        let cause =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(name, cause)
    }

    fn conflict(name: &str, cause: &str) -> Self {
        let message =
            format!("Operation cannot be fulfilled on leases.coordination.k8s.io {name:?}: {cause}");
        Self::for_lease(409, "Conflict", name, message)
    }

    /// Refuses an update of an object that was removed, and perhaps created again.
    pub(super) fn uid_mismatch(name: &str, expected: &str, actual: &str) -> Self {
        let cause = format!(
            "StorageError: invalid object, Code: 4, Key: /registry/leases/default/{name}, \
             ResourceVersion: 0, AdditionalErrorMsg: \
             Precondition failed: UID in precondition: {expected}, UID in object meta: {actual}"
        );
        Self::conflict(name, &cause)
    }

    /// Refuses a deletion whose precondition does not match the object. `field` is `UID` or
    /// `ResourceVersion`.
    pub(super) fn precondition_failed(name: &str, field: &str, expected: &str, actual: &str) -> Self {
        let likely_cause = if field == "UID" { "been deleted and then recreated" } else { "been modified" };
        let message = format!(
            "Operation cannot be fulfilled on Lease.coordination.k8s.io {name:?}: \
             the {field} in the precondition ({expected}) does not match the {field} in record ({actual}). \
             The object might have {likely_cause}"
        );
        let details = json!({ "name": name, "group": "coordination.k8s.io", "kind": "Lease" });
        Self::new(409, "Conflict", message, details)
    }

    pub(super) fn internal(message: &str) -> Self {
        Self::new(500, "", message.into(), Value::Null)
    }

    /// Refuses an object with an invalid field.
    pub(super) fn invalid(name: &str, field: &str, problem: &str) -> Self {
        let message = format!("Lease.coordination.k8s.io {name:?} is invalid: {field}: {problem}");
        let causes = json!([{ "reason": "FieldValueInvalid", "message": problem, "field": field }]);
        let details =
            json!({ "name": name, "group": "coordination.k8s.io", "kind": "Lease", "causes": causes });
        Self::new(422, "Invalid", message, details)
    }

    /// Refuses an update without a resource version.
    pub(super) fn missing_version(name: &str) -> Self {
        let field = "metadata.resourceVersion";
        let problem = "Invalid value: 0x0: must be specified for an update";
        let message = format!("leases.coordination.k8s.io {name:?} is invalid: {field}: {problem}");
        Self::for_lease(422, "Invalid", name, message)
    }

    pub(super) fn bad_request(message: String) -> Self {
        Self::new(400, "BadRequest", message, Value::Null)
    }

    /// Refuses a watch that starts before the oldest version in the history.
    pub(super) fn version_expired(requested: u64, oldest: u64) -> Self {
        Self::new(410, "Expired", format!("too old resource version: {requested} ({oldest})"), Value::Null)
    }

    pub(super) fn unauthorized() -> Self {
        Self::new(401, "Unauthorized", "Unauthorized".into(), Value::Null)
    }

    /// Refuses a verb that the user may not use. `name` is empty for a request on the whole collection.
    pub(super) fn forbidden(verb: &str, namespace: &str, name: &str) -> Self {
        let quoted_name = if name.is_empty() { String::new() } else { format!(" {name:?}") };
        let message = format!(
            "leases.coordination.k8s.io{quoted_name} is forbidden: User \"test\" cannot {verb} \
             resource \"leases\" in API group \"coordination.k8s.io\" in the namespace {namespace:?}"
        );
        Self::for_lease(403, "Forbidden", name, message)
    }

    pub(super) fn into_value(self) -> Value {
        self.0
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let code = self.0["code"].as_u64().and_then(|code| u16::try_from(code).ok()).unwrap_or(500);
        let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, [(CONTENT_TYPE, "application/json")], Body::from(self.0.to_string())).into_response()
    }
}
