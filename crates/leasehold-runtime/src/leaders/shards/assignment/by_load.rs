//! The plan of a group that balances by load.
//!
//! A shard's *cost* is its load, scaled to an integer. A member's *level* is the cost of its shards, divided
//! by its weight. In a perfectly balanced group, all members have the *fair level*. Planning has three steps:
//!
//! 1. Owners keep their shards. Each other shard, the costliest first, goes where the resulting level is
//!    lowest.
//! 2. The large shards are balanced as if there were no others, which separates them even if all members are
//!    full.
//! 3. The small shards are balanced, counting the costs of all shards.
//!
//! To balance, the busiest member that can do so gives a shard to the idlest, repeatedly. The receiver must
//! end clearly below the level that the giver had before the move. So planning terminates, and a group whose
//! loads stay the same stops moving shards (invariant I32).
//!
//! A shard that costs more than a fair share ends up alone on its member.

#[cfg(test)]
mod tests;

use super::{Member, Shard, Stickiness, by_member, score};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// After a move, the receiver's level is at most this fraction of the giver's level before it.
const MAX_RECEIVER_RATIO: f64 = 0.9;
/// Standbys are equally good if a takeover leaves their level at or below this multiple of the fair level.
const STANDBY_SLACK: f64 = 1.1;
/// The cost of the shard with the highest load. Costs are integers, so that their sums do not depend on the
/// order of addition.
const HIGHEST_COST: f64 = (1_u64 << 32) as f64;
/// A shard costs at least the mean cost divided by this.
const MIN_COST_DIVISOR: u64 = 8;
/// A shard is large if it costs more than this fraction of the smallest fair share.
const LARGE_FRACTION: f64 = 0.25;

/// Converts loads to costs. A shard without a load costs the mean. Each shard costs at least an eighth of the
/// mean, so that idle shards are spread too.
pub(in crate::leaders::shards) fn costs(loads: &[Option<f64>]) -> Vec<u64> {
    // Start above zero, so that `scale` does not divide by zero if all shards are idle.
    let highest = loads.iter().flatten().copied().fold(f64::MIN_POSITIVE, f64::max);
    let scale = |load: f64| (load / highest * HIGHEST_COST) as u64;
    let known_costs: Vec<_> = loads.iter().flatten().copied().map(scale).collect();
    let mean = known_costs.iter().sum::<u64>() / known_costs.len().max(1) as u64;
    loads.iter().map(|load| load.map_or(mean, scale).max(mean / MIN_COST_DIVISOR).max(1)).collect()
}

/// Returns the member that should lead each shard; `None` only if there are no members. A shard with the cost
/// 0 stays with its owner.
pub(in crate::leaders::shards) fn targets(
    members: &[Member],
    shards: &[Shard],
    costs: &[u64],
) -> Vec<Option<usize>> {
    let mut plan = Plan { members, shards, costs, targets: shards.iter().map(|shard| shard.owner).collect() };
    if members.is_empty() {
        return plan.targets;
    }
    plan.place_orphans();
    let fair_level = plan.fair_level(None);
    let large_threshold = largest_small_cost(members, costs);
    let movable = (0..shards.len()).filter(|&index| costs[index] > 0);
    let (large, small): (Vec<_>, Vec<_>) = movable.partition(|&index| costs[index] as f64 > large_threshold);
    // Only members that the large shards alone put above the fair level give one away. Any member may give
    // away small shards.
    plan.balance(&large, plan.costs_by_member(large.iter().copied()), fair_level);
    plan.balance(&small, plan.costs_by_member(0..shards.len()), 0.0);
    plan.targets
}

/// Returns the cost above which a shard is large: a quarter of the smallest fair share. For example, with a
/// total cost of 400 and weights of 1 and 3, the fair shares are 100 and 300, and the result is 25.
fn largest_small_cost(members: &[Member], costs: &[u64]) -> f64 {
    let weights = members.iter().map(|member| f64::from(member.weight));
    let fair_level = costs.iter().sum::<u64>() as f64 / weights.clone().sum::<f64>();
    fair_level * weights.fold(f64::INFINITY, f64::min) * LARGE_FRACTION
}

