use super::*;
use crate::leaders::shards::assignment::tests::for_groups;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

fn random_costs(rng: &mut StdRng, count: usize) -> Vec<u64> {
    let skew = rng.random_range(0.0..1.5);
    let load = |rank| rng.random_bool(0.9).then(|| (rank as f64).powf(-skew));
    costs(&(1..=count).map(load).collect::<Vec<_>>())
}

fn sum_on(member: usize, plan: &[Option<usize>], costs: &[u64]) -> u64 {
    plan.iter().zip(costs).filter(|(target, _)| **target == Some(member)).map(|(_, cost)| cost).sum()
}

#[test]
fn a_plan_that_was_carried_out_asks_for_nothing_more() {
    for_groups(|seed, rng, members, mut shards| {
        let costs = random_costs(rng, shards.len());
        let plan = targets(&members, &shards, &costs);
        assert!(plan.iter().all(Option::is_some), "seed {seed}");
        shards.iter_mut().zip(&plan).for_each(|(shard, target)| shard.owner = *target);
        assert_eq!(targets(&members, &shards, &costs), plan, "I32, seed {seed}");
        for (standby, target) in standbys(&members, &shards, &costs, &plan).iter().zip(&plan) {
            assert!(standby != target && standby.is_some() == (members.len() > 1), "seed {seed}");
        }
    });
}

#[test]
fn a_group_comes_to_rest_although_it_plans_anew_after_any_part_of_the_moves() {
    for_groups(|seed, rng, members, mut shards| {
        shards.truncate(200);
        let costs = random_costs(rng, shards.len());
        for round in 0.. {
            let plan = targets(&members, &shards, &costs);
            if shards.iter().map(|shard| shard.owner).eq(plan.iter().copied()) {
                break;
            }
            assert!(round < 40, "I32, seed {seed}");
            for (shard, target) in shards.iter_mut().zip(plan) {
                if rng.random_bool(0.5) {
                    shard.owner = target;
                }
            }
        }
    });
}

#[test]
fn no_member_ends_more_than_a_shard_and_a_ninth_above_the_fair_level() {
    for_groups(|seed, rng, mut members, shards| {
        members.iter_mut().for_each(|member| member.weight = 1);
        let costs = random_costs(rng, shards.len());
        let plan = targets(&members, &shards, &costs);
        let bound = (costs.iter().sum::<u64>() / members.len() as u64 + costs.iter().max().unwrap()) * 10 / 9;
        assert!((0..members.len()).all(|member| sum_on(member, &plan, &costs) <= bound), "seed {seed}");
    });
}

#[test]
fn four_heavy_shards_end_apart_wherever_they_begin() {
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let members: Vec<_> = (0..8).map(|_| Member { hash: rng.random(), weight: 1 }).collect();
        let shard =
            |at: usize| Shard { hash: rng.random(), owner: Some(at % 8), stickiness: Stickiness::Full };
        let shards: Vec<_> = (0..64).map(shard).collect();
        let mut costs = [[20; 4].as_slice(), &[1; 60]].concat();
        costs.shuffle(&mut rng);
        let plan = targets(&members, &shards, &costs);
        assert_eq!((0..8).map(|member| sum_on(member, &plan, &costs)).max(), Some(20), "seed {seed}");
        assert!(shards.iter().zip(plan).filter(|(shard, target)| shard.owner != *target).count() <= 40);
    }
}

#[test]
fn loads_follow_weights() {
    let members = [Member { hash: 1, weight: 1 }, Member { hash: 2, weight: 3 }];
    let shards: Vec<_> =
        (0..8).map(|hash| Shard { hash, owner: Some(0), stickiness: Stickiness::Full }).collect();
    assert_eq!(sum_on(1, &targets(&members, &shards, &[10; 8]), &[10; 8]), 60);
}

#[test]
fn an_unreported_shard_costs_the_mean_and_an_idle_one_an_eighth_of_that() {
    assert_eq!(costs(&[Some(0.002), Some(0.0), None]), [1 << 32, 1 << 28, 1 << 31]);
    assert_eq!(costs(&[Some(0.0), None]), [1, 1]);
}
