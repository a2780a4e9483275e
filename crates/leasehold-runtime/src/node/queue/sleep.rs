//! Decides when a queue *sleeps*. It uses no clock and no I/O.
//!
//! A waiter that is awake hears every grant and release, so the cost of a hold would grow with the number of
//! nodes. Only the nodes in the *head* of the roster, the store's list of waiters, therefore stay awake. The
//! *reach* is the number of nodes in the head. A *window* is the time that a node has to take a free lease.
//!
//! 1. The reach is four for each place, plus the nodes that this queue has seen overtaken, because they may
//!    be dead. A recent wake-up can name a higher one.
//! 2. If the last read has shown more than eight nodes for each place, the queue reads only the head. If its
//!    next waiter is not in the head, it sleeps: it watches nothing and makes no offer.
//! 3. Whoever leaves the head wakes the nodes that are in it then, and a sleeper reads the head again.
//! 4. A sleeper reads the lease every 16 windows. If it finds the same vacancy four windows later, the head
//!    seems dead. The queue is then *alarmed*: it reads the whole roster, and watches until a waiter that
//!    wakes others gets the lease.
//!
//! A sleeper that misses its turn is a slow waiter, for which the arbiter has rules already. A queue never
//! sleeps if its store cannot wake it, or while it has sharers or a caller that waits for less than three
//! windows. Such a caller would poll more than a watch costs, and would wake others each time it gives up.

use leasehold_core::{
    Moment,
    internal::roster::{NODES_AWAKE, RosterHead},
};
use std::time::Duration;

/// After how many windows a sleeper reads the lease. An alarmed queue leaves a free lease to others for as
/// many windows at most, so the lease stays free for no longer than if all queues were awake.
pub(super) const POLL_WINDOWS: u32 = 16;
/// For how many windows a sleeper leaves a free lease to the head before it is alarmed.
const ALARM_WINDOWS: u32 = 4;
/// After how many windows a sleeper reads the head without a wake-up. Nobody wakes it if the entries ahead
/// expire, while callers that wake nobody keep the lease busy.
const REREAD_WINDOWS: u32 = 100;
/// For how many grants the reach of a wake-up applies. By then, the queue has seen for itself who is overtaken.
const GRANTS_PER_WAKE_UP: u32 = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Awake,
    /// `polled_at` is when the queue has last read the lease, or else when it fell asleep.
    Asleep {
        polled_at: Moment,
    },
    Alarmed,
}

/// The reach of the last wake-up.
#[derive(Debug, Clone, Copy, Default)]
struct WokenReach {
    nodes: usize,
    grants_left: u32,
}

/// What a sleeper knows when it decides on its next read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outlook {
    pub(super) window: Duration,
    /// The longest time between two reads of the lease that the next waiter can afford.
    pub(super) max_pause: Duration,
    /// Since when a place has been free, as far as the queue has read.
    pub(super) vacant_since: Option<Moment>,
}

/// The sleep of one queue.
#[derive(Debug, Default)]
pub(super) struct Sleep {
    /// The reach while nobody is overtaken.
    base_reach: usize,
    state: State,
    /// How many nodes that can be woken the last read of the roster has shown or left out.
    nodes: usize,
    /// The priority at which that read was cut, if it was.
    cut_at: Option<i32>,
    woken_reach: WokenReach,
    /// Whether a wake-up has come since the last read began.
    is_woken: bool,
    has_slept: bool,
    /// Whether the node has failed to subscribe to wake-ups.
    is_deaf: bool,
}

impl Sleep {
    pub(super) fn new(places: usize) -> Self {
        Self { base_reach: NODES_AWAKE * places, ..Self::default() }
    }

    /// Starts afresh for the first waiter of an empty queue. What the last read has shown is kept.
    pub(super) fn reset(&mut self) {
        *self =
            Self { base_reach: self.base_reach, nodes: self.nodes, cut_at: self.cut_at, ..Self::default() };
    }

    pub(super) const fn is_asleep(&self) -> bool {
        matches!(self.state, State::Asleep { .. })
    }

    pub(super) fn is_alarmed(&self) -> bool {
        self.state == State::Alarmed
    }

    /// Returns whether the queue must stay awake and read everything, however long the roster is.
    pub(super) fn must_stay_awake(&self) -> bool {
        self.is_alarmed() || self.is_deaf
    }

    /// Returns the reach, or `None` if the roster is so short that the queue reads all of it.
    pub(super) fn reach(&self, overtaken_nodes: usize) -> Option<usize> {
        let reach = (self.base_reach + overtaken_nodes).max(self.woken_reach.nodes);
        (self.nodes > self.longest_short_roster()).then_some(reach)
    }

    /// In a shorter roster, sleeping would cost more than the events that it saves.
    const fn longest_short_roster(&self) -> usize {
        2 * self.base_reach
    }

