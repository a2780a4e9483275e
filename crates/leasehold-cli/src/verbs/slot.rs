//! `slot`: run a command for one slot, unless another host has.

use super::{
    duty, reaper_and_signals,
    run::not_held,
    scheduled::{Ended, REAPING, SlotCommand, held, keeps_promises, not_run},
    timing,
};
use crate::{
    cli::{Common, Promise as Word, Slot},
    closing,
    exit::Exit,
    observed::Observed,
    say,
    session::Session,
    signals::Signals,
    supervise::Passing,
};
use leasehold::{
    Node,
    schedule::{AtLeastOnce, AtMostOnce, ScheduleError, Skipped, SlotOutcome},
    store::Timing,
};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// How long a store is waited for that cannot be reached when the slot is due.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) async fn slot(slot: Slot, common: Common, observed: &Observed) -> Result<Exit, Exit> {
    let timing = timing(&slot.holding)?;
    let (reaper, mut signals) = reaper_and_signals()?;
    // Nobody else makes up for a slot for which no host reached the store.
    let session = Session::wait_for(common, Some(PATIENCE), &mut signals).await?;
    keeps_promises(&session)?;
    let node = session.node(observed).await?;
    let words = slot.command.clone();
    let duty = duty(&slot.holding, &timing, words, &session, &reaper, Passing::AllButEnds, observed)?;
    let within = duty.grace + REAPING + closing::WITHIN;
    let (command, mut ends) = SlotCommand::new(duty, &slot.promised);

    let mut last = Exit::Done;
    let mut running = Box::pin(run(&slot, &timing, &node, command.clone()));
    let decided = tokio::select! {
        biased;
        decided = &mut running => Ok(decided),
        exit = until_asked_to_end(&mut signals, &mut ends, &command, &mut last) => Err(exit),
    };
    // What is running ends with the node, and is told to the ledger.
    let ending = async {
        if decided.is_err() {
            let _ = running.await;
        }
    };
    let _ = tokio::join!(node.shutdown(within), ending);
    reaper.settle().await;
    while let Ok(ended) = ends.try_recv() {
        if let Ended::With(exit) = ended {
            last = exit;
        }
    }
    let exit = match decided {
        Err(exit) => exit,
        Ok(Ok(outcome)) => concluded(&slot, outcome, last),
        Ok(Err(ScheduleError::Hold(error))) => {
            not_held(&error, Exit::NOT_ACQUIRED, Exit::Lost(slot.lost.lost_exit_code))
        }
        Ok(Err(error)) => not_run(&error),
    };
    session.finish();
    Ok(exit)
}

async fn run(
    slot: &Slot,
    timing: &Timing,
    node: &Node,
    command: SlotCommand,
) -> Result<Option<SlotOutcome>, ScheduleError> {
    let name = &slot.holding.name;
    let job = move |run| command.clone().run(run);
    match slot.promised.promise {
        Word::AtMostOnce => {
            held(node.schedule(name, AtMostOnce), &slot.holding, timing).run_slot(slot.at, job).await
        }
        Word::AtLeastOnce => {
            let promise = AtLeastOnce::attempts(slot.promised.attempts);
            held(node.schedule(name, promise), &slot.holding, timing).run_slot(slot.at, job).await
        }
    }
}

/// Waits for a reason to end before the slot is decided, and keeps the status of the command's last try.
async fn until_asked_to_end(
    signals: &mut Signals,
    ends: &mut UnboundedReceiver<Ended>,
    command: &SlotCommand,
    last: &mut Exit,
) -> Exit {
    loop {
        tokio::select! {
            biased;
            Some(ended) = ends.recv() => match ended {
                Ended::With(exit) => *last = exit,
                Ended::Hopeless(exit) => return exit,
                Ended::Signalled(signal) => return Exit::Signalled(signal.as_raw()),
            },
            signal = signals.next_end_beside(|| command.is_running()) => return Exit::Signalled(signal.as_raw()),
        }
    }
}

fn concluded(slot: &Slot, outcome: Option<SlotOutcome>, last: Exit) -> Exit {
    let (name, at) = (&slot.holding.name, slot.at);
    match outcome {
        None => {
            say::to_a_person(format_args!(
                "slot {at} of schedule {name} was taken by another replica, or a later one was"
            ));
            Exit::Done
        }
        Some(SlotOutcome::Skipped(Skipped::Paused)) => {
            say::to_a_person(format_args!(
                "schedule {name} is paused, so slot {at} is not run; `leasehold status {name}` says why"
            ));
            Exit::Done
        }
        Some(SlotOutcome::Failed(why)) if last == Exit::Done => {
            // No status of the command tells it: it was ended.
            say::note(format_args!("slot {at} of schedule {name} has failed: {why}"));
            Exit::Child(crate::child::ChildStatus::Exited(1))
        }
        Some(_) if matches!(last, Exit::Lost(_)) => Exit::Lost(slot.lost.lost_exit_code),
        Some(_) => last,
    }
}
