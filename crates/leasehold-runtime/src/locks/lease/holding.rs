//! The holding phase of a hold (one use of a lease), from the grant to the release.
//!
//! Two parts cooperate. The *holder*, a [`HeldTerm`], reports on the term and releases the lease. The
//! *renewer* supervises the work, and ends it if the lease is lost. An election runs its holder in an actor,
//! whereas a hold drives it from the hold's own task.

use super::{
    inbox::{Inbox, Msg, earliest},
    scoped::{ScopedRenewer, ScopedTerm},
};
use crate::{
    locks::holding::{
        holder::{HeldTerm, HolderArgs, HolderMsg, TermEvent, TermReport},
        renewer::{RenewerCommand, RenewerMsg},
    },
    node::{context::Context, queue::Ticket},
    support::alarm::Alarm,
    term::worker::WorkerFactory,
};
use leasehold_core::{Moment, Release, StoreError, StoreErrorKind, Verb};
use std::{future::pending, ops::Range, sync::Arc, time::Duration};
use tokio::{sync::oneshot, task::JoinHandle};

/// The delay before a holder watches its lease. A shorter term would be over before the watch reported
/// anything.
const WATCH_AFTER: Duration = Duration::from_millis(100);

/// Where the work runs.
pub(super) enum WorkSite {
    /// In an actor, as the child of a renewer.
    Worker(Arc<dyn WorkerFactory>),
    /// In the caller's task.
    Caller(oneshot::Sender<ScopedTerm>),
}

/// The renewer that supervises the work. Its form depends on the [`WorkSite`].
enum Renewer {
    /// The renewer has not started yet, or has ended.
    None,
    /// An actor, for [`WorkSite::Worker`].
    Actor(JoinHandle<()>),
    /// Driven by the hold's task, for [`WorkSite::Caller`].
    Scoped(Box<ScopedRenewer>),
}

impl Renewer {
    /// Returns when a scoped renewer must be woken. An actor has its own timer.
    fn wake_at(&self) -> Option<Moment> {
        if let Self::Scoped(renewer) = self { renewer.state.alarm.at() } else { None }
    }

    /// Waits for the renewer's actor to exit. Never resolves if the renewer is not an actor.
    async fn join_actor(&mut self) {
        let Self::Actor(task) = self else { return pending().await };
        let _ = task.await;
    }
}

/// The state of a hold during its term.
pub(super) struct Holding {
    /// Declared first, so that a drop ends the work before the holder reports a loss.
    renewer: Renewer,
    holder: HeldTerm,
    /// When to start watching the lease. `None` once that time has passed, and for a shared hold.
    watch_at: Option<Moment>,
    /// Whether the holder has been given the outcome of the release.
    is_release_answered: bool,
}

impl Holding {
    pub(super) fn new(inbox: &Inbox, args: HolderArgs, ticket: Option<Ticket>) -> Self {
        // The record of a shared lease does not list its holders, so they do not watch it. Their next renewal
        // detects a forced release.
        let is_watched = !args.term.is_shared();
        let mut holder = HeldTerm::new(inbox.callback(), Alarm::default(), args);
        let watch_at = is_watched.then(|| holder.acquired_at.after(WATCH_AFTER));
        holder.ticket = ticket;
        Self { renewer: Renewer::None, holder, watch_at, is_release_answered: false }
    }

    /// Starts the work, and returns the term's report after the release, or `None` if the node ends first.
    pub(super) async fn run(&mut self, inbox: &mut Inbox, site: WorkSite) -> Option<Box<TermReport>> {
        match site {
            WorkSite::Worker(factory) => {
                let started = self.holder.start_renewer(factory, inbox.ctx.root.clone()).await;
                self.renewer = Renewer::Actor(started.ok()?);
            }
            WorkSite::Caller(term_tx) => match ScopedRenewer::start(inbox, &mut self.holder, term_tx) {
                Some(renewer) => self.renewer = Renewer::Scoped(Box::new(renewer)),
                // The term was over before the work could begin.
                None => self.end_renewer(),
            },
        }
        loop {
            let seat_check_deadline = self.seat_check_period().map(|period| period.end);
            let wake_at = earliest([
                self.watch_at,
                seat_check_deadline,
                self.holder.alarm.at(),
                self.renewer.wake_at(),
            ]);
            // Biased, so that the renewer's last messages are handled before its exit.
            tokio::select! {
                biased;
                msg = inbox.next(wake_at) => match msg? {
                    Msg::FromHolder(TermEvent::Ended(report)) => return Some(report),
                    Msg::Wake => self.on_wake(&inbox.ctx),
                    msg => self.on_message(msg),
                },
                () = self.renewer.join_actor() => {
                    if !inbox.ctx.is_alive() {
                        return None;
                    }
                    self.end_renewer();
                }
            }
        }
    }

