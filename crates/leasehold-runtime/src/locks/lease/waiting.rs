//! The waiting phase of a hold, which ends when one of the requested leases is granted or the caller gives
//! up.
//!
//! A caller in a queue sends one [`Request`] for each offer that the queue makes. An exclusive `try_once`
//! bypasses the queue, and asks for each place in turn.
//!
//! The [`Wait`] decides when the caller gives up, and this module acts for it. An *obstacle* is the holder or
//! the store error that keeps the caller from a lease. The header of `queue` explains the other words.

use super::{
    inbox::{Inbox, Msg, earliest},
    long_wait::{self, LongWait},
    request::{Abandoned, Answer, Request, next_unless_stopped},
    wait::{EXAMINE_SHARERS_TIMEOUT, Step, Wait},
    wait_span::WaitSpan,
};
use crate::{
    client::{messenger::MessengerMsg, store_client::AcquireMode},
    locks::acquisition::{AcquireOptions, Win},
    node::queue::{
        Access, LeaseChoice, ONLY_PLACE, Offer, QueueEvent, Ticket, held_in, is_exclusive_waiter,
        should_read_places,
    },
    support::{reply::Reply, seed},
};
use leasehold_core::{
    AttemptId, Candidacy, Defeat, Held, Obstacle,
    internal::{campaign::Patience, roster::Barrier},
    store::{ShareMode, Sharers},
};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// The lease that a hold has acquired, with its index among the requested places.
pub(super) struct WonPlace {
    pub(super) place: usize,
    pub(super) win: Box<Win>,
}

/// How a caller's wait in the queue ended.
enum QueueOutcome {
    Won(WonPlace),
    /// A sharer with no time left was blocked by this obstacle.
    Refused(Option<Obstacle>),
    TimedOut,
}

