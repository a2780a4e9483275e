//! Tracks which group of shards serves a kind, and moves the kind between groups during a rolling deploy.
//!
//! A *kind* is all entities of one type. *Rivals* are the other groups that could serve it. A group is
//! *unfit* if its replicas cannot be called, or cannot use the database.
//!
//! A group that has lost its kind is *retired*. It keeps its leases, so that it can tell its callers where
//! the kind is. If the group that has the kind is less fit to serve, a retired group takes the kind back.
//! None of this is needed for safety: fencing in the database lets only one group commit.

mod comeback;
mod formers;
mod rename_detector;
mod start;

pub(crate) use start::{Applicant, Takeover};

use super::{Kind, Shard, lease_store::Scope};
use crate::{
    StorageError, TARGET,
    commit::{failure_log::FailureLog, health::Check, upkeep::Upkeep},
    database::{
        Database, Fault, group_of,
        rename::{kinds_of, unfinished_command},
    },
    error::truncate_error,
    lock,
};
use comeback::TakeoverPolicy;
use formers::FormerGroups;
use futures_util::future::join_all;
use leasehold_runtime::{StoreHandle, shards::Layout};
use leasehold_service::{
    Reason,
    extension::successor::{self, Fitness},
};
use rename_detector::RenameDetector;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::sleep;

/// How often a kind is checked. An idle replica and its subscribers learn of a replacement or a restore only
/// after this time.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A group with members loses its kind only if this many checks in a row find it less fit. One check would
/// not do: a new member counts as unfit for a moment, and the groups do not recover from a common outage at
/// the same time.
const CHECKS_TO_TAKE_BACK: u32 = 3;
/// Used instead of [`CHECKS_TO_TAKE_BACK`] by a replacing group that was unfit when it last had work.
///
/// The count is higher because both groups may share a fault that appears only under load, which would make
/// the kind flap between them. It is still finite (about 40 s), because the group may have recovered, and
/// invariant I19 in `docs/invariants.md` bounds the time until all work is served again.
const CHECKS_AFTER_OWN_FAULT: u32 = 20;

/// A kind's row in the `assignment` table, from the point of view of one group.
enum Assignment {
    ThisGroup,
    /// A group with another name or shard count has the kind.
    Other(Layout),
    /// No group has the kind. It is new, or a restore has removed it.
    Missing,
    /// The group cannot serve the kind until an operator acts. The text has the cause and the remedy.
    Blocked(String),
}

impl Assignment {
    /// Reads the assignment of `kind`. A group that has only other kinds is [`Blocked`](Self::Blocked).
    async fn read(database: &dyn Database, kind: &str, this_group: &Layout) -> Result<Self, Fault> {
        let assignment = match group_of(database, kind).await? {
            Some(group) => Self::of(kind, &group.name, group.shard_count, this_group),
            None => Self::Missing,
        };
        // Earlier releases could give a group two kinds. So a kind that this group already has skips the
        // check below, and goes on working.
        if matches!(assignment, Self::ThisGroup | Self::Blocked(_)) {
            return Ok(assignment);
        }
        let group = this_group.name();
        let kinds = kinds_of(database, group.as_str()).await?;
        let Some(other) = kinds.iter().find(|other| *other != kind) else { return Ok(assignment) };
        Ok(Self::Blocked(format!(
            "the group `{group}` is there to serve the kind `{other}`, not `{kind}`: \
             give each kind a group of its own. If you are changing `KIND`, stop the group, \
             and run `leasehold entity rename {other} {kind}`. \
             If you have renamed `{kind}` already, this program is outdated"
        )))
    }

    /// Interprets a row of the table, which assigns `kind` to `group` with `count` shards.
    fn of(kind: &str, group: &str, count: u32, this_group: &Layout) -> Self {
        if let Some(command) = unfinished_command(group) {
            return Self::Blocked(format!(
                "the kind `{kind}` is being renamed: let `{command}` finish, or repeat it"
            ));
        }
        match Layout::new(group, count) {
            Ok(layout) if layout == *this_group => Self::ThisGroup,
            Ok(layout) => Self::Other(layout),
            Err(error) => {
                Self::Blocked(format!("the kind `{kind}` is assigned to an invalid group: {error}"))
            }
        }
    }
}

impl Kind {
    /// Reads the assignment and [applies](Self::apply_assignment) it, which updates the kind's readiness,
    /// retirement and binding to a lease store. Returns the reason to refuse calls with, if there is one.
    pub(super) async fn check_assignment(&self) -> Result<Option<Reason>, StorageError> {
        let assignment = Assignment::read(&*self.backend.database, &self.name, &self.layout).await?;
        self.apply_assignment(&assignment).await
    }

