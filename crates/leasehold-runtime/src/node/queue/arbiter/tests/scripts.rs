use super::values::{
    at, config, demand, entry, extension, fence, held, id, lone_join, ms, released, replica, shared, sharer,
    vacant,
};
use crate::node::queue::{
    arbiter::{Action, Arbiter, Novelty, held_in},
    choice::{Access, Demand},
    id::QueueId,
    key::Key,
    place::Source,
};
use leasehold_core::{
    Candidacy, LeaseRecord, LeaseState, Moment, Obstacle, ReplicaId, StoreError, StoreErrorKind, Verb,
    store::ShareMode::{BeginOnly, JoinOrBegin},
};
use std::time::Duration;

const ME: usize = 0;
const TTL: Duration = Duration::from_secs(60);

/// One arbiter, whose reads of the roster are answered at once. It is woken only when it has asked for that.
struct Script {
    arbiter: Arbiter,
    now: Moment,
    roster: Vec<Candidacy>,
    answers_reads: bool,
    wake_at: Option<Moment>,
    /// The actions that the test has not looked at yet.
    actions: Vec<Action>,
    joined: usize,
}

impl Script {
    fn new(places: usize, roster: &[Candidacy]) -> Self {
        Self {
            arbiter: Arbiter::new(at(0), config(ME, places), Novelty::Known),
            now: at(0),
            roster: roster.to_vec(),
            answers_reads: true,
            wake_at: None,
            actions: Vec::new(),
            joined: 0,
        }
    }

    /// Our first waiter has asked for the only place, and found this term.
    fn refused_by(term: u64, roster: &[Candidacy]) -> (Self, Key) {
        let mut script = Self::new(1, roster);
        let key = script.join();
        assert_eq!(script.offers(), [(key, 0)]);
        script.refuse(key, term);
        (script, key)
    }

    /// We hold the only place in term 1, and a second caller waits.
    fn holding(roster: &[Candidacy]) -> (Self, Key) {
        let mut script = Self::new(1, roster);
        let first = script.join();
        script.grant(first, 0, 1);
        script.actions.clear();
        let second = script.join();
        (script, second)
    }

    fn step<T>(&mut self, event: impl FnOnce(&mut Arbiter, Moment) -> T) -> T {
        let result = event(&mut self.arbiter, self.now);
        for action in self.arbiter.advance(self.now) {
            self.actions.push(action);
            match action {
                Action::WakeAt(at) => self.wake_at = Some(self.wake_at.map_or(at, |set| set.min(at))),
                Action::ReadRoster if self.answers_reads => self.answer_read(),
                _ => {}
            }
        }
        result
    }

    fn answer_read(&mut self) {
        let roster = self.roster.clone();
        self.step(|arbiter, now| arbiter.on_roster(now, Some(roster.into())));
    }

    fn join(&mut self) -> Key {
        self.join_with(0, Duration::MAX)
    }

    fn join_with(&mut self, priority: i32, wait: Duration) -> Key {
        self.joined += 1;
        let id = id(ME, self.joined);
        self.step(|arbiter, now| {
            arbiter.join(now, id, Demand { wait, ..demand(Access::Exclusive, priority) })
        })
    }

    fn share(&mut self, access: Access) -> Key {
        self.joined += 1;
        let id = id(ME, self.joined).into_shared();
        self.step(|arbiter, now| arbiter.join(now, id, demand(access, 0)))
    }

    fn refuse_sharer(&mut self, key: Key) {
        self.step(|arbiter, now| arbiter.on_answer(now, key, held_in(&shared(1, &sharer(9, 9), TTL))));
    }

    fn grant(&mut self, key: Key, place: usize, term: u64) {
        self.step(|arbiter, now| arbiter.on_granted(now, key, place, fence(term), TTL));
    }

    fn refuse(&mut self, key: Key, term: u64) {
        self.step(|arbiter, now| arbiter.on_answer(now, key, held_in(&held(term, &entry(9, 9), TTL))));
    }

    fn end_term(&mut self, term: u64) {
        self.step(|arbiter, now| arbiter.on_term_ended(now, 0, fence(term)));
    }

    fn pass_on(&mut self) -> Option<Key> {
        self.step(|arbiter, now| arbiter.pass_on(now, 0, fence(1)))
    }

    fn see(&mut self, record: &LeaseRecord) {
        self.see_place(0, record);
    }

