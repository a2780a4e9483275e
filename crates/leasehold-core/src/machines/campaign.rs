//! Campaigning for a lease: when to ask, when to wait, when to give up.
//!
//! ```text
//!           ┌─────────────── vacant ─────────────── Reading
//!           ▼                                          ▲ its turn came, but no vacancy was reported
//!  begin ─► Acquiring ◄─ its turn came, vacant ──── Queued
//!           │  ▲  │                                    ▲ a vacancy was seen, or the holder's time is over
//!   granted │  │  └─ held ───────────────────────► Waiting ◄─ still held ─ Queued, Reading
//!           ▼  │ refused, unknown
//!          Won └─► Pausing ─► the same again, or a fresh attempt
//! ```
//!
//! Waiters do not poll. They sleep until the watch reports a change, or until the holder's claim expires at
//! the store. Then the first candidate in the roster asks at once and the others follow one `stride` apart,
//! so N waiters make O(1) requests per vacancy.
//!
//! The *roster* is the store's ordered list of waiters, and a candidate's *rank* is its position there. An
//! attempt is *unsettled* while it is unknown whether the store granted it. It is then repeated under the
//! same id, which makes the store repeat its answer.
//!
//! A hold leaves the waiting to its queue, and runs only the left half, [once for each
//! request](Campaign::begin_request).

use crate::{
    Acquire, Fence, Granted, Held, LeaseRecord, LeaseState, Moment, ReplicaId, Retry, StoreError,
    StoreErrorKind, Timing, backoff::Backoff,
};
use std::time::Duration;

mod config;
mod defeat;
mod event;

pub use config::{Config, Patience};
pub use defeat::{Defeat, Obstacle};
pub use event::{Action, Event};

/// The state machine of one candidate that wants a lease.
///
/// It does no I/O. Create it with [`begin`](Self::begin), carry out the returned [`Action`]s, and pass each
/// [`Event`] to [`step`](Self::step), until that returns [`Action::Won`] or [`Action::GiveUp`].
#[derive(Debug, Clone, PartialEq)]
pub struct Campaign {
    me: ReplicaId,
    timing: Timing,
    /// Whether the campaign makes only one attempt.
    is_single_try: bool,
    /// Whether the campaign ends if another replica holds the lease.
    ends_if_held: bool,
    /// The term whose release was sent together with the first request.
    released_term: Option<Fence>,
    /// When the campaign times out, if it has a time limit.
    deadline: Option<Moment>,
    phase: Phase,
    /// How many candidates are ahead of this one; 0 if unknown.
    rank: usize,
    /// The delay between two neighbouring ranks when the lease becomes vacant.
    stride: Duration,
    /// The highest fencing token seen so far. The store must issue a higher one.
    floor: Option<Fence>,
    /// The fencing token of a term that was reported to have ended since the request in flight was sent.
    vacated_fence: Option<Fence>,
    /// Whether the lease was reported as reserved for this candidate since the request in flight was sent.
    is_successor: bool,
    /// Whether [`Action::Enlist`] was emitted, which adds this candidate to the roster.
    is_enlisted: bool,
    /// The most recent obstacle, which is reported if the campaign times out.
    last_obstacle: Option<Obstacle>,
    /// The back-off after failures of the store.
    store_backoff: Backoff,
    /// When the store last returned an error that needs an operator. A grant to another replica does not
    /// clear it: the store may revoke that grant for the same reason.
    repair_needed_at: Option<Moment>,
    /// The back-off after the store repeatedly answered "held" with almost no time left.
    expiry_backoff: Backoff,
}

#[derive(Debug, Clone, PartialEq)]
enum Phase {
    /// A request is in flight; `repeated` if it asks for the outcome of an earlier attempt.
    Acquiring {
        repeated: bool,
    },
    /// The campaign backs off, and asks again at `until`.
    Pausing {
        until: Moment,
        last_attempt: LastAttempt,
    },
    /// The campaign sleeps until `expiry`: the expected end of another replica's claim or reservation, or the
    /// end of the back-off after a failed read.
    Waiting {
        expiry: Moment,
    },
    /// The record is being read, to learn whether the lease was renewed or is vacant.
    Reading,
    /// This candidate lets those ahead of it go first, until `at`. If `vacancy_seen` is set, it then asks
    /// for the lease. If the vacancy is only expected, it reads the record first.
    Queued {
        at: Moment,
        vacancy_seen: bool,
    },
    Over,
}

