//! Converts a store entry to a Kubernetes `Lease` object, and back.
//!
//! The object's `spec` is for other clients. leasehold uses the annotations, which include a copy of the
//! spec. If the copy differs from the spec, another client has changed the lease.

use crate::{
    foreign::{self, LeaseholdWrite},
    names, spec,
};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use leasehold_core::{
    LeaseName,
    driver::{Collection, Content, Document, Key, Revision},
    internal::lease,
};
use std::collections::BTreeMap;

/// The label with the collection of an object.
pub(crate) const COLLECTION_LABEL: &str = "leasehold/collection";
/// The label with a hash of the entry's group, for label selectors.
pub(crate) const GROUP_LABEL: &str = "leasehold/group";
/// The annotation with the entry's value, as human-readable text.
const VALUE: &str = "leasehold/value";
/// The annotation with the rest of the document, such as its version and ttl.
const STATE: &str = "leasehold/state";
/// The annotation with the spec as leasehold wrote it.
const SPEC: &str = "leasehold/spec";
/// The annotation with the group of the entry's key, such as a lease's name, if the object has another name.
const NAME: &str = "leasehold/name";
/// The annotation with the item of the entry's key, which is written together with [`NAME`].
const ITEM: &str = "leasehold/item";
const ANNOTATIONS: [&str; 5] = [VALUE, STATE, SPEC, NAME, ITEM];

/// The size limit of all annotations of an object, including their names.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

/// Creates the object for a document, starting from `revision`, the JSON of the existing object (see
/// [`read`]). This sets leasehold's labels and annotations, and the spec of a lease. The rest is kept.
///
/// # Errors
/// The number of bytes by which the annotations exceed the limit.
pub(crate) fn build(key: &Key, content: &Content, revision: Option<&Revision>) -> Result<Lease, usize> {
    let mut object: Lease = revision.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    let metadata = &mut object.metadata;
    metadata.name = Some(names::name(key));
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(COLLECTION_LABEL.into(), key.collection.as_str().into());
    labels.insert(GROUP_LABEL.into(), names::group_label(&key.group));

    let annotations = metadata.annotations.get_or_insert_default();
    let state = Content { value: "".into(), ..content.clone() }.to_json();
    annotations.insert(VALUE.into(), content.value.to_string());
    annotations.insert(STATE.into(), String::from_utf8(state).unwrap_or_default());
    if !names::is_plain(key) {
        annotations.insert(NAME.into(), key.group.to_string());
        annotations.insert(ITEM.into(), key.item.to_string());
    }
    if key.collection == Collection::Lease {
        let spec = spec::build(content, object.spec.as_ref());
        annotations.insert(SPEC.into(), serde_json::to_string(&spec).unwrap_or_default());
        object.spec = Some(spec);
    }

    let size: usize = annotations.iter().map(|(name, text)| name.len() + text.len()).sum();
    if size > MAX_ANNOTATION_BYTES {
        return Err(size - MAX_ANNOTATION_BYTES);
    }
    Ok(object)
}

/// Parses an object into its key, and its document or a description of what is wrong with it. Without the
/// annotation [`NAME`], the key is derived from the object's name.
///
/// The document's revision is the JSON of the object without leasehold's annotations. [`build`] starts from
/// it, so that the next write keeps what other programs have added.
pub(crate) fn read(mut object: Lease) -> (Key, Result<Document, String>) {
    let annotations = take_annotations(&mut object);

    let name = object.metadata.name.as_deref().unwrap_or_default();
    let label = object.metadata.labels.as_ref().and_then(|labels| labels.get(COLLECTION_LABEL));
    let collection = label.and_then(|name| Collection::named(name));
    let key = Key::new(
        collection.unwrap_or(Collection::Lease),
        annotations.get(NAME).map_or(name, String::as_str),
        annotations.get(ITEM).map_or("", String::as_str),
    );
    if names::name(&key) != name {
        let problem = format!("its annotations {NAME} and {ITEM} are those of another object");
        return (Key::new(key.collection, name, ""), Err(problem));
    }

    let content = parse_content(&key, &annotations, &object);
    // The server keeps its own record of field managers, so the next write need not send them back.
    object.metadata.managed_fields = None;
    let revision = serde_json::to_string(&object).map_err(|error| error.to_string());
    let document = content.and_then(|content| Ok(Document { revision: revision?.into(), content }));
    (key, document)
}

/// Removes leasehold's annotations from an object, and returns them.
fn take_annotations(object: &mut Lease) -> BTreeMap<&'static str, String> {
    let Some(annotations) = &mut object.metadata.annotations else { return BTreeMap::new() };
    ANNOTATIONS.into_iter().filter_map(|name| Some((name, annotations.remove(name)?))).collect()
}

/// Parses the content from leasehold's annotations, or derives it from the spec if another client has changed
/// the lease. An error describes what is wrong with the object.
fn parse_content(key: &Key, annotations: &BTreeMap<&str, String>, object: &Lease) -> Result<Content, String> {
    let stored_content = match (annotations.get(VALUE), annotations.get(STATE)) {
        (Some(value), Some(state)) => {
            let state = Content::from_json(state.as_bytes());
            let state = state.map_err(|problem| format!("its annotation {STATE}: {problem}"))?;
            Some(Content { value: value.as_str().into(), ..state })
        }
        (None, None) => None,
        _ => return Err(format!("it has only one of the annotations {VALUE} and {STATE}")),
    };

    if key.collection != Collection::Lease {
        return stored_content.ok_or_else(|| format!("it has no annotation {VALUE}"));
    }
    // The value is parsed only to validate it, so that an error can name the annotation.
    if let Some(content) = &stored_content {
        lease::Lease::from_text(&content.value)
            .map_err(|problem| format!("its annotation {VALUE}: {problem}"))?;
    }

    // A spec that differs from leasehold's copy was written by another client.
    let stored_spec = annotations.get(SPEC).map(|spec| serde_json::from_str::<LeaseSpec>(spec)).transpose();
    let stored_spec =
        stored_spec.map_err(|error| format!("its annotation {SPEC}: {error}"))?.unwrap_or_default();
    let spec = object.spec.clone().unwrap_or_default();
    match stored_content {
        Some(content) if stored_spec == spec => Ok(content),
        stored_content => {
            let name = LeaseName::from_stored(key.group.clone()).map_err(|error| error.to_string())?;
            let our_write = stored_content.map(|content| LeaseholdWrite { content, spec: stored_spec });
            foreign::read(&name, &spec, our_write.as_ref(), foreign::last_write_time(object))
        }
    }
}
