//! The messenger, an actor that reads rosters, maintains this replica's entries in them, and exchanges
//! messages with other replicas through the store.
//!
//! A *roster* is the store's list of those who wait for a lease, and a *candidacy* is one entry in it.
//! *Sharers* hold a lease together, and a *barrier* is a roster entry that keeps new ones out. Each request
//! runs in its own task, so the actor never waits for the store.

mod barrier;
mod candidacies;
mod inbox;
mod permit_wait;
mod rank;
mod readers;
mod sleepers;

pub(crate) use candidacies::{AfterAnnounce, EntryLife};
pub(crate) use rank::Rank;

use crate::{
    client::{
        admission::{Class, Permit},
        calls::Calls,
        handle::StoreHandle,
        store_client::{Leftover, StoreClientMsg, StoreClientRef},
    },
    observe::telemetry,
    support::reply::{Callback, Reply},
};
use barrier::Barriers;
use candidacies::{Candidacies, Withdrawal};
use futures_util::{FutureExt, StreamExt, stream};
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, LeaseRecord, Message, ReplicaId, Retry, StoreError, Verb,
    internal::{
        handoff::request,
        roster::{QueuePrefix, RosterHead, WakeUp},
        sync::AbortOnDrop,
    },
    store::Sharers,
};
use permit_wait::PermitWait;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use readers::Readers;
use sleepers::{OnWakeUp, Sleepers};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::timeout,
};

/// How long a handoff's progress report waits for the previous report, whose request may hang.
const PREVIOUS_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum timeout of the messenger's requests. It is below the default, because candidates wait for
/// them.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How many rosters are read at once.
const MAX_CONCURRENT_READS: usize = 64;
/// The most entries that one request withdraws.
const MAX_WITHDRAWALS: usize = 64;
/// The number of ranks to choose from when the roster cannot be read.
const RANDOM_RANKS: usize = 16;

/// The record of each lease (*place*) of a semaphore, or `None` for one that could not be read.
pub(crate) type PlaceRecords = Arc<[Option<LeaseRecord>]>;

/// Requests to the [`Messenger`], and notifications from its own tasks and timers.
#[derive(Debug)]
pub(crate) enum MessengerMsg {
    /// Announce a candidacy, and keep refreshing it. `ttl` is the ttl of the lease, `life` determines that of
    /// the roster entry, and `announced` says whom to notify after the write.
    Enlist { candidacy: Candidacy, ttl: Duration, life: EntryLife, announced: AfterAnnounce },
    /// Pass the wake-ups for the queue of this entry to a callback, until the entry is withdrawn.
    RouteWakeUps { id: AttemptId, on_wake_up: OnWakeUp },
    /// Remove a candidacy from its roster, and wake this many nodes if it was among them.
    Withdraw { id: AttemptId, nodes_to_wake: usize },
    /// A queue has fallen asleep.
    Asleep { queue: QueuePrefix },
    /// The task of the sleepers has received a wake-up, or with `None` has failed to subscribe.
    Woken(Option<WakeUp>),
    /// Write the candidacies that are new or due, in one batch.
    Announce,
    /// The batch that had to wait may be written now.
    MayAnnounce(Permit),
    /// The withdrawals that had to wait may be sent now.
    MayWithdraw(Permit),
    /// Candidacies may be due for a refresh.
    Refresh,
    /// The pause after a failed announcement is over.
    Retry,
    /// The ranks (positions in the roster) of this replica's candidacies have been read.
    Ranked(Vec<(AttemptId, Rank)>),
    /// An announcement has finished.
    BatchAnnounced { batch: u64, should_retry: bool },
    /// Pass the messages about a lease to this reader.
    Subscribe { name: LeaseName, id: u64, reader: Callback<Message> },
    /// Remove the reader that `Subscribe` has added under this id.
    Unsubscribe { name: LeaseName, id: u64 },
    /// Read messages from now on: other replicas may ask about a lease that this node holds.
    Listen,
    /// The inbox task has received a message.
    Received(Message),
    /// Send a message. A failure is logged, but not retried.
    Send { to: ReplicaId, message: Message },
    /// Read the candidates of a lease, in order of rank. `None` if they could not be read.
    Candidates { name: LeaseName, done: Reply<Option<Vec<Candidacy>>> },
    /// Like `Candidates`, but waits as the requests of holds do. With `nodes`, reads only the head of the roster.
    CandidatesForQueue { name: LeaseName, nodes: Option<usize>, done: Reply<Option<RosterHead>> },
    /// Read all places of a semaphore. Callers that ask during a read share the next one, because the current
    /// read may miss a release from before their call.
    ReadPlaces { places: Arc<[LeaseName]>, done: Reply<PlaceRecords> },
    /// The read for `ReadPlaces` has finished, so the next one may start.
    PlacesRead { places: Arc<[LeaseName]> },
    /// A caller has given up on a shared term: set a barrier if its sharers seem dead. The reply is sent
    /// after any barrier has been written.
    ExamineSharers { name: LeaseName, done: Reply<Option<Sharers>> },
    /// The task for `ExamineSharers` has finished, so the next one may start.
    SharersExamined { name: LeaseName },
    /// The tasks that `Close` waits for have ended.
    Drained,
    /// Stop reading messages and withdraw all candidacies. Reply once all writes have ended.
    Close { done: Reply<()> },
}

