//! The times that `Lease::wait` and `Lease::try_once` promise, in milliseconds after the call began.

use super::*;

const TIMEOUT: u64 = 5_000;
const SILENT: Progress = Progress { answered_at: None, asked_at: None, has_shared_term: false };
const SHARED_TERM: Progress = Progress { has_shared_term: true, ..SILENT };

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn at(millis: u64) -> Moment {
    Moment::from_nanos(0).after(ms(60_000 + millis))
}

fn until(millis: u64) -> Step {
    Step::Continue(Some(at(millis)))
}

fn limit(millis: u64) -> Patience {
    if millis == 0 { Patience::Try } else { Patience::Until(at(millis)) }
}

/// The store has last answered at `answered`, and the request in flight began at `asked`.
fn progress(answered: u64, asked: u64) -> Progress {
    Progress { answered_at: Some(at(answered)), asked_at: Some(at(asked)), ..SILENT }
}

fn backlogged(patience: Patience, lane_age: u64) -> Wait {
    let mut wait = Wait::new(at(0), patience, Access::Exclusive, ms(TIMEOUT));
    wait.set_lane_age(at(0), ms(lane_age));
    wait
}

fn admitted(access: Access, patience: Patience) -> Wait {
    let mut wait = Wait::new(at(0), patience, access, ms(TIMEOUT));
    wait.on_admitted();
    wait
}

/// Returns a wait whose first request is under way.
fn asking(access: Access, patience: Patience) -> Wait {
    let mut wait = admitted(access, patience);
    wait.on_offer(false, false, SILENT);
    wait
}

/// Steps at each time that the machine names, from `now` on, and returns when it gives up.
fn gives_up_at(mut wait: Wait, now: u64, progress: Progress) -> Option<u64> {
    let mut now = at(now);
    for _ in 0..10 {
        match wait.step(now, progress) {
            Step::Continue(deadline) => now = deadline?,
            Step::Overtime => {}
            Step::GiveUp => return Some(now.since(at(0)).as_millis() as u64),
        }
    }
    panic!("the wait does not end: {wait:?}");
}

#[test]
fn progress_timeout_is_half_of_the_time_limit_or_the_ttl_and_at_least_two_seconds() {
    assert_eq!(progress_timeout(ms(10_000), ms(30_000)), ms(5_000));
    assert_eq!(progress_timeout(ms(10_000), ms(8_000)), ms(4_000));
    assert_eq!(progress_timeout(Duration::ZERO, ms(30_000)), ms(2_000));
}

#[test]
fn unlimited_wait_has_no_deadline_in_any_phase() {
    assert_eq!(gives_up_at(backlogged(Patience::Forever, 0), 0, SILENT), None);
    for access in [Access::Exclusive, Access::Shared] {
        let mut wait = admitted(access, Patience::Forever);
        assert_eq!(gives_up_at(wait, 0, SHARED_TERM), None);
        wait.on_offer(true, true, SHARED_TERM);
        assert_eq!(gives_up_at(wait, 0, SHARED_TERM), None);
        wait.on_failure();
        assert_eq!(gives_up_at(wait, 0, SHARED_TERM), None);
    }
}

#[test]
fn long_wait_ends_at_its_limit_however_the_store_answers() {
    assert_eq!(gives_up_at(backlogged(limit(7_000), 0), 0, SILENT), Some(7_000));
    for access in [Access::Exclusive, Access::Shared] {
        for progress in [SILENT, progress(6_900, 6_900)] {
            assert_eq!(gives_up_at(admitted(access, limit(7_000)), 6_900, progress), Some(7_000));
            assert_eq!(gives_up_at(asking(access, limit(7_000)), 6_900, progress), Some(7_000));
        }
    }
}

#[test]
fn short_wait_stays_in_the_backlog_until_its_lane_is_as_old_as_the_timeout() {
    for patience in [Patience::Try, limit(100)] {
        assert_eq!(gives_up_at(backlogged(patience, 0), 0, SILENT), Some(TIMEOUT));
        assert_eq!(gives_up_at(backlogged(patience, 3_000), 0, SILENT), Some(2_000));
        assert_eq!(gives_up_at(backlogged(patience, 60_000), 0, SILENT), Some(500));
    }
    assert_eq!(gives_up_at(backlogged(limit(900), 60_000), 0, SILENT), Some(900));
}

#[test]
fn silence_prolongs_the_stay_in_the_backlog_up_to_a_limit() {
    for (patience, end) in [(Patience::Try, TIMEOUT + 5_000), (limit(100), TIMEOUT)] {
        let mut wait = backlogged(patience, 60_000);
        wait.set_lane_age(at(60_000), Duration::ZERO);
        assert_eq!(gives_up_at(wait, 0, SILENT), Some(end));
    }
}

#[test]
fn backlog_is_told_once_that_the_limit_has_passed() {
    let mut wait = backlogged(limit(100), 0);
    assert_eq!(wait.step(at(99), SILENT), until(100));
    assert_eq!(wait.step(at(100), SILENT), Step::Overtime);
    assert_eq!(wait.step(at(100), SILENT), until(TIMEOUT));
}

#[test]
fn hold_is_admitted_only_within_its_longest_stay() {
    for (patience, end) in [(Patience::Try, TIMEOUT + 5_000), (limit(100), TIMEOUT), (limit(7_000), 7_000)] {
        let wait = backlogged(patience, 60_000);
        assert!(!wait.is_too_late_to_admit(at(end - 1)));
        assert!(wait.is_too_late_to_admit(at(end)));
    }
}

