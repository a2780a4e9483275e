//! The thread on which the nodes of a process can renew their leases.

use crate::node::error::StartError;
use std::{future::pending, io, sync::Arc, thread};
use tokio::{
    runtime::{Builder, Handle},
    sync::{OnceCell, oneshot},
};

/// Returns the runtime of the renewal thread, and starts the thread on first use. The thread never ends,
/// because a store that was opened on it can outlive its node.
pub(super) async fn runtime() -> Result<&'static Handle, StartError> {
    static RUNTIME: OnceCell<Handle> = OnceCell::const_new();
    RUNTIME.get_or_try_init(spawn_thread).await.map_err(|error| StartError::Thread(Arc::new(error)))
}

/// Spawns the thread, and returns its runtime's handle. The thread exits if the handle cannot be delivered.
async fn spawn_thread() -> io::Result<Handle> {
    let (handle_tx, handle_rx) = oneshot::channel();
    let thread_main = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            if handle_tx.send(Ok(runtime.handle().clone())).is_ok() {
                runtime.block_on(pending::<()>());
            }
        }
        Err(error) => drop(handle_tx.send(Err(error))),
    };
    thread::Builder::new().name("leasehold-renew".to_owned()).spawn(thread_main)?;
    handle_rx.await.map_err(io::Error::other)?
}
