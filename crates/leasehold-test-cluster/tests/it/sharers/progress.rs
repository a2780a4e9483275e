//! Who waits since when, and for how long each may.

use crate::MS;
use leasehold::{BoxError, ReplicaId};
use leasehold_core::internal::sync::lock;
use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};

#[derive(Default)]
pub(super) struct Progress {
    /// Each ends with its process.
    waiters: Mutex<Vec<Weak<Waiter>>>,
}

pub(super) struct Waiter {
    replica: ReplicaId,
    bound: Duration,
    wait: Mutex<Option<Wait>>,
}

struct Wait {
    since: Instant,
    call: Box<dyn Debug + Send>,
}

impl Waiter {
    /// A wait that has not ended goes on.
    pub(super) fn begin_wait(&self, since: Instant, call: impl Debug + Send + 'static) {
        lock(&self.wait).get_or_insert_with(|| Wait { since, call: Box::new(call) });
    }

    pub(super) fn end_wait(&self) {
        *lock(&self.wait) = None;
    }
}

impl Progress {
    pub(super) fn add_waiter(&self, replica: &ReplicaId, bound: Duration) -> Arc<Waiter> {
        let waiter = Arc::new(Waiter { replica: replica.clone(), bound, wait: Mutex::default() });
        if bound < Duration::MAX {
            lock(&self.waiters).push(Arc::downgrade(&waiter));
        }
        waiter
    }

    /// Checks the bounds until all waits have ended that begin within `length`. New calls keep coming meanwhile, and could starve
    /// these. Earlier waits count from now.
    pub(super) async fn check(&self, length: Duration) -> Result<(), BoxError> {
        let began = Instant::now();
        let mut longest = BTreeMap::<Duration, Duration>::new();
        let mut is_over = false;
        while !is_over {
            sleep(100 * MS).await;
            is_over = began.elapsed() >= length;
            for waiter in lock(&self.waiters).iter().filter_map(Weak::upgrade) {
                let Some(Wait { since, call }) = &*lock(&waiter.wait) else { continue };
                let waited = began.max(*since).elapsed();
                if waited > waiter.bound {
                    return Err(format!(
                        "I19, I20: {} is not served after {waited:?}: {call:?}",
                        waiter.replica
                    )
                    .into());
                }
                let longest = longest.entry(waiter.bound).or_default();
                *longest = waited.max(*longest);
                is_over &= *since > began + length;
            }
        }
        eprintln!("the longest wait for each bound: {longest:.1?}");
        Ok(())
    }
}
