//! The renewer: the actor that lives for as long as a claim is renewed, and supervises the worker.
//!
//! Unless the holder has stopped it, the end of the renewer means that the lease is lost. Whatever ends it (a
//! refusal, the deadline, a panic, a kill) also ends the worker, because ractor kills an actor's children
//! inside its lifecycle guard, and drops [`KillOnDrop`] (I5).
//!
//! The store client sends the renewals of all claims together. While they succeed, the renewer is not
//! involved. It is notified when they fail, and when the term is over. In addition, it checks the clock about
//! once per ttl: if the trust deadline has passed without a notification, it ends by itself (I4). This check
//! also shows the store client that the worker is still supervised.
//!
//! *Trust* is the time for which this process may rely on its claim: the ttl less a safety margin, counted
//! from when the last successful renewal was sent. The *holder* starts the renewer, and releases the lease.
//! I4 and I5 are invariants in `docs/invariants.md`.

mod event;
mod worker_cell;

pub(crate) use event::RenewerEvent;
pub(crate) use worker_cell::{KillOnDrop, WorkerCell};

use crate::{
    client::store_client::{LastSeen, RenewalEvent, RenewalJob, StoreClientMsg, TenureId},
    node::context::Context,
    observe::{event::Happening, probe::ProbeGuard, standing::StandingFeed},
    support::{
        alarm::Alarm,
        reply::Callback,
        seed,
        supervision::{join_actor, outcome_of, start_failure},
    },
    term::{
        Notice, Term,
        worker::{SpawnedWorker, WorkerFactory},
    },
};
use leasehold_core::{
    Lost, LostCause, Moment, Stale, Standing, Timing,
    internal::{
        sync::spawn_on,
        tenure::{Action, Tenure},
    },
};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{sync::Arc, time::Duration};

/// A message to the renewer.
#[derive(Debug)]
pub(crate) enum RenewerMsg {
    /// Check whether the trust deadline has passed.
    CheckTrust,
    /// Actions of the [`Tenure`] state machine, which the store client runs and passes on.
    Actions(Vec<Action>),
    /// A fenced resource has accepted a higher fencing token.
    Outranked(Stale),
    /// The lease was seen to change, so verify the claim with the store before the next renewal is due.
    Recheck,
}

#[cfg(feature = "cluster")]
impl ractor::Message for RenewerMsg {}

/// A command from a holder to its renewer.
#[derive(Debug)]
pub(crate) enum RenewerCommand {
    /// See [`RenewerMsg::Recheck`].
    Recheck,
    /// Stop renewing, because the worker has been joined.
    Stop,
    /// Stop renewing although the killed worker has not ended, so that the lease expires.
    Kill,
}

/// The term that a renewer supervises, and where it reports.
pub(crate) struct RenewerArgs {
    pub(crate) ctx: Context,
    pub(crate) timing: Timing,
    pub(crate) term: Term,
    pub(crate) holder: Callback<RenewerEvent>,
    /// Publishes whether the lease is held, at risk or lost.
    pub(crate) standings: StandingFeed,
    /// When the granted request was sent.
    pub(crate) sent: Moment,
    /// The remaining ttl that the store reported with the grant.
    pub(crate) remaining: Duration,
    /// The longest time that the worker may go without progress, if the user has set one.
    pub(crate) max_silence: Option<Duration>,
}

/// The renewer as an actor. It spawns the worker as its child, and leaves the rest to [`RenewerState`].
pub(crate) struct Renewer {
    // Stored in the handler, not in the state. The handler is dropped with the actor's task, whatever ended
    // it, while the state may be moved into a supervision event.
    pub(super) guard: KillOnDrop,
    pub(super) factory: Arc<dyn WorkerFactory>,
}

