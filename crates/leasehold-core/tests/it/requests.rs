//! The campaign for one request of a hold, which leaves the waiting to its caller.

use crate::common::{ME, MS, at, fence, replica};
use leasehold_core::{
    Acquire, Defeat, Fence, Held, StoreError, StoreErrorKind, Timing, Verb,
    internal::campaign::{Action, Campaign, Config, Event, Patience},
};

fn begin(patience: Patience, released_term: Option<Fence>) -> Campaign {
    let timing = Timing::new(MS * 3000).unwrap();
    let config = Config { me: replica(ME), timing, patience, stride: MS * 100, floor: None, seed: 7 };
    Campaign::begin_request(config, released_term).0
}

fn answer(campaign: &mut Campaign, now: u64, answer: Acquire) -> Vec<Action> {
    campaign.step(at(now), Event::Answered { sent: at(0), answer })
}

fn held(token: u64) -> Held {
    Held { by: replica("other"), fence: fence(token), remaining: MS * 1000, reserved: false }
}

fn error() -> StoreError {
    StoreError::new(StoreErrorKind::Unreachable, Verb::Acquire, "memory:")
}

const REPEAT: Action = Action::Acquire { fresh: false, floor: None };

#[test]
fn holder_ends_the_request() {
    let mut campaign = begin(Patience::Forever, None);
    assert_eq!(answer(&mut campaign, 1, Acquire::Held(held(7))), [Action::GiveUp(Defeat::Busy(held(7)))]);
}

#[test]
fn request_outlives_the_deadline_of_its_first_caller() {
    let mut campaign = begin(Patience::Until(at(10)), None);
    answer(&mut campaign, 20, Acquire::Unknown(error()));
    assert_eq!(campaign.step(at(1000), Event::Wake), [REPEAT]);
}

#[test]
fn term_whose_release_may_still_arrive_does_not_settle_the_attempt() {
    for (token, is_unsettled) in [(7, true), (8, false)] {
        let mut campaign = begin(Patience::Forever, Some(fence(7)));
        answer(&mut campaign, 1, Acquire::Unknown(error().with_unknown(true)));
        assert_eq!(campaign.step(at(1000), Event::Wake), [REPEAT]);
        answer(&mut campaign, 1001, Acquire::Held(held(token)));
        assert_eq!(campaign.is_unsettled(), is_unsettled, "held under token {token}");
    }
}

#[test]
fn contended_attempt_is_repeated_at_once_and_is_no_failure() {
    let mut campaign = begin(Patience::Try, None);
    assert_eq!(campaign.on_contended(at(1000)), [REPEAT]);
    assert_eq!(campaign.obstacle(), None);
}

#[test]
fn refused_repetition_of_a_contended_attempt_leaves_it_unsettled() {
    let mut campaign = begin(Patience::Try, None);
    campaign.on_contended(at(1000));
    answer(&mut campaign, 1001, Acquire::Refused(error().with_unknown(false)));
    assert!(campaign.is_unsettled() && campaign.timed_out().may_be_held());
}
