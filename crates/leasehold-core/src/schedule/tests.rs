//! The rules of a ledger: which slots run, are repeated or are skipped.

use super::*;
use crate::{Fence, ReplicaId};
use std::time::Duration;

/// A schedule due every minute, and everything that its replicas did.
struct Fixture {
    ledger: Ledger,
    fence: u64,
}

/// The Unix time at which each test begins, which is a whole minute.
const START: i64 = 1_767_225_600;

fn at(seconds: i64) -> Slot {
    Slot::from_unix(START + seconds)
}

fn seconds(slot: Slot) -> i64 {
    slot.unix() - START
}

impl Fixture {
    fn of(promise: Promise, missed: Missed, overlap: Overlap) -> Self {
        let timetable = Timetable::every(Duration::from_secs(60)).unwrap();
        let definition = Definition { revision: 0, timetable, promise, missed, overlap, pause_after: None };
        Self { ledger: Ledger::new(definition, at(0)), fence: 0 }
    }

    fn author(&self, lane: u8, now: i64) -> Author {
        Author {
            replica: ReplicaId::new("r").unwrap(),
            fence: Fence::new(self.fence).unwrap(),
            lane,
            now: at(now),
        }
    }

    /// A replica gets the lease of a lane, and claims what is due. Returns the slot and the attempt.
    fn begin_in(&mut self, lane: u8, now: i64) -> (Option<(i64, u32)>, Reported) {
        self.fence += 1;
        let (begun, reports) = self.ledger.begin(&self.author(lane, now));
        self.ledger = Ledger::from_text(&self.ledger.to_text()).expect("it reads what it writes");
        (begun.map(|begun| (seconds(begun.slot), begun.attempt)), reported(reports))
    }

    fn begin(&mut self, now: i64) -> (Option<(i64, u32)>, Reported) {
        self.begin_in(0, now)
    }

    /// The run of the latest holder ends.
    fn end(&mut self, now: i64, outcome: SlotOutcome) -> Reported {
        reported(self.ledger.finish(&self.author(0, now), outcome))
    }
}

/// Slots in seconds, and what was reported of each.
type Reported = Vec<(i64, &'static str)>;

fn reported(reports: Vec<SlotReport>) -> Reported {
    reports.into_iter().map(|report| (seconds(report.slot), report.outcome.as_str())).collect()
}

fn failed() -> SlotOutcome {
    SlotOutcome::Failed("no".into())
}

const TWICE: Promise = Promise::AtLeastOnce { attempts: 2 };

#[test]
fn a_slot_is_run_once_however_often_it_is_asked_for() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(59), (None, vec![]), "nothing is due yet");
    assert_eq!(fixture.begin(60), (Some((60, 1)), vec![]));
    assert_eq!(fixture.end(60, SlotOutcome::Done), [(60, "done")]);
    // A job of a millisecond; replicas whose clocks are behind, or were set back, come later.
    for now in [60, 59, 0, 119] {
        assert_eq!(fixture.begin(now), (None, vec![]), "at {now}");
    }
    assert_eq!(fixture.begin(120), (Some((120, 1)), vec![]));
}

#[test]
fn a_crash_skips_the_slot_or_repeats_it_as_was_promised() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.begin(70), (None, vec![(60, "crashed")]));

    let mut fixture = Fixture::of(TWICE, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    let paused_holder = fixture.author(0, 75);
    assert_eq!(fixture.begin(70), (Some((60, 2)), vec![(60, "crashed")]));
    // The first one was only paused, and wakes up: the slot is no longer its own.
    assert_eq!(fixture.ledger.finish(&paused_holder, SlotOutcome::Done), []);
    assert_eq!(fixture.begin(80), (None, vec![(60, "crashed")]), "all attempts are used");
    assert_eq!(fixture.ledger.past[0].attempts, 2);
}

#[test]
fn a_lower_fence_takes_no_run_over() {
    let mut fixture = Fixture::of(TWICE, Missed::RunLatest, Overlap::Skip);
    fixture.begin(59);
    let stale = fixture.author(0, 61);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.ledger.begin(&stale), (None, vec![]));
    assert_eq!(fixture.ledger.claim(at(120), &stale), (Claimed::RetryAt(at(62)), vec![]));
    assert_eq!(fixture.end(62, SlotOutcome::Done), [(60, "done")]);
}