/// The renewer's logic, driven by [`Renewer`], or by a plain task if the work is not an actor. Dropping it
/// stops the renewals.
pub(crate) struct RenewerState {
    /// Identifies this claim's renewals at the store client.
    id: TenureId,
    args: RenewerArgs,
    me: Callback<RenewerMsg>,
    pub(crate) alarm: Alarm,
    _probe_guard: ProbeGuard,
    /// Tells the liveness probe that the node leads. `None` for a shared lease.
    _leading: Option<Arc<()>>,
    /// Sends notices to the worker. Set once the worker has been spawned.
    notify: Option<Callback<Notice>>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Renewer {
    type Msg = RenewerMsg;
    type State = RenewerState;
    type Arguments = RenewerArgs;

    async fn pre_start(
        &self,
        me: ActorRef<RenewerMsg>,
        args: RenewerArgs,
    ) -> Result<RenewerState, ActorProcessingErr> {
        args.term.work.children.supervised_by(me.get_cell());
        let mailbox = Callback::new(move |msg| drop(me.cast(msg)));
        let alarm_mailbox = mailbox.clone();
        let alarm = Alarm::with_callback(move || alarm_mailbox.call(RenewerMsg::CheckTrust));
        Ok(RenewerState::new(mailbox, alarm, args))
    }

    /// Spawns the worker. This is not done in `pre_start`, which runs even if the renewer's own spawn is
    /// refused.
    async fn post_start(
        &self,
        me: ActorRef<RenewerMsg>,
        state: &mut RenewerState,
    ) -> Result<(), ActorProcessingErr> {
        state.begin(|args| self.spawn_worker(me.get_cell(), args))
    }

    async fn handle(
        &self,
        _: ActorRef<RenewerMsg>,
        msg: RenewerMsg,
        state: &mut RenewerState,
    ) -> Result<(), ActorProcessingErr> {
        state.on(msg)
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<RenewerMsg>,
        event: SupervisionEvent,
        state: &mut RenewerState,
    ) -> Result<(), ActorProcessingErr> {
        // The other actors of the term report their own failures.
        if let Some((child, outcome)) = outcome_of(event)
            && self.guard.is_worker(&child)
        {
            state.args.holder.call(RenewerEvent::WorkerEnded(outcome));
        }
        Ok(())
    }
}

impl Renewer {
    /// Spawns the worker and a task that joins it, and returns the callback for its notices. If the spawn
    /// fails, reports that to the holder and returns `None`.
    fn spawn_worker(&self, me: ActorCell, args: &RenewerArgs) -> Option<Callback<Notice>> {
        let RenewerArgs { ctx, term, holder, .. } = args;
        let holder = holder.clone();
        match self.factory.spawn_worker(term.clone(), me, &ctx.worker_runtime) {
            Ok(SpawnedWorker { cell, join, notify }) => {
                self.guard.fill(cell);
                if let Some(note) = &term.claim.inherited {
                    notify.call(Notice::Inherited { note: note.clone() });
                }
                let term = term.clone();
                // Spawned outside of the supervision tree, so that the end of the worker is reported even if
                // the tree is killed.
                spawn_on(&ctx.internal_runtime, async move {
                    let not_started = join_actor(join).await;
                    if not_started.is_some() {
                        term.work.children.abort();
                    } else if let Some(outcome) = term.work.children.unlinked_worker_outcome() {
                        // An unlinked worker causes no supervision event, so report its end here.
                        holder.call(RenewerEvent::WorkerEnded(outcome));
                    }
                    // Boxed, because this task would otherwise reserve memory for the join during the whole
                    // term.
                    Box::pin(term.work.join()).await;
                    Box::pin(term.work.guards.join()).await;
                    holder.call(RenewerEvent::WorkerJoined { not_started });
                });
                Some(notify)
            }
            Err(error) => {
                self.guard.fill(None);
                holder.call(RenewerEvent::WorkerJoined { not_started: Some(start_failure(&error)) });
                None
            }
        }
    }
}

impl RenewerState {
    /// Creates the state, registers the lease with the node's runtime probe, and subscribes to reports of a
    /// higher fencing token.
    ///
    /// The caller must pass the messages that `me` receives to [`on`](Self::on), and pass
    /// [`RenewerMsg::CheckTrust`] when `alarm` is due.
    pub(crate) fn new(me: Callback<RenewerMsg>, alarm: Alarm, args: RenewerArgs) -> Self {
        args.term.work.children.set_walk_budget(args.ctx.walk_budget.clone());
        let renewer = me.clone();
        let ctx = args.ctx.clone();
        let name = args.term.name().clone();
        let presented = args.term.fence();
        args.term.claim.on_outranked(move |stale| {
            // Record the higher token here and not in the renewer, because it matters even after the renewer
            // has ended.
            ctx.on_outranked(&name, Stale { presented, ..stale });
            renewer.call(RenewerMsg::Outranked(stale));
        });
        let is_shared = args.term.is_shared();
        Self {
            id: TenureId::fresh(),
            _probe_guard: args.ctx.probe.track_lease(args.timing),
            _leading: if is_shared { None } else { Some(args.ctx.leading.clone()) },
            args,
            me,
            alarm,
            notify: None,
        }
    }

    /// Starts the worker and the renewals, unless the term is already over. On an error, the renewer must
    /// end.
    pub(crate) fn begin(
        &mut self,
        start_worker: impl FnOnce(&RenewerArgs) -> Option<Callback<Notice>>,
    ) -> Result<(), ActorProcessingErr> {
        let args = &self.args;
        let seed = seed::of(args.term.claim.grant.claim().attempt);
        let (tenure, mut actions) =
            Tenure::begin(args.timing, args.sent, args.remaining, args.ctx.now(), seed);
        let tenure = tenure.with_heartbeats(args.max_silence.unwrap_or_else(|| args.timing.ttl()));

        let notify = if tenure.is_over() { None } else { start_worker(args) };
        if let Some(notify) = notify {
            self.notify = Some(notify.clone());
            args.holder.call(RenewerEvent::WorkerSpawned { notify });
        }

        let is_for_store_client =
            |action: &Action| matches!(action, Action::Renew { .. } | Action::WakeAt(_));
        self.perform(actions.extract_if(.., |action| !is_for_store_client(action)))?;
        self.check_trust()?;
        self.start_renewals(tenure, actions)
    }

