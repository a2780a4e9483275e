//! `fence raise`: makes the later fencing tokens of a lease higher than a given one.

use super::status::named::{read_group, read_places};
use crate::{
    cli::{Common, FenceRaise},
    events::Event,
    exit::Exit,
    say,
    session::{Session, report_change_error, report_store_error},
};
use leasehold::LeaseName;
use leasehold_core::{Verb, internal::lease::Raised};

/// Raises each lease that the name stands for. A held lease does not keep the others from being raised.
pub(super) async fn raise(raise: FenceRaise, common: Common) -> Result<Exit, Exit> {
    // The leases may be moving to a SQLite file that no replica has created yet.
    let session = Session::open_or_create(common).await?;
    let result = raise_all(&raise, &session).await;
    session.finish();
    result
}

async fn raise_all(raise: &FenceRaise, session: &Session) -> Result<Exit, Exit> {
    let name = session.resolve_name(&raise.name).await?;
    let leases = match raise.shards {
        Some(count) => shard_names(&name, count)?,
        None => find_leases(name, session).await?,
    };
    let token = raise.token;
    let reason = format!("its token was raised to {token}");
    let force = raise.force.then_some((&session.replica, reason.as_str()));

    let mut exit = Exit::Done;
    for (index, lease) in leases.iter().enumerate() {
        let request = || session.store.raise_counter(lease, token, force);
        let raised = session.handle.ask(Verb::Acquire, request).await.map_err(|error| {
            if index == 0 || error.is_unknown() {
                report_change_error(&error, format_args!("the token of lease {lease} was raised"))
            } else {
                say::note(format_args!("lease {lease} and those after it were not raised"));
                report_store_error(&error)
            }
        })?;
        let summary = match raised {
            Raised::Done => format!("its next token is above {token}"),
            Raised::Unchanged(counter) => format!("unchanged, because its token is {counter} already"),
            Raised::Forced { fence, replica } => {
                let event = Event::Forced { by: session.replica.to_string(), reason: reason.clone() };
                session.events.put(lease, Some(fence), &event);
                format!("the term of replica {replica} was ended, and the next token is above {token}")
            }
            Raised::Held { fence, replica } => {
                say::note(format_args!(
                    "lease {lease} was not raised, because replica {replica} holds it under fence {fence}: \
                     stop its holders, or end the term with --force"
                ));
                exit = Exit::NotAcquired(Exit::NOT_ACQUIRED);
                continue;
            }
        };
        say::out(&format!("lease {lease}: {summary}\n")).ok();
    }
    Ok(exit)
}

/// Returns the leases of the group or semaphore `name`, or else `name` itself.
async fn find_leases(name: LeaseName, session: &Session) -> Result<Vec<LeaseName>, Exit> {
    let store = &session.store;
    let read = Box::pin(async {
        Ok((
            store.inspect(&name).await?,
            read_group(name.as_str(), store).await?,
            read_places(&name, store).await,
        ))
    });
    let (own_record, group, mut records) = session.request(Verb::List, read).await?;

    let mut leases = Vec::new();
    if let Some((group, shards)) = group {
        match group.count {
            // The store has no record of a shard that was never held.
            Some(count) => leases = shard_names(&name, count)?,
            None => records.extend(shards),
        }
    }
    for record in records {
        leases.push(record.map_err(|error| report_store_error(&error))?.name);
    }
    if leases.is_empty() && own_record.counter.is_none() {
        say::note(format_args!("this store does not know {name} yet; if that is a group, give --shards"));
    }
    if leases.is_empty() || own_record.counter.is_some() {
        leases.push(name);
    }
    Ok(leases)
}

fn shard_names(group: &LeaseName, count: u32) -> Result<Vec<LeaseName>, Exit> {
    let names = (0..count).map(|index| LeaseName::from_stored(format!("{}/shard/{index}", group.as_str())));
    names.collect::<Result<_, _>>().map_err(|error| {
        say::note(error);
        Exit::Usage
    })
}
