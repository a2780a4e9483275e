use super::*;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// Runs a check on random groups. Seed 0 has the largest size.
pub(super) fn for_groups(check: impl Fn(u64, &mut StdRng, Vec<Member>, Vec<Shard>)) {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (size, count) =
            if seed == 0 { (100, 4_096) } else { (rng.random_range(1..12), rng.random_range(1..100)) };
        let heaviest = [1, 4, u16::MAX][seed as usize % 3];
        let member = |_| Member { hash: rng.random(), weight: rng.random_range(1..=heaviest) };
        let members = (0..size).map(member).collect();
        let owners = rng.random_range(1..=size);
        let shard = |_| Shard {
            hash: rng.random(),
            owner: rng.random_bool(0.9).then(|| rng.random_range(0..owners)),
            stickiness: [Stickiness::Failed, Stickiness::Released, Stickiness::Full][rng.random_range(0..3)],
        };
        let shards = (0..count).map(shard).collect();
        check(seed, &mut rng, members, shards);
    }
}

fn balance(members: &[Member], shards: &mut [Shard]) -> Vec<Option<usize>> {
    let plan = targets(members, shards);
    for (shard, target) in shards.iter_mut().zip(&plan) {
        shard.owner = *target;
        shard.stickiness = Stickiness::Full;
    }
    plan
}

fn shares(members: &[Member], count: usize) -> Vec<f64> {
    let total: f64 = members.iter().map(|member| f64::from(member.weight)).sum();
    members.iter().map(|member| count as f64 * f64::from(member.weight) / total).collect()
}

#[test]
fn each_member_gets_its_share_to_within_one_shard() {
    for_groups(|seed, _, members, shards| {
        let plan = targets(&members, &shards);
        assert!(plan.iter().all(Option::is_some), "seed {seed}");
        for (member, share) in shares(&members, shards.len()).into_iter().enumerate() {
            let got = plan.iter().filter(|target| **target == Some(member)).count();
            assert!((got as f64 - share).abs() < 1.0, "G14, seed {seed}: {got} for {share}");
        }
    });
}

#[test]
fn no_rounding_of_the_shares_needs_fewer_moves() {
    for_groups(|seed, _, members, shards| {
        // All roundings are tried.
        if members.len() > 8 {
            return;
        }
        let shares = shares(&members, shards.len());
        let held = by_member(&members, shards.iter().map(|shard| shard.owner));
        let kept_by = |ups: u32| {
            let round = |at: usize| if ups >> at & 1 == 1 { shares[at].ceil() } else { shares[at] } as usize;
            let is_whole = (0..members.len()).map(round).sum::<usize>() == shards.len();
            is_whole.then(|| (0..members.len()).map(|at| round(at).min(held[at].len())).sum::<usize>())
        };
        let plan = targets(&members, &shards);
        let kept = shards.iter().zip(plan).filter(|(shard, target)| shard.owner == *target).count();
        assert_eq!(Some(kept), (0..1 << members.len()).filter_map(kept_by).max(), "seed {seed}");
    });
}

#[test]
fn a_part_of_the_moves_does_not_change_the_plan() {
    for_groups(|seed, rng, members, mut shards| {
        let plan = targets(&members, &shards);
        for part in [0.2, 0.5, 1.0] {
            for (shard, target) in shards.iter_mut().zip(&plan) {
                if shard.owner != *target && rng.random_bool(part) {
                    shard.owner = *target;
                    shard.stickiness = Stickiness::Full;
                }
            }
            assert_eq!(targets(&members, &shards), plan, "G11, seed {seed}");
        }
    });
}

#[test]
fn standbys_are_the_targets_after_a_crash() {
    for_groups(|seed, _, mut members, mut shards| {
        members.iter_mut().for_each(|member| member.weight = 1);
        let before = balance(&members, &mut shards);
        let standbys = standbys(&members, &shards, &before);
        members.pop();
        shards.iter_mut().for_each(|shard| shard.owner = shard.owner.filter(|owner| *owner < members.len()));
        let expected: Vec<_> =
            shards.iter().zip(standbys).map(|(shard, next)| shard.owner.or(next)).collect();
        assert_eq!(targets(&members, &shards), expected, "G9, seed {seed}");
    });
}

#[test]
fn a_failing_shard_displaces_no_other_wherever_it_lands() {
    for_groups(|seed, rng, members, mut shards| {
        let before = balance(&members, &mut shards);
        (shards[0].owner, shards[0].stickiness) =
            (Some(rng.random_range(0..members.len())), Stickiness::Failed);
        assert_eq!(targets(&members, &shards)[1..], before[1..], "seed {seed}");
    });
}

/// Members come and go. In between, each acts on a view of the owners that is as old as its previous turn.
#[test]
fn a_hundred_members_with_outdated_views_reach_balance_and_move_no_shard_twice() {
    let mut rng = StdRng::seed_from_u64(1);
    let shard = |_| Shard { hash: rng.random(), owner: None, stickiness: Stickiness::Full };
    let mut shards: Vec<_> = (0..4_096).map(shard).collect();
    let mut members = Vec::new();
    for size in [3, 90, 100, 98] {
        members.resize_with(size, || Member { hash: rng.random(), weight: 1 });
        shards.iter_mut().for_each(|shard| shard.owner = shard.owner.filter(|owner| *owner < size));
        let mut plans = vec![targets(&members, &shards); 10];
        let mut has_moved = vec![false; shards.len()];
        for turn in 0..50 {
            // Ten members share a view, to save time. In the last round, no move fails.
            let view = turn % 10;
            let succeeds = if turn < 40 { 0.4 } else { 1.0 };
            let plan = std::mem::replace(&mut plans[view], targets(&members, &shards));
            for ((shard, target), has_moved) in shards.iter_mut().zip(plan).zip(&mut has_moved) {
                let acts = shard.owner.or(target).is_some_and(|member| member % 10 == view);
                if acts && shard.owner != target && rng.random_bool(succeeds) {
                    assert!(!std::mem::replace(has_moved, true), "G11");
                    shard.owner = target;
                }
            }
        }
        let held = by_member(&members, shards.iter().map(|shard| shard.owner));
        assert_eq!(held.iter().map(Vec::len).sum::<usize>(), 4_096);
        assert!(held.iter().all(|held| (4_096 / size..=4_096 / size + 1).contains(&held.len())), "G14");
    }
}

#[test]
fn the_score_is_frozen() {
    // The first two outputs of SplitMix64 from the seed 0.
    assert_eq!(score(0x9e37_79b9_7f4a_7c15, 0), 0xe220_a839_7b1d_cdaf, "G16");
    assert_eq!(score(0x3c6e_f372_fe94_f8d5, 0xff), 0x6e78_9e6a_a1b9_65f4, "G16");
}

#[test]
fn the_digest_is_frozen() {
    // The low half of the first output of SplitMix64 from the seed 0.
    for (salt, stickiness) in [(1, Stickiness::Failed), (2, Stickiness::Released), (3, Stickiness::Full)] {
        assert_eq!(digest(0x9e37_79b9_7f4a_7c15 ^ salt, stickiness), 0x7b1d_cdaf);
    }
}
