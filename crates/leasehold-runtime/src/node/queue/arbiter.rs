//! The state machine that decides which waiter may ask for which place. It uses no clock, I/O or randomness.
//!
//! A *place* is a plain lease, or one lease of a semaphore, and an *offer* is the permission to request it.
//! The *roster* is the store's list of the waiters of all nodes. A node's *window* is the time that it has to
//! take a free place. A *sharer* wants shared access, and overlapping sharers of a node use one entry in the
//! store, a *seat*. A *lull* is a roster entry by which a node asks the others to pause. Each exclusive
//! waiter has a *turn*, the right to one hold at the position of a roster entry. In a long queue, several
//! turns share an entry.
//!
//! The runner reports each event, and then calls [`Arbiter::advance`], which follows three rules:
//!
//! 1. The k-th waiter of all nodes gets the k-th free place.
//! 2. Once a place has been free for one window per node ahead, it goes to this node's next waiter.
//! 3. An offer needs a fresh read of the roster, unless that takes too long.
//!
//! The rules for sharers are in `sharers`, and those for a queue that is far back in [`Sleep`].
//!
//! Four optimizations each save a round trip:
//!
//! * If another node has probably held the lease since this one, the lease is read beside the roster. The
//!   request would otherwise be made on an outdated copy, and have to be repeated.
//! * If a lease may never have been held, it is requested without waiting for the roster. The store grants
//!   that request only if the lease is indeed new.
//! * A node that becomes first in line reads the roster while the holder is still working.
//! * If the next waiter is on this node, one request both releases and acquires: see [`Arbiter::pass_on`].
//!
//! That combined request is used only if the copy of the roster is younger than 50 ms, and shows no other
//! node before the next local caller. A waiter that is being ignored also prevents it, because that waiter
//! can only take a free lease. The next caller counts its lease from the sending of the request. It gets its
//! response after the previous caller has reported its end, so that events keep their order.
//!
//! If the term was lost, the node is shutting down, or the next caller leaves before it sends, the release is
//! sent alone. If the store refuses the combined request, the two parts are sent separately. If its response
//! is lost, the outcome of the release is found out first, and then the same attempt is repeated.

mod sharers;
#[cfg(test)]
mod tests;

pub(crate) use sharers::Blocker;

use super::{
    choice::{Access, Demand, ONLY_PLACE, should_read_places},
    congestion::Congestion,
    departures::{Departures, RECENT_GIVE_UP},
    entries::SharedEntries,
    hints::Hints,
    id::QueueId,
    key::Key,
    place::{Place, Source},
    reads::{Freshness, Reads, STALE_AFTER},
    roster::{Ahead, Roster, SeenGrant},
    seats::Seats,
    sleep::{Outlook, POLL_WINDOWS, Sleep},
    small_map::SmallMap,
    turns::{EntryName, LONG_QUEUE, Turns},
    window::{LocalWindow, SHORTEST_WINDOW},
};
use leasehold_core::{
    AttemptId, Fence, Held, LeaseRecord, LeaseState, Moment, Obstacle, ReplicaId, StoreError, Timing,
    internal::roster::{LULL_TTL, RosterHead, WakeUp},
    store::ShareMode,
};
use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

/// For how long a place stays free before the first nodes check whether those ahead still wait.
const FIRST_RECHECK_DELAY: Duration = Duration::from_millis(10);
/// How long an offer usually waits for a read of the roster. After that, progress matters more than fairness.
const ROSTER_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The fixed settings of a queue.
#[derive(Debug)]
pub(super) struct Config {
    pub(super) id: QueueId,
    pub(super) replica: ReplicaId,
    /// The number of places: 1 for a plain lease.
    pub(super) places: usize,
    /// The time in which a node usually learns of a release and takes the lease.
    pub(super) stride: Duration,
}

impl Config {
    /// Returns the default window, for a node that has not asked for an extension.
    pub(super) fn window(&self) -> Duration {
        self.stride.max(SHORTEST_WINDOW)
    }

    /// Returns whether a waiter is *hurried*: it cannot leave a free place to others for a whole window.
    pub(super) fn is_hurried(&self, max_yield_time: Duration) -> bool {
        max_yield_time < self.window()
    }
}

/// Whether the lease was ever held, as far as the node can tell before it asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Novelty {
    /// The lease is treated as having been held, so it may have waiters.
    Known,
    /// This node has never seen the lease. The roster is read alongside the first request.
    PossiblyNew,
    /// The node's previous unseen lease turned out to be new, so the roster is not read in advance.
    ProbablyNew,
}

/// An instruction to the runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// This waiter may ask for this place.
    Offer(Key, usize),
    /// This waiter may ask for the only place, on the condition that it was never held.
    OfferIfNew(Key),
    /// This sharer may ask for the only place.
    OfferShared(Key, ShareMode),
    /// This sharer was attached to a seat of this node, and has left the queue.
    Attached(Key),
    /// This sharer's wait has run out while it is still blocked, so it was removed from the queue.
    Dismissed(Key),
    /// Enter all waiters in the roster that are not there yet.
    Enlist,
    /// Ask the other nodes for a window of this length.
    Extend(Duration),
    /// Watch all places, until the last waiter has left or the queue sleeps.
    Watch,
    /// Stop watching, and subscribe to wake-ups.
    Sleep,
    /// Read the roster, or only its head if [`Arbiter::reach`] says so.
    ReadRoster,
    /// Read the record of this place.
    ReadRecord(usize),
    /// Read the record and the sharers of the lease, without reusing a request that is in flight.
    CheckLease,
    /// Read the records of all places.
    ReadPlaces,
    /// Call `advance` again by then.
    WakeAt(Moment),
}

/// What decides whether a caller stays beyond its time limit. The times tell a slow store from a silent one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    /// When the store last answered.
    pub(crate) answered_at: Option<Moment>,
    /// When the unanswered acquire request began, if there is one.
    pub(crate) asked_at: Option<Moment>,
    /// Whether the lease was last seen held by sharers.
    pub(crate) has_shared_term: bool,
}