/// Returns a predicate on two shard indices: whether the first shard can move in place of the second without
/// a later plan undoing that move. Both must be in the same size class, and the first must cost 50% to 100%
/// of the second.
pub(in crate::leaders::shards) fn can_replace(
    members: &[Member],
    costs: &[u64],
) -> impl Fn(usize, usize) -> bool {
    let large_threshold = largest_small_cost(members, costs);
    let is_large = move |index: usize| costs[index] as f64 > large_threshold;
    move |substitute, planned| {
        is_large(substitute) == is_large(planned)
            && (costs[planned] / 2..=costs[planned]).contains(&costs[substitute])
    }
}

/// Returns where each shard would go if its target crashed. Rendezvous scores choose among the members with
/// room, so that a change of one load changes few standbys.
pub(in crate::leaders::shards) fn standbys(
    members: &[Member],
    shards: &[Shard],
    costs: &[u64],
    targets: &[Option<usize>],
) -> Vec<Option<usize>> {
    let plan = Plan { members, shards, costs, targets: targets.to_vec() };
    let planned_costs = plan.costs_by_member(0..shards.len());
    let mut standbys = vec![None; shards.len()];
    for (lost_member, orphans) in by_member(members, targets.iter().copied()).into_iter().enumerate() {
        let acceptable_level = plan.fair_level(Some(lost_member)) * STANDBY_SLACK;
        for (index, member) in plan.place(orphans, planned_costs.clone(), Some(lost_member), acceptable_level)
        {
            standbys[index] = Some(member);
        }
    }
    standbys
}

/// A plan under construction. Members and shards are identified by their indices.
struct Plan<'a> {
    members: &'a [Member],
    shards: &'a [Shard],
    costs: &'a [u64],
    targets: Vec<Option<usize>>,
}

/// A shard that may move. The order of the fields makes the least sticky shard the first among those of equal
/// cost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Movable {
    cost: u64,
    stickiness: Stickiness,
    index: usize,
}

impl Movable {
    /// Returns the lower bound of the shards with this cost, for range queries.
    const fn first_with(cost: u64) -> Self {
        Self { cost, stickiness: Stickiness::Failed, index: 0 }
    }
}

/// A possible move of a shard between two members.
struct Move {
    shard: Movable,
    from: usize,
    to: usize,
    /// The higher of the two members' levels after the move.
    peak: f64,
}

