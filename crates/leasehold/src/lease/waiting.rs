//! The first half of a hold: getting one of the wanted leases.

use super::{
    inbox::{Inbox, Msg, earliest},
    request::{Abandoned, Answer, Request, next_unless_stopped},
    wait_span::WaitSpan,
};
use crate::{
    acquisition::{AcquireOptions, Win},
    client::{messenger::MessengerMsg, store_client::AcquireMode},
    queue::{Access, LeaseChoice, Offer, Ticket, is_exclusive_waiter},
};
use leasehold_core::{
    Candidacy, Held, Moment,
    campaign::{Defeat, Obstacle, Patience},
    store::ShareMode,
};
use std::{collections::BTreeMap, time::Duration};

/// How often an overdue lease is requested, which shows whether its holder lives after all.
const OVERDUE_EVERY: Duration = Duration::from_secs(2);
/// The least time that the store has for its first answer about a lease, however short the wait is.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A longer wait is logged once.
const LONG_WAIT: Duration = Duration::from_secs(30);

/// The lease that a hold has got, with its index among the wanted ones.
pub(super) struct WonPlace {
    pub(super) place: usize,
    pub(super) win: Box<Win>,
}

pub(super) struct Waiting<'a> {
    inbox: &'a mut Inbox,
    wanted: &'a LeaseChoice,
    options: &'a AcquireOptions,
    access: Access,
    priority: i32,
    /// The end of a limited wait.
    end: Option<Moment>,
    /// Set if the wait is too short for the store to answer. It must still get what a single try gets.
    first_answer_within: Option<Duration>,
    /// The places that this caller has asked for, with their holders.
    refusals: BTreeMap<usize, Held>,
    span: Option<&'a mut WaitSpan>,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(
        inbox: &'a mut Inbox,
        wanted: &'a LeaseChoice,
        options: &'a AcquireOptions,
        access: Access,
        priority: i32,
        span: Option<&'a mut WaitSpan>,
    ) -> Self {
        let end = if let Patience::Until(end) = options.patience { Some(end) } else { None };
        let within = time_for_answer(inbox, options);
        let is_short = end.is_some_and(|end| end.since(options.begun) < within);
        Self {
            inbox,
            wanted,
            options,
            access,
            priority,
            end,
            first_answer_within: is_short.then_some(within),
            refusals: BTreeMap::new(),
            span,
        }
    }

    /// Waits in the queue, or without a ticket, asks once for each place. The ticket is dropped when the wait is over in vain.
    pub(super) async fn acquire(mut self, ticket: &mut Option<Ticket>) -> Result<WonPlace, Abandoned> {
        let Some(mut queued) = ticket.take() else {
            return self.try_places((0..self.wanted.places.len()).collect(), None).await;
        };
        if let Some(won) = self.wait_in_queue(&queued).await? {
            queued.on_granted(won.place, won.win.claim.grant.fence(), won.win.remaining);
            *ticket = Some(queued);
            return Ok(won);
        }
        let obstacle = queued.obstacle();
        let mut unasked = Vec::new();
        let has_shared_term = matches!(&obstacle, Some(Obstacle::Held(held)) if held.by.is_shared());
        if self.access.is_shared() && (has_shared_term || self.first_answer_within.is_some()) {
            // It may have waited only for other sharers of this node, or for an exclusive waiter that has left unseen.
            self.first_answer_within = Some(time_for_answer(self.inbox, self.options));
            self.refusals.clear();
            unasked.push(0);
        } else if self.first_answer_within.is_some() {
            unasked = queued.free_places();
            unasked.retain(|place| !self.refusals.contains_key(place));
        }
        drop(queued);
        self.try_places(unasked, obstacle).await
    }

    /// Asks for each place that the queue offers. `None` if the wait is over.
    async fn wait_in_queue(&mut self, ticket: &Ticket) -> Result<Option<WonPlace>, Abandoned> {
        let mut log_at = Some(self.options.begun.after(LONG_WAIT));
        loop {
            let msg = next_unless_stopped(self.inbox, earliest([self.end, log_at])).await;
            if let Some(span) = &mut self.span {
                span.on_obstacle(ticket.obstacle().as_ref());
            }
            if let Msg::Offer(offer) = msg?
                && let Some(won) = self.accept(offer, ticket).await?
            {
                return Ok(Some(won));
            }
            let now = self.inbox.ctx.now();
            if self.end.is_some_and(|end| now >= end) {
                return Ok(None);
            }
            if log_at.take_if(|at| *at <= now).is_some() {
                match ticket.obstacle() {
                    Some(Obstacle::Held(held)) => self.log_long_wait(&held),
                    // The request logs trouble with the store.
                    _ => log_at = Some(now.after(LONG_WAIT)),
                }
            }
        }
    }

    async fn accept(&mut self, offer: Offer, ticket: &Ticket) -> Result<Option<WonPlace>, Abandoned> {
        let Offer { place, mode } = offer;
        if let Some(span) = &mut self.span
            && let Some(fence) = mode.released_term()
        {
            span.on_holder(&self.inbox.ctx.replica, fence);
        }
        let request = Request { mode, ticket: Some(ticket), ..self.request(place) };
        match request.send(self.inbox).await {
            Ok(Answer::Granted(win)) => return Ok(Some(WonPlace { place, win })),
            Ok(Answer::Held(held)) => {
                self.refusals.insert(place, held.clone());
                ticket.on_refused(Some(held));
            }
            Ok(Answer::NotNew) => ticket.on_refused(None),
            Err(Abandoned::Defeat(Defeat::TimedOut { last: None })) => {
                // The request is still unanswered, but the queue may know why.
                let last = ticket.obstacle().map(Obstacle::unsettled);
                return Err(Abandoned::Defeat(Defeat::TimedOut { last }));
            }
            Err(abandoned) => return Err(abandoned),
        }
        Ok(None)
    }

    /// Asks once for each of these places, outside of the queue. `last` is the obstacle so far.
    async fn try_places(
        &mut self,
        places: Vec<usize>,
        mut last: Option<Obstacle>,
    ) -> Result<WonPlace, Abandoned> {
        for place in places {
            let mode = self.mode_outside_queue().await?;
            let request = Request { mode, ..self.request(place) };
            match request.send(self.inbox).await? {
                Answer::Granted(win) => return Ok(WonPlace { place, win }),
                Answer::Held(held) => {
                    last = Some(Obstacle::Held(held.clone()));
                    self.refusals.insert(place, held);
                }
                Answer::NotNew => {}
            }
        }
        for (place, held) in std::mem::take(&mut self.refusals) {
            // It is boxed, because it is rare, and each waiter would have room for it.
            if let Some(win) = Box::pin(self.wait_if_overdue(place, held.remaining)).await? {
                return Ok(WonPlace { place, win });
            }
        }
        Err(Abandoned::Defeat(match last {
            Some(Obstacle::Held(held)) if self.end.is_none() => Defeat::Busy(held),
            last => Defeat::TimedOut { last },
        }))
    }

    /// Watches an overdue lease until it expires or is renewed. Otherwise a dead holder would keep out all who ask only once.
    async fn wait_if_overdue(
        &mut self,
        place: usize,
        mut remaining: Duration,
    ) -> Result<Option<Box<Win>>, Abandoned> {
        while self.inbox.ctx.store.is_overdue(&self.wanted.places[place]).await {
            let again = self.inbox.ctx.now().after(remaining.min(OVERDUE_EVERY));
            while self.inbox.ctx.now() < again {
                next_unless_stopped(self.inbox, Some(again)).await?;
            }
            let mode = self.mode_outside_queue().await?;
            let mut request = Request { mode, ..self.request(place) };
            request.options.patience = Patience::Try;
            match request.send(self.inbox).await? {
                Answer::Granted(win) => return Ok(Some(win)),
                // With a wrong clock, a renewal looks overdue too, but it adds time.
                Answer::Held(held) if held.remaining < remaining => remaining = held.remaining,
                Answer::Held(_) | Answer::NotNew => break,
            }
        }
        Ok(None)
    }

    /// Even a sharer that does not queue reads the roster. If it joined ahead of an exclusive waiter, the term might never end.
    async fn mode_outside_queue(&mut self) -> Result<AcquireMode, Abandoned> {
        match self.access {
            Access::Exclusive => return Ok(AcquireMode::Plain),
            Access::SharedAtOnce => return Ok(AcquireMode::Shared(ShareMode::JoinOrBegin)),
            Access::Shared => {}
        }
        let done = self.inbox.callback(Msg::Roster).reply(|roster| roster);
        let _ = self
            .inbox
            .ctx
            .messenger
            .cast(MessengerMsg::Candidates { name: self.wanted.roster.clone(), done });
        let give_up_at = self.inbox.ctx.now().after(time_for_answer(self.inbox, self.options));
        let is_ahead = |entry: &Candidacy| entry.priority >= self.priority && is_exclusive_waiter(entry);
        loop {
            match next_unless_stopped(self.inbox, Some(give_up_at)).await? {
                Msg::Roster(Some(roster)) if !roster.iter().any(is_ahead) => {
                    return Ok(AcquireMode::Shared(ShareMode::JoinOrBegin));
                }
                Msg::Roster(_) | Msg::Wake => return Ok(AcquireMode::Shared(ShareMode::BeginOnly)),
                _ => {}
            }
        }
    }

    fn request(&self, place: usize) -> Request<'static> {
        Request {
            options: AcquireOptions { name: self.wanted.places[place].clone(), ..self.options.clone() },
            mode: AcquireMode::Plain,
            ticket: None,
            first_answer_within: if self.refusals.contains_key(&place) {
                None
            } else {
                self.first_answer_within
            },
        }
    }

    /// To wait for another replica is normal. Callers of one node that wait so long may be waiting for each other.
    fn log_long_wait(&self, held: &Held) {
        let Held { by: holder, fence, .. } = held;
        let lease = &self.wanted.name;
        let waited_s = self.inbox.ctx.now().since(self.options.begun).as_secs();
        if *holder == self.inbox.ctx.replica {
            tracing::warn!(%lease, %holder, %fence, waited_s, "still waiting for the lease, which this replica itself holds");
        } else {
            tracing::info!(%lease, %holder, %fence, waited_s, "still waiting for the lease");
        }
    }
}

fn time_for_answer(inbox: &Inbox, options: &AcquireOptions) -> Duration {
    FIRST_ANSWER_WITHIN.max(inbox.ctx.store.time_limit().min(options.timing.ttl()) / 2)
}