    fn see_place(&mut self, place: usize, record: &LeaseRecord) {
        self.step(|arbiter, now| arbiter.on_record(now, place, record, Source::Watch));
    }

    fn run_until(&mut self, millis: u64) {
        while let Some(due) = self.wake_at.take_if(|due| *due <= at(millis)) {
            self.now = due;
            self.step(|_, _| ());
        }
        self.now = at(millis);
    }

    fn offers(&mut self) -> Vec<(Key, usize)> {
        let offer = |action| if let Action::Offer(key, place) = action { Some((key, place)) } else { None };
        self.actions.drain(..).filter_map(offer).collect()
    }

    fn count(&self, wanted: Action) -> usize {
        self.actions.iter().filter(|action| **action == wanted).count()
    }

    #[track_caller]
    fn expect_at(&mut self, millis: u64, action: Action) {
        self.run_until(millis - 1);
        assert_eq!(self.count(action), 0, "{action:?} came before {millis} ms");
        self.run_until(millis);
        assert_eq!(self.count(action), 1, "{action:?} did not come at {millis} ms");
        self.actions.clear();
    }
}

#[test]
fn a_lone_caller_reads_the_roster_and_neither_enlists_nor_watches() {
    let mut script = Script::new(1, &[]);
    let key = script.join();
    assert_eq!(script.count(Action::ReadRoster), 1);
    assert_eq!(script.count(Action::Enlist) + script.count(Action::Watch), 0);
    assert_eq!(script.offers(), [(key, 0)]);
}

#[test]
fn a_lease_that_may_be_new_is_asked_for_at_once_but_only_once() {
    for (novelty, reads) in [(Novelty::PossiblyNew, 1), (Novelty::ProbablyNew, 0)] {
        let mut script = Script::new(1, &[entry(1, 1)]);
        script.arbiter = Arbiter::new(at(0), config(ME, 1), novelty);
        let key = script.join();
        assert_eq!(script.count(Action::ReadRoster), reads);
        script.step(|arbiter, now| arbiter.on_answer(now, key, None));
        assert_eq!(script.count(Action::OfferIfNew(key)), 1);
        script.expect_at(100, Action::Offer(key, 0));
    }
}

#[test]
fn callers_of_one_node_follow_by_priority_and_arrival_without_a_watch() {
    let (mut script, second) = Script::holding(&[]);
    let low = script.join_with(-1, Duration::MAX);
    let third = script.join();
    let high = script.join_with(1, Duration::MAX);
    for (term, key) in (1..).zip([high, second, third, low]) {
        script.end_term(term);
        assert_eq!(script.count(Action::Watch), 0);
        assert_eq!(script.offers(), [(key, 0)]);
        script.grant(key, 0, term + 1);
    }
}

#[test]
fn the_offer_of_a_caller_that_leaves_goes_to_the_next() {
    let mut script = Script::new(1, &[]);
    let first = script.join();
    let second = script.join();
    assert_eq!(script.offers(), [(first, 0)]);
    script.step(|arbiter, now| arbiter.leave(now, first));
    assert_eq!(script.offers(), [(second, 0)]);
}

#[test]
fn each_node_ahead_gets_one_window_within_a_third_of_the_wait() {
    let polling = Candidacy { id: QueueId::of(id(1, 0)).waiter(id(1, 1), ms(2_000)), ..entry(1, 1) };
    let cases = [
        (vec![entry(1, 1), entry(1, 2)], Duration::MAX, 100),
        (vec![entry(1, 1), entry(2, 1), entry(ME, 1), entry(3, 1)], Duration::MAX, 200),
        (vec![entry(1, 1), Candidacy { priority: -1, ..entry(2, 1) }], Duration::MAX, 100),
        ((1..50).map(|node| entry(node, 1)).collect(), Duration::MAX, 3_200),
        (vec![entry(1, 1), extension(1, ms(200)), extension(1, ms(700))], Duration::MAX, 800),
        (vec![entry(1, 1), entry(ME, 1), entry(2, 1), extension(2, ms(700))], Duration::MAX, 100),
        (vec![polling.clone()], Duration::MAX, 2_100),
        (vec![polling], ms(90), 30),
    ];
    for (roster, wait, due) in cases {
        let mut script = Script::new(1, &roster);
        let key = script.join_with(0, wait);
        script.run_until(due - 1);
        assert!(script.count(Action::ReadRoster) <= 10, "the reads become rarer");
        script.expect_at(due, Action::Offer(key, 0));
    }
}

