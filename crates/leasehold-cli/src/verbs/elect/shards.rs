//! `elect --shards`: one command for each shard that this replica leads.
//!
//! A *group* is a set of elections, its *shards*, which the member replicas spread among themselves.

use super::{REAP_TIMEOUT, StopReason, lead};
use crate::{
    cli::{Common, Elect},
    duty::CommandRunner,
    exit::Exit,
    observed::Observed,
    say,
    session::{Session, report_store_error},
    supervise::Passing,
    systemd,
    verbs::{command_runner, reaper_and_signals, validate_timing_and_warn},
};
use leasehold::shards::{Layout, ShardsError};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// The minimum timeout for moving a shard to another replica, not counting `--drain`.
const MIN_MOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Joins a group of `count` shards, and stays a member until a signal arrives or a fatal error occurs.
pub(super) async fn elect(
    elect: Elect,
    count: u32,
    common: Common,
    telemetry: &Observed,
) -> Result<Exit, Exit> {
    let Elect { holding: lease_options, sharding, drain: drain_timeout, command, .. } = elect;
    let timing = validate_timing_and_warn(&lease_options)?;
    // Validate the name and the count before waiting for the store.
    Layout::new(&lease_options.name, count).map_err(report_shards_error)?;
    crate::child::descriptors::raise_limit();
    let (reaper, mut signals) = reaper_and_signals()?;
    let session = Session::open_when_available(common, None, &mut signals).await.map_err(Exit::for_daemon)?;

    let node = session.node(telemetry).await?;
    let runner =
        command_runner(&lease_options, &timing, command, &session, &reaper, Passing::Notices, telemetry)?;
    let runner = CommandRunner { reports_load: sharding.balance_by_load, ..runner.with_drain(drain_timeout) };
    // The time is doubled, because a handoff may use up to half of it to find a successor.
    let stop_timeout = (runner.grace + REAP_TIMEOUT) * 2;
    let move_timeout = stop_timeout.max(MIN_MOVE_TIMEOUT) + drain_timeout.unwrap_or_default();
    let drain = runner.drain.clone();
    // Publish how long a drain may take, so that `leasehold handoff` waits long enough.
    let announcement = drain.as_ref().map(|drain| drain.announce(&session, &node, runner.grace));

    let (stop_tx, mut stop_rx) = mpsc::unbounded_channel();
    let join_group = node
        .shards(&lease_options.name, count)
        .ttl(timing.ttl())
        .grace(timing.grace())
        .crash_witness(lease_options.crash_witness)
        .weight(sharding.weight)
        .settle(sharding.settle)
        .balance_by_load(sharding.balance_by_load)
        .pause_after_crashes(sharding.pause_after_crashes)
        .keep_note_on_failure(sharding.keep_note_on_failure)
        .replacing_lease(sharding.replacing_lease)
        .move_within(move_timeout)
        .lead(move |shard, term| {
            // Nothing reads this flag: with shards, signals are handled alike whether or not a command runs.
            let is_running = Arc::default();
            lead(runner.clone().for_shard(shard, count), term, is_running, stop_tx.clone())
        });

    // Keep the group until the node has shut down, because dropping it would give the commands less time to
    // stop.
    let mut joined_group = None;
    let membership = async {
        let group = match join_group.await {
            Ok(group) => joined_group.insert(group),
            Err(error) => return report_shards_error(error),
        };
        systemd::ready(format!("member of group {}", lease_options.name));
        report_store_error(&group.failed().await)
    };
    let exit = tokio::select! {
        biased;
        Some(reason) = stop_rx.recv() => if let StopReason::Fatal(exit) = reason { exit } else { Exit::Done },
        // Pass `false` for "a command is running", so that this process always handles QUIT and TSTP itself.
        // They are not forwarded to the commands of shards.
        signal = signals.next_end_beside(|| false) => {
            crate::signals::set_shutdown_trigger(&node, signal);
            Exit::Done
        }
        exit = membership => exit,
    };

    if let Some(drain) = drain {
        drain.run(&node, stop_timeout, &mut signals).await;
    }
    drop(announcement);
    session.shut_down(&node, stop_timeout).await;
    reaper.settle().await;
    session.finish();
    Ok(exit)
}

/// Prints the error, and returns the exit status for it.
fn report_shards_error(error: ShardsError) -> Exit {
    let exit = match &error {
        ShardsError::Store(error) => return report_store_error(error),
        ShardsError::NotCreated(_) => Exit::Unreachable,
        ShardsError::Start(_) => Exit::Internal,
        _ => Exit::Usage,
    };
    say::note(error);
    exit
}
