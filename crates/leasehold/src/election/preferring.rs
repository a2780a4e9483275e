//! While this replica leads, checks whether another candidate is preferred.

use super::{Electing, ElectionMsg, Phase};
use crate::{client::messenger::MessengerMsg, handoff::Asker, support::reply::Reply};
use leasehold_core::{
    Candidacy, TraceContext,
    handoff::{Ask, Otherwise, To, preference::Preferring},
};
use ractor::ActorRef;
use std::time::Duration;
use tokio::task::AbortHandle;

/// How long a handoff to a preferred candidate may take. It is not urgent.
const WITHIN: Duration = Duration::from_secs(60);

/// The checks of one term.
pub(super) struct PreferenceCheck {
    preferring: Preferring,
    every: Duration,
    timer: AbortHandle,
}

impl Drop for PreferenceCheck {
    fn drop(&mut self) {
        self.timer.abort();
    }
}

impl Electing {
    /// A term has begun.
    pub(super) fn start_preference_checks(&mut self, me: &ActorRef<ElectionMsg>) {
        let now = self.args.ctx.now();
        self.preference_check = self.args.preference.map(|preference| {
            let every = preference.read_every();
            let preferring = Preferring::begin(preference, self.args.options.priority, now);
            PreferenceCheck { preferring, every, timer: wake(me, every) }
        });
    }

    /// An operator moved leadership here.
    pub(super) fn stay(&mut self, at_least: Duration) {
        if let Some(preference_check) = &mut self.preference_check {
            preference_check.preferring.stay(self.args.ctx.now(), at_least);
        }
    }

    pub(super) fn read_roster(&self, me: &ActorRef<ElectionMsg>) {
        if self.preference_check.is_some() {
            let (me, name) = (me.clone(), self.args.options.name.clone());
            let done = Reply::new(move |line| drop(me.cast(ElectionMsg::Line(line))));
            let _ = self.args.ctx.messenger.cast(MessengerMsg::Candidates { name, done });
        }
    }

    pub(super) fn line(&mut self, me: &ActorRef<ElectionMsg>, line: Option<Vec<Candidacy>>) {
        let Some(preference_check) = &mut self.preference_check else { return };
        preference_check.timer = wake(me, preference_check.every);
        let Some(line) = line else { return };
        let preferred = preference_check.preferring.preferred(self.args.ctx.now(), &line);
        if let Some(preferred) = preferred.filter(|_| matches!(self.phase, Phase::Leading(_))) {
            let ask = Ask {
                reason: format!("{preferred} has a higher priority").into(),
                to: To::Replica(preferred),
                within: WITHIN,
                otherwise: Otherwise::LeadOn,
                // The successor is the preferred candidate, so it needs no protection from preference.
                stay: Duration::ZERO,
                by: "the order of priorities".into(),
                trace: TraceContext::NONE,
            };
            self.hand_off(ask, Asker::nobody());
        }
    }

    /// How long leadership stays after a requested handoff.
    pub(super) fn stays(&self) -> Duration {
        self.args.preference.unwrap_or_default().stay
    }
}

fn wake(me: &ActorRef<ElectionMsg>, after: Duration) -> AbortHandle {
    me.send_after(after, || ElectionMsg::ReadRoster).abort_handle()
}