#[test]
fn an_extension_is_no_waiter() {
    let mut script = Script::new(1, &[extension(1, ms(700))]);
    let key = script.join_with(i32::MIN, Duration::MAX);
    assert_eq!(script.offers(), [(key, 0)]);
}

#[test]
fn waiters_that_have_left_cost_ten_milliseconds_and_a_stride_from_the_third_node_on() {
    for (nodes, due) in [(1, 10), (2, 10), (3, 20), (5, 40)] {
        let roster: Vec<_> = (1..=nodes).map(|node| entry(node, 1)).collect();
        let mut script = Script::new(1, &roster);
        let key = script.join();
        script.roster.clear();
        script.expect_at(due, Action::Offer(key, 0));
    }
}

#[test]
fn a_served_waiter_is_gone_although_the_roster_still_shows_it() {
    let mut script = Script::new(1, &[entry(1, 1), entry(ME, 1)]);
    let key = script.join();
    script.see(&held(1, &entry(1, 1), TTL));
    script.run_until(500);
    script.see(&vacant(1));
    assert_eq!(script.offers(), [(key, 0)]);
}

#[test]
fn only_a_grant_that_makes_us_first_or_overtakes_us_causes_a_read_however_young_the_last_one_is() {
    let mut script = Script::new(1, &[entry(1, 1), entry(2, 1), entry(ME, 1)]);
    script.join();
    for (term, node, reads) in [(1, 1, 0), (2, 2, 1), (2, 2, 0), (3, 9, 1), (4, 9, 0)] {
        script.actions.clear();
        script.see(&held(term, &entry(node, 1), TTL));
        assert_eq!(script.count(Action::ReadRoster), reads, "term {term}");
    }
}

#[test]
fn reads_after_being_overtaken_back_off_while_nobody_leaves() {
    let mut script = Script::new(1, &[entry(1, 1), entry(2, 1), entry(ME, 1)]);
    script.join();
    script.actions.clear();
    for term in 1..=1_000 {
        script.run_until(10 * term);
        script.see(&held(term, &entry(9, 1), TTL));
    }
    // Seven reads until the pause has grown to 2 s, and four after that.
    assert_eq!(script.count(Action::ReadRoster), 11);
}

#[test]
fn a_term_that_went_unseen_is_checked_by_a_read() {
    for has_left in [true, false] {
        let mut script = Script::new(1, &[entry(1, 1)]);
        script.join();
        script.see(&vacant(1));
        if has_left {
            script.roster.clear();
        }
        script.see(&released(2, replica(1)));
        assert_eq!(script.offers().len(), usize::from(has_left));
    }
}

#[test]
fn a_waiter_that_misses_its_window_is_ignored_for_ten_or_until_it_asks_for_more() {
    for (end, extends, delay) in [(1_099, false, 0), (1_100, false, 100), (500, true, 300)] {
        let mut script = Script::new(1, &[entry(1, 1), entry(ME, 1), entry(ME, 2)]);
        let first = script.join();
        let second = script.join();
        script.expect_at(100, Action::Offer(first, 0));
        script.grant(first, 0, 1);
        assert_eq!(script.pass_on(), None, "an ignored waiter can only take a free lease");
        if extends {
            script.roster.push(extension(1, ms(200)));
        }
        script.run_until(end);
        script.end_term(1);
        if delay == 0 {
            assert_eq!(script.offers(), [(second, 0)]);
        } else {
            script.expect_at(end + delay, Action::Offer(second, 0));
        }
    }
}

#[test]
fn a_winner_from_behind_us_does_not_make_us_ignore_those_ahead() {
    let mut script = Script::new(1, &[entry(1, 1), entry(ME, 1), entry(2, 1)]);
    let key = script.join();
    script.see(&held(1, &entry(2, 1), TTL));
    script.see(&vacant(1));
    script.expect_at(100, Action::Offer(key, 0));
}

/// Node 1 has crashed. The callers of node 2 have short waits, so they never leave it its whole window.
#[test]
fn an_extension_survives_two_early_overtakes_but_not_three() {
    for winners_ahead in 1..=3 {
        let mut roster = vec![entry(1, 1), entry(2, 1), entry(2, 2), entry(2, 3), extension(1, ms(10_000))];
        roster.insert(1 + winners_ahead, entry(ME, 1));
        let mut script = Script::new(1, &roster);
        let key = script.join();
        for term in 1..=3 {
            script.run_until(term * 1_000);
            assert_eq!(script.offers(), [], "before term {term}, with {winners_ahead} winners ahead");
            script.see(&held(term, &entry(2, term as usize), TTL));
            script.see(&vacant(term));
        }
        assert_eq!(script.offers(), [(key, 0)], "with {winners_ahead} winners ahead");
    }
}

