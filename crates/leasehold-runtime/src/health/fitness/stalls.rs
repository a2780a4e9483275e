//! Decides whether the stalls of one consumer are this replica's fault.
//!
//! A partition stalls if its record is bad, if something is down for everybody, or if this replica is broken, for
//! example by a bad build. Only in the last case does it help to move the work, and this replica cannot tell the three
//! apart. Ending the term with an error would not find out either: a group blames a member if the next worker runs for
//! longer, and a consumer keeps running beside a bad record. So this replica lets another one try the partition, and
//! reads the result in the partition's row.
//!
//! # One stall
//! A [`Case`] follows one stall of the handler or the source through these [`Stage`]s:
//!
//! 1. `Held`: the partition stays here. The stall is too young, or another replica has already failed at it.
//! 2. `Offered`: this replica tries to hand the partition's lease over. That begins after a minute without progress, or
//!    after 7 s if the handler has committed nothing here since it failed. In that second case this replica also
//!    declines all handoffs, so a fault of all handlers moves work only to replicas that have not met the fault.
//! 3. `Gone`: another replica has the lease. This replica declines that lease, and keeps reading the row.
//! 4. `Decided`: the row has shown the result.
//!    * If the next holder has got past the stall, this replica has a [`Penalty`]. It is then quarantined, or unfit if
//!      its handler has committed nothing since the stall. The penalty ends early if all other members of the group
//!      have stepped back too, but the lease stays declined.
//!    * If the next holder has failed too, nobody is blamed, and the partition stays there.
//!
//! # A fault that several replicas share
//! If the handler fails on two replicas, its failures in other partitions probably have the same cause, and moving each
//! of them would only interrupt work. So this replica gets an [`Excuse`], during which no failure of the handler counts.
//! The excuse ends when the handler commits, when another replica gets past that stall, or when it expires. A skip does
//! not end the excuse, because a skip shows no handler that works.
//!
//! Two broken replicas could excuse each other in that way. So a replica whose handler has caused a penalty is
//! *distrusted* until the handler commits. A distrusted replica gets no excuse, and offers each stall.