/// The outcome of trying to serve the next waiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServeOutcome {
    /// The waiter has an offer, or a seat.
    Served,
    /// The waiter is a sharer that is held up only by a request in flight or a lull.
    Delayed,
    /// The waiter may have to wait for a holder, or for the waiters ahead. An exclusive waiter that is not
    /// served always counts as blocked.
    Blocked,
}

/// A caller on this node that waits for a place.
#[derive(Debug, Clone, Copy)]
struct Waiter {
    id: AttemptId,
    access: Access,
    timing: Timing,
    /// Whether the caller wants a *crash witness*, by which the store learns at once that its process ended.
    crash_witness: bool,
    /// How long the store keeps the lease after the caller's term, if not for ever.
    forget_after: Option<Duration>,
    /// The longest time for which the waiter leaves a free place to others.
    max_yield_time: Duration,
    /// When the waiter entered the queue.
    since: Moment,
    /// Whether the first write of its roster entry has completed.
    is_enlisted: bool,
    has_offer: bool,
    /// Whether it has ever had an offer.
    has_asked: bool,
    /// The entry whose turn an exclusive waiter uses for its offer.
    turn: Option<EntryName>,
    /// Whether its offer is one to join a shared term.
    may_join: bool,
    /// Whether the place of its last offer was held.
    was_refused: bool,
    /// The value of `Arbiter::arrivals` when this sharer became *impatient*, that is, when its wait ran out.
    impatient_from: Option<u64>,
}

impl Waiter {
    /// Returns the id from which its attempt ids are derived: that of its turn in use, or else its own.
    fn attempt_id(&self) -> AttemptId {
        self.turn.map_or(self.id, |turn| turn.id)
    }
}

/// One node's queue for a lease or semaphore: its waiters, and what it knows of the places and the roster.
#[derive(Debug)]
pub(super) struct Arbiter {
    pub(super) config: Config,
    places: Vec<Place>,
    /// The local waiters, in the order in which they are served.
    waiters: SmallMap<Key, Waiter>,
    /// Counts arrivals. It serves as a logical clock that orders waiters and reads.
    arrivals: u64,
    roster: Roster,
    /// The reads of the roster.
    reads: Reads,
    hints: Hints,
    pub(super) seats: Seats,
    /// The timing of a seat that was won since the last `advance`.
    new_seat: Option<Timing>,
    pub(super) shared_entries: SharedEntries,
    pub(super) turns: Turns,
    congestion: Congestion,
    /// Whether an exclusive caller has left during its request, and no grant has come since.
    has_abandoned_request: bool,
    /// The sharers whose wait is over, by their `impatient_from`.
    impatient: BTreeMap<u64, Key>,
    /// The reads that [`Action::CheckLease`] starts.
    checks: Reads,
    /// The refusals since the last grant, or the last read of all places.
    refusals: usize,
    /// When the read of all places began, if one is in flight.
    reading_places_since: Option<Moment>,
    is_watching: bool,
    sleep: Sleep,
    /// Whether the store can wake sleepers.
    pub(super) can_be_woken: bool,
    /// How many waiters are [hurried](Config::is_hurried).
    hurried_waiters: usize,
    departures: Departures,
    /// Whether another node had used the last lease that came back to this node, which predicts the next.
    pub(super) is_copy_likely_outdated: bool,
    /// Whether that prediction was needed, so that the next grant must correct it.
    pub(super) has_used_prediction: bool,
    /// When the read of the lease beside the roster began, if it is in flight.
    reading_lease_since: Option<Moment>,
    /// When the store last answered a request of this queue.
    answered_at: Option<Moment>,
    /// When a sharer's request was last seen losing compare-and-swap races. That shows that the store works,
    /// so [`Self::progress`] counts it as an answer followed by a new request.
    pub(super) contended_at: Option<Moment>,
    /// The highest fencing token that the node knows. Only sharers need it.
    pub(super) floor: Option<Fence>,
    local_window: LocalWindow,
    /// Whether the lease may be new. `Known` from the first offer on.
    novelty: Novelty,
    /// The last known holder or store failure. It is reported as the cause to a waiter that times out.
    pub(super) obstacle: Option<Obstacle>,
    /// What the next `advance` returns.
    actions: Vec<Action>,
}

/// Event handlers.
impl Arbiter {
    pub(super) fn new(now: Moment, config: Config, novelty: Novelty) -> Self {
        Self {
            places: vec![Place::unknown(now); config.places],
            waiters: SmallMap::default(),
            arrivals: 0,
            roster: Roster::new(config.id, config.window()),
            reads: Reads::default(),
            hints: Hints::default(),
            seats: Seats::default(),
            new_seat: None,
            shared_entries: SharedEntries::default(),
            turns: Turns::default(),
            congestion: Congestion::default(),
            has_abandoned_request: false,
            impatient: BTreeMap::new(),
            checks: Reads::default(),
            refusals: 0,
            reading_places_since: None,
            is_watching: false,
            sleep: Sleep::new(config.places),
            can_be_woken: false,
            hurried_waiters: 0,
            departures: Departures::default(),
            is_copy_likely_outdated: false,
            has_used_prediction: false,
            reading_lease_since: None,
            answered_at: None,
            contended_at: None,
            floor: None,
            local_window: LocalWindow::new(config.window()),
            novelty,
            obstacle: None,
            actions: Vec::new(),
            config,
        }
    }

