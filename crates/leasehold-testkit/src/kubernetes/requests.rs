//! Authenticates, authorizes and routes the requests to the fake Kubernetes API server.

use super::{
    objects::{CreateMode, Objects, UpdateOutcome},
    refusal::{ApiResult, Refusal},
    selector::Selector,
    watch::Watch,
};
use axum::{
    Json, Router,
    body::Body,
    extract::{Query, State},
    http::{HeaderMap, Method, StatusCode, Uri, header::AUTHORIZATION},
    response::{IntoResponse, Response},
};
use leasehold_core::internal::sync::lock;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::watch;

/// How long a watch lasts if the client sets no `timeoutSeconds`.
const DEFAULT_WATCH_TIMEOUT_SECS: u64 = 1_800;

/// The state through which a test restricts and counts the requests on leases, and pauses the server.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// `None` allows every verb.
    allowed_verbs: Mutex<Option<BTreeSet<String>>>,
    /// The number of requests for each verb, including the forbidden ones.
    request_counts: Mutex<BTreeMap<String, u64>>,
    is_paused: watch::Sender<bool>,
}

impl Gate {
    pub(super) fn allow(&self, verbs: &[&str]) {
        let verbs = verbs.iter().map(|verb| (*verb).to_owned()).collect();
        *lock(&self.allowed_verbs) = Some(verbs);
    }

    pub(super) fn request_counts(&self) -> BTreeMap<String, u64> {
        lock(&self.request_counts).clone()
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        self.is_paused.send_replace(is_paused);
    }

    fn allows(&self, verb: &str) -> bool {
        let allowed = lock(&self.allowed_verbs);
        allowed.as_ref().is_none_or(|allowed| allowed.contains(verb))
    }

    /// Counts a request, and refuses it unless its verb is allowed. `name` is empty for a request on the
    /// whole collection.
    fn count_and_authorize(&self, verb: &str, namespace: &str, name: &str) -> ApiResult<()> {
        *lock(&self.request_counts).entry(verb.to_owned()).or_default() += 1;
        if self.allows(verb) { Ok(()) } else { Err(Refusal::forbidden(verb, namespace, name)) }
    }
}

/// The query parameters of a request.
type Parameters = BTreeMap<String, String>;

/// The state that all request handlers share.
struct Server {
    objects: Arc<Objects>,
    gate: Arc<Gate>,
}

pub(super) fn router(objects: Arc<Objects>, gate: Arc<Gate>) -> Router {
    Router::new().fallback(handle_request).with_state(Arc::new(Server { objects, gate }))
}

async fn handle_request(
    State(server): State<Arc<Server>>,
    method: Method,
    uri: Uri,
    Query(parameters): Query<Parameters>,
    headers: HeaderMap,
    body: String,
) -> Response {
    // Hold the request while the server is paused. The wait cannot fail, because `server` owns the sender.
    let _ = server.gate.is_paused.subscribe().wait_for(|is_paused| !is_paused).await;

    let authorization = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    if authorization.and_then(|value| value.strip_prefix("Bearer ")) != Some(super::KubernetesServer::TOKEN) {
        return Refusal::unauthorized().into_response();
    }

    let path: Vec<_> = uri.path().split('/').skip(1).collect();
    let response = match (&method, &path[..]) {
        (&Method::GET, ["version"]) => Ok(Json(version_info()).into_response()),
        (&Method::POST, ["apis", "authorization.k8s.io", "v1", "selfsubjectaccessreviews"]) => {
            server.handle_access_review(&body)
        }
        (_, ["apis", "coordination.k8s.io", "v1", "namespaces", namespace, "leases"]) => {
            server.handle_collection(&method, namespace, &parameters, &body)
        }
        (_, ["apis", "coordination.k8s.io", "v1", "namespaces", namespace, "leases", name]) => {
            server.handle_object(&method, namespace, name, &parameters, &body)
        }
        _ => Err(Refusal::unknown_path()),
    };
    response.unwrap_or_else(Refusal::into_response)
}

fn version_info() -> Value {
    json!({
        "major": "1", "minor": "33", "gitVersion": "v1.33.0", "gitCommit": "", "gitTreeState": "",
        "buildDate": "", "goVersion": "", "compiler": "", "platform": "",
    })
}

/// Returns a query parameter, or the empty string if it is missing.
fn parameter<'a>(parameters: &'a Parameters, name: &str) -> &'a str {
    parameters.get(name).map_or("", String::as_str)
}

/// Parses a JSON request body. An empty body yields `null`.
fn parse_body(body: &str) -> ApiResult<Value> {
    let parsed = if body.is_empty() { Ok(Value::Null) } else { serde_json::from_str(body) };
    parsed.map_err(|error| Refusal::bad_request(format!("the object provided is unrecognized: {error}")))
}

/// Returns the field manager that the client names, or `unknown`.
fn field_manager(parameters: &Parameters) -> &str {
    parameters.get("fieldManager").map_or("unknown", String::as_str)
}

