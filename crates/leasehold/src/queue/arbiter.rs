//! Whose turn it is: the state machine of a queue, without a clock and without I/O.

use super::{
    place::{Place, State},
    roster::{Roster, TURN},
};
use leasehold_core::{
    AttemptId, Candidacy, Fence, Held, LeaseRecord, LeaseState, Moment, ReplicaId, campaign::Obstacle,
};
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

/// How long a reading of the roster is relied on. So a caller in a loop pays for one reading in this time, and can only pass
/// waiters that have come since.
const FRESH: Duration = Duration::from_millis(50);
/// An older reading is renewed beside a turn, so that the next turn need not wait for it.
const AGING: Duration = Duration::from_millis(25);
/// The requests that a turn may need: to learn of the release, to read the roster twice, and three for the lease.
const REQUESTS_OF_A_TURN: u32 = 6;
/// A turn that is missed doubles up to this. Only slow requests make it longer.
const LONGEST_TURN: Duration = Duration::from_secs(10);
/// For how many turns a node that missed one is passed without a wait.
const IGNORED_TURNS: u32 = 10;
/// When the first nodes look whether those before them still wait.
const FIRST_LOOK: Duration = Duration::from_millis(10);
/// The least time to wait for the roster. After it, the lease matters more than the order.
const ROSTER_WITHIN: Duration = Duration::from_secs(1);

/// The position of a waiter in its node: by priority, then by arrival.
pub(super) type Key = (Reverse<i32>, u64);

#[derive(Debug)]
pub(super) enum Action {
    /// This waiter may ask for this place.
    Ask(Key, usize),
    /// This waiter may ask for the only place, on the condition that it was never held.
    AskIfNew(Key),
    /// Somebody has to wait: enter all waiters in the roster.
    Enlist,
    /// Ask the other nodes for turns of this length.
    Extend(Duration),
    /// Another node has a lease or comes first, so only the store can tell when that ends.
    Watch,
    ReadRoster,
    ReadRecord(usize),
    WakeAt(Moment),
}

#[derive(Debug, Clone, Copy)]
struct Waiter {
    id: AttemptId,
    /// The longest time for which it leaves a free lease to others.
    patience: Duration,
    since: Moment,
    is_asking: bool,
    was_refused: bool,
}

#[derive(Debug)]
pub(super) struct Arbiter {
    me: ReplicaId,
    /// The time in which a node usually learns of a release and takes the lease.
    stride: Duration,
    places: Vec<Place>,
    waiters: BTreeMap<Key, Waiter>,
    arrivals: u64,
    pub(super) roster: Roster,
    /// When the roster was last read, and how many waiters had arrived before that request.
    read: Option<(Moment, u64)>,
    /// The same for the request in flight.
    reading: Option<(Moment, u64)>,
    /// How long the last reading took.
    latency: Duration,
    /// The turn that this node needs, and the one that it has yet to ask for.
    own_turn: Duration,
    extension: Option<Duration>,
    /// If this node is still overtaken then, its turn is too short.
    extend_at: Option<Moment>,
    /// Whether the roster is known to have changed, or will be needed soon.
    is_outdated: bool,
    /// Whether there is one place, which this node has neither seen nor asked for.
    may_be_new: bool,
    /// What a waiter is told if its time runs out.
    pub(super) obstacle: Option<Obstacle>,
}

impl Arbiter {
    pub(super) fn new(now: Moment, me: ReplicaId, places: usize, stride: Duration, may_be_new: bool) -> Self {
        Self {
            me,
            stride,
            places: vec![Place::unknown(now); places],
            waiters: BTreeMap::new(),
            arrivals: 0,
            roster: Roster::new(stride.max(TURN)),
            read: None,
            reading: None,
            latency: Duration::ZERO,
            own_turn: stride.max(TURN),
            extension: None,
            extend_at: None,
            is_outdated: false,
            may_be_new,
            obstacle: None,
        }
    }

