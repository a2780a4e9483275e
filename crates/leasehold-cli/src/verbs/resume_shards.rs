//! `resume` for a group or one of its shards: ends the pauses that follow crashes.
//!
//! A *group* is a set of leases, its *shards*, named `GROUP/shard/INDEX` or `GROUP/partition/NAME`. A shard
//! can be paused if its holders keep crashing, so that it does not take down one replica after another.

use super::status::{groups::Group, named};
use crate::{
    exit::Exit,
    say,
    session::{Session, report_change_error, report_store_error},
};
use leasehold::{LeaseName, extension::Suspects};
use leasehold_core::{LeaseRecord, Verb};

/// Resumes the paused shards that `name` refers to. Returns whether it is the name of a group or a shard.
pub(super) async fn resume(name: &LeaseName, session: &Session) -> Result<bool, Exit> {
    // `name` is either a group, or a shard of a group whose name is a prefix of it. Try each in turn.
    for group_name in [name.as_str()].into_iter().chain(Group::possible_owners(name)) {
        let Ok(group) = LeaseName::from_stored(group_name) else { continue };
        let read = Box::pin(named::read_group(group.as_str(), &session.store));
        let Some((_, records)) = session.request(Verb::List, read).await? else { continue };
        let is_whole_group = group == *name;
        let is_selected = |lease: &LeaseName| is_whole_group || lease == name;
        let mut shards = Vec::new();
        for record in records {
            match record {
                Ok(record) if is_selected(&record.name) => shards.push(record),
                // An unreadable record matters only if it may be one of the selected shards.
                Err(error) if error.lease().is_none_or(is_selected) => {
                    return Err(report_store_error(&error));
                }
                _ => {}
            }
        }
        if is_whole_group || !shards.is_empty() {
            end_pauses(&group, &shards, session).await?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Resumes those of `shards` that are paused, and prints a line for each.
async fn end_pauses(group: &LeaseName, shards: &[LeaseRecord], session: &Session) -> Result<(), Exit> {
    // `Suspects` is the group's record of crashes and pauses for each shard.
    let suspects =
        Suspects::read(&session.handle, group).await.map_err(|error| report_store_error(&error))?;
    let paused: Vec<_> =
        shards.iter().filter_map(|shard| Some((&shard.name, suspects.pause_of(shard)?))).collect();
    if paused.is_empty() {
        say::note("no shard was resumed, because none of that name is paused");
    }
    for (lease, pause) in paused {
        let result = pause.end(&session.handle, group).await;
        result.map_err(|error| report_change_error(&error, format_args!("{lease} was resumed")))?;
        say::out(&format!("{lease} is resumed\n")).ok();
    }
    Ok(())
}
