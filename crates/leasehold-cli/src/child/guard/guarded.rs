//! Tracks the guard process of a command, and replaces it if it is killed.
//!
//! The [`Guard`] is a second process that kills the command's family if this process dies or is paused past
//! the lease's deadline.

use super::{
    super::{Reaper, family::Family},
    Guard,
};
use leasehold_core::{Moment, internal::sync::lock};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

/// A shared handle to the current guard of a command. It is empty if no guard could be started yet, or none
/// is needed.
#[derive(Debug, Clone)]
pub(in crate::child) struct GuardHandle {
    // A std mutex, because it is only held for writes that do not block.
    guard: Arc<Mutex<Option<Guard>>>,
    /// The temporary directory that each guard removes if this process is killed.
    scratch: Option<PathBuf>,
}

impl GuardHandle {
    pub(in crate::child) fn new(guard: Option<Guard>, scratch: Option<&Path>) -> Self {
        Self { guard: Arc::new(Mutex::new(guard)), scratch: scratch.map(Path::to_owned) }
    }

    /// Sends a deadline, and returns whether that succeeded.
    pub(in crate::child) fn set_deadline(&self, until: Moment) -> bool {
        lock(&self.guard).as_ref().is_some_and(|guard| guard.set_deadline(until))
    }

    /// Returns whether the family needs a new guard, because the previous one was killed or could not be
    /// started.
    pub(in crate::child) fn is_missing(&self, family: &Family) -> bool {
        if family.was_seen_gone() {
            return false;
        }
        match lock(&self.guard).as_ref() {
            // A guard that exited after killing the family has done its job, and is not replaced.
            Some(guard) => guard.is_gone() && !guard.has_killed(),
            None => true,
        }
    }

    /// Tries to start a new guard for `family`, leaving the handle empty on failure. The caller must then send
    /// the deadline again. This call blocks.
    pub(in crate::child) fn replace(&self, reaper: &Reaper, family: &Family) {
        let result = reaper.start_guard(self.scratch.as_deref());
        let mut guard = lock(&self.guard);
        if guard.is_some() {
            // A failed start leaves `None` behind, so the retries do not repeat this warning.
            let error = result.as_ref().err().map(tracing::field::display);
            tracing::warn!(
                error,
                "the guard of the command was killed; another one takes its place as soon as it can be started"
            );
        }
        *guard = result.ok();
        if let Some(guard) = &*guard {
            guard.set_family(family.id());
        }
    }

    /// Returns whether the guard has killed the family.
    pub(in crate::child) fn has_killed(&self) -> bool {
        lock(&self.guard).as_ref().is_some_and(Guard::has_killed)
    }

    /// Lets the guard exit, because the family is gone.
    pub(in crate::child) fn dismiss(&self) {
        if let Some(guard) = lock(&self.guard).take() {
            guard.dismiss();
        }
    }
}
