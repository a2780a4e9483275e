//! The calls that fill the journal. Callers run in the test's process, so that no fault can take their journal.

use super::{
    history::{Call, CallId, Outcome, Summary},
    replica::{Group, Msg},
};
use futures_util::future::{join, join_all};
use leasehold::{Node, shards::Layout};
use leasehold_entity::Entities;
use leasehold_service::{CallError, Network, Reason, Transport};
use leasehold_testkit::steps::{PATIENCE, eventually, within};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};

/// That of the aimed calls. The load does not use it.
pub(super) const KEY: &str = "aimed";

/// Each shard of the largest group has one, so that the trap of any owner springs.
const ACCOUNTS: [&str; 10] = ["a", "b", "d", "g", "h", "j", "k", "l", "o", "v"];

type Answer = Result<Summary, CallError>;

#[derive(Default)]
pub(super) struct Journal {
    calls: Mutex<Vec<Call>>,
    /// Of all calls but those that ask for a failure, or overdraw an account.
    pub(super) errors: Mutex<Vec<CallError>>,
    last_id: AtomicU32,
    clock: AtomicU64,
}

impl Journal {
    pub(super) fn calls(&self) -> Vec<Call> {
        self.calls.lock().unwrap().clone()
    }

    fn next_id(&self) -> CallId {
        self.last_id.fetch_add(1, SeqCst) + 1
    }

    /// The call is entered at once, so its outcome stays unknown if the future is dropped.
    async fn record(
        &self,
        id: CallId,
        key: &str,
        request: Request,
        call: impl Future<Output = Answer>,
    ) -> Answer {
        let began = self.clock.fetch_add(1, SeqCst);
        let (appends, sends_to) = match request {
            Request::Read => (false, None),
            Request::Transfer { to, .. } => (true, Some(to)),
            Request::Forward { to } => (false, Some(to)),
            _ => (true, None),
        };
        let index = {
            let mut calls = self.calls.lock().unwrap();
            calls.push(Call { id, key: key.into(), appends, sends_to, began, outcome: Outcome::Unknown });
            calls.len() - 1
        };
        let answer = call.await;
        self.calls.lock().unwrap()[index].outcome = match &answer {
            Ok(saw) => Outcome::Answered { saw: *saw, at: self.clock.fetch_add(1, SeqCst) },
            Err(error) if error.is_unknown() => Outcome::Unknown,
            Err(_) => Outcome::Refused,
        };
        answer
    }
}

#[derive(Clone, Copy)]
pub(super) enum Request {
    Append,
    /// Two calls at once, with one id.
    AppendTwiceWithOneId,
    AppendAndFail,
    Read,
    Transfer {
        to: &'static str,
        amount: i64,
    },
    Forward {
        to: &'static str,
    },
}

#[derive(Clone)]
pub(super) struct Caller {
    lists: Entities<Msg>,
    journal: Arc<Journal>,
    _network: Arc<(Node, Network)>,
}

impl Caller {
    pub(super) async fn new(leases: &str, group: Group, journal: &Arc<Journal>) -> Self {
        let node = Node::connect(leases).await.unwrap();
        let network = Network::builder(&node, Transport::loopback()).start().await.unwrap();
        let lists = Entities::new(&network, group.name, group.shards).unwrap();
        Self { lists, journal: journal.clone(), _network: Arc::new((node, network)) }
    }

    pub(super) async fn call(&self, key: &str, request: Request) -> Answer {
        // No call ends by its time limit before the test has given up.
        let (list, id) = (self.lists.key(key).timeout(2 * PATIENCE), self.journal.next_id());
        let send = async {
            match request {
                Request::Append => list.ask(|reply| Msg::Append(id, reply)).await,
                Request::AppendAndFail => list.ask(|reply| Msg::AppendAndFail(id, reply)).await,
                Request::Read => list.ask(Msg::Read).await,
                Request::Transfer { to, amount } => {
                    list.ask(|reply| Msg::Transfer(id, to.into(), amount, reply)).await
                }
                Request::Forward { to } => list.ask(|reply| Msg::Forward(id, to.into(), reply)).await,
                Request::AppendTwiceWithOneId => {
                    let list = list.once(id.to_string());
                    let append = || list.ask(|reply| Msg::Append(id, reply));
                    match join(append(), append()).await {
                        (Ok(first), Ok(second)) => {
                            assert_eq!(first, second, "two answers to call {id}");
                            Ok(first)
                        }
                        (Ok(saw), Err(error)) | (Err(error), Ok(saw)) => {
                            self.journal.errors.lock().unwrap().push(error);
                            Ok(saw)
                        }
                        (Err(first), Err(second)) => Err(if first.is_unknown() { first } else { second }),
                    }
                }
            }
        };
        let answer = self.journal.record(id, key, request, Box::pin(send)).await;
        match (&answer, request) {
            (Ok(_), _)
            | (Err(CallError::Failed(_) | CallError::Unknown(Reason::Turn(_))), Request::AppendAndFail)
            | (Err(CallError::Failed(_)), Request::Transfer { .. }) => {}
            (Err(error), _) => self.journal.errors.lock().unwrap().push(error.clone()),
        }
        answer
    }

