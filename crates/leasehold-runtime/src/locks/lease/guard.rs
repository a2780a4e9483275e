//! [`LeaseGuard`], which holds a lease until it is released or dropped.

use super::{
    Lease, Verbosity,
    handle::{HoldHandle, join_all},
    holding::WorkSite,
    scoped::ScopedTerm,
    several::MultiHold,
};
use crate::{
    node::{Node, error::HoldError},
    observe::event::WorkerOutcome,
    term::{EndRecord, Term},
};
use leasehold_core::BoxFuture;
use std::fmt;
use tokio::{runtime::Handle, sync::oneshot};

/// A lease that is held, and renewed in the background. Created by [`Lease::acquire`] and
/// [`Semaphore::acquire`](crate::Semaphore::acquire).
///
/// While the guard and its node live, the lease is renewed and never released. It can still be lost: in an
/// outage, by a forced release, or after [`Lease::max_silence`].
///
/// **A loss does not stop your code.**
/// Call [`Term::check`] before each unit of work, and send the fencing token with each write.
/// With [`Lease::abort_on_overrun`], a guard that is kept after a loss ends the process.
/// After a loss, [`Term::quiescing`] and [`Term::ended`] resolve, and [`release`](Self::release) fails.
///
/// The guard is `Send`, `Sync` and `'static`, and keeps its node alive.
///
/// Bind it to a name, because `let _ =` drops it at once. For two leases, take one guard with [`Lease::and`].
/// At a saturated store, nested guards serve far fewer callers, because the inner one waits in the node's
/// backlog while the outer lease is held.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// struct Import {
///     lock: leasehold::LeaseGuard,
/// }
///
/// let import = Import { lock: node.lease("import").acquire().await? };
/// for row in 1..=3 {
///     let permit = import.lock.term().check()?;
///     println!("writing row {row} under token {}", permit.fence());
/// }
/// import.lock.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Drop behaviour
/// A drop, on any thread, releases the lease in the background. So a `try_once` right after it may still find
/// the lease busy. After an ordinary drop, the next holder's [`Term::predecessor`] reports the outcome of the
/// work as unknown. After a drop during a panic, it reports the work as failed.
/// If your work has failed, drop the guard, or call [`Term::work_ended`] before you release it. Otherwise the
/// next holder is told that the work has finished.
///
/// A guard that is leaked is renewed forever, unless [`Lease::max_silence`] is set. So is a guard whose
/// checks fail because a task of its term has panicked, and so are its other names if one of several is lost.
/// Therefore drop a guard before you acquire its lease again.
///
/// If the process exits right after a drop, as after a `?` in `main`, the lease has to expire. In a command,
/// use [`Lease::hold_scoped`], which waits for the release.
///
/// # In a shutdown
/// [`Term::quiescing`] resolves, and the [shutdown](Node::shutdown) waits for the guard. Once the timeout for
/// stopping workers has expired, [`Term::check`] fails. If the guard outlives the shutdown, the shutdown
/// returns [`Stopped::Killed`](crate::Stopped::Killed), and the lease expires.
#[must_use = "dropping it releases the lease, and so does `let _ =`; give it a name"]
pub struct LeaseGuard {
    term: Term,
    /// Keeps the leases from being released. Taken by `release` or by the drop.
    scoped_term: Option<ScopedTerm>,
    /// For each name, the handle of the background task that keeps and releases that lease.
    holds: Vec<HoldHandle>,
    node: Node,
}