/// The store counts as repaired after this long without a [`Retry::AfterRepair`] error.
const REPAIRED_AFTER: Duration = Duration::from_secs(30);
/// How long a [`Patience::Try`] campaign retries a request whose answer was lost. This is long enough to
/// reconnect, but is not meant to outlast an outage.
const SETTLE_WITHIN: Duration = Duration::from_secs(5);
/// The highest rank with a time slot of its own. Later candidates share one window, so that a long roster
/// cannot keep the lease vacant for long.
const MAX_STRIDES: u32 = 16;
/// The initial back-off after a failure of the store, unless the ttl is shorter.
const STORE_BACKOFF_BASE: Duration = Duration::from_millis(100);
const STORE_BACKOFF_CAP: Duration = Duration::from_secs(5);
/// A claim is about to expire if it has less time left than this, and less than a quarter of the ttl.
const IMMINENT_EXPIRY: Duration = Duration::from_millis(100);
/// The initial back-off while the store reports a claim that is about to expire.
const EXPIRY_BACKOFF_BASE: Duration = Duration::from_millis(1);
const EXPIRY_BACKOFF_CAP: Duration = Duration::from_secs(1);

/// Whether the outcome of the last attempt is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastAttempt {
    /// The attempt holds no claim, so the next request starts a new attempt.
    Settled,
    /// The store may have granted the attempt, so it must be repeated or undone.
    Unsettled,
}

impl Campaign {
    /// Begins a campaign. The first actions ask for the lease.
    #[must_use]
    pub fn begin(config: Config) -> (Self, Vec<Action>) {
        let Config { me, timing, patience, stride, floor, seed } = config;
        let base = STORE_BACKOFF_BASE.min(timing.ttl());
        let campaign = Self {
            me,
            timing,
            is_single_try: patience == Patience::Try,
            ends_if_held: patience == Patience::Try,
            released_term: None,
            deadline: if let Patience::Until(end) = patience { Some(end) } else { None },
            phase: Phase::Acquiring { repeated: false },
            rank: 0,
            stride,
            floor,
            vacated_fence: None,
            is_successor: false,
            is_enlisted: false,
            last_obstacle: None,
            store_backoff: Backoff::new(base, STORE_BACKOFF_CAP, seed),
            repair_needed_at: None,
            expiry_backoff: Backoff::new(EXPIRY_BACKOFF_BASE, EXPIRY_BACKOFF_CAP, !seed),
        };

        let mut actions = vec![Action::Acquire { fresh: true, floor }];
        campaign.schedule_wake(&mut actions);
        (campaign, actions)
    }

    /// Begins a campaign that ends with [`Defeat::Busy`] as soon as the store names a holder, and so never
    /// enlists or reads. `released_term` is the term whose release is sent with the first request.
    ///
    /// The request may outlive its caller, so the deadline of [`Patience::Until`] is left to the caller.
    #[doc(hidden)]
    #[must_use]
    pub fn begin_request(config: Config, released_term: Option<Fence>) -> (Self, Vec<Action>) {
        let patience = if config.patience == Patience::Try { Patience::Try } else { Patience::Forever };
        let (campaign, actions) = Self::begin(Config { patience, ..config });
        (Self { ends_if_held: true, released_term, ..campaign }, actions)
    }

    /// Returns the highest fencing token seen so far.
    #[must_use]
    pub const fn floor(&self) -> Option<Fence> {
        self.floor
    }

    /// Returns the most recent reason why the lease could not be acquired, if any.
    #[must_use]
    pub const fn obstacle(&self) -> Option<&Obstacle> {
        self.last_obstacle.as_ref()
    }

    /// Returns whether the outcome of the last attempt is unknown. A caller that abandons the campaign now
    /// must undo that attempt.
    #[must_use]
    pub const fn is_unsettled(&self) -> bool {
        matches!(
            self.phase,
            Phase::Acquiring { .. } | Phase::Pausing { last_attempt: LastAttempt::Unsettled, .. }
        )
    }

    /// Returns the error to report if the campaign times out now. This does not end the campaign.
    #[doc(hidden)]
    #[must_use]
    pub fn timed_out(&self) -> Defeat {
        let last = self.last_obstacle.clone();
        Defeat::TimedOut { last: if self.is_unsettled() { last.map(Obstacle::unsettled) } else { last } }
    }

    /// Restarts the back-off, for a caller that takes the campaign over. The caller must then send
    /// [`Event::Wake`].
    #[doc(hidden)]
    pub fn reset_backoff(&mut self, now: Moment) {
        self.store_backoff.reset();
        if let Phase::Pausing { until, .. } = &mut self.phase {
            *until = (*until).min(now.after(self.store_backoff.next_delay()));
        }
    }