#[test]
fn a_repeated_claim_under_the_same_fence_gets_the_same_slot() {
    let mut fixture = Fixture::of(TWICE, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    let author = fixture.author(0, 61);
    let (again, reports) = fixture.ledger.begin(&author);
    assert_eq!((again.map(|begun| begun.attempt), reports), (Some(1), vec![]));
}

#[test]
fn a_failed_slot_is_tried_again_after_a_pause_and_then_given_up() {
    let mut fixture = Fixture::of(TWICE, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.end(61, failed()), [(60, "failed")]);
    assert_eq!(fixture.ledger.outlook(at(61)), Outlook { next: Some(at(62)), ..Outlook::default() });
    assert_eq!(fixture.begin(61), (None, vec![]), "not before its pause is over");
    assert_eq!(fixture.begin(62), (Some((60, 2)), vec![]));
    assert_eq!(fixture.end(63, failed()), [(60, "failed")]);
    assert_eq!(fixture.begin(64), (None, vec![]));
    assert_eq!(fixture.ledger.failures, 1);
}

#[test]
fn a_run_that_is_interrupted_by_a_deploy_leaves_its_slot_due_and_costs_no_attempt() {
    let mut fixture = Fixture::of(TWICE, Missed::Skip, Overlap::Skip);
    for now in [60, 63, 66, 69] {
        assert_eq!(fixture.begin(now).0, Some((60, 1)));
        assert_eq!(fixture.end(now + 1, SlotOutcome::Interrupted), [(60, "interrupted")]);
        assert_eq!(fixture.ledger.outlook(at(now + 1)).due, Some(0), "at once");
    }
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::Skip, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.end(61, SlotOutcome::Interrupted), [(60, "interrupted")]);
    assert_eq!(fixture.begin(62), (None, vec![]));
    assert_eq!(fixture.ledger.failures, 0, "deploys do not pause a schedule");
}

/// The answer to the first report was lost, and another replica has changed the ledger since.
#[test]
fn an_end_that_is_recorded_already_is_not_recorded_again() {
    let mut fixture = Fixture::of(TWICE, Missed::Skip, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    let author = fixture.author(0, 61);
    for outcome in [SlotOutcome::Interrupted, failed()] {
        assert_eq!(fixture.ledger.finish(&author, outcome.clone()).len(), 1);
        let ended = fixture.ledger.clone();
        assert_eq!(fixture.ledger.finish(&author, outcome), []);
        assert_eq!(fixture.ledger, ended);
        fixture.ledger.runs[0].retry_at = None;
    }
}

#[test]
fn slots_that_nobody_was_there_for_are_skipped_or_made_up_for() {
    // Nobody was there from 0:30 to 5:30.
    let missed = |missed| {
        let mut fixture = Fixture::of(Promise::AtMostOnce, missed, Overlap::Skip);
        let mut reported = Vec::new();
        let mut now = 330;
        loop {
            let (begun, skipped) = fixture.begin(now);
            reported.extend(skipped);
            let Some((slot, _)) = begun else { return reported };
            reported.push((slot, "begun"));
            fixture.end(now + 1, SlotOutcome::Done);
            now += 1;
        }
    };
    let (skipped, begun) = ("missed", "begun");
    let latest = [(60, skipped), (120, skipped), (180, skipped), (240, skipped), (300, begun)];
    assert_eq!(missed(Missed::RunLatest), latest);
    assert_eq!(missed(Missed::Skip), latest, "half a minute late is not missed");
    let window = Duration::from_secs(3_600);
    assert_eq!(
        missed(Missed::CatchUp { max: 3, window }),
        [(60, skipped), (120, skipped), (180, begun), (240, begun), (300, begun)]
    );
    let window = Duration::from_secs(100);
    assert_eq!(
        missed(Missed::CatchUp { max: 10, window }),
        [(60, skipped), (120, skipped), (180, skipped), (240, begun), (300, begun)]
    );
}

#[test]
fn a_slot_that_is_long_over_is_not_run_if_missed_ones_are_to_be_skipped() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::Skip, Overlap::Skip);
    fixture.ledger.definition.timetable = Timetable::every(Duration::from_secs(3_600)).unwrap();
    assert_eq!(fixture.begin(3_661), (None, vec![(3_600, "missed")]));
    assert_eq!(fixture.begin(7_260).0, Some((7_200, 1)), "a change of leader takes no longer than a minute");
}

