//! The handle of the subscriber task, and the channel through which callers ask it for watches and inboxes.

use super::{Shared, Subscriber};
use crate::{Inbox, NameSet, ReplicaId, Scope, StoreErrorKind, Watch, driver::DriverError, sync::lock};
use std::sync::{Arc, Mutex};
use tokio::{
    sync::{mpsc, oneshot},
    task::AbortHandle,
};

/// A request to the task. It is answered once the watch or inbox is in place.
pub(super) enum Request {
    /// Opens a watch of the leases in this scope.
    Watch(Scope, oneshot::Sender<Result<Watch, DriverError>>),
    /// Opens an inbox for the messages about these leases, or with `None`, about all.
    Inbox(ReplicaId, Option<NameSet>, oneshot::Sender<Result<Inbox, DriverError>>),
}

/// The handle to a store's single subscriber task. It starts the task on the first request, on the caller's
/// runtime. The task ends when there are no more watches and inboxes. If its runtime ends earlier, the next
/// request starts a new task.
pub(crate) struct Subscribers {
    shared: Arc<Shared>,
    task: TaskSlot,
}

/// The task, while it runs.
type TaskSlot = Arc<Mutex<Option<Task>>>;

struct Task {
    request_tx: mpsc::UnboundedSender<Request>,
    handle: AbortHandle,
}

/// The task's end of the channel.
pub(super) struct Requests {
    request_rx: mpsc::UnboundedReceiver<Request>,
    task: TaskSlot,
}

impl Requests {
    /// Waits for requests, and appends up to `limit` of them to `batch`. Never returns once the channel is
    /// closed and empty. Cancel safe.
    pub(super) async fn receive(&mut self, batch: &mut Vec<Request>, limit: usize) {
        if self.request_rx.recv_many(batch, limit).await == 0 {
            // The store was dropped, which aborts this task.
            std::future::pending::<()>().await;
        }
    }

    /// Closes the channel, unless a request is waiting. If this returns `true`, the task must exit, and the
    /// next request starts a new one.
    pub(super) fn close_if_idle(&mut self) -> bool {
        // Senders hold this lock too, so no request can arrive in between.
        let mut task = lock(&self.task);
        let is_idle = self.request_rx.is_empty();
        if is_idle {
            *task = None;
        }
        is_idle
    }
}

impl Subscribers {
    pub(in crate::driver_store) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, task: TaskSlot::default() }
    }

    /// Opens a watch. Its first events are the present states, although [`Scope::Live`] does not guarantee
    /// that.
    pub(in crate::driver_store) async fn watch(&self, scope: Scope) -> Result<Watch, DriverError> {
        self.ask(|reply_tx| Request::Watch(scope, reply_tx)).await
    }

    /// Opens an inbox, and delivers the messages that are already queued. `leases` restricts it to messages
    /// about those leases; `None` accepts all.
    pub(in crate::driver_store) async fn inbox(
        &self,
        replica: &ReplicaId,
        leases: Option<NameSet>,
    ) -> Result<Inbox, DriverError> {
        self.ask(|reply_tx| Request::Inbox(replica.clone(), leases, reply_tx)).await
    }

    /// Sends a request, and waits for its reply.
    async fn ask<T>(
        &self,
        make_request: impl FnOnce(oneshot::Sender<Result<T, DriverError>>) -> Request,
    ) -> Result<T, DriverError> {
        let (reply_tx, reply_rx) = oneshot::channel();
        self.send(make_request(reply_tx));
        reply_rx.await.unwrap_or_else(|_| Err(StoreErrorKind::Closed.into()))
    }

    /// Sends a request to the task, which is started first if it is not running.
    fn send(&self, request: Request) {
        let mut task = lock(&self.task);
        let request = match &*task {
            Some(running) => match running.request_tx.send(request) {
                Ok(()) => return,
                // The task has ended with its runtime.
                Err(mpsc::error::SendError(request)) => request,
            },
            None => request,
        };

        let (request_tx, request_rx) = mpsc::unbounded_channel();
        let requests = Requests { request_rx, task: self.task.clone() };
        let handle = tokio::spawn(Subscriber::new(self.shared.clone()).run(requests)).abort_handle();
        // If this runtime ends too, the caller gets the error `Closed`.
        request_tx.send(request).ok();
        *task = Some(Task { request_tx, handle });
    }
}

/// Aborts the task when the last clone of the store is dropped.
impl Drop for Subscribers {
    fn drop(&mut self) {
        if let Some(task) = lock(&self.task).take() {
            task.handle.abort();
        }
    }
}
