//! Receives changes through a Kubernetes watch. A subscription uses a single watch for all of its *topics*,
//! the sets of entries that it follows, and filters the events itself.

use crate::{
    error::failure,
    link::Link,
    object::{self, COLLECTION_LABEL},
};
use futures_util::{
    FutureExt, StreamExt,
    stream::{BoxStream, Peekable},
};
use http::StatusCode;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Error,
    api::{ListParams, WatchEvent, WatchParams},
};
use leasehold_core::{
    BootClock, Clock, Moment, StoreErrorKind,
    driver::{Change, Changes, Collection, DriverError, Topic},
};
use std::{collections::BTreeSet, fmt, pin::Pin, sync::Arc, time::Duration};
use tokio::task::JoinSet;

/// How long a watch lasts before it is started again, in seconds. This also detects a silent connection.
const WATCH_TIMEOUT_SECS: u32 = 30;
/// How long a watch may outlive its timeout before the connection is considered dead.
const WATCH_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// A watch that ends sooner than this has failed.
const MIN_WATCH_DURATION: Duration = Duration::from_secs(1);

/// A subscription to the changes of the `Lease` objects in a namespace.
pub struct KubernetesChanges {
    link: Arc<Link>,
    topics: BTreeSet<Topic>,
    /// The resource version up to which all changes were reported. `None`: some changes were missed.
    version: Option<String>,
    /// The running watch; `None` until the next one has started.
    watch: Option<Watch>,
    /// At most one task, which starts the next watch. A plain future would make no progress while the caller
    /// does other work, and could time out because of that.
    next_watch: JoinSet<Result<Watch, DriverError>>,
}

/// One watch request, and its stream of events.
struct Watch {
    /// The resource version from which the watch reports changes.
    version: String,
    events: Peekable<BoxStream<'static, kube::Result<WatchEvent<Lease>>>>,
    started_at: Moment,
    /// The value of [`Link::generation`] when the watch started.
    link_generation: u64,
}

/// What a watch event reports about an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventKind {
    Written,
    Deleted,
}

impl Watch {
    /// Starts a watch from a resource version, or from now on.
    async fn begin(link: Arc<Link>, since: Option<String>) -> Result<Self, DriverError> {
        let version = match since {
            Some(version) => version,
            None => current_version(&link).await?,
        };

        // The selector also matches objects without our label, because a replica may wait for a lease that
        // another client holds.
        let unwatched_collections: Vec<_> = Collection::ALL
            .into_iter()
            .filter(|collection| !collection.is_watched())
            .map(|collection| collection.as_str())
            .collect();
        let params = &WatchParams::default()
            .labels(&format!("{COLLECTION_LABEL} notin ({})", unwatched_collections.join(",")))
            .timeout(WATCH_TIMEOUT_SECS);

        let start_version = &*version;
        let events = link
            .read(move |leases| async move { Ok(leases.watch(params, start_version).await?.boxed()) })
            .await;
        let events = events.map_err(|error| failure(&error))?.peekable();
        Ok(Self { version, events, started_at: BootClock.now(), link_generation: link.generation() })
    }

    /// Whether the watch is overdue and has nothing to read. If an item is ready, the caller was merely slow
    /// to poll.
    fn is_stalled(&mut self) -> bool {
        let max_duration = Duration::from_secs(WATCH_TIMEOUT_SECS.into()) + WATCH_GRACE_PERIOD;
        BootClock.now().since(self.started_at) > max_duration
            && Pin::new(&mut self.events).peek().now_or_never().is_none()
    }
}

impl fmt::Debug for KubernetesChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KubernetesChanges")
            .field("topics", &self.topics)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

impl KubernetesChanges {
    /// Starts watching from the current resource version, with no topics yet.
    pub(crate) async fn begin(link: Arc<Link>) -> Result<Self, DriverError> {
        let watch = Watch::begin(link.clone(), None).await?;
        let version = Some(watch.version.clone());
        Ok(Self { link, topics: BTreeSet::new(), version, watch: Some(watch), next_watch: JoinSet::new() })
    }

    /// Records the resource version of an event, and returns its change if a subscribed topic covers it.
    fn on_event(&mut self, object: Lease, kind: EventKind) -> Option<Change> {
        self.version.clone_from(&object.metadata.resource_version);
        let (key, document) = object::read(object);
        let change = match document {
            Ok(document) if kind == EventKind::Written => Change::Written(key.clone(), document),
            // An object that cannot be parsed is reported like a deleted one. The caller then reads it, and
            // gets the error.
            _ => Change::Removed(key.clone()),
        };
        let is_subscribed = self.topics.iter().any(|topic| topic.covers(&key));
        if is_subscribed { Some(change) } else { None }
    }
}

/// Returns the current resource version.
async fn current_version(link: &Arc<Link>) -> Result<String, DriverError> {
    let params = &ListParams::default().limit(1);
    let list = link
        .read(move |leases| async move { leases.list(params).await })
        .await
        .map_err(|error| failure(&error))?;
    Ok(list.metadata.resource_version.unwrap_or_default())
}

impl Changes for KubernetesChanges {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.topics.extend(add.iter().cloned());
        self.topics.retain(|topic| !remove.contains(topic));
        Ok(())
    }

    async fn next(&mut self) -> Result<Change, DriverError> {
        loop {
            let Some(watch) = &mut self.watch else {
                if self.next_watch.is_empty() {
                    self.next_watch.spawn(Watch::begin(self.link.clone(), self.version.clone()));
                }
                let Some(Ok(result)) = self.next_watch.join_next().await else {
                    return Err(StoreErrorKind::Unreachable.into());
                };
                let watch = self.watch.insert(result?);
                // Without a version to resume from, the new watch has skipped the changes before its start.
                if self.version.is_none() {
                    self.version = Some(watch.version.clone());
                    return Ok(Change::Missed);
                }
                continue;
            };

            let change = match watch.events.next().await {
                Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object))) => {
                    self.on_event(object, EventKind::Written)
                }
                Some(Ok(WatchEvent::Deleted(object))) => self.on_event(object, EventKind::Deleted),
                Some(Ok(WatchEvent::Bookmark(bookmark))) => {
                    self.version = Some(bookmark.metadata.resource_version);
                    None
                }
                // The resource version is too old, which the server reports in an event or as its whole
                // answer. Restart from the current version, and then report `Change::Missed`.
                Some(Ok(WatchEvent::Error(status)) | Err(Error::Api(status)))
                    if status.code == StatusCode::GONE.as_u16() =>
                {
                    self.watch = None;
                    self.version = None;
                    None
                }
                Some(Ok(WatchEvent::Error(status))) => return Err(failure(&Error::Api(status.boxed()))),
                Some(Err(error)) => return Err(failure(&error)),
                // The server has ended the watch at its time limit. The next iteration starts another.
                None if BootClock.now().since(watch.started_at) >= MIN_WATCH_DURATION => {
                    self.watch = None;
                    None
                }
                // The watch ended at once. Fail, rather than restart it in a tight loop.
                None => return Err(StoreErrorKind::Unreachable.into()),
            };
            if let Some(change) = change {
                return Ok(change);
            }
        }
    }

    async fn check(&mut self) -> Result<(), DriverError> {
        // Drop the watch if its connection was replaced, after a timeout or for new credentials. `next` then
        // resumes from the same resource version.
        self.watch.take_if(|watch| watch.link_generation != self.link.generation());
        let is_stalled = self.watch.as_mut().is_some_and(Watch::is_stalled);
        if is_stalled { Err(StoreErrorKind::Unreachable.into()) } else { Ok(()) }
    }
}
