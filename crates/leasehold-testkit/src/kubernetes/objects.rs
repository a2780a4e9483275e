//! The storage of the fake Kubernetes API server: its `Lease` objects, and the history of their changes.
//!
//! As on the real server, one counter versions all objects. Each change increments it, and stores it as the
//! object's `resourceVersion`. An update must name the object's current version, which makes it a
//! compare-and-swap.

use super::{
    refusal::{ApiResult, Refusal},
    rules,
    selector::Selector,
};
use leasehold_core::{AttemptId, SystemWallClock, WallClock, internal::sync::lock};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use tokio::sync::watch;

const API_VERSION: &str = "coordination.k8s.io/v1";

/// All leases of the one namespace.
#[derive(Debug, Default)]
pub(super) struct Objects {
    state: Mutex<State>,
    /// Wakes the watches after each change.
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    objects: BTreeMap<String, Value>,
    /// The current version. Each change increments it, and so does discarding the history.
    version: u64,
    history: Vec<Arc<Change>>,
    /// Changes up to this version are no longer available to watches.
    compacted_version: u64,
}

/// One change of an object. `before` is `None` for a creation, and `after` for a deletion.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) version: u64,
    pub(super) before: Option<Value>,
    pub(super) after: Option<Value>,
}

/// Whether a new object is stored, or only validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CreateMode {
    Persist,
    DryRun,
}

/// The outcome of a successful update, with the object as it is now stored.
#[derive(Debug)]
pub(super) enum UpdateOutcome {
    Created(Value),
    Replaced(Value),
}

impl Objects {
    pub(super) fn get(&self, name: &str) -> ApiResult<Value> {
        lock(&self.state).objects.get(name).cloned().ok_or_else(|| Refusal::not_found(name))
    }

    /// Returns the current version, and the objects that match `selector`.
    pub(super) fn list(&self, selector: &Selector) -> (u64, Vec<Value>) {
        let state = lock(&self.state);
        (state.version, state.objects.values().filter(|object| selector.selects(object)).cloned().collect())
    }

    /// Creates an object. `manager` is the client's name, for `managedFields`.
    pub(super) fn create(&self, mut object: Value, manager: &str, mode: CreateMode) -> ApiResult<Value> {
        let name = object_name(&object);
        if !str_or_empty(&object["metadata"]["resourceVersion"]).is_empty() {
            return Err(Refusal::internal("resourceVersion should not be set on objects to be created"));
        }
        rules::check(&object)?;

        let mut state = lock(&self.state);
        if state.objects.contains_key(&name) {
            return Err(Refusal::already_exists(&name));
        }

        object["metadata"]["uid"] = random_uid().into();
        object["metadata"]["creationTimestamp"] = now_rfc3339().into();
        add_server_fields(&mut object, manager);
        if mode == CreateMode::DryRun {
            return Ok(object);
        }
        Ok(self.put(&mut state, object))
    }

    /// Replaces an object if its version matches, or creates it if it is missing. If `object` has a uid, an
    /// object with that uid must already exist.
    pub(super) fn update(&self, name: &str, mut object: Value, manager: &str) -> ApiResult<UpdateOutcome> {
        if object_name(&object) != name {
            let message = format!(
                "the name of the object ({}) does not match the name on the URL ({name})",
                object_name(&object)
            );
            return Err(Refusal::bad_request(message));
        }
        rules::check(&object)?;

        let mut state = lock(&self.state);
        let metadata_field = |field: &str| str_or_empty(&object["metadata"][field]).to_owned();
        let version = metadata_field("resourceVersion");
        let uid = metadata_field("uid");
        let Some(before) = state.objects.get(name) else {
            // An update may create a lease, unless it names a uid.
            if !uid.is_empty() {
                return Err(Refusal::uid_mismatch(name, &uid, ""));
            }
            object["metadata"]["resourceVersion"] = "".into();
            drop(state);
            return self.create(object, manager, CreateMode::Persist).map(UpdateOutcome::Created);
        };

        let metadata = &before["metadata"];
        if !uid.is_empty() && metadata["uid"] != *uid {
            return Err(Refusal::uid_mismatch(name, &uid, str_or_empty(&metadata["uid"])));
        }
        if version.is_empty() {
            return Err(Refusal::missing_version(name));
        }
        if metadata["resourceVersion"] != *version {
            return Err(Refusal::version_conflict(name));
        }

        // The server owns these fields, so a client cannot change them.
        for field in ["uid", "creationTimestamp", "managedFields"] {
            object["metadata"][field] = metadata[field].clone();
        }
        add_server_fields(&mut object, manager);
        // An update that changes nothing gets no new version, and wakes no watch.
        if *before == object {
            return Ok(UpdateOutcome::Replaced(object));
        }
        Ok(UpdateOutcome::Replaced(self.put(&mut state, object)))
    }