    /// Adds a waiter, and returns its key. `id` is that of the waiter's roster entry, if it gets one of its
    /// own. The first waiter of an empty queue discards what was known about other nodes.
    pub(super) fn join(&mut self, now: Moment, id: AttemptId, demand: Demand) -> Key {
        let Demand { access, priority, timing, crash_witness, forget_after, .. } = demand;
        if access.is_shared() {
            self.novelty = Novelty::Known;
        }
        if self.waiters.is_empty() {
            self.forget_other_nodes(now);
        }
        self.arrivals += 1;
        let key = Key::new(priority, self.arrivals);
        if access.is_shared() {
            self.turns.close_newest(priority);
        } else {
            self.congestion.end_stale_run(now);
            self.turns.add(key, id, self.congestion.is_congested());
        }
        self.hurried_waiters += usize::from(self.config.is_hurried(demand.max_yield_time()));
        self.waiters.insert(
            key,
            Waiter {
                id,
                access,
                timing,
                crash_witness,
                forget_after,
                turn: None,
                may_join: false,
                max_yield_time: demand.max_yield_time(),
                since: now,
                // A waiter that has a turn in an existing entry has nothing to write.
                is_enlisted: !access.is_shared() && !self.turns.has_entry(key),
                has_offer: false,
                has_asked: false,
                was_refused: false,
                impatient_from: None,
            },
        );
        if demand.is_try() {
            self.on_impatient(key);
        }
        key
    }

    /// Discards what is known about other nodes. That is stale, because an empty queue watches nothing.
    fn forget_other_nodes(&mut self, now: Moment) {
        self.local_window = LocalWindow::new(self.config.window());
        self.hints.reset_lull_wait();
        self.is_watching = false;
        self.departures.on_unwatched();
        self.sleep.reset();
        self.has_abandoned_request = false;
        self.forget_places(now);
        if !self.places.iter().any(Place::has_local_term) {
            self.obstacle = None;
        }
    }

    fn forget_places(&mut self, now: Moment) {
        for place in self.places.iter_mut().filter(|place| !place.has_local_term() && !place.is_offered()) {
            *place = Place::unknown(now);
        }
    }

    /// Removes a waiter that leaves without a grant. Returns the exclusive entry to withdraw, if any.
    ///
    /// In a long queue, the local waiters behind it move up, and the node gives up its last turn instead. The
    /// head of the roster thus stays valid for all nodes that have read it, however many callers give up.
    pub(super) fn leave(&mut self, now: Moment, key: Key) -> Option<EntryName> {
        if !self.waiters.get(&key)?.access.is_shared() {
            self.congestion.on_given_up(now, self.is_roster_costly(now));
        }
        self.end_offer(now, key, None);
        let position = if self.should_move_up() {
            self.turns.turn_to_return(key.priority(), self.congestion.is_congested())
        } else {
            key
        };
        self.remove_waiter(key, position)
    }

    /// Removes a waiter and, if it is exclusive, the turn at `position`. Returns the entry to withdraw, if
    /// any.
    fn remove_waiter(&mut self, key: Key, position: Key) -> Option<EntryName> {
        let waiter = self.waiters.remove(&key)?;
        self.hurried_waiters -= usize::from(self.config.is_hurried(waiter.max_yield_time));
        let mut emptied_entry = None;
        if waiter.access.is_shared() {
            self.shared_entries.on_left(waiter.id);
            if !self.shared_entries.is_used(waiter.id) {
                self.roster.on_left(waiter.id);
            }
        } else if let Some(entry) = self.turns.remove(position) {
            self.roster.on_left(entry.id);
            emptied_entry = Some(entry);
        }
        if let Some(from) = waiter.impatient_from {
            self.impatient.remove(&from);
        }
        emptied_entry
    }

    /// Handles a request that was not granted. The waiter keeps its position. `held` is the term that the
    /// store reported as holding the place, if any.
    pub(super) fn on_answer(&mut self, now: Moment, key: Key, held: Option<Held>) {
        self.answered_at = Some(now);
        if let Some(held) = &held
            && self.waiters.get(&key).is_some_and(|waiter| waiter.may_join)
        {
            self.places[ONLY_PLACE].on_join_refused(now, held.fence);
        }
        self.refusals += usize::from(held.is_some());
        self.end_offer(now, key, held);
    }

    /// Closes the waiter's offer, if it has one. `held` is the term that now holds the place, if known.
    fn end_offer(&mut self, now: Moment, key: Key, held: Option<Held>) {
        let Some(waiter) = self.waiters.get_mut(&key).filter(|waiter| waiter.has_offer) else { return };
        waiter.has_offer = false;
        if let Some(turn) = waiter.turn.take() {
            self.turns.end_use(turn.key);
        }
        waiter.was_refused = held.is_some();
        if let Some(place) = self.places.iter_mut().find(|place| place.is_offered_to(waiter.id)) {
            place.on_answer(now, held.as_ref());
        }
        if let Some(held) = held {
            self.answered_at = Some(now);
            self.obstacle = Some(Obstacle::Held(held));
        }
    }

    /// Removes a waiter that was granted a place. Returns the exclusive entry to withdraw, if any.
    pub(super) fn on_granted(
        &mut self,
        now: Moment,
        key: Key,
        place: usize,
        fence: Fence,
        remaining: Duration,
    ) -> Option<EntryName> {
        let idle = self.places[place].idle_for(now);
        let id = self.attempt_id(key);
        let Waiter { access, turn, .. } = self.waiters[&key];
        let by = if access.is_shared() {
            ReplicaId::shared()
        } else {
            self.places[place].on_term_begun(fence);
            self.config.replica.clone()
        };
        self.local_window.on_granted();
        self.departures.reset_back_off();
        self.refusals = 0;
        self.end_offer(now, key, Some(Held { by, fence, remaining, reserved: false }));
        let grant = self.new_grant(id, idle, access.is_shared());
        self.roster.on_grant(now, &grant);
        self.sleep.on_grant(true);
        self.has_abandoned_request = false;
        self.remove_waiter(key, turn.map_or(key, |turn| turn.key))
    }

    /// Frees a place after an exclusive term of this queue.
    pub(super) fn on_term_ended(&mut self, now: Moment, place: usize, fence: Fence) {
        self.places[place].on_term_ended(now, fence);
    }

