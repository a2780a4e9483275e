use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn shard(number: usize) -> LeaseName {
    LeaseName::new(format!("g/shard/{number}")).unwrap()
}

/// Returns `count` shards, of which the first half is due for `a` and the second for `b`.
fn due(count: usize) -> impl Iterator<Item = (LeaseName, Destination)> {
    (0..count)
        .map(move |number| (shard(number), ReplicaId::new(if number < count / 2 { "a" } else { "b" }).ok()))
}

fn moves_of(count: usize) -> Moves {
    let mut moves = Moves::default();
    moves.set_due(due(count));
    moves
}

/// Returns how many shards begin to move to `a`, and how many to `b`.
fn begin(moves: &mut Moves, purpose: Purpose, now: Instant) -> [usize; 2] {
    let begun = moves.begin(purpose, now, |_, _| true);
    ["a", "b"].map(|id| begun.iter().filter(|(_, to)| to.as_ref().unwrap().as_str() == id).count())
}

#[test]
fn each_purpose_has_its_limit_and_an_end_makes_room_for_one_more() {
    let now = Instant::now();
    for (purpose, to_each) in [
        (Purpose::Balance { members: 3 }, 4),
        (Purpose::Balance { members: 16 }, 2),
        (Purpose::Balance { members: 100 }, 1),
        (Purpose::Drain, 4),
        (Purpose::Leave(StopPlan::new(now, 60 * SECOND)), 16),
    ] {
        let mut moves = moves_of(100);
        assert_eq!(begin(&mut moves, purpose, now), [to_each; 2], "{purpose:?}");
        assert_eq!(begin(&mut moves, purpose, now), [0, 0], "{purpose:?}");
        moves.on_ended(&shard(50));
        assert_eq!(begin(&mut moves, purpose, now), [0, 1], "{purpose:?}");
    }
}

#[test]
fn a_shard_that_moves_or_may_not_move_does_not_begin() {
    let now = Instant::now();
    let mut moves = moves_of(4);
    assert_eq!(moves.begin(Purpose::Drain, now, |name, _| *name != shard(0)).len(), 3);
    assert!(!moves.is_moving(&shard(0)) && moves.is_moving(&shard(1)));
    moves.set_due(due(4));
    assert_eq!(begin(&mut moves, Purpose::Drain, now), [1, 0]);
}

#[test]
fn a_leaver_begins_all_moves_evenly_and_in_time_although_none_ends() {
    let mut now = Instant::now();
    let plan = StopPlan::new(now, 48 * SECOND);
    let mut moves = moves_of(160);
    let mut under_way = Vec::new();
    loop {
        begin(&mut moves, Purpose::Leave(plan), now);
        under_way.push(moves.under_way().count());
        let Some(next) = moves.next_step(&plan, now) else { break };
        now = next;
    }
    assert_eq!(under_way, [32, 32, 40, 60, 80, 100, 120, 140, 160]);
    assert_eq!(now, plan.begin_until);
}

#[test]
fn the_pause_after_a_failure_doubles_and_does_not_hold_up_a_leaver() {
    let mut now = Instant::now();
    let mut moves = Moves::default();
    let begins = |moves: &mut Moves, purpose, at| {
        moves.set_due(due(1));
        begin(moves, purpose, at) == [0, 1]
    };
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        assert!(begins(&mut moves, Purpose::Drain, now));
        assert_eq!(moves.on_failed(&shard(0), now).unwrap().as_str(), "b");
        now += seconds * SECOND;
        assert!(!begins(&mut moves, Purpose::Drain, now - SECOND / 2));
    }
    now -= 30 * SECOND;
    assert!(begins(&mut moves, Purpose::Leave(StopPlan::new(now, SECOND)), now));
    moves.on_ended(&shard(0));
    assert!(begins(&mut moves, Purpose::Drain, now), "a success ends the pause");
}