impl LeaseGuard {
    /// Acquires the lease. The future is boxed, so that it is compiled once, and not in each crate that
    /// awaits it.
    #[inline(never)]
    pub(super) fn acquire(lease: Lease) -> BoxFuture<'static, Result<Self, HoldError>> {
        Box::pin(Self::wait_for_grant(lease))
    }

    async fn wait_for_grant(lease: Lease) -> Result<Self, HoldError> {
        let node = lease.node.clone();
        let name = lease.choice.as_ref().map_err(Clone::clone)?.name.clone();
        let holds;
        let scoped_term = if lease.others.is_empty() {
            let (term_tx, term_rx) = oneshot::channel();
            let nesting = lease.check_nesting()?;
            holds = vec![lease.begin(WorkSite::Caller(term_tx), &nesting, None, Verbosity::Quiet)?.await?];
            term_rx.await.ok()
        } else {
            let mut multi_hold = MultiHold::new(lease, Verbosity::Quiet)?;
            let scoped_term = Box::pin(multi_hold.acquire()).await?;
            holds = multi_hold.take_holds();
            Some(scoped_term)
        };

        // There is no term if the hold gave up, and the term may be over if the caller was paused. In both
        // cases, the reports of the holds have the cause.
        let Some(scoped_term) = scoped_term.filter(ScopedTerm::is_trusted) else {
            return Err(join_all(holds, &name).await?.into_error());
        };
        let mut term = scoped_term.begin_unwatched();
        if holds.len() > 1 {
            // The claims are sorted by name, but the guard exposes the name that the caller gave first.
            term = term.of(&name).unwrap_or(term);
        }
        Ok(Self { term, scoped_term: Some(scoped_term), holds, node })
    }

    /// Returns the term of the lease. With several names, this is the term of the name that was given to
    /// [`Node::lease`], and [`Term::of`] returns the others. A clone of the term does not keep the lease.
    #[must_use]
    pub const fn term(&self) -> &Term {
        &self.term
    }

    /// Returns the zero-based index of the semaphore's lease (its *place*) that this guard holds, or `None`
    /// for a plain lease.
    #[must_use]
    pub fn place(&self) -> Option<u32> {
        self.term.claim.place.as_ref().map(|place| place.number)
    }

    /// Ends the tasks of the term, releases the lease, and waits for the store as [`Lease::hold`] does. The
    /// next holder is told that the work has finished, unless you have called [`Term::work_ended`].
    ///
    /// A release that the store does not confirm is not an error: it is logged, and retried in the
    /// background. If you drop the future, the lease is still released.
    ///
    /// # Errors
    /// Fails if the term did not end cleanly, in which case another holder may have run concurrently:
    ///
    /// * [`HoldError::Lost`] if the lease was lost, or is released in the [`grace`](Lease::grace) period
    ///   that follows failed renewals;
    /// * [`HoldError::Stopped`] if the node has ended, or its shutdown timed out;
    /// * [`HoldError::Panicked`] if a task or actor of the term has failed.
    pub async fn release(mut self) -> Result<(), HoldError> {
        let last_check = self.term.check();
        if let Some(scoped_term) = self.scoped_term.take() {
            scoped_term.end(outcome(last_check.is_ok()));
        }
        let report = join_all(std::mem::take(&mut self.holds), self.term.name()).await?;
        match last_check {
            Ok(_) if report.is_intact() => Ok(()),
            // The check can notice a loss that the hold's report does not show.
            Err(lost) if report.is_intact() && !lost.cause.is_voluntary() => Err(HoldError::Lost(lost)),
            _ => Err(report.into_error()),
        }
    }
}

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        let Some(scoped_term) = self.scoped_term.take() else { return };
        // Ending the actors of the term needs a runtime, so enter the node's if this thread has none.
        let lacks_runtime = Handle::try_current().is_err_and(|error| error.is_missing_context());
        let _runtime = lacks_runtime.then(|| self.node.context().internal_runtime.enter());
        if std::thread::panicking() {
            scoped_term.end(WorkerOutcome::Failed("the owner of the guard panicked".into()));
        } else {
            // A drop cannot tell finished work from an early return or a cancellation.
            self.term.work.mark_end_unknown();
            scoped_term.end(outcome(self.term.check().is_ok()));
        }
    }
}

/// Returns the outcome to report for the guarded work. Work that outlasts its term counts as killed, because
/// it has probably given up at a failed check.
const fn outcome(is_trusted: bool) -> WorkerOutcome {
    if is_trusted { WorkerOutcome::Finished } else { WorkerOutcome::Killed }
}

impl fmt::Debug for LeaseGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LeaseGuard").field(&self.term).finish()
    }
}
