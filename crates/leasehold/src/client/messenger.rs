//! The messenger announces this replica's candidacies in the rosters, and reads its messages.

mod barrier;
mod candidacies;
mod inbox;
mod rank;
mod readers;
mod withdrawal;

pub(crate) use candidacies::{AfterAnnounce, EntryLife};
pub(crate) use rank::Rank;

use crate::{
    client::{calls::Calls, handle::StoreHandle},
    observe::telemetry,
    support::reply::{Callback, Reply},
};
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, LeaseRecord, Message, ReplicaId, Retry, Verb, handoff::request,
    store::Sharers, sync::AbortOnDrop,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{
        oneshot::{self, error::TryRecvError},
        watch,
    },
    time::timeout,
};

use barrier::Barriers;
use candidacies::Candidacies;
use futures_util::{FutureExt, StreamExt, stream};
use readers::Readers;
use withdrawal::Withdrawal;

/// The record of each place of a semaphore, or `None` for one that could not be read.
pub(crate) type PlaceRecords = Arc<[Option<LeaseRecord>]>;

#[derive(Debug)]
pub(crate) enum MessengerMsg {
    /// Announce a candidacy, and refresh it. `ttl` is the lease's.
    Enlist {
        candidacy: Candidacy,
        ttl: Duration,
        life: EntryLife,
        announced: AfterAnnounce,
    },
    Withdraw {
        id: AttemptId,
    },
    Announce,
    /// Candidacies may be due for a refresh.
    Refresh,
    /// The pause after a failed announcement is over.
    Retry,
    /// The candidates before each of ours.
    Ranked(Vec<(AttemptId, Rank)>),
    /// An announcement has finished.
    BatchAnnounced {
        batch: u64,
        should_retry: bool,
    },
    /// Pass the messages about a lease to this reader.
    Subscribe {
        name: LeaseName,
        id: u64,
        reader: Callback<Message>,
    },
    Unsubscribe {
        name: LeaseName,
        id: u64,
    },
    /// Read messages from now on: other replicas may ask about a lease that is held here.
    Listen,
    Received(Message),
    /// Send a message, with best effort.
    Send {
        to: ReplicaId,
        message: Message,
    },
    /// Read the candidates of a lease, in order of rank. `None` if they could not be read.
    Candidates {
        name: LeaseName,
        done: Reply<Option<Vec<Candidacy>>>,
    },
    /// Read all places of a semaphore. Those who ask meanwhile share the next request, because this one may miss a
    /// release from before their call.
    ReadPlaces {
        places: Arc<[LeaseName]>,
        done: Reply<PlaceRecords>,
    },
    PlacesRead {
        places: Arc<[LeaseName]>,
    },
    /// A caller has given up on a shared term: set a barrier if its sharers seem dead. The reply comes after that.
    ExamineSharers {
        name: LeaseName,
        done: Reply<Option<Sharers>>,
    },
    SharersExamined {
        name: LeaseName,
    },
    /// The tasks that `Close` waits for have ended.
    Drained,
    /// Withdraw all candidacies, then reply.
    Close {
        done: Reply<()>,
    },
}

#[cfg(feature = "cluster")]
impl ractor::Message for MessengerMsg {}

pub(crate) struct MessengerArgs {
    pub(crate) store: StoreHandle,
    pub(crate) replica: ReplicaId,
}

pub(crate) struct Messenger;

