//! Reads a schedule's ledger for its actor, and makes the changes that need no lease.
//!
//! The *ledger* is the store's record of which slots (due times) were run, and of the definition that is in
//! force for all replicas. Any replica may make these changes to it:
//!
//! * Put its own *deploy*, which is its definition and the version of its job, in force. It does so if its own
//!   is newer, or if the other one is *abandoned*, which means that all of its replicas are gone.
//! * *Retire* the schedule, which records that it was removed on purpose, or undo a retirement.
//! * Record that an overdue slot was reported, so that only one replica reports it.
//!
//! A deploy is newer if its revision is higher. Among equal revisions, the ledger's order of deploys decides,
//! and one that the ledger does not know is the newest when its replica starts. An older deploy may stand in
//! for a newer one without much proof, because a replica with the newer one takes over again at its next read.

use super::{
    Failure, roster,
    settings::{FIRST_LANE, Settings, lease_name},
    versions,
};
use crate::observe::telemetry;
use leasehold_core::{
    LeaseState, StoreError, Verb,
    internal::{Deploy, sync::spawn},
    schedule::{Definition, LATE, Ledger, Slot, SlotReport, StoredLedger},
};
use std::{sync::Arc, time::Duration};

/// The shortest back-off between attempts to record a retirement.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
/// The longest back-off between those attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// The result of reading the ledger.
#[derive(Debug)]
pub(crate) struct LedgerRead {
    pub(super) ledger: StoredLedger,
    /// The definition that this replica has just replaced with its own.
    pub(super) displaced: Option<Definition>,
    /// Whether another deploy is in force, and all its replicas are gone.
    pub(super) is_abandoned: bool,
}

/// Whether other replicas run the schedule. This is looked up only if a first read finds it retired.
#[derive(Clone, Copy)]
enum Peers {
    Unknown,
    MaybeAlive,
    Gone,
}

/// What [`Reconciler::apply`] has done to the ledger.
enum Reconciliation {
    /// Nothing yet: the caller must look up the [`Peers`], and try again.
    NeedsPeers,
    Done(Changes),
}

/// The changes that must be reported once the ledger is written.
#[derive(Default)]
struct Changes {
    /// The definition that was replaced.
    displaced: Option<Definition>,
    /// The overdue slot that this replica has undertaken to report.
    overdue: Option<Slot>,
}

/// Brings a ledger in line with what this replica knows. See [`read_ledger`] for the inputs.
struct Reconciler<'a> {
    settings: &'a Settings,
    is_first_read: bool,
    last_own_progress: Option<Slot>,
    abandoned: Option<Deploy>,
    /// A newer deploy that had no replica when this one started.
    absent: Option<Deploy>,
    peers: Peers,
}

