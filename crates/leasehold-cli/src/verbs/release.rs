//! `release --force`: ends the current term of a lease without its holder's consent.

use super::status::named::Composite;
use crate::{
    cli::{Common, Release},
    events::Event,
    exit::Exit,
    say,
    session::{Session, report_change_error},
};
use leasehold::LeaseName;
use leasehold_core::{Force, LeaseState, StoreError, Verb};
use std::time::Duration;

pub(super) async fn release(release: Release, common: Common) -> Result<Exit, Exit> {
    let session = Session::open(common).await?;
    let Release { name, reason, .. } = release;
    let name = session.resolve_name(&name).await?;
    // `Force` has its own error variants, so the request is wrapped in `Ok` to fit `ask`.
    let force = || async { Ok(session.store.force_release(&name, &session.replica, &reason).await) };
    let report_failure =
        |error: StoreError| report_change_error(&error, format_args!("the term of lease {name} was ended"));
    let exit = match session.handle.ask(Verb::ForceRelease, force).await.map_err(report_failure)? {
        Force::Forced { fence, replica } => {
            let by = session.replica.to_string();
            session.events.put(&name, Some(fence), &Event::Forced { by, reason });
            let summary = if replica.is_shared() {
                format!(
                    "the shared term under fence {fence} was ended; each sharer notices at its next renewal"
                )
            } else {
                format!("the term of replica {replica} under fence {fence} was ended")
            };
            say::out(&format!("lease {name}: {summary}\n")).ok();
            Exit::Done
        }
        Force::Vacant => report_vacant(&name, &session).await,
        Force::Refused(error) => report_failure(error.with_unknown(false)),
        Force::Unknown(error) => report_failure(error.with_unknown(true)),
    };
    session.finish();
    Ok(exit)
}

/// Reports that no replica holds the lease, with a hint if it is reserved or an idle semaphore. The name of a
/// group, or of a semaphore that is in use, is a usage error, because their holders go on.
async fn report_vacant(name: &LeaseName, session: &Session) -> Exit {
    let hint = match session.handle.inspect(name).await.map(|record| record.state) {
        Ok(LeaseState::Reserved { successor, remaining }) => {
            // Round up to whole seconds, because the message states an upper bound.
            let time_left = humantime::format_duration(Duration::from_secs(remaining.as_secs() + 1));
            format!(
                "; it is reserved for replica {successor}, to which it was handed over, for at most \
                 {time_left}"
            )
        }
        _ => match Composite::find(name, session).await {
            None => String::new(),
            Some(semaphore) if semaphore.is_idle_semaphore() => {
                format!("; this is {semaphore}")
            }
            Some(composite) => {
                say::note(format_args!("nothing was released: {name} is {composite}"));
                return Exit::Usage;
            }
        },
    };
    say::out(&format!("lease {name}: no replica holds it{hint}\n")).ok();
    Exit::Done
}