pub(crate) struct Messaging {
    me: ActorRef<MessengerMsg>,
    store: StoreHandle,
    replica: ReplicaId,
    candidacies: Candidacies,
    barriers: Barriers,
    readers: Readers,
    /// For each read of places that is under way, the callers that wait for the next.
    reading_places: HashMap<Arc<[LeaseName]>, Vec<Reply<PlaceRecords>>>,
    /// The same for each read of sharers. Without it, each writer that gives up would cost a request.
    examining: HashMap<LeaseName, Vec<Reply<Option<Sharers>>>>,
    calls: Calls,
    /// Reads messages, once there may be some. A replica that has only asked for a lease receives none.
    /// It also ends if the messenger is killed, as `calls` do (I11).
    reader: Option<AbortOnDrop>,
    /// For each requester of a handoff, a channel that closes when the latest news for it was sent.
    last_news: HashMap<ReplicaId, oneshot::Receiver<()>>,
    closing: Vec<Reply<()>>,
    is_closing: watch::Sender<bool>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Messenger {
    type Msg = MessengerMsg;
    type State = Messaging;
    type Arguments = MessengerArgs;

    async fn pre_start(
        &self,
        me: ActorRef<MessengerMsg>,
        args: MessengerArgs,
    ) -> Result<Messaging, ActorProcessingErr> {
        Ok(Messaging {
            candidacies: Candidacies::new(me.clone(), &args.store),
            me,
            store: args.store.with_min_limit(MIN_TIMEOUT),
            replica: args.replica,
            barriers: Barriers::default(),
            readers: Readers::default(),
            reading_places: HashMap::new(),
            examining: HashMap::new(),
            calls: Calls::default(),
            reader: None,
            last_news: HashMap::new(),
            closing: Vec::new(),
            is_closing: watch::Sender::new(false),
        })
    }

    async fn handle(
        &self,
        _: ActorRef<MessengerMsg>,
        msg: MessengerMsg,
        messaging: &mut Messaging,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            MessengerMsg::Listen => messaging.listen(),
            MessengerMsg::Enlist { candidacy, ttl, life, announced } => {
                messaging.listen();
                messaging.candidacies.enter(candidacy, ttl, life, announced);
            }
            MessengerMsg::Announce => messaging.announce(),
            MessengerMsg::Refresh => messaging.candidacies.refresh(),
            MessengerMsg::Retry => messaging.candidacies.retry(),
            MessengerMsg::Ranked(places) => messaging.candidacies.on_ranks(places),
            MessengerMsg::BatchAnnounced { batch, should_retry } => {
                for left in messaging.candidacies.on_announced(batch, should_retry) {
                    messaging.withdraw(left);
                }
            }
            MessengerMsg::Withdraw { id } => {
                if let Some(left) = messaging.candidacies.leave(id) {
                    messaging.withdraw(left);
                }
            }
            MessengerMsg::Subscribe { name, id, reader } => {
                messaging.readers.add(name, id, reader);
                messaging.listen();
            }
            MessengerMsg::Unsubscribe { name, id } => messaging.readers.remove(&name, id),
            MessengerMsg::Received(message) => messaging.on_message(&message),
            MessengerMsg::Send { to, message } => messaging.send(to, message),
            MessengerMsg::Candidates { name, done } => messaging.candidates(name, done),
            MessengerMsg::ReadPlaces { places, done } => messaging.read_places(places, done),
            MessengerMsg::PlacesRead { places } => messaging.on_places_read(places),
            MessengerMsg::ExamineSharers { name, done } => messaging.examine_sharers(name, done),
            MessengerMsg::SharersExamined { name } => messaging.on_sharers_examined(name),
            MessengerMsg::Drained => messaging.on_drained(),
            MessengerMsg::Close { done } => messaging.close(done),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<MessengerMsg>,
        messaging: &mut Messaging,
    ) -> Result<(), ActorProcessingErr> {
        messaging.stop_listening();
        messaging.calls.abort();
        Ok(())
    }
}

impl Messaging {
    fn listen(&mut self) {
        // No messages are read after closing has begun.
        if self.reader.is_none() && self.closing.is_empty() {
            let leases = self.readers.leases.clone();
            self.reader =
                Some(inbox::read(self.store.clone(), self.replica.clone(), leases, self.me.clone()));
        }
    }

    fn announce(&mut self) {
        let (batch, fresh) = self.candidacies.take_fresh();
        if fresh.is_empty() {
            return;
        }
        let (me, store) = (self.me.clone(), self.store.clone());
        let mut names: BTreeMap<LeaseName, Vec<AttemptId>> = BTreeMap::new();
        for (candidacy, _) in fresh.iter().filter(|(candidacy, _)| self.candidacies.wants_rank(candidacy.id))
        {
            names.entry(candidacy.name.clone()).or_default().push(candidacy.id);
        }
        let task = self.calls.start(async move {
            let mut should_retry = false;
            if let Some((first, _)) = fresh.first()
                && let Err(error) = store.announce(&fresh).await
            {
                telemetry::roster_request_failed(&first.name, &error);
                should_retry = error.retry() == Retry::Soon;
            }
            let (store, me) = (&store, &me);
            let reading =
                stream::iter(names).for_each_concurrent(CONCURRENT_READS, |(name, ids)| async move {
                    let _ = me.cast(MessengerMsg::Ranked(read_ranks(store, &name, ids).await));
                });
            reading.await;
            let _ = me.cast(MessengerMsg::BatchAnnounced { batch, should_retry });
        });
        self.candidacies.start_batch(batch, task);
    }

    fn withdraw(&mut self, withdrawal: Withdrawal) {
        self.calls.start(withdrawal.run(self.store.clone(), self.is_closing.subscribe()));
    }

    fn examine_sharers(&mut self, name: LeaseName, done: Reply<Option<Sharers>>) {
        match self.examining.get_mut(&name) {
            Some(waiting) => waiting.push(done),
            None => self.start_examining(name, vec![done]),
        }
    }

    fn on_sharers_examined(&mut self, name: LeaseName) {
        let waiting = self.examining.remove(&name).unwrap_or_default();
        if !waiting.is_empty() {
            self.start_examining(name, waiting);
        }
    }

    fn start_examining(&mut self, name: LeaseName, callers: Vec<Reply<Option<Sharers>>>) {
        self.examining.insert(name.clone(), Vec::new());
        let me = self.me.clone();
        let barriers = self.barriers.clone();
        let store = self.store.clone();
        self.calls.start(async move {
            // If this fails, the next caller that gives up does it.
            let sharers = store.sharers(&name).await.ok().flatten();
            if let Some(sharers) = &sharers
                && let Err(error) = barriers.set_if_overdue(&store, &name, sharers).await
            {
                telemetry::roster_request_failed(&name, &error);
            }
            let _ = me.cast(MessengerMsg::SharersExamined { name });
            for done in callers {
                done.send(sharers.clone());
            }
        });
    }

