//! `run`: hold the lease while a command runs, then end with its status.

use super::{duty, reaper_and_signals, timing};
use crate::{
    ancestor,
    cli::{Common, Run, Waiting},
    closing,
    duty::DutyEnd,
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::{self, Signals},
    supervise::Passing,
    systemd,
};
use leasehold::{
    Finished, HoldError, LeaseName,
    store::{LeaseState, LostCause, Release, campaign::Defeat, campaign::Obstacle},
};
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

pub(super) async fn run(run: Run, common: Common, observed: &Observed) -> Result<Exit, Exit> {
    let Run { limit, holding, waiting, lost, command } = run;
    let timing = timing(&holding)?;
    // Both listen from the start, so that no signal is lost between waiting and running.
    let (reaper, mut signals) = reaper_and_signals()?;
    let mut passed_on = Signals::listen().map_err(|_| Exit::Internal)?;
    let store_wait = Some(waiting.wait.unwrap_or_default());
    let begun = tokio::time::Instant::now();
    let session = Session::wait_for(common, store_wait, &mut signals).await?;
    let opened_in = begun.elapsed();
    // A name that is too long for its places is refused by the semaphore.
    let place = |place| LeaseName::new(format!("{}/place/{place}", holding.name)).ok();
    let wanted =
        limit.map_or_else(|| vec![holding.name.clone()], |limit| (0..limit).filter_map(place).collect());
    let first = wanted.first().unwrap_or(&holding.name).clone();
    if !waiting.try_once {
        ancestor::refuse_deadlock(&session, wanted, waiting.conflict_exit_code).await?;
    }
    let node = session.node(observed).await?;
    let mut duty = duty(&holding, &timing, command, &session, &reaper, Passing::All, observed)?;

    let working = Arc::new(AtomicBool::new(false));
    let begun = working.clone();
    let work = move |place: Option<u32>, term| async move {
        begun.store(true, Ordering::Relaxed);
        if let Some(place) = place {
            duty = duty.with("LEASEHOLD_PLACE", place.to_string());
        }
        Ok::<_, Infallible>(duty.perform(&term, &mut passed_on).await)
    };
    // The two builders have the same setters, but no common type.
    macro_rules! configured {
        ($builder:expr) => {{
            let builder = $builder.ttl(timing.ttl()).grace(timing.grace());
            let builder = builder.crash_witness(holding.crash_witness).priority(waiting.priority);
            match (waiting.try_once, waiting.wait) {
                (true, _) => builder.try_once(),
                (false, Some(at_most)) => builder.wait(at_most),
                (false, None) => builder,
            }
        }};
    }
    let held = async {
        match limit {
            Some(limit) => {
                configured!(node.semaphore(&holding.name, limit))
                    .hold(|place, term| work(Some(place), term))
                    .await
            }
            None => configured!(node.lease(&holding.name)).hold(|term| work(None, term)).await,
        }
    };
    let held =
        until_asked_to_end(held, &mut signals, &working, report_wait(&session, &first, &working)).await;
    // Releases a lease that an aborted request may have acquired. If that takes too long, the lease expires.
    closing::close(&node, &holding.name, opened_in).await;
    reaper.settle().await;
    let exit = match held {
        Ok(Err(HoldError::NotAcquired {
            name,
            defeat: defeat @ (Defeat::Busy(_) | Defeat::TimedOut { last: Some(Obstacle::Held(_)) }),
        })) if limit.is_some() => {
            match defeat {
                Defeat::Busy(_) => say::to_a_person(format_args!("all places of semaphore {name} are taken")),
                _ => {
                    say::note(format_args!(
                        "no place of semaphore {name} was acquired within the time limit"
                    ));
                }
            }
            Exit::NotAcquired(waiting.conflict_exit_code)
        }
        Ok(held) => exit_status(&holding.name, held, &waiting, Exit::Lost(lost.lost_exit_code)),
        Err(signal) => Exit::Signalled(signal.as_raw()),
    };
    session.finish();
    Ok(exit)
}

/// Waits for the lease and the command. A termination signal ends the wait for the lease; later signals go to the command.
async fn until_asked_to_end<T>(
    held: impl Future<Output = T>,
    signals: &mut Signals,
    working: &AtomicBool,
    report_wait: impl Future<Output = ()>,
) -> Result<T, Signal> {
    let mut held = Box::pin(held);
    tokio::pin!(report_wait);
    let mut is_unreported = true;
    loop {
        tokio::select! {
            biased;
            held = &mut held => return Ok(held),
            signal = signals.next() => match signal {
                _ if working.load(Ordering::Relaxed) => {}
                Signal::TSTP => signals::pause(),
                signal if signals.asks_to_end(signal) => return Err(signal),
                _ => {}
            },
            () = &mut report_wait, if is_unreported && !working.load(Ordering::Relaxed) => is_unreported = false,
        }
    }
}

/// After two seconds, reports the wait to systemd and to a terminal.
async fn report_wait(session: &Session, name: &LeaseName, working: &AtomicBool) {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let Ok(record) = session.store.inspect(name).await else { return };
    if working.load(Ordering::Relaxed) {
        return;
    }
    if let LeaseState::Held { claim, .. } = record.state {
        systemd::ready(format!("waiting for lease {name}"));
        if !std::io::stderr().is_terminal() {
            return;
        }
        say::note(format_args!(
            "waiting for lease {name}, which replica {} holds under fence {}",
            claim.replica, claim.fence
        ));
    }
}

fn exit_status(
    name: &LeaseName,
    held: Result<Finished<DutyEnd>, HoldError>,
    waiting: &Waiting,
    lost: Exit,
) -> Exit {
    let finished = match held {
        Ok(finished) => finished,
        Err(error) => return hold_failed(&error, waiting.conflict_exit_code, lost),
    };
    if let Some(cause) = finished.lost {
        // After a last call, the command ended before the lease did.
        let uncovered = match cause {
            LostCause::LastCall => "",
            _ => "; its last actions may have happened without the lease",
        };
        say::note(format_args!("lease {name} was lost before the command ended: {cause}{uncovered}"));
        return lost;
    }
    if let Some(Release::Refused(error) | Release::Unknown(error)) = &finished.release {
        say::note(format_args!(
            "the store did not confirm the release, so the lease may stay held until it expires: {error}"
        ));
    }
    match finished.output {
        // The command is asked to end only when the node shuts down.
        DutyEnd::Exited { status, .. } | DutyEnd::Ended(status) => Exit::Child(status),
        DutyEnd::GaveUp(_) | DutyEnd::Lapsed => lost,
        DutyEnd::NotStarted(exit) => exit,
        DutyEnd::Signalled(signal) => Exit::Signalled(signal.as_raw()),
    }
}

/// Reports why the lease was not acquired, or was lost.
pub(super) fn hold_failed(error: &HoldError, conflict_exit_code: u8, lost: Exit) -> Exit {
    let not_acquired = Exit::NotAcquired(conflict_exit_code);
    let exit = match error {
        HoldError::Config(_) => Exit::Usage,
        HoldError::NotAcquired { defeat: Defeat::Busy(_), .. } => {
            // This is normal on all but one of the hosts that run the same job.
            say::to_a_person(error);
            return not_acquired;
        }
        HoldError::NotAcquired { defeat, .. } => match defeat {
            Defeat::TimedOut { last: Some(Obstacle::Held(_)) } => not_acquired,
            _ => Exit::Unreachable,
        },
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
