use super::*;
use crate::node::presence::Share;

const SECOND: Duration = Duration::from_secs(1);
const ACTIVE: Share = Share::Active(1);
const QUARANTINED: Share = Share::Quarantined(1);

fn id(replica: char) -> ReplicaId {
    ReplicaId::new(replica.to_string()).unwrap()
}

fn lease(shard: usize) -> LeaseName {
    LeaseName::new(format!("g/shard/{shard}")).unwrap()
}

/// The `MemberHealth` of the member `a`, with a simulated clock.
struct Script {
    health: MemberHealth,
    peers: Peers,
    now: Instant,
}

impl Script {
    fn after_crashes(crashes: usize) -> Self {
        let now = Instant::now();
        let health = MemberHealth::new(id('a'), 10 * SECOND, 30 * SECOND, crashes, now);
        Self { health, peers: Peers { active: 3, quarantined: 0 }, now }
    }

    fn takeover_by_b(shard: usize) -> Change {
        Change { shard: lease(shard), holder: Some(id('b')), expired_on: None, end: None, is_current: true }
    }

    fn expire(&mut self, shard: usize, on: char) {
        self.health.on_change(&Change { expired_on: Some(id(on)), ..Self::takeover_by_b(shard) }, self.now);
    }

    fn fail(&mut self, shard: usize, on: char) {
        let end = TermEnd {
            replica: id(on),
            lasted: SECOND,
            has_failed_early: true,
            has_failed_alone: true,
            is_against_plan: true,
        };
        self.health.on_change(&Change { end: Some(end), ..Self::takeover_by_b(shard) }, self.now);
    }

    fn fail_warm_ups(&mut self, shards: &[usize], how: fn(Arc<str>) -> WarmUpProgress) {
        for shard in shards {
            self.health.on_warm_up(&lease(*shard), how("no route".into()), self.now);
        }
    }

    fn verdict(&mut self) -> Verdict {
        self.health.judge(self.peers, self.now);
        self.health.verdict(self.now)
    }

    fn share_after(&mut self, seconds: u32) -> Share {
        self.now += seconds * SECOND;
        Share::new(1, self.verdict().declines_shards())
    }

    fn seconds_in_quarantine(&mut self) -> u32 {
        let mut seconds = 0;
        while self.verdict().is_quarantined() {
            self.now += SECOND;
            seconds += 1;
        }
        seconds
    }
}

#[test]
fn a_pause_is_one_fault_however_many_shards_it_costs() {
    let mut script = Script::after_crashes(0);
    for share in [ACTIVE, ACTIVE, QUARANTINED] {
        for shard in 0..3 {
            script.expire(shard, 'a');
            assert_eq!(script.share_after(4), share);
        }
    }
}

#[test]
fn an_outage_is_no_fault_in_whatever_order_its_records_arrive() {
    for holders in ["ab", "ba"] {
        let mut script = Script::after_crashes(0);
        for _ in 0..3 {
            for (shard, holder) in holders.chars().enumerate() {
                script.expire(shard, holder);
                assert_eq!(script.share_after(0), ACTIVE);
            }
            assert_eq!(script.share_after(2), ACTIVE);
            assert_eq!(script.share_after(40), ACTIVE);
        }
    }
}

#[test]
fn failures_count_once_their_shards_work_on_a_member_without_failures() {
    for (other, share) in [('c', QUARANTINED), ('b', ACTIVE)] {
        let mut script = Script::after_crashes(0);
        (0..3).for_each(|shard| script.fail(shard, 'a'));
        script.fail(3, other);
        assert_eq!(script.share_after(3), ACTIVE);
        assert!(script.health.avoids(&id(other)));
        assert_eq!(script.share_after(2), share);
        assert!(!script.health.avoids(&id(other)));
    }
}

#[test]
fn a_quarantine_doubles_with_each_crash_unless_all_members_are_in_one() {
    let lengths = [1, 2, 3, 6].map(|crashes| Script::after_crashes(crashes).seconds_in_quarantine());
    assert_eq!(lengths, [0, 60, 120, 960]);
    let mut script = Script::after_crashes(6);
    script.peers = Peers { active: 0, quarantined: 3 };
    assert_eq!(script.seconds_in_quarantine(), 5);
}

#[test]
fn a_quarantine_for_warm_ups_names_the_error_and_ends_with_a_success() {
    let mut script = Script::after_crashes(0);
    script.fail_warm_ups(&[0, 1, 2], WarmUpProgress::Failed);
    assert_eq!(script.share_after(0), QUARANTINED);
    assert_eq!(script.verdict(), Verdict::Quarantined("its warm-ups fail: no route".into()));
    script.health.on_warm_up(&lease(3), WarmUpProgress::Succeeded, script.now);
    assert_eq!(script.share_after(0), ACTIVE);
}

#[test]
fn only_failures_of_different_shards_count_and_their_quarantine_does_not_grow() {
    let mut script = Script::after_crashes(0);
    for _ in 0..100 {
        script.fail_warm_ups(&[0, 1], WarmUpProgress::Failed);
        assert_eq!(script.share_after(20), ACTIVE);
    }
    for _ in 0..3 {
        script.fail_warm_ups(&[2], WarmUpProgress::Failed);
        assert_eq!(script.seconds_in_quarantine(), 60);
    }
}

#[test]
fn a_member_whose_warm_ups_are_overdue_says_so_and_is_in_quarantine() {
    let mut script = Script::after_crashes(0);
    script.fail_warm_ups(&[0, 1, 2], WarmUpProgress::Overdue);
    assert_eq!(script.share_after(1), QUARANTINED);
    assert!(script.verdict().published_cause().is_some() && script.health.fails_warm_ups(script.now));
}

#[test]
fn a_member_on_probation_takes_no_shards_while_some_are_vacant() {
    let mut script = Script::after_crashes(0);
    script.fail_warm_ups(&[0, 1, 2], WarmUpProgress::Overdue);
    assert_eq!(script.seconds_in_quarantine(), 60);
    for (seconds, has_vacancies, share) in [(1, true, QUARANTINED), (1, false, ACTIVE), (180, true, ACTIVE)] {
        script.share_after(seconds);
        script.health.on_vacancies(|| has_vacancies, script.now);
        assert_eq!(script.share_after(0), share);
    }
}

#[test]
fn crashes_that_half_of_the_members_share_cost_a_minute() {
    for (active, seconds) in [(2, 65), (3, 960)] {
        let mut script = Script::after_crashes(6);
        script.peers = Peers { active, quarantined: 1 };
        assert_eq!(script.seconds_in_quarantine(), seconds);
    }
}