    /// Handles the timeout of a request that has only lost races against other replicas. The store works, so
    /// the attempt is repeated at once, and no obstacle is recorded.
    #[doc(hidden)]
    pub fn on_contended(&mut self, now: Moment) -> Vec<Action> {
        debug_assert!(matches!(self.phase, Phase::Acquiring { .. }), "no request is in flight: {self:?}");
        let mut actions = Vec::new();
        self.phase = Phase::Pausing { until: now, last_attempt: LastAttempt::Unsettled };
        self.handle_deadlines(now, &mut actions);
        actions
    }

    /// Handles one event and returns what to do next. An ended campaign ignores all events.
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.phase == Phase::Over {
            return actions;
        }

        match event {
            Event::Answered { sent, answer } => self.on_answer(now, sent, answer, &mut actions),
            Event::Observed(record) => self.on_record(now, &record),
            Event::ReadFailed(error) => self.on_read_failed(now, error, &mut actions),
            Event::Ranked(rank) => self.rank = rank,
            Event::Invited => self.on_invitation(now),
            Event::Wake => {}
        }

        self.handle_deadlines(now, &mut actions);
        actions
    }

    fn on_answer(&mut self, now: Moment, sent: Moment, answer: Acquire, actions: &mut Vec<Action>) {
        let Phase::Acquiring { repeated } = self.phase else { return };
        match answer {
            Acquire::Granted(granted) => self.on_granted(now, sent, granted, actions),
            Acquire::Held(held) => match self.lost_release(&held) {
                Some(error) => self.on_store_error(now, error, LastAttempt::Unsettled, actions),
                None => self.on_held(now, held, actions),
            },
            // The attempt was granted once and that term is over, so nothing is left to settle.
            Acquire::Refused(error) if *error.kind() == StoreErrorKind::SpentAttempt => {
                self.on_store_error(now, error, LastAttempt::Settled, actions);
            }
            Acquire::Refused(error) if !repeated => {
                self.on_store_error(now, error, LastAttempt::Settled, actions);
            }
            // A refused repetition settles nothing: an earlier request of the same attempt may have been
            // granted, and a fresh attempt would then find our own claim in its way.
            Acquire::Refused(error) | Acquire::Unknown(error) => {
                self.on_store_error(now, error, LastAttempt::Unsettled, actions);
            }
        }
    }

    /// Returns the error of an unanswered request that was to release the term `held`. That request may still
    /// arrive, and would then grant the attempt.
    fn lost_release(&self, held: &Held) -> Option<StoreError> {
        let Some(Obstacle::Store(error)) = &self.last_obstacle else { return None };
        (error.is_unknown() && self.released_term == Some(held.fence)).then(|| error.clone())
    }

    fn on_granted(&mut self, now: Moment, sent: Moment, granted: Granted, actions: &mut Vec<Action>) {
        self.raise_floor(granted.claim.fence);
        if now < self.timing.trusted_until(sent, granted.remaining) {
            self.phase = Phase::Over;
            actions.push(Action::Won { sent, granted });
            return;
        }

        // The answer took so long that the claim can no longer be trusted, so release it again.
        actions.push(Action::Undo);
        let last = Some(Obstacle::Late { took: now.since(sent) });
        if self.is_single_try {
            self.give_up(Defeat::TimedOut { last }, actions);
            return;
        }
        self.last_obstacle = last;
        let until = now.after(self.store_backoff.next_delay());
        self.phase = Phase::Pausing { until, last_attempt: LastAttempt::Settled };
    }

    fn on_held(&mut self, now: Moment, held: Held, actions: &mut Vec<Action>) {
        let is_store_healthy = self.repair_needed_at.is_none_or(|at| now.since(at) > REPAIRED_AFTER);
        if is_store_healthy {
            self.store_backoff.reset();
        }
        self.raise_floor(held.fence);
        let expiry = self.next_check_at(now, held.check_after());
        self.last_obstacle = Some(Obstacle::Held(held.clone()));
        if self.ends_if_held {
            self.give_up(Defeat::Busy(held), actions);
            return;
        }

        self.phase = Phase::Waiting { expiry };
        if self.vacated_fence >= Some(held.fence) {
            // The term in this answer ended while the request was in flight, so do not wait for its expiry.
            let delay = if self.is_successor { Duration::ZERO } else { self.rank_delay() };
            self.phase = Phase::Queued { at: self.next_check_at(now, delay), vacancy_seen: true };
        }
        if !self.is_enlisted {
            self.is_enlisted = true;
            actions.push(Action::Enlist);
        }
    }

    /// Gives up after a failed request, or schedules the next one.
    fn on_store_error(
        &mut self,
        now: Moment,
        error: StoreError,
        last_attempt: LastAttempt,
        actions: &mut Vec<Action>,
    ) {
        let unsettled = last_attempt == LastAttempt::Unsettled;
        // The error stands for the whole attempt, so a refused repetition must not hide that an answer was
        // lost.
        let error = if unsettled { error.with_unknown(true) } else { error };
        self.last_obstacle = Some(Obstacle::Store(error.clone()));
        if error.retry() == Retry::AfterRepair {
            self.repair_needed_at = Some(now);
        }

        if error.retry() == Retry::Never || (self.is_single_try && !unsettled) {
            if unsettled {
                actions.push(Action::Undo);
            }
            self.give_up(Defeat::Store(error), actions);
            return;
        }

        // Even a single try must find out whether it was granted, so it retries for a short time.
        if self.is_single_try && self.deadline.is_none() {
            self.deadline = Some(now.after(self.timing.ttl().min(SETTLE_WITHIN)));
        }
        self.phase = Phase::Pausing { until: now.after(self.store_backoff.next_delay()), last_attempt };
    }

    fn on_read_failed(&mut self, now: Moment, error: StoreError, actions: &mut Vec<Action>) {
        if self.phase != Phase::Reading {
            return;
        }
        if error.retry() == Retry::Never {
            self.give_up(Defeat::Store(error), actions);
            return;
        }
        self.last_obstacle = Some(Obstacle::Store(error));
        self.phase = Phase::Waiting { expiry: now.after(self.store_backoff.next_delay()) };
    }

    fn on_record(&mut self, now: Moment, record: &LeaseRecord) {
        if let Some(fence) = record.counter {
            self.raise_floor(fence);
        }

        let is_available = match &record.state {
            LeaseState::Vacant => true,
            LeaseState::Reserved { successor, .. } => *successor == self.me,
            LeaseState::Held { .. } => false,
        };

        // Remember a vacancy that is observed during a request, because the answer may be older than it.
        if is_available && matches!(self.phase, Phase::Acquiring { .. }) {
            self.vacated_fence = record.counter;
            self.is_successor |= matches!(record.state, LeaseState::Reserved { .. });
        }

        if !matches!(self.phase, Phase::Waiting { .. } | Phase::Reading | Phase::Queued { .. }) {
            return;
        }
        match &record.state {
            LeaseState::Held { claim, .. } => {
                self.wait_for_expiry(now, record, &claim.replica, Some(claim.fence));
            }
            LeaseState::Reserved { successor, .. } if *successor != self.me => {
                self.wait_for_expiry(now, record, successor, record.counter);
            }
            // Reserved for us: the store grants it to no other replica, so there is no order to keep.
            LeaseState::Reserved { .. } => self.phase = Phase::Queued { at: now, vacancy_seen: true },
            LeaseState::Vacant => self.on_vacancy(now, record.counter),
        }
    }

    /// Waits for the end of the claim or reservation of `owner`, which `record` shows.
    fn wait_for_expiry(
        &mut self,
        now: Moment,
        record: &LeaseRecord,
        owner: &ReplicaId,
        fence: Option<Fence>,
    ) {
        let remaining = record.remaining();
        if let Some(fence) = fence {
            let reserved = matches!(record.state, LeaseState::Reserved { .. });
            self.last_obstacle = Some(Obstacle::Held(Held { by: owner.clone(), fence, remaining, reserved }));
        }
        self.phase = Phase::Waiting { expiry: self.next_check_at(now, remaining) };
    }

    /// Schedules this candidate's turn to ask for a vacant lease, whose last fencing token was `counter`.
    fn on_vacancy(&mut self, now: Moment, counter: Option<Fence>) {
        // If the counter is below the floor, either this observation is outdated or the store lost its
        // counter. The vacancy then does not count as seen, so the record is read before the next request.
        let vacancy_seen = counter >= self.floor;
        self.phase = match self.phase {
            // Observing the vacancy again must not delay our turn.
            Phase::Queued { at, vacancy_seen: was_vacancy_seen } => {
                Phase::Queued { at, vacancy_seen: vacancy_seen || was_vacancy_seen }
            }
            // Our turn had already come; we were only reading the record.
            Phase::Reading => Phase::Queued { at: now, vacancy_seen: true },
            _ => Phase::Queued { at: now.after(self.rank_delay()), vacancy_seen },
        };
    }

    /// Handles the holder's report that it has released the lease to this candidate, which therefore need not
    /// wait for its turn.
    fn on_invitation(&mut self, now: Moment) {
        match self.phase {
            // The request in flight may have been sent before the holder released the lease.
            Phase::Acquiring { .. } => {
                self.vacated_fence = self.vacated_fence.max(self.floor);
                self.is_successor = true;
            }
            Phase::Waiting { .. } | Phase::Reading | Phase::Queued { .. } => {
                self.phase = Phase::Queued { at: now, vacancy_seen: true };
            }
            Phase::Pausing { .. } | Phase::Over => {}
        }
    }

    /// Returns when to check the lease again, normally after `remaining`. A store that keeps answering
    /// "expires now" would be asked in a hot loop, so the delay grows. The first few delays are tiny, so that
    /// a lease about to expire is still taken promptly.
    fn next_check_at(&mut self, now: Moment, remaining: Duration) -> Moment {
        if remaining >= IMMINENT_EXPIRY.min(self.timing.ttl() / 4) {
            self.expiry_backoff.reset();
            return now.after(remaining);
        }
        now.after(remaining.max(self.expiry_backoff.next_delay()))
    }

    /// Returns how long to wait so that the candidates ahead of this one can go first.
    ///
    /// The delay is one stride per rank, plus jitter. With a stride of 10 ms, rank 0 does not wait, rank 3
    /// waits 30 to 35 ms, and every rank above [`MAX_STRIDES`] waits 160 to 320 ms.
    fn rank_delay(&mut self) -> Duration {
        let strides = u32::try_from(self.rank).unwrap_or(u32::MAX);
        if strides == 0 {
            return Duration::ZERO;
        }
        let spread =
            if strides > MAX_STRIDES { self.stride.saturating_mul(MAX_STRIDES) } else { self.stride / 2 };
        self.stride.saturating_mul(strides.min(MAX_STRIDES)).saturating_add(self.store_backoff.jitter(spread))
    }

    /// Handles the deadlines that have passed, and schedules the next wake-up.
    fn handle_deadlines(&mut self, now: Moment, actions: &mut Vec<Action>) {
        if self.phase == Phase::Over {
            return;
        }
        if self.deadline.is_some_and(|deadline| now >= deadline) {
            if self.is_unsettled() {
                actions.push(Action::Undo);
            }
            self.give_up(self.timed_out(), actions);
            return;
        }

        if let Phase::Waiting { expiry } = self.phase
            && now >= expiry
        {
            self.phase = Phase::Queued { at: now.after(self.rank_delay()), vacancy_seen: false };
        }

        match self.phase {
            Phase::Pausing { until, last_attempt } if now >= until => {
                self.send_acquire(last_attempt, actions);
            }
            Phase::Queued { at, vacancy_seen: true } if now >= at => {
                self.send_acquire(LastAttempt::Settled, actions);
            }
            Phase::Queued { at, vacancy_seen: false } if now >= at => {
                self.phase = Phase::Reading;
                actions.push(Action::ReadRecord);
            }
            _ => {}
        }

        self.schedule_wake(actions);
    }

    fn send_acquire(&mut self, last_attempt: LastAttempt, actions: &mut Vec<Action>) {
        let fresh = last_attempt == LastAttempt::Settled;
        self.phase = Phase::Acquiring { repeated: !fresh };
        self.vacated_fence = None;
        self.is_successor = false;
        actions.push(Action::Acquire { fresh, floor: self.floor });
    }

    fn schedule_wake(&self, actions: &mut Vec<Action>) {
        let due = match self.phase {
            Phase::Pausing { until: at, .. } | Phase::Waiting { expiry: at } | Phase::Queued { at, .. } => {
                Some(at)
            }
            Phase::Acquiring { .. } | Phase::Reading | Phase::Over => None,
        };
        if let Some(at) = due.into_iter().chain(self.deadline).min() {
            actions.push(Action::WakeAt(at));
        }
    }

    fn raise_floor(&mut self, fence: Fence) {
        self.floor = self.floor.max(Some(fence));
    }

    fn give_up(&mut self, defeat: Defeat, actions: &mut Vec<Action>) {
        self.phase = Phase::Over;
        actions.push(Action::GiveUp(defeat));
    }
}