    /// `wait` is the waiter's time limit.
    pub(super) fn join(&mut self, now: Moment, id: AttemptId, priority: i32, wait: Duration) -> Key {
        if self.waiters.is_empty() {
            (self.own_turn, self.extend_at) = (self.stride.max(TURN), None);
            // Nothing was watched while nobody waited.
            self.places
                .iter_mut()
                .filter(|place| place.ours.is_none())
                .for_each(|place| *place = Place::unknown(now));
            self.obstacle.take_if(|_| self.places.iter().all(|place| place.ours.is_none()));
        }
        self.arrivals += 1;
        let key = (Reverse(priority), self.arrivals);
        self.waiters
            .insert(key, Waiter { id, patience: wait / 3, since: now, is_asking: false, was_refused: false });
        key
    }

    pub(super) fn leave(&mut self, now: Moment, key: Key) {
        self.on_answer(now, key, None);
        if let Some(waiter) = self.waiters.remove(&key) {
            self.roster.on_left(waiter.id);
        }
    }

    /// A waiter's request is over. It keeps its position.
    pub(super) fn on_answer(&mut self, now: Moment, key: Key, held: Option<Held>) {
        let Some(waiter) = self.waiters.get_mut(&key).filter(|waiter| waiter.is_asking) else { return };
        (waiter.is_asking, waiter.was_refused) = (false, held.is_some());
        if let Some(place) = self.places.iter_mut().find(|place| place.is_asked_by(waiter.id)) {
            place.on_answer(now, held.as_ref());
        }
        if let Some(held) = held {
            self.obstacle = Some(Obstacle::Held(held));
        }
    }

    pub(super) fn on_granted(
        &mut self,
        now: Moment,
        key: Key,
        place: usize,
        fence: Fence,
        remaining: Duration,
    ) {
        let idle = self.places[place].idle(now);
        (self.places[place].ours, self.extend_at) = (Some(fence), None);
        self.on_answer(now, key, Some(Held { by: self.me.clone(), fence, remaining, reserved: false }));
        if let Some(waiter) = self.waiters.get(&key) {
            self.record_grant(now, waiter.id, idle);
        }
    }

    pub(super) fn on_term_ended(&mut self, now: Moment, place: usize, fence: Fence) {
        self.places[place].on_term_ended(now, fence);
    }

    /// `idle` is the time for which the place was free.
    fn record_grant(&mut self, now: Moment, attempt: AttemptId, idle: Duration) {
        // Waiters for several places ask at the same time, so being passed once or twice means nothing there.
        let passes = self.places.len().min(3);
        let until = now.after(self.stride.max(TURN).max(self.roster.extension) * IGNORED_TURNS);
        let patience = self.waiters.values().next().map_or(Duration::MAX, |waiter| waiter.patience);
        // Half a turn, because nodes see the same events at different times.
        self.roster
            .record_grant(attempt, passes, until, |turn| passes == 1 || idle >= patience.min(turn / 2));
    }

    /// A waiter from behind this node's own has begun a term.
    fn on_overtaken(&mut self, now: Moment) {
        if now >= *self.extend_at.get_or_insert_with(|| now.after(self.own_turn)) {
            self.own_turn = (self.own_turn * 2).min(LONGEST_TURN).max(self.latency * REQUESTS_OF_A_TURN);
            // One turn for the extension to take effect, and one to use it.
            (self.extension, self.extend_at) = (Some(self.own_turn), Some(now.after(self.own_turn * 2)));
        }
    }

