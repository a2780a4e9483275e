//! Records the panics of a run.
//!
//! Tokio and leasehold catch the panics of tasks and workers, and a thread may never be joined. Without a
//! panic hook, a failed assertion in one of them would go unnoticed.

use crate::{faults::host_name, journal::Journal, lock};
use std::{
    cell::RefCell,
    panic::{self, PanicHookInfo},
    sync::{Arc, Mutex, Once, Weak},
};

#[derive(Clone, Copy)]
pub(crate) enum Thread {
    /// The thread on which all tasks of the run execute.
    Main,
    /// Any other thread, such as one of `spawn_blocking`.
    Other,
}

/// The run that a thread belongs to, and the thread's role in it.
#[derive(Clone)]
struct Owner {
    journal: Weak<Journal>,
    role: Thread,
}

thread_local! {
    /// The run to which this thread belongs.
    static OWNER: RefCell<Option<Owner>> = const { RefCell::new(None) };
}

/// The run that has this process to itself, if any. Panics on threads without an [`Owner`] are attributed to
/// it.
static SOLE_RUN: Mutex<Weak<Journal>> = Mutex::new(Weak::new());

/// Makes a panic of the calling thread fail the run of `journal`.
pub(crate) fn record_this_thread(journal: &Arc<Journal>, role: Thread) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            on_panic(panic);
            previous_hook(panic);
        }));
    });
    OWNER.set(Some(Owner { journal: Arc::downgrade(journal), role }));
}

/// Makes a panic of any thread of this process fail the run of `journal`, once that run has begun.
pub(crate) fn record_all_threads(journal: &Arc<Journal>) {
    *lock(&SOLE_RUN) = Arc::downgrade(journal);
}

fn on_panic(panic: &PanicHookInfo<'_>) {
    // Use `try_with`, because the thread-locals of an exiting thread may already be destroyed.
    let owner = OWNER.try_with(|owner| owner.borrow().clone()).ok().flatten();
    let Owner { journal, role } =
        owner.unwrap_or_else(|| Owner { journal: lock(&SOLE_RUN).clone(), role: Thread::Other });
    let Some(journal) = journal.upgrade() else { return };
    let host = host_name(journal.turn().unwrap_or_default().host);
    let text = panic.to_string().replacen('\n', " ", 1);
    // Only the first panic of a run is kept.
    let _ = journal.panic.set(match role {
        Thread::Main => format!("{host} {text}"),
        Thread::Other => format!("a thread {text} (in the turn of {host})"),
    });
}