impl Reconciler<'_> {
    /// Edits `ledger`. Also returns the reports of the slots that the edit skips.
    fn apply(&self, ledger: &mut Ledger, now: Slot) -> (Reconciliation, Vec<SlotReport>) {
        let settings = self.settings;
        // A replica that is stopping changes nothing, or it could undo its own retirement.
        if *settings.ending.borrow() {
            return (Reconciliation::Done(Changes::default()), Vec::new());
        }

        // This replica runs the schedule, which ends any retirement. Slots up to `retired_until` count as
        // never due.
        let retired_until = match self.peers {
            Peers::Unknown if self.is_first_read && ledger.retired_at().is_some() => {
                return (Reconciliation::NeedsPeers, Vec::new());
            }
            Peers::Unknown => None,
            // Leave recent slots due: a peer that has not seen the retirement may be about to run one.
            Peers::MaybeAlive => Some(earliest_on_time(now)),
            Peers::Gone => Some(now),
        };
        let mut reports = ledger.reinstate(retired_until);

        let is_from_backup = self.last_own_progress.is_some_and(|progress| ledger.through < progress);
        let (displaced, skipped) = self.apply_deploy(ledger, self.is_first_read || is_from_backup, now);
        reports.extend(skipped);

        let overdue = if settings.on_failure.is_some() {
            ledger.report_overdue(&settings.ctx.replica, now)
        } else {
            None
        };
        (Reconciliation::Done(Changes { displaced, overdue }), reports)
    }

    /// Puts this replica's deploy in force if it is newer, or if the other one has no replicas. Otherwise only
    /// [sweeps](Ledger::sweep) the ledger. With `is_arriving`, a deploy that the ledger does not know is new.
    ///
    /// Returns the replaced definition, if any, and the reports of skipped slots.
    fn apply_deploy(
        &self,
        ledger: &mut Ledger,
        is_arriving: bool,
        now: Slot,
    ) -> (Option<Definition>, Vec<SlotReport>) {
        let local = self.settings.definition();
        let deploy = self.settings.deploy();
        if self.settings.is_in_force(ledger) {
            ledger.record_deploy(deploy, now);
            return (None, ledger.sweep(now));
        }

        let other = ledger.deploy();
        let wins_tie = match ledger.deploy_age(deploy) {
            Some(age) => ledger.deploy_age(other).is_some_and(|other_age| age < other_age),
            None => is_arriving,
        };
        let revision = ledger.definition.revision;
        let is_newer = local.revision > revision || (local.revision == revision && wins_tie);
        let from = if self.abandoned == Some(other) {
            // Start early enough to run the slot at which this replica found the definition abandoned.
            let recent = earliest_on_time(now).max(ledger.through);
            // The new definition applies after `from`, so that must be one second before the slot.
            local.timetable.latest(recent, now).map_or(now, |slot| slot.plus(-1))
        } else if is_newer || self.absent == Some(other) {
            now
        } else {
            return (None, ledger.sweep(now));
        };
        let displaced = ledger.definition.clone();
        ledger.record_deploy(deploy, now);
        (Some(displaced), ledger.redefine(local, from))
    }
}

/// Returns the earliest slot that could begin at `now` without counting as missed.
fn earliest_on_time(now: Slot) -> Slot {
    now.plus(-LATE.as_secs().cast_signed())
}

/// Reads and updates the ledger, and creates it if there is none.
///
/// Also announces this replica's job version, compares it with that of the definition in force, and passes an
/// overdue slot to the user's `on_failure` hook.
///
/// * `is_first_read` is set until a read has succeeded.
/// * `last_own_progress` is the last decided slot that was seen under this replica's definition. A ledger
///   that is behind it was restored from a backup, and gets the definition again as on the first read.
/// * `maybe_abandoned` is a deploy that an earlier read found abandoned. It is replaced if it still is.
pub(super) async fn read_ledger(
    settings: &Settings,
    is_first_read: bool,
    last_own_progress: Option<Slot>,
    maybe_abandoned: Option<Deploy>,
) -> Result<LedgerRead, StoreError> {
    let local = settings.definition();
    // Announce the job version first, so that a replica that sees this definition also finds the version.
    versions::announce(settings).await;
    let mut abandoned = None;
    if maybe_abandoned.is_some()
        && let Some(StoredLedger { ledger, .. }) = settings.read().await?
        && maybe_abandoned == Some(ledger.deploy())
        && are_replicas_gone(settings, &ledger).await
    {
        abandoned = maybe_abandoned;
    }

    let mut reconciler = Reconciler {
        settings,
        is_first_read,
        last_own_progress,
        abandoned,
        absent: None,
        peers: Peers::Unknown,
    };
    let (displaced, stored) = loop {
        let decide = |ledger: &mut Ledger, now| reconciler.apply(ledger, now);
        let (reconciliation, stored) =
            settings.with_timeout(Verb::ReadSchedule, settings.change(None, None, decide)).await?;
        match reconciliation {
            Reconciliation::Done(Changes { displaced, overdue }) => {
                if let Some(slot) = overdue {
                    settings.report_failure(Failure::Overdue { slot });
                }
                // A rollback that finds the newer replicas stopped takes effect at once.
                let ledger = &stored.ledger;
                let has_lost_tie = is_first_read && reconciler.absent.is_none() && is_tie(settings, ledger);
                if !has_lost_tie || !roster::is_abandoned(settings, ledger, false).await {
                    break (displaced, stored);
                }
                reconciler.absent = Some(ledger.deploy());
            }
            Reconciliation::NeedsPeers => {
                let may_have_peers = roster::may_have_replicas(settings, &stored.ledger.definition).await;
                reconciler.peers = if may_have_peers { Peers::MaybeAlive } else { Peers::Gone };
            }
        }
    };

    if let Some(old_definition) = &displaced {
        telemetry::definition_replaced(&settings.name, local, old_definition);
    }

    versions::compare(settings, &stored.ledger.definition).await?;
    let is_abandoned =
        !settings.is_in_force(&stored.ledger) && are_replicas_gone(settings, &stored.ledger).await;
    Ok(LedgerRead { ledger: stored, displaced, is_abandoned })
}