    pub(super) fn on_record(&mut self, now: Moment, place: usize, record: &LeaseRecord, is_read: bool) {
        let (known, idle) = (self.places[place].term(), self.places[place].idle(now));
        if !self.places[place].on_record(now, record, &self.me, is_read) {
            return;
        }
        if let Some(ended) =
            record.predecessor.ended().filter(|ended| known.is_some_and(|known| known < ended.fence))
            && self.roster.probably_served(&ended.replica)
        {
            // A guess must not give anybody a turn.
            self.read = None;
        }
        let (by, reserved) = match &record.state {
            LeaseState::Held { claim, .. } => {
                if known != record.counter && self.roster.overtakes(claim.attempt) {
                    self.on_overtaken(now);
                }
                self.record_grant(now, claim.attempt, idle);
                (&claim.replica, false)
            }
            LeaseState::Reserved { successor, .. } => (successor, true),
            LeaseState::Vacant => return,
        };
        let held =
            |fence| Obstacle::Held(Held { by: by.clone(), fence, remaining: record.remaining(), reserved });
        self.obstacle = record.counter.map(held);
    }

    /// The record could not be read. A waiter asks for the lease, because its campaign retries and reports failures.
    pub(super) fn unreadable(&mut self, now: Moment, place: usize) {
        if self.places[place].state == State::Reading {
            self.places[place].state = State::Free { since: now };
        }
    }

    /// A waiter's entry was written or refreshed.
    pub(super) fn on_announced(&mut self, key: Key) {
        self.is_outdated |= self.next().is_none_or(|(next, _)| key <= next);
    }

    /// `None` if the roster could not be read.
    pub(super) fn roster_read(&mut self, now: Moment, entries: Option<Vec<Candidacy>>) {
        let reading = self.reading.take();
        self.read = reading.map(|(_, arrivals)| (now, arrivals));
        if let Some(entries) = entries {
            self.latency = reading.map_or(self.latency, |(begun, _)| now.since(begun));
            self.roster.read(now, entries, &self.waiters.values().map(|waiter| waiter.id).collect());
        }
    }

    pub(super) fn free_for(&self, waiter: AttemptId) -> Vec<usize> {
        let is_free = |place: &Place| place.free_since().is_some() || place.is_asked_by(waiter);
        (0..self.places.len()).filter(|at| is_free(&self.places[*at])).collect()
    }

    fn next(&self) -> Option<(Key, Waiter)> {
        self.waiters.iter().find(|(_, waiter)| !waiter.is_asking).map(|(key, waiter)| (*key, *waiter))
    }

    /// What to do after any change. `expects_new` says that a lease which may be new probably is.
    pub(super) fn advance(&mut self, now: Moment, expects_new: bool) -> Vec<Action> {
        let mut todo = Vec::from_iter(self.extension.take().map(Action::Extend));
        while let Some((key, waiter)) = self.next() {
            if std::mem::take(&mut self.may_be_new) {
                self.ask(key, waiter, 0);
                todo.push(Action::AskIfNew(key));
                // The roster is needed only if the lease exists.
                if !expects_new {
                    self.read_roster(now, &mut todo);
                }
                continue;
            }
            let Some(place) = self.turn(now, key, waiter, &mut todo) else { break };
            self.ask(key, waiter, place);
            todo.push(Action::Ask(key, place));
        }
        todo
    }

    /// This node is about to release its term. Returns the waiter that may ask for the place in the same step.
    pub(super) fn pass_on(&mut self, now: Moment, place: usize, fence: Fence) -> Option<Key> {
        let (key, waiter) = self.next()?;
        let age = self.age_of_roster(now, key);
        let is_first = self.roster.is_first(key.0.0, self.listed_before(key));
        // The roster is then read beside the release.
        self.is_outdated |= is_first && age >= AGING && self.reading.is_none();
        (is_first && age < FRESH && self.places[place].can_pass_on(fence)).then(|| {
            self.ask(key, waiter, place);
            key
        })
    }

    fn ask(&mut self, key: Key, waiter: Waiter, place: usize) {
        self.places[place].ask(waiter.id);
        self.roster.turn_given();
        self.waiters.insert(key, Waiter { is_asking: true, ..waiter });
    }

    /// How many of this node's waiters before this one are in the roster.
    fn listed_before(&self, key: Key) -> usize {
        self.waiters.range(..key).filter(|(_, waiter)| self.roster.lists(waiter.id)).count()
    }

