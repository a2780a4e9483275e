//! The plan of a group that balances by load. A member's *level* is the cost of its shards, divided by its weight.
//!
//! 1. Owners keep their shards. Each other shard, the costliest first, goes where the resulting level is lowest.
//! 2. The large shards are balanced as if there were no others. That parts them even among members that are full.
//! 3. The small shards are balanced, counting all.
//!
//! To balance, the busiest member that can do so gives a shard to the idlest, again and again. The receiver must end clearly below the
//! giver's level before the move. So planning ends, and a plan that was carried out asks for nothing more (I32).

#[cfg(test)]
mod tests;

use super::{Member, Shard, Stickiness, by_member, score};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// A receiver ends at no more than this part of the giver's level.
const GAIN: f64 = 0.9;
/// How far above the fair level a standby may end.
const STANDBY_SLACK: f64 = 1.1;
/// Costs are integers, so that their sums do not depend on the order.
const HIGHEST_COST: f64 = (1_u64 << 32) as f64;

/// The cost of each shard. One without a load costs the mean. Each costs at least an eighth of that, so that idle shards spread too.
pub(in crate::shards) fn costs(loads: &[Option<f64>]) -> Vec<u64> {
    let highest = loads.iter().flatten().copied().fold(f64::MIN_POSITIVE, f64::max);
    let scale = |load: f64| (load / highest * HIGHEST_COST) as u64;
    let known: Vec<_> = loads.iter().flatten().copied().map(scale).collect();
    let mean = known.iter().sum::<u64>() / known.len().max(1) as u64;
    loads.iter().map(|load| load.map_or(mean, scale).max(mean / 8).max(1)).collect()
}

/// The member that should lead each shard; `None` only if there are no members. A shard without a cost stays with its owner.
pub(in crate::shards) fn targets(members: &[Member], shards: &[Shard], costs: &[u64]) -> Vec<Option<usize>> {
    let mut plan = Plan { members, shards, costs, targets: shards.iter().map(|shard| shard.owner).collect() };
    if members.is_empty() {
        return plan.targets;
    }
    plan.place_orphans();
    let fair = plan.fair_level(None);
    let largest_small = largest_small_cost(members, costs);
    let movable = (0..shards.len()).filter(|&at| costs[at] > 0);
    let (large, small): (Vec<_>, Vec<_>) = movable.partition(|&at| costs[at] as f64 > largest_small);
    plan.balance(&large, plan.sums(large.iter().copied()), fair);
    plan.balance(&small, plan.sums(0..shards.len()), 0.0);
    plan.targets
}

/// A shard is large if it costs more than a quarter of the smallest share.
fn largest_small_cost(members: &[Member], costs: &[u64]) -> f64 {
    let weights = members.iter().map(|member| f64::from(member.weight));
    let fair = costs.iter().sum::<u64>() as f64 / weights.clone().sum::<f64>();
    fair * weights.fold(f64::INFINITY, f64::min) / 4.0
}

/// Tells by their positions whether one shard can move in place of another. No later plan undoes that move.
pub(in crate::shards) fn can_replace(members: &[Member], costs: &[u64]) -> impl Fn(usize, usize) -> bool {
    let largest_small = largest_small_cost(members, costs);
    let is_large = move |at: usize| costs[at] as f64 > largest_small;
    move |substitute, planned| {
        is_large(substitute) == is_large(planned)
            && (costs[planned] / 2..=costs[planned]).contains(&costs[substitute])
    }
}

/// Where each shard would go if its target crashed. Scores choose among the members with room, so that a change of one load
/// changes few standbys.
pub(in crate::shards) fn standbys(
    members: &[Member],
    shards: &[Shard],
    costs: &[u64],
    targets: &[Option<usize>],
) -> Vec<Option<usize>> {
    let plan = Plan { members, shards, costs, targets: targets.to_vec() };
    let planned = plan.sums(0..shards.len());
    let mut standbys = vec![None; shards.len()];
    for (gone, orphans) in by_member(members, targets.iter().copied()).into_iter().enumerate() {
        let enough = plan.fair_level(Some(gone)) * STANDBY_SLACK;
        for (at, member) in plan.place(orphans, planned.clone(), Some(gone), enough) {
            standbys[at] = Some(member);
        }
    }
    standbys
}

struct Plan<'a> {
    members: &'a [Member],
    shards: &'a [Shard],
    costs: &'a [u64],
    targets: Vec<Option<usize>>,
}

/// Of shards with one cost, the least sticky moves first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Movable {
    cost: u64,
    stickiness: Stickiness,
    at: usize,
}

impl Movable {
    const fn first_with(cost: u64) -> Self {
        Self { cost, stickiness: Stickiness::Failed, at: 0 }
    }
}

