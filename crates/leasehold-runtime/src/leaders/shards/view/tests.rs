use super::*;
use leasehold_core::{AttemptId, Claim};

const TTL: Duration = Duration::from_secs(10);

fn id(replica: char) -> ReplicaId {
    ReplicaId::new(replica.to_string()).unwrap()
}

fn process(replica: char) -> AttemptId {
    AttemptId::from_bytes([replica as u8; 16])
}

fn lease(shard: usize) -> LeaseName {
    LeaseName::new(format!("g/shard/{shard}")).unwrap()
}

/// The view of the member `a`. Each letter is a member.
struct Script {
    view: View,
    now: Instant,
    members: &'static str,
    terms: u64,
    /// What each read of the loads finds; `None` if the reads fail.
    published: Option<PublishedLoads>,
}

impl Script {
    fn at_rest(members: &'static str, holders: &str) -> Self {
        let now = Instant::now();
        let mut view =
            View::new(LeaseName::new("g").unwrap(), id('a'), Membership::new(TTL, 3 * TTL, now), TTL / 2);
        view.balance_by_load();
        view.set_leases((0..holders.len()).map(lease).collect(), now);
        let mut script = Self { view, now, members, terms: 0, published: None };
        for (shard, holder) in holders.chars().enumerate() {
            script.pass(shard, holder, Predecessor::HandedOff);
        }
        assert_eq!(script.receivers_after(40), "");
        script
    }

    fn pass(&mut self, shard: usize, to: char, how: fn(Ended) -> Predecessor) {
        self.terms += 1;
        let name = lease(shard);
        let replica = self.view.shards[&name].owner.clone().unwrap_or_else(|| id('z'));
        let before = Fence::new(self.terms).unwrap();
        let predecessor = how(Ended::new(before, replica, WorkEnd::Finished));
        let fence = Fence::new(self.terms + 1).unwrap();
        let claim = Claim { name: name.clone(), replica: id(to), attempt: process(to), fence };
        let state =
            LeaseState::Held { claim, remaining: TTL, held_for: Duration::ZERO, crash_witness: false };
        assert!(
            self.view
                .on_event(&LeaseRecord { name, counter: Some(fence), state, predecessor }, self.now)
                .is_some()
        );
    }

    fn publish(&mut self, loads: &[f32], with_setting: &str) {
        let loads: Vec<_> = (0..).map(lease).zip(loads.iter().copied()).collect();
        self.published =
            Some(PublishedLoads::of(&loads, &with_setting.chars().map(process).collect::<Vec<_>>()));
    }

    /// Updates the plan once a second. Returns the receiver of each move that may begin then.
    fn receivers_after(&mut self, seconds: u32) -> String {
        let entry =
            |member| Candidacy { name: lease(0), replica: id(member), id: process(member), priority: 1 };
        let view = &mut self.view;
        let mut is_settled = false;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            view.on_roster(&self.members.chars().map(entry).collect::<Vec<_>>(), self.now);
            if let Some(published) = &self.published {
                view.on_loads(published, self.now);
            }
            view.update(Share::Active(1), self.now);
            view.plan(true);
            let stays = |shard: &Shard| shard.holder() != Some(&view.me) || view.destination(shard).is_none();
            let is_balanced = view.shards.values().all(stays);
            is_settled = view.membership.update_settled(self.now, is_balanced);
        }
        if !is_settled {
            return String::new();
        }
        let receiver = |shard| view.destination(shard).filter(|to| view.may_move(shard, to, self.now));
        let mut receivers: Vec<_> =
            view.shards.values().filter_map(receiver).map(ReplicaId::as_str).collect();
        receivers.sort_unstable();
        receivers.concat()
    }
}

