//! Decides whether this replica may work for an election or a group. It has no clock, no lock and no I/O.
//!
//! A replica steps back when it fails at something that works elsewhere. If it cannot be called, cannot use a
//! resource, or its handler commits nothing, it is *unfit*: it hands its work to a replica that accepts, and takes
//! none. If only some partitions fail on it, if its workers, warm-ups or leases fail three times, or if it crashes
//! twice, it is *quarantined*: it keeps the work that runs, and gets no more. It is tried again when a probe
//! succeeds, or else after 1 to 16 minutes. If nobody else can do the work, it does.
//!
//! # Why a replica has no work
//! The first row that applies is the [`Verdict`]. `times` has each duration, and `health` acts on the result.
//!
//! | verdict | why | until | decided by |
//! |---|---|---|---|
//! | `Unfit` | a resource, or the entities' database, has not answered for 7 s | it answers | `watchdog` |
//! | | another replica has committed a record that failed here, and nothing was committed here since | the penalty ends | `stalls` |
//! | | it holds a guard of a lost term | that is dropped | `holding` |
//! | | others cannot call it, or would refuse its certificate | they can | `witnesses` |
//! | `Stalled`, for one lease | a partition of that lease stalls, and no other replica has tried it | another takes it | `stalls` |
//! | `Abstaining` | it is on probation, and a shard is vacant | none is | `member` |
//! | `Quarantined` | another replica has got past such a stall, but other partitions work here | the penalty ends | `stalls` |
//! | | its workers fail or its terms expire, and not those of others; or it keeps crashing | the penalty ends | `member` |
//! | | the warm-ups of three shards have failed in a row | one succeeds, or for a minute | the same |
//! | `Joining` | it is new in a service, and no other process has connected to it | one does, or for 20 s | `witnesses` |
//! | `Declining` | it may be about to become unfit, or has just recovered | that is clear, and for 10 s more | `watchdog`, `stalls` |
//! | `Declining`, for one lease | a partition of that lease has stalled here | 1 to 16 minutes after it left | `stalls` |
//! | `OnProbation` | its quarantine for warm-ups has ended | one succeeds, or for 3 minutes | `member` |
//!
//! A penalty lasts a minute, and doubles with each repetition, up to 16. Ten minutes without a fault after its end
//! reset that. Crashes count until a process stops cleanly, or has run for ten minutes. A member that is `Fit` again
//! waits for its group's `settle` time before shards move to it.
//!
//! A relay's leader can also leave without a verdict: `feeds/relay/reach.rs` lets another replica try receivers that
//! do not answer here. That blames nobody, because the receivers may be down.
//!
//! # If nobody is fit
//! A lease goes only to a replica that accepts it. So an unfit holder without one keeps working, and takes a vacant
//! lease after the others' head start. A member's penalty ends once all others have stepped back for 5 s.
//!
//! # Exceptions
//! One penalty for all does harm, so there are three exceptions.
//!
//! * *Probation.* Only a move can test a warm-up, so that quarantine never grows. But a member whose load hangs
//!   would keep a vacant shard unserved, so it leaves those to the others for a while.
//! * *The suspension.* A quarantine for warm-ups is lifted while another member leaves, because that one must
//!   spread its shards even if all warm-ups fail.
//! * *The excuse.* A record that has failed on two replicas is bad, or the fault is shared. For a while, no
//!   failure of that handler counts.

mod stalls;
#[cfg(test)]
mod tests;
pub(crate) mod times;
mod verdict;
mod watchdog;

pub(crate) use stalls::{Stall, StallHistory};
pub(crate) use verdict::{Fault, Verdict};
pub use watchdog::Watchdog;

use crate::health::unfit::Unfit;
use leasehold_core::{LeaseName, ResourceName};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// What one replica has observed in the terms of one election or group.
#[derive(Default)]
pub(crate) struct Fitness {
    /// By the name under which the resource was opened.
    pub(crate) resources: BTreeMap<ResourceName, Watchdog>,
    /// By the name of the consumer.
    pub(crate) consumers: BTreeMap<ResourceName, StallHistory>,
    /// What the group has concluded from its workers, terms, crashes and warm-ups.
    pub(crate) as_member: Verdict,
}

/// The latest results of the checks that several elections and groups share.
#[derive(Default)]
pub(crate) struct Reports {
    /// Why others cannot call this replica.
    pub(crate) reachability: Option<Unfit>,
    /// What is wrong with the things that the workers need, such as the entities' database.
    pub(crate) dependencies: Vec<Unfit>,
    /// Whether this replica is new among others, and none of them has connected to it.
    pub(crate) is_joining: bool,
}

impl Fitness {
    pub(crate) fn on_term_begun(&mut self, lease: &LeaseName) {
        self.consumers.values_mut().for_each(|stalls| stalls.on_term_begun(lease));
    }

    pub(crate) fn on_term_ended(&mut self, lease: &LeaseName) {
        self.consumers.values_mut().for_each(|stalls| stalls.on_term_ended(lease));
    }

    /// `is_needed` says that the group has other members, and that all of them have stepped back.
    pub(crate) fn set_needed(&mut self, is_needed: bool, now: Instant) {
        self.consumers.values_mut().for_each(|stalls| stalls.set_needed(is_needed, now));
    }

    /// Judges the replica.
    pub(crate) fn verdict(&self, reports: &Reports) -> Verdict {
        Verdict::gravest(self.findings(reports))
    }

    /// Judges a handoff of one lease, from or to this replica. A quarantine has no say in that: the group's plan
    /// observes it, and sends shards here only if nobody else can take them.
    pub(crate) fn verdict_on_handoff(&self, lease: &LeaseName, reports: &Reports) -> Verdict {
        let of_lease = self.consumers.values().flat_map(|stalls| stalls.findings_on(lease));
        let findings = self.findings(reports).chain(of_lease);
        Verdict::gravest(findings.filter(|finding| finding.reason_to_decline().is_some()))
    }

    fn findings<'a>(&'a self, reports: &'a Reports) -> impl Iterator<Item = Verdict> {
        let of_resources = self.resources.values().filter_map(Watchdog::finding);
        let dependencies = reports.dependencies.iter().chain(of_resources);
        let dependencies = dependencies.map(|check| Verdict::of_check(check, Fault::Dependency));
        let reachability =
            reports.reachability.iter().map(|check| Verdict::of_check(check, Fault::Unreachable));
        let consumers = self.consumers.values().flat_map(StallHistory::findings);
        let joining = reports.is_joining.then_some(Verdict::Joining);
        dependencies.chain(consumers).chain(reachability).chain([self.as_member.clone()]).chain(joining)
    }
}
