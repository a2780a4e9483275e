use super::*;
use leasehold_core::TraceContext;
use std::time::SystemTime;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

struct Rig {
    machine: Machine,
    now: Instant,
}

impl Rig {
    fn new(at_once: usize) -> Self {
        let now = Instant::now();
        Self { machine: Machine::new(at_once, now), now }
    }

    fn places(&mut self) -> (usize, usize) {
        let Places { all, retries } = self.machine.begin_round(self.now);
        (all, retries)
    }

    /// Commits a round that returns these keys with their failures, and returns how many calls begin.
    fn round(&mut self, rows: &[(&str, u32)]) -> usize {
        let places = self.machine.begin_round(self.now);
        self.machine.on_committed(places, due(rows), self.now).len()
    }

    fn succeed(&mut self, key: &str) {
        assert_eq!(self.machine.on_call_ended(key.to_owned(), Ok(())).failure, None);
    }

    fn fail(&mut self, key: &str, retry_in: Option<Duration>) -> Failure {
        let failure = CallFailure { error: "refused".to_owned(), retry_in };
        self.machine.on_call_ended(key.to_owned(), Err(failure)).failure.clone().unwrap()
    }

    fn round_in(&self) -> Option<Duration> {
        Some(self.machine.round_at()?.saturating_duration_since(self.now))
    }

    fn stop(&mut self, within: Duration) {
        self.machine.on_stop(self.now + within / 2, self.now);
    }

    fn has_stopped_after(&self, time: Duration) -> bool {
        self.machine.has_stopped(true, self.now + time)
    }
}

fn due(rows: &[(&str, u32)]) -> Due {
    let delivery = |(key, failures): &(&str, u32)| Delivery {
        number: 7,
        id: format!("id of {key}"),
        key: (*key).to_owned(),
        value: "1".to_owned(),
        added_at: SystemTime::UNIX_EPOCH,
        trace: TraceContext::NONE,
        failures: *failures,
    };
    Due { deliveries: rows.iter().map(delivery).collect(), has_more: false }
}

#[test]
fn each_call_has_a_place_and_retries_get_at_most_half() {
    let mut rig = Rig::new(5);
    assert_eq!(rig.places(), (5, 2));
    rig.round(&[("a", 1), ("b", 0)]);
    assert_eq!(rig.places(), (3, 1));
    rig.round(&[("c", 9)]);
    assert_eq!(rig.places(), (2, 0));
    rig.round(&[("d", 0), ("e", 0)]);
    assert_eq!(rig.places(), (0, 0));

    rig.succeed("a");
    assert_eq!(rig.places(), (1, 1));
    assert_eq!(rig.machine.running_keys(), ["b", "c", "d", "e"]);
}

#[test]
fn a_key_has_one_call_whatever_the_database_returns() {
    let mut rig = Rig::new(4);
    assert_eq!(rig.round(&[("a", 0), ("a", 0)]), 1);
    assert_eq!(rig.round(&[("a", 0), ("b", 0)]), 1);
}

#[test]
fn a_single_place_goes_to_retries_and_first_attempts_in_turn() {
    let mut rig = Rig::new(1);
    rig.round(&[("a", 1)]);
    rig.round(&[]);
    rig.succeed("a");
    assert_eq!(rig.places(), (1, 0));
    rig.round(&[("b", 0)]);
    rig.succeed("b");
    assert_eq!(rig.places(), (1, 1));

    rig.round(&[("c", 1)]);
    rig.succeed("c");
    rig.round(&[]);
    assert_eq!(
        (rig.round_in(), rig.places()),
        (Some(Duration::ZERO), (1, 1)),
        "an unused turn passes at once"
    );
}

#[test]
fn only_a_failed_retry_keeps_its_place_for_a_second() {
    let mut rig = Rig::new(4);
    rig.round(&[("retry", 1), ("first", 0)]);
    rig.now += 300 * MS;
    rig.fail("retry", None);
    rig.fail("first", None);
    assert_eq!(rig.places(), (3, 1));
    rig.round(&[]);
    assert_eq!(rig.round_in(), Some(700 * MS));
    rig.now += 700 * MS;
    assert_eq!(rig.places(), (4, 2));
}

#[test]
fn the_pause_of_a_record_doubles_up_to_five_minutes() {
    let mut rig = Rig::new(2);
    for (failures, count, seconds) in
        [(0, 1, 1), (1, 2, 2), (8, 9, 256), (9, 10, 300), (u32::MAX, MAX_FAILURES, 300)]
    {
        rig.round(&[("a", failures)]);
        let failure = rig.fail("a", None);
        assert_eq!((failure.count, failure.retry_in), (count, seconds * SECOND));
    }
}

#[test]
fn a_chosen_pause_is_kept_between_a_second_and_an_hour() {
    let mut rig = Rig::new(2);
    for (wish, seconds) in [(Duration::ZERO, 1), (7 * SECOND, 7), (600 * SECOND, 600), (Duration::MAX, 3600)]
    {
        rig.round(&[("a", 5)]);
        assert_eq!(rig.fail("a", Some(wish)).retry_in, seconds * SECOND);
    }
}

