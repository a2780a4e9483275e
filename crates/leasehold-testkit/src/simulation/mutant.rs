//! Deliberate bugs that the simulation must detect. They show that its checks can fail.
//!
//! A *claim* is the store's record of who holds the lease. A replica's *trust* is the time for which it
//! relies on its claim.

/// A bug that is planted in the simulated store, resource or replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// The resource accepts every fencing token.
    FenceUnchecked,
    /// A replica counts its trust from the answer, not from the sending of its request.
    DeadlineFromReply,
    /// The store releases the current claim, even if the request names another.
    ReleaseByName,
    /// The store renews the current claim, even if the request names another.
    RenewByName,
    /// The store keeps the token counter in the lease's record, so it resets when the lease becomes vacant.
    CounterInRecord,
    /// The store grants the lease to every request, as if every claim had expired.
    ExpiryUnchecked,
    /// The store grants a duplicate of an acquire request whose claim has already ended.
    SpentIsForgotten,
    /// A replica treats a request without an answer as a success.
    UnknownIsSuccess,
    /// A replica releases its lease while its worker is still at work.
    ReleaseBeforeJoin,
    /// A replica that lost one round never asks again.
    OneShotCandidate,
}

impl Mutant {
    /// All mutants.
    pub const ALL: &[Self] = &[
        Self::FenceUnchecked,
        Self::DeadlineFromReply,
        Self::ReleaseByName,
        Self::RenewByName,
        Self::CounterInRecord,
        Self::ExpiryUnchecked,
        Self::SpentIsForgotten,
        Self::UnknownIsSuccess,
        Self::ReleaseBeforeJoin,
        Self::OneShotCandidate,
    ];
}
