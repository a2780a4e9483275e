//! Asking leaders to hand over, from outside: by message, through the store, as `leasehold handoff` does.

use super::service::LEASE;
use leasehold::{
    BoxError, ReplicaId, SharedStore,
    handoff::{HandoffId, To},
    store::{Inbox, TraceContext},
};
use leasehold_core::internal::handoff::request::{self, News, Outcome, Request};
use leasehold_examples_common::process::PATIENCE;
use std::time::Duration;
use tokio::time::timeout;

/// How long a leader may take to find a successor and to finish.
const WITHIN: Duration = Duration::from_secs(10);

/// Somebody who asks leaders to hand over.
#[derive(Debug)]
pub struct Asker {
    store: SharedStore,
    me: ReplicaId,
    inbox: Inbox,
}

impl Asker {
    /// Opens an inbox for the answers.
    ///
    /// # Errors
    /// Of the store.
    pub async fn open(store: SharedStore) -> Result<Self, BoxError> {
        let me = ReplicaId::generate();
        let inbox = store.inbox(&me).await?;
        Ok(Self { store, me, inbox })
    }

    /// Asks `leader` to hand over to whoever is ready, and waits for the end of it.
    ///
    /// # Errors
    /// If the store fails, the leader does not answer, or no successor has taken over.
    pub async fn ask(&mut self, leader: &str) -> Result<(), BoxError> {
        let request = Request {
            id: HandoffId::random(),
            lease: LEASE.try_into()?,
            to: To::Anyone,
            within: WITHIN,
            reason: "the play wants it".into(),
            trace: TraceContext::NONE,
        };
        self.store.send(&leader.try_into()?, &request::encode(&request, &self.me)).await?;
        let news = timeout(PATIENCE, self.last_news(request.id)).await;
        let news = news.map_err(|_| "no answer")??;
        match news.outcome() {
            Some(Outcome::Done) => Ok(()),
            _ => Err(format!("{}: {}", news.step, news.why.unwrap_or_default()).into()),
        }
    }

    async fn last_news(&mut self, id: HandoffId) -> Result<News, BoxError> {
        while let Some(message) = self.inbox.next().await {
            if let Ok(news) = request::decode_news(&message)
                && news.handoff == id.to_string()
                && news.outcome().is_some()
            {
                return Ok(news);
            }
        }
        Err("the store was closed".into())
    }
}