#[cfg(feature = "cluster")]
impl ractor::Message for MessengerMsg {}

pub(crate) struct MessengerArgs {
    pub(crate) store: StoreHandle,
    pub(crate) store_client: StoreClientRef,
    pub(crate) replica: ReplicaId,
}

/// The actor that handles the rosters and the messages of one node.
pub(crate) struct Messenger;

/// The state of the [`Messenger`].
pub(crate) struct MessengerState {
    me: ActorRef<MessengerMsg>,
    store: StoreHandle,
    store_client: StoreClientRef,
    replica: ReplicaId,
    candidacies: Candidacies,
    announcement_wait: PermitWait,
    /// The entries of queues that wait to be withdrawn together.
    withdrawals: Vec<Withdrawal>,
    withdrawal_wait: PermitWait,
    barriers: Barriers,
    readers: Readers,
    sleepers: Sleepers,
    /// For each read of places in flight, the callers that wait for the next read.
    reading_places: HashMap<Arc<[LeaseName]>, Vec<Reply<PlaceRecords>>>,
    /// For each read of sharers in flight, the callers that wait for the next read. Without this batching,
    /// each caller that gives up would cost a request.
    examining_sharers: HashMap<LeaseName, Vec<Reply<Option<Sharers>>>>,
    /// The tasks of the requests in flight.
    calls: Calls,
    /// The reads of rosters and places. Closing ends them, because their callers have left, and they may
    /// have long to wait for their permits.
    reads: Calls,
    /// The task that reads the inbox. It starts on demand, because a replica that has only asked for a lease
    /// receives no messages. It is aborted on drop, so that it cannot outlive a killed messenger.
    inbox_task: Option<AbortOnDrop>,
    /// For each requester of a handoff, a channel that closes once the latest progress report to it has been
    /// sent.
    last_report: HashMap<ReplicaId, oneshot::Receiver<()>>,
    /// The callers of `Close` that still wait for their reply.
    close_replies: Vec<Reply<()>>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Messenger {
    type Msg = MessengerMsg;
    type State = MessengerState;
    type Arguments = MessengerArgs;

    async fn pre_start(
        &self,
        me: ActorRef<MessengerMsg>,
        args: MessengerArgs,
    ) -> Result<MessengerState, ActorProcessingErr> {
        let permit_wait = |on_permit| PermitWait::new(args.store.admission().clone(), me.clone(), on_permit);
        Ok(MessengerState {
            announcement_wait: permit_wait(MessengerMsg::MayAnnounce),
            withdrawals: Vec::new(),
            withdrawal_wait: permit_wait(MessengerMsg::MayWithdraw),
            candidacies: Candidacies::new(me.clone(), &args.store),
            me,
            store: args.store.with_min_limit(MIN_TIMEOUT),
            store_client: args.store_client,
            replica: args.replica,
            barriers: Barriers::default(),
            readers: Readers::default(),
            sleepers: Sleepers::default(),
            reading_places: HashMap::new(),
            examining_sharers: HashMap::new(),
            calls: Calls::default(),
            reads: Calls::default(),
            inbox_task: None,
            last_report: HashMap::new(),
            close_replies: Vec::new(),
        })
    }

    async fn handle(
        &self,
        _: ActorRef<MessengerMsg>,
        msg: MessengerMsg,
        state: &mut MessengerState,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            MessengerMsg::Listen => state.listen(),
            MessengerMsg::Enlist { candidacy, ttl, life, announced } => {
                state.listen();
                state.candidacies.enter(candidacy, ttl, life, announced);
            }
            MessengerMsg::Announce => state.announce(),
            MessengerMsg::MayAnnounce(permit) => state.send_announcements(permit),
            MessengerMsg::MayWithdraw(permit) => {
                state.send_withdrawals(permit);
                state.withdraw_for_queues();
            }
            MessengerMsg::Refresh => state.candidacies.refresh(),
            MessengerMsg::Retry => state.candidacies.retry(),
            MessengerMsg::Ranked(ranks) => state.candidacies.on_ranks(ranks),
            MessengerMsg::BatchAnnounced { batch, should_retry } => {
                for withdrawal in state.candidacies.on_announced(batch, should_retry) {
                    state.withdraw(withdrawal);
                }
            }
            MessengerMsg::RouteWakeUps { id, on_wake_up } => state.sleepers.add(id, on_wake_up),
            MessengerMsg::Withdraw { id, nodes_to_wake } => {
                state.sleepers.remove(id);
                if let Some(withdrawal) = state.candidacies.leave(id, nodes_to_wake) {
                    state.withdraw(withdrawal);
                }
            }
            MessengerMsg::Asleep { queue } => state.on_sleep(queue),
            MessengerMsg::Woken(wake_up) => state.sleepers.deliver(wake_up),
            MessengerMsg::Subscribe { name, id, reader } => {
                state.readers.add(name, id, reader);
                state.listen();
            }
            MessengerMsg::Unsubscribe { name, id } => state.readers.remove(&name, id),
            MessengerMsg::Received(message) => state.on_message(&message),
            MessengerMsg::Send { to, message } => state.send(to, message),
            MessengerMsg::Candidates { name, done } => state.read_candidates(name, done),
            MessengerMsg::CandidatesForQueue { name, nodes, done } => state.read_head(name, nodes, done),
            MessengerMsg::ReadPlaces { places, done } => state.read_places(places, done),
            MessengerMsg::PlacesRead { places } => state.on_places_read(places),
            MessengerMsg::ExamineSharers { name, done } => state.examine_sharers(name, done),
            MessengerMsg::SharersExamined { name } => state.on_sharers_examined(name),
            MessengerMsg::Drained => state.on_drained(),
            MessengerMsg::Close { done } => state.close(done),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<MessengerMsg>,
        state: &mut MessengerState,
    ) -> Result<(), ActorProcessingErr> {
        state.stop_listening();
        state.calls.abort();
        state.reads.abort();
        Ok(())
    }
}

impl MessengerState {
    /// Starts the inbox task, unless it was started before or a `Close` is pending.
    fn listen(&mut self) {
        if self.inbox_task.is_none() && self.close_replies.is_empty() {
            let leases = self.readers.leases.clone();
            self.inbox_task =
                Some(inbox::read(self.store.clone(), self.replica.clone(), leases, self.me.clone()));
        }
    }

