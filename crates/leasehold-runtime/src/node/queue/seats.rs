//! Tracks this node's *seats*, its entries in the record of a shared lease, and the holds that use each.
//!
//! A *hold* is one caller's use of the lease. The first hold creates a seat by a request, the *join*. Later
//! holds *attach* to the seat, and get a copy of that grant. Each treats it as a delayed response to a
//! request of its own: it counts the lease's validity from when the join was sent, and renews for itself. The
//! holds share only the release, which is sent after the work of all of them has ended (I29 in
//! `docs/invariants.md`).
//!
//! A hold that ends earlier releases nothing. It learns whether the seat outlasted its work from a *check*, a
//! read of the lease.
//!
//! It waits a second for that check, or for the time of four joins, and then reports an unknown outcome. If a
//! hold ends although its work has not, the seat is not released, and expires.
//!
//! A join outlives the hold that has begun it. If that hold leaves, the next one with the same timing
//! inherits the request, unless an exclusive waiter is ahead of it. Only a join that nobody inherits is
//! undone.

use super::{key::Key, reads::Freshness};
use crate::{client::store_client::ReleaseRequest, support::reply::Reply};
use leasehold_core::{
    Fence, Granted, Moment, NotHolder, Release, StoreError, Timing, internal::sync::lock, store::SharedRecord,
};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Mutex},
    time::Duration,
};

/// The minimum time that a detached hold waits for a check of its seat.
const MIN_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// On a slow store, a check may take this many times as long as the join, because it may have to wait for
/// another check, and be retried.
const CHECK_TIMEOUT_FACTOR: u32 = 4;

/// A join that the store has granted.
#[derive(Debug)]
pub(crate) struct Join {
    /// When the request was sent.
    pub(crate) sent: Moment,
    pub(crate) timing: Timing,
    pub(crate) granted: Granted,
}

/// Identifies a seat by the key of the hold that won it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SeatId(Key);

/// One seat, and the local holds that use it.
#[derive(Debug)]
struct Seat {
    join: Arc<Join>,
    /// How long a detached hold waits for a check.
    check_timeout: Duration,
    /// Until when holds may attach. `None` once the seat is closed.
    open_until: Option<Moment>,
    /// When an answer last showed the seat in a live term. `None` if a later check has not confirmed it.
    confirmed_at: Option<Moment>,
    /// Whether the check in flight began after the join, and so can show the seat.
    is_being_checked: bool,
    /// The holds whose work may still run. One that ends without a release stays here, so that the seat
    /// expires.
    working_holds: HashSet<Key>,
    /// How many holds refer to the seat, including detached ones.
    hold_count: usize,
    /// The holds that have detached, and wait to hear whether the term has outlived their work.
    /// A check or the release of the seat answers them, whichever comes first.
    pending_replies: Arc<Mutex<Vec<Reply<Release>>>>,
}

impl Seat {
    fn fence(&self) -> Fence {
        self.join.granted.claim.fence
    }

    fn freshness(&self, now: Moment) -> Freshness {
        Freshness::of(now, self.confirmed_at)
    }

    /// Returns whether a check may answer the detached holds. Once the release is sent, a missing seat proves
    /// nothing.
    fn can_be_checked(&self) -> bool {
        !self.working_holds.is_empty() || self.confirmed_at.is_some()
    }

    /// Returns what the store would have answered to a release. The fencing token alone proves nothing,
    /// because a failover can lose one seat of a term.
    fn answer_from(&self, shared_record: &SharedRecord) -> Release {
        if shared_record.is_shared_by(&self.join.granted.claim) {
            return Release::Released;
        }
        Release::NotHolder(NotHolder {
            holder: shared_record.record.claim().map(|claim| (claim.replica.clone(), claim.fence)),
            highest: shared_record.record.counter,
        })
    }
}

/// The seats that this node has in one lease. A seat is kept until its last hold is forgotten.
#[derive(Debug, Default)]
pub(super) struct Seats {
    seats: BTreeMap<SeatId, Seat>,
    seat_by_hold: HashMap<Key, SeatId>,
}

impl Seats {
    /// Adds the seat that `winner` has created. Holds may attach until its first renewal is due. After that,
    /// too little of the grant's validity would be left for them.
    pub(super) fn add(&mut self, now: Moment, winner: Key, join: Join) {
        let seat = Seat {
            // Holds that waited for a slow join may still attach, because they are no worse off than
            // `winner`.
            open_until: Some(join.sent.after(join.timing.renew_every()).max(now)),
            check_timeout: MIN_CHECK_TIMEOUT.max(now.since(join.sent) * CHECK_TIMEOUT_FACTOR),
            join: Arc::new(join),
            confirmed_at: Some(now),
            is_being_checked: false,
            working_holds: HashSet::new(),
            hold_count: 0,
            pending_replies: Arc::default(),
        };
        self.seats.insert(SeatId(winner), seat);
        self.attach(SeatId(winner), winner);
    }

