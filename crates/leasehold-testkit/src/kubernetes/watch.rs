//! The watches of the fake Kubernetes API server. A watch sends one event per line until it times out, its
//! version expires, or the client ends it.

use super::{
    objects::{Change, Objects},
    selector::Selector,
};
use futures_util::{Stream, stream};
use serde_json::{Value, json};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// How long before its deadline a watch sends a bookmark with the version that it has reached.
const BOOKMARK_LEAD_TIME: Duration = Duration::from_secs(2);

/// One client's watch of the leases that match a selector.
pub(super) struct Watch {
    pub(super) objects: Arc<Objects>,
    pub(super) selector: Selector,
    /// The client knows all changes up to this version.
    pub(super) version: u64,
    pub(super) timeout: Duration,
    /// Whether the client has asked for bookmarks, and none has been sent yet.
    pub(super) is_bookmark_pending: bool,
}

impl Watch {
    /// Returns the body of the response as a stream, with one or more lines in each item.
    pub(super) fn lines(self) -> impl Stream<Item = Result<String, Infallible>> + Send {
        let changed_rx = self.objects.subscribe();
        let deadline = Instant::now() + self.timeout;
        // The state is `None` after an error event, which must be the last item.
        stream::unfold(Some((self, changed_rx, deadline)), async |state| {
            let (mut watch, mut changed_rx, deadline) = state?;

            loop {
                // Clear the notification before reading, so that any later change ends the wait below.
                changed_rx.borrow_and_update();
                let history = match watch.objects.changes_since(watch.version) {
                    Ok(history) => history,
                    // Like the real server, report an expired version as an event, and end the stream.
                    Err(refusal) => return Some((Ok(line("ERROR", &refusal.into_value())), None)),
                };
                watch.version = history.last().map_or(watch.version, |last| last.version);
                let events: String = history.iter().filter_map(|change| watch.event_line(change)).collect();
                if !events.is_empty() {
                    return Some((Ok(events), Some((watch, changed_rx, deadline))));
                }

                // Wait for the next change. At most one bookmark is sent, shortly before the deadline.
                if watch.is_bookmark_pending {
                    let bookmark_at = deadline - BOOKMARK_LEAD_TIME.min(watch.timeout);
                    if timeout_at(bookmark_at, changed_rx.changed()).await.is_err() {
                        watch.is_bookmark_pending = false;
                        return Some((Ok(watch.bookmark_line()), Some((watch, changed_rx, deadline))));
                    }
                } else if timeout_at(deadline, changed_rx.changed()).await.is_err() {
                    return None;
                }
            }
        })
    }

    /// Formats a bookmark, which tells the client the version from which to resume.
    fn bookmark_line(&self) -> String {
        let bookmark = json!({
            "kind": "Lease", "apiVersion": "coordination.k8s.io/v1",
            "metadata": { "resourceVersion": self.version.to_string(), "creationTimestamp": null },
            "spec": {},
        });
        line("BOOKMARK", &bookmark)
    }

    /// Formats a change, if it concerns this watch. An object that no longer matches the selector is reported
    /// as deleted.
    fn event_line(&self, change: &Change) -> Option<String> {
        let selected = |object: &Option<Value>| object.clone().filter(|object| self.selector.selects(object));
        match (selected(&change.before), selected(&change.after)) {
            (None, None) => None,
            (None, Some(object)) => Some(line("ADDED", &object)),
            (Some(_), Some(object)) => Some(line("MODIFIED", &object)),
            (Some(mut object), None) => {
                object["metadata"]["resourceVersion"] = change.version.to_string().into();
                Some(line("DELETED", &object))
            }
        }
    }
}

/// Formats a watch event as one line of JSON.
fn line(kind: &str, object: &Value) -> String {
    format!("{}\n", json!({ "type": kind, "object": object }))
}
