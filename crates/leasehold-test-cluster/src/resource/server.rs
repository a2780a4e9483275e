//! Executes the requests to a test resource, under the faults of their senders.
//!
//! A request travels, passes its mark, and then takes the time of its commit before it changes the state. It
//! runs on the runtime of the test, which no fault stops.

use super::topic::Topics;
use crate::{
    database::{decide_fate, report_moments_before_request},
    faults::{ActiveFaults, Host, Kind, host_name, random_millis},
    lock,
    log::LOG,
};
use leasehold::{Fence, FencedError, Mark};
use leasehold_core::{
    fenced::compare,
    internal::feed::destination::{Key, Row},
};
use leasehold_entity::extension::{Carries, Failure, Fate, Request, Verb};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{OwnedRwLockReadGuard, RwLock, oneshot},
    time::sleep,
};

/// The share of writes whose commit is slow, even without a fault.
const SLOW_COMMIT_PROBABILITY: f64 = 0.2;
/// The same for writes that get no answer. They do most harm if they land after their sender has read again.
const LATE_COMMIT_PROBABILITY: f64 = 0.5;
const MAX_COMMIT_MILLIS: u64 = 2000;
/// The share of writes that a `LostAnswers` fault affects.
const LOST_ANSWER_PROBABILITY: f64 = 0.3;

/// The fencing tokens that a request presents.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Token {
    /// One for each lease, in the order in which their marks are locked.
    pub(super) fences: Vec<(Mark, Fence)>,
    /// The mark of the handle and the number by which the write of an opened resource is settled.
    pub(super) request: Option<(Mark, u64)>,
}

/// The highest accepted token. Requests share the lock until they have committed, and a raise needs it alone.
type MarkLock = Arc<RwLock<Option<Fence>>>;

pub(super) struct Server<T> {
    runtime: Handle,
    faults: ActiveFaults,
    rng: Mutex<StdRng>,
    state: Mutex<T>,
    marks: Mutex<HashMap<Mark, MarkLock>>,
    /// The rows of consumers.
    pub(super) progress: Arc<Mutex<HashMap<Key, Row>>>,
    pub(super) topics: Topics,
    /// The number of failovers so far. Each ends the transactions that are open.
    pub(super) failovers: AtomicU64,
    /// The writes that were settled, and so must not take effect any more.
    void_writes: Mutex<HashSet<Token>>,
}