    /// Handles the record of a place, from a watch or a read. An outdated record is ignored.
    pub(super) fn on_record(&mut self, now: Moment, place: usize, record: &LeaseRecord, source: Source) {
        self.reading_lease_since = None;
        let known_term = self.places[place].term();
        let idle = self.places[place].idle_for(now);
        if !self.places[place].on_record(now, record, &self.config.replica, source) {
            return;
        }
        if let Some(held) = held_in(record) {
            self.obstacle = Some(Obstacle::Held(held));
        }
        // A sleeper misses most grants, so it cannot tell from one who has been overtaken.
        if self.sleep.is_asleep() {
            return;
        }

        // A term has begun and ended unobserved, so its waiter has probably been served.
        if let Some(ended) = record.predecessor.ended()
            && known_term.is_some_and(|fence| fence < ended.fence)
            && self.roster.on_unseen_term(&ended.replica)
        {
            // The removal was a guess, so the next offer needs a new read.
            self.reads.forget_last();
        }
        if record.claim().is_none()
            && record.predecessor.ended().is_some_and(|ended| ended.replica.is_shared())
        {
            // No record has shown which waiters have joined that shared term, so read the roster again.
            self.reads.is_requested = true;
        }

        if let Some(claim) = record.claim() {
            let is_new = known_term != record.counter;
            let grant =
                SeenGrant { is_new, ..self.new_grant(claim.attempt, idle, claim.replica.is_shared()) };
            self.on_grant_seen(now, &grant);
        }
    }

    /// Updates the roster for a grant that a record shows, and asks for a longer window if this node keeps
    /// being overtaken.
    fn on_grant_seen(&mut self, now: Moment, grant: &SeenGrant) {
        let can_join =
            grant.is_shared && self.waiters.values().next().is_some_and(|first| first.access.is_shared());
        let is_overtaken = grant.is_new && !can_join && self.roster.is_overtaken_by(grant.attempt);
        if is_overtaken && let Some(window) = self.local_window.on_overtaken(now, self.reads.latency) {
            self.actions.push(Action::Extend(window));
        }

        self.departures.on_grant(grant.attempt);
        if is_overtaken && self.departures.on_overtaken(now) {
            self.reads.is_requested = true;
        }

        let was_first = self.first_in_line().is_some();
        let wakes_others = self.roster.lists_as_wakeable(grant.attempt);
        self.roster.on_grant(now, grant);
        if !was_first && self.first_in_line().is_some() {
            // This node is next, so read ahead. If the term is short, the read is still fresh at its release.
            self.read_roster(now);
        }
        if grant.is_new {
            self.sleep.on_grant(wakes_others);
            self.reads.is_requested |= self.is_awake_far_back();
        }
    }

    /// Handles the answer to [`Action::ReadPlaces`].
    pub(super) fn on_places(&mut self, now: Moment, records: &[Option<LeaseRecord>]) {
        self.reading_places_since = None;
        self.refusals = 0;
        if self.waiters.is_empty() {
            return;
        }
        for (place, record) in records.iter().enumerate() {
            // An empty record may predate a known grant, and would then be mistaken for data loss.
            if let Some(record) = record
                && (record.counter.is_some() || !self.places[place].is_known())
            {
                self.answered_at = Some(now);
                self.on_record(now, place, record, Source::Read);
            }
        }
        if self.sleep.is_asleep() {
            self.on_polled(now, records);
        }
    }

    /// Completes a sleeper's read of the places.
    fn on_polled(&mut self, now: Moment, records: &[Option<LeaseRecord>]) {
        if let Some(place) = records.iter().position(Option::is_none) {
            // No vacancy is confirmed. A read of one place reports its error, for callers that give up.
            self.forget_places(now);
            self.actions.push(Action::ReadRecord(place));
        }
        if let Some(key) = self.next_waiter() {
            self.sleep.on_polled(now, self.outlook(key));
        }
    }

    /// Handles a wake-up, or with `None` the failure to subscribe to them.
    pub(super) fn on_wake_up(&mut self, wake_up: Option<WakeUp>) {
        match wake_up {
            Some(WakeUp::Near { nodes, .. }) => self.sleep.on_woken(nodes),
            Some(WakeUp::Missed) => self.sleep.on_missed(),
            None => self.sleep.on_deaf(),
        }
    }

    /// Describes the grant of a new term for the roster. `idle` is how long the place had been free.
    fn new_grant(&self, attempt: AttemptId, idle: Duration, is_shared: bool) -> SeenGrant {
        let max_yield_time =
            self.waiters.values().next().map_or(Duration::MAX, |waiter| waiter.max_yield_time);
        SeenGrant { attempt, is_shared, is_new: true, places: self.places.len(), idle, max_yield_time }
    }

    /// Handles a failed [`Action::ReadRecord`]. If the place still waits for that read, it counts as free.
    pub(super) fn on_unreadable_record(&mut self, now: Moment, place: usize, error: StoreError) {
        self.reading_lease_since = None;
        self.obstacle = Some(Obstacle::Store(error));
        self.places[place].on_read_failed(now);
    }

    /// Handles the write or refresh of a waiter's entry. Requests a read of the roster, unless the waiter's
    /// position is known or a local waiter without an offer is ahead of it.
    pub(super) fn on_enlisted(&mut self, now: Moment, key: Key) {
        let mut is_refresh = false;
        if let Some(waiter) = self.waiters.get_mut(&key) {
            is_refresh = std::mem::replace(&mut waiter.is_enlisted, true);
        }
        // A sleeper is woken when its position matters.
        if is_refresh && self.sleep.is_asleep() {
            return;
        }
        // An exclusive waiter's entry is refreshed often, so skip the read if one within the last ttl has
        // shown its position.
        let is_position_known = self.waiters.get(&key).is_some_and(|waiter| {
            self.roster.lists(waiter.id)
                && self.reads.last_at().is_some_and(|at| now.since(at) < waiter.timing.ttl())
        });
        if !is_position_known && self.next_waiter().is_none_or(|next| key <= next) {
            self.reads.is_requested = true;
        }
    }