    /// Records that the renewer is alive, and handles a message. On an error, the renewer must end.
    pub(crate) fn on(&mut self, msg: RenewerMsg) -> Result<(), ActorProcessingErr> {
        self.args.term.claim.check_in(self.args.ctx.now());
        match msg {
            RenewerMsg::CheckTrust => self.check_trust(),
            RenewerMsg::Actions(actions) => self.perform(actions),
            RenewerMsg::Outranked(stale) => self.end(LostCause::Stale(stale)),
            RenewerMsg::Recheck => Ok(self.args.ctx.store_client.cast(StoreClientMsg::Recheck(self.id))?),
        }
    }

    /// Lets the store client renew the claim from now on.
    fn start_renewals(&self, tenure: Tenure, initial_actions: Vec<Action>) -> Result<(), ActorProcessingErr> {
        let RenewerArgs { ctx, term, holder, standings, timing, max_silence, sent, .. } = &self.args;
        let me = self.me.clone();
        let holder = holder.clone();
        let standings = standings.clone();
        let events = ctx.events.clone();
        let fence = term.claim.grant.fence();
        let on_event = Callback::new(move |event| match event {
            // The holder reports this standing, so that observers see it in order with the other events of
            // the term.
            RenewalEvent::Renewed(until) if events.want_renewals() => {
                holder.call(RenewerEvent::StandingChanged(Standing::Held { until }));
            }
            RenewalEvent::Renewed(until) => standings.send(fence, Standing::Held { until }),
            RenewalEvent::Actions(actions) => me.call(RenewerMsg::Actions(actions)),
        });

        let job = RenewalJob {
            id: self.id,
            tenure,
            timing: *timing,
            term: term.clone(),
            last_seen: LastSeen { requires_progress: max_silence.is_some(), probe: ctx.probe.clone() },
            last_renewed_at: *sent,
            on_event,
        };
        let request = StoreClientMsg::StartRenewing { job: Box::new(job), actions: initial_actions };
        ctx.store_client.cast(request)?;
        Ok(())
    }

    /// Ends the term if its trust has run out, even if the store or the store client hangs (I4). Otherwise,
    /// sets the alarm for the next check.
    ///
    /// The store client normally reports the loss, so this fallback waits until half of the margin has
    /// passed. The other half covers clock drift. With a ttl of 10 s and a margin of 1 s, it ends the term
    /// 9.5 s after the last successful renewal was sent.
    fn check_trust(&mut self) -> Result<(), ActorProcessingErr> {
        let RenewerArgs { ctx, term, timing, .. } = &self.args;
        let now = ctx.now();
        let deadline = term.claim.grant.trusted_until().after(timing.margin() / 2);
        term.claim.check_in(now);

        // If the grant has ended, there is nothing to enforce. The holder is still joining the worker, and
        // the claim is renewed until then.
        let has_ended = term.claim.grant.cause().is_some();
        if now >= deadline && !has_ended {
            return self.end(LostCause::Expired);
        }
        ctx.set_alarm(&mut self.alarm, if has_ended { now.after(timing.ttl()) } else { deadline });
        Ok(())
    }

    /// Reports the loss and ends the term. Always returns the error with which the renewer must end.
    fn end(&self, cause: LostCause) -> Result<(), ActorProcessingErr> {
        self.perform([Action::Announce(Standing::Lost { cause: cause.clone() }), Action::End(cause)])
    }

    /// Carries out the actions. Returns [`Lost`] if one of them ends the term.
    fn perform(&self, actions: impl IntoIterator<Item = Action>) -> Result<(), ActorProcessingErr> {
        let RenewerArgs { ctx, term, holder, .. } = &self.args;
        let claim = term.claim.grant.claim();
        for action in actions {
            match action {
                Action::Extend(until) => term.claim.grant.extend(until),
                Action::Announce(standing) => {
                    if let (Standing::Jeopardy { until, .. }, Some(notify)) = (&standing, &self.notify) {
                        notify.call(Notice::Jeopardy { remaining: ctx.until(*until) });
                    }
                    holder.call(RenewerEvent::StandingChanged(standing));
                }
                Action::LastCall { within } => holder.call(RenewerEvent::LastCall { within }),
                Action::Anomaly(anomaly) => {
                    let event =
                        Happening::ClockAnomaly { asked: anomaly.asked, remaining: anomaly.remaining };
                    let is_quiet = false;
                    ctx.events.emit_for_claim(claim, event, is_quiet);
                }
                Action::End(cause) => {
                    // End the grant first, so that all checks fail before the tasks are aborted. The error
                    // then ends this actor, and the worker with it.
                    term.claim.grant.end(cause.clone());
                    term.work.children.abort();
                    return Err(Box::new(Lost::new(claim.name.clone(), claim.fence, cause)));
                }
                // Carried out by the store client.
                Action::Renew { .. } | Action::WakeAt(_) => {}
            }
        }
        Ok(())
    }
}

impl Drop for RenewerState {
    fn drop(&mut self) {
        let _ = self.args.ctx.store_client.cast(StoreClientMsg::Forget(self.id));
    }
}
