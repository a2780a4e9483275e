//! Assigns a target and a standby to each shard, as pure functions of the members and the current owners.
//!
//! The *target* is the member that should lead a shard, and the *standby* takes over if the target crashes.
//! Members and shards are identified by their indices. Targets are chosen in three steps:
//!
//! 1. A member's quota is its weighted share, rounded down. The shards that rounding leaves over go first to
//!    members that already hold more than that.
//! 2. Owners keep shards up to their quota.
//! 3. Each other shard goes to the member below its quota that has the highest rendezvous score for it.
//!
//! For example, 10 shards on three equal members give quotas of 3. A member that already holds 4 keeps the
//! tenth shard.
//!
//! The plan stays the same while its moves are carried out, so replicas agree even if they see moves late.
//! This module balances the number of shards, and `by_load` balances their loads.
//!
//! A shard's standby is the other member with the highest weighted score. Quotas would spread the standbys
//! more evenly, but one crash would then change nearly all of them. With `keep_warm`, a member that has no
//! room for another preloaded shard is skipped, because with few shards for each member, chance alone fills
//! some.

pub(super) mod by_load;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

/// A member that takes shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Member {
    /// The member's input to [`score`].
    pub(super) hash: u64,
    /// The member's relative share, which is above zero.
    pub(super) weight: u16,
}

/// What the plan needs to know about a shard.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shard {
    /// The shard's input to [`score`].
    pub(super) hash: u64,
    /// The index of the member that holds the shard, or held it last.
    pub(super) owner: Option<usize>,
    pub(super) stickiness: Stickiness,
}

/// How strongly a shard stays with its owner, by how its previous term ended.
///
/// The least sticky shards are moved first. So a shard that has changed its owner because its worker ended is
/// the one that moves back, and displaces no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stickiness {
    /// The previous term was released after its worker had failed.
    Failed,
    /// The previous term was released without a failure.
    Released,
    /// The shard is moved last: its previous term ended in any other way, or there was none.
    Full,
}

