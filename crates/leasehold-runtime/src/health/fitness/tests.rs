use super::*;
use leasehold_core::internal::feed::destination::{Cause, Key, Row};
use std::time::Duration;
use tokio::time::Instant;

fn name(verdict: &Verdict) -> String {
    format!("{verdict:?}").split('(').next().unwrap().to_owned()
}

fn lease(partition: u32) -> LeaseName {
    LeaseName::new(format!("g/shard/{partition}")).unwrap()
}

fn key(partition: u32) -> Key {
    Key { consumer: "sums".into(), source: partition.to_string() }
}

fn stalled_row(cause: Cause, failed_on: &str) -> Row {
    Row { cause: Some(cause.as_str().into()), failed_on: Some(failed_on.into()), ..Row::at("7") }
}

fn committed_row() -> Row {
    Row { batch_id: Some("of another".into()), ..Row::at("8") }
}

/// The fitness of the replica `a`, which has one resource and one consumer, with a simulated clock.
struct Script {
    fitness: Fitness,
    now: Instant,
}

impl Script {
    fn new() -> Self {
        Self { fitness: Fitness::default(), now: Instant::now() }
    }

    fn stalls(&mut self) -> &mut StallHistory {
        self.fitness.consumers.entry(ResourceName::new("sums").unwrap()).or_default()
    }

    fn watchdog(&mut self) -> &mut Watchdog {
        let entry = self.fitness.resources.entry(ResourceName::new("db").unwrap());
        entry.or_insert_with(|| Watchdog::new("the database".into()))
    }

    fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now += times::TICK;
            let now = self.now;
            self.stalls().on_tick(now);
        }
    }

    fn verdict(&self) -> String {
        name(&self.fitness.verdict(&Reports::default()))
    }

    fn on_handoff(&self, partition: u32) -> String {
        name(&self.fitness.verdict_on_handoff(&lease(partition), &Reports::default()))
    }

    /// Returns the first letter of the verdict after each of these ticks.
    fn ticks(&mut self, count: usize, tick: impl Fn(&mut Watchdog)) -> String {
        let letter = |_| {
            tick(self.watchdog());
            self.verdict().remove(0)
        };
        (0..count).map(letter).collect()
    }

    fn fail(&mut self, partition: u32, cause: Cause, failed_on: &str, seconds_without_progress: u64) {
        let stall = Stall {
            lease: Some(lease(partition)),
            cause,
            row: stalled_row(cause, failed_on),
            error: "no key".into(),
            time_without_progress: Duration::from_secs(seconds_without_progress),
        };
        let now = self.now;
        self.stalls().on_stall(&key(partition), stall, now);
    }

    fn commit(&mut self, partition: u32) {
        let now = self.now;
        self.stalls().on_commit(&key(partition), now);
    }

    fn read(&mut self, partition: u32, row: &Row) {
        let now = self.now;
        assert_eq!(self.stalls().next_row_to_read(now), Some(key(partition)));
        self.stalls().on_row(&key(partition), row, now);
        self.stalls().on_tick(now);
    }

    /// Hands an offered partition over, whose next holder leaves this row.
    fn hand_over(&mut self, partition: u32, row: &Row) {
        assert_eq!(self.on_handoff(partition), "Stalled");
        self.fitness.on_term_ended(&lease(partition));
        self.read(partition, row);
    }

    /// Lets a record fail only here, and returns for how many seconds that makes the replica unfit.
    fn penalty_for_a_record(&mut self) -> u32 {
        self.fitness.on_term_begun(&lease(0));
        self.fail(0, Cause::Record, "a", 1);
        self.wait(7);
        self.hand_over(0, &committed_row());
        let mut seconds = 0;
        while self.verdict() == "Unfit" {
            self.wait(1);
            seconds += 1;
        }
        seconds
    }
}

#[test]
fn a_replica_declines_before_and_after_an_outage_makes_it_unfit() {
    let mut script = Script::new();
    assert_eq!(script.ticks(8, Watchdog::on_silent_tick), "FFDDDDUU");
    assert_eq!(script.ticks(12, Watchdog::on_answered_tick), "DDDDDDDDDDFF");
}

