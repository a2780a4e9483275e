//! Requests a handoff from outside, by a message through the store, as `leasehold handoff` does.

use leasehold::{
    ReplicaId, SharedStore,
    handoff::{HandoffId, To},
    store::{Inbox, TraceContext},
};
use leasehold_core::internal::handoff::request::{self, News, Request};
use leasehold_testkit::steps::within;
use std::time::Duration;
use tokio::runtime::Handle;

/// A requested handoff, and the leader's messages about it.
#[derive(Debug)]
pub struct Errand {
    id: HandoffId,
    inbox: Inbox,
    runtime: Handle,
}

impl Errand {
    pub(crate) async fn send(
        store: &SharedStore,
        lease: &str,
        leader: &str,
        to: Option<&str>,
        within: Duration,
    ) -> Self {
        let sender = ReplicaId::generate();
        let inbox = store.inbox(&sender).await.expect("an inbox for the answers");
        let id = |text: &str| ReplicaId::new(text).expect("a good id");
        let request = Request {
            id: HandoffId::random(),
            lease: lease.try_into().expect("a good name"),
            to: to.map_or(To::Anyone, |to| To::Replica(id(to))),
            within,
            reason: "testing".into(),
            trace: TraceContext::NONE,
        };
        store.send(&id(leader), &request::encode(&request, &sender)).await.expect("a message to the leader");
        Self { id: request.id, inbox, runtime: Handle::current() }
    }

    /// Waits for the leader's message with the outcome of the handoff.
    ///
    /// # Panics
    /// If none comes in time.
    #[must_use]
    #[track_caller]
    pub fn end(mut self) -> News {
        self.runtime.block_on(within(async {
            loop {
                let message = self.inbox.next().await.expect("an open inbox");
                if let Ok(event) = request::decode_news(&message)
                    && event.handoff == self.id.to_string()
                    && event.outcome().is_some()
                {
                    return event;
                }
            }
        }))
    }
}