#[test]
fn the_last_of_the_missed_slots_is_remembered_unless_a_later_one_runs() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::Skip, Overlap::Skip);
    fixture.ledger.definition.timetable = Timetable::every(Duration::from_secs(600)).unwrap();
    for (now, missed, remembered) in
        [(780, Some(600), &[600][..]), (1_980, Some(1_800), &[1_800]), (3_000, None, &[3_000, 1_800])]
    {
        fixture.fence += 1;
        let author = fixture.author(0, now);
        let (_, reports) = fixture.ledger.begin(&author);
        fixture.ledger.remember_missed(&reports, &author.replica, author.now);
        fixture.end(now, SlotOutcome::Done);
        let ledger = Ledger::from_text(&fixture.ledger.to_text()).unwrap();
        assert_eq!(ledger.missed(), missed.map(at));
        assert_eq!(Vec::from_iter(ledger.finished().map(|run| seconds(run.slot))), remembered);
    }
}

#[test]
fn slots_that_fall_due_during_a_run_are_skipped_wait_or_run_beside_it() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.ledger.outlook(at(200)).due, None, "there is one lane");
    let ended = [(60, "done"), (120, "skipped-overlap"), (180, "skipped-overlap")];
    assert_eq!(fixture.end(200, SlotOutcome::Done), ended);
    assert_eq!(fixture.begin(240), (Some((240, 1)), vec![]));

    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::Skip, Overlap::Queue);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.end(200, SlotOutcome::Done), [(60, "done")]);
    for slot in [120, 180, 240, 300, 360] {
        // Each takes as long as the next two slots: the queue grows, and nothing is left out.
        assert_eq!(fixture.begin(200 + slot), (Some((slot, 1)), vec![]));
        assert_eq!(fixture.end(200 + slot + 59, SlotOutcome::Done), [(slot, "done")]);
    }

    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::Skip, Overlap::Allow);
    for lane in 0..LANES {
        let now = 60 * (i64::from(lane) + 1);
        assert_eq!(fixture.ledger.outlook(at(now)).due, Some(lane));
        assert_eq!(fixture.begin_in(lane, now), (Some((now, 1)), vec![]));
    }
    assert_eq!(fixture.ledger.outlook(at(60 * 17)).due, None, "all lanes are taken");
}

#[test]
fn a_queue_has_an_end() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::Skip, Overlap::Queue);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    assert_eq!(fixture.end(60 * 151, SlotOutcome::Done).len(), 1 + 50, "of 150 slots 100 wait");
    assert_eq!(fixture.begin(60 * 151).0, Some((60 * 52, 1)));
}

#[test]
fn a_paused_schedule_runs_nothing_and_says_so() {
    let mut fixture = Fixture::of(TWICE, Missed::CatchUp { max: 10, window: Duration::MAX }, Overlap::Skip);
    let me = ReplicaId::new("r").unwrap();
    fixture.ledger.pause(&me, "migration", at(30));
    fixture.ledger.pause(&me, "another reason", at(31));
    assert_eq!(&*fixture.ledger.paused.as_ref().unwrap().reason, "migration");
    assert_eq!(fixture.begin(120), (None, vec![(60, "skipped-paused"), (120, "skipped-paused")]));
    fixture.ledger.resume(at(200));
    assert_eq!(fixture.begin(200), (None, vec![]), "not even that of the pause which nobody saw");
    assert_eq!(fixture.begin(240).0, Some((240, 1)));
}

#[test]
fn failures_in_a_row_pause_a_schedule_that_asked_for_it() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::RunLatest, Overlap::Skip);
    fixture.ledger.definition.pause_after = Some(2);
    for (slot, outcome) in [(60, failed()), (120, SlotOutcome::Done), (180, failed()), (240, failed())] {
        assert_eq!(fixture.begin(slot).0, Some((slot, 1)));
        fixture.end(slot, outcome);
    }
    assert_eq!(&*fixture.ledger.paused.as_ref().unwrap().reason, "2 slots failed in a row");
    fixture.ledger.resume(at(250));
    assert_eq!((fixture.begin(300).0, fixture.ledger.failures), (Some((300, 1)), 0));
}

#[test]
fn a_run_left_open_waits_for_the_end_of_a_pause_without_being_asked_for_all_the_time() {
    let mut fixture = Fixture::of(TWICE, Missed::RunLatest, Overlap::Skip);
    assert_eq!(fixture.begin(60).0, Some((60, 1)));
    fixture.ledger.pause(&ReplicaId::new("r").unwrap(), "migration", at(61));
    assert_eq!(fixture.begin(70), (None, vec![(60, "crashed")]));
    assert_eq!(fixture.ledger.outlook(at(70)).due, None);
    fixture.ledger.resume(at(80));
    assert_eq!(fixture.ledger.outlook(at(80)).due, Some(0));
    assert_eq!(fixture.begin(80).0, Some((60, 2)));
}