    /// Updates the kind's readiness and retirement. Also binds an unbound kind to this lease store, if this
    /// group or no group has it. Returns the reason to refuse calls with, or `None` if this group may serve
    /// them.
    async fn apply_assignment(&self, assignment: &Assignment) -> Result<Option<Reason>, StorageError> {
        let scope = Scope::Kind(&self.name);
        let store_check = match assignment {
            Assignment::ThisGroup | Assignment::Missing => self.lease_store.bind(scope).await,
            // Callers cannot follow the kind to a group in another store.
            Assignment::Other(_) => self.lease_store.check(scope).await,
            Assignment::Blocked(why) => Err(StorageError::Config(why.clone())),
        };
        let config_error = match store_check {
            Err(StorageError::Config(why)) => Some(truncate_error(why)),
            Err(error) => return Err(error),
            Ok(()) => None,
        };
        let is_failure = config_error.is_some() || matches!(assignment, Assignment::Missing);
        *lock(&self.unready) = if is_failure { Some(self.readiness.fail()) } else { None };

        let retirement = match (config_error, assignment) {
            (Some(why), _) => Some(Reason::Database(why)),
            (None, Assignment::Other(group)) => Some(self.refusal_for(group)),
            (None, _) => None,
        };
        let before = std::mem::replace(&mut *lock(&self.retirement), retirement.clone());
        match &retirement {
            _ if before == retirement => {}
            Some(reason @ Reason::Layout(_)) => {
                tracing::info!(target: TARGET, %reason, "this replica redirects its callers");
            }
            Some(error) => {
                tracing::error!(target: TARGET, %error, "this replica refuses all calls to these entities");
            }
            None => {}
        }
        Ok(retirement)
    }

    /// Builds the refusal that redirects a caller to `serving_group`.
    fn refusal_for(&self, serving_group: &Layout) -> Reason {
        let remark = format!(" for the entities of the kind `{}`", self.name);
        successor::refusal(serving_group, self.layout.name(), &remark)
    }

    /// Retires the kind if the database is unusable, and the store names a successor group. Returns whether
    /// it has retired the kind.
    async fn retire_if_announced(&self) -> bool {
        if !self.backend.health.is_unfit() {
            return false;
        }
        let Ok(Some(serving_group)) = successor::read(self.node.store_handle(), &self.layout).await else {
            return false;
        };
        let reason = self.refusal_for(&serving_group);
        *lock(&self.retirement) = Some(reason.clone());
        self.update_shards(Some(&reason));
        true
    }

    /// Returns the fitness of `other` if it is lower than this group's.
    ///
    /// Returns `None` if either fitness cannot be read, or if they are equal. The kind therefore does not
    /// move just because the store has lost the members of both groups.
    async fn lower_fitness_of(&self, other: &Layout) -> Option<Fitness> {
        let store = self.node.store_handle();
        let other_fitness = successor::fitness(store, other).await.ok()?;
        if other_fitness == Fitness::Fit {
            return None;
        }
        let own_fitness = successor::fitness(store, &self.layout).await.ok()?;
        if other_fitness < own_fitness { Some(other_fitness) } else { None }
    }

    /// Adds the replicas of the rival groups to this replica's reachability checks. Otherwise nobody would
    /// check the only replica of a group.
    async fn update_rival_peers(&self, serving_group: Option<&Layout>, formers: &FormerGroups) {
        let rivals: Vec<_> = match serving_group {
            Some(serving_group) if *serving_group != self.layout => vec![serving_group.clone()],
            _ => self.settings.former_groups().into_iter().chain(formers.rivals().cloned()).collect(),
        };
        let mut replicas = Vec::new();
        for group in &rivals {
            let Ok(members) = successor::members(self.node.store_handle(), group).await else { return };
            replicas.extend(members);
        }
        self.rivals.set(&self.replica, &replicas);
    }

    fn replaces(&self, other: &Layout) -> bool {
        self.settings.replacing.iter().any(|name| name == other.name().as_str())
    }

    /// Reports this check to `takeover_policy`. Takes the kind from `serving_group` if the policy says so,
    /// and this group replaces that one.
    async fn take_over_if_due(
        &self,
        takeover_policy: &mut TakeoverPolicy,
        serving_group: &Layout,
        failures: &mut FailureLog,
    ) {
        if self.settings.replacing.is_empty() {
            return;
        }
        let is_group_fit = is_fit(self.node.store_handle(), &self.layout).await;
        if !is_group_fit {
            takeover_policy.on_unfit();
        }
        let from = serving_group.name().as_str();
        let has_kind = *serving_group == self.layout;
        let is_ready = is_group_fit && !self.network_health.is_unproven();
        let is_due = takeover_policy.on_check(has_kind, is_ready);
        if is_due && self.replaces(serving_group) {
            tracing::info!(
                target: TARGET, kind = &*self.name, group = %self.layout.name(), from,
                "this group is now fit to serve, and takes its entities"
            );
            // After a failure, the next check tries again.
            self.take_from(serving_group, failures).await;
        }
    }

    /// Tries to assign the kind to this group. Returns whether the request has succeeded.
    async fn take_from(&self, other: &Layout, failures: &mut FailureLog) -> bool {
        let result =
            self.backend.database.assign(&self.name, &self.layout, Some(other.name().as_str())).await;
        failures.record("taking a kind from another group", result.map_err(|fault| fault.why)).is_some()
    }