#[test]
fn short_waits_and_shared_tries_leave_a_silent_store_after_the_timeout() {
    assert_eq!(gives_up_at(asking(Access::Exclusive, limit(100)), 0, SILENT), Some(TIMEOUT));
    for patience in [Patience::Try, limit(100)] {
        assert_eq!(gives_up_at(admitted(Access::Shared, patience), 0, SILENT), Some(TIMEOUT));
        assert_eq!(gives_up_at(asking(Access::Shared, patience), 0, SILENT), Some(TIMEOUT));
    }
}

#[test]
fn short_wait_gives_each_step_of_a_slow_store_the_timeout() {
    let wait = asking(Access::Exclusive, limit(100));
    assert_eq!(gives_up_at(wait, 4_000, progress(4_000, 4_000)), Some(4_000 + TIMEOUT));
}

#[test]
fn answers_to_others_do_not_extend_a_request_that_hangs() {
    let wait = asking(Access::Exclusive, limit(100));
    assert_eq!(gives_up_at(wait, 4_000, progress(4_000, 50)), Some(50 + TIMEOUT));
}

#[test]
fn answer_from_before_the_call_counts_only_while_the_queue_reuses_it() {
    let wait = admitted(Access::Shared, Patience::Try);
    let answered_before =
        |age: u64| Progress { answered_at: Some(Moment::from_nanos(0).after(ms(60_000 - age))), ..SILENT };
    assert_eq!(gives_up_at(wait, 0, answered_before(50)), Some(2 * TIMEOUT));
    assert_eq!(gives_up_at(wait, 0, answered_before(51)), Some(TIMEOUT));
}

#[test]
fn failure_ends_the_extension_of_a_wait() {
    let mut wait = asking(Access::Exclusive, limit(100));
    wait.on_failure();
    assert_eq!(gives_up_at(wait, 10, progress(10, 10)), Some(100));
}

#[test]
fn failure_leaves_a_shared_try_its_timeout() {
    let mut wait = asking(Access::Shared, Patience::Try);
    wait.on_failure();
    assert_eq!(gives_up_at(wait, 10, SILENT), Some(TIMEOUT));
}

#[test]
fn short_wait_gets_no_extra_time_for_a_place_that_it_was_refused() {
    let mut wait = asking(Access::Exclusive, limit(100));
    wait.on_answer(at(10));
    wait.on_offer(true, false, SILENT);
    assert_eq!(gives_up_at(wait, 50, progress(10, 50)), Some(100));
}

#[test]
fn sharer_beside_a_shared_term_goes_on_like_a_short_wait() {
    let progress = Progress { has_shared_term: true, ..progress(6_900, 6_900) };
    let mut wait = admitted(Access::Shared, limit(7_000));
    let mut joining = wait;
    joining.on_offer(true, false, progress);
    assert_eq!(gives_up_at(joining, 6_900, progress), Some(6_900 + TIMEOUT));

    assert!(!wait.is_impatient());
    assert_eq!(wait.step(at(7_000), progress), Step::Overtime);
    assert!(wait.is_impatient());
    assert_eq!(wait.step(at(7_000), progress), until(6_900 + TIMEOUT));
}

#[test]
fn writer_gets_no_overtime_beside_a_shared_term() {
    assert_eq!(admitted(Access::Exclusive, limit(100)).step(at(100), SHARED_TERM), Step::GiveUp);
}

#[test]
fn shared_try_gives_the_join_of_another_caller_twice_the_timeout() {
    let mut wait = admitted(Access::Shared, Patience::Try);
    assert_eq!(gives_up_at(wait, 1_000, progress(1_000, 1_000)), Some(1_000 + 2 * TIMEOUT));
    wait.on_offer(false, true, SILENT);
    assert_eq!(gives_up_at(wait, 1_000, progress(1_000, 1_000)), Some(1_000 + 2 * TIMEOUT));
}

#[test]
fn own_request_of_a_try_has_only_the_limits_of_a_request() {
    assert_eq!(gives_up_at(admitted(Access::Exclusive, Patience::Try), 0, SILENT), None);
    assert_eq!(gives_up_at(asking(Access::Shared, Patience::Try), 1_000, progress(1_000, 1_000)), None);
}

#[test]
fn only_a_short_exclusive_wait_has_a_last_try() {
    let has_last_try = |access, millis| {
        let mut wait = admitted(access, limit(millis));
        while wait.step(at(60_000), SILENT) != Step::GiveUp {}
        wait.on_queue_left(SILENT)
    };
    assert!(has_last_try(Access::Exclusive, TIMEOUT - 1));
    assert!(!has_last_try(Access::Exclusive, TIMEOUT));
    assert!(!has_last_try(Access::Shared, 100));
    assert!(!has_last_try(Access::Shared, 0));
}

#[test]
fn last_try_is_extended_by_each_answer_but_not_during_a_failure() {
    let asked = |millis| Progress { asked_at: Some(at(millis)), ..SILENT };
    let mut wait = admitted(Access::Exclusive, limit(100));
    wait.on_queue_left(progress(80, 80));
    assert_eq!(gives_up_at(wait, 100, asked(100)), Some(80 + TIMEOUT));
    wait.on_failure();
    assert_eq!(gives_up_at(wait, 200, asked(100)), Some(200));
    wait.on_answer(at(4_000));
    assert_eq!(gives_up_at(wait, 4_000, asked(4_000)), Some(4_000 + TIMEOUT));
}

#[test]
fn overdue_lease_is_polled_until_it_expires_whatever_the_limit() {
    let mut wait = admitted(Access::Exclusive, limit(100));
    wait.on_queue_left(SILENT);
    assert_eq!(wait.on_overdue(at(100), ms(2_500)), at(2_100));
    assert_eq!(wait.on_overdue(at(2_100), ms(500)), at(2_600));
    assert_eq!(gives_up_at(wait, 2_600, SILENT), None);
}