    /// Handles a read of the roster. `head` is `None` if the read failed.
    pub(super) fn on_roster(&mut self, now: Moment, head: Option<RosterHead>) {
        self.reads.on_answer(now, head.is_some());
        if let Some(mut head) = head {
            self.answered_at = Some(now);
            self.congestion.on_read(self.reads.latency);
            self.hints.take_from(&mut head.candidacies);
            let may_sleep = self.may_sleep();
            self.sleep.on_read(&mut head, self.roster.overtaken_nodes(), may_sleep);
            let mut local_entries: HashSet<_> = self.turns.ids().collect();
            if self.has_sharers() {
                let sharers = self.waiters.values().filter(|waiter| waiter.access.is_shared());
                local_entries.extend(sharers.map(|waiter| waiter.id));
            }
            let vanished_entries = self.roster.on_read(now, head, &local_entries);
            self.departures.on_read(now, vanished_entries, self.is_watching);
        }
    }
}

/// Decisions.
impl Arbiter {
    /// Serves as many waiters as possible, and returns the actions to carry out. Call this after each event.
    pub(super) fn advance(&mut self, now: Moment) -> Vec<Action> {
        if !self.may_sleep() && self.sleep.forget_cut() {
            // The queue now needs the whole roster.
            self.reads.forget_last();
            self.reads.is_requested = true;
        }
        while let Some(key) = self.next_waiter() {
            let outcome = self.serve(now, key);
            if outcome == ServeOutcome::Served {
                continue;
            }
            // A dismissal may bring a waiter to the front that can be served.
            let has_dismissed_any = self.dismiss_impatient(now, outcome);
            if !has_dismissed_any {
                break;
            }
        }
        if let Some(timing) = self.new_seat.take() {
            self.fill_seat(now, timing);
        }
        if self.seats.awaits_check() {
            self.check_lease(now);
        }
        std::mem::take(&mut self.actions)
    }

    /// Offers a place that this queue is about to release to the next local waiter, so that one request can
    /// both release and acquire. Returns that waiter, or `None` if the release must be sent alone.
    pub(super) fn pass_on(&mut self, now: Moment, place: usize, fence: Fence) -> Option<Key> {
        let key = self.first_in_line()?;
        if self.waiters[&key].access.is_shared() {
            return None;
        }
        let freshness = self.freshness(now, key);
        if freshness != Freshness::Fresh && self.reads.in_flight_since().is_none() {
            // Read the roster concurrently with the release, so that the next offer need not wait for it.
            self.reads.is_requested = true;
        }
        if !freshness.is_usable() || !self.places[place].can_pass_on(fence) {
            return None;
        }
        self.record_offer(now, key, place);
        Some(key)
    }

    /// Moves the offer of a waiter that leaves during its request to another waiter, the *heir*. Returns the
    /// heir and the place.
    pub(super) fn hand_over(&mut self, key: Key) -> Option<(Key, usize)> {
        let leaver = *self.waiters.get(&key).filter(|waiter| waiter.has_offer)?;
        let place = self.places.iter().position(|place| place.is_offered_to(leaver.id))?;
        let heir = match leaver.access {
            Access::Shared => self.heir_of_join(&leaver)?,
            Access::Exclusive => self.choose_heir_of_turn(key, &leaver)?,
            Access::SharedAtOnce => return None,
        };

        self.waiters.insert(key, Waiter { has_offer: false, turn: None, ..leaver });
        let waiter = self.waiters.get_mut(&heir)?;
        waiter.has_offer = true;
        waiter.turn = leaver.turn;
        waiter.may_join = leaver.may_join;
        self.places[place].move_offer_to(waiter.id);
        Some((heir, place))
    }

    /// Records that an exclusive request was abandoned, and chooses its heir. An heir may overtake the
    /// waiters of other nodes, so one is chosen only if waiters move up anyway, or if the previous request
    /// was abandoned too.
    fn choose_heir_of_turn(&mut self, key: Key, leaver: &Waiter) -> Option<Key> {
        let was_previous_abandoned = std::mem::replace(&mut self.has_abandoned_request, true);
        let next = self.next_waiter()?;
        let heir = &self.waiters[&next];
        let is_compatible = heir.access == Access::Exclusive
            && next.priority() == key.priority()
            && heir.timing == leaver.timing
            && heir.crash_witness == leaver.crash_witness
            && heir.forget_after == leaver.forget_after;
        (is_compatible && (was_previous_abandoned || self.should_move_up())).then_some(next)
    }

    /// Returns whether waiters move up into the turn of one that leaves. They do in a long or congested
    /// queue, unless it has sharers, which they must not overtake.
    fn should_move_up(&self) -> bool {
        (self.is_long() || self.congestion.is_congested()) && !self.has_sharers()
    }

    fn is_long(&self) -> bool {
        self.roster.length.max(self.waiters.len()) >= LONG_QUEUE
    }

    /// Returns whether the roster is long, unreadable or slow to read.
    fn is_roster_costly(&self, now: Moment) -> bool {
        let unanswered_for =
            self.reads.in_flight_since().map_or(Duration::ZERO, |started_at| now.since(started_at));
        self.is_long()
            || self.reads.has_last_failed
            || self.congestion.is_slow(self.reads.latency.max(unanswered_for))
    }

    fn has_sharers(&self) -> bool {
        // Each exclusive waiter has one turn, and a sharer has none.
        self.waiters.len() > self.turns.count()
    }

    /// Returns whether the queue knows something that could serve a later caller: a read of the roster, or that
    /// callers give up.
    pub(super) fn has_history(&self) -> bool {
        self.reads.last_at().is_some() || self.congestion.gave_up_at.is_some()
    }

    /// Returns the id from which the attempt ids for this waiter's offer are derived.
    pub(super) fn attempt_id(&self, key: Key) -> AttemptId {
        self.waiters[&key].attempt_id()
    }

