//! `fence check`: accepts or refuses a fencing token for a resource.
//!
//! With a command, it also holds the resource's *gate* while that command runs. The gate is a lock in the
//! store, for resources that cannot compare fencing tokens themselves.

use super::{reaper_and_signals, status::named::Composite};
use crate::{
    ancestor,
    child::{Child, Keeper, Order, Reaper, Terminal},
    cli::{Common, FenceCheck},
    events::Event,
    exit::Exit,
    say,
    session::{Session, report_store_error},
    signals::Signals,
    supervise::{Passing, Supervised, supervise},
};
use leasehold_core::{Admit, BootClock, Clock, GateGuard, Retry, Verb};
use std::{future::pending, io::IsTerminal, pin::pin, time::Duration};
use tokio::time::timeout;

/// The time between TERM and KILL for processes that the command leaves behind.
const LEFTOVER_GRACE: Duration = Duration::from_secs(2);
/// The time between TERM and KILL when the gate is about to expire.
const GATE_LOSS_GRACE: Duration = Duration::from_secs(1);
/// The minimum timeout for releasing the gate.
///
/// The timeout is a third of the gate's remaining lifetime if that is longer, for example 10 s with 30 s
/// left. Gates last longer on a slow store, so such a store gets more time.
const MIN_RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a holder of a shared lease retries a gate that a former holder still has.
const SHARED_GATE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a wait for the gate lasts before it is reported.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);
const GATE_REMOVED_MESSAGE: &str = "the store has lost the gate (by an eviction, a failover or a deletion)";

/// Checks the token, and runs the command, if there is one, while holding the gate.
pub(super) async fn check(check: FenceCheck, common: Common) -> Result<Exit, Exit> {
    let (reaper, mut signals) = reaper_and_signals()?;
    let session = Session::open(common).await?;
    let exit = match Order::of_words(check.command.iter().cloned()) {
        None => admit(&check, &session).await?,
        Some(spec) => {
            // The command runs under the same lease.
            let spec = ancestor::with_outer_gate(spec, &session, &check.resource, &check.lease, check.token)
                .inheriting()
                .with("LEASEHOLD_NAME", check.lease.as_str())
                .with("LEASEHOLD_FENCE", check.token.to_string())
                .with("LEASEHOLD_REPLICA", session.replica.as_str())
                .with("LEASEHOLD_STORE", &*session.url);
            run_with_gate(&check, &session, spec, &reaper, &mut signals).await
        }
    };
    // `--lease` may name a group of shards or a semaphore by mistake, instead of one of its leases.
    if exit == Exit::Usage
        && let Some(composite) = Composite::find(&check.lease, &session).await
    {
        say::note(format_args!("{} is {composite}; give --lease the one that issued the token", check.lease));
    }
    reaper.settle().await;
    session.finish();
    Ok(exit)
}

/// Reports the wait after [`WAIT_NOTICE_DELAY`], if standard error is a terminal.
async fn report_wait(check: &FenceCheck) {
    tokio::time::sleep(WAIT_NOTICE_DELAY).await;
    if std::io::stderr().is_terminal() {
        say::note(format_args!(
            "waiting for the gate of resource {}, which another command holds",
            check.resource
        ));
    }
}

/// Checks the token without taking the gate. This is all that `fence check` does without a command.
async fn admit(check: &FenceCheck, session: &Session) -> Result<Exit, Exit> {
    let request = async { Ok(session.store.admit(&check.resource, &check.lease, check.token).await) };
    Ok(match session.request(Verb::CheckFence, request).await? {
        Admit::Accepted => Exit::Done,
        refusal => report_refusal(check, session, &refusal),
    })
}

/// A gate that this process holds.
struct EnteredGate {
    guard: GateGuard,
    /// Whether the token belongs to a shared lease, whose holders enter the gate together.
    is_shared: bool,
}