#[test]
fn a_newcomer_waits_for_no_later_one_but_all_wait_after_a_departure() {
    let mut script = Script::at_rest("a", "aaaaaa");
    script.members = "ab";
    assert_eq!(script.receivers_after(20), "");
    script.members = "abc";
    assert_eq!(script.receivers_after(10), "");
    assert_eq!(script.receivers_after(1), "bb");
    assert_eq!(script.view.reason_to_move(&id('b')), "the group is being balanced: b has joined");
    assert_eq!(script.receivers_after(20), "bbcc");
    script.members = "ab";
    assert_eq!(script.receivers_after(30), "");
    assert_eq!(script.receivers_after(1), "bbb");
}

#[test]
fn a_small_change_delays_its_own_moves_and_no_earlier_ones() {
    let mut script = Script::at_rest("ab", "aaaabbbb");
    script.view.set_leases((0..6).map(lease).collect(), script.now);
    assert_eq!(script.receivers_after(20), "");
    script.view.set_leases((0..5).map(lease).collect(), script.now);
    assert_eq!(script.receivers_after(9), "");
    assert_eq!(script.receivers_after(1), "b");
}

#[test]
fn a_replica_that_only_passes_through_delays_no_move() {
    let mut script = Script::at_rest("a", "aaaaaa");
    script.members = "abc";
    assert_eq!(script.receivers_after(20), "");
    script.members = "ab";
    assert_eq!(script.receivers_after(11), "bbb");
}

#[test]
fn loads_count_after_the_settle_time_while_all_members_have_the_setting_and_they_can_be_read() {
    for (with_setting, receivers) in [("a", ""), ("ab", "bb")] {
        let mut script = Script::at_rest("ab", "aaabbb");
        script.publish(&[9.0, 1.0, 1.0, 1.0, 1.0, 1.0], with_setting);
        assert_eq!(script.receivers_after(30), "");
        assert_eq!(script.receivers_after(1), receivers);
        script.published = None;
        assert_eq!(script.receivers_after(61), "");
    }
}

#[test]
fn only_a_later_read_shows_that_a_new_member_lacks_the_setting() {
    let mut script = Script::at_rest("ab", "ab");
    script.publish(&[9.0, 1.0], "ab");
    script.receivers_after(1);
    let before = script.now;
    let published = script.published.take().unwrap();
    script.members = "abc";
    script.receivers_after(1);
    for (begun, is_by_load) in [(before, true), (script.now, false)] {
        script.view.on_loads(&published, begun);
        script.receivers_after(1);
        assert_eq!(script.view.is_by_load, is_by_load);
    }
}

#[test]
fn a_shard_that_has_failed_displaces_no_other_and_returns_once_it_has_worked() {
    let mut script = Script::at_rest("abc", "aabbcc");
    script.publish(&[2.0, 2.0, 2.0, 2.0, 3.0, 1.0], "abc");
    assert_eq!(script.receivers_after(40), "");
    script
        .pass(4, 'a', |ended| Predecessor::Released(Ended::new(ended.fence, ended.replica, WorkEnd::Failed)));
    assert_eq!(script.receivers_after(29), "");
    assert_eq!(script.receivers_after(1), "c");
    assert_eq!(script.view.destination(&script.view.shards[&lease(4)]), Some(&id('c')));
}

#[test]
fn a_member_that_returns_before_its_flag_still_has_the_setting() {
    let mut script = Script::at_rest("ab", "ab");
    for (members, with_flag) in [("ab", "ab"), ("a", "a"), ("ab", "a")] {
        script.members = members;
        script.publish(&[9.0, 1.0], with_flag);
        script.receivers_after(1);
        assert!(script.view.is_by_load);
    }
}

#[test]
fn a_leaver_asks_the_target_first_and_then_each_other_member() {
    let mut script = Script::at_rest("abcd", "abcd");
    script.view.update(Share::Draining, script.now);
    script.view.plan(false);
    let mut asked = script.view.successors(&lease(0));
    assert_eq!(script.view.shards[&lease(0)].target.as_ref(), Some(&asked[0]));
    asked.sort();
    assert_eq!(asked, ['b', 'c', 'd'].map(id));
}