    fn on_sleep(&mut self, queue: QueuePrefix) {
        if self.close_replies.is_empty() {
            self.sleepers.on_sleep(queue, &self.store, &self.me);
        }
    }

    /// Writes the candidacies that are new or due in one request, and then reads the ranks that are needed.
    fn announce(&mut self) {
        if let Some(class) = self.candidacies.class_of_batch()
            && let Some(permit) = self.announcement_wait.request(class)
        {
            self.send_announcements(permit);
        }
    }

    fn send_announcements(&mut self, permit: Permit) {
        self.announcement_wait.end();
        let (batch, entries) = self.candidacies.prepare_batch();
        if entries.is_empty() {
            return;
        }
        let me = self.me.clone();
        let store = self.store.clone();
        let mut ids_to_rank: BTreeMap<LeaseName, Vec<AttemptId>> = BTreeMap::new();
        for (candidacy, _) in &entries {
            if self.candidacies.wants_rank(candidacy.id) {
                ids_to_rank.entry(candidacy.name.clone()).or_default().push(candidacy.id);
            }
        }

        let task = self.calls.start(async move {
            let mut should_retry = false;
            if let Some((first, _)) = entries.first()
                && let Err(error) = store.announce_with(&entries, permit).await
            {
                telemetry::roster_request_failed(&first.name, &error);
                should_retry = error.retry() == Retry::Soon;
            }

            report_ranks(&store, &me, ids_to_rank).await;
            let _ = me.cast(MessengerMsg::BatchAnnounced { batch, should_retry });
        });
        self.candidacies.start_batch(batch, task);
    }