/// Enters the gate, waiting while another command holds it. With `try_once`, returns `None` instead of
/// waiting.
async fn enter_gate(
    check: &FenceCheck,
    session: &Session,
    try_once: bool,
) -> Result<Option<EnteredGate>, Admit> {
    let FenceCheck { resource, lease, token, .. } = check;
    let store = &session.store;
    // Query the store rather than `LEASEHOLD_SHARED`, because the token may come from another host.
    let is_shared = match store.sharers(lease).await {
        Ok(sharers) => sharers.is_some_and(|sharers| sharers.fence == *token),
        Err(error) if error.retry() == Retry::Soon => return Err(Admit::Refused(error)),
        // Fall back to an exclusive gate. That is always safe, and may succeed even though the lease's record
        // is unreadable.
        Err(_) => false,
    };
    let guard = match (is_shared, try_once) {
        (true, true) => store.try_share_gate(resource, lease, *token).await?,
        (true, false) => Some(wait_for_shared_gate(check, session).await?),
        (false, true) => store.try_gate(resource, lease, *token).await?,
        (false, false) => Some(store.hold_gate(resource, lease, *token).await?),
    };
    Ok(guard.map(|guard| EnteredGate { guard, is_shared }))
}

/// Waits for a shared gate by polling `try_share_gate`.
///
/// `share_gate` is unsuitable here: its guard releases the gate in the background, and this process could
/// exit before the release completes.
async fn wait_for_shared_gate(check: &FenceCheck, session: &Session) -> Result<GateGuard, Admit> {
    loop {
        if let Some(guard) = session.store.try_share_gate(&check.resource, &check.lease, check.token).await? {
            return Ok(guard);
        }
        tokio::time::sleep(SHARED_GATE_POLL_INTERVAL).await;
    }
}

/// Runs the command while holding the gate.
async fn run_with_gate(
    check: &FenceCheck,
    session: &Session,
    spec: Order,
    reaper: &Reaper,
    signals: &mut Signals,
) -> Exit {
    let EnteredGate { guard, is_shared } = match wait_for_gate(check, session, signals).await {
        Ok(entered) => entered,
        Err(exit) => return exit,
    };

    // Always set or clear the variable, because an inherited value may describe another lease.
    let spec =
        if is_shared { spec.with("LEASEHOLD_SHARED", "1") } else { spec.without_env("LEASEHOLD_SHARED") };
    let exit = run(&spec, reaper, signals, &guard, check).await;

    // Release the gate before exiting, since others wait for it. If the store does not answer, the gate
    // expires.
    let release_timeout = MIN_RELEASE_TIMEOUT.max(guard.trusted_until().since(BootClock.now()) / 3);
    // `open_checked` releases the gate, and returns `false` if the store no longer had it.
    let was_removed = timeout(release_timeout, guard.open_checked()).await == Ok(false);
    if was_removed && matches!(exit, Exit::Child(_)) {
        say::note(format_args!(
            "{GATE_REMOVED_MESSAGE}, so another command may have written to resource {} beside this one",
            check.resource
        ));
        return Exit::Lost(Exit::LOST);
    }
    exit
}

/// Waits for the gate as long as `--wait` and `--try` allow, or until a termination signal arrives.
async fn wait_for_gate(
    check: &FenceCheck,
    session: &Session,
    signals: &mut Signals,
) -> Result<EnteredGate, Exit> {
    // Waiting behind other holders is not a store failure, so only `--wait` limits the wait.
    let wait_limit = async {
        match check.wait {
            Some(at_most) => tokio::time::sleep(at_most).await,
            None => pending().await,
        }
    };
    // If an outer `fence check` holds this gate, waiting for it would deadlock, so try only once.
    let is_nested = ancestor::entered_gate(session, &check.resource, &check.lease);
    let result = {
        let entry = enter_gate(check, session, check.try_once || is_nested);
        tokio::pin!(entry, wait_limit);
        let mut wait_notice = pin!(report_wait(check));
        let mut is_unreported = true;
        loop {
            tokio::select! {
                biased;
                result = &mut entry => break result,
                signal = signals.next_end() => return Err(Exit::Signalled(signal.as_raw())),
                () = &mut wait_limit => break Ok(None),
                () = &mut wait_notice, if is_unreported => is_unreported = false,
            }
        }
    };

    match result {
        Ok(Some(entered)) => Ok(entered),
        Ok(None) if is_nested => {
            say::note(format_args!(
                "the gate of resource {} is held by the command that started this one, so this one would \
                 wait forever: run the inner command without `fence check`",
                check.resource
            ));
            Err(Exit::NotAcquired(check.conflict_exit_code))
        }
        Ok(None) => {
            say::note(format_args!("the gate of resource {} is held by another command", check.resource));
            Err(Exit::NotAcquired(check.conflict_exit_code))
        }
        Err(refusal) => Err(report_refusal(check, session, &refusal)),
    }
}