impl<T: Send + 'static> Server<T> {
    pub(super) fn new(state: T, faults: ActiveFaults, seed: u64) -> Self {
        Self {
            runtime: Handle::current(),
            faults,
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            state: Mutex::new(state),
            marks: Mutex::default(),
            progress: Arc::default(),
            topics: Topics::new(),
            failovers: AtomicU64::new(0),
            void_writes: Mutex::default(),
        }
    }

    pub(super) fn with<A>(&self, work: impl FnOnce(&mut T) -> A) -> A {
        work(&mut lock(&self.state))
    }

    /// Each fault gives `Unknown`, because a read may be repeated.
    pub(super) async fn read<A: Send + 'static>(
        self: &Arc<Self>,
        token: Option<Token>,
        work: impl FnOnce(&T) -> A + Send + 'static,
    ) -> Result<A, FencedError> {
        self.send(Verb::Read, token, |server| server.with(|state| work(state))).await
    }

    pub(super) async fn write<A: Send + 'static>(
        self: &Arc<Self>,
        token: Option<Token>,
        work: impl FnOnce(&mut T) -> A + Send + 'static,
    ) -> Result<A, FencedError> {
        self.send(Verb::Commit, token, |server| server.with(work)).await
    }

    /// Prevents the write with this token, unless it has already taken effect.
    pub(super) async fn void(self: &Arc<Self>, token: Token) -> Result<(), FencedError> {
        self.send(Verb::Other, None, |server| _ = lock(&server.void_writes).insert(token)).await
    }

    /// Sends a request from the running process, and waits for its answer.
    async fn send<A: Send + 'static>(
        self: &Arc<Self>,
        verb: Verb,
        token: Option<Token>,
        work: impl FnOnce(&Self) -> A + Send + 'static,
    ) -> Result<A, FencedError> {
        let sender = LOG.with_borrow(|log| log.host);
        let fate = self.decide_fate(sender, verb);
        let (answer_tx, answer_rx) = oneshot::channel();

        if let Some(travel_time) = fate.runs_after {
            let commit_time = self.draw_commit_time(verb, &fate);
            let server = self.clone();
            self.runtime.spawn(async move {
                sleep(travel_time).await;
                let result = server.execute(token, commit_time, work).await;
                let has_written = verb == Verb::Commit && result.is_ok();
                if answer_tx.send(result).is_err() && has_written {
                    let name = host_name(sender);
                    let text = format!("    a write of {name} takes effect, and {name} does not learn of it");
                    LOG.with_borrow_mut(|log| log.note(&text));
                }
            });
        }

        let Some(failure) = fate.failure else {
            sleep(fate.answers_after).await;
            return answer_rx.await.map_err(FencedError::unknown)?;
        };
        drop(answer_rx);
        sleep(fate.answers_after).await;
        Err(match failure {
            Failure::Unknown => FencedError::unknown("the test resource has not answered"),
            _ if verb == Verb::Commit => FencedError::failed("the test resource is unavailable"),
            _ => FencedError::unknown("the test resource is unavailable"),
        })
    }

    /// Treats the request like one to the cluster's database, which also starts the faults that wait for a
    /// commit.
    fn decide_fate(&self, sender: Host, verb: Verb) -> Fate {
        let request = Request { verb, keys: vec!["resource".into()], bytes: 0, carries: Carries::default() };
        LOG.with_borrow_mut(|log| log.add_to_digest(verb as u8));
        report_moments_before_request(&self.faults, sender, &request);

        let mut rng = lock(&self.rng);
        let mut fate = decide_fate(&self.faults, sender, &request, &mut rng);
        let may_lose_answer =
            verb == Verb::Commit && self.faults.has(sender, |kind| kind == Kind::LostAnswers);
        if may_lose_answer && fate.failure.is_none() && rng.random_bool(LOST_ANSWER_PROBABILITY) {
            fate.failure = Some(Failure::Unknown);
        }
        fate
    }

    fn draw_commit_time(&self, verb: Verb, fate: &Fate) -> Duration {
        let probability =
            if fate.failure.is_some() { LATE_COMMIT_PROBABILITY } else { SLOW_COMMIT_PROBABILITY };
        let mut rng = lock(&self.rng);
        if verb == Verb::Commit && rng.random_bool(probability) {
            random_millis(&mut rng, 0..=MAX_COMMIT_MILLIS)
        } else {
            Duration::ZERO
        }
    }

    async fn execute<A>(
        &self,
        token: Option<Token>,
        commit_time: Duration,
        work: impl FnOnce(&Self) -> A,
    ) -> Result<A, FencedError> {
        let mut accepted = Vec::new();
        for (mark, fence) in token.iter().flat_map(|token| &token.fences) {
            accepted.push(self.accept(mark, *fence).await?);
        }
        sleep(commit_time).await;
        if token.is_some_and(|token| lock(&self.void_writes).contains(&token)) {
            return Err(FencedError::failed("the write was settled before its commit"));
        }
        Ok(work(self))
    }

    /// Compares the token with its mark, and raises that. No higher token is accepted while the guard lives.
    async fn accept(
        &self,
        mark: &Mark,
        fence: Fence,
    ) -> Result<OwnedRwLockReadGuard<Option<Fence>>, FencedError> {
        let mark = lock(&self.marks).entry(mark.clone()).or_default().clone();
        let highest = mark.clone().read_owned().await;
        compare(*highest, fence)?;
        if *highest == Some(fence) {
            return Ok(highest);
        }

        drop(highest);
        let mut highest = mark.write_owned().await;
        compare(*highest, fence)?;
        *highest = Some(fence);
        Ok(highest.downgrade())
    }
}
