//! A watch: sends one change per line until the client ends it.

use super::{
    objects::{Change, Objects},
    selector::Selector,
};
use futures_util::{Stream, stream};
use serde_json::{Value, json};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// This long before its end, a watch sends a bookmark with the version that it has reached.
const BOOKMARK: Duration = Duration::from_secs(2);

pub(super) struct Watch {
    pub(super) objects: Arc<Objects>,
    pub(super) selector: Selector,
    /// The client knows all changes up to this version.
    pub(super) version: u64,
    pub(super) lasts: Duration,
    pub(super) bookmarks: bool,
}

impl Watch {
    /// The lines, some at a time.
    pub(super) fn lines(self) -> impl Stream<Item = Result<String, Infallible>> + Send {
        let changes = self.objects.changes();
        let ends = Instant::now() + self.lasts;
        stream::unfold(Some((self, changes, ends)), async |watching| {
            let (mut watch, mut changes, ends) = watching?;
            loop {
                changes.borrow_and_update();
                let history = match watch.objects.since(watch.version) {
                    Ok(history) => history,
                    // The real server also reports this in the body of the answer.
                    Err(refusal) => return Some((Ok(line("ERROR", &refusal.into_value())), None)),
                };
                watch.version = history.last().map_or(watch.version, |last| last.version);
                let lines: String = history.iter().filter_map(|change| watch.event_line(change)).collect();
                if !lines.is_empty() {
                    return Some((Ok(lines), Some((watch, changes, ends))));
                }
                if std::mem::take(&mut watch.bookmarks) {
                    if timeout_at(ends - BOOKMARK.min(watch.lasts), changes.changed()).await.is_err() {
                        let mark = json!({
                            "kind": "Lease", "apiVersion": "coordination.k8s.io/v1",
                            "metadata": { "resourceVersion": watch.version.to_string(), "creationTimestamp": null }, "spec": {},
                        });
                        return Some((Ok(line("BOOKMARK", &mark)), Some((watch, changes, ends))));
                    }
                    watch.bookmarks = true;
                } else if timeout_at(ends, changes.changed()).await.is_err() {
                    return None;
                }
            }
        })
    }

    /// An object that no longer matches the selector is reported as deleted.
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

fn line(kind: &str, object: &Value) -> String {
    format!("{}\n", json!({ "type": kind, "object": object }))
}