    /// Returns when the store last answered, and since when a request for the first place is unanswered.
    pub(super) fn progress(&self) -> Progress {
        let offered_at = self.places[0].offered_at();
        let asked_at = offered_at.map(|at| self.contended_at.map_or(at, |contended_at| at.max(contended_at)));
        let has_shared_term = matches!(&self.obstacle, Some(Obstacle::Held(held)) if held.by.is_shared());
        Progress { answered_at: self.answered_at.max(self.contended_at), asked_at, has_shared_term }
    }

    /// Returns the places that are not known to be taken, and are offered to no other waiter.
    ///
    /// The waiter `key` requests these as it gives up. If others stay in the queue, a place that became free
    /// during its wait is left to them. A `try_once` would have missed that place too, and under overload
    /// each caller that gives up would otherwise cost a request.
    pub(super) fn free_places(&self, key: Key) -> Vec<usize> {
        let Some(waiter) = self.waiters.get(&key) else { return Vec::new() };
        let is_left_to_others = |place: &Place| self.waiters.len() > 1 && place.freed_at > Some(waiter.since);
        let is_free = |place: &Place| {
            (place.available_since().is_some() && !is_left_to_others(place)) || place.is_offered_to(waiter.id)
        };
        (0..self.places.len()).filter(|index| is_free(&self.places[*index])).collect()
    }

    /// Gives the waiter an offer or a seat if it is entitled to one, and otherwise arranges for it to wait.
    fn serve(&mut self, now: Moment, key: Key) -> ServeOutcome {
        if self.novelty != Novelty::Known {
            self.offer_if_new(now, key);
            return ServeOutcome::Served;
        }
        if self.is_behind_head(key) {
            self.sleep(now, key);
            return ServeOutcome::Blocked;
        }
        if self.sleep.wake_up() {
            // An old vacancy would justify overtaking the waiters ahead.
            self.forget_places(now);
        }
        if self.waiters[&key].access.is_shared() {
            return self.serve_sharer(now, key);
        }
        let Some(place) = self.place_to_offer(now, key) else { return ServeOutcome::Blocked };
        self.record_offer(now, key, place);
        self.actions.push(Action::Offer(key, place));
        ServeOutcome::Served
    }

    /// Offers the lease on the condition that it is new. Nobody waits for a lease that was never held, so the
    /// roster is needed only if the lease exists.
    fn offer_if_new(&mut self, now: Moment, key: Key) {
        self.record_offer(now, key, ONLY_PLACE);
        self.actions.push(Action::OfferIfNew(key));
        if self.novelty == Novelty::PossiblyNew {
            self.read_roster(now);
        }
        self.novelty = Novelty::Known;
    }

    /// Returns the place that the next waiter may ask for now. If there is none, arranges to be told of a
    /// change.
    fn place_to_offer(&mut self, now: Moment, key: Key) -> Option<usize> {
        let waiter = self.waiters[&key];
        let available = self.available_places();
        let ahead =
            self.roster.ahead(key.priority(), self.listed_before(key), available.len(), Access::Exclusive);
        // The first free places go to the waiters ahead. A place in an unknown state only counts as free, and
        // if it is in fact held, this waiter would take a place that is due to one of them.
        let are_skipped_places_known =
            available.iter().take(ahead.waiters).all(|index| self.places[*index].is_known());
        let place = match available.get(ahead.waiters) {
            Some(place) if are_skipped_places_known => Some(*place),
            _ => self.poll_missed_place(now, ahead, waiter.max_yield_time),
        };
        let Some(place) = place else {
            self.wait(now, key, ahead);
            return None;
        };
        if waiter.was_refused && now.since(waiter.since) >= self.config.window() {
            // Trying the places one by one would take too long on a slow node.
            self.enlist_and_watch();
        }
        let must_await_read = self.read_places_if_needed(now, available.len());
        if must_await_read {
            return None;
        }
        let may_ask = self.prepare_request(now, key);
        may_ask.then_some(place)
    }

    /// Reads all places if too many that seemed free turned out to be held. Returns whether offers must wait
    /// for that read, which they do for a window at most.
    fn read_places_if_needed(&mut self, now: Moment, available: usize) -> bool {
        if self.reading_places_since.is_none()
            && !self.is_watching
            && should_read_places(self.refusals, available)
        {
            self.reading_places_since = Some(now);
            self.actions.push(Action::ReadPlaces);
        }
        self.reading_places_since
            .is_some_and(|since| !self.is_due_or_wake(now, since.after(self.config.window())))
    }

    /// Returns the free places without an offer, in the order in which all nodes share them out.
    fn available_places(&self) -> Vec<usize> {
        let since = |index: &usize| self.places[*index].available_since();
        let mut available: Vec<_> = (0..self.places.len()).filter(|index| since(index).is_some()).collect();
        if self.roster.has_extensions() {
            // The place of a slow waiter must stay the same while others become free.
            available.sort_by_key(since);
        }
        available
    }

    /// Returns a place that the nodes ahead have not taken within their windows. For example, with three
    /// nodes ahead and a window of 100 ms, the place must have been free for 300 ms. Until then, this
    /// schedules a wake-up and polls the roster.
    fn poll_missed_place(&mut self, now: Moment, ahead: Ahead, max_yield_time: Duration) -> Option<usize> {
        let since = self.places.iter().filter_map(Place::available_since).min()?;
        let nodes = if self.sleep.is_alarmed() { ahead.nodes.min(POLL_WINDOWS) } else { ahead.nodes };
        let windows = self.config.window() * nodes + ahead.extension;
        if self.is_due_or_wake(now, since.after(windows.min(max_yield_time))) {
            return self.places.iter().position(|place| place.available_since() == Some(since));
        }
        // Poll the roster, because no watch reports that a waiter has left.
        if self.reads.in_flight_since().is_none() && self.is_due_or_wake(now, self.next_recheck(since, ahead))
        {
            self.read_roster(now);
        }
        None
    }

