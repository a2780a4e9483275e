//! The store client, an actor that acquires, renews, releases and reads leases for a whole node.
//!
//! The actor outlives the holders and candidates that use it. The store may carry out a request whose caller
//! was killed, and the store client then cleans up. Requests run in separate tasks and have timeouts, so the
//! actor never waits for the store.
//!
//! A *claim* is the store's record that this replica holds a lease, and a *tenure* is the state machine that
//! schedules its renewals. An *attempt* is one try to acquire a lease, whose request may be repeated under
//! the same id.

mod acquire;
mod in_flight;
mod leftovers;
mod overdue;
mod release;
mod renewal_meters;
mod renewals;
mod settle;
mod tenure_id;
mod undo;
mod urgent;

pub(crate) use acquire::{AcquireCall, AcquireMode, Acquired};
pub(crate) use release::{PendingRelease, ReleaseRequest};
pub(crate) use renewals::{LastSeen, RenewalEvent, RenewalJob};
pub(crate) use tenure_id::TenureId;

use crate::{
    client::{floors::Floors, handle::StoreHandle, watcher::WatcherMsg},
    observe::{event::Events, measurement::Meters, spans::Traces},
    stopped::WorstOutcome,
    support::reply::Reply,
};
use in_flight::InFlight;
use leasehold_core::{
    AttemptId, Clock, LeaseName, LeaseRecord, ReplicaId, StoreError, store::SharedRecord, tenure::Action,
};
use leftovers::Leftovers;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// The minimum timeout for a waiter's read of a lease. An election lowers it if its ttl is shorter.
pub(crate) const READ_WITHIN: Duration = Duration::from_secs(5);

/// Requests to the [`StoreClient`], and notifications from its own tasks and timers.
#[derive(Debug)]
pub(crate) enum StoreClientMsg {
    /// Acquire a lease. The answer is `None` only for [`AcquireMode::IfNew`].
    Acquire {
        call: AcquireCall,
        /// Whether an earlier request of this attempt may have been granted.
        is_repeat: bool,
        done: Reply<Option<Acquired>>,
    },
    /// An acquire request has been answered, or has timed out.
    AcquireDone { attempt: AttemptId, acquired: Option<Acquired> },
    /// Undo an attempt: if it was granted, or is granted later, release its claim in the background. After an
    /// unknown outcome, the store is polled for the claim for 2 s, because the request may arrive late. An
    /// unsent request is dropped.
    Undo { name: LeaseName, attempt: AttemptId, ttl: Duration },
    /// Renew a claim until its tenure is over, or until `Forget`. `actions` are the first actions of the
    /// tenure.
    StartRenewing { job: Box<RenewalJob>, actions: Vec<Action> },
    /// Stop renewing a claim.
    Forget(TenureId),
    /// A claim may have been lost: renew it now to find out.
    Recheck(TenureId),
    /// Wakes an idle store client for an [`Urgent`](urgent::Urgent) message.
    Urgent,
    /// Send the due renewals.
    SendRenewals,
    /// Release a claim. If the store does not confirm that, retry in the background.
    Release(ReleaseRequest),
    /// A resource has refused the fencing token of this claim. Raise the store's counter, in case the claim
    /// is already over and its release cannot do so.
    Outranked { lease: LeaseName, replica: ReplicaId },
    /// Read a record. `within` is the minimum timeout; a slow server gets longer.
    Inspect { name: LeaseName, within: Duration, done: Reply<Result<LeaseRecord, StoreError>> },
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
    store: StoreHandle,
    /// The same store with a short timeout, for requests that are repeated.
    short_timeout_store: StoreHandle,
    floors: Floors,
    clock: Arc<dyn Clock>,
    events: Events,
    meters: Meters,
    traces: Traces,
    /// Retries the releases that are still unconfirmed after their ttl.
    leftover_claims: Leftovers,
    /// Does the same for undone attempts. They have their own limit, because each call during an outage
    /// can add one, which would crowd out the claims.
    leftover_attempts: Leftovers,
    /// The worst outcome so far, which the node's shutdown reports. Tasks update it directly, because a
    /// release can time out during a shutdown long before the store client closes.
    worst_outcome: WorstOutcome,
    /// Set when closing begins: searches for the claims of undone attempts are cut short, and unconfirmed
    /// releases are retried at once.
    is_closing: watch::Sender<bool>,
}

/// The actor that sends a node's lease requests. Its state and handlers are in [`InFlight`].
pub(crate) struct StoreClient;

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
        Ok(InFlight::new(me, args, watcher))
    }

    async fn handle(
        &self,
        _: ActorRef<StoreClientMsg>,
        msg: StoreClientMsg,
        in_flight: &mut InFlight,
    ) -> Result<(), ActorProcessingErr> {
        in_flight.handle_urgent();
        match msg {
            StoreClientMsg::Acquire { call, is_repeat, done } => in_flight.acquire(call, is_repeat, done),
            StoreClientMsg::AcquireDone { attempt, acquired } => in_flight.on_acquire_done(attempt, acquired),
            StoreClientMsg::Undo { name, attempt, ttl } => in_flight.undo(name, attempt, ttl),
            StoreClientMsg::StartRenewing { job, actions } => {
                in_flight.update_renewals(|renewals| renewals.add(job, actions));
            }
            StoreClientMsg::Forget(id) => in_flight.update_renewals(|renewals| renewals.forget(id)),
            StoreClientMsg::Recheck(id) => in_flight.update_renewals(|renewals| renewals.recheck(id)),
            // `handle_urgent` above has already done the work.
            StoreClientMsg::Urgent => {}
            StoreClientMsg::SendRenewals => in_flight.send_renewals(),
            StoreClientMsg::Release(request) => in_flight.release(request),
            StoreClientMsg::Outranked { lease, replica } => in_flight.on_outranked(lease, replica),
            StoreClientMsg::Inspect { name, within, done } => in_flight.inspect(name, within, done),
            StoreClientMsg::InspectAnew { name, done } => in_flight.inspect_anew(name, done),
            StoreClientMsg::Inspected { name, answer } => in_flight.on_inspected(&name, &answer),
            StoreClientMsg::Drained => in_flight.on_drained(),
            StoreClientMsg::Close { done } => in_flight.close(done),
        }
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