#[test]
fn a_short_outage_leaves_no_trace() {
    let mut script = Script::new();
    script.ticks(6, Watchdog::on_silent_tick);
    assert_eq!(script.ticks(1, Watchdog::on_answered_tick), "F");
}

#[test]
fn one_failure_blames_nobody_and_expires() {
    let mut script = Script::new();
    script.watchdog().on_failure("refused".into(), false);
    assert_eq!(script.ticks(16, Watchdog::on_tick), "F".repeat(16));
    assert_eq!(script.watchdog().outage(), None);
}

#[test]
fn repeated_failures_count_unless_all_replicas_share_them() {
    for (is_shared, verdicts) in [(false, "FFFDDDDU"), (true, "FFFFFFFF")] {
        let fail = |watchdog: &mut Watchdog| {
            watchdog.on_failure("no room".into(), is_shared);
            watchdog.on_tick();
        };
        assert_eq!(Script::new().ticks(8, fail), verdicts);
    }
}

#[test]
fn a_slow_request_is_no_failure_but_one_that_hangs_is() {
    let mut script = Script::new();
    script.watchdog().on_request();
    assert_eq!(script.ticks(5, Watchdog::on_tick), "FFFFF");
    assert!(!script.watchdog().on_request_ended());
    script.watchdog().on_request();
    assert_eq!(script.ticks(12, Watchdog::on_tick), "FFFFFFFDDDDU");
}

#[test]
fn a_probe_does_not_count_while_our_own_steps_keep_failing() {
    let mut script = Script::new();
    let now = script.now;
    script.watchdog().on_own_failure("read-only".into(), now);
    script.watchdog().on_own_failure("read-only".into(), now + 2 * times::TICK);
    let probe_at = |at| {
        move |watchdog: &mut Watchdog| {
            watchdog.on_silent_tick();
            watchdog.on_probe(Ok(()), at);
        }
    };
    assert_eq!(script.ticks(7, probe_at(now + 9 * times::TICK)), "FFDDDDU");
    assert_eq!(&*script.watchdog().finding().unwrap().why, "it cannot use the database (read-only)");
    assert_eq!(script.ticks(1, probe_at(now + Duration::from_mins(3))), "D");
}

#[test]
fn a_penalty_begins_short_doubles_with_each_repetition_and_is_forgotten() {
    let mut script = Script::new();
    let lengths = [(); 6].map(|()| script.penalty_for_a_record());
    assert_eq!(lengths, [60, 120, 240, 480, 960, 960]);
    script.wait(600);
    assert_eq!(script.penalty_for_a_record(), 60);
}

#[test]
fn a_bad_record_is_offered_once_and_blames_nobody() {
    let mut script = Script::new();
    script.fail(0, Cause::Record, "a", 1);
    script.wait(300);
    assert_eq!([script.verdict(), script.on_handoff(1)], ["Declining", "Declining"]);
    script.hand_over(0, &stalled_row(Cause::Record, "a\nb"));
    script.wait(10);
    assert_eq!([script.verdict(), script.on_handoff(0), script.on_handoff(1)], ["Fit", "Declining", "Fit"]);

    script.fitness.on_term_begun(&lease(0));
    for _ in 0..20 {
        script.fail(0, Cause::Record, "b\na", 3600);
        script.wait(60);
        assert_eq!([script.verdict(), script.on_handoff(0)], ["Fit", "Fit"]);
    }
}

#[test]
fn a_stall_beside_working_partitions_moves_only_its_lease_after_a_minute() {
    for cause in [Cause::Record, Cause::Resume, Cause::Source] {
        let mut script = Script::new();
        script.fail(0, cause, "a", 1);
        script.wait(1);
        script.commit(1);
        script.wait(58);
        assert_eq!(script.on_handoff(0), "Fit");
        script.fail(0, cause, "a", 60);
        script.wait(1);
        assert_eq!([script.verdict(), script.on_handoff(1)], ["Fit", "Fit"]);
        script.hand_over(0, &committed_row());
        assert_eq!([script.verdict(), script.on_handoff(0)], ["Quarantined", "Declining"]);
        script.wait(60);
        assert_eq!([script.verdict(), script.on_handoff(0)], ["Fit", "Fit"]);
    }
}