    /// Returns when to read the roster again while a place stays free.
    ///
    /// The first reads are staggered. With up to two nodes ahead, this node waits [`FIRST_RECHECK_DELAY`],
    /// and each further node ahead adds one `stride`. If local callers have recently given up, or those of
    /// as many nodes as are ahead, this node may now be first, so there is no delay.
    ///
    /// Later reads back off: each waits as long as the place had been free at the previous read, and at least
    /// half a `stride`.
    fn next_recheck(&self, free_since: Moment, ahead: Ahead) -> Moment {
        let stride = self.config.stride;
        let callers_are_giving_up =
            self.congestion.gave_up_at.is_some_and(|at| free_since.since(at) < RECENT_GIVE_UP);
        let may_be_first = callers_are_giving_up || ahead.nodes as usize <= self.departures.nodes(free_since);
        let first = if may_be_first && !self.should_move_up() {
            free_since
        } else {
            free_since.after(FIRST_RECHECK_DELAY + stride * ahead.nodes.saturating_sub(2))
        };
        match self.reads.last_at() {
            Some(last) if last >= first => last.after(last.since(free_since).max(stride / 2)),
            _ => first,
        }
    }

    /// Returns whether the next waiter may send its request now. Starts a read of the roster if one is
    /// needed. If the waiter must wait, schedules a wake-up, and may add the waiter to the roster.
    fn prepare_request(&mut self, now: Moment, key: Key) -> bool {
        if !self.confirm_order(now, key) {
            return false;
        }
        let Waiter { access, max_yield_time, .. } = self.waiters[&key];
        // Hold the request back while another node's lull is listed.
        let Some(since) = self.hints.lull_wait_since(now) else { return true };
        // Limit the delay, because a store without a clock keeps listing an abandoned lull until a process
        // has seen it expire.
        let max_delay = (LULL_TTL + SHORTEST_WINDOW).min(max_yield_time);
        if access == Access::SharedAtOnce || self.is_due_or_wake(now, since.after(max_delay)) {
            return true;
        }
        self.actions.push(Action::WakeAt(now.after(STALE_AFTER)));
        self.delay(now, key);
        false
    }

    /// Delays a waiter, and adds it to the roster only after a window. A shorter delay is not worth the
    /// writes.
    fn delay(&mut self, now: Moment, key: Key) -> ServeOutcome {
        if self.is_due_or_wake(now, self.waiters[&key].since.after(self.config.window())) {
            self.actions.push(Action::Enlist);
        }
        ServeOutcome::Delayed
    }

    /// Reads the roster if necessary. Returns whether the waiter may ask without waiting for a read.
    fn confirm_order(&mut self, now: Moment, key: Key) -> bool {
        let mut waiting_since = None;
        match self.freshness(now, key) {
            Freshness::Fresh => {}
            // Under contention, the next caller needs a read of its own anyway.
            Freshness::Aging if self.roster.is_contended() => {}
            Freshness::Aging => _ = self.read_roster(now),
            Freshness::Stale | Freshness::BeforeArrival => {
                self.read_lease_if_outdated(now, key);
                waiting_since = Some(self.read_roster(now));
            }
        }
        let Some(since) = waiting_since.or(self.reading_lease_since) else { return true };
        let within = ROSTER_READ_TIMEOUT.max(self.config.stride).min(self.waiters[&key].max_yield_time);
        self.is_due_or_wake(now, since.after(within))
    }

    /// Reads a plain lease of which the queue knows nothing, beside a read of the roster that begins now. That
    /// request would be wasted if only this node uses the lease, if the caller has to queue anyway, or if its own
    /// request has just fetched the lease.
    fn read_lease_if_outdated(&mut self, now: Moment, key: Key) {
        let is_unknown = matches!(&self.places[..], [only] if !only.is_known());
        let is_alone = !self.roster.is_contended() && !self.is_watching;
        let Waiter { access, has_asked, .. } = self.waiters[&key];
        let is_new_writer = !access.is_shared() && !has_asked;
        if !(is_unknown && is_alone && is_new_writer) || self.reads.in_flight_since().is_some() {
            return;
        }
        self.has_used_prediction = true;
        if self.is_copy_likely_outdated && self.reading_lease_since.is_none() {
            self.reading_lease_since = Some(now);
            self.actions.push(Action::ReadRecord(ONLY_PLACE));
        }
    }

    /// Lets a waiter that is behind the head of the roster wait without a watch, and starts the reads that are
    /// due.
    fn sleep(&mut self, now: Moment, key: Key) {
        self.actions.push(Action::Enlist);
        // If that request is refused, its waiter is next again, and must still know of the refusal.
        if !self.sleep.is_asleep() && self.places.iter().any(Place::is_offered) {
            return;
        }
        if self.sleep.fall_asleep(now) {
            self.is_watching = false;
            self.departures.on_unwatched();
            self.actions.push(Action::Sleep);
        }
        let Waiter { since, is_enlisted, .. } = self.waiters[&key];
        let outlook = self.outlook(key);
        let read_at = match self.reads.last_at() {
            _ if is_enlisted && self.reads.is_requested => now,
            Some(at) if Freshness::of(since, Some(at)).is_usable() => {
                self.sleep.next_read(at, self.reads.has_last_failed, outlook)
            }
            _ => now,
        };
        if self.reads.in_flight_since().is_none() && self.is_due_or_wake(now, read_at) {
            self.read_roster(now);
        }
        if self.reading_places_since.is_none()
            && let Some(poll_at) = self.sleep.next_poll(outlook)
            && self.is_due_or_wake(now, poll_at)
        {
            self.reading_places_since = Some(now);
            self.actions.push(Action::ReadPlaces);
        }
    }

    fn outlook(&self, key: Key) -> Outlook {
        let known_places = self.places.iter().filter(|place| place.is_known());
        Outlook {
            // A slow store is polled less often.
            window: self.config.window().max(self.reads.latency * 2),
            max_pause: self.waiters[&key].max_yield_time.max(self.config.stride),
            vacant_since: known_places.filter_map(Place::available_since).min(),
        }
    }

