//! What the faults do to a request for the database.

use crate::{
    aim::{self, Moment},
    faults::{Active, CLIENT, Host, Kind, millis},
    lock,
    log::LOG,
};
use leasehold_entity::{
    Storage,
    extension::{self, Failure, Fate, Request, Verb},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::watch;

/// How long a process waits for an answer, as on PostgreSQL.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time enough for a pause or a crash to fall between a request and its answer.
const LATENCY: Duration = Duration::from_millis(4);

/// A database on a PostgreSQL server, of which a run takes a copy in place of SQLite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    /// The address of a superuser, with the name of any database at its end.
    pub(crate) server: String,
    pub(crate) name: String,
    pub(crate) has_upgrade: bool,
}

pub(crate) struct Database {
    storage: Storage,
    faults: Active,
    /// The key that was written last while no row was bad.
    last_key: Arc<Mutex<Option<Arc<str>>>>,
    /// By key: the replica that has last read or written it.
    owners: Arc<Mutex<HashMap<Arc<str>, Host>>>,
}

impl Database {
    pub(crate) fn new(storage: Storage, faults: Active) -> Self {
        Self { storage, faults, last_key: Arc::default(), owners: Arc::default() }
    }

    /// Its tasks run on the current runtime. `changes` tells of each fault that begins or ends.
    pub(crate) fn connect(&self, host: Host, seed: u64, mut changes: watch::Receiver<()>) -> Storage {
        let (storage, faults) = (self.intercept(host, seed), self.faults.clone());
        let own = storage.clone();
        changes.mark_changed();
        tokio::spawn(async move {
            let mut _taken = None;
            while changes.changed().await.is_ok() {
                _taken = has_back_pressure(&faults, host).then(|| extension::fill_room(&own));
            }
        });
        storage
    }

    fn intercept(&self, host: Host, seed: u64) -> Storage {
        let (faults, last_key, rng) =
            (self.faults.clone(), self.last_key.clone(), Mutex::new(StdRng::seed_from_u64(seed)));
        let owners = self.owners.clone();
        extension::intercept(&self.storage, move |request| {
            LOG.with_borrow_mut(|log| log.witness((request.verb as u8, &request.keys, request.bytes)));
            if request.carries.result {
                aim::reach(Moment::TaskEnd);
            } else if request.verb == Verb::Commit && (!request.keys.is_empty() || request.carries.checkpoint)
            {
                aim::reach(Moment::BeforeCommit);
                if has_back_pressure(&faults, host) {
                    aim::reach(Moment::BackPressure);
                }
            }
            lock(&owners).extend(request.keys.iter().map(|key| (key.clone(), host)));
            let receiver = request.carries.receiver.as_ref().and_then(|key| lock(&owners).get(key).copied());
            let receiver = receiver.filter(|owner| *owner != host);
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
                _ => aim_before_answer(request, receiver, fate(&faults, host, request, &mut lock(&rng))),
            }
        })
    }
}

fn has_back_pressure(faults: &Active, host: Host) -> bool {
    faults.has(host, |kind| matches!(kind, Kind::BackPressure { .. }))
}

/// `receiver` is the other replica to which it sends a message.
fn aim_before_answer(request: &Request, receiver: Option<Host>, fate: Fate) -> Fate {
    let moments = [
        (request.carries.receipt, Moment::BeforeReply),
        (request.carries.checkpoint, Moment::AfterSave),
        (receiver.is_some(), Moment::BeforeDelivery),
    ];
    for (_, moment) in
        moments.into_iter().filter(|(is_carried, moment)| *is_carried && aim::is_awaited(*moment))
    {
        if let Some(runs_after) = fate.runs_after.filter(|_| fate.failure.is_none()) {
            tokio::spawn(async move {
                tokio::time::sleep(runs_after + Duration::from_millis(1)).await;
                aim::reach_with(moment, receiver);
            });
        }
    }
    fate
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
    let slow_commit = faults.find(host, |kind| match kind {
        Kind::SlowCommits { latency } | Kind::BackPressure { latency } if request.verb == Verb::Commit => {
            Some((latency, None))
        }
        _ => None,
    });
    let (takes, statement_timeout) = slow_commit.or(slow).unwrap_or((LATENCY, None));
    match statement_timeout {
        Some(limit) if takes > limit => refusal(limit, Failure::Cancelled),
        _ if takes > RESPONSE_TIMEOUT
            || faults.has(host, |kind| kind == Kind::MuteDatabase { hangs: true }) =>
        {
            unanswered(Some(takes))
        }
        _ if faults.has(host, |kind| kind == Kind::MuteDatabase { hangs: false }) => {
            Fate { answers_after: takes, ..unanswered(Some(takes / 2)) }
        }
        _ if faults.has(host, |kind| kind == Kind::LossyDatabase) && rng.random_bool(0.25) => {
            let runs_after =
                [None, Some(takes), Some(takes + millis(rng, 1..=10_000))][rng.random_range(0..3)];
            Fate { answers_after: takes, ..unanswered(runs_after) }
        }
        _ => Fate { runs_after: Some(takes / 2), answers_after: takes, failure: None },
    }
}