/// Returns whether another deploy with this replica's revision is in force.
fn is_tie(settings: &Settings, ledger: &Ledger) -> bool {
    ledger.definition.revision == settings.definition().revision && !settings.is_in_force(ledger)
}

/// Returns whether the schedule is *blocked*: a slot is overdue, but this replica may not run it, because the
/// definition in force may belong to another version of the job.
pub(super) fn is_blocked(settings: &Settings, ledger: &Ledger) -> bool {
    versions::is_outdated(settings, ledger) && ledger.overdue(settings.now()).is_some()
}

/// Returns whether the deploy in force is abandoned.
///
/// An empty list of its replicas normally proves nothing, because the store may have lost it. It is accepted
/// if `ledger` is [blocked](is_blocked), or if it knows both deploys, so that the newer one can return.
async fn are_replicas_gone(settings: &Settings, ledger: &Ledger) -> bool {
    let is_tie = is_tie(settings, ledger);
    let is_ordered = is_tie && ledger.deploy_age(settings.deploy()).is_some();
    let needs_marker = !is_ordered && !is_blocked(settings, ledger);
    roster::is_abandoned(settings, ledger, needs_marker).await
        || (is_tie && versions::is_outdated(settings, ledger) && is_work_left(settings, ledger).await)
}

/// Returns whether a run is unfinished or overdue, although no replica holds its lease. A killed replica stays
/// on the list for hours, and the job must not wait for that. Returns `false` if the store fails.
async fn is_work_left(settings: &Settings, ledger: &Ledger) -> bool {
    let now = settings.now();
    let lane = match ledger.outlook(now).under_way.first() {
        Some(lane) => *lane,
        None if ledger.overdue(now).is_some() => FIRST_LANE,
        None => return false,
    };
    let Ok(lease) = lease_name(&settings.name, lane) else { return false };
    let Ok(record) = settings.ctx.store.inspect(&lease).await else { return false };
    match record.state {
        LeaseState::Held { remaining, .. } | LeaseState::Reserved { remaining, .. } => remaining.is_zero(),
        LeaseState::Vacant => true,
    }
}

/// Records the retirement. If the store fails, a task goes on trying for as long as the node lives, so that
/// stopping the schedule does not wait for the end of an outage.
pub(super) async fn retire(settings: Arc<Settings>) {
    let Err(error) = mark_retired(&settings).await else { return };
    tracing::warn!(
        target: "leasehold::schedule::reading",
        schedule = %settings.name, %error,
        "the removal of the schedule is not recorded yet; retrying"
    );
    spawn(async move {
        let mut pauses = settings.ctx.store.pauses(MIN_BACKOFF, MAX_BACKOFF);
        let retry = async {
            loop {
                pauses.pause().await;
                if mark_retired(&settings).await.is_ok() {
                    break;
                }
            }
        };
        // The messenger actor lives as long as the node, so its end is the signal to stop retrying.
        let messenger = settings.ctx.messenger.get_cell();
        tokio::select! {
            biased;
            _ = messenger.wait(None) => {
                tracing::warn!(
                    target: "leasehold::schedule::reading",
                    schedule = %settings.name,
                    "the removal of the schedule was not recorded, so its slots count as missed"
                );
            }
            () = retry => {}
        }
    });
}

/// Marks the schedule as retired, and notifies its replicas. Any that still runs it removes the mark,
/// including a new schedule of that name on this node.
async fn mark_retired(settings: &Settings) -> Result<(), StoreError> {
    let mark = |ledger: &mut Ledger, now| (ledger.retire(&settings.ctx.replica, now), Vec::new());
    let ((), stored) = settings.with_timeout(Verb::WriteSchedule, settings.change(None, None, mark)).await?;
    roster::notify(settings, &stored.ledger.definition).await;
    Ok(())
}
