//! The lease holder: one actor per term. It owns the grant, and carries out the decisions of [`TermEnd`].
//!
//! It never waits for I/O: it sends requests to the store client, and receives the answers as messages. It releases the lease
//! only after the worker and every task of the term have been joined (I6).

mod followers;
mod handoff;
mod held;
mod observers;
mod report;
mod settings;
mod term;

pub(crate) use report::{TermNews, TermReport};
pub(crate) use settings::{HolderArgs, Settings};

use crate::{handoff::Asker, holding::renewer::RenewerNews, support::ended::ended};
use leasehold_core::{
    LeaseRecord, Release, ReplicaId, StoreError, TraceContext,
    handoff::{Ask, HandoffMessage},
    term_end::Event,
};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{sync::Arc, time::Duration};
use term::HeldTerm;

// Large, rare variants are boxed, because every message of an actor is as large as the largest variant.
#[derive(Debug)]
pub(crate) enum HolderMsg {
    /// News of the worker and the claim.
    Renewer(RenewerNews),
    /// A task of the term panicked.
    TaskPanicked { message: Arc<str> },
    /// The worker continues, as requested.
    Resumed,
    /// A state of the lease was observed that does not match our claim.
    LeaseChanged(Option<Box<LeaseRecord>>),
    /// End the term: quiesce the worker, join it, release the lease.
    Leave { within: Duration, by: Arc<str>, reason: Arc<str>, trace: TraceContext },
    /// Hand the lease over.
    HandOff { ask: Box<Ask>, asker: Asker },
    /// A message of a handoff arrived.
    Message { from: ReplicaId, message: Box<HandoffMessage> },
    /// Another process wants to follow every handoff of this term.
    Followed { who: ReplicaId, asker: Asker },
    /// The candidates; `None` if they could not be read.
    Candidates(Option<Vec<ReplicaId>>),
    /// The record, or why it could not be read.
    Inspected(Result<Box<LeaseRecord>, StoreError>),
    /// The store's answer to the release.
    Released(Release),
    /// A deadline may have passed.
    Wake,
}

#[cfg(feature = "cluster")]
impl ractor::Message for HolderMsg {}

pub(crate) struct LeaseHolder;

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
        Ok(HeldTerm::new(me, args))
    }

    /// Spawned here and not in `pre_start`, so that the holder already handles the renewer's messages.
    async fn post_start(
        &self,
        _: ActorRef<HolderMsg>,
        term: &mut HeldTerm,
    ) -> Result<(), ActorProcessingErr> {
        Ok(term.start_renewer().await?)
    }

    async fn handle(
        &self,
        _: ActorRef<HolderMsg>,
        msg: HolderMsg,
        term: &mut HeldTerm,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            HolderMsg::Renewer(news) => match news {
                RenewerNews::WorkerStarted { notify } => term.worker_started(notify),
                RenewerNews::WorkerEnded(outcome) => term.worker_ended(outcome),
                RenewerNews::WorkerJoined { not_started } => term.worker_joined(not_started),
                RenewerNews::Stood(standing) => term.stood(standing),
                RenewerNews::LastCall { within } => term.last_call(within),
            },
            HolderMsg::TaskPanicked { message } => term.task_panicked(message),
            HolderMsg::Resumed => term.step(Event::Resumed),
            HolderMsg::LeaseChanged(record) => term.lease_changed(record.as_deref()),
            HolderMsg::Leave { within, by, reason, trace } => term.leave(within, by, reason, trace),
            HolderMsg::HandOff { ask, asker } => term.hand_off(*ask, asker),
            HolderMsg::Message { from, message } => term.step(Event::Message { from, message: *message }),
            HolderMsg::Followed { who, asker } => term.observers.followers.add(who, asker),
            HolderMsg::Candidates(line) => term.step(Event::Candidates(line)),
            HolderMsg::Inspected(Ok(record)) => term.observed(&record),
            // The deadline for the successor applies.
            HolderMsg::Inspected(Err(_)) => {}
            HolderMsg::Released(answer) => term.released(answer),
            HolderMsg::Wake => term.step(Event::Wake),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<HolderMsg>,
        event: SupervisionEvent,
        term: &mut HeldTerm,
    ) -> Result<(), ActorProcessingErr> {
        if ended(event).is_some() {
            // The renewer is the only child.
            term.renewer_ended();
        }
        Ok(())
    }
}
