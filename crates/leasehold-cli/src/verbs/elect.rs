//! `elect`: campaign for ever, run a command whenever leading, end on a signal.

mod shards;

use super::{duty, reaper_and_signals, timing};
use crate::{
    ancestor,
    cli::{Common, Elect, Waiting},
    closing,
    duty::{Done, Duty},
    exit::Exit,
    observed::Observed,
    say,
    session::{Session, store_failed},
    signals::Signals,
    supervise::Passing,
    systemd,
};
use leasehold::{
    BoxError, Election, LeaseName, Node, Position, Term,
    observe::Standing,
    store::{LeaseState, campaign::Defeat},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// What the command's grace leaves of the time in which a term must end: for KILL and for reaping.
const REAPING: Duration = Duration::from_secs(2);

/// Why an election ends.
enum Verdict {
    /// A signal asks for it, or ended the command.
    Signal,
    /// The command can never be started, or the store keeps failing a single try.
    Hopeless(Exit),
    /// It was not elected in the time to wait.
    NotElected,
    /// The store can never be used like this.
    Defeated(Defeat),
}

pub(super) async fn elect(elect: Elect, common: Common, observed: &Observed) -> Result<Exit, Exit> {
    if let Some(count) = elect.sharding.shards {
        return Box::pin(shards::elect(elect, count, common, observed)).await;
    }
    let Elect { holding, waiting, lost, command, .. } = elect;
    let timing = timing(&holding)?;
    let (reaper, mut signals) = reaper_and_signals()?;
    // Without a time of its own, whoever campaigns for ever has time for the store, too.
    let patience = waiting.wait.or_else(|| waiting.try_once.then_some(Duration::ZERO));
    let session = Session::wait_for(common, patience, &mut signals).await.map_err(Exit::of_service)?;
    if !waiting.try_once {
        ancestor::refuse_deadlock(&session, [holding.name.clone()], waiting.conflict_exit_code).await?;
    }
    let node = session.node(observed).await?;
    // TERM and INT are ours to answer: the lease is given up in good order.
    let duty = duty(&holding, &timing, command, &session, &reaper, Passing::AllButEnds, observed)?;
    let grace = duty.grace;

    let working = Arc::new(AtomicBool::new(false));
    let (tell, mut told) = mpsc::unbounded_channel();
    let lead = {
        let working = working.clone();
        move |term: Term| lead(duty.clone(), term, working.clone(), tell.clone())
    };
    let builder = node
        .election(&holding.name)
        .ttl(timing.ttl())
        .grace(timing.grace())
        .crash_witness(holding.crash_witness)
        .priority(waiting.priority);
    let mut election = match builder.lead(lead).await {
        Ok(election) => election,
        Err(error) => {
            say::note(&error);
            return Err(Exit::Usage);
        }
    };

    // Whoever stands in line is as ready as it gets.
    systemd::ready(format!("candidate for lease {}", holding.name));
    let mut position = election.position();
    let elected = elected_in_time(&waiting, &holding.name, &session, &node, election.position());
    tokio::pin!(elected);
    let mut is_waiting = true;
    let verdict = loop {
        tokio::select! {
            biased;
            Some(verdict) = told.recv() => break verdict,
            _ = signals.next_end_beside(|| working.load(Ordering::Relaxed)) => break Verdict::Signal,
            Ok(()) = position.changed() => {
                if let Position::Failed(defeat) = &*position.borrow_and_update() {
                    break Verdict::Defeated(defeat.clone());
                }
            }
            given_up = &mut elected, if is_waiting => {
                is_waiting = false;
                if let Some(verdict) = given_up {
                    break verdict;
                }
            }
        }
    };
    let was_lost = step_out(&mut election, &session, &node, grace).await;
    reaper.settle().await;
    let exit = match verdict {
        Verdict::Hopeless(exit) => exit,
        Verdict::NotElected if waiting.wait.is_some() => {
            if !matches!(timeout(closing::WITHIN, session.store.inspect(&holding.name)).await, Ok(Ok(_))) {
                say_may_be_held(&holding.name);
            }
            Exit::NotAcquired(waiting.conflict_exit_code)
        }
        Verdict::Defeated(Defeat::Store(error)) => store_failed(&error),
        Verdict::NotElected | Verdict::Defeated(_) => Exit::NotAcquired(waiting.conflict_exit_code),
        Verdict::Signal if was_lost => Exit::Lost(lost.lost_exit_code),
        Verdict::Signal => Exit::Done,
    };
    session.finish();
    Ok(exit)
}

/// One term.
async fn lead(
    duty: Duty,
    term: Term,
    working: Arc<AtomicBool>,
    tell: mpsc::UnboundedSender<Verdict>,
) -> Result<(), BoxError> {
    let mut signals = Signals::listen()?;
    let _working = Working::begin(working);
    match duty.perform(&term, &mut signals).await {
        Done::Exited { on_request: true, .. } | Done::Signalled(_) => {
            tell.send(Verdict::Signal).ok();
        }
        Done::Exited { status, .. } if status.code() != 0 => {
            say::note(format_args!(
                "lease {}: the command ended with {status}; this host will try to lead again after a pause",
                term.name()
            ));
            return Err(format!("the command ended with {status}").into());
        }
        Done::Exited { .. } | Done::Ended(_) => {}
        Done::Lapsed => return Err(crate::child::Child::LAPSED.into()),
        Done::GaveUp(why) => return Err(why.into()),
        Done::NotStarted(exit) => {
            tell.send(Verdict::Hopeless(exit)).ok();
        }
    }
    Ok(())
}

/// Says that there is a command to which signals go, also if the term is cut short.
struct Working(Arc<AtomicBool>);

impl Working {
    fn begin(working: Arc<AtomicBool>) -> Self {
        working.store(true, Ordering::Relaxed);
        Self(working)
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Waits for the first election. Returns a verdict if the time to wait ends first.
async fn elected_in_time(
    waiting: &Waiting,
    name: &LeaseName,
    session: &Session,
    node: &Node,
    mut position: tokio::sync::watch::Receiver<Position>,
) -> Option<Verdict> {
    let elected = async {
        // Ends with an error only if the election is over, which is told elsewhere.
        position.wait_for(|position| matches!(position, Position::Leading(_))).await.is_ok()
    };
    let too_late = async {
        match waiting.wait {
            Some(at_most) => {
                sleep(at_most).await;
                Verdict::NotElected
            }
            None if waiting.try_once => held_by_another(name, session, node).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        _ = elected => None,
        verdict = too_late => Some(verdict),
    }
}

/// Ends when another replica is seen to hold the lease, or the store keeps failing.
async fn held_by_another(name: &LeaseName, session: &Session, node: &Node) -> Verdict {
    /// As long as a single try of the library repeats its request.
    const OUTAGE: Duration = Duration::from_secs(5);
    let mut failing_since = None;
    loop {
        // After the first request, which a vacant lease answers with a yes; then again until there is an answer.
        sleep(Duration::from_millis(50)).await;
        match session.store.inspect(name).await.map(|record| record.state) {
            Ok(LeaseState::Held { claim, .. }) if claim.replica != *node.replica() => {
                return Verdict::NotElected;
            }
            Ok(LeaseState::Reserved { successor, .. }) if successor != *node.replica() => {
                return Verdict::NotElected;
            }
            Ok(_) => failing_since = None,
            Err(error) => {
                if failing_since.get_or_insert_with(tokio::time::Instant::now).elapsed() >= OUTAGE {
                    let exit = store_failed(&error);
                    say_may_be_held(name);
                    return Verdict::Hopeless(exit);
                }
            }
        }
    }
}

fn say_may_be_held(name: &LeaseName) {
    say::note(format_args!(
        "lease {name} was not acquired, and the store does not answer; the work did not run, but the lease may be held \
         until its ttl ends"
    ));
}

/// Gives the lease up in good order. Whether it was lost before that was done.
async fn step_out(election: &mut Election, session: &Session, node: &Node, grace: Duration) -> bool {
    let term = election.leading();
    // Ends the election like every member of the node; its standings stay readable.
    session.shut_down(node, grace + REAPING).await;
    let lost = async {
        while let Some(stood) = election.standings().next().await {
            // The stream begins with the first term.
            if let Standing::Lost { cause } = &stood.standing
                && Some(stood.fence) == term
            {
                return !cause.is_voluntary();
            }
        }
        false
    };
    timeout(closing::WITHIN, lost).await.unwrap_or(false)
}
