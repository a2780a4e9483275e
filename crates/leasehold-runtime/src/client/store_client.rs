//! The store client, an actor that acquires, renews, releases and reads leases for a whole node.
//!
//! The actor outlives the holders and candidates that use it. The store may carry out a request whose caller
//! was killed, and the store client then cleans up. Requests run in other tasks and have timeouts, so the
//! actor never waits for the store. Messages that arrive together share a wake-up, and their requests a task.
//!
//! A *claim* is the store's record that this replica holds a lease, and a *tenure* is the state machine that
//! schedules its renewals. An *attempt* is one try to acquire a lease, whose request may be repeated under
//! the same id.

mod acquire;
mod cleanup;
mod in_flight;
mod lasting_names;
mod mailbox;
mod release;
mod renewal_meters;
mod renewals;
mod search;
mod settle;
mod tenure_id;

pub(crate) use acquire::{AcquireCall, AcquireMode, Acquired};
pub(crate) use cleanup::Leftover;
pub(crate) use mailbox::StoreClientRef;
pub(crate) use release::{PendingRelease, ReleaseRequest};
pub(crate) use renewals::{LastSeen, RenewalEvent, RenewalJob};
pub(crate) use tenure_id::TenureId;

use crate::{
    client::{
        admission::{Lane, UnsentRequest},
        floors::Floors,
        handle::StoreHandle,
        watcher::WatcherMsg,
    },
    observe::{event::Events, measurement::Meters, spans::Traces},
    support::reply::Reply,
    term::stopped::WorstOutcome,
};
use in_flight::InFlight;
use lasting_names::LastingNames;
use leasehold_core::{
    AttemptId, Clock, LeaseName, LeaseRecord, ReplicaId, StoreError, internal::tenure::Action,
    store::SharedRecord,
};
use mailbox::{Mailbox, Next};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::coop::consume_budget};

/// The minimum timeout for a waiter's read of a lease. An election lowers it if its ttl is shorter.
pub(crate) const READ_WITHIN: Duration = Duration::from_secs(5);

/// Requests to the [`StoreClient`], and notifications from its own tasks and timers.
#[derive(Debug)]
pub(crate) enum StoreClientMsg {
    /// Acquire a lease. The answer is `None` only for [`AcquireMode::IfNew`].
    Acquire {
        call: AcquireCall,
        /// Counts a hold's request against the node's limit until it asks for its permit.
        unsent: Option<UnsentRequest>,
        /// Whether an earlier request of this attempt may have been granted.
        is_repeat: bool,
        /// Whether the caller's previous request has failed.
        has_failed: bool,
        done: Reply<Option<Acquired>>,
    },
    /// An acquire request has been answered, or has timed out.
    AcquireDone { attempt: AttemptId, acquired: Option<Acquired> },
    /// Undo an attempt: if it was granted, or is granted later, release its claim in the background. After an
    /// unknown outcome, the store is polled for the claim for 2 s, because the request may arrive late. An
    /// unsent request is dropped. `caller` is the lane of the caller, and how long it has waited.
    Undo { name: LeaseName, attempt: AttemptId, ttl: Duration, caller: (Lane, Duration) },
    /// Remove something from the store in the background.
    CleanUp(Box<Leftover>),
    /// A try of the clean-up has ended.
    CleanupTried { number: u64, outcome: cleanup::Outcome },
    /// A timer of the clean-up is due.
    CleanupDue,
    /// The clean-up's pause after a failure is over.
    CleanupResumed,
    /// Renew a claim until its tenure is over, or until `Forget`. `actions` are the first actions of the
    /// tenure.
    StartRenewing { job: Box<RenewalJob>, actions: Vec<Action> },
    /// Stop renewing a claim.
    Forget(TenureId),
    /// A claim may have been lost: renew it now to find out.
    Recheck(TenureId),
    /// Messages wait in the [`Mailbox`].
    Wake,
    /// Send the due renewals.
    SendRenewals,
    /// Release a claim. If the store does not confirm that, retry in the background.
    Release(ReleaseRequest),
    /// A resource has refused the fencing token of this claim. Raise the store's counter, in case the claim
    /// is already over and its release cannot do so.
    Outranked { lease: LeaseName, replica: ReplicaId },
    /// Read a record. `within` is the minimum timeout; a slow server gets longer.
    Inspect { name: LeaseName, within: Duration, done: Reply<Result<LeaseRecord, StoreError>> },
    /// Like `Inspect`, but waits as the requests of holds do.
    InspectForQueue { name: LeaseName, done: Reply<Result<LeaseRecord, StoreError>> },
    /// Read a record with its sharers, without reusing a request in flight. The read has the timeout of a
    /// release.
    InspectAnew { name: LeaseName, done: Reply<Result<SharedRecord, StoreError>> },
    /// The answer to `Inspect`.
    Inspected { name: LeaseName, answer: Result<LeaseRecord, StoreError> },
    /// The tasks that `Close` waits for have ended.
    Drained,
    /// Begin closing, and reply once all tasks have ended. The reply is `true` if every acquire request has
    /// been answered.
    ///
    /// * Each undone attempt is checked for a late grant once more, at least 250 ms after its `Undo`.
    /// * Each unconfirmed release is retried at once, and again while its error is transient and its claim
    ///   has not expired.
    Close { done: Reply<bool> },
}