struct Move {
    shard: Movable,
    from: usize,
    to: usize,
    /// The higher of the two levels after it.
    peak: f64,
}

impl Plan<'_> {
    fn weight(&self, member: usize) -> f64 {
        self.members[member].weight.into()
    }

    fn level(&self, member: usize, sum: u64) -> f64 {
        sum as f64 / self.weight(member)
    }

    fn members_without(&self, gone: Option<usize>) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(move |&member| Some(member) != gone)
    }

    fn fair_level(&self, gone: Option<usize>) -> f64 {
        let weight: f64 = self.members_without(gone).map(|member| self.weight(member)).sum();
        self.costs.iter().sum::<u64>() as f64 / weight
    }

    /// The cost of these shards on each member.
    fn sums(&self, shards: impl Iterator<Item = usize>) -> Vec<u64> {
        let mut sums = vec![0; self.members.len()];
        for at in shards {
            if let Some(member) = self.targets[at] {
                sums[member] += self.costs[at];
            }
        }
        sums
    }

    fn place_orphans(&mut self) {
        let orphans = (0..self.shards.len()).filter(|&at| self.targets[at].is_none()).collect();
        for (at, member) in self.place(orphans, self.sums(0..self.shards.len()), None, 0.0) {
            self.targets[at] = Some(member);
        }
    }

    /// Returns each orphan with its member. All levels up to `enough` count as equally low.
    fn place(
        &self,
        mut orphans: Vec<usize>,
        mut sums: Vec<u64>,
        gone: Option<usize>,
        enough: f64,
    ) -> Vec<(usize, usize)> {
        orphans.sort_by_key(|&at| Reverse(self.costs[at]));
        let mut placed = Vec::new();
        for at in orphans {
            let best = self.members_without(gone).min_by_key(|&member| {
                let level = self.level(member, sums[member] + self.costs[at]).max(enough);
                (ordinal(level), Reverse(score(self.shards[at].hash, self.members[member].hash)))
            });
            if let Some(best) = best {
                sums[best] += self.costs[at];
                placed.push((at, best));
            }
        }
        placed
    }

    /// Moves the `movable` shards until the `counted` costs are even. Only members above the level `floor` give.
    fn balance(&mut self, movable: &[usize], mut counted: Vec<u64>, floor: f64) {
        let mut whole = self.sums(0..self.shards.len());
        let mut held = vec![BTreeSet::new(); self.members.len()];
        for &at in movable {
            if let Some(member) = self.targets[at] {
                held[member].insert(Movable {
                    cost: self.costs[at],
                    stickiness: self.shards[at].stickiness,
                    at,
                });
            }
        }
        let mut busiest_first: Vec<_> = (0..self.members.len()).collect();
        loop {
            let level = |member: usize| self.level(member, counted[member]);
            busiest_first.sort_by_key(|&member| Reverse((ordinal(level(member)), whole[member], member)));
            let idlest: BTreeMap<_, _> =
                busiest_first.iter().map(|&member| (self.members[member].weight, member)).collect();
            let next = busiest_first.iter().take_while(|&&from| level(from) > floor).find_map(|&from| {
                let moves = idlest.values().filter_map(|&to| self.best_move(&held[from], from, to, &counted));
                moves.min_by_key(|step| ordinal(step.peak))
            });
            let Some(Move { shard, from, to, .. }) = next else { return };
            self.targets[shard.at] = Some(to);
            held[from].remove(&shard);
            held[to].insert(shard);
            for sums in [&mut counted, &mut whole] {
                sums[from] -= shard.cost;
                sums[to] += shard.cost;
            }
        }
    }

    /// The allowed move between two members that leaves the higher of their levels lowest.
    fn best_move(&self, held: &BTreeSet<Movable>, from: usize, to: usize, sums: &[u64]) -> Option<Move> {
        let room_below = |level: f64| ((level * self.weight(to)) as u64).saturating_sub(sums[to]);
        let allowed = room_below(self.level(from, sums[from]) * GAIN);
        let even = (sums[from] + sums[to]) as f64 / (self.weight(from) + self.weight(to));
        let above_ideal = Movable::first_with(room_below(even).min(allowed) + 1);
        let smaller = held.range(..above_ideal).next_back();
        let smaller = smaller.and_then(|last| held.range(Movable::first_with(last.cost)..).next());
        let larger = held.range(above_ideal..).next().filter(|shard| shard.cost <= allowed);
        let moves = smaller.into_iter().chain(larger).map(|&shard| {
            let peak = self.level(to, sums[to] + shard.cost).max(self.level(from, sums[from] - shard.cost));
            Move { shard, from, to, peak }
        });
        moves.min_by_key(|step| ordinal(step.peak))
    }
}

/// Levels are never negative, so their bits have their order.
const fn ordinal(level: f64) -> u64 {
    level.to_bits()
}