#[test]
fn a_round_is_due_for_an_outcome_for_the_rest_of_a_list_and_each_second() {
    let mut rig = Rig::new(3);
    assert_eq!(rig.round_in(), Some(Duration::ZERO));
    rig.round(&[("a", 0)]);
    assert_eq!(rig.round_in(), Some(SECOND));
    rig.succeed("a");
    assert_eq!(rig.round_in(), Some(Duration::ZERO));

    for (rows, pause) in [(&[("a", 0)][..], Duration::ZERO), (&[("b", 0), ("c", 0)], SECOND)] {
        let places = rig.machine.begin_round(rig.now);
        rig.machine.on_committed(places, Due { has_more: true, ..due(rows) }, rig.now);
        assert_eq!(rig.round_in(), Some(pause));
    }
}

#[test]
fn outcomes_are_sent_until_a_commit_is_known() {
    let mut rig = Rig::new(4);
    rig.round(&[("a", 0), ("b", 0)]);
    rig.succeed("a");
    rig.fail("b", None);
    rig.machine.on_round_failed(rig.now);
    let [a, b] = rig.machine.outcomes() else { panic!("I37") };
    assert_eq!((a.key.as_str(), a.number, a.id.as_str()), ("a", 7, "id of a"));
    assert_eq!(b.failure.as_ref().unwrap().error, "refused");
    rig.round(&[]);
    assert!(rig.machine.is_idle());
}

#[test]
fn only_ten_failed_rounds_in_a_row_end_the_relay() {
    let mut rig = Rig::new(4);
    for _ in 0..2 {
        rig.round(&[]);
        for millis in [200, 400, 800, 1600, 3200, 5000, 5000, 5000, 5000] {
            assert!(!rig.machine.on_round_failed(rig.now));
            assert_eq!(rig.round_in(), Some(millis * MS));
            assert!(rig.machine.is_paused(rig.now));
            rig.now += millis * MS;
        }
    }
    assert!(rig.machine.on_round_failed(rig.now));
}

#[test]
fn a_stop_waits_two_fifths_of_its_time_for_first_attempts_and_two_seconds_for_retries() {
    for (failures, within, wait) in [(0, 20_000, 8000), (1, 20_000, 2000), (1, 1000, 400)] {
        let mut rig = Rig::new(4);
        rig.round(&[("a", failures)]);
        assert!(!rig.has_stopped_after(3600 * SECOND));
        rig.stop(within * MS);
        rig.machine.on_stop(rig.now + within * MS / 2, rig.now + 100 * MS);
        assert!(!rig.has_stopped_after((wait - 1) * MS) && rig.has_stopped_after(wait * MS));
    }
}

#[test]
fn a_stop_begins_no_call_and_stores_the_last_outcome() {
    let mut rig = Rig::new(4);
    rig.round(&[("a", 0)]);
    let places = rig.machine.begin_round(rig.now);
    rig.stop(20 * SECOND);
    assert!(rig.machine.on_committed(places, due(&[("b", 0)]), rig.now).is_empty());
    assert_eq!((rig.round_in(), rig.places()), (None, (0, 0)));

    rig.succeed("a");
    assert!(!rig.has_stopped_after(19 * SECOND));
    rig.round(&[]);
    assert!(rig.has_stopped_after(Duration::ZERO));
}

#[test]
fn a_stop_ends_the_claim_of_calls_that_it_has_dropped() {
    let mut rig = Rig::new(4);
    let places = rig.machine.begin_round(rig.now);
    rig.stop(20 * SECOND);
    rig.machine.on_committed(places, due(&[("a", 0)]), rig.now);
    assert!(rig.round_in() == Some(Duration::ZERO) && !rig.has_stopped_after(SECOND));
    rig.round(&[]);
    assert!(rig.has_stopped_after(Duration::ZERO));
}

#[test]
fn a_stop_gives_up_outcomes_that_it_cannot_store() {
    let mut rig = Rig::new(4);
    rig.round(&[("a", 0)]);
    rig.succeed("a");
    rig.stop(20 * SECOND);
    assert!(rig.machine.has_stopped(false, rig.now));
    for _ in 0..3 {
        rig.machine.on_round_failed(rig.now);
    }
    assert_eq!(rig.round_in(), Some(200 * MS));
    assert!(!rig.has_stopped_after(9 * SECOND) && rig.has_stopped_after(10 * SECOND));
}

#[test]
fn calls_begin_again_when_a_stop_is_withdrawn() {
    let mut rig = Rig::new(4);
    rig.stop(20 * SECOND);
    rig.round(&[]);
    rig.machine.on_stop_withdrawn();
    assert_eq!(rig.round_in(), Some(Duration::ZERO));
    assert_eq!(rig.round(&[("a", 0)]), 1);
}