#[cfg(feature = "cluster")]
impl ractor::Message for StoreClientMsg {}

/// The parts of the node that the store client uses.
#[derive(Clone)]
pub(crate) struct StoreClientArgs {
    pub(crate) store: StoreHandle,
    /// The highest known fencing token of each lease.
    pub(crate) floors: Floors,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) events: Events,
    pub(crate) meters: Meters,
    /// Whether the node has any meters.
    pub(crate) is_metered: bool,
    pub(crate) traces: Traces,
    pub(crate) worst_outcome: WorstOutcome,
}

/// What the tasks of all requests share.
struct Shared {
    client: StoreClientRef,
    store: StoreHandle,
    /// The same store with a short timeout, for requests that are repeated.
    short_timeout_store: StoreHandle,
    /// The same as `short_timeout_store`, but each request waits for a turn.
    retry_store: StoreHandle,
    floors: Floors,
    clock: Arc<dyn Clock>,
    events: Events,
    meters: Meters,
    traces: Traces,
    /// The worst outcome so far, which the node's shutdown reports. Tasks update it directly, because a
    /// release can time out during a shutdown long before the store client closes.
    worst_outcome: WorstOutcome,
    lasting_names: LastingNames,
    /// Set when closing begins.
    is_closing: watch::Sender<bool>,
}

impl Shared {
    fn on_acquire_done(&self, attempt: AttemptId, acquired: Option<Acquired>) {
        let _ = self.client.cast(StoreClientMsg::AcquireDone { attempt, acquired });
    }

    fn clean_up(&self, leftover: Leftover) {
        let _ = self.client.cast(StoreClientMsg::CleanUp(Box::new(leftover)));
    }

    /// Returns the handle for a request that repeats a failed one. A shutdown has no time to wait for turns.
    fn store_for_retry(&self) -> &StoreHandle {
        if *self.is_closing.borrow() { &self.short_timeout_store } else { &self.retry_store }
    }
}

/// The actor that sends a node's lease requests. Its state and handlers are in [`InFlight`].
pub(crate) struct StoreClient {
    // It is not in the state, which may outlast the actor in a supervision event.
    mailbox: Mailbox,
}

impl StoreClient {
    /// Starts a store client as a child of `supervisor`.
    pub(crate) async fn start(
        args: StoreClientArgs,
        watcher: ActorRef<WatcherMsg>,
        supervisor: ActorCell,
    ) -> Result<StoreClientRef, SpawnErr> {
        let mailbox = Mailbox::default();
        let client = Self { mailbox: mailbox.clone() };
        let (actor, _) = Actor::spawn_linked(None, client, (args, watcher), supervisor).await?;
        Ok(StoreClientRef::new(actor, mailbox))
    }
}

impl Drop for StoreClient {
    fn drop(&mut self) {
        self.mailbox.close();
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for StoreClient {
    type Msg = StoreClientMsg;
    type State = InFlight;
    type Arguments = (StoreClientArgs, ActorRef<WatcherMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<StoreClientMsg>,
        (args, watcher): Self::Arguments,
    ) -> Result<InFlight, ActorProcessingErr> {
        Ok(InFlight::new(StoreClientRef::new(me, self.mailbox.clone()), args, watcher))
    }

    async fn handle(
        &self,
        _: ActorRef<StoreClientMsg>,
        msg: StoreClientMsg,
        in_flight: &mut InFlight,
    ) -> Result<(), ActorProcessingErr> {
        in_flight.on(msg);
        for _ in 0..self.mailbox.gather().await {
            match self.mailbox.next() {
                Some(Next::Urgent(msg)) => in_flight.on_urgent(msg),
                Some(Next::Msg(msg)) => in_flight.on(msg),
                None => break,
            }
            // A burst must not keep the thread from the tasks of renewals.
            consume_budget().await;
        }
        in_flight.start_requests();
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<StoreClientMsg>,
        in_flight: &mut InFlight,
    ) -> Result<(), ActorProcessingErr> {
        // ractor may keep the state in a supervision event, but no task may outlive the node.
        in_flight.abort();
        Ok(())
    }

    /// Ignores supervision events. Ractor's default handler would stop this actor when a child exits.
    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<StoreClientMsg>,
        _: SupervisionEvent,
        _: &mut InFlight,
    ) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}