    fn may_sleep(&self) -> bool {
        self.can_be_woken && !self.has_sharers() && self.hurried_waiters == 0 && !self.sleep.must_stay_awake()
    }

    /// Returns for how many nodes a read of the roster needs the head, or `None` if it needs everything.
    pub(super) fn reach(&self) -> Option<usize> {
        if self.may_sleep() { self.sleep.reach(self.roster.overtaken_nodes()) } else { None }
    }

    /// Returns how many nodes the withdrawal of an exclusive entry wakes.
    pub(super) fn nodes_to_wake(&self, now: Moment) -> usize {
        let is_read_recent =
            !self.reads.has_last_failed && Freshness::of(now, self.reads.last_at()).is_usable();
        self.sleep.nodes_to_wake(self.roster.overtaken_nodes(), is_read_recent)
    }

    /// Returns whether the last read of the roster was cut before this waiter.
    fn is_behind_head(&self, key: Key) -> bool {
        self.sleep.is_behind_head(key.priority()) && self.roster.local_entries() <= self.listed_before(key)
    }

    /// Returns whether the queue could sleep again, after an alarm or a wake-up that reached far.
    fn is_awake_far_back(&self) -> bool {
        let Some(key) = self.next_waiter() else { return false };
        if self.reach().is_none() {
            return false;
        }
        let nodes_ahead = self.roster.wakeable_nodes_ahead(key.priority(), self.listed_before(key));
        self.sleep.is_far_back(nodes_ahead, self.roster.overtaken_nodes())
    }

    /// Keeps a blocked waiter informed: enlists it, watches the places, and starts the reads that are due.
    fn wait(&mut self, now: Moment, key: Key, ahead: Ahead) {
        self.enlist_and_watch();
        let needs_read = self.reads.is_requested || self.freshness(now, key) == Freshness::BeforeArrival;
        if needs_read && !self.can_read_after_enlisting(now, key, ahead) {
            self.read_roster(now);
        }
        // Read each place that should have expired, in case the watch is broken and does not report it.
        for place in 0..self.places.len() {
            if let Some(expiry) = self.places[place].expiry()
                && self.is_due_or_wake(now, expiry.after(self.config.stride * ahead.nodes))
            {
                self.places[place].begin_read();
                self.actions.push(Action::ReadRecord(place));
            }
        }
    }

    /// Returns whether the read of the roster can wait until this exclusive waiter's entry is written. It can
    /// if a recent read showed more waiters ahead than there are places.
    fn can_read_after_enlisting(&self, now: Moment, key: Key, ahead: Ahead) -> bool {
        let waiter = &self.waiters[&key];
        let is_enlisting = !waiter.access.is_shared() && !waiter.is_enlisted;
        is_enlisting
            && ahead.waiters > self.places.len()
            && Freshness::of(now, self.reads.last_at()).is_usable()
    }

    /// Enters the waiters in the roster. Also watches the places, unless all waiters are about to leave, or
    /// this queue itself holds or is requesting every place.
    fn enlist_and_watch(&mut self) {
        self.actions.push(Action::Enlist);
        let has_patient_waiter = self.impatient.len() < self.waiters.len();
        if has_patient_waiter && !self.places.iter().all(Place::is_local) {
            self.is_watching = true;
            self.actions.push(Action::Watch);
        }
    }

    /// Marks `place` as offered to the waiter, and assigns a turn to an exclusive one. The caller must
    /// deliver the offer.
    fn record_offer(&mut self, now: Moment, key: Key, place: usize) {
        let Some(waiter) = self.waiters.get_mut(&key) else { return };
        waiter.has_offer = true;
        waiter.has_asked = true;
        if !waiter.access.is_shared() {
            waiter.turn = Some(self.turns.begin_use(key.priority()));
        }
        self.places[place].offer_to(now, waiter.id);
        self.roster.on_offer();
        self.hints.reset_lull_wait();
    }

    /// Returns the first waiter without an offer.
    fn next_waiter(&self) -> Option<Key> {
        self.waiters.iter().find(|(_, waiter)| !waiter.has_offer).map(|(key, _)| *key)
    }

    /// Returns the next waiter, if no other node is before it.
    fn first_in_line(&self) -> Option<Key> {
        let key = self.next_waiter()?;
        let is_first = self.roster.is_first(key.priority(), self.listed_before(key));
        (is_first && !self.is_behind_head(key)).then_some(key)
    }

    /// Returns how many of this queue's waiters before this one have another entry in the roster.
    fn listed_before(&self, key: Key) -> usize {
        let entry_id = self.waiters[&key].id;
        self.waiters
            .range(..key)
            .filter(|(_, waiter)| waiter.id != entry_id && self.roster.lists(waiter.attempt_id()))
            .count()
    }

    fn freshness(&self, now: Moment, key: Key) -> Freshness {
        self.reads.freshness(now, key.arrival, self.roster.is_contended())
    }

    /// Begins a read, unless one is in flight. Returns when it began.
    fn read_roster(&mut self, now: Moment) -> Moment {
        if let Some(started_at) = self.reads.in_flight_since() {
            return started_at;
        }
        self.reads.begin(now, self.arrivals);
        self.sleep.on_read_begun();
        self.actions.push(Action::ReadRoster);
        now
    }

    /// Returns whether `at` has passed, and otherwise schedules a wake-up for then.
    fn is_due_or_wake(&mut self, now: Moment, at: Moment) -> bool {
        if now < at {
            self.actions.push(Action::WakeAt(at));
        }
        now >= at
    }
}

/// Returns who holds the lease, or has it reserved, according to a record.
pub(crate) fn held_in(record: &LeaseRecord) -> Option<Held> {
    let by = match &record.state {
        LeaseState::Held { claim, .. } => claim.replica.clone(),
        LeaseState::Reserved { successor, .. } => successor.clone(),
        LeaseState::Vacant => return None,
    };
    Some(Held {
        by,
        fence: record.counter?,
        remaining: record.remaining(),
        reserved: record.claim().is_none(),
    })
}