#[test]
fn the_newest_definition_wins_and_what_the_old_one_owes_is_run() {
    let mut fixture = Fixture::of(TWICE, Missed::RunLatest, Overlap::Skip);
    let hourly = |revision| Definition {
        revision,
        timetable: Timetable::every(Duration::from_secs(3_600)).unwrap(),
        ..fixture.ledger.definition.clone()
    };
    let (older, newer) = (fixture.ledger.definition.clone(), hourly(1));
    // All were down at 1:00, and come back with a new version.
    assert!(fixture.ledger.define(&newer, at(70)));
    assert!(!fixture.ledger.define(&older, at(71)), "a replica that is still of the old one");
    assert_eq!(fixture.ledger.definition, newer);
    assert_eq!(fixture.begin(72).0, Some((60, 1)));
    assert_eq!(fixture.end(73, SlotOutcome::Done), [(60, "done")]);
    assert_eq!(fixture.ledger.outlook(at(74)).next, Some(at(3_600)));
}

#[test]
fn a_run_learns_what_it_is_for_also_if_slots_before_it_were_skipped() {
    let mut fixture = Fixture::of(Promise::AtMostOnce, Missed::RunLatest, Overlap::Skip);
    fixture.begin(60);
    fixture.end(61, SlotOutcome::Done);
    fixture.fence += 1;
    let (begun, _) = fixture.ledger.begin(&fixture.author(0, 301));
    assert_eq!(begun, Some(Begun { slot: at(300), previous: at(60), attempt: 1 }));
}

/// A schedule whose slots the cron of each host names.
fn external(promise: Promise) -> Fixture {
    let mut fixture = Fixture::of(promise, Missed::RunLatest, Overlap::Skip);
    fixture.ledger.definition.timetable = Timetable::external();
    fixture
}

