//! `run`: holds a lease while a command runs, then exits with the command's status.
//!
//! With `--limit`, the name is a semaphore, and the command holds one of its *places*, the leases
//! `NAME/place/N`. With `--shared`, it holds the lease together with other *sharers*, as under a read lock.

use super::{command_runner, reaper_and_signals, validate_timing_and_warn};
use crate::{
    ancestor,
    cli::{Common, Run, Sharing, Waiting},
    closing,
    duty::RunOutcome,
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::{self, Signals},
    supervise::Passing,
    systemd,
};
use leasehold::{ConfigError, Finished, HoldError, LeaseName};
use leasehold_core::{Claim, Defeat, LostCause, Obstacle, Release};
use rustix::process::Signal;
use std::{
    convert::Infallible,
    future::Future,
    io::IsTerminal,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The library's limit on how many leases can be held together. It is checked here too, so that the usage
/// error is reported without waiting for the store.
const MAX_NAMES: usize = 64;
/// How long a wait for a lease lasts before it is reported.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// How long after the report of a wait it is checked for a deadlock.
const DEADLOCK_WARNING_DELAY: Duration = Duration::from_secs(8);

/// Acquires the leases or a place, runs the command, and releases what it has acquired.
pub(super) async fn run(run: Run, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    let Run { limit, sharing, holding: lease_options, waiting, lost, command } = run;
    let timing = validate_timing_and_warn(&lease_options)?;
    let mut names = sharing.others();
    names.insert(lease_options.name.clone());
    let names = Vec::from_iter(names);
    if names.len() > MAX_NAMES {
        say::note(ConfigError::TooManyNames { names: names.len(), max: MAX_NAMES });
        return Err(Exit::Usage);
    }

    // Both signal listeners exist from the start, so that no signal is lost between waiting and running.
    let (reaper, mut signals) = reaper_and_signals()?;
    let mut command_signals = Signals::listen().map_err(|_| Exit::Internal)?;
    let store_wait = Some(waiting.wait.unwrap_or_default());
    let open_start = tokio::time::Instant::now();
    let session = Session::open_when_available(common, store_wait, &mut signals).await?;
    let open_duration = open_start.elapsed();

    refuse_nested_hold(&session, &lease_options.name, &names, limit, &sharing, &waiting).await?;
    let awaited_leases = match limit {
        // The first place stands for the semaphore in reports of a long wait.
        Some(_) => Vec::from_iter(place_lease(&lease_options.name, 0)),
        None => names.clone(),
    };

    let node = session.node(telemetry).await?;
    let mut runner =
        command_runner(&lease_options, &timing, command, &session, &reaper, Passing::All, telemetry)?;
    runner.other_leases.extend(sharing.others());

    let has_started = Arc::new(AtomicBool::new(false));
    let started_flag = has_started.clone();
    let work = move |place: Option<u32>, term| async move {
        started_flag.store(true, Ordering::Relaxed);
        if let Some(place) = place {
            runner = runner.with_env("LEASEHOLD_PLACE", place.to_string());
        }
        Ok::<_, Infallible>(runner.run(&term, &mut command_signals).await)
    };

    // The two builders have the same setters, but no common type.
    macro_rules! configured {
        ($builder:expr) => {{
            let builder = $builder.ttl(timing.ttl()).grace(timing.grace());
            let builder = builder.crash_witness(lease_options.crash_witness).priority(waiting.priority);
            match (waiting.try_once, waiting.wait) {
                (true, _) => builder.try_once(),
                (false, Some(at_most)) => builder.wait(at_most),
                (false, None) => builder,
            }
        }};
    }
    let hold = async {
        match limit {
            Some(limit) => {
                configured!(node.semaphore(&lease_options.name, limit))
                    .hold(|place, term| work(Some(place), term))
                    .await
            }
            None => {
                configured!(sharing.apply(node.lease(&lease_options.name)))
                    .hold(|term| work(None, term))
                    .await
            }
        }
    };
    let wait_notices = async {
        report_wait(&session, &awaited_leases, &has_started).await;
        if limit.is_none() {
            report_nested_wait(&session, &awaited_leases, &has_started).await;
        }
    };
    let result = hold_unless_signalled(hold, &mut signals, &has_started, wait_notices).await;

    // Releases a lease that an aborted request may have acquired. If that takes too long, the lease expires.
    closing::close(&node, &lease_options.name, open_duration).await;
    reaper.settle().await;

    let exit = match result {
        Ok(Err(HoldError::NotAcquired {
            name,
            defeat:
                ref defeat @ (Defeat::Busy(ref held) | Defeat::TimedOut { last: Some(Obstacle::Held(ref held)) }),
            ..
        })) if limit.is_some() && held.by.other_form().is_none() => {
            report_full_semaphore(&name, defeat);
            Exit::NotAcquired(waiting.conflict_exit_code)
        }
        Ok(result) => exit_status(&names, result, &waiting, Exit::Lost(lost.lost_exit_code)),
        Err(signal) => Exit::Signalled(signal.as_raw()),
    };
    session.finish();
    Ok(exit)
}

/// Fails if this run would deadlock with a `leasehold` process among its ancestors.
///
/// - With a `limit`, that happens if the ancestors hold every place of the semaphore `name`, or the lease `name`.
/// - Otherwise, it happens if they hold any of `all_names`, or a place of a semaphore with such a name.
async fn refuse_nested_hold(
    session: &Session,
    name: &LeaseName,
    all_names: &[LeaseName],
    limit: Option<u32>,
    sharing: &Sharing,
    waiting: &Waiting,
) -> Result<(), Exit> {
    if let Some(limit) = limit {
        if waiting.try_once {
            return Ok(());
        }
        let places = (0..limit).filter_map(|place| place_lease(name, place));
        ancestor::refuse_held(session, [name.clone()], waiting.conflict_exit_code).await?;
        return ancestor::refuse_held(session, places, waiting.conflict_exit_code).await;
    }

    // `--try` cannot deadlock, but only an exclusive attempt on a single lease skips the check. A nested
    // sharer, for example, would succeed or fail by chance, depending on whether a writer is waiting.
    if !waiting.try_once || sharing.shared || all_names.len() > 1 {
        for lease_name in all_names {
            ancestor::refuse_deadlock(session, lease_name, waiting.conflict_exit_code).await?;
        }
    }
    Ok(())
}

/// Returns the lease of a place, or `None` if its name is too long. The semaphore reports that error itself.
fn place_lease(semaphore: &LeaseName, place: u32) -> Option<LeaseName> {
    leasehold_core::internal::semaphore::place(semaphore, place).ok()
}

/// Reports that no place was free. With `--try` that is expected, so it is printed only on a terminal.
fn report_full_semaphore(name: &LeaseName, defeat: &Defeat) {
    match defeat {
        Defeat::Busy(_) => say::to_a_person(format_args!("all places of semaphore {name} are taken")),
        _ => {
            say::note(format_args!("no place of semaphore {name} was acquired within the time limit"));
        }
    }
}

/// Drives `hold`, which acquires the lease and runs the command.
///
/// Until the command has started, this also polls `wait_notices`, and a termination signal cancels `hold` and
/// is returned as the error. Later signals are ignored here, because the command's runner handles them.
async fn hold_unless_signalled<T>(
    hold: impl Future<Output = T>,
    signals: &mut Signals,
    has_started: &AtomicBool,
    wait_notices: impl Future<Output = ()>,
) -> Result<T, Signal> {
    let mut hold = Box::pin(hold);
    tokio::pin!(wait_notices);
    let mut notices_pending = true;
    loop {
        tokio::select! {
            biased;
            output = &mut hold => return Ok(output),
            signal = signals.next() => match signal {
                _ if has_started.load(Ordering::Relaxed) => {}
                Signal::TSTP => signals::pause(),
                signal if signals.asks_to_end(signal) => return Err(signal),
                _ => {}
            },
            () = &mut wait_notices, if notices_pending && !has_started.load(Ordering::Relaxed) => {
                notices_pending = false;
            }
        }
    }
}

/// After [`WAIT_NOTICE_DELAY`], reports the wait to systemd and to a terminal.
async fn report_wait(session: &Session, names: &[LeaseName], has_started: &AtomicBool) {
    tokio::time::sleep(WAIT_NOTICE_DELAY).await;
    let Some(Claim { name, replica, fence, .. }) = blocking_claim(session, names).await else { return };
    if has_started.load(Ordering::Relaxed) {
        return;
    }
    systemd::ready(format!("waiting for lease {name}"));
    if std::io::stderr().is_terminal() {
        let held_by =
            if replica.is_shared() { "sharers hold".into() } else { format!("replica {replica} holds") };
        say::note(format_args!("waiting for lease {name}, which {held_by} under fence {fence}"));
    }
}

/// After [`DEADLOCK_WARNING_DELAY`], warns of a wait that may be part of a deadlock.
async fn report_nested_wait(session: &Session, names: &[LeaseName], has_started: &AtomicBool) {
    tokio::time::sleep(DEADLOCK_WARNING_DELAY).await;
    if !has_started.load(Ordering::Relaxed)
        && let Some(claim) = blocking_claim(session, names).await
    {
        ancestor::warn_of_lock_order(session, &claim.name).await;
    }
}

/// Returns the claim on the first of these leases that this replica has not acquired yet. The caller is still
/// waiting, so the last lease counts as not acquired. Returns `None` if that lease is not held, or if the
/// store fails.
async fn blocking_claim(session: &Session, names: &[LeaseName]) -> Option<Claim> {
    let (last, earlier) = names.split_last()?;
    for name in earlier {
        let claim = session.store.inspect(name).await.ok()?.claim()?.clone();
        let is_acquired = if claim.replica.is_shared() {
            let sharers = session.store.sharers(name).await.ok().flatten()?;
            sharers.seats.contains(&session.replica)
        } else {
            claim.replica == session.replica
        };
        if !is_acquired {
            return Some(claim);
        }
    }
    session.store.inspect(last).await.ok()?.claim().cloned()
}

/// Returns the exit status, which is normally the command's own, or `lost` if the lease was lost. Also prints
/// any failure to acquire, keep or release the lease.
fn exit_status(
    names: &[LeaseName],
    result: Result<Finished<RunOutcome>, HoldError>,
    waiting: &Waiting,
    lost: Exit,
) -> Exit {
    let finished = match result {
        Ok(finished) => finished,
        Err(error) => return report_hold_error(&error, waiting.conflict_exit_code, lost),
    };
    if let Some(cause) = finished.lost {
        // With `LastCall`, the command was stopped before the lease expired.
        let caveat = match cause {
            LostCause::LastCall => "",
            _ => "; its last actions may have happened without the lease",
        };
        let which = if names.len() == 1 { "lease" } else { "one of the leases" };
        let names = Vec::from_iter(names.iter().map(ToString::to_string)).join(", ");
        say::note(format_args!("{which} {names} was lost before the command ended: {cause}{caveat}"));
        return lost;
    }
    if let Some(Release::Refused(error) | Release::Unknown(error)) = &finished.release {
        say::note(format_args!(
            "the store did not confirm the release, so the lease may stay held until it expires: {error}"
        ));
    }
    match finished.output {
        // The command is asked to end only when the node shuts down.
        RunOutcome::Exited { status, .. } | RunOutcome::Ended(status) => Exit::Child(status),
        RunOutcome::GaveUp(_) | RunOutcome::KilledByGuard => lost,
        RunOutcome::NotStarted(exit) => exit,
        RunOutcome::Signalled(signal) => Exit::Signalled(signal.as_raw()),
    }
}

/// Reports why the lease was not acquired, or was lost, and returns the exit status (`lost` in the latter
/// case).
pub(super) fn report_hold_error(error: &HoldError, conflict_exit_code: u8, lost: Exit) -> Exit {
    let not_acquired = Exit::NotAcquired(conflict_exit_code);
    let exit = match error {
        HoldError::Config(_) => Exit::Usage,
        HoldError::NotAcquired { defeat: Defeat::Busy(_), .. } => {
            // This is normal on all but one of the hosts that run the same job.
            say::to_a_person(error);
            return not_acquired;
        }
        HoldError::NotAcquired { defeat: Defeat::TimedOut { last: Some(Obstacle::Held(_)) }, .. } => {
            not_acquired
        }
        HoldError::NotAcquired { .. } => Exit::Unreachable,
        HoldError::Lost(why) => {
            let cause = &why.cause;
            say::note(format_args!("lease {} was lost: {cause}", why.name));
            return lost;
        }
        _ => Exit::Internal,
    };
    say::note(error);
    exit
}
