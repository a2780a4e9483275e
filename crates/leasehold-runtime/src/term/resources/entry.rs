//! The resources that a term has opened, and what all handles of each have in common.

use super::keeper::{Keeper, KeeperMsg, LastWrite, Status};
use crate::term::Term;
use leasehold_core::{FencedError, Mark, TraceContext, internal::sync::lock};
use ractor::ActorRef;
use std::{
    any::TypeId,
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64},
    },
};
use tokio::sync::watch;

/// Each name keeps an actor until the term ends.
const MAX_RESOURCES: usize = 1024;

/// The opened resources of one work. An entry is never removed, so opening again cannot forget a doubt.
#[derive(Default)]
pub(crate) struct Resources {
    entries: Mutex<HashMap<Mark, Arc<Entry>>>,
    /// The trace in which the worker is asked to stop. It is empty while there is no such request.
    stop_trace: Mutex<TraceContext>,
}

/// How a name was opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Adapter,
    Actor(TypeId),
}

/// One opened resource. The term owns it, so it must not own the term.
pub(super) struct Entry {
    pub(super) mark: Mark,
    kind: Kind,
    pub(super) keeper: ActorRef<KeeperMsg>,
    /// The channel closes when the keeper has ended.
    pub(super) status: watch::Receiver<Status>,
    pub(super) last_request: AtomicU64,
    /// How many writes have ever been in doubt.
    pub(super) doubts: Mutex<u64>,
    pub(super) last_write: Arc<Mutex<Option<LastWrite>>>,
    pub(super) was_traced: AtomicBool,
    pub(super) was_refused: AtomicBool,
}

impl Entry {
    pub(super) fn doubt_count(&self) -> u64 {
        *lock(&self.doubts)
    }
}

impl Resources {
    pub(crate) fn set_stop_trace(&self, trace: TraceContext) {
        *lock(&self.stop_trace) = trace;
    }

    pub(super) fn stop_trace(&self) -> TraceContext {
        lock(&self.stop_trace).clone()
    }

    pub(super) fn get(&self, mark: &Mark) -> Option<Arc<Entry>> {
        lock(&self.entries).get(mark).cloned()
    }

    /// Returns the entry of `mark`, and starts its keeper if it is new.
    pub(super) fn entry(&self, term: &Term, mark: Mark, kind: Kind) -> Result<Arc<Entry>, FencedError> {
        let mut entries = lock(&self.entries);
        if let Some(entry) = entries.get(&mark) {
            if entry.kind != kind {
                return Err(FencedError::failed(format!(
                    "{mark} is already open as another type of resource; give each its own name"
                )));
            }
            return Ok(entry.clone());
        }
        if entries.len() >= MAX_RESOURCES {
            return Err(FencedError::failed(format!(
                "cannot open {mark}, because the term has {MAX_RESOURCES} resources; one name can protect many keys"
            )));
        }

        let (status_tx, status) = watch::channel(Status::default());
        let last_write = Arc::<Mutex<_>>::default();
        let keeper = Keeper {
            term: term.clone(),
            mark: mark.clone(),
            status: status_tx,
            last_write: last_write.clone(),
        };
        let keeper =
            term.work.children.spawn_keeper(keeper).map_err(|_| {
                FencedError::failed(format!("cannot open {mark}, because the term is ending"))
            })?;
        let entry = Arc::new(Entry {
            mark: mark.clone(),
            kind,
            keeper,
            status,
            last_request: AtomicU64::new(0),
            doubts: Mutex::new(0),
            last_write,
            was_refused: AtomicBool::new(false),
            was_traced: AtomicBool::new(false),
        });
        entries.insert(mark, entry.clone());
        Ok(entry)
    }
}