    /// Appends to [`KEY`], which must succeed.
    pub(super) async fn append(&self) {
        within(self.call(KEY, Request::Append)).await.unwrap();
    }

    /// Begins a call to [`KEY`].
    pub(super) fn spawn(&self, request: Request) -> JoinHandle<Answer> {
        let caller = self.clone();
        tokio::spawn(async move { caller.call(KEY, request).await })
    }

    /// Waits until each key has answered a new call.
    pub(super) async fn call_all(&self, keys: &[String], request: Request) {
        let answers = async |key| eventually(key, async || self.call(key, request).await.is_ok()).await;
        within(join_all(keys.iter().map(String::as_str).map(answers))).await;
    }

    /// Waits until each shard has committed a new change.
    pub(super) async fn progress(&self) {
        self.call_all(&keys(), Request::Append).await;
    }

    pub(super) fn load(&self) -> Load {
        use Request::{Append, AppendAndFail, AppendTwiceWithOneId, Read};
        // Their number is prime to that of the keys, so each key gets each.
        const REQUESTS: [Request; 7] =
            [Append, Read, Append, AppendTwiceWithOneId, Read, Append, AppendAndFail];
        let keys = keys();
        self.load_of(move |n| (keys[n % keys.len()].clone(), REQUESTS[n % REQUESTS.len()]))
    }

    /// Random transfers. Neighbouring callers make opposite ones at about the same time.
    pub(super) fn transfers(&self, seed: u64) -> Load {
        self.load_of(move |n| {
            let mut random = StdRng::seed_from_u64((seed << 32) + n as u64 / 2);
            let pair: [_; 2] = ACCOUNTS.sample_array(&mut random).unwrap();
            let amounts = [(); 2].map(|()| random.random_range(0..50));
            let (from, to, amount) = (pair[n % 2], pair[1 - n % 2], amounts[n % 2]);
            (
                from.into(),
                if amount == 0 { Request::Forward { to } } else { Request::Transfer { to, amount } },
            )
        })
    }

    fn load_of(&self, nth: impl Fn(usize) -> (String, Request) + Clone + Send + 'static) -> Load {
        let (is_over, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for first in 0..8 {
            let (caller, is_over, nth) = (self.clone(), is_over.clone(), nth.clone());
            tasks.spawn(async move {
                for n in (first..).take_while(|_| !is_over.load(SeqCst)) {
                    let (began, (key, request)) = (Instant::now(), nth(n));
                    let _ = caller.call(&key, request).await;
                    // A busy machine gets less load.
                    sleep((Duration::from_millis(10) + began.elapsed()).min(Duration::from_millis(200)))
                        .await;
                }
            });
        }
        Load { is_over, tasks }
    }
}

/// Those of the load: one in each shard of the largest group.
fn keys() -> Vec<String> {
    let layout = Layout::new("keys", 8).unwrap();
    let key_in = |shard| (0..1000).map(|n| format!("key {n}")).find(|key| layout.shard_of(key) == shard);
    (0..layout.count()).map(|shard| key_in(shard).unwrap()).collect()
}

/// Callers that meet on few keys, with all kinds of requests.
pub(super) struct Load {
    is_over: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Load {
    /// Waits for the calls that have begun.
    pub(super) async fn stop(self) {
        self.is_over.store(true, SeqCst);
        within(self.tasks.join_all()).await;
    }
}