impl Fixture {
    /// A replica gets the lease, and claims a slot.
    fn claim(&mut self, slot: i64, now: i64) -> (Claimed, Vec<(i64, &'static str)>) {
        self.fence += 1;
        let (claimed, reports) = self.ledger.claim(at(slot), &self.author(0, now));
        self.ledger = Ledger::from_text(&self.ledger.to_text()).expect("it reads what it writes");
        (claimed, reported(reports))
    }
}

fn begun(slot: i64, previous: i64, attempt: u32) -> Claimed {
    Claimed::Begun(Begun { slot: at(slot), previous: at(previous), attempt })
}

#[test]
fn a_slot_that_each_host_names_is_run_by_one_of_them() {
    let mut fixture = external(TWICE);
    assert_eq!(fixture.claim(60, 60), (begun(60, 0, 1), vec![]));
    assert!(!fixture.ledger.is_settled(at(60)), "a waiting replica may have to repeat it");
    assert_eq!(fixture.end(61, SlotOutcome::Done), [(60, "done")]);
    assert!(fixture.ledger.is_settled(at(60)));
    assert_eq!(fixture.claim(60, 61), (Claimed::Decided, vec![]));
    assert_eq!(fixture.claim(30, 61), (Claimed::Decided, vec![]), "older than one that was run");
    assert_eq!(fixture.claim(120, 119), (begun(120, 60, 1), vec![]), "by a clock that is behind");
}

#[test]
fn a_claimed_slot_whose_host_dies_is_repeated_by_a_waiting_host_or_given_up_by_the_next_slot() {
    let mut fixture = external(TWICE);
    assert_eq!(fixture.claim(60, 60).0, begun(60, 0, 1));
    assert_eq!(fixture.claim(60, 70), (begun(60, 0, 2), vec![(60, "crashed")]));
    assert!(fixture.ledger.is_settled(at(60)), "it is tried for the last time");
    assert_eq!(
        fixture.claim(120, 120),
        (begun(120, 0, 1), vec![(60, "crashed")]),
        "nobody came for the first any more"
    );

    let mut fixture = external(Promise::AtMostOnce);
    assert_eq!(fixture.claim(60, 60).0, begun(60, 0, 1));
    assert!(fixture.ledger.is_settled(at(60)), "nobody waits for what is never repeated");
    assert_eq!(fixture.claim(60, 70), (Claimed::Decided, vec![(60, "crashed")]));
}

#[test]
fn a_claimed_slot_that_failed_is_tried_again_after_a_pause_and_not_while_the_schedule_is_paused() {
    let mut fixture = external(TWICE);
    assert_eq!(fixture.claim(60, 60).0, begun(60, 0, 1));
    assert_eq!(fixture.end(60, failed()), [(60, "failed")]);
    assert_eq!(fixture.claim(60, 60), (Claimed::RetryAt(at(61)), vec![]));
    fixture.ledger.pause(&ReplicaId::new("r").unwrap(), "an incident", at(60));
    assert_eq!(fixture.claim(60, 61), (Claimed::Paused, vec![]));
    assert_eq!(fixture.claim(120, 120).0, Claimed::Paused);
    fixture.ledger.resume(at(130));
    assert_eq!(fixture.claim(120, 130).0, Claimed::Decided, "it was skipped");
    assert_eq!(fixture.claim(180, 180).0, begun(180, 0, 1));
}

/// Fails a slot until it is given up, with this output each time.
fn fail_slot(fixture: &mut Fixture, slot: i64, output: &str) {
    for attempt in 0..5 {
        let now = slot + attempt * 10;
        assert_eq!(fixture.begin(now).0.map(|(slot, _)| slot), Some(slot));
        fixture.end(now, SlotOutcome::Failed("the command ended with status 1".into()));
        fixture.ledger.keep_output(&fixture.author(0, now), at(slot), output);
        assert!(fixture.ledger.to_text().len() <= 4_096);
    }
}

#[test]
fn a_full_ledger_keeps_its_runs_and_the_details_of_the_last_failure() {
    // The second output is six times as long in JSON.
    for (output, kept) in [("é".repeat(5_000), 1_024), ("\u{1}".repeat(5_000), 128)] {
        let mut fixture = Fixture::of(Promise::AtLeastOnce { attempts: 5 }, Missed::Skip, Overlap::Skip);
        fixture.begin(60);
        fixture.end(60, SlotOutcome::Done);
        (2..20).for_each(|minute| fail_slot(&mut fixture, minute * 60, &output));
        let ledger = Ledger::from_text(&fixture.ledger.to_text()).unwrap();
        assert_eq!((ledger.finished().count(), ledger.last_success()), (10, Some(at(60))));
        let attempts = ledger.failed_attempts(&ledger.past[0]);
        assert_eq!(Vec::from_iter(attempts.iter().map(|attempt| attempt.run.attempts)), [5, 4, 3, 2, 1]);
        assert!(attempts[0].output.as_ref().is_some_and(|output| output.len() >= kept), "{attempts:?}");
    }
}

/// Release 0.1.0 refuses unknown fields, and all earlier releases cut `past` to ten entries.
#[test]
fn details_need_no_new_field_and_may_be_cut_off() {
    let mut fixture = Fixture::of(Promise::AtLeastOnce { attempts: 5 }, Missed::Skip, Overlap::Skip);
    (1..4).for_each(|minute| fail_slot(&mut fixture, minute * 60, "output"));
    let me = ReplicaId::new("r").unwrap();
    assert_eq!(fixture.ledger.report_overdue(&me, at(400)), Some(at(240)));
    fixture.ledger.retire(&me, at(400));
    assert_eq!(fixture.ledger.overdue(at(999)), None);
    let text = fixture.ledger.to_text();
    assert_eq!(Ledger::from_text(&text).unwrap().retired_at(), Some(at(400)));

    let mut stored: serde_json::Value = serde_json::from_str(&text).unwrap();
    let has_only = |value: &serde_json::Value, fields: &str| {
        value.as_object().unwrap().keys().all(|key| fields.split(' ').any(|field| field == key))
    };
    assert!(has_only(&stored, "v definition through last_run runs busy failures paused past"), "{text}");
    let past = stored["past"].as_array_mut().unwrap();
    assert!(past.iter().all(|run| has_only(run, "slot outcome attempts replica fence ended")), "{text}");
    past.truncate(10);
    let cut = Ledger::from_text(&stored.to_string()).unwrap();
    assert!(cut.finished().eq(fixture.ledger.finished()));
}

#[test]
fn a_slot_is_reported_as_given_up_if_a_new_definition_has_fewer_attempts() {
    let mut fixture = Fixture::of(TWICE, Missed::Skip, Overlap::Skip);
    fixture.begin(60);
    fixture.end(60, failed());
    fixture.ledger.definition.promise = Promise::AtMostOnce;
    assert_eq!(fixture.begin(62), (None, vec![(60, "failed")]));
    let attempts = fixture.ledger.failed_attempts(&fixture.ledger.past[0]);
    assert_eq!(Vec::from_iter(attempts.into_iter().map(|attempt| attempt.run.outcome)), [failed()]);
}