#[test]
fn an_extension_survives_winners_from_behind_us_and_terms_that_its_sharer_could_join() {
    let behind = [entry(1, 1), entry(ME, 1), entry(2, 1), entry(2, 2), entry(2, 3)];
    let sharers = [sharer(1, 1), sharer(2, 1), sharer(2, 2), entry(2, 3), entry(ME, 1)];
    for waiters in [behind, sharers] {
        let mut script = Script::new(1, &waiters);
        script.roster.push(extension(1, ms(2_000)));
        let key = script.join();
        for (term, winner) in (1..).zip(waiters.iter().filter(|waiter| waiter.replica == replica(2))) {
            let record = if winner.id.is_shared() { shared } else { held };
            script.see(&record(term, winner, TTL));
            script.see(&vacant(term));
        }
        script.expect_at(2_100, Action::Offer(key, 0));
    }
}

#[test]
fn a_waiter_that_we_learn_of_during_our_request_keeps_its_window() {
    let mut script = Script::new(1, &[]);
    let first = script.join();
    let second = script.join();
    script.roster = vec![entry(1, 1), entry(ME, 1), entry(ME, 2)];
    script.step(|arbiter, now| arbiter.on_enlisted(now, second));
    script.grant(first, 0, 1);
    script.end_term(1);
    script.expect_at(100, Action::Offer(second, 0));
}

#[test]
fn a_node_that_is_overtaken_for_a_whole_window_doubles_it() {
    let (mut script, _) = Script::refused_by(1, &[entry(ME, 1)]);
    let steps = [(0, None), (99, None), (100, Some(200)), (499, None), (500, Some(400))];
    for (term, (now, window)) in (2..).zip(steps) {
        script.run_until(now);
        script.see(&held(term, &entry(1, 1), TTL));
        let asked = script.actions.drain(..).find(|action| matches!(action, Action::Extend(_)));
        assert_eq!(asked, window.map(|window| Action::Extend(ms(window))), "at {now} ms");
    }
}

#[test]
fn renewals_of_one_term_do_not_count_as_overtaking() {
    let (mut script, _) = Script::refused_by(1, &[entry(ME, 1)]);
    for now in [0, 1_000, 2_000] {
        script.run_until(now);
        script.see(&held(1, &entry(9, 9), TTL));
    }
    assert_eq!(script.count(Action::Extend(ms(200))), 0);
}

#[test]
fn the_kth_waiter_of_all_nodes_gets_the_kth_free_place() {
    let mut script = Script::new(4, &[entry(1, 1), entry(ME, 1), entry(2, 1), entry(ME, 2)]);
    script.answers_reads = false;
    let keys = [script.join(), script.join(), script.join()];
    script.answers_reads = true;
    script.answer_read();
    assert_eq!(script.offers(), [], "the places of those ahead may be taken");
    script.see_place(0, &vacant(0));
    script.see_place(2, &vacant(0));
    assert_eq!(script.offers(), [(keys[0], 1), (keys[1], 3)]);
    assert_eq!(script.arbiter.free_places(keys[0]), [0, 1, 2]);
    script.expect_at(200, Action::Offer(keys[2], 0));
}

#[test]
fn among_several_places_a_waiter_is_ignored_only_after_three_grants_have_overtaken_it() {
    for grants in [2, 3] {
        let mut roster: Vec<_> = (1..=grants + 1).map(|node| entry(node, 1)).collect();
        roster.push(entry(ME, 1));
        let mut script = Script::new(3, &roster);
        script.join();
        script.see_place(2, &held(1, &entry(9, 9), TTL));
        for place in 0..grants {
            script.see_place(place, &held(2, &entry(place + 2, 1), TTL));
        }
        script.see(&vacant(2));
        assert_eq!(script.offers().len(), usize::from(grants == 3));
    }
}

#[test]
fn a_silent_roster_delays_a_caller_by_a_second_or_a_third_of_its_wait() {
    for (wait, due) in [(Duration::MAX, 1_000), (ms(600), 200)] {
        let mut script = Script::new(1, &[]);
        script.answers_reads = false;
        let key = script.join_with(0, wait);
        script.expect_at(due, Action::Offer(key, 0));
    }
}