    /// Removes an entry from its roster. The clean-up repeats a failure, because the stale entry of an exclusive
    /// waiter would block callers that want shared access.
    fn withdraw(&mut self, withdrawal: Withdrawal) {
        if withdrawal.is_for_queue && self.close_replies.is_empty() {
            self.withdrawals.push(withdrawal);
            return self.withdraw_for_queues();
        }
        let store = self.store.clone();
        let store_client = self.store_client.clone();
        self.calls.start(async move {
            if let Err(error) = store.withdraw(&withdrawal.candidacy).await {
                on_withdrawal_failed(&store_client, vec![withdrawal], &error);
            }
        });
    }

    fn withdraw_for_queues(&mut self) {
        while !self.withdrawals.is_empty()
            && let Some(permit) = self.withdrawal_wait.request(Class::Hold)
        {
            self.send_withdrawals(permit);
        }
    }

    fn send_withdrawals(&mut self, permit: Permit) {
        self.withdrawal_wait.end();
        let count = self.withdrawals.len().min(MAX_WITHDRAWALS);
        let batch: Vec<_> = self.withdrawals.drain(..count).collect();
        let store = self.store.clone();
        let store_client = self.store_client.clone();
        self.calls.start(async move {
            let entries = batch.iter().map(|withdrawal| withdrawal.candidacy.clone());
            let nodes_to_wake = batch.iter().map(|withdrawal| withdrawal.nodes_to_wake);
            let result = if nodes_to_wake.clone().any(|nodes| nodes > 0) {
                store.withdraw_and_wake(&entries.zip(nodes_to_wake).collect::<Vec<_>>(), permit).await
            } else {
                store.withdraw_all(&entries.collect::<Vec<_>>(), permit).await
            };
            if let Err(error) = result {
                on_withdrawal_failed(&store_client, batch, &error);
            }
        });
    }

    /// Starts examining the sharers, or queues the caller for the next round if one is in progress.
    fn examine_sharers(&mut self, name: LeaseName, done: Reply<Option<Sharers>>) {
        match self.examining_sharers.get_mut(&name) {
            Some(next_callers) => next_callers.push(done),
            None => self.start_examining(name, vec![done]),
        }
    }

