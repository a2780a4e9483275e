//! Finds the groups of shards in a store that is too large to be listed for each request.
//!
//! A background task lists the whole store, and its result is reused for a few minutes. Only the names of the
//! groups are cached. The console's pages read the state of each group afresh.

use super::Console;
use crate::verbs::status::groups::Group;
use futures_util::StreamExt;
use leasehold::{SharedStore, store::sync::lock};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// The minimum delay between a successful search and the next one.
const REPEAT_AFTER: Duration = Duration::from_mins(5);
/// The minimum delay between a failed search and the next one.
const RETRY_AFTER: Duration = Duration::from_secs(15);

/// The outcome of the latest search.
#[derive(Clone, Default)]
pub(super) enum Progress {
    /// The first search has not ended.
    #[default]
    Searching,
    /// The latest search succeeded.
    Done,
    /// The latest search failed with this message. The names from earlier searches are kept.
    Failed(String),
}

/// A cache of group names that is refreshed in the background, on demand.
#[derive(Default)]
pub(super) struct GroupSearch {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The result of the last successful search.
    names: BTreeSet<String>,
    progress: Progress,
    is_running: bool,
    /// The earliest time for another search, or `None` until the first one has ended.
    next_search_at: Option<Instant>,
}

impl GroupSearch {
    /// Returns the known names that begin with `prefix`, and the outcome of the latest search. Starts a
    /// search in the background if one is due.
    ///
    /// `self` must be `console.group_search`, where the background task records its result.
    pub(super) fn find(
        &self,
        console: &Arc<Console>,
        store: &SharedStore,
        prefix: &str,
    ) -> (Vec<String>, Progress) {
        let mut state = lock(&self.state);
        if !state.is_running && state.next_search_at.is_none_or(|next| next <= Instant::now()) {
            state.is_running = true;
            let console = console.clone();
            let store = store.clone();
            tokio::spawn(async move {
                let result = search(&store, console.sources.time_limit).await;
                console.group_search.record_result(result);
            });
        }
        let names = state.names.iter().filter(|name| name.starts_with(prefix)).cloned().collect();
        (names, state.progress.clone())
    }

    /// Stores the result of a search, and sets the earliest time for the next one.
    fn record_result(&self, result: Result<BTreeSet<String>, String>) {
        let mut state = lock(&self.state);
        state.is_running = false;
        state.next_search_at = Some(Instant::now() + if result.is_ok() { REPEAT_AFTER } else { RETRY_AFTER });
        match result {
            Ok(names) => {
                state.names = names;
                state.progress = Progress::Done;
            }
            Err(why) => state.progress = Progress::Failed(why),
        }
    }
}

/// Lists all leases, and returns the names of the groups among them.
async fn search(store: &SharedStore, page_timeout: Duration) -> Result<BTreeSet<String>, String> {
    let mut pages = store.list_pages("");
    let mut names = BTreeSet::new();
    while let Some(page) =
        timeout(page_timeout, pages.next()).await.map_err(|_| "the store did not answer in time")?
    {
        let page = page.map_err(|error| error.to_string())?;
        names.extend(page.iter().flatten().filter_map(Group::from_marker).map(|group| group.name));
    }
    Ok(names)
}