#[test]
fn an_unreadable_roster_delays_nobody() {
    let mut script = Script::new(1, &[]);
    script.answers_reads = false;
    let key = script.join();
    script.step(|arbiter, now| arbiter.on_roster(now, None));
    assert_eq!(script.offers(), [(key, 0)]);
}

#[test]
fn a_read_serves_later_callers_for_fifty_milliseconds_unless_others_wait() {
    let low = [Candidacy { priority: -1, ..entry(1, 1) }];
    for (roster, now, reads, offers) in
        [(&[][..], 24, 0, 1), (&[], 49, 1, 1), (&[], 50, 1, 0), (&low, 1, 1, 0)]
    {
        let mut script = Script::new(1, roster);
        let first = script.join();
        script.step(|arbiter, now| arbiter.leave(now, first));
        script.run_until(now);
        script.actions.clear();
        script.answers_reads = false;
        script.join();
        assert_eq!(script.count(Action::ReadRoster), reads, "at {now} ms");
        assert_eq!(script.offers().len(), offers, "at {now} ms");
    }
}

#[test]
fn a_release_is_passed_on_once_and_only_with_a_fresh_roster_that_shows_nobody_ahead() {
    let (mut script, second) = Script::holding(&[]);
    script.join();
    script.run_until(49);
    assert_eq!(script.pass_on(), Some(second));
    assert_eq!(script.pass_on(), None);

    let (mut script, _) = Script::holding(&[]);
    script.run_until(50);
    assert_eq!(script.pass_on(), None);
    assert_eq!(script.count(Action::ReadRoster), 1, "the roster is read beside the release");

    let (mut script, _) = Script::holding(&[entry(ME, 1), entry(1, 1)]);
    assert_eq!(script.pass_on(), None);
}

#[test]
fn the_late_end_of_our_term_does_not_free_its_successor() {
    let (mut script, _) = Script::holding(&[]);
    script.see(&held(2, &entry(1, 1), TTL));
    assert_eq!(script.pass_on(), None);
    script.end_term(1);
    assert!(script.count(Action::Watch) > 0);
    assert_eq!(script.offers(), []);
}

#[test]
fn an_answer_that_the_watch_has_overtaken_does_not_hide_the_vacancy() {
    let mut script = Script::new(1, &[]);
    let key = script.join();
    script.see(&vacant(5));
    script.refuse(key, 5);
    assert_eq!(script.offers(), [(key, 0), (key, 0)], "B98");
}

#[test]
fn an_older_record_counts_only_if_the_store_has_lost_data() {
    let (mut script, key) = Script::refused_by(5, &[]);
    script.see(&vacant(4));
    assert_eq!(script.offers(), []);
    script.expect_at(60_000, Action::ReadRecord(0));
    script.step(|arbiter, now| arbiter.on_record(now, 0, &vacant(4), Source::Read));
    assert_eq!(script.offers(), [(key, 0)]);
    script.refuse(key, 2);
    assert_eq!(script.offers(), []);
    script.see(&vacant(0));
    assert_eq!(script.offers(), [(key, 0)]);
}

#[test]
fn a_reservation_keeps_out_all_but_its_successor() {
    for node in [ME, 1] {
        let (mut script, _) = Script::refused_by(1, &[]);
        let state = LeaseState::Reserved { successor: replica(node), remaining: TTL };
        script.see(&LeaseRecord { state, ..vacant(1) });
        assert_eq!(script.offers().len(), usize::from(node == ME));
    }
}

#[test]
fn a_lease_whose_record_cannot_be_read_is_asked_for() {
    let (mut script, key) = Script::refused_by(1, &[]);
    script.expect_at(60_000, Action::ReadRecord(0));
    let error = StoreError::new(StoreErrorKind::Unreachable, Verb::Acquire, "store");
    script.step(|arbiter, now| arbiter.on_unreadable_record(now, 0, error));
    assert_eq!(script.offers(), [(key, 0)]);
    assert!(matches!(script.arbiter.obstacle, Some(Obstacle::Store(_))));
}

#[test]
fn a_term_that_always_expires_at_once_is_read_ever_more_rarely() {
    let (mut script, _) = Script::refused_by(1, &[]);
    for due in [2, 6, 14, 30] {
        script.see(&held(1, &entry(9, 9), Duration::ZERO));
        script.expect_at(due, Action::ReadRecord(0));
    }
}

