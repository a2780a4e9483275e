//! What the faults do to a request for the database.

use crate::{
    faults::{Active, CLIENT, Host, Kind, millis},
    lock,
};
use leasehold_entity::{
    Storage,
    extension::{self, Failure, Fate, Request, Verb},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// How long a process waits for an answer, as on PostgreSQL.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time enough for a pause or a crash to fall between a request and its answer.
const LATENCY: Duration = Duration::from_millis(4);

pub(crate) struct Database {
    storage: Storage,
    faults: Active,
    /// The key that was written last while no row was bad.
    last_key: Arc<Mutex<Option<Arc<str>>>>,
}

impl Database {
    pub(crate) fn new(storage: Storage, faults: Active) -> Self {
        Self { storage, faults, last_key: Arc::default() }
    }

    /// Its tasks run on the current runtime.
    pub(crate) fn connect(&self, host: Host, seed: u64) -> Storage {
        let (faults, last_key, rng) =
            (self.faults.clone(), self.last_key.clone(), Mutex::new(StdRng::seed_from_u64(seed)));
        extension::intercept(&self.storage, move |request| {
            let bad_row = faults.find(CLIENT, |kind| {
                if let Kind::BadRow { is_rejected } = kind { Some(is_rejected) } else { None }
            });
            let mut last_key = lock(&last_key);
            if bad_row.is_none() && request.verb == Verb::Commit && !request.keys.is_empty() {
                *last_key = request.keys.last().cloned();
            }
            match bad_row.filter(|_| last_key.as_ref().is_some_and(|key| request.keys.contains(key))) {
                Some(true) if request.verb == Verb::Commit => refusal(LATENCY, Failure::Rejected),
                // Like a damaged page.
                Some(false) => refusal(LATENCY, Failure::Unavailable),
                _ => fate(&faults, host, request, &mut lock(&rng)),
            }
        })
    }
}

const fn refusal(answers_after: Duration, failure: Failure) -> Fate {
    Fate { runs_after: None, answers_after, failure: Some(failure) }
}

fn fate(faults: &Active, host: Host, request: &Request, rng: &mut StdRng) -> Fate {
    let unanswered =
        |runs_after| Fate { runs_after, answers_after: RESPONSE_TIMEOUT, failure: Some(Failure::Unknown) };
    if faults.has(host, |kind| kind == Kind::DatabaseDown { hangs: true }) {
        return unanswered(None);
    }
    if faults.has(host, |kind| {
        matches!(kind, Kind::DatabaseDown { .. }) || kind == Kind::DatabaseRefuses(request.verb)
    }) {
        return refusal(LATENCY, Failure::Unavailable);
    }
    let slow = faults.find(host, |kind| {
        let Kind::SlowDatabase { latency, per_row, per_kib, statement_timeout } = kind else { return None };
        Some((
            latency + per_row * request.keys.len() as u32 + per_kib * (request.bytes >> 10) as u32,
            statement_timeout,
        ))
    });
    let (takes, statement_timeout) = slow.unwrap_or((LATENCY, None));
    match statement_timeout {
        Some(limit) if takes > limit => refusal(limit, Failure::Cancelled),
        _ if takes > RESPONSE_TIMEOUT => unanswered(Some(takes)),
        _ if faults.has(host, |kind| kind == Kind::LossyDatabase) && rng.random_bool(0.25) => {
            let runs_after =
                [None, Some(takes), Some(takes + millis(rng, 1..=10_000))][rng.random_range(0..3)];
            Fate { answers_after: takes, ..unanswered(runs_after) }
        }
        _ => Fate { runs_after: Some(takes / 2), answers_after: takes, failure: None },
    }
}