    /// Finds an open seat with this timing, and returns how recently it was confirmed. `floor` is the highest
    /// fencing token that the node knows.
    pub(super) fn find_open(
        &self,
        now: Moment,
        timing: Timing,
        floor: Option<Fence>,
    ) -> Option<(SeatId, Freshness)> {
        let fits = |seat: &Seat| {
            let is_open = seat.open_until.is_some_and(|until| now <= until);
            is_open && seat.join.timing == timing && floor <= Some(seat.fence())
        };
        self.seats.iter().rfind(|(_, seat)| fits(seat)).map(|(id, seat)| (*id, seat.freshness(now)))
    }

    /// Adds a working hold to a seat, which must exist.
    pub(super) fn attach(&mut self, id: SeatId, hold: Key) {
        let seat = self.seats.get_mut(&id).expect("the seat was just found");
        seat.working_holds.insert(hold);
        seat.hold_count += 1;
        self.seat_by_hold.insert(hold, id);
    }

    /// Returns the join that created the seat of `hold`, or `None` if the hold has no seat.
    pub(super) fn join_of(&self, hold: Key) -> Option<Arc<Join>> {
        Some(self.seats[self.seat_by_hold.get(&hold)?].join.clone())
    }

    /// Detaches a hold whose work has ended.
    ///
    /// If no other hold works under the seat, closes it and returns the release to send, whose answer also
    /// goes to the detached holds that still wait. Otherwise `request` is answered at once if the seat was
    /// confirmed recently, or else by a later check or release.
    pub(super) fn detach(
        &mut self,
        now: Moment,
        hold: Key,
        request: ReleaseRequest,
    ) -> Option<ReleaseRequest> {
        let seat = self.seats.get_mut(&self.seat_by_hold[&hold]).expect("a seat outlives its holds");
        seat.working_holds.remove(&hold);
        if seat.working_holds.is_empty() {
            seat.open_until = None;
            let pending_replies = seat.pending_replies.clone();
            let last_reply = request.done;
            let done = Reply::new(move |answer| {
                answer_all(&pending_replies, &answer);
                last_reply.send(answer);
            });
            return Some(ReleaseRequest { done, ..request });
        }
        if seat.freshness(now).is_usable() {
            request.done.send(Release::Released);
        } else {
            lock(&seat.pending_replies).push(request.done);
        }
        None
    }

    /// Returns how long a hold that has just detached waits for its answer. Returns `None` if it was already
    /// answered, or was the seat's last working hold and so sent the release.
    pub(super) fn time_for_check(&self, hold: Key) -> Option<Duration> {
        let seat = &self.seats[self.seat_by_hold.get(&hold)?];
        let awaits_check = !seat.working_holds.is_empty() && !lock(&seat.pending_replies).is_empty();
        if awaits_check { Some(seat.check_timeout) } else { None }
    }

    /// Removes a hold that has ended, and closes its seat if the hold never detached. If no other hold uses
    /// the seat, removes the seat too, and returns its fencing token.
    pub(super) fn forget(&mut self, hold: Key) -> Option<Fence> {
        let id = self.seat_by_hold.remove(&hold)?;
        let seat = self.seats.get_mut(&id)?;
        // A hold that never detached prevents the release, so the seat must expire and takes no new holds.
        if seat.working_holds.contains(&hold) {
            seat.open_until = None;
        }
        seat.hold_count -= 1;
        if seat.hold_count > 0 {
            return None;
        }
        self.seats.remove(&id).map(|seat| seat.fence())
    }

    /// Returns whether a detached hold is waiting for a check.
    pub(super) fn awaits_check(&self) -> bool {
        self.seats.values().any(|seat| seat.can_be_checked() && !lock(&seat.pending_replies).is_empty())
    }

    /// Marks the existing seats as covered by the check that is about to be sent.
    pub(super) fn begin_check(&mut self) {
        for seat in self.seats.values_mut() {
            seat.is_being_checked = true;
        }
    }

    /// Applies the result of a check: confirms or closes each seat that it covers. Answers the detached
    /// holds, unless they must wait for a second check or for the seat's release.
    pub(super) fn on_checked(&mut self, now: Moment, read: Result<&SharedRecord, &StoreError>) {
        for seat in self.seats.values_mut().filter(|seat| seat.is_being_checked) {
            seat.is_being_checked = false;
            let answer = match read {
                Ok(record) => seat.answer_from(record),
                Err(error) => Release::Unknown(error.clone().with_unknown(true)),
            };
            // A failed read is repeated once. The first failure clears `confirmed_at`, which makes the second
            // final.
            let is_final = read.is_ok() || seat.confirmed_at.is_none();
            if answer == Release::Released {
                seat.confirmed_at = Some(now);
            } else {
                seat.confirmed_at = None;
                seat.open_until = None;
            }
            if is_final && seat.can_be_checked() {
                answer_all(&seat.pending_replies, &answer);
            }
        }
    }
}

fn answer_all(pending_replies: &Mutex<Vec<Reply<Release>>>, answer: &Release) {
    let replies = std::mem::take(&mut *lock(pending_replies));
    for reply in replies {
        reply.send(answer.clone());
    }
}