    /// Ends the holding phase, and returns the hold's ticket in the node's queue, if it has one.
    pub(super) fn into_ticket(mut self) -> Option<Ticket> {
        self.holder.ticket.take()
    }

    fn on_message(&mut self, msg: Msg) {
        match msg {
            Msg::Stop { within, by, reason } => {
                self.holder.stop(within, by.into(), reason.into());
            }
            Msg::ToHolder(HolderMsg::Released(answer)) => self.on_released(answer),
            Msg::ToHolder(msg) => self.holder.on(msg),
            Msg::ToRenewer(msg) => self.send_to_scoped_renewer(msg),
            Msg::RenewerCommand(RenewerCommand::Recheck) => self.send_to_scoped_renewer(RenewerMsg::Recheck),
            Msg::RenewerCommand(RenewerCommand::Stop | RenewerCommand::Kill)
                if matches!(self.renewer, Renewer::Scoped(_)) =>
            {
                self.end_renewer();
            }
            // Other messages are left over from the waiting phase, or matter only to an election.
            _ => {}
        }
    }

    /// Returns the period in which this hold waits for a seat check, or `None` if it awaits none.
    ///
    /// Shared holds of one node use one entry in the store, a *seat*, which only the last of them releases.
    /// The others read the lease instead, to check that the seat has outlasted their work.
    fn seat_check_period(&self) -> Option<Range<Moment>> {
        if self.is_release_answered { None } else { self.holder.ticket.as_ref()?.seat_check_period.clone() }
    }

    /// Passes on only the first outcome of the release, because a seat check may answer after it has timed
    /// out.
    fn on_released(&mut self, answer: Release) {
        if !self.is_release_answered {
            self.is_release_answered = true;
            self.holder.on(HolderMsg::Released(answer));
        }
    }

    /// Handles every timer that is due, and has a scoped renewer check that the lease is still valid.
    fn on_wake(&mut self, ctx: &Context) {
        let now = ctx.now();
        if let Some(period) = self.seat_check_period()
            && period.end <= now
        {
            let kind = StoreErrorKind::TimedOut(period.end.since(period.start));
            let error = StoreError::new(kind, Verb::Inspect, ctx.store.address());
            self.on_released(Release::Unknown(error.with_unknown(true)));
        }
        if self.watch_at.is_some_and(|at| at <= now) {
            self.watch_at = None;
            // Without a renewer, only a slow release is outstanding. A watch would then add requests just
            // when the store is saturated.
            if !matches!(self.renewer, Renewer::None) {
                self.holder.watch();
            }
        }
        if self.holder.alarm.take_due(now) {
            self.holder.on(HolderMsg::Wake);
        }
        self.send_to_scoped_renewer(RenewerMsg::CheckTrust);
    }

    /// Passes a message to a scoped renewer, and ends the renewer if it fails. Does nothing for an actor,
    /// which has its own mailbox.
    fn send_to_scoped_renewer(&mut self, msg: RenewerMsg) {
        let Renewer::Scoped(renewer) = &mut self.renewer else { return };
        let has_failed = renewer.state.on(msg).is_err();
        if has_failed {
            self.end_renewer();
        }
    }

    /// Drops the renewer, which ends scoped work, and tells the holder.
    fn end_renewer(&mut self) {
        self.renewer = Renewer::None;
        self.holder.on_renewer_ended();
    }
}
