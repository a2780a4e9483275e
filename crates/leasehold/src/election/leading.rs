//! A term of the election: starting its holder, and handling its report.

use super::{Electing, ElectionMsg, Following, Leader, Phase, Position, SHORTEST_REST, candidate::Win};
use crate::{
    holding::holder::{HolderArgs, LeaseHolder, TermReport},
    stopped::Stopped,
    support::reply::Callback,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};

impl Electing {
    pub(super) async fn lead(
        &mut self,
        me: &ActorRef<ElectionMsg>,
        win: Win,
    ) -> Result<(), ActorProcessingErr> {
        let fence = win.scope.grant.fence();
        self.changed(fence, win.scope.predecessor.end_reason());
        if let Some(warmed) = self.succession.take_warmed() {
            win.scope.give_warmed(warmed);
        }
        let assumed_in = self.succession.acquired(fence);
        if !assumed_in.is_none() {
            let _ = win.scope.assumed_in.set(assumed_in);
        }
        let owner = me.clone();
        let args = HolderArgs {
            ctx: self.args.ctx.clone(),
            settings: self.args.settings.clone(),
            scope: win.scope,
            standings: self.args.standings.clone(),
            sent: win.sent,
            remaining: win.remaining,
            owner: Callback::new(move |news| drop(owner.cast(ElectionMsg::Term(news)))),
        };
        let holder = LeaseHolder { factory: self.args.factory.clone(), health: self.args.health.clone() };
        let (holder, _) = Actor::spawn_linked(None, holder, args, me.get_cell()).await?;
        self.phase = Phase::Leading(holder);
        self.start_preference_checks(me);
        self.start_health_checks(me);
        self.follow_up();
        // Assumed until the term's report arrives, because the holder may be killed before it can report.
        self.args.last_end.add(Stopped::Unconfirmed);
        self.leads(Some(Leader { replica: self.args.ctx.replica.clone(), fence }), Some(fence));
        self.args.position.send_replace(Position::Leading(fence));
        Ok(())
    }

    pub(super) fn term_ended(&mut self, me: &ActorRef<ElectionMsg>, report: Option<Box<TermReport>>) {
        if !matches!(self.phase, Phase::Leading(_)) {
            return;
        }
        self.phase = Phase::Resting;
        (self.preference_check, self.health_check) = (None, None);
        self.succession.not_started("its term ended first".into());
        self.args.last_end.forget();
        self.args.last_end.add(report.as_deref().map_or(Stopped::Unconfirmed, TermReport::stopped));
        if self.stopping {
            return me.stop(None);
        }
        let report = report.as_deref();
        let outcome = report.map(|r| r.worker.clone());
        self.args.position.send_replace(Position::Resting { last: outcome });
        let rest = self.rest_after(report);
        // After a shorter rest, the next campaign learns of the leader soon enough.
        if rest > SHORTEST_REST {
            self.following = Some(Following::begin(&self.args.ctx, &self.args.options.name, me));
        }
        self.rested.set(&self.args.ctx, self.args.ctx.now().after(rest));
    }

    fn start_health_checks(&mut self, me: &ActorRef<ElectionMsg>) {
        if let Some(health) = self.args.health.clone() {
            let me = me.clone();
            let hand_off = move |ask, asker| drop(me.cast(ElectionMsg::HandOff { ask, asker }));
            self.health_check.get_or_insert_default().spawn(health.step_aside(hand_off));
        }
    }
}