    /// The age of the last reading, or `Duration::MAX` if there is none that this waiter can rely on.
    fn age_of_roster(&self, now: Moment, key: Key) -> Duration {
        // A reading from before the waiter's arrival may lack others that came before it.
        let read = self.read.filter(|(_, arrivals)| key.1 <= *arrivals || !self.roster.is_contended);
        read.map_or(Duration::MAX, |(at, _)| now.since(at))
    }

    /// The place that this node's next waiter may ask for now. The k-th waiter of all nodes has the k-th free place.
    fn turn(&mut self, now: Moment, key: Key, waiter: Waiter, todo: &mut Vec<Action>) -> Option<usize> {
        let places = self.places.iter().enumerate();
        let mut free: Vec<(Moment, usize)> =
            places.filter_map(|(at, place)| Some((place.free_since()?, at))).collect();
        let ahead = self.roster.ahead(key.0.0, self.listed_before(key), free.len());
        let age = self.age_of_roster(now, key);
        if !self.roster.extension.is_zero() {
            // The place of a slow waiter must stay the same while others become free.
            free.sort_unstable();
        }
        let mut place = free.get(ahead.waiters).map(|(_, place)| *place);
        if let (None, Some(&(since, longest_free))) = (place, free.iter().min()) {
            let turns = self.stride.max(TURN) * ahead.nodes + ahead.extension;
            let passes_at = since.after(turns.min(waiter.patience));
            if is_due(now, passes_at, todo) {
                place = Some(longest_free);
            } else if self.reading.is_none() && is_due(now, self.next_look(since, ahead.nodes), todo) {
                self.read_roster(now, todo);
            }
        }
        // To try the places one by one would take a slow node long.
        if place.is_none() || (waiter.was_refused && now.since(waiter.since) >= self.stride.max(TURN)) {
            todo.push(Action::Enlist);
            if !self.places.iter().all(Place::is_local) {
                todo.push(Action::Watch);
            }
        }
        if place.is_some() {
            if age < FRESH {
                if age >= AGING && !self.roster.is_contended {
                    self.read_roster(now, todo);
                }
                return place;
            }
            let within = ROSTER_WITHIN.max(self.stride).min(waiter.patience);
            let enough = self.read_roster(now, todo).after(within);
            return place.filter(|_| is_due(now, enough, todo));
        }
        if self.is_outdated || (self.read.is_some() && age == Duration::MAX) {
            self.read_roster(now, todo);
        }
        for (at, place) in self.places.iter_mut().enumerate() {
            // The watch reports an expiry too, unless it is broken.
            if let State::Taken { until } = place.state
                && is_due(now, until.after(self.stride * ahead.nodes), todo)
            {
                place.state = State::Reading;
                todo.push(Action::ReadRecord(at));
            }
        }
        None
    }

    /// When to read the roster because a lease stays free: the first two nodes at once, the others one by one, and ever more rarely.
    fn next_look(&self, free_since: Moment, nodes_ahead: u32) -> Moment {
        let first = free_since.after(FIRST_LOOK + self.stride * nodes_ahead.saturating_sub(2));
        match self.read {
            Some((at, _)) if at >= first => at.after(at.since(free_since).max(self.stride / 2)),
            _ => first,
        }
    }

    /// Returns when the reading began.
    fn read_roster(&mut self, now: Moment, todo: &mut Vec<Action>) -> Moment {
        if self.reading.is_none() {
            self.is_outdated = false;
            todo.push(Action::ReadRoster);
        }
        self.reading.get_or_insert((now, self.arrivals)).0
    }
}

/// Whether `at` has come. If not, the machine is woken then.
fn is_due(now: Moment, at: Moment, todo: &mut Vec<Action>) -> bool {
    if now < at {
        todo.push(Action::WakeAt(at));
    }
    now >= at
}