    /// Returns whether a waiter of this priority, which the last read has not listed, is behind the head.
    pub(super) fn is_behind_head(&self, priority: i32) -> bool {
        self.cut_at.is_some_and(|cut_at| priority <= cut_at)
    }

    /// Returns whether a queue that is awake behind so many nodes should read the head, in order to sleep.
    pub(super) fn is_far_back(&self, nodes_ahead: usize, overtaken_nodes: usize) -> bool {
        self.reach(overtaken_nodes).is_some_and(|reach| nodes_ahead >= reach.max(self.longest_short_roster()))
    }

    /// Returns how many nodes a withdrawal wakes. That is none if a recent read shows that nobody can sleep.
    pub(super) fn nodes_to_wake(&self, overtaken_nodes: usize, is_read_recent: bool) -> usize {
        let are_all_awake =
            is_read_recent && self.nodes <= self.base_reach && overtaken_nodes == 0 && !self.has_slept;
        if are_all_awake { 0 } else { self.base_reach + overtaken_nodes }
    }

    pub(super) const fn on_read_begun(&mut self) {
        self.is_woken = false;
    }

    /// Handles a read of the roster, and cuts a long one if the store has not done so and the queue may sleep.
    pub(super) fn on_read(&mut self, head: &mut RosterHead, overtaken_nodes: usize, may_sleep: bool) {
        self.nodes = head.wakeable_nodes();
        if may_sleep && let Some(reach) = self.reach(overtaken_nodes) {
            head.cut(reach);
        }
        self.cut_at = head.tail.map(|tail| tail.priority);
    }

    /// Forgets where the last read was cut. Returns whether it was.
    pub(super) const fn forget_cut(&mut self) -> bool {
        self.cut_at.take().is_some()
    }

    /// Handles the message that the queue is among the first `nodes`.
    pub(super) const fn on_woken(&mut self, nodes: usize) {
        self.is_woken = true;
        self.woken_reach = WokenReach { nodes, grants_left: GRANTS_PER_WAKE_UP };
    }

    /// Handles the news that the node is subscribed to wake-ups, but may have missed one.
    pub(super) const fn on_missed(&mut self) {
        self.is_woken = true;
        self.is_deaf = false;
    }

    pub(super) const fn on_deaf(&mut self) {
        self.is_deaf = true;
    }

    /// Handles the beginning of a term, which a queue that is awake has seen. Only a winner that `wakes_others`
    /// ends an alarm: sharers and `try_once` pass a dead head without waking anybody.
    pub(super) fn on_grant(&mut self, wakes_others: bool) {
        if self.is_alarmed() && wakes_others {
            self.state = State::Awake;
        }
        self.woken_reach.grants_left = self.woken_reach.grants_left.saturating_sub(1);
        if self.woken_reach.grants_left == 0 {
            self.woken_reach.nodes = 0;
        }
    }

    /// Falls asleep. Returns `false` if the queue is asleep already.
    pub(super) const fn fall_asleep(&mut self, now: Moment) -> bool {
        if self.is_asleep() {
            return false;
        }
        self.state = State::Asleep { polled_at: now };
        self.has_slept = true;
        true
    }

    /// Ends the sleep. Returns `false` if the queue was not asleep.
    pub(super) const fn wake_up(&mut self) -> bool {
        let was_asleep = self.is_asleep();
        if was_asleep {
            self.state = State::Awake;
        }
        was_asleep
    }

    /// Returns when a sleeper must read the head again, whose last read has ended at `read_at`.
    pub(super) fn next_read(&self, read_at: Moment, has_failed: bool, outlook: Outlook) -> Moment {
        if self.is_woken {
            return read_at;
        }
        // A failed read may have been that of a wake-up.
        read_at.after(outlook.window * if has_failed { POLL_WINDOWS } else { REREAD_WINDOWS })
    }

    /// Returns when a sleeper must read the lease again.
    pub(super) fn next_poll(&self, outlook: Outlook) -> Option<Moment> {
        let State::Asleep { polled_at } = self.state else { return None };
        Some(match outlook.vacant_since {
            Some(since) => since.after(outlook.pause(ALARM_WINDOWS)),
            None => polled_at.after(outlook.pause(POLL_WINDOWS)),
        })
    }

    /// Handles a read of the lease, and raises the alarm if that has confirmed an old vacancy.
    pub(super) fn on_polled(&mut self, now: Moment, outlook: Outlook) {
        if !self.is_asleep() {
            return;
        }
        let is_neglected =
            outlook.vacant_since.is_some_and(|since| now.since(since) >= outlook.pause(ALARM_WINDOWS));
        self.state = if is_neglected { State::Alarmed } else { State::Asleep { polled_at: now } };
    }
}

impl Outlook {
    fn pause(self, windows: u32) -> Duration {
        (self.window * windows).min(self.max_pause)
    }
}
