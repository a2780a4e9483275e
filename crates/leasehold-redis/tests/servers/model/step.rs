//! What may happen to a lease, by chance.

use crate::common::replica;
use leasehold_core::{
    AcquireRequest, AttemptId, Claim, Fence, LeaseName, Note, ReleaseOptions, Renewal, ReplicaId,
    TraceContext, WorkEnd,
    internal::timing::{MAX_TTL, MIN_TTL},
};
use std::time::Duration;

/// One step.
#[derive(Debug)]
pub(super) enum Step {
    Acquire(AcquireRequest),
    Renew(Renewal),
    Release(Claim, ReleaseOptions),
    Force(ReplicaId, String),
    /// Whatever lives ends by the store's clock.
    Expire,
}

impl Step {
    /// `claims` were granted so far.
    pub(super) fn roll(dice: &mut Dice, name: &LeaseName, claims: &[Claim]) -> Self {
        match dice.below(18) {
            0..=6 => Self::Acquire(again_or_new(dice, name, claims)),
            7..=9 if !claims.is_empty() => {
                Self::Renew(Renewal { claim: one_of(dice, claims), ttl: ttl(dice) })
            }
            10..=14 if !claims.is_empty() => Self::Release(one_of(dice, claims), options(dice)),
            15 => Self::Force(anyone(dice), ["", "stuck\nfor a day"][dice.index(2)].to_owned()),
            16 | 17 => Self::Expire,
            _ => Self::Acquire(request(dice, name)),
        }
    }
}

/// A new attempt.
pub(super) fn request(dice: &mut Dice, name: &LeaseName) -> AcquireRequest {
    AcquireRequest {
        name: name.clone(),
        replica: anyone(dice),
        attempt: AttemptId::from_hex(&format!("{:016x}{:016x}", dice.next(), dice.next())).unwrap(),
        ttl: ttl(dice),
        floor: floor(dice),
        crash_witness: false,
        trace: trace(dice),
    }
}

/// A new attempt, or one whose claim was granted before.
fn again_or_new(dice: &mut Dice, name: &LeaseName, claims: &[Claim]) -> AcquireRequest {
    let mut request = request(dice, name);
    if !claims.is_empty() && dice.below(3) == 0 {
        let claim = one_of(dice, claims);
        (request.attempt, request.replica) = (claim.attempt, claim.replica);
    }
    request
}

/// The latest claim mostly, or any other one.
fn one_of(dice: &mut Dice, claims: &[Claim]) -> Claim {
    let back = if dice.below(3) == 0 { dice.index(claims.len()) } else { 0 };
    claims[claims.len() - 1 - back].clone()
}

fn options(dice: &mut Dice) -> ReleaseOptions {
    let window = Duration::from_secs(60 + dice.below(600));
    ReleaseOptions {
        successor: (dice.below(2) == 0).then(|| (anyone(dice), window)),
        note: (dice.below(2) == 0).then(|| {
            let from = Fence::new(1 + dice.below(50)).unwrap();
            Note::new(from, [&b"state"[..], b"", b"\n \xff\0"][dice.index(3)]).unwrap()
        }),
        work: [WorkEnd::Finished, WorkEnd::Failed, WorkEnd::Killed, WorkEnd::Unknown][dice.index(4)],
        unused: dice.below(3) == 0,
        trace: trace(dice),
        ..ReleaseOptions::default()
    }
}

/// Far above what a sequence takes, or no ttl at all.
fn ttl(dice: &mut Dice) -> Duration {
    match dice.below(30) {
        0 => MIN_TTL / 2,
        1 => MAX_TTL * 2,
        _ => Duration::from_secs(60 + dice.below(600)),
    }
}

/// Mostly none, or one that has been passed; sometimes one that is far ahead, and the last ones of all.
fn floor(dice: &mut Dice) -> Option<Fence> {
    let number = match dice.below(60) {
        0..=19 => 1 + dice.below(20),
        20 => Fence::MAX.get() / 3,
        21 => Fence::MAX.get() - dice.below(3),
        _ => return None,
    };
    Some(Fence::new(number).unwrap())
}

fn trace(dice: &mut Dice) -> TraceContext {
    if dice.below(2) == 0 {
        return TraceContext::NONE;
    }
    let (trace, span) = (dice.next() | 1, dice.next() | 1);
    TraceContext::parse(&format!("00-{trace:032x}-{span:016x}-01"))
}

fn anyone(dice: &mut Dice) -> ReplicaId {
    replica(["web-1", "web 2", "successor", "fence=1 attempt=0"][dice.index(4)])
}

/// SplitMix64 (Steele, Lea, Flood 2014), so that the seed of an old failure still replays it.
#[derive(Debug)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    pub(super) const fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub(super) fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap()
    }
}