impl Server {
    /// Answers a `SelfSubjectAccessReview`, with which a client asks whether it may use a verb.
    fn handle_access_review(&self, body: &str) -> ApiResult<Response> {
        let mut review = parse_body(body)?;
        let attributes = &review["spec"]["resourceAttributes"];
        let is_about_leases =
            attributes["group"] == "coordination.k8s.io" && attributes["resource"] == "leases";
        let allowed = is_about_leases && self.gate.allows(attributes["verb"].as_str().unwrap_or_default());
        review["status"] = json!({ "allowed": allowed });
        Ok((StatusCode::CREATED, Json(review)).into_response())
    }

    /// Creates a lease for a `POST`. Treats any other method as a watch or a list.
    fn handle_collection(
        &self,
        method: &Method,
        namespace: &str,
        parameters: &Parameters,
        body: &str,
    ) -> ApiResult<Response> {
        if *method == Method::POST {
            return self.handle_create(namespace, parameters, body);
        }
        let selector = Selector::parse(parameter(parameters, "labelSelector"))?;
        if matches!(parameter(parameters, "watch"), "true" | "1") {
            self.handle_watch(namespace, selector, parameters)
        } else {
            self.handle_list(namespace, &selector, parameters)
        }
    }

    fn handle_create(&self, namespace: &str, parameters: &Parameters, body: &str) -> ApiResult<Response> {
        let object = parse_body(body)?;
        self.gate.count_and_authorize("create", namespace, "")?;
        if namespace != "default" {
            return Err(Refusal::unknown_namespace(namespace));
        }
        let mode =
            if parameter(parameters, "dryRun") == "All" { CreateMode::DryRun } else { CreateMode::Persist };
        let created = self.objects.create(object, field_manager(parameters), mode)?;
        Ok((StatusCode::CREATED, Json(created)).into_response())
    }

    fn handle_watch(
        &self,
        namespace: &str,
        selector: Selector,
        parameters: &Parameters,
    ) -> ApiResult<Response> {
        self.gate.count_and_authorize("watch", namespace, "")?;
        let Ok(version) = parameter(parameters, "resourceVersion").parse::<u64>() else {
            return Err(Refusal::bad_request("invalid resourceVersion".into()));
        };
        let timeout_secs =
            parameter(parameters, "timeoutSeconds").parse().unwrap_or(DEFAULT_WATCH_TIMEOUT_SECS);
        let watch = Watch {
            objects: self.objects.clone(),
            selector,
            version,
            timeout: Duration::from_secs(timeout_secs),
            is_bookmark_pending: parameter(parameters, "allowWatchBookmarks") == "true",
        };
        Ok(Body::from_stream(watch.lines()).into_response())
    }

    fn handle_list(
        &self,
        namespace: &str,
        selector: &Selector,
        parameters: &Parameters,
    ) -> ApiResult<Response> {
        self.gate.count_and_authorize("list", namespace, "")?;
        let (version, mut items) = self.objects.list(selector);
        if namespace != "default" {
            items.clear();
        }
        let continue_token = paginate(&mut items, parameters);

        let list = json!({
            "kind": "LeaseList", "apiVersion": "coordination.k8s.io/v1",
            "metadata": { "resourceVersion": version.to_string(), "continue": continue_token },
            "items": items,
        });
        Ok(Json(list).into_response())
    }

    /// Gets, updates or deletes the lease `name`.
    fn handle_object(
        &self,
        method: &Method,
        namespace: &str,
        name: &str,
        parameters: &Parameters,
        body: &str,
    ) -> ApiResult<Response> {
        let verb = match *method {
            Method::GET => "get",
            Method::PUT => "update",
            Method::DELETE => "delete",
            _ => return Err(Refusal::unknown_path()),
        };
        self.gate.count_and_authorize(verb, namespace, name)?;
        if namespace != "default" {
            return Err(Refusal::not_found(name));
        }

        let (status, object) = match verb {
            "get" => (StatusCode::OK, self.objects.get(name)?),
            "update" => match self.objects.update(name, parse_body(body)?, field_manager(parameters))? {
                UpdateOutcome::Created(object) => (StatusCode::CREATED, object),
                UpdateOutcome::Replaced(object) => (StatusCode::OK, object),
            },
            // Only "delete" is left.
            _ => (StatusCode::OK, self.objects.delete(name, &parse_body(body)?)?),
        };
        Ok((status, Json(object)).into_response())
    }
}

/// Cuts `items` down to the requested page. If more pages follow, returns the `continue` token for the next
/// one, which is the name of the last item on this page.
fn paginate(items: &mut Vec<Value>, parameters: &Parameters) -> Option<String> {
    let name_of = |item: &Value| item["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    items.retain(|item| name_of(item).as_str() > parameter(parameters, "continue"));
    items.sort_by_cached_key(name_of);

    // A limit that is missing or zero asks for all items.
    let limit: usize = parameter(parameters, "limit").parse().ok()?;
    if limit == 0 || limit >= items.len() {
        return None;
    }
    items.truncate(limit);
    items.last().map(name_of)
}