    /// Deletes an object if it meets the preconditions in `options`, and returns a `Status` object.
    pub(super) fn delete(&self, name: &str, options: &Value) -> ApiResult<Value> {
        let mut state = lock(&self.state);
        let before = state.objects.get(name).ok_or_else(|| Refusal::not_found(name))?;
        for (field, title) in [("uid", "UID"), ("resourceVersion", "ResourceVersion")] {
            let expected = &options["preconditions"][field];
            let actual = &before["metadata"][field];
            if !expected.is_null() && expected != actual {
                return Err(Refusal::precondition_failed(
                    name,
                    title,
                    str_or_empty(expected),
                    str_or_empty(actual),
                ));
            }
        }

        let details = json!({
            "name": name, "group": "coordination.k8s.io", "kind": "leases", "uid": before["metadata"]["uid"],
        });
        let removed = state.objects.remove(name);
        self.record_change(&mut state, removed, None);
        Ok(json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details,
        }))
    }

    /// Returns the changes after a version. Fails if some of them have been discarded.
    pub(super) fn changes_since(&self, version: u64) -> ApiResult<Vec<Arc<Change>>> {
        let state = lock(&self.state);
        if version < state.compacted_version {
            return Err(Refusal::version_expired(version, state.compacted_version));
        }
        Ok(state.history.iter().filter(|change| change.version > version).cloned().collect())
    }

    /// Returns a receiver that is notified after each change, and when the history is discarded.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Discards the history, so that every watch fails and its client must list again.
    pub(super) fn forget_history(&self) {
        let mut state = lock(&self.state);
        // Skip a version, so that even a watch that is up to date counts as too old.
        state.version += 1;
        state.compacted_version = state.version;
        state.history.clear();
        drop(state);
        self.changed.send_replace(());
    }

    /// Stores an object under the next version, and returns it with that version set.
    fn put(&self, state: &mut State, mut object: Value) -> Value {
        object["metadata"]["resourceVersion"] = (state.version + 1).to_string().into();
        let before = state.objects.insert(object_name(&object), object.clone());
        self.record_change(state, before, Some(object.clone()));
        object
    }

    /// Increments the version, appends the change to the history, and wakes the watches.
    fn record_change(&self, state: &mut State, before: Option<Value>, after: Option<Value>) {
        state.version += 1;
        state.history.push(Arc::new(Change { version: state.version, before, after }));
        self.changed.send_replace(());
    }
}

fn object_name(object: &Value) -> String {
    str_or_empty(&object["metadata"]["name"]).to_owned()
}

/// Returns a JSON string, or the empty string for a missing value or another type.
fn str_or_empty(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns 128 random bits in the 8-4-4-4-12 format of a UUID.
fn random_uid() -> String {
    let hex = AttemptId::random().to_hex();
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn now_rfc3339() -> String {
    humantime::format_rfc3339_seconds(SystemWallClock.time()).to_string()
}

/// Adds the fields that the real server sets on each object.
fn add_server_fields(object: &mut Value, manager: &str) {
    object["kind"] = "Lease".into();
    object["apiVersion"] = API_VERSION.into();
    object["metadata"]["namespace"] = "default".into();
    let mut managed_fields = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    if !managed_fields.iter().any(|field| field["manager"] == *manager) {
        managed_fields.push(json!({
            "manager": manager, "operation": "Update", "apiVersion": API_VERSION, "time": now_rfc3339(),
            "fieldsType": "FieldsV1", "fieldsV1": { "f:spec": {} },
        }));
        object["metadata"]["managedFields"] = managed_fields.into();
    }
}
