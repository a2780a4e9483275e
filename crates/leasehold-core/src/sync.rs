//! Helpers for locking mutexes and spawning tasks. For the crates of leasehold; not part of the public API.

use crate::BoxFuture;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::{
    runtime::Handle,
    task::{AbortHandle, JoinHandle},
};

/// Locks a mutex, ignoring poisoning. Each change under the lock must therefore leave the value consistent,
/// as a single assignment, insertion or removal does.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Like [`tokio::spawn`], but boxes the future to save compile time: tokio instantiates about 150 functions
/// for each type of future that is spawned.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(&Handle::current(), Box::pin(task))
}

/// Like [`spawn`], but on the given runtime.
pub fn spawn_on(runtime: &Handle, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(runtime, Box::pin(task))
}

/// Never inlined, so that tokio's task code is instantiated only in this crate.
#[inline(never)]
fn spawn_boxed(runtime: &Handle, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    runtime.spawn(task)
}

/// Aborts a task when it is dropped.
#[derive(Debug)]
pub struct AbortOnDrop(AbortHandle);

impl AbortOnDrop {
    /// Aborts the task now.
    pub fn abort(&self) {
        self.0.abort();
    }
}

impl<T> From<JoinHandle<T>> for AbortOnDrop {
    fn from(task: JoinHandle<T>) -> Self {
        Self(task.abort_handle())
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
