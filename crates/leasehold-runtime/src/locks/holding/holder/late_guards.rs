//! The methods of [`HeldTerm`] for a guard that is still held when its term should end.
//!
//! A kill does not end the code under a guard, so the lease is renewed for as long as a guard is held.
//!
//! | why the term should end | what a late guard causes |
//! |---|---|
//! | a handoff, or a last call after which renewals succeed again | the request is withdrawn |
//! | a step-down | the request is withdrawn and repeated later, and the term ends with its last guard |
//! | a stop, or a failed task | checks fail, and the release waits |
//! | a loss | checks fail, and an election goes on without a release |
//!
//! A request is withdrawn wherever the term can continue, because the owner of a guard may be waiting for its
//! next one. Both sides would otherwise wait forever.

use super::{
    HolderMsg,
    term::{HeldTerm, StopRequest},
};
use crate::{health::unfit::Unfit, node::stop_plan::StopPlan};
use leasehold_core::{
    LostCause, Moment,
    internal::{sync::spawn_on, term_end::Phase},
};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// How often the guards of a term that has ended are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a warning or a step-down is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The wait for the guards of a term that has ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GuardWait {
    last_held_at: Moment,
    warn_at: Moment,
}

impl HeldTerm {
    /// Tells the state machine whether a deadline withdraws the request to stop, or kills the worker. Any
    /// message can find a deadline passed, so this is called before each.
    pub(super) fn update_guarded(&mut self) {
        let is_guarded = !self.late_guards.is_stopping
            && self.term.work.guards.is_held()
            && self.term.claim.grant.check().is_ok();
        self.machine.set_guarded(is_guarded);
    }

    /// Handles a request to stop that the state machine has withdrawn because of a guard.
    pub(super) fn on_kept_by_guard(&mut self) {
        let Some(mut departure) = self.late_guards.step_down.clone() else {
            self.stop_request = None;
            return self.warn_of_guard(
                "a guard was still held when the time to stop was over, so the term continues; \
                 drop the guard when `quiescing` resolves",
            );
        };
        self.warn_of_guard("a guard is still held, so this replica steps down only once it holds none");
        self.term.work.guards.drain();
        self.stop_request = Some(Box::new(StopRequest {
            by: departure.by.clone(),
            reason: departure.reason.clone(),
            cause: LostCause::Released,
        }));

        // Rounds that overlap leave no moment without a guard, unless they are asked to stop again.
        let within = departure.plan.work_until - departure.plan.since;
        departure.plan = StopPlan::new(Instant::now() + REPEAT_AFTER, within);
        self.send_after(REPEAT_AFTER, HolderMsg::StepDown(departure));
    }

    /// Begins to wait for guards that have outlasted the kill of the worker.
    pub(super) fn await_guards(&mut self) {
        let now = self.ctx.now();
        self.check_guards(GuardWait { last_held_at: now, warn_at: now });
    }

    /// Warns of guards that keep the lease, and ends the wait for them once it protects nothing.
    pub(super) fn check_guards(&mut self, mut wait: GuardWait) {
        if self.machine.phase() != Phase::Joining {
            return;
        }
        let now = self.ctx.now();
        if !self.term.work.guards.is_held() {
            if now.since(wait.last_held_at).saturating_sub(CHECK_INTERVAL) > self.settings.join_within {
                // Something else does not end, such as a blocking call.
                return self.let_expire();
            }
        } else if self.is_renewing() {
            wait.last_held_at = now;
            if now >= wait.warn_at {
                wait.warn_at = now.after(REPEAT_AFTER);
                self.warn_of_guard(
                    "a guard is still held although its term has ended, so the lease is renewed, and nobody \
                     can acquire it; drop the guard, also before you wait for the next one",
                );
            }
        } else if self.is_claim_over(wait, now) {
            return self.abandon_guards();
        }
        self.send_after(CHECK_INTERVAL, HolderMsg::CheckGuards(wait));
    }

    /// Returns whether a lost claim has ended in the store too. Until then, a release would still save time.
    fn is_claim_over(&self, wait: GuardWait, now: Moment) -> bool {
        let expires_at = wait.last_held_at.after(self.settings.timing.ttl());
        now >= expires_at || matches!(self.end_cause, Some(LostCause::NotHolder(_) | LostCause::Expired))
    }

    /// Lets the election go on. The round may hang, so this replica leads only if no other can until it ends.
    fn abandon_guards(&self) {
        let why = "it still holds a guard of a lost term".into();
        let (unfit, check) = watch::channel(Some(Unfit { why, is_certain: true }));
        if let Some(health) = &self.health {
            self.warn_of_guard(
                "a guard of a lost term is still held; the election goes on, and until that guard is dropped, \
                 this replica leads only if no other can",
            );
            health.add_dependency(check);
        } else {
            self.warn_of_guard("a guard of a lost term is still held, and no longer keeps other holders out");
        }
        self.term.work.guards.abandon(unfit);
    }

    /// Names the guard, in the log and in the span of the loss, if the node ends under one.
    pub(super) fn explain_loss_under_guard(&mut self, cause: &LostCause) {
        if *cause == LostCause::RenewerEnded && self.term.work.guards.is_held() {
            self.observers.last_problem = Some("a guard was still held".into());
            self.warn_of_guard(
                "a guard was still held when its node ended, so the lease is not released, and expires; \
                 drop the guard before a pause, and when `quiescing` resolves",
            );
        }
    }

    fn warn_of_guard(&self, message: &str) {
        let claim = self.claim();
        tracing::warn!(target: "leasehold::holding::holder::late_guards", lease = %claim.name, replica = %claim.replica, fence = claim.fence.get(), "{message}");
    }

    /// Sends this holder `msg` after `delay`, in place of a message that is still pending.
    fn send_after(&mut self, delay: Duration, msg: HolderMsg) {
        let me = self.me.clone();
        let timer = spawn_on(&self.ctx.internal_runtime, async move {
            sleep(delay).await;
            me.call(msg);
        });
        self.late_guards.timer = Some(timer.into());
    }
}