use super::{
    times::{
        COMMON_CAUSE_AFTER, DECLINE_AFTER, EXCUSE, FORGOTTEN_AFTER, HAND_OVER_AFTER, MIN_PENALTY,
        MOVE_STALL_AFTER, RECOVERY, next_penalty,
    },
    verdict::{Fault, Verdict},
};
use leasehold_core::{
    LeaseName,
    internal::feed::destination::{Cause, Key, Row},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// How many stalls a replica offers at once while its handler commits nothing. A single partition that moves
/// shows whether another replica does better, so more offers teach nothing. They cost something, too: if all replicas
/// fail, each offer is declined, and is made again for as long as the outage lasts.
const MAX_OFFERS: usize = 4;

/// The last failure of a stalled partition.
#[derive(Debug, Clone)]
pub(crate) struct Stall {
    /// `None` in a scheduled run, whose stalls count for the election that leads the schedule.
    pub(crate) lease: Option<LeaseName>,
    pub(crate) cause: Cause,
    /// The row that reports the stall.
    pub(crate) row: Row,
    /// The error as it may be stored.
    pub(crate) error: Arc<str>,
    pub(crate) time_without_progress: Duration,
}

impl Stall {
    /// Returns whether `row` names several replicas for this obstacle. A skip leaves the old report in the row.
    ///
    /// A failed read does not replace another obstacle in the row, so that obstacle decides.
    fn is_shared_in(&self, row: &Row) -> bool {
        let is_shared_source = match row.known_cause() {
            Some(Cause::Source) => {
                row.failed_on.as_ref().is_some_and(|replicas| replicas.lines().count() > 1)
            }
            Some(Cause::Gap | Cause::Start | Cause::Shared) => true,
            _ => row.has_failed_in_several_handlers(),
        };
        row.position == self.row.position
            && if self.cause.is_handler() { row.has_failed_in_several_handlers() } else { is_shared_source }
    }

    /// Returns whether a replica has since committed a batch, or found the feed quiet.
    fn is_overcome_in(&self, row: &Row) -> bool {
        row.batch_id != self.row.batch_id || (row.position == self.row.position && row.cause.is_none())
    }

    fn is_under(&self, lease: &LeaseName) -> bool {
        self.lease.as_ref().is_none_or(|own| own == lease)
    }
}

struct Case {
    stall: Stall,
    since: Instant,
    stage: Stage,
    /// When the case is dropped, unless the partition fails here again.
    expires_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The partition stalls here, and stays.
    Held,
    /// It stalls here, and its lease should go.
    Offered,
    /// It has gone, and its row will decide.
    Gone,
    /// The row has decided. The lease is still declined, because balancing would bring it straight back.
    Decided,
}

struct Excuse {
    key: Key,
    stall: Stall,
    /// This stays after the end, because stalls count only from then on.
    ends_at: Instant,
}

struct Penalty {
    length: Duration,
    ends_at: Instant,
    /// When the stall began, if it was the handler's.
    handler_failed_at: Option<Instant>,
    cause: Arc<str>,
}

/// What is known about one consumer on this replica, over all partitions and terms.
#[derive(Default)]
pub(crate) struct StallHistory {
    cases: BTreeMap<Key, Case>,
    committed_at: Option<Instant>,
    excuse: Option<Excuse>,
    /// The present or the last penalty.
    penalty: Option<Penalty>,
    /// Since when all other members of the group have stepped back.
    needed_since: Option<Instant>,
    declines_until: Option<Instant>,
    /// Chooses the row that is read next.
    turn: usize,
    findings: Findings,
}

/// The result of the last tick.
#[derive(Default, PartialEq)]
struct Findings {
    on_replica: Vec<Verdict>,
    on_leases: BTreeMap<Option<LeaseName>, Vec<Verdict>>,
}

impl StallHistory {
    pub(crate) fn findings(&self) -> impl Iterator<Item = Verdict> {
        self.findings.on_replica.iter().cloned()
    }

    pub(super) fn findings_on(&self, lease: &LeaseName) -> impl Iterator<Item = Verdict> {
        let on_leases = &self.findings.on_leases;
        on_leases.get(&Some(lease.clone())).into_iter().chain(on_leases.get(&None)).flatten().cloned()
    }

    /// Returns whether the row of this partition may still be read.
    pub(crate) fn follows(&self, key: &Key) -> bool {
        self.cases.contains_key(key) || self.excuse.as_ref().is_some_and(|excuse| excuse.key == *key)
    }

    /// A stalled partition has failed, for the first time or again.
    pub(crate) fn on_stall(&mut self, key: &Key, stall: Stall, now: Instant) {
        match stall.cause {
            Cause::Record | Cause::Resume | Cause::Source => {}
            // The database has a watchdog, and an earlier obstacle will still be there.
            Cause::Database => return,
            // Such an obstacle as a gap is the same on each replica.
            _ => return self.on_stall_ended(key),
        }
        let expires_at = now + FORGOTTEN_AFTER;
        let is_shared = stall.is_shared_in(&stall.row);
        match self.cases.get_mut(key) {
            Some(case) if matches!(case.stage, Stage::Gone | Stage::Decided) => {}
            Some(case)
                if case.stall.cause == stall.cause
                    && case.stall.row.position == stall.row.position
                    && case.stall.is_shared_in(&case.stall.row) == is_shared =>
            {
                // The first error stays, so that the findings do not change with each attempt.
                case.stall = Stall { error: case.stall.error.clone(), ..stall };
                case.expires_at = expires_at;
            }
            _ => {
                if is_shared {
                    self.excuse(key, &stall, now);
                }
                self.cases.insert(key.clone(), Case { stall, since: now, stage: Stage::Held, expires_at });
            }
        }
    }

    /// A stall has ended here without a commit, as by a skip.
    pub(crate) fn on_stall_ended(&mut self, key: &Key) {
        self.cases.remove(key);
    }

    pub(crate) fn on_commit(&mut self, key: &Key, now: Instant) {
        self.cases.remove(key);
        self.committed_at = Some(now);
        self.end_excuse(now);
    }

    /// The lease is back, so what happens in its rows is no longer the work of another replica.
    pub(crate) fn on_term_begun(&mut self, lease: &LeaseName) {
        self.cases.retain(|_, case| !case.stall.is_under(lease));
        self.findings.on_leases.retain(|own, _| own.as_ref().is_some_and(|own| own != lease));
    }

    /// A stall that was not offered is forgotten with its term. It may have been a moment of an outage for everybody.
    pub(crate) fn on_term_ended(&mut self, lease: &LeaseName) {
        self.cases.retain(|_, case| !case.stall.is_under(lease) || case.stage != Stage::Held);
        for case in self.cases.values_mut() {
            if case.stall.is_under(lease) && case.stage == Stage::Offered {
                case.stage = Stage::Gone;
            }
        }
    }

    pub(super) fn set_needed(&mut self, is_needed: bool, now: Instant) {
        self.needed_since = is_needed.then(|| self.needed_since.unwrap_or(now));
    }

    /// Returns each partition whose row may decide something in turn, so that a tick costs at most one read.
    pub(crate) fn next_row_to_read(&mut self, now: Instant) -> Option<Key> {
        let gone = self.cases.iter().filter(|(_, case)| case.stage == Stage::Gone);
        let mut keys: Vec<_> = gone.map(|(key, _)| key).collect();
        if let Some(excuse) = &self.excuse
            && now < excuse.ends_at
            && self.cases.values().any(|case| case.stage == Stage::Held && self.is_own(case))
        {
            keys.push(&excuse.key);
        }
        let key = (*keys.get(self.turn.checked_rem(keys.len())?)?).clone();
        self.turn = self.turn.wrapping_add(1);
        Some(key)
    }

    /// Takes a row that was read.
    pub(crate) fn on_row(&mut self, key: &Key, row: &Row, now: Instant) {
        if self.excuse.as_ref().is_some_and(|excuse| excuse.key == *key && excuse.stall.is_overcome_in(row)) {
            self.end_excuse(now);
        }
        let Some(case) = self.cases.get(key).filter(|case| case.stage == Stage::Gone) else { return };
        let stall = case.stall.clone();
        let mut declined_until = now + MIN_PENALTY;
        if stall.is_overcome_in(row) {
            if self.counts_from(case) <= now {
                let handler_failed_at = stall.cause.is_handler().then_some(case.since);
                declined_until = self.punish(key, &stall, handler_failed_at, now);
            }
        } else if stall.is_shared_in(row) && !self.is_distrusted() {
            self.excuse(key, &stall, now);
        } else if row.position == stall.row.position {
            return;
        }
        if let Some(case) = self.cases.get_mut(key) {
            case.stage = Stage::Decided;
            case.expires_at = declined_until;
        }
    }

    /// Brings the findings up to date, and returns whether they have changed.
    pub(crate) fn on_tick(&mut self, now: Instant) -> bool {
        self.cases.retain(|_, case| now < case.expires_at);
        self.penalty.take_if(|penalty| now >= penalty.ends_at + FORGOTTEN_AFTER);
        if self.needed_since.is_some_and(|since| now >= since + COMMON_CAUSE_AFTER)
            && let Some(penalty) = &mut self.penalty
        {
            penalty.ends_at = penalty.ends_at.min(now);
        }
        self.choose_offers(now);
        let is_failing = |case: &Case| {
            case.stage != Stage::Decided
                && self.is_own(case)
                && self.has_committed_nothing(case)
                && now >= self.counts_from(case) + DECLINE_AFTER
        };
        if self.cases.values().any(is_failing) {
            self.declines_until = Some(now + RECOVERY);
        }
        let findings = Findings { on_replica: self.judge_replica(now), on_leases: self.judge_leases() };
        let has_changed = findings != self.findings;
        self.findings = findings;
        has_changed
    }

    fn choose_offers(&mut self, now: Instant) {
        let is_due = |case: &Case| {
            matches!(case.stage, Stage::Held | Stage::Offered)
                && self.is_own(case)
                && now >= self.counts_from(case) + HAND_OVER_AFTER
                && (self.has_committed_nothing(case) || case.stall.time_without_progress >= MOVE_STALL_AFTER)
        };
        let due = self.cases.iter().filter(|(_, case)| is_due(case));
        let (mut of_idle_handler, others): (Vec<_>, Vec<_>) =
            due.partition(|(_, case)| self.has_committed_nothing(case));
        of_idle_handler.sort_by_key(|(_, case)| case.since);
        of_idle_handler.truncate(MAX_OFFERS);
        let offered: BTreeSet<_> =
            of_idle_handler.into_iter().chain(others).map(|(key, _)| key.clone()).collect();
        for (key, case) in &mut self.cases {
            if matches!(case.stage, Stage::Held | Stage::Offered) {
                case.stage = if offered.contains(key) { Stage::Offered } else { Stage::Held };
            }
        }
    }

    fn judge_replica(&self, now: Instant) -> Vec<Verdict> {
        let mut findings = Vec::new();
        if let Some(Penalty { ends_at, cause, .. }) = &self.penalty
            && now < *ends_at
        {
            findings.push(if self.is_distrusted() {
                Verdict::Unfit(Fault::Dependency, cause.clone())
            } else {
                Verdict::Quarantined(cause.clone())
            });
        }
        if self.declines_until.is_some_and(|until| now < until) {
            findings.push(Verdict::Declining("the handler of a consumer has been failing".into()));
        }
        findings
    }

    fn judge_leases(&self) -> BTreeMap<Option<LeaseName>, Vec<Verdict>> {
        let mut findings = BTreeMap::<_, Vec<_>>::new();
        for (Key { consumer, source }, Case { stall, stage, .. }) in &self.cases {
            let cause = |verb| format!("its consumer {consumer} {verb} in {source} ({})", stall.error).into();
            let finding = match stage {
                Stage::Held => continue,
                Stage::Offered => Verdict::Stalled(cause("is stalled")),
                Stage::Gone | Stage::Decided => Verdict::Declining(cause("has stalled")),
            };
            findings.entry(stall.lease.clone()).or_default().push(finding);
        }
        findings
    }

    /// Begins a penalty unless one lasts, and returns its end. The other stalls that have gone count as part of it.
    fn punish(
        &mut self,
        key: &Key,
        stall: &Stall,
        handler_failed_at: Option<Instant>,
        now: Instant,
    ) -> Instant {
        let penalty = match self.penalty.take() {
            Some(penalty) if now < penalty.ends_at => penalty,
            last => {
                let length = next_penalty(last.map_or(Duration::ZERO, |last| last.length));
                let Key { consumer, source } = key;
                let cause = format!(
                    "its consumer {consumer} has stalled in {source}, where another replica went on ({})",
                    stall.error
                );
                Penalty { length, ends_at: now + length, handler_failed_at, cause: cause.into() }
            }
        };
        let ends_at = self.penalty.insert(penalty).ends_at;
        for case in self.cases.values_mut().filter(|case| case.stage == Stage::Gone) {
            case.stage = Stage::Decided;
            case.expires_at = ends_at;
        }
        ends_at
    }

    fn excuse(&mut self, key: &Key, stall: &Stall, now: Instant) {
        if stall.cause.is_handler() && !self.is_distrusted() {
            self.excuse = Some(Excuse { key: key.clone(), stall: stall.clone(), ends_at: now + EXCUSE });
        }
    }

    fn end_excuse(&mut self, now: Instant) {
        if let Some(excuse) = &mut self.excuse {
            excuse.ends_at = excuse.ends_at.min(now);
        }
    }

    /// Returns from when the stall counts, which is in the future while it is excused.
    fn counts_from(&self, case: &Case) -> Instant {
        match &self.excuse {
            Some(excuse) if case.stall.cause.is_handler() => case.since.max(excuse.ends_at),
            _ => case.since,
        }
    }

    /// Returns whether the stall may be this replica's fault.
    fn is_own(&self, case: &Case) -> bool {
        !case.stall.is_shared_in(&case.stall.row) || (case.stall.cause.is_handler() && self.is_distrusted())
    }

    /// Returns whether the stall is the handler's, and no commit has shown since that the handler works here.
    fn has_committed_nothing(&self, case: &Case) -> bool {
        case.stall.cause.is_handler() && self.committed_at.is_none_or(|at| at <= case.since)
    }

    /// Returns whether the handler has committed nothing since the stall for which it was last punished.
    fn is_distrusted(&self) -> bool {
        let failed_at = self.penalty.as_ref().and_then(|penalty| penalty.handler_failed_at);
        failed_at.is_some_and(|failed_at| self.committed_at.is_none_or(|at| at <= failed_at))
    }
}
