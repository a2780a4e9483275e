//! Reads a schedule's ledger for its actor, and makes the changes that need no lease.
//!
//! The *ledger* is the store's record of which slots (due times) were run, and of the definition that is in
//! force for all replicas. Any replica may make these changes to it:
//!
//! * Put its own definition in force, if that is newer, or if the other one is *abandoned*, which means that
//!   all of its replicas are gone.
//! * *Retire* the schedule, which records that it was removed on purpose, or undo a retirement.
//! * Record that an overdue slot was reported, so that only one replica reports it.

use super::{Failure, roster, settings::Settings, versions};
use crate::observe::telemetry;
use leasehold_core::{
    StoreError, Verb,
    schedule::{Definition, LATE, Ledger, Slot, SlotReport, StoredLedger},
    sync::spawn,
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
    /// Whether another definition is in force, and all its replicas are gone.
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
    abandoned: Option<Definition>,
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
        let wins_ties = self.is_first_read || is_from_backup;
        let (displaced, skipped) =
            apply_definition(ledger, settings.definition(), wins_ties, self.abandoned.as_ref(), now);
        reports.extend(skipped);

        let overdue = if settings.on_failure.is_some() {
            ledger.report_overdue(&settings.ctx.replica, now)
        } else {
            None
        };
        (Reconciliation::Done(Changes { displaced, overdue }), reports)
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
/// * `is_first_read` is set until a read has succeeded. Among equal revisions, the replica that started last
///   wins.
/// * `last_own_progress` is the last decided slot that was seen under this replica's definition. A ledger
///   that is behind it was restored from a backup, and gets the definition again as on the first read.
/// * `maybe_abandoned` is a definition that an earlier read found abandoned. It is replaced if it still is.
pub(super) async fn read_ledger(
    settings: &Settings,
    is_first_read: bool,
    last_own_progress: Option<Slot>,
    maybe_abandoned: Option<Definition>,
) -> Result<LedgerRead, StoreError> {
    let local = settings.definition();
    // Announce the job version first, so that a replica that sees this definition also finds the version.
    versions::announce(settings).await;
    let abandoned = match maybe_abandoned {
        Some(other) if are_replicas_gone(settings, &other, &settings.fallback_ledger()).await => Some(other),
        _ => None,
    };

    let mut reconciler =
        Reconciler { settings, is_first_read, last_own_progress, abandoned, peers: Peers::Unknown };
    let (Changes { displaced, overdue }, stored) = loop {
        let decide = |ledger: &mut Ledger, now| reconciler.apply(ledger, now);
        let (reconciliation, stored) =
            settings.with_timeout(Verb::ReadSchedule, settings.change(None, None, decide)).await?;
        match reconciliation {
            Reconciliation::Done(changes) => break (changes, stored),
            Reconciliation::NeedsPeers => {
                let may_have_peers = roster::may_have_replicas(settings, &stored.ledger.definition).await;
                reconciler.peers = if may_have_peers { Peers::MaybeAlive } else { Peers::Gone };
            }
        }
    };

    if let Some(slot) = overdue {
        settings.report_failure(Failure::Overdue { slot });
    }
    if let Some(old_definition) = &displaced {
        telemetry::definition_replaced(&settings.name, local, old_definition);
    }

    let in_force = &stored.ledger.definition;
    versions::compare(settings, in_force).await?;
    let is_abandoned = in_force != local && are_replicas_gone(settings, in_force, &stored.ledger).await;
    Ok(LedgerRead { ledger: stored, displaced, is_abandoned })
}

/// Returns whether the schedule is *stalled*: a slot is overdue, but this replica may not run it, because the
/// definition in force may belong to another version of the job.
pub(super) fn is_stalled(settings: &Settings, ledger: &Ledger) -> bool {
    versions::is_outdated(settings, &ledger.definition) && ledger.overdue(settings.now()).is_some()
}

/// Returns whether `definition` is abandoned. An empty list of its replicas normally proves nothing, because
/// the store may have lost it, but is accepted if `ledger` is [stalled](is_stalled).
async fn are_replicas_gone(settings: &Settings, definition: &Definition, ledger: &Ledger) -> bool {
    roster::is_abandoned(settings, definition, is_stalled(settings, ledger)).await
}

/// Puts `local` in force if the ledger's definition is `abandoned` or has a lower revision. With `wins_ties`,
/// an equal revision is enough. Otherwise only [sweeps](Ledger::sweep) the ledger.
///
/// Returns the replaced definition, if any, and the reports of skipped slots.
fn apply_definition(
    ledger: &mut Ledger,
    local: &Definition,
    wins_ties: bool,
    abandoned: Option<&Definition>,
    now: Slot,
) -> (Option<Definition>, Vec<SlotReport>) {
    let other = ledger.definition.clone();
    let is_tie = local.revision == other.revision && *local != other;
    if abandoned == Some(&other) {
        // Start early enough to run the slot at which this replica found the definition abandoned.
        let recent = earliest_on_time(now).max(ledger.through);
        // The new definition applies after `from`, so that must be one second before the slot.
        let from = local.timetable.latest(recent, now).map_or(now, |slot| slot.plus(-1));
        (Some(other), ledger.redefine(local, from))
    } else if local.revision > other.revision || (wins_ties && is_tie) {
        (Some(other), ledger.redefine(local, now))
    } else {
        (None, ledger.sweep(now))
    }
}

/// Records the retirement. If the store fails, a task goes on trying for as long as the node lives, so that
/// stopping the schedule does not wait for the end of an outage.
pub(super) async fn retire(settings: Arc<Settings>) {
    let Err(error) = mark_retired(&settings).await else { return };
    tracing::warn!(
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