    fn on_sharers_examined(&mut self, name: LeaseName) {
        let next_callers = self.examining_sharers.remove(&name).unwrap_or_default();
        if !next_callers.is_empty() {
            self.start_examining(name, next_callers);
        }
    }

    /// Spawns a task that reads the sharers, sets a barrier if they seem dead, and replies to `callers`.
    fn start_examining(&mut self, name: LeaseName, callers: Vec<Reply<Option<Sharers>>>) {
        self.examining_sharers.insert(name.clone(), Vec::new());
        let me = self.me.clone();
        let barriers = self.barriers.clone();
        let store = self.store.clone();
        self.calls.start(async move {
            // A failure is not retried, because the next caller that gives up examines the sharers again.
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

    /// Delivers a message to the readers of its lease. A handoff request without a reader is refused.
    fn on_message(&mut self, message: &Message) {
        if self.readers.deliver(message) {
            return;
        }
        telemetry::message_ignored(&message.kind, &message.from);
        // Answer, so that the requester does not wait in vain.
        if let Ok(request) = request::decode(message) {
            let refusal = request::refusal(
                request.id,
                "it is not held by an election of this replica: work that runs once is not handed over",
            );
            let answer = request::encode_news(&refusal, &message.lease, &self.replica, &message.trace);
            self.send(message.from.clone(), answer);
        }
    }

    /// Sends a message in the background. A failure is logged, but not retried.
    fn send(&mut self, to: ReplicaId, message: Message) {
        let store = self.store.clone();
        let (sent_tx, sent_rx) = oneshot::channel();
        // A handoff's progress reports (kind `NEWS`) should arrive in order, so each waits a limited time for
        // the previous one. Other messages are not ordered, because that would delay the handoff itself.
        let mut previous = None;
        if &*message.kind == request::NEWS {
            // Forget the reports that have been sent, whose channels are closed.
            self.last_report.retain(|_, sent_rx| sent_rx.try_recv() == Err(TryRecvError::Empty));
            previous = self.last_report.insert(to.clone(), sent_rx);
        }
        self.calls.start(async move {
            // Dropped when this task ends, which lets the next report proceed.
            let _sent_tx = sent_tx;
            if let Some(previous) = previous {
                let _ = timeout(PREVIOUS_REPORT_TIMEOUT, previous).await;
            }
            if let Err(error) = store.send(&to, &message).await {
                telemetry::message_lost(store.incidents(), &message, &to, &error);
            }
        });
    }

    fn read_candidates(&mut self, name: LeaseName, done: Reply<Option<Vec<Candidacy>>>) {
        let store = self.store.clone();
        self.reads.start(async move {
            let roster = store.candidates(&name).await;
            done.send(roster.inspect_err(|error| telemetry::roster_request_failed(&name, error)).ok());
        });
    }

    fn read_head(&mut self, name: LeaseName, nodes: Option<usize>, done: Reply<Option<RosterHead>>) {
        let store = self.store.with_class(Class::Hold);
        self.reads.start(async move {
            let head = store.head(&name, nodes).await;
            done.send(head.inspect_err(|error| telemetry::roster_request_failed(&name, error)).ok());
        });
    }

    /// Starts reading the places, or queues the caller for the next read if one is in progress.
    fn read_places(&mut self, places: Arc<[LeaseName]>, done: Reply<PlaceRecords>) {
        match self.reading_places.get_mut(&places) {
            Some(next_callers) => next_callers.push(done),
            None => self.start_reading_places(places, vec![done]),
        }
    }

    fn on_places_read(&mut self, places: Arc<[LeaseName]>) {
        let next_callers = self.reading_places.remove(&places).unwrap_or_default();
        if !next_callers.is_empty() {
            self.start_reading_places(places, next_callers);
        }
    }

    fn start_reading_places(&mut self, places: Arc<[LeaseName]>, callers: Vec<Reply<PlaceRecords>>) {
        self.reading_places.insert(places.clone(), Vec::new());
        let me = self.me.clone();
        let store = self.store.with_class(Class::Hold);
        self.reads.start(async move {
            // Errors can be dropped: callers request a place that has no record, and that request reports the
            // failure.
            let read = store.ask(Verb::Inspect, || store.shared().inspect_all(&places).map(Ok)).await;
            let mut results = read.unwrap_or_default().into_iter();
            let records: PlaceRecords = places.iter().map(|_| results.next()?.ok()).collect();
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

    /// Answers `Close` if all requests have ended. Otherwise `Drained` arrives later, and repeats this check.
    fn finish_closing(&mut self) {
        let me = self.me.clone();
        let is_drained = self.calls.drain(move || drop(me.cast(MessengerMsg::Drained)));
        if is_drained {
            for done in self.close_replies.drain(..) {
                done.send(());
            }
        }
    }

    fn close(&mut self, done: Reply<()>) {
        self.stop_listening();
        self.close_replies.push(done);
        self.reads.abort();
        self.announcement_wait.end();
        self.withdrawal_wait.end();
        for withdrawal in self.candidacies.close().into_iter().chain(std::mem::take(&mut self.withdrawals)) {
            self.withdraw(withdrawal);
        }
        self.finish_closing();
    }

    fn stop_listening(&mut self) {
        self.sleepers.close();
        if let Some(task) = &self.inbox_task {
            task.abort();
        }
    }
}

/// Reads the rosters concurrently, and sends the messenger the ranks of the given candidacies.
async fn report_ranks(
    store: &StoreHandle,
    messenger: &ActorRef<MessengerMsg>,
    ids_by_lease: BTreeMap<LeaseName, Vec<AttemptId>>,
) {
    stream::iter(ids_by_lease)
        .for_each_concurrent(MAX_CONCURRENT_READS, |(name, ids)| async move {
            let _ = messenger.cast(MessengerMsg::Ranked(read_ranks(store, &name, ids).await));
        })
        .await;
}

/// Reads the rank of each candidacy in `local_ids`. If the roster cannot be read, the ranks are random, so
/// that the candidates do not all ask at once.
async fn read_ranks(
    store: &StoreHandle,
    name: &LeaseName,
    local_ids: Vec<AttemptId>,
) -> Vec<(AttemptId, Rank)> {
    match store.candidates(name).await {
        Ok(roster) => {
            let positions: HashMap<_, _> =
                roster.iter().enumerate().map(|(position, entry)| (entry.id, position)).collect();
            let replicas: Arc<[ReplicaId]> = roster.into_iter().map(|candidacy| candidacy.replica).collect();
            local_ids
                .into_iter()
                .map(|id| {
                    // A candidacy that is not listed ranks last.
                    let position = positions.get(&id).copied().unwrap_or(replicas.len());
                    (id, Rank::new(replicas.clone(), position))
                })
                .collect()
        }
        Err(error) => {
            telemetry::roster_request_failed(name, &error);
            // Ids are random, so their first byte serves as the random number.
            local_ids
                .into_iter()
                .map(|id| (id, Rank::new(Arc::default(), usize::from(id.as_bytes()[0]) % RANDOM_RANKS)))
                .collect()
        }
    }
}

/// Logs the failure, and hands the entries to the clean-up if a retry may help.
fn on_withdrawal_failed(store_client: &StoreClientRef, batch: Vec<Withdrawal>, error: &StoreError) {
    if let Some(first) = batch.first() {
        telemetry::roster_request_failed(&first.candidacy.name, error);
    }
    if error.retry() == Retry::Soon {
        for Withdrawal { candidacy, ttl, .. } in batch {
            let _ = store_client.cast(StoreClientMsg::CleanUp(Box::new(Leftover::entry(candidacy, ttl))));
        }
    }
}
