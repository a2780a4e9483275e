//! Applies the active faults to the requests that a process sends to the database of entities.
//!
//! An interceptor gives each request a [`Fate`]: whether and when it is executed, and which answer its sender
//! gets. It also reports the critical steps ([`Moment`]s) around a commit, at which further faults may begin.

use crate::{
    aim,
    faults::{ActiveFaults, CLIENT, Host, Kind, random_millis},
    lock,
    log::LOG,
    moment::Moment,
};
use leasehold_entity::{
    Storage,
    extension::{self, Failure, Fate, Request, Verb},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::watch;

/// How long a process waits for an answer, as on PostgreSQL.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The latency without faults. It lets a pause or a crash fall between a request and its answer.
const LATENCY: Duration = Duration::from_millis(4);
/// The share of requests that a `LossyDatabase` fault affects.
const LOSS_PROBABILITY: f64 = 0.25;

/// The database that all simulated processes share.
pub(crate) struct Database {
    storage: Storage,
    faults: ActiveFaults,
    /// The last key that was written while no `BadRow` fault was active. That fault applies to this key.
    last_key: Arc<Mutex<Option<Arc<str>>>>,
    /// The replica that has last read or written each key.
    owners: Arc<Mutex<HashMap<Arc<str>, Host>>>,
}

impl Database {
    pub(crate) fn new(storage: Storage, faults: ActiveFaults) -> Self {
        Self { storage, faults, last_key: Arc::default(), owners: Arc::default() }
    }

    /// Returns the storage of one process, and spawns a task on the current runtime that applies
    /// back-pressure faults to it. `fault_changes` signals each fault that begins or ends.
    pub(crate) fn connect(&self, host: Host, seed: u64, mut fault_changes: watch::Receiver<()>) -> Storage {
        let storage = self.intercept(host, seed);
        let faults = self.faults.clone();
        let task_storage = storage.clone();

        // While a back-pressure fault is active, reserve the whole budget for uncommitted changes.
        fault_changes.mark_changed();
        tokio::spawn(async move {
            let mut _reservation = None;
            while fault_changes.changed().await.is_ok() {
                _reservation = if has_back_pressure(&faults, host) {
                    Some(extension::fill_room(&task_storage))
                } else {
                    None
                };
            }
        });
        storage
    }

    /// Wraps the storage, so that each request of `host` is subject to the active faults.
    fn intercept(&self, host: Host, seed: u64) -> Storage {
        let faults = self.faults.clone();
        let last_key = self.last_key.clone();
        let rng = Mutex::new(StdRng::seed_from_u64(seed));
        let owners = self.owners.clone();
        extension::intercept(&self.storage, move |request| {
            LOG.with_borrow_mut(|log| log.add_to_digest((request.verb as u8, &request.keys, request.bytes)));
            report_moments_before_request(&faults, host, request);

            lock(&owners).extend(request.keys.iter().map(|key| (key.clone(), host)));
            // If the request commits a message to an entity on another replica, a fault may target that one.
            let receiver_host =
                request.carries.receiver.as_ref().and_then(|key| lock(&owners).get(key).copied());
            let remote_receiver = receiver_host.filter(|owner| *owner != host);

            let mut last_key = lock(&last_key);
            if let Some(failure) = check_bad_row(&faults, request, &mut last_key) {
                return refusal(LATENCY, failure);
            }

            let fate = decide_fate(&faults, host, request, &mut lock(&rng));
            schedule_moments_before_answer(request, remote_receiver, &fate);
            fate
        })
    }
}

/// Returns the failure that a `BadRow` fault causes for this request, if any.
///
/// The bad row is the last one written before the fault began. So while no such fault is active, this records
/// the last key of each commit in `last_key`.
fn check_bad_row(
    faults: &ActiveFaults,
    request: &Request,
    last_key: &mut Option<Arc<str>>,
) -> Option<Failure> {
    let is_commit = request.verb == Verb::Commit;
    // The fault applies to all hosts, so any host will do for the lookup.
    let rejects_writes_only = faults.find(CLIENT, |kind| match kind {
        Kind::BadRow { is_rejected } => Some(is_rejected),
        _ => None,
    });
    let Some(rejects_writes_only) = rejects_writes_only else {
        if is_commit && !request.keys.is_empty() {
            *last_key = request.keys.last().cloned();
        }
        return None;
    };

    let bad_key = last_key.as_ref()?;
    if !request.keys.contains(bad_key) {
        return None;
    }
    if !rejects_writes_only {
        // Reads fail too, as for a row on a damaged page.
        return Some(Failure::Unavailable);
    }
    if is_commit { Some(Failure::Rejected) } else { None }
}

fn has_back_pressure(faults: &ActiveFaults, host: Host) -> bool {
    faults.has(host, |kind| matches!(kind, Kind::BackPressure { .. }))
}

/// Reports the moments that occur before the database gets a request.
pub(crate) fn report_moments_before_request(faults: &ActiveFaults, host: Host, request: &Request) {
    let has_changes = !request.keys.is_empty() || request.carries.checkpoint;
    // A request that carries a task's result means that the task has just ended.
    if request.carries.result {
        aim::reach(Moment::TaskEnd);
    } else if request.verb == Verb::Commit && has_changes {
        aim::reach(Moment::BeforeCommit);
        if has_back_pressure(faults, host) {
            aim::reach(Moment::BackPressure);
        }
    }
}

/// Spawns tasks that report the moments between the execution of a successful request and its answer, if a
/// fault waits for them. `receiver` is the other replica to which the request sends a message.
fn schedule_moments_before_answer(request: &Request, receiver: Option<Host>, fate: &Fate) {
    let Fate { runs_after: Some(runs_after), failure: None, .. } = *fate else { return };
    let moments = [
        // A receipt records that a call has taken effect.
        (request.carries.receipt, Moment::BeforeReply),
        (request.carries.checkpoint, Moment::AfterSave),
        (receiver.is_some(), Moment::BeforeDelivery),
    ];
    for (is_carried, moment) in moments {
        if is_carried && aim::is_awaited(moment) {
            tokio::spawn(async move {
                // Report the moment just after the database has executed the request.
                tokio::time::sleep(runs_after + Duration::from_millis(1)).await;
                aim::reach_with(moment, receiver);
            });
        }
    }
}

/// Returns the fate of a request that fails without being executed.
const fn refusal(answers_after: Duration, failure: Failure) -> Fate {
    Fate { runs_after: None, answers_after, failure: Some(failure) }
}

/// Decides whether and when a request is executed, and what its sender is told. Normally it is executed
/// halfway through its round trip.
pub(crate) fn decide_fate(faults: &ActiveFaults, host: Host, request: &Request, rng: &mut StdRng) -> Fate {
    let unanswered =
        |runs_after| Fate { runs_after, answers_after: RESPONSE_TIMEOUT, failure: Some(Failure::Unknown) };
    if faults.has(host, |kind| kind == Kind::DatabaseDown { hangs: true }) {
        return unanswered(None);
    }
    let is_refused = faults.has(host, |kind| {
        matches!(kind, Kind::DatabaseDown { .. }) || kind == Kind::DatabaseRefuses(request.verb)
    });
    if is_refused {
        return refusal(LATENCY, Failure::Unavailable);
    }

    let RequestTiming { duration, statement_timeout } = request_timing(faults, host, request);
    if let Some(limit) = statement_timeout
        && duration > limit
    {
        return refusal(limit, Failure::Cancelled);
    }

    // In the next three cases, the request may take effect although its sender gets an error.
    if duration > RESPONSE_TIMEOUT || faults.has(host, |kind| kind == Kind::MuteDatabase { hangs: true }) {
        return unanswered(Some(duration));
    }
    if faults.has(host, |kind| kind == Kind::MuteDatabase { hangs: false }) {
        return Fate { answers_after: duration, ..unanswered(Some(duration / 2)) };
    }
    if faults.has(host, |kind| kind == Kind::LossyDatabase) && rng.random_bool(LOSS_PROBABILITY) {
        let request_lost = None;
        let answer_lost = Some(duration);
        let executed_late = Some(duration + random_millis(rng, 1..=10_000));
        let choices = [request_lost, answer_lost, executed_late];
        let runs_after = choices[rng.random_range(0..choices.len())];
        return Fate { answers_after: duration, ..unanswered(runs_after) };
    }
    Fate { runs_after: Some(duration / 2), answers_after: duration, failure: None }
}

/// How long a request takes, and after which time the database cancels it.
struct RequestTiming {
    duration: Duration,
    statement_timeout: Option<Duration>,
}

/// Returns the timing of a request. A fault that slows only commits takes precedence over a slow database.
fn request_timing(faults: &ActiveFaults, host: Host, request: &Request) -> RequestTiming {
    let slow_database = faults.find(host, |kind| {
        let Kind::SlowDatabase { latency, per_row, per_kib, statement_timeout } = kind else { return None };
        let rows = request.keys.len() as u32;
        let kib = (request.bytes / 1024) as u32;
        Some(RequestTiming { duration: latency + per_row * rows + per_kib * kib, statement_timeout })
    });
    let slow_commit = faults.find(host, |kind| match kind {
        Kind::SlowCommits { latency } | Kind::BackPressure { latency } if request.verb == Verb::Commit => {
            Some(RequestTiming { duration: latency, statement_timeout: None })
        }
        _ => None,
    });
    slow_commit.or(slow_database).unwrap_or(RequestTiming { duration: LATENCY, statement_timeout: None })
}