impl Plan<'_> {
    fn weight(&self, member: usize) -> f64 {
        self.members[member].weight.into()
    }

    fn level(&self, member: usize, sum: u64) -> f64 {
        sum as f64 / self.weight(member)
    }

    fn members_without(&self, lost_member: Option<usize>) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(move |&member| Some(member) != lost_member)
    }

    /// Returns the level of each member in a perfectly balanced group without the member `lost_member`.
    fn fair_level(&self, lost_member: Option<usize>) -> f64 {
        let weight: f64 = self.members_without(lost_member).map(|member| self.weight(member)).sum();
        self.costs.iter().sum::<u64>() as f64 / weight
    }

    /// Returns the total cost of these shards on each member.
    fn costs_by_member(&self, shards: impl Iterator<Item = usize>) -> Vec<u64> {
        let mut member_costs = vec![0; self.members.len()];
        for index in shards {
            if let Some(member) = self.targets[index] {
                member_costs[member] += self.costs[index];
            }
        }
        member_costs
    }

    /// Assigns each shard that has no owner to the member whose level is then lowest.
    fn place_orphans(&mut self) {
        let orphans = (0..self.shards.len()).filter(|&index| self.targets[index].is_none()).collect();
        for (index, member) in self.place(orphans, self.costs_by_member(0..self.shards.len()), None, 0.0) {
            self.targets[index] = Some(member);
        }
    }

    /// Chooses a member other than `lost_member` for each shard in `orphans`, and returns the pairs of shard
    /// and member. All levels up to `acceptable_level` count as equally low.
    fn place(
        &self,
        mut orphans: Vec<usize>,
        mut member_costs: Vec<u64>,
        lost_member: Option<usize>,
        acceptable_level: f64,
    ) -> Vec<(usize, usize)> {
        orphans.sort_by_key(|&index| Reverse(self.costs[index]));
        let mut placements = Vec::new();
        for index in orphans {
            let best = self.members_without(lost_member).min_by_key(|&member| {
                let level =
                    self.level(member, member_costs[member] + self.costs[index]).max(acceptable_level);
                (sort_key(level), Reverse(score(self.shards[index].hash, self.members[member].hash)))
            });
            if let Some(best) = best {
                member_costs[best] += self.costs[index];
                placements.push((index, best));
            }
        }
        placements
    }

    /// Moves the `movable` shards until no allowed move is left. Levels are computed from `counted_costs`,
    /// which has one sum for each member. Only members above `min_giver_level` give shards away.
    fn balance(&mut self, movable: &[usize], mut counted_costs: Vec<u64>, min_giver_level: f64) {
        let mut total_costs = self.costs_by_member(0..self.shards.len());
        let mut held = self.movable_by_member(movable);
        let mut busiest_first: Vec<_> = (0..self.members.len()).collect();
        loop {
            let level = |member: usize| self.level(member, counted_costs[member]);
            busiest_first
                .sort_by_key(|&member| Reverse((sort_key(level(member)), total_costs[member], member)));
            let next = self.next_move(&busiest_first, &held, &counted_costs, min_giver_level);
            let Some(Move { shard, from, to, .. }) = next else { return };
            self.targets[shard.index] = Some(to);
            held[from].remove(&shard);
            held[to].insert(shard);
            for member_costs in [&mut counted_costs, &mut total_costs] {
                member_costs[from] -= shard.cost;
                member_costs[to] += shard.cost;
            }
        }
    }

    /// Returns the best move of the busiest member above `min_giver_level` that has an allowed move.
    fn next_move(
        &self,
        busiest_first: &[usize],
        held: &[BTreeSet<Movable>],
        member_costs: &[u64],
        min_giver_level: f64,
    ) -> Option<Move> {
        // Among members of equal weight, the idlest is the best receiver. It comes last, and so
        // overwrites the others in the map.
        let idlest_by_weight: BTreeMap<_, _> =
            busiest_first.iter().map(|&member| (self.members[member].weight, member)).collect();
        let mut givers = busiest_first
            .iter()
            .copied()
            .take_while(|&from| self.level(from, member_costs[from]) > min_giver_level);
        givers.find_map(|from| {
            let moves = idlest_by_weight
                .values()
                .filter_map(|&to| self.best_move(&held[from], from, to, member_costs));
            moves.min_by_key(|candidate| sort_key(candidate.peak))
        })
    }

    /// Groups the `movable` shards by their current targets, ordered by cost.
    fn movable_by_member(&self, movable: &[usize]) -> Vec<BTreeSet<Movable>> {
        let mut held = vec![BTreeSet::new(); self.members.len()];
        for &index in movable {
            if let Some(member) = self.targets[index] {
                held[member].insert(Movable {
                    cost: self.costs[index],
                    stickiness: self.shards[index].stickiness,
                    index,
                });
            }
        }

        held
    }

    /// Returns the allowed move between two members that minimises the higher of their levels.
    fn best_move(
        &self,
        held: &BTreeSet<Movable>,
        from: usize,
        to: usize,
        member_costs: &[u64],
    ) -> Option<Move> {
        let capacity_up_to = |level: f64| ((level * self.weight(to)) as u64).saturating_sub(member_costs[to]);
        let max_cost = capacity_up_to(self.level(from, member_costs[from]) * MAX_RECEIVER_RATIO);
        let even_level =
            (member_costs[from] + member_costs[to]) as f64 / (self.weight(from) + self.weight(to));
        // The ideal shard would equalize the two levels, without exceeding `max_cost`. Adding 1 puts a shard
        // of exactly that cost below the bound.
        let above_ideal = Movable::first_with(capacity_up_to(even_level).min(max_cost) + 1);

        // The candidates are the shards whose costs are closest to the ideal, from below and from above.
        let closest_below = held.range(..above_ideal).next_back();
        // Of several shards with that cost, take the first, which is the least sticky.
        let smaller = closest_below.and_then(|last| held.range(Movable::first_with(last.cost)..).next());
        let larger = held.range(above_ideal..).next().filter(|shard| shard.cost <= max_cost);
        let moves = smaller.into_iter().chain(larger).map(|&shard| {
            let peak = self
                .level(to, member_costs[to] + shard.cost)
                .max(self.level(from, member_costs[from] - shard.cost));
            Move { shard, from, to, peak }
        });
        moves.min_by_key(|candidate| sort_key(candidate.peak))
    }
}

/// Converts a level to a sort key. Levels are never negative, so their bit patterns sort like their values.
const fn sort_key(level: f64) -> u64 {
    level.to_bits()
}
