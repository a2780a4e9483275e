use super::*;

const SECOND: Duration = Duration::from_secs(1);
const LANE: Lane = Lane::of_hold(0, SECOND);

fn push(backlog: &mut Backlog, at: Instant, lane: Lane) -> u64 {
    backlog.push(at, lane, None, Box::new(|| true)).0
}

/// Returns a backlog whose callers, with the ids 1 to 4, have come a second apart, and the time of the first.
fn four_callers() -> (Backlog, Instant) {
    let (mut backlog, begun) = (Backlog::default(), Instant::now());
    for second in 0..4 {
        push(&mut backlog, begun + second * SECOND, LANE);
    }
    (backlog, begun)
}

#[test]
fn a_hasty_caller_does_not_change_the_order_of_older_ones() {
    let (mut backlog, begun) = four_callers();
    backlog.give_up(begun + 4 * SECOND, 4);
    assert_eq!(backlog.next_id(begun + 4 * SECOND, false), Some(1));
}

#[test]
fn the_newest_goes_first_if_the_oldest_is_likely_to_leave() {
    let (mut backlog, begun) = four_callers();
    backlog.give_up(begun + 4 * SECOND, 1);
    assert_eq!(backlog.next_id(begun + 4 * SECOND, false), Some(4));
}

#[test]
fn a_caller_that_outwaits_those_who_left_goes_first() {
    let (mut backlog, begun) = four_callers();
    backlog.give_up(begun + 4 * SECOND, 1);
    assert_eq!(backlog.next_id(begun + 6 * SECOND, false), Some(2), "I19");
}

#[test]
fn lanes_are_served_in_rotation() {
    let (mut backlog, begun) = four_callers();
    let now = begun + 4 * SECOND;
    let urgent = push(&mut backlog, now, Lane::of_hold(1, SECOND));
    let retry = push(&mut backlog, now, Lane::Retries);
    let turns = [(); 4].map(|()| backlog.next_id(now, false));
    assert_eq!(turns, [1, urgent, retry, 1].map(Some));
}

#[test]
fn a_retry_probes_only_if_no_new_hold_waits() {
    let (mut backlog, now) = (Backlog::default(), Instant::now());
    let retry = push(&mut backlog, now, Lane::Retries);
    assert_eq!(backlog.next_id(now, true), Some(retry));
    let hold = push(&mut backlog, now, LANE);
    assert_eq!([(); 2].map(|()| backlog.next_id(now, true)), [Some(hold); 2]);
}
