//! The lease holder, which runs one term from the grant until the release. Its logic is in [`HeldTerm`]. An
//! election runs that in the actor defined here, and a *hold*, a single use of a lease, runs it in a task.
//! The holder's child, the *renewer*, keeps the lease alive and supervises the worker.
//!
//! The holder never waits for I/O: it sends requests to the store client, and receives the answers as
//! messages. It releases the lease only after the worker and every task of the term have been joined
//! (I6 in `docs/invariants.md`).

mod cold_start;
mod handoff;
mod late_guards;
mod observers;
mod proposals;
mod report;
mod settings;
mod spans;
mod term;
mod worker;

pub(crate) use report::{TermEvent, TermReport};
pub(crate) use settings::{HolderArgs, Settings};
pub(crate) use term::{BY_CALLER, HeldTerm};

use crate::{
    handoff::Requester,
    health::Health,
    locks::{departure::Departure, holding::renewer::RenewerEvent},
    support::{alarm::Alarm, reply::Callback, supervision::ended_child},
    term::worker::WorkerFactory,
};
use late_guards::GuardWait;
use leasehold_core::{
    LeaseRecord, Release, ReplicaId, StoreError,
    handoff::HandoffId,
    internal::{
        handoff::{Ask, HandoffMessage},
        term_end::Phase,
    },
};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::sync::Arc;

/// An input for a [`HeldTerm`].
// Large, rare variants are boxed, because every message of an actor is as large as the largest variant.
#[derive(Debug)]
pub(crate) enum HolderMsg {
    /// An event from the renewer, about the worker or the claim.
    Renewer(RenewerEvent),
    /// A task of the term panicked.
    TaskPanicked { message: Arc<str> },
    /// The root of the worker's supervision tree has begun its `post_stop`.
    RootStopping,
    /// The worker has confirmed that it continues, after the request to stop was withdrawn.
    Resumed,
    /// The lease was seen in a state that does not match this holder's claim. Contains the lease's record, or
    /// `None` if the lease was granted to this process again.
    LeaseChanged(Option<Box<LeaseRecord>>),
    /// End the term by the departure's deadlines, with a successor if there is one.
    Leave(Box<Departure>),
    /// Like `Leave`, but the election goes on, so a guard can postpone the end of the term.
    StepDown(Box<Departure>),
    /// Check the guards that have outlasted the term.
    CheckGuards(GuardWait),
    /// A renewal is overdue during a departure, so the lease may be lost before the worker has had time to
    /// stop.
    RenewalOverdue,
    /// Hand the lease over, or else go on leading.
    HandOff { ask: Box<Ask>, requester: Requester },
    /// A handoff message from another replica.
    Message { from: ReplicaId, message: Box<HandoffMessage> },
    /// The result of checking that a candidate that is asked to take over still campaigns, and is reachable.
    Checked { candidate: ReplicaId, proposal: HandoffId, result: Result<(), Arc<str>> },
    /// The candidate will not take over, and may be unable to decline by itself.
    CandidateGone { candidate: ReplicaId, why: Arc<str> },
    /// Another process wants to follow every handoff of this term.
    Followed { who: ReplicaId, requester: Requester },
    /// The candidates; `None` if they could not be read.
    Candidates(Option<Vec<ReplicaId>>),
    /// The lease's record in the store, or why it could not be read.
    Inspected(Result<Box<LeaseRecord>, StoreError>),
    /// The store's answer to the release.
    Released(Release),
    /// A deadline may have passed.
    Wake,
}

#[cfg(feature = "cluster")]
impl ractor::Message for HolderMsg {}

/// The actor that runs a [`HeldTerm`] for an election.
pub(crate) struct LeaseHolder {
    pub(crate) factory: Arc<dyn WorkerFactory>,
    pub(crate) health: Health,
    /// Whether the election has a warm-up. If so, a warning is logged when the next leader may start without
    /// it.
    pub(crate) has_warm_up: bool,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for LeaseHolder {
    type Msg = HolderMsg;
    type State = HeldTerm;
    type Arguments = HolderArgs;

    async fn pre_start(
        &self,
        me: ActorRef<HolderMsg>,
        args: HolderArgs,
    ) -> Result<HeldTerm, ActorProcessingErr> {
        let mailbox = Callback::new(move |msg| drop(me.cast(msg)));
        let alarm_mailbox = mailbox.clone();
        let alarm = Alarm::with_callback(move || alarm_mailbox.call(HolderMsg::Wake));
        let mut term = HeldTerm::new(mailbox, alarm, args);
        term.health = Some(self.health.clone());
        term.observers.warns_of_cold_start = self.has_warm_up;
        term.watch();
        Ok(term)
    }

    /// Spawns the renewer. This is not done in `pre_start`, so that the holder is ready for the renewer's
    /// messages.
    async fn post_start(
        &self,
        me: ActorRef<HolderMsg>,
        term: &mut HeldTerm,
    ) -> Result<(), ActorProcessingErr> {
        term.start_renewer(self.factory.clone(), me.get_cell()).await?;
        Ok(())
    }

    async fn handle(
        &self,
        me: ActorRef<HolderMsg>,
        msg: HolderMsg,
        term: &mut HeldTerm,
    ) -> Result<(), ActorProcessingErr> {
        term.on(msg);
        stop_if_over(&me, term);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<HolderMsg>,
        event: SupervisionEvent,
        term: &mut HeldTerm,
    ) -> Result<(), ActorProcessingErr> {
        if ended_child(event).is_some() {
            // The renewer is the only child.
            term.on_renewer_ended();
            stop_if_over(&me, term);
        }
        Ok(())
    }
}

fn stop_if_over(me: &ActorRef<HolderMsg>, term: &HeldTerm) {
    if term.machine.phase() == Phase::Over {
        me.stop(None);
    }
}