#[test]
fn obstacles_that_no_other_replica_would_pass_move_nothing() {
    let others = [Cause::Gap, Cause::Start, Cause::Shared, Cause::Database].map(|cause| (cause, "a"));
    for (cause, failed_on) in others.into_iter().chain([(Cause::Source, "b\na")]) {
        let mut script = Script::new();
        script.fail(0, cause, failed_on, 3600);
        script.wait(60);
        assert_eq!(script.on_handoff(0), "Fit", "{cause:?}");
    }
}

#[test]
fn a_gap_ends_the_case_of_a_record() {
    let mut script = Script::new();
    script.fail(0, Cause::Record, "a", 1);
    script.fail(0, Cause::Gap, "a", 5);
    script.wait(60);
    assert_eq!(script.on_handoff(0), "Fit");
}

#[test]
fn neither_a_skip_nor_a_stall_that_was_not_offered_is_held_against_a_replica() {
    let mut script = Script::new();
    script.fail(0, Cause::Record, "a", 1);
    script.wait(7);
    script.hand_over(0, &Row::at("8"));
    script.fail(1, Cause::Record, "a", 1);
    script.wait(2);
    script.fitness.on_term_ended(&lease(1));
    script.wait(10);
    let now = script.now;
    assert_eq!((script.verdict().as_str(), script.stalls().next_row_to_read(now)), ("Fit", None));
}

#[test]
fn an_excuse_lasts_until_another_replica_gets_past_its_record() {
    let mut script = Script::new();
    script.fail(0, Cause::Record, "b\na", 1);
    script.fitness.on_term_ended(&lease(0));
    script.fail(1, Cause::Record, "a", 100);
    script.wait(100);
    assert_eq!(script.on_handoff(1), "Fit");
    script.read(0, &committed_row());
    script.wait(7);
    assert_eq!(script.on_handoff(1), "Stalled");
}

#[test]
fn a_replica_that_is_tried_again_has_no_excuse_until_it_commits() {
    for (commits, verdict) in [(false, "Stalled"), (true, "Fit")] {
        let mut script = Script::new();
        script.penalty_for_a_record();
        if commits {
            script.commit(2);
        }
        script.fail(1, Cause::Record, "b\na", 1);
        script.wait(20);
        assert_eq!(script.on_handoff(1), verdict);
    }
}

#[test]
fn a_handler_that_fails_everywhere_offers_few_leases_and_counts_once() {
    let mut script = Script::new();
    (0..9).for_each(|partition| script.fail(partition, Cause::Record, "a", 100));
    script.wait(7);
    assert_eq!((0..9).filter(|partition| script.on_handoff(*partition) == "Stalled").count(), 4);
    (1..9).for_each(|partition| script.fitness.on_term_ended(&lease(partition)));
    script.hand_over(0, &committed_row());
    script.wait(60);
    let now = script.now;
    assert_eq!((script.verdict().as_str(), script.stalls().next_row_to_read(now)), ("Fit", None));
}

#[test]
fn the_gravest_finding_is_the_verdict() {
    let check = |is_certain| Unfit { why: "expired".into(), is_certain };
    let mut fitness = Fitness { as_member: Verdict::OnProbation, ..Fitness::default() };
    let mut reports = Reports::default();
    assert_eq!(fitness.verdict(&reports), Verdict::OnProbation);
    reports.dependencies.push(check(false));
    assert_eq!(name(&fitness.verdict(&reports)), "Declining");
    reports.is_joining = true;
    assert_eq!(fitness.verdict(&reports), Verdict::Joining);
    fitness.as_member = Verdict::Quarantined("it crashes".into());
    assert_eq!(fitness.verdict(&reports), fitness.as_member);
    assert_eq!(name(&fitness.verdict_on_handoff(&lease(0), &reports)), "Declining");
    reports.reachability = Some(check(true));
    assert_eq!(fitness.verdict(&reports), Verdict::Unfit(Fault::Unreachable, "expired".into()));
}
