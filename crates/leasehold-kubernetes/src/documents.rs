//! Implements [`Documents`] on Kubernetes, with one `Lease` object for each *entry*: a lease, a schedule, or
//! any other value that the store keeps under a [`Key`].
//!
//! A change is one request that replaces the object. The server refuses it if the object has changed since it
//! was read. All objects are `Lease`s, so one RBAC rule covers them all.

use crate::{
    changes::KubernetesChanges,
    config::{Config, load_client_config},
    diagnose, error,
    link::{Link, post_params},
    names,
    object::{self, COLLECTION_LABEL, GROUP_LABEL},
};
use futures_util::TryStreamExt;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Error,
    api::{DeleteParams, ListParams, Preconditions},
};
use leasehold_core::{
    Capabilities, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Collection, Connect, Content, Document, Documents, DriverError, Key, ListedDocuments, Pages,
        Revision, Selection, pages_by_cursor,
    },
    internal::{link::Limits, page_size},
};
use std::{
    fmt,
    sync::{Arc, Once},
    time::Duration,
};

/// The maximum size of a note, the bytes that a holder leaves for its successor.
///
/// Encoding a note as text adds a third, which gives about 245 KiB. The rest of the 256 KiB that Kubernetes
/// allows for annotations is left for the lease, and for other programs.
const MAX_NOTE_BYTES: usize = 184 * 1024;

/// The shortest ttl. A busy API server needs a few hundred milliseconds for a renewal, and other clients
/// support only whole seconds.
const MIN_TTL: Duration = Duration::from_secs(1);

/// How soon a watch usually reports a change.
const WAKE_UP_DELAY: Duration = Duration::from_millis(20);

// HTTP status codes, which kube reports as plain numbers.
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;
const GONE: u16 = 410;

/// The `Lease` objects of a namespace.
pub struct KubernetesDocuments {
    link: Arc<Link>,
    address: String,
    capabilities: Capabilities,
    /// Checks the RBAC permissions once. This waits for the first write, because a reader needs fewer of
    /// them.
    rights_check: Once,
}

impl KubernetesDocuments {
    fn namespace(&self) -> &str {
        &self.link.client_config().default_namespace
    }

    fn list_pages<'a>(&'a self, collection: Collection, selection: Selection<'a>) -> Pages<'a, Document> {
        let mut labels = format!("{COLLECTION_LABEL}={}", collection.as_str());
        if let Selection::Group(group) = selection {
            labels = format!("{labels},{GROUP_LABEL}={}", names::group_label(group));
        }
        pages_by_cursor(ListParams::default().labels(&labels), move |params| {
            self.read_page(params.limit(page_size() as u32), selection)
        })
    }

    /// Reads one page. Also returns the parameters for the next page, if there is one.
    async fn read_page(
        &self,
        params: ListParams,
        selection: Selection<'_>,
    ) -> Result<(ListedDocuments, Option<ListParams>), DriverError> {
        let request = &params;
        let (objects, continue_token) =
            match self.link.read(move |leases| async move { leases.list(request).await }).await {
                Ok(page) => (page.items, page.metadata.continue_),
                // The resource version of the first page was compacted. The server offers a token to continue
                // at the current one.
                Err(Error::Api(status))
                    if status.code == GONE
                        && status.metadata.as_ref().is_some_and(|list| list.continue_.is_some()) =>
                {
                    (Vec::new(), status.metadata.and_then(|list| list.continue_))
                }
                Err(error) => return Err(error::failure(&error)),
            };

        let entries = objects.into_iter().map(object::read).filter(|(key, _)| selection.covers(&key.group));
        let documents = entries.map(|(key, document)| {
            let document = document.map_err(|problem| self.corrupt_error(&key, problem));
            (key, document)
        });
        let next_params =
            continue_token.filter(|token| !token.is_empty()).map(|token| params.continue_token(&token));
        Ok((documents.collect(), next_params))
    }

    fn corrupt_error(&self, key: &Key, problem: String) -> DriverError {
        DriverError::corrupt(self.name(key), problem)
    }
}

impl fmt::Debug for KubernetesDocuments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KubernetesDocuments").field(&self.address).finish()
    }
}

impl Documents for KubernetesDocuments {
    type Changes = KubernetesChanges;

    fn address(&self) -> &str {
        &self.address
    }

    fn name(&self, key: &Key) -> String {
        format!("lease {} of the namespace {}", names::name(key), self.namespace())
    }

    fn limits(&self) -> Option<&Limits> {
        Some(self.link.limits())
    }

    fn renewed(&self, document: &Document) -> Option<u64> {
        crate::foreign::last_renewal_time(document)
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.link.time()
    }