/// Runs the command, and ends it if the gate is lost.
async fn run(
    spec: &Order,
    reaper: &Reaper,
    signals: &mut Signals,
    gate: &GateGuard,
    check: &FenceCheck,
) -> Exit {
    if let Some(signal) = signals.pending_end() {
        return Exit::Signalled(signal.as_raw());
    }

    // A watchdog process (the child's "guard", unrelated to `GateGuard`) kills the command at this deadline,
    // even if this process is paused.
    let deadline = || gate.trusted_until().after(GATE_LOSS_GRACE);
    let keeper = Keeper::without_term(reaper);
    let mut child = match Child::spawn(&keeper, spec.clone(), Terminal::of_this_process(), deadline).await {
        Ok(Some(child)) => child,
        Ok(None) => {
            say::note(format_args!(
                "the gate of resource {} was lost; the command was not started",
                check.resource
            ));
            return Exit::Lost(Exit::LOST);
        }
        Err(error) => {
            say::note(&error);
            return error.into();
        }
    };

    let is_held = || gate.is_trusted();
    let gate_loss = async {
        gate.lost().await;
        // If the gate was removed, another command may be writing already, so kill this one at once.
        if gate.is_removed() { Duration::ZERO } else { GATE_LOSS_GRACE }
    };
    let send_deadlines = child.keep_trusted(deadline);
    let supervision = async {
        let Supervised { why: loss_grace, .. } =
            supervise(&mut child, signals, Passing::All, is_held, gate_loss).await;
        (loss_grace, child.end(loss_grace.unwrap_or(LEFTOVER_GRACE), signals).await)
    };
    let (loss_grace, group_end) = tokio::select! {
        biased;
        outcome = supervision => outcome,
        never = send_deadlines => match never {},
    };

    if let Some(kill) = group_end.kill {
        say::note(format_args!("resource {}: {kill}", check.resource));
    }
    let was_stopped = loss_grace.is_some();
    if !was_stopped && child.was_killed_by_guard(group_end.status) {
        say::note(format_args!("resource {}: {}", check.resource, Child::KILLED_BY_GUARD));
        return Exit::Lost(Exit::LOST);
    }
    if !was_stopped && is_held() {
        return Exit::Child(group_end.status);
    }
    report_gate_loss(check, gate)
}

/// Reports that the gate was lost while the command ran, and returns the exit status.
fn report_gate_loss(check: &FenceCheck, gate: &GateGuard) -> Exit {
    let cause = if gate.is_removed() {
        GATE_REMOVED_MESSAGE
    } else {
        "the store could not be reached in time, or this process was paused"
    };
    say::note(format_args!(
        "{cause}, so a command with a higher token may now write to resource {}; this command was stopped",
        check.resource
    ));
    Exit::Lost(Exit::LOST)
}

/// Prints why the token was not accepted, and returns the exit status. A stale token also emits an event.
fn report_refusal(check: &FenceCheck, session: &Session, refusal: &Admit) -> Exit {
    match refusal {
        Admit::Stale(stale) => {
            let presented = stale.presented.get();
            let highest = stale.highest.get();
            let resource = check.resource.to_string();
            let event = Event::StaleRefused { resource, presented, highest };
            session.events.put(&check.lease, Some(stale.presented), &event);
            say::note(format_args!("resource {}: {stale}", check.resource));
            Exit::Stale
        }
        Admit::Refused(error) | Admit::Unknown(error) => report_store_error(error),
        Admit::Accepted => Exit::Done,
    }
}