/// The state of a hold while it waits.
pub(super) struct Waiting<'a> {
    inbox: &'a mut Inbox,
    choice: &'a LeaseChoice,
    options: &'a AcquireOptions,
    wait: Wait,
    priority: i32,
    /// The places that this caller has found held, by a request or a read, with their holders.
    refusals: BTreeMap<usize, Held>,
    span: Option<&'a mut WaitSpan>,
    long_wait: LongWait,
    /// The time before the next event of the queue is read. A lock of a semaphore's name keeps the caller from all
    /// places, but the queue offers each of them in turn.
    pause: Duration,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(
        inbox: &'a mut Inbox,
        choice: &'a LeaseChoice,
        options: &'a AcquireOptions,
        mut wait: Wait,
        priority: i32,
        span: Option<&'a mut WaitSpan>,
        long_wait: LongWait,
    ) -> Self {
        wait.on_admitted();
        Self {
            inbox,
            choice,
            options,
            wait,
            priority,
            refusals: BTreeMap::new(),
            span,
            long_wait,
            pause: Duration::ZERO,
        }
    }

    /// Waits in the queue, or asks once for each place if there is no ticket. The ticket is kept only if the
    /// lease is granted while the caller is still in the queue.
    pub(super) async fn acquire(&mut self, ticket: &mut Option<Ticket>) -> Result<WonPlace, Abandoned> {
        let Some(mut queue_ticket) = ticket.take() else {
            let result = self.try_places((0..self.choice.places.len()).collect(), None).await;
            if let Err(Abandoned::Defeat(Defeat::Busy(held))) = &result {
                self.examine_sharers(held, Reply::new(drop));
            }
            return result;
        };

        let refusal = match self.wait_in_queue(&mut queue_ticket).await {
            Ok(QueueOutcome::Won(won)) => {
                *ticket = Some(queue_ticket);
                return Ok(won);
            }
            Ok(QueueOutcome::Refused(obstacle)) => obstacle,
            Ok(QueueOutcome::TimedOut) => None,
            Err(abandoned) => {
                // Pass on a request that this caller has inherited but not read: it may have been granted.
                if let Some(request) = self.inbox.take_inherited() {
                    queue_ticket.hand_over(request);
                }
                if let Some(Obstacle::Held(held)) = queue_ticket.obstacle() {
                    self.examine_sharers(&held, Reply::new(drop));
                }
                return Err(abandoned);
            }
        };
        // Boxed, to keep the future of each waiter small.
        Box::pin(self.leave_queue(queue_ticket, refusal)).await
    }

    /// Leaves the queue without having been served, and makes a last try if the wait has one.
    async fn leave_queue(
        &mut self,
        ticket: Ticket,
        refusal: Option<Obstacle>,
    ) -> Result<WonPlace, Abandoned> {
        let mut obstacle = refusal.clone().or_else(|| ticket.obstacle());
        let blockers = match &obstacle {
            Some(Obstacle::Held(held)) if held.by.is_shared() => self.find_blockers(&ticket, held).await?,
            _ => None,
        };

        let has_last_try = self.wait.on_queue_left(ticket.progress());
        let mut untried_places = Vec::new();
        if let Some(Obstacle::Held(held)) = refusal {
            // The store need not be asked again, but `try_places` checks whether this holder is overdue.
            self.refusals.insert(ONLY_PLACE, held);
        } else if self.wait.is_impatient() {
            if blockers.is_none() && self.refusals.is_empty() {
                // Nothing kept this sharer from joining a shared term. If the obstacle is such a term,
                // discard it, because the real cause is the unresponsive store.
                obstacle.take_if(|last| matches!(last, Obstacle::Held(held) if held.by.is_shared()));
            }
        } else if has_last_try {
            untried_places = ticket.free_places();
            untried_places.retain(|place| !self.refusals.contains_key(place));
        }

        drop(ticket);
        match (self.try_places(untried_places, obstacle).await, blockers) {
            (Err(Abandoned::Defeat(defeat)), Some(blockers)) if is_blocked_by_sharers(&defeat) => {
                Err(Abandoned::Blocked(defeat, blockers.into()))
            }
            (result, _) => result,
        }
    }

    /// Describes who blocks the caller during a shared term, for the error message. This may also set a
    /// barrier; see [`Self::examine_sharers`]. An exclusive caller stays in the roster until this returns, so
    /// that no new sharer joins before the barrier is set.
    async fn find_blockers(&mut self, ticket: &Ticket, held: &Held) -> Result<Option<String>, Abandoned> {
        if self.wait.access().is_shared() {
            self.examine_sharers(held, Reply::new(drop));
            return Ok(ticket.blocker().map(|blocker| blocker.to_string()));
        }
        self.examine_sharers(held, self.inbox.reply(|sharers| Msg::Sharers(sharers.map(Box::new))));
        let reply =
            self.wait_for_reply(EXAMINE_SHARERS_TIMEOUT, |msg| matches!(msg, Msg::Sharers(_))).await?;
        let Some(Msg::Sharers(Some(sharers))) = reply else { return Ok(None) };
        Ok(Some(long_wait::describe_sharers(&sharers)))
    }

    /// Waits for a message that satisfies `is_reply`, and discards all others. Returns `None` on a timeout.
    async fn wait_for_reply(
        &mut self,
        within: Duration,
        is_reply: fn(&Msg) -> bool,
    ) -> Result<Option<Msg>, Abandoned> {
        let give_up_at = self.inbox.ctx.now().after(within);
        loop {
            match next_unless_stopped(self.inbox, Some(give_up_at)).await? {
                Msg::Wake => return Ok(None),
                msg if is_reply(&msg) => return Ok(Some(msg)),
                _ => {}
            }
        }
    }

    /// Asks the messenger to set a barrier if the sharers of `held` seem to have crashed. Does nothing unless
    /// the caller, which is giving up, needed that shared term to end.
    /// `done` receives the sharers that the messenger has read.
    fn examine_sharers(&self, held: &Held, done: Reply<Option<Sharers>>) {
        let ctx = &self.inbox.ctx;
        let name = &self.choice.name;
        let needs_term_to_end = match self.wait.access() {
            Access::Exclusive => true,
            // A sharer cannot join a term whose fencing token is below the highest that its node has seen.
            Access::Shared => ctx.floors.get(name) > Some(held.fence),
            Access::SharedAtOnce => false,
        };
        if held.by.is_shared() && needs_term_to_end {
            let _ = ctx.messenger.cast(MessengerMsg::ExamineSharers { name: name.clone(), done });
        }
    }

    /// Handles the queue's events until the wait is over.
    async fn wait_in_queue(&mut self, ticket: &mut Ticket) -> Result<QueueOutcome, Abandoned> {
        loop {
            let event = self.next_queue_event(ticket).await?;
            if let Some(event) = event {
                let outcome = self.on_queue_event(event, ticket).await?;
                if let Some(outcome) = outcome {
                    return Ok(outcome);
                }
            }
            match self.wait.step(self.inbox.ctx.now(), ticket.progress()) {
                Step::Continue(_) => {}
                Step::Overtime => ticket.on_impatient(),
                Step::GiveUp => return Ok(QueueOutcome::TimedOut),
            }
            self.long_wait.log_if_due(&self.inbox.ctx, &self.choice.name, ticket);
        }
    }

    /// Waits for an event of the queue. Returns `None` if the caller is woken for anything else.
    async fn next_queue_event(&mut self, ticket: &Ticket) -> Result<Option<QueueEvent>, Abandoned> {
        let end = self.wait.deadline(self.inbox.ctx.now(), ticket.progress());
        let pause = std::mem::take(&mut self.pause);
        if !pause.is_zero() {
            let pause = end.map_or(pause, |end| pause.min(end.since(self.inbox.ctx.now())));
            // Boxed, to keep the future of each waiter small.
            Box::pin(tokio::time::sleep(pause)).await;
            if end.is_some_and(|end| end <= self.inbox.ctx.now()) {
                return Ok(None);
            }
        }
        let msg = next_unless_stopped(self.inbox, earliest([end, self.long_wait.log_at])).await;
        if let Some(span) = &mut self.span {
            span.on_obstacle(ticket.obstacle().as_ref());
        }
        Ok(if let Msg::Queue(event) = msg? { Some(event) } else { None })
    }

    /// Handles an event of the queue, and runs the request that it allows. Returns `None` if the caller keeps
    /// waiting.
    async fn on_queue_event(
        &mut self,
        event: QueueEvent,
        ticket: &mut Ticket,
    ) -> Result<Option<QueueOutcome>, Abandoned> {
        let is_inherited = matches!(event, QueueEvent::Inherited { .. });
        let (place, mut request) = match event {
            QueueEvent::Offer(Offer { place, mode, id }) => {
                if let Some(span) = &mut self.span
                    && let Some(fence) = mode.released_term()
                {
                    span.on_holder(&self.inbox.ctx.replica, fence);
                }
                (place, Request::new(&self.inbox.ctx, self.options_for(place), mode, id))
            }
            QueueEvent::Inherited { place, request } => {
                (place, Request::inherit(request, self.options_for(place)))
            }
            // This node has already joined the shared term, so the caller needs no request of its own.
            QueueEvent::Attached(join) => {
                ticket.on_attached();
                let trace = self.options.trace.clone();
                let win = Win::new(&self.inbox.ctx, self.options, join.sent, join.granted.clone(), trace);
                return Ok(Some(QueueOutcome::Won(WonPlace { place: ONLY_PLACE, win: Box::new(win) })));
            }
            QueueEvent::Dismissed(obstacle) => {
                return Ok(Some(QueueOutcome::Refused(obstacle.map(|obstacle| *obstacle))));
            }
        };

        self.wait.on_offer(self.refusals.contains_key(&place), is_inherited, ticket.progress());
        let answer = request.run(self.inbox, &mut self.wait, Some(ticket)).await;
        let is_inconclusive = matches!(&answer, Ok(Answer::Held(held)) if request.is_inconclusive(held));
        match answer {
            Ok(_) => self.wait.on_answer(self.inbox.ctx.now()),
            Err(_) => request.hand_over(ticket, self.wait.progress_timeout()),
        }
        self.on_answer(place, answer, is_inconclusive, ticket)
    }

    /// Reports the outcome of a request to the queue. Returns `None` if the caller keeps waiting.
    fn on_answer(
        &mut self,
        place: usize,
        answer: Result<Answer, Abandoned>,
        is_inconclusive: bool,
        ticket: &mut Ticket,
    ) -> Result<Option<QueueOutcome>, Abandoned> {
        match answer {
            Ok(Answer::Granted(win)) => {
                if self.wait.access().is_shared() {
                    ticket.on_joined(win.to_join(self.options.timing));
                } else {
                    ticket.on_granted(place, win.claim.grant.fence(), win.remaining, &win.claim.predecessor);
                }
                return Ok(Some(QueueOutcome::Won(WonPlace { place, win })));
            }
            Ok(Answer::Held(held)) => {
                self.refusals.insert(place, held.clone());
                ticket.on_refused(Some(held.clone()));
                if self.wait.is_impatient() && !is_inconclusive {
                    return Ok(Some(QueueOutcome::Refused(Some(Obstacle::Held(held)))));
                }
                self.long_wait.on_refused(self.inbox.ctx.now(), &self.choice.name, &held);
                if held.by.other_form().is_some() && self.choice.places.len() > 1 {
                    self.pause = held.check_after();
                }
            }
            Ok(Answer::AskAgain) => ticket.on_refused(None),
            Err(Abandoned::Defeat(Defeat::TimedOut { last: None })) => {
                // The request is still unanswered, but the queue may know why.
                let last = ticket.obstacle().map(Obstacle::unsettled);
                return Err(Abandoned::Defeat(Defeat::TimedOut { last }));
            }
            Err(abandoned) => return Err(abandoned),
        }
        Ok(None)
    }

    /// Asks once for each of these places, exclusively and outside of the queue. If none is granted, also
    /// waits for those whose renewal is overdue. `last` is the latest known obstacle, which is reported
    /// unless a newer one is found.
    async fn try_places(
        &mut self,
        places: Vec<usize>,
        mut last: Option<Obstacle>,
    ) -> Result<WonPlace, Abandoned> {
        let is_try = self.options.patience == Patience::Try;
        let mut places = VecDeque::from(places);
        let mut has_read_places = false;
        while let Some(place) = places.pop_front() {
            let mut request = Request::new(
                &self.inbox.ctx,
                self.options_for(place),
                AcquireMode::Plain,
                AttemptId::random(),
            );
            let answer = request.run(self.inbox, &mut self.wait, None).await?;
            self.wait.on_answer(self.inbox.ctx.now());
            match answer {
                Answer::Granted(win) => return Ok(WonPlace { place, win }),
                Answer::Held(held) => {
                    // A lock of the semaphore's name keeps the caller from all places.
                    if held.by.other_form().is_some() {
                        places.clear();
                    }
                    last = Some(Obstacle::Held(held.clone()));
                    self.refusals.insert(place, held);
                }
                Answer::AskAgain => {}
            }
            if !has_read_places && should_read_places(self.refusals.len(), places.len()) {
                has_read_places = true;
                Box::pin(self.skip_held_places(&mut places)).await?;
            }
        }

        // No place was granted, but the holder of an overdue one may be dead.
        for (place, held) in std::mem::take(&mut self.refusals) {
            // Boxed, so that this rare case does not enlarge the future of each waiter.
            if let Some(win) = Box::pin(self.wait_if_overdue(place, held.remaining)).await? {
                return Ok(WonPlace { place, win });
            }
        }

        Err(Abandoned::Defeat(match last {
            Some(Obstacle::Held(held)) if is_try => Defeat::Busy(held),
            // The error is from another caller's request, so this caller has left nothing in the store.
            Some(Obstacle::Store(error)) if is_try => Defeat::Store(error.with_unknown(false)),
            last => Defeat::TimedOut { last },
        }))
    }

    /// Reads all places, and moves those that are held from `untried_places` to the refusals. The read only
    /// saves requests, so if it times out, the places are left to be tried one by one.
    async fn skip_held_places(&mut self, untried_places: &mut VecDeque<usize>) -> Result<(), Abandoned> {
        let done = self.inbox.reply(Msg::Places);
        let places = self.choice.places.clone();
        let _ = self.inbox.ctx.messenger.cast(MessengerMsg::ReadPlaces { places, done });
        let within = self.wait.progress_timeout();
        let reply = self.wait_for_reply(within, |msg| matches!(msg, Msg::Places(_))).await?;
        let Some(Msg::Places(records)) = reply else { return Ok(()) };
        self.wait.on_answer(self.inbox.ctx.now());
        for place in std::mem::take(untried_places) {
            match records[place].as_ref().and_then(held_in) {
                Some(held) if !held.reserved => _ = self.refusals.insert(place, held),
                _ => untried_places.push_back(place),
            }
        }
        // Start at a random place, because callers that shared the read would otherwise all ask for the same
        // one.
        untried_places.rotate_left(seed::fresh() as usize % untried_places.len().max(1));
        Ok(())
    }

    /// Polls a lease whose renewal is overdue, until it is granted or its holder renews it (`None`).
    /// Otherwise a dead holder would keep out all callers that ask only once.
    async fn wait_if_overdue(
        &mut self,
        place: usize,
        mut remaining: Duration,
    ) -> Result<Option<Box<Win>>, Abandoned> {
        while self.inbox.ctx.store.is_overdue(&self.choice.places[place]).await {
            let retry_at = self.wait.on_overdue(self.inbox.ctx.now(), remaining);
            while self.inbox.ctx.now() < retry_at {
                next_unless_stopped(self.inbox, Some(retry_at)).await?;
            }
            let mode = self.mode_outside_queue().await?;
            let options = AcquireOptions { patience: Patience::Try, ..self.options_for(place) };
            let mut request = Request::new(&self.inbox.ctx, options, mode, AttemptId::random());
            match request.run(self.inbox, &mut self.wait, None).await? {
                Answer::Granted(win) => return Ok(Some(win)),
                // Keep polling only while the remaining time falls. With a skewed clock, a renewed lease
                // looks overdue too, but its remaining time rises.
                Answer::Held(held) if held.remaining < remaining => remaining = held.remaining,
                Answer::Held(_) | Answer::AskAgain => break,
            }
        }
        Ok(None)
    }

    /// Returns the mode for a request that bypasses the queue. A sharer still reads the roster, because the
    /// term might never end if sharers joined ahead of an exclusive waiter.
    async fn mode_outside_queue(&mut self) -> Result<AcquireMode, Abandoned> {
        match self.wait.access() {
            Access::Exclusive => return Ok(AcquireMode::Plain),
            Access::SharedAtOnce => return Ok(AcquireMode::Shared(ShareMode::JoinOrBegin)),
            Access::Shared => {}
        }
        let done = self.inbox.reply(Msg::Roster);
        let name = self.choice.roster.clone();
        let _ = self.inbox.ctx.messenger.cast(MessengerMsg::Candidates { name, done });
        let within = self.wait.progress_timeout();
        let reply = self.wait_for_reply(within, |msg| matches!(msg, Msg::Roster(_))).await?;

        let is_ahead = |entry: &Candidacy| entry.priority >= self.priority && is_exclusive_waiter(entry);
        let mode = match reply {
            Some(Msg::Roster(Some(roster))) if !roster.iter().any(is_ahead) => {
                ShareMode::behind(Barrier::latest_in(&roster))
            }
            // An exclusive waiter is ahead, or the roster could not be read to rule that out.
            _ => ShareMode::BeginOnly,
        };
        Ok(AcquireMode::Shared(mode))
    }

    fn options_for(&self, place: usize) -> AcquireOptions {
        AcquireOptions { name: self.choice.places[place].clone(), ..self.options.clone() }
    }
}

fn is_blocked_by_sharers(defeat: &Defeat) -> bool {
    match defeat {
        Defeat::Busy(held) | Defeat::TimedOut { last: Some(Obstacle::Held(held)) } => held.by.is_shared(),
        _ => false,
    }
}
