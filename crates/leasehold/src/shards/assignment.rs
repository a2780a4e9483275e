//! Which member should lead each shard, and which stands by: pure functions of the members and the owners.
//!
//! 1. A member's quota is its weighted share, rounded down. The remainder goes first to members that already hold more.
//! 2. Owners keep shards up to their quota.
//! 3. Each other shard goes to the member with room that has the highest rendezvous score for it.
//!
//! Carrying out a part of the moves does not change the result, so replicas agree even if they see moves late (G11).
//! This plan counts shards; `by_load` weighs them.

pub(super) mod by_load;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) hash: u64,
    /// Above zero.
    pub(super) weight: u16,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Shard {
    pub(super) hash: u64,
    /// An index into the members.
    pub(super) owner: Option<usize>,
    pub(super) stickiness: Stickiness,
}

/// The least sticky shards are moved first. So a shard that changes its owner because its worker ends is moved back itself,
/// and displaces no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stickiness {
    Failed,
    Released,
    Full,
}

/// The rendezvous score: the finalizer of SplitMix64. Replicas of all versions must agree on it.
pub(super) const fn score(shard: u64, member: u64) -> u64 {
    let mut mixed = shard ^ member;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// What a shard adds to the digest of its holder, which is the wrapping sum. Digests are stored, so this never changes.
pub(super) const fn digest(shard: u64, stickiness: Stickiness) -> i32 {
    let salt = match stickiness {
        Stickiness::Failed => 1,
        Stickiness::Released => 2,
        Stickiness::Full => 3,
    };
    score(shard, salt) as i32
}

/// The member that should lead each shard; `None` only if there are no members.
pub(super) fn targets(members: &[Member], shards: &[Shard]) -> Vec<Option<usize>> {
    let mut held = by_member(members, shards.iter().map(|shard| shard.owner));
    for (member, held) in members.iter().zip(&mut held) {
        held.sort_by_cached_key(|&at| Reverse((shards[at].stickiness, score(shards[at].hash, member.hash))));
    }
    let mut room = quotas(members, shards.len(), None, |member, nth| {
        held[member].get(nth).map(|&at| shards[at].stickiness)
    });
    let mut targets = vec![None; shards.len()];
    for (member, held) in held.iter().enumerate() {
        held.iter().take(room[member]).for_each(|&at| targets[at] = Some(member));
        room[member] = room[member].saturating_sub(held.len());
    }
    for (shard, target) in shards.iter().zip(&mut targets).filter(|(_, target)| target.is_none()) {
        *target = place(shard, members, &mut room);
    }
    targets
}

/// Where each shard would go if its target left the balanced group. So the shards of a crashed member land balanced.
pub(super) fn standbys(
    members: &[Member],
    shards: &[Shard],
    targets: &[Option<usize>],
) -> Vec<Option<usize>> {
    let held = by_member(members, targets.iter().copied());
    let mut standbys = vec![None; shards.len()];
    for (gone, orphans) in held.iter().enumerate().filter(|(_, orphans)| !orphans.is_empty()) {
        let nth_held = |member: usize, nth| (nth < held[member].len()).then_some(Stickiness::Full);
        let mut room = quotas(members, shards.len(), Some(gone), nth_held);
        room.iter_mut().zip(&held).for_each(|(room, held)| *room = room.saturating_sub(held.len()));
        orphans.iter().for_each(|&at| standbys[at] = place(&shards[at], members, &mut room));
    }
    standbys
}

/// The standby of a shard in a group that keeps warm: the member other than its owner with the highest weighted
/// rendezvous score. Quotas and loads do not count, because each change of a standby costs a warm-up.
pub(super) fn warm_standby(members: &[Member], shard: &Shard) -> Option<usize> {
    let weighted = |member: Member| {
        let uniform = ((score(shard.hash, member.hash) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
        // The score is positive, so its bits have its order.
        (f64::from(member.weight) / -uniform.ln()).to_bits()
    };
    (0..members.len()).filter(|&at| Some(at) != shard.owner).max_by_key(|&at| weighted(members[at]))
}

fn by_member(members: &[Member], owners: impl Iterator<Item = Option<usize>>) -> Vec<Vec<usize>> {
    let mut held = vec![Vec::new(); members.len()];
    owners
        .enumerate()
        .filter_map(|(at, owner)| Some((at, owner?)))
        .for_each(|(at, owner)| held[owner].push(at));
    held
}

/// `nth_held` tells how sticky a member's nth stickiest shard is, counted from 0, if it has so many.
fn quotas(
    members: &[Member],
    count: usize,
    without: Option<usize>,
    nth_held: impl Fn(usize, usize) -> Option<Stickiness>,
) -> Vec<usize> {
    let weight =
        |member: usize| if Some(member) == without { 0 } else { usize::from(members[member].weight) };
    let total = (0..members.len()).map(weight).sum::<usize>().max(1);
    let fraction = |member| count * weight(member) % total;
    let mut quotas: Vec<_> = (0..members.len()).map(|member| count * weight(member) / total).collect();
    let mut order: Vec<_> = (0..members.len()).filter(|&member| fraction(member) > 0).collect();
    order.sort_by_cached_key(|&at| Reverse((nth_held(at, quotas[at]), fraction(at), members[at].hash)));
    let remainder = count - quotas.iter().sum::<usize>();
    order.into_iter().take(remainder).for_each(|member| quotas[member] += 1);
    quotas
}

fn place(shard: &Shard, members: &[Member], room: &mut [usize]) -> Option<usize> {
    let with_room = (0..members.len()).filter(|&member| room[member] > 0);
    let best = with_room.max_by_key(|&member| score(shard.hash, members[member].hash))?;
    room[best] -= 1;
    Some(best)
}