    async fn read(&self, key: &Key) -> Result<Option<Document>, DriverError> {
        let name = &*names::name(key);
        let result = self.link.read(move |leases| async move { leases.get_opt(name).await }).await;
        let Some(object) = result.map_err(|error| error::failure(&error))? else { return Ok(None) };
        let (stored_key, document) = object::read(object);
        if stored_key != *key {
            return Err(self.corrupt_error(key, format!("it belongs to another entry, {stored_key}")));
        }
        document.map(Some).map_err(|problem| self.corrupt_error(key, problem))
    }

    async fn write(
        &self,
        key: &Key,
        content: &Content,
        revision: Option<&Revision>,
    ) -> Result<Option<Revision>, DriverError> {
        let object =
            object::build(key, content, revision).map_err(|excess| too_large_error(content, excess))?;
        let name = names::name(key);
        let request = self.link.change(|leases| async move {
            match revision {
                Some(_) => leases.replace(&name, &post_params(), &object).await,
                None => leases.create(&post_params(), &object).await,
            }
        });
        let result = request.await;

        // Check the permissions after the first write that the server has answered, even with an error.
        if matches!(result, Ok(_) | Err(Error::Api(_))) {
            self.rights_check
                .call_once(|| diagnose::warn_of_missing_rights(self.link.clone(), self.address.clone()));
        }

        match result {
            Ok(object) => {
                let (_, document) = object::read(object);
                // The cluster may modify an object as it stores it. If the result cannot be parsed, the write
                // has still happened, so the error must not be reported as a refusal.
                let document =
                    document.map_err(|problem| self.corrupt_error(key, problem).with_unknown(true));
                Ok(Some(document?.revision))
            }
            // Another writer has created or changed the object. `None` reports that the condition failed.
            Err(Error::Api(status)) if status.code == CONFLICT => Ok(None),
            // The object was removed in the meantime.
            Err(Error::Api(status)) if status.code == NOT_FOUND && revision.is_some() => Ok(None),
            Err(error) => Err(error::failure(&error)),
        }
    }

    async fn remove(&self, key: &Key, document: &Document) -> Result<bool, DriverError> {
        // A revision is the JSON of the object as it was read.
        let metadata = serde_json::from_str::<Lease>(&document.revision).unwrap_or_default().metadata;
        let preconditions = Preconditions { resource_version: metadata.resource_version, uid: metadata.uid };
        let params = DeleteParams::default().preconditions(preconditions);
        let name = names::name(key);
        match self.link.change(|leases| async move { leases.delete(&name, &params).await }).await {
            Ok(_) => Ok(true),
            Err(Error::Api(status)) if matches!(status.code, NOT_FOUND | CONFLICT) => Ok(false),
            Err(error) => Err(error::failure(&error)),
        }
    }

    async fn list(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<ListedDocuments, DriverError> {
        self.list_pages(collection, selection).try_concat().await
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a, Document> {
        self.list_pages(collection, Selection::Prefix(prefix))
    }

    async fn changes(&self) -> Result<KubernetesChanges, DriverError> {
        KubernetesChanges::begin(self.link.clone()).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::findings(&self.link).await
    }
}

/// Returns the scheme, host and port of a URL, without any credentials in it.
fn server_url(url: &http::Uri) -> Option<String> {
    let scheme = url.scheme_str()?;
    let host = url.authority()?.as_str().rsplit('@').next()?;
    Some(format!("{scheme}://{host}"))
}

/// Returns the error for content that exceeds the size limit of annotations by `excess` bytes.
fn too_large_error(content: &Content, excess: usize) -> StoreErrorKind {
    let what = match &content.attachment {
        Some(note) => format!("the note of {} bytes for the next holder", note.len()),
        None => "the entry".to_owned(),
    };
    StoreErrorKind::Config(
        format!(
            "{what} is too large by {excess} bytes: Kubernetes allows 256 KiB of annotations on an object; a \
             note of up to {} KiB always fits",
            MAX_NOTE_BYTES / 1024
        )
        .into(),
    )
}

impl Connect for KubernetesDocuments {
    type Config = Config;

    const KIND: &'static str = "kubernetes";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.to_string()
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let client_config = load_client_config(config).await?;
        let address =
            Config { namespace: Some(client_config.default_namespace.clone()), ..config.clone() }.to_string();
        let link = Arc::new(Link::new(config, client_config));
        diagnose::check_namespace(&link).await?;

        let mut capabilities = Capabilities::new(Self::KIND, Reach::Network, Durability::PowerLoss);
        capabilities.server = server_url(&link.client_config().cluster_url);
        capabilities.min_ttl = MIN_TTL;
        capabilities.max_note = MAX_NOTE_BYTES;
        capabilities.wake_up = WAKE_UP_DELAY;
        Ok(Self { link, address, capabilities, rights_check: Once::new() })
    }
}