    /// How many consecutive checks must find `other` less fit before this group takes the kind from it.
    fn checks_to_take_back(&self, other: &Layout, takeover_policy: &TakeoverPolicy) -> u32 {
        let has_failed_before = takeover_policy.has_lost_by_fault() && self.replaces(other);
        if has_failed_before { CHECKS_AFTER_OWN_FAULT } else { CHECKS_TO_TAKE_BACK }
    }

    /// Tries to assign the kind to this group again. `true` means only that the request succeeded; the next
    /// check reads which group has the kind.
    async fn take_back_from(&self, other: &Layout, failures: &mut FailureLog) -> bool {
        tracing::warn!(
            target: TARGET, kind = &*self.name, group = %self.layout.name(), from = %other.name(),
            "the group of these entities has no replica left that is fit to serve, so this group takes them back"
        );
        self.take_from(other, failures).await
    }

    /// Applies the kind's retirement to the shards that this replica leads. A shard's retirement cannot be
    /// changed or undone. If it no longer applies, the shard's term is ended, so that the next term starts
    /// afresh.
    fn update_shards(&self, retirement: Option<&Reason>) {
        for shard in self.led_shards() {
            match (shard.outlet.retirement(), retirement) {
                (None, Some(reason)) => shard.retire(reason.clone()),
                (current, new) if current != new => {
                    shard.fail("the group of its kind has changed again".into());
                }
                _ => {}
            }
        }
    }
}

/// Ends the term of each shard with subscribers whose commits the database has lost, as after a restore.
async fn verify_subscribed(shards: &[Arc<Shard>]) {
    let subscribed = shards.iter().filter(|shard| shard.outlet.has_subscribers());
    join_all(subscribed.map(|shard| shard.verify_commits())).await;
}

async fn is_fit(store: &StoreHandle, group: &Layout) -> bool {
    matches!(successor::fitness(store, group).await, Ok(Fitness::Fit))
}

/// Checks the assignment regularly until the kind is dropped. Each check updates the retirement of the
/// shards, takes the kind over or back if that is due, and announces which group serves it.
///
/// This is needed even without calls, because subscribers must learn that their events go elsewhere, or were
/// undone by a restore.
pub(super) async fn follow(kind: Weak<Kind>, takeover: Takeover, check: Check) {
    let mut upkeep = Upkeep::new(check);
    let mut formers = FormerGroups::default();
    let Some(mut rename_detector) = kind.upgrade().map(|kind| RenameDetector::of(&kind)) else { return };
    let mut pause = CHECK_EVERY;
    let mut less_fit_streak = 0;
    let mut takeover_policy = TakeoverPolicy::new(takeover);
    let mut binding_failures = FailureLog::default();
    let mut takeover_failures = FailureLog::default();
    loop {
        sleep(pause).await;
        pause = CHECK_EVERY;
        // The streak is reset, unless this check extends it below.
        let previous_streak = std::mem::take(&mut less_fit_streak);
        let Some(kind) = kind.upgrade() else { return };
        let database = &*kind.backend.database;
        let read = Assignment::read(database, &kind.name, &kind.layout);
        let Some(assignment) = upkeep.run(database, read).await else {
            takeover_policy.on_unfit();
            let has_retired = kind.retire_if_announced().await;
            if has_retired {
                formers.announce_successor(None, &kind).await;
            }
            continue;
        };
        let result = kind.apply_assignment(&assignment).await;
        let Some(retirement) = binding_failures.record("checking the store of a kind", result) else {
            continue;
        };
        kind.update_shards(retirement.as_ref());
        let shards = kind.led_shards();
        verify_subscribed(&shards).await;

        // The group that serves the kind now, if callers can use it.
        let serving_group = match (&assignment, &retirement) {
            (Assignment::ThisGroup, None) => Some(&kind.layout),
            (Assignment::Other(other), Some(Reason::Layout(_))) => Some(other),
            _ => None,
        };
        if let Some(other) = serving_group
            && *other != kind.layout
            && let Some(fitness) = kind.lower_fitness_of(other).await
        {
            formers.add_rival(other);
            less_fit_streak = previous_streak + 1;
            let required_streak = kind.checks_to_take_back(other, &takeover_policy);
            let should_take_back = fitness == Fitness::Absent || less_fit_streak >= required_streak;
            if should_take_back {
                let has_succeeded = kind.take_back_from(other, &mut takeover_failures).await;
                if has_succeeded {
                    // Check again at once, because calls are waiting.
                    pause = Duration::ZERO;
                    continue;
                }
            }
        }
        if let Some(serving_group) = serving_group {
            kind.take_over_if_due(&mut takeover_policy, serving_group, &mut takeover_failures).await;
        }
        if serving_group == Some(&kind.layout) {
            formers.find_rivals(&kind).await;
        }
        formers.announce_successor(serving_group, &kind).await;
        kind.update_rival_peers(serving_group, &formers).await;
        rename_detector.check_if_due(&kind).await;
    }
}