/// Returns the score for rendezvous hashing, computed with the SplitMix64 finalizer. Replicas of all versions
/// must agree on it.
pub(super) const fn score(shard: u64, member: u64) -> u64 {
    let mut mixed = shard ^ member;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns what a shard adds to the digest of its holder, which is the wrapping sum of these values. Digests
/// are stored, so this function never changes.
pub(super) const fn digest(shard: u64, stickiness: Stickiness) -> i32 {
    let salt = match stickiness {
        Stickiness::Failed => 1,
        Stickiness::Released => 2,
        Stickiness::Full => 3,
    };
    score(shard, salt) as i32
}

/// Returns the member that should lead each shard; `None` only if there are no members.
pub(super) fn targets(members: &[Member], shards: &[Shard]) -> Vec<Option<usize>> {
    let mut holdings = by_member(members, shards.iter().map(|shard| shard.owner));
    for (member, held) in members.iter().zip(&mut holdings) {
        held.sort_by_cached_key(|&index| {
            Reverse((shards[index].stickiness, score(shards[index].hash, member.hash)))
        });
    }
    let mut free_slots = quotas(members, shards.len(), None, |member, nth| {
        holdings[member].get(nth).map(|&index| shards[index].stickiness)
    });

    // Owners keep their stickiest shards, up to their quota.
    let mut targets = vec![None; shards.len()];
    for (member, held) in holdings.iter().enumerate() {
        for &index in held.iter().take(free_slots[member]) {
            targets[index] = Some(member);
        }
        free_slots[member] = free_slots[member].saturating_sub(held.len());
    }

    // The other shards go to the members that are still below their quota.
    for (shard, target) in shards.iter().zip(&mut targets) {
        if target.is_none() {
            *target = place(shard, members, &mut free_slots);
        }
    }
    targets
}

/// Returns where each shard would go if its target left the balanced group. With these standbys, the group is
/// still balanced after a crash.
pub(super) fn standbys(
    members: &[Member],
    shards: &[Shard],
    targets: &[Option<usize>],
) -> Vec<Option<usize>> {
    let held = by_member(members, targets.iter().copied());
    let mut standbys = vec![None; shards.len()];
    for (lost_member, orphans) in held.iter().enumerate().filter(|(_, orphans)| !orphans.is_empty()) {
        let nth_held = |member: usize, nth| (nth < held[member].len()).then_some(Stickiness::Full);
        let mut free_slots = quotas(members, shards.len(), Some(lost_member), nth_held);
        for (slots, member_shards) in free_slots.iter_mut().zip(&held) {
            *slots = slots.saturating_sub(member_shards.len());
        }
        for &index in orphans {
            standbys[index] = place(&shards[index], members, &mut free_slots);
        }
    }
    standbys
}

/// Returns the standby of each shard in a group with `keep_warm`. That is its [first choice](warm_standby), unless
/// this has no room for the copy and another member has. `max_copies` is the room of a member.
pub(super) fn warm_standbys(
    members: &[Member],
    shards: &[Shard],
    max_copies: impl Fn(Member) -> usize,
) -> Vec<Option<usize>> {
    let mut standbys: Vec<_> = shards.iter().map(|shard| warm_standby(members, shard)).collect();
    let choices = by_member(members, standbys.iter().copied());
    let mut free_slots: Vec<_> = members
        .iter()
        .zip(&choices)
        .map(|(member, chosen)| max_copies(*member).saturating_sub(chosen.len()))
        .collect();
    for (member, mut chosen) in members.iter().zip(choices) {
        chosen.sort_by_key(|&index| Reverse(score(shards[index].hash, member.hash)));
        for index in chosen.into_iter().skip(max_copies(*member)) {
            if let Some(other) = best_standby(members, &shards[index], |other| free_slots[other] > 0) {
                free_slots[other] -= 1;
                standbys[index] = Some(other);
            }
        }
    }
    standbys
}

/// Returns the first choice for the standby of a shard in a group with `keep_warm`. Quotas and loads do not
/// count, because each change of a standby costs a warm-up.
pub(super) fn warm_standby(members: &[Member], shard: &Shard) -> Option<usize> {
    best_standby(members, shard, |_| true)
}

/// Returns the member with the highest weighted rendezvous score among those that have room, except the owner.
fn best_standby(members: &[Member], shard: &Shard, has_room: impl Fn(usize) -> bool) -> Option<usize> {
    let weighted_score = |member: Member| {
        let uniform = to_unit_interval(score(shard.hash, member.hash));
        // The score is positive, so its bit pattern sorts like its value.
        (f64::from(member.weight) / -uniform.ln()).to_bits()
    };
    (0..members.len())
        .filter(|&index| Some(index) != shard.owner && has_room(index))
        .max_by_key(|&index| weighted_score(members[index]))
}

/// Maps a hash uniformly to the open interval (0, 1), where the logarithm is finite and negative.
fn to_unit_interval(hash: u64) -> f64 {
    // With this many bits, an `f64` still represents the added half exactly.
    const BITS: u32 = 52;
    ((hash >> (u64::BITS - BITS)) as f64 + 0.5) / (1_u64 << BITS) as f64
}

/// Groups the indices of the shards by their owners.
fn by_member(members: &[Member], owners: impl Iterator<Item = Option<usize>>) -> Vec<Vec<usize>> {
    let mut held = vec![Vec::new(); members.len()];
    for (index, owner) in owners.enumerate() {
        if let Some(owner) = owner {
            held[owner].push(index);
        }
    }
    held
}

/// Returns how many of `count` shards each member gets, leaving out the member `excluded_member`.
///
/// `nth_held(member, n)` returns the stickiness of the member's nth stickiest shard, counted from 0, if it
/// holds that many.
fn quotas(
    members: &[Member],
    count: usize,
    excluded_member: Option<usize>,
    nth_held: impl Fn(usize, usize) -> Option<Stickiness>,
) -> Vec<usize> {
    let weight =
        |member: usize| if Some(member) == excluded_member { 0 } else { usize::from(members[member].weight) };
    let total = (0..members.len()).map(weight).sum::<usize>().max(1);
    // The fractional part of a member's exact share, as a numerator over `total`.
    let fraction = |member| count * weight(member) % total;
    let mut member_quotas: Vec<_> = (0..members.len()).map(|member| count * weight(member) / total).collect();

    // Hand out the remainder, first to the members that would otherwise have to give up a shard.
    let mut order: Vec<_> = (0..members.len()).filter(|&member| fraction(member) > 0).collect();
    order.sort_by_cached_key(|&index| {
        Reverse((nth_held(index, member_quotas[index]), fraction(index), members[index].hash))
    });
    let remainder = count - member_quotas.iter().sum::<usize>();
    for member in order.into_iter().take(remainder) {
        member_quotas[member] += 1;
    }
    member_quotas
}

/// Chooses the member with the highest score for the shard among those with a free slot, and takes that slot.
/// Returns `None` if all members are full.
fn place(shard: &Shard, members: &[Member], free_slots: &mut [usize]) -> Option<usize> {
    let candidates = (0..members.len()).filter(|&member| free_slots[member] > 0);
    let best = candidates.max_by_key(|&member| score(shard.hash, members[member].hash))?;
    free_slots[best] -= 1;
    Some(best)
}
