//! Finds the groups, and the leases that matter, in a store that is too large to be listed for each request.
//!
//! A background task lists the whole store, and pages reuse what it has found. Only names and their ranks are
//! kept. The pages read the state of each group and lease afresh.

use super::{
    Console,
    urgency::{self, GroupUrgency, Rank, Urgency},
};
use crate::verbs::status::groups::Group;
use futures_util::StreamExt;
use leasehold::SharedStore;
use leasehold_core::internal::sync::lock;
use std::{
    collections::{BTreeMap, BinaryHeap},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// The minimum pause between two searches.
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// The pause is also this many times as long as the search, so that a large store is not kept busy.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause after a search that has failed.
const MAX_RETRY_PAUSE: Duration = Duration::from_mins(1);
/// How many leases of each urgency are kept. It is more than a page shows, because a filter selects from them.
const MAX_KEPT: usize = 10_000;

/// The outcome of the latest search.
#[derive(Clone, Default)]
pub(super) enum Progress {
    /// The first search has not ended.
    #[default]
    Searching,
    /// The latest search succeeded. It began at this time.
    Done(Instant),
    /// The latest search failed with this message. The findings of the one before are kept.
    Failed(String),
}

/// What a search has found.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) groups: BTreeMap<String, GroupUrgency>,
    /// The leases outside of groups, except for those that were released.
    pub(super) leases: Vec<Rank>,
}

/// The findings of the last search, which is repeated in the background, on demand.
#[derive(Default)]
pub(super) struct Search {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    findings: Arc<Findings>,
    progress: Progress,
    is_running: bool,
    /// The earliest time for another search, or `None` until the first one has ended.
    next_search_at: Option<Instant>,
}

impl Search {
    /// Returns the last findings, and the outcome of the latest search. Starts a search in the background if
    /// one is due.
    ///
    /// `self` must be `console.search`, where the background task records its result.
    pub(super) fn findings(&self, console: &Arc<Console>, store: &SharedStore) -> (Arc<Findings>, Progress) {
        let mut state = lock(&self.state);
        if !state.is_running && state.next_search_at.is_none_or(|next| next <= Instant::now()) {
            state.is_running = true;
            let console = console.clone();
            let store = store.clone();
            tokio::spawn(async move {
                let began_at = Instant::now();
                let result = search(&store, console.sources.time_limit).await;
                console.search.record_result(result, began_at);
            });
        }
        (state.findings.clone(), state.progress.clone())
    }

    /// Stores the result of a search, and sets the earliest time for the next one.
    fn record_result(&self, result: Result<Findings, String>, began_at: Instant) {
        let mut state = lock(&self.state);
        let mut pause = (began_at.elapsed() * PAUSE_FACTOR).max(MIN_PAUSE);
        match result {
            Ok(findings) => {
                state.findings = Arc::new(findings);
                state.progress = Progress::Done(began_at);
            }
            Err(why) => {
                state.progress = Progress::Failed(why);
                pause = pause.min(MAX_RETRY_PAUSE);
            }
        }
        state.is_running = false;
        state.next_search_at = Some(Instant::now() + pause);
    }
}

/// Lists all leases.
async fn search(store: &SharedStore, page_timeout: Duration) -> Result<Findings, String> {
    let mut kept = BTreeMap::<Urgency, BinaryHeap<Rank>>::new();
    let mut keep = |rank: Rank| {
        if rank.urgency != Urgency::Released {
            let ranks = kept.entry(rank.urgency).or_default();
            ranks.push(rank);
            if ranks.len() > MAX_KEPT {
                ranks.pop();
            }
        }
    };
    let mut groups = BTreeMap::new();
    // These are judged at the end, because the lease that marks their group may be on any page.
    let mut possible_shards = Vec::new();

    let mut pages = store.list_pages("");
    while let Some(page) =
        timeout(page_timeout, pages.next()).await.map_err(|_| "the store did not answer in time")?
    {
        for result in page.map_err(|error| error.to_string())? {
            match result {
                Ok(record) => match Group::from_marker(&record) {
                    Some(group) => _ = groups.insert(group.name.clone(), group),
                    None if Group::possible_owners(&record.name).next().is_some() => {
                        possible_shards.push(record);
                    }
                    None => keep(Rank::of(&record)),
                },
                Err(error) => error.lease().cloned().map(Rank::of_unreadable).into_iter().for_each(&mut keep),
            }
        }
        // A store that answers at once would otherwise hold up the pages.
        tokio::task::yield_now().await;
    }

    for record in possible_shards.iter().filter(|record| !urgency::is_in_group(record, &groups, "")) {
        keep(Rank::of(record));
    }
    Ok(Findings {
        groups: urgency::of_groups(&groups, &possible_shards),
        leases: kept.into_values().flatten().collect(),
    })
}