    fn on_message(&mut self, message: &Message) {
        if self.readers.deliver(message) {
            return;
        }
        telemetry::message_ignored(&message.kind, &message.from);
        // Answer, so that the requester does not wait in vain.
        if let Ok(request) = request::decode(message) {
            let news = request::refusal(
                request.id,
                "it is not held by an election of this replica: work that runs once is not handed over",
            );
            let answer = request::encode_news(&news, &message.lease, &self.replica, &message.trace);
            self.send(message.from.clone(), answer);
        }
    }

    fn send(&mut self, to: ReplicaId, message: Message) {
        let (store, (sending, sent)) = (self.store.clone(), oneshot::channel());
        // The steps of a handoff must arrive in order. Other messages do not wait, because the handoff itself would.
        let mut previous = None;
        if &*message.kind == request::NEWS {
            self.last_news.retain(|_, sent| sent.try_recv() == Err(TryRecvError::Empty));
            previous = self.last_news.insert(to.clone(), sent);
        }
        self.calls.start(async move {
            let _sending = sending;
            if let Some(previous) = previous {
                let _ = timeout(NEWS_WAIT, previous).await;
            }
            if let Err(error) = store.send(&to, &message).await {
                telemetry::message_lost(store.incidents(), &message, &to, &error);
            }
        });
    }

    fn candidates(&mut self, name: LeaseName, done: Reply<Option<Vec<Candidacy>>>) {
        let store = self.store.clone();
        self.calls.start(async move {
            let line = store.candidates(&name).await;
            done.send(match line {
                Ok(line) => Some(line),
                Err(error) => {
                    telemetry::roster_request_failed(&name, &error);
                    None
                }
            });
        });
    }

    fn read_places(&mut self, places: Arc<[LeaseName]>, done: Reply<PlaceRecords>) {
        match self.reading_places.get_mut(&places) {
            Some(waiting) => waiting.push(done),
            None => self.start_reading_places(places, vec![done]),
        }
    }

    fn on_places_read(&mut self, places: Arc<[LeaseName]>) {
        let waiting = self.reading_places.remove(&places).unwrap_or_default();
        if !waiting.is_empty() {
            self.start_reading_places(places, waiting);
        }
    }

    fn start_reading_places(&mut self, places: Arc<[LeaseName]>, callers: Vec<Reply<PlaceRecords>>) {
        self.reading_places.insert(places.clone(), Vec::new());
        let me = self.me.clone();
        let store = self.store.clone();
        self.calls.start(async move {
            // A place without a record is asked for, and that request reports the failure.
            let read = store.ask(Verb::Inspect, || store.shared().inspect_all(&places).map(Ok)).await;
            let mut read = read.unwrap_or_default().into_iter();
            let records: PlaceRecords = places.iter().map(|_| read.next()?.ok()).collect();
            let _ = me.cast(MessengerMsg::PlacesRead { places });
            for done in callers {
                done.send(records.clone());
            }
        });
    }

    fn on_drained(&mut self) {
        self.calls.on_drained();
        self.finish_closing();
    }

    fn finish_closing(&mut self) {
        let me = self.me.clone();
        if self.calls.drain(move || drop(me.cast(MessengerMsg::Drained))) {
            self.closing.drain(..).for_each(|done| done.send(()));
        }
    }

    fn close(&mut self, done: Reply<()>) {
        self.stop_listening();
        self.is_closing.send_replace(true);
        for left in self.candidacies.close() {
            self.withdraw(left);
        }
        self.closing.push(done);
        self.finish_closing();
    }

    fn stop_listening(&self) {
        if let Some(reader) = &self.reader {
            reader.abort();
        }
    }
}

/// How long news of a handoff waits for earlier news, whose request may hang.
const NEWS_WAIT: Duration = Duration::from_secs(2);

/// The least timeout of a request. Candidates wait for these, so they are given up sooner than others.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The candidates before each of ours. If the roster cannot be read, the order is unknown, and the positions are
/// random, so that the candidates do not all ask at once.
async fn read_ranks(store: &StoreHandle, name: &LeaseName, ours: Vec<AttemptId>) -> Vec<(AttemptId, Rank)> {
    match store.candidates(name).await {
        Ok(line) => {
            let places: HashMap<_, _> = line.iter().enumerate().map(|(place, c)| (c.id, place)).collect();
            let line: Arc<[ReplicaId]> = line.into_iter().map(|candidacy| candidacy.replica).collect();
            ours.into_iter()
                .map(|id| (id, Rank::new(line.clone(), places.get(&id).copied().unwrap_or(line.len()))))
                .collect()
        }
        Err(error) => {
            telemetry::roster_request_failed(name, &error);
            ours.into_iter()
                .map(|id| (id, Rank::new(Arc::default(), usize::from(id.as_bytes()[0]) % RANDOM_RANKS)))
                .collect()
        }
    }
}

/// How many rosters are read at once.
const CONCURRENT_READS: usize = 64;
/// The number of random positions.
const RANDOM_RANKS: usize = 16;
