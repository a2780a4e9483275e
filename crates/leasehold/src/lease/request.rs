//! One request for a lease. It is repeated until the store grants the lease or names its holder, and never waits for that holder.

use super::inbox::{Inbox, Msg, earliest};
use crate::{
    acquisition::{AcquireOptions, Acquisition, Win},
    client::store_client::{AcquireMode, Acquired},
    queue::Ticket,
};
use leasehold_core::{
    Acquire, AttemptId, Fence, Held, Moment,
    campaign::{Action, Defeat, Event, Obstacle, Patience},
};
use std::time::Duration;

pub(super) enum Answer {
    Granted(Box<Win>),
    Held(Held),
    /// The answer to [`AcquireMode::IfNew`] for a free lease that was held before.
    NotNew,
}

/// Why a hold has ended without a term to report.
pub(super) enum Abandoned {
    /// Its caller or its node has stopped it.
    Stopped,
    Defeat(Defeat),
    /// The same beside a shared term, with a clause that says who was in the way.
    Blocked(Defeat, Box<str>),
}

pub(super) struct Request<'a> {
    pub(super) options: AcquireOptions,
    pub(super) mode: AcquireMode,
    /// Set if the request follows an offer.
    pub(super) ticket: Option<&'a Ticket>,
    /// The time that the store has for its first answer, if that goes beyond the end of the wait.
    pub(super) first_answer_within: Option<Duration>,
}

impl Request<'_> {
    pub(super) async fn send(mut self, inbox: &mut Inbox) -> Result<Answer, Abandoned> {
        let end_of_wait = self.extend_patience(inbox.ctx.now());
        let released_term = self.mode.released_term();
        let id = self.ticket.map_or_else(AttemptId::random, |ticket| ticket.id);
        let (mut acquisition, mut actions) = Acquisition::begin_request(inbox.ctx.clone(), self.options, id);
        loop {
            let mut wake_at = None;
            for action in actions {
                match action {
                    Action::Acquire { fresh, floor } => {
                        let request =
                            acquisition.request(fresh, floor, self.mode.take_for_request(), inbox.reply());
                        let _ = inbox.ctx.store_client.cast(request);
                    }
                    Action::WakeAt(at) => wake_at = Some(at),
                    Action::Undo => acquisition.undo(),
                    Action::Won { sent, granted } => {
                        return Ok(Answer::Granted(Box::new(acquisition.win(sent, granted))));
                    }
                    Action::GiveUp(Defeat::Busy(held)) => return Ok(Answer::Held(held)),
                    Action::GiveUp(defeat) => return Err(Abandoned::Defeat(defeat)),
                    // With these, a campaign waits for a holder.
                    Action::Enlist | Action::ReadRecord => {}
                }
            }
            match acquisition.campaign.obstacle().cloned() {
                Some(Obstacle::Held(held)) => return Ok(Answer::Held(held)),
                Some(trouble) => {
                    acquisition.log_obstacle();
                    if let Some(ticket) = self.ticket {
                        ticket.on_obstacle(trouble);
                    }
                    // The store has had its first answer, so the wait ends when it should.
                    if end_of_wait.is_some_and(|end| inbox.ctx.now() >= end) {
                        return Err(Abandoned::Defeat(acquisition.campaign.timed_out()));
                    }
                    wake_at = earliest([wake_at, end_of_wait]);
                }
                None => {}
            }
            actions = match next_unless_stopped(inbox, wake_at).await? {
                Msg::Answer(Some(mut acquired)) => {
                    keep_in_doubt(&mut acquired, released_term, acquisition.campaign.obstacle());
                    acquisition.on_answer(*acquired)
                }
                Msg::Answer(None) => {
                    acquisition.forget_attempt();
                    return Ok(Answer::NotNew);
                }
                _ => acquisition.step(Event::Wake),
            };
        }
    }

    /// Gives the campaign the time for the first answer. Returns the end of the wait, if that is now earlier.
    fn extend_patience(&mut self, now: Moment) -> Option<Moment> {
        let within = self.first_answer_within?;
        let Patience::Until(end) = self.options.patience else { return None };
        self.options.patience = Patience::Until(now.after(within));
        Some(end)
    }
}

/// A request that has carried the release of a term, and got no answer, may still arrive while that term is held. It would grant the
/// attempt, so the outcome stays unknown (I7).
fn keep_in_doubt(acquired: &mut Acquired, released_term: Option<Fence>, obstacle: Option<&Obstacle>) {
    if let Acquire::Held(held) = &acquired.answer
        && Some(held.fence) == released_term
        && let Some(Obstacle::Store(error)) = obstacle
        && error.is_unknown()
    {
        acquired.answer = Acquire::Unknown(error.clone());
    }
}

/// Before the term, a stop ends the hold at once.
pub(super) async fn next_unless_stopped(
    inbox: &mut Inbox,
    wake_at: Option<Moment>,
) -> Result<Msg, Abandoned> {
    match inbox.next(wake_at).await {
        Some(Msg::Stop { .. }) | None => {
            inbox.shutdown.on_abandoned();
            Err(Abandoned::Stopped)
        }
        Some(msg) => Ok(msg),
    }
}