#[test]
fn what_was_known_of_other_holders_is_forgotten_while_nobody_waits() {
    let (mut script, first) = Script::refused_by(1, &[]);
    script.step(|arbiter, now| arbiter.leave(now, first));
    let second = script.join();
    assert_eq!(script.offers(), [(second, 0)]);
    assert!(script.arbiter.obstacle.is_none());
}

#[test]
fn sharers_wait_for_no_other_sharer_but_for_an_exclusive_caller_before_them() {
    let mut script = Script::new(1, &[sharer(1, 1)]);
    let keys = [script.share(Access::Shared), script.share(Access::Shared)];
    let writer = script.join();
    let last = script.share(Access::Shared);
    for key in keys {
        assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 1);
        script.step(|arbiter, now| arbiter.on_joined(now, key, lone_join(now, 1, TTL)));
    }
    script.roster.clear();
    script.step(|arbiter, now| arbiter.on_sharer_left(now, keys[0]));
    script.run_until(100);
    assert_eq!(script.count(Action::ReadRecord(0)), 1);
    assert_eq!(script.count(Action::OfferShared(last, JoinOrBegin)), 0);
    script.see(&released(1, ReplicaId::shared()));
    assert_eq!(script.offers(), [(writer, 0)]);
    script.grant(writer, 0, 2);
    assert_eq!(script.step(|arbiter, now| arbiter.pass_on(now, 0, fence(2))), None);
}

#[test]
fn a_sharer_overtakes_an_exclusive_waiter_only_for_a_vacant_lease_and_notices_when_it_has_left() {
    let mut script = Script::new(1, &[entry(1, 1)]);
    let key = script.share(Access::Shared);
    script.expect_at(100, Action::OfferShared(key, BeginOnly));
    script.refuse_sharer(key);
    script.run_until(3_000);
    assert!(script.count(Action::ReadRoster) <= 12);
    assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 0);
    script.roster.clear();
    script.run_until(3_300);
    assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 1);
}

#[test]
fn a_sharer_does_not_join_without_the_roster() {
    let mut script = Script::new(1, &[]);
    script.answers_reads = false;
    let key = script.share(Access::Shared);
    script.expect_at(1_000, Action::OfferShared(key, BeginOnly));
    script.refuse_sharer(key);
    script.step(|arbiter, now| arbiter.on_roster(now, None));
    script.answers_reads = true;
    script.expect_at(1_300, Action::OfferShared(key, JoinOrBegin));
}

#[test]
fn no_sharer_joins_ahead_of_an_exclusive_waiter_that_has_missed_its_window() {
    let mut script = Script::new(1, &[entry(1, 1), sharer(2, 1)]);
    let key = script.share(Access::Shared);
    script.see(&shared(1, &sharer(2, 1), TTL));
    assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 0);
    script.see(&vacant(1));
    assert_eq!(script.count(Action::OfferShared(key, BeginOnly)), 1);
}

#[test]
fn a_term_that_has_refused_a_sharer_is_asked_again_after_a_second_unless_it_is_outranked() {
    let mut script = Script::new(1, &[]);
    let key = script.share(Access::Shared);
    script.refuse_sharer(key);
    for term in [1, 2] {
        script.see(&shared(term, &sharer(9, 9), TTL));
        assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), term as usize);
    }
    for floor in [1, 2] {
        let mut script = Script::new(1, &[]);
        script.arbiter.floor = Some(fence(floor));
        let key = script.share(Access::Shared);
        script.refuse_sharer(key);
        script.run_until(1_000);
        assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), if floor == 1 { 2 } else { 1 });
        assert_eq!(script.arbiter.outranked_sharer(), (floor == 2).then_some(key));
    }
}

#[test]
fn a_member_of_a_group_joins_a_live_term_whoever_waits() {
    let mut script = Script::new(1, &[entry(1, 1)]);
    let key = script.share(Access::SharedAtOnce);
    assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 0);
    script.see(&shared(1, &sharer(9, 9), TTL));
    assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 1);
}

#[test]
fn a_member_of_a_group_takes_its_reservation_whoever_waits() {
    let mut script = Script::new(1, &[entry(1, 1)]);
    let key = script.share(Access::SharedAtOnce);
    let state = LeaseState::Reserved { successor: replica(ME), remaining: TTL };
    script.see(&LeaseRecord { state, ..vacant(1) });
    assert_eq!(script.count(Action::OfferShared(key, JoinOrBegin)), 1);
}
