//! The first half of a hold: waiting for its turn, and asking.

use super::inbox::{Inbox, Msg};
use crate::{
    election::{CampaignMsg, CampaignOptions, Candidate, Verdict, Win},
    holding::holder::HolderMsg,
    queue::{Ticket, Wanted},
    support::alarm::Alarm,
};
use leasehold_core::{
    Held,
    campaign::{Defeat, Patience},
};
use std::time::Duration;

/// How often an overdue lease is requested, which shows whether its holder lives after all.
const OVERDUE_EVERY: Duration = Duration::from_secs(2);

/// Acquires one of the wanted leases; without a ticket, it asks once for each. `None` if the hold was stopped.
pub(super) async fn acquire(
    inbox: &mut Inbox,
    ticket: Option<Ticket>,
    wanted: &Wanted,
    options: CampaignOptions,
) -> Option<Result<(Win, Option<Ticket>), Defeat>> {
    let of = |place: usize| CampaignOptions { name: wanted.places[place].clone(), ..options.clone() };
    let Some(mut ticket) = ticket else {
        let mut busy = Vec::new();
        for place in 0..wanted.places.len() {
            match ask(inbox, of(place), None).await? {
                Verdict::Won(win) => return Some(Ok((win, None))),
                Verdict::Defeated(Defeat::Busy(held)) => busy.push(held),
                Verdict::Defeated(defeat) => return Some(Err(defeat)),
            }
        }
        for (place, held) in busy.iter().enumerate() {
            match Box::pin(outwait(inbox, of(place), held.clone())).await? {
                Verdict::Won(win) => return Some(Ok((win, None))),
                Verdict::Defeated(Defeat::Busy(_)) => {}
                Verdict::Defeated(defeat) => return Some(Err(defeat)),
            }
        }
        return busy.pop().map(|held| Err(Defeat::Busy(held)));
    };
    let end = if let Patience::Until(end) = options.patience { Some(end) } else { None };
    loop {
        match inbox.next(end).await? {
            Msg::Turn(place) => match ask(inbox, of(place), Some(&ticket)).await? {
                Verdict::Won(win) => {
                    ticket.won(place, win.scope.grant.fence(), win.remaining);
                    return Some(Ok((win, Some(ticket))));
                }
                Verdict::Defeated(Defeat::Busy(held)) => ticket.refused(held),
                Verdict::Defeated(Defeat::TimedOut { last: None }) => break,
                Verdict::Defeated(defeat) => return Some(Err(defeat)),
            },
            Msg::Holder(HolderMsg::Leave { .. }) => return None,
            _ if end.is_some_and(|end| inbox.ctx.now() >= end) => break,
            _ => {}
        }
    }
    Some(Err(Defeat::TimedOut { last: ticket.obstacle() }))
}

/// Watches an overdue lease until it expires or is renewed. Otherwise a dead holder would keep out all who ask only once.
async fn outwait(inbox: &mut Inbox, options: CampaignOptions, mut held: Held) -> Option<Verdict> {
    let ctx = inbox.ctx.clone();
    while ctx.store.is_overdue(&options.name).await {
        let again = ctx.now().after(held.remaining.min(OVERDUE_EVERY));
        while ctx.now() < again {
            if let Msg::Holder(HolderMsg::Leave { .. }) = inbox.next(Some(again)).await? {
                return None;
            }
        }
        match ask(inbox, options.clone(), None).await? {
            // With a wrong clock, a renewal looks overdue too, but it adds time.
            Verdict::Defeated(Defeat::Busy(still)) if still.remaining < held.remaining => held = still,
            verdict => return Some(verdict),
        }
    }
    Some(Verdict::Defeated(Defeat::Busy(held)))
}

/// Campaigns until the store grants the lease, or names its holder.
async fn ask(inbox: &mut Inbox, options: CampaignOptions, ticket: Option<&Ticket>) -> Option<Verdict> {
    let me = inbox.address(|msg| Msg::Campaign(Box::new(msg)));
    let waiter = ticket.map(|ticket| ticket.id);
    let mut candidate = Candidate::begin(inbox.ctx.clone(), me, Alarm::default(), options, waiter);
    loop {
        let msg = match inbox.next(candidate.alarm.at()).await? {
            Msg::Campaign(msg) => *msg,
            Msg::Holder(HolderMsg::Leave { .. }) => return None,
            _ => CampaignMsg::Wake,
        };
        // Each step sets it again if it is needed.
        candidate.alarm.clear();
        if let Some(verdict) = candidate.on(msg) {
            return Some(verdict);
        }
        if let (Some(ticket), Some(obstacle)) = (ticket, candidate.obstacle()) {
            ticket.obstructed(obstacle.clone());
        }
    }
}
