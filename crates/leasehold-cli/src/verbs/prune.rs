//! `prune`: removes the records of leases that have been unused for a long time, and prints their names.
//!
//! `--retired` also removes *fence marks*, which record the highest fencing token that a resource has
//! accepted.

use super::progress::Progress;
use crate::{
    cli::{Common, Prune},
    exit::Exit,
    say::{self, Unwritten},
    session::{Session, report_store_error, report_unknown},
};
use leasehold_core::{StoreError, listing::PruneOptions};

pub(super) async fn prune(prune: Prune, common: Common) -> Result<Exit, Exit> {
    let session = Session::open(common).await?;
    let mut options = PruneOptions::default();
    options.unused_for = prune.unused_for;
    options.dry_run = prune.dry_run;
    let action_label = if prune.dry_run { "to remove" } else { "removed" };
    if let Some(prefix) = &prune.retired {
        options.retired = Some(session.resolve_name(prefix).await?);
    }

    // The store's timeout applies to each request, not to the operation as a whole.
    let mut pages = session.store.prune_pages(&options);
    let progress = Progress::new();
    let mut examined = 0;
    let mut removed = 0;
    let mut exit = Exit::Done;
    let mut removed_marks = 0;
    let mut in_use = 0;
    while let Some(page) =
        progress.next(&mut pages, &format!("{examined} examined, {removed} {action_label}")).await
    {
        let page = page.map_err(|error| {
            // An error before the first page comes from the listing, which removes nothing.
            let may_have_removed = examined > 0 && !prune.dry_run;
            if may_have_removed { report_partial_prune(&error, removed) } else { report_store_error(&error) }
        })?;

        examined += page.examined;
        removed += page.leases.len();
        removed_marks += page.marks;
        in_use += page.in_use;
        for error in &page.unreadable {
            exit = report_store_error(error);
        }

        let names: String = page.leases.iter().map(|name| format!("{name}\n")).collect();
        // Keep pruning if the pipe was merely closed, as in `prune | head`.
        if let Err(write_error @ Unwritten::Failed(_)) = say::out(&names) {
            return Err(write_error.exit());
        }
    }

    if removed_marks > 0 {
        say::to_a_person(format_args!("fence marks {action_label}: {removed_marks}"));
    }
    if prune.dry_run {
        say::to_a_person("this was a dry run: nothing was removed");
    }
    if in_use > 0 {
        say::note(format_args!(
            "vacant leases kept for a candidate, a schedule or a running group: {in_use}"
        ));
    }
    Ok(exit)
}

/// Reports an error that has interrupted the removal, and returns the exit status.
fn report_partial_prune(error: &StoreError, removed: usize) -> Exit {
    let exit = report_store_error(error);
    say::note(format_args!("stopped after removing {removed} leases; run it again for the rest"));
    if error.is_unknown() { report_unknown("more was removed than is listed") } else { exit }
}
