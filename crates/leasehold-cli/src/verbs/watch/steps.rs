//! Follows the steps of handoffs (planned changes of leader) for `watch`.
//!
//! A lease's record shows only the release and the next term. To see the steps in between, the watch asks
//! each leader to send them as messages to an inbox in the store.

use crate::{config, say, session::Session};
use leasehold::{Fence, LeaseName, ReplicaId, StoreHandle};
use leasehold_core::{
    Inbox, LeaseRecord,
    internal::handoff::{
        follow,
        request::{self, News},
    },
};
use std::collections::BTreeMap;

/// The maximum number of leases to follow. For each of them, this process sends one message per term, and the
/// leader sends one per step.
const MAX_FOLLOWED: usize = 100;

/// The inbox for steps, and the leaders that were asked to send them.
pub(super) struct Steps {
    store: StoreHandle,
    reply_to: ReplicaId,
    /// `None` if the inbox could not be opened, or has been closed.
    inbox: Option<Inbox>,
    leaders: BTreeMap<LeaseName, RecentLeaders>,
    /// Whether the user was told that further leases are not followed.
    has_reported_limit: bool,
}

/// The leaders of a lease whose messages are accepted.
#[derive(Default)]
struct RecentLeaders {
    current: Option<Leader>,
    /// Kept because the last step of a handoff arrives after the next term has begun.
    previous: Option<Leader>,
}

/// The holder of one term.
#[derive(PartialEq)]
struct Leader {
    replica: ReplicaId,
    fence: Fence,
}

impl RecentLeaders {
    /// Returns the latest of these terms that `replica` has held.
    fn find(&self, replica: &ReplicaId) -> Option<&Leader> {
        self.current.iter().chain(&self.previous).find(|leader| leader.replica == *replica)
    }
}

/// One step, with its term.
pub(super) struct HandoffEvent {
    pub(super) lease: LeaseName,
    pub(super) leader: ReplicaId,
    pub(super) fence: Fence,
    pub(super) news: News,
}

impl Steps {
    /// Opens the inbox. If that fails, prints a note, and no steps are reported.
    pub(super) async fn open(session: &Session) -> Self {
        // The inbox gets a new id, because two readers of one inbox would take each other's messages.
        let reply_to = config::default_replica();
        let inbox = match session.handle.inbox(&reply_to).await {
            Ok(inbox) => Some(inbox),
            Err(error) => {
                say::note(format_args!("the steps of handoffs cannot be shown: {error}"));
                None
            }
        };
        Self {
            store: session.handle.clone(),
            reply_to,
            inbox,
            leaders: BTreeMap::new(),
            has_reported_limit: false,
        }
    }

    /// Asks the leader, once in each term, to send its steps. The request is sent in the background.
    ///
    /// Leases beyond [`MAX_FOLLOWED`] are skipped. The first time that happens, a note is printed.
    pub(super) fn follow(&mut self, record: &LeaseRecord) {
        if self.inbox.is_none() {
            return;
        }
        let Some(claim) = record.claim() else { return };
        let leader = Leader { replica: claim.replica.clone(), fence: claim.fence };
        if !self.leaders.contains_key(&record.name) && self.leaders.len() >= MAX_FOLLOWED {
            if !self.has_reported_limit {
                self.has_reported_limit = true;
                say::note(format_args!(
                    "the steps of handoffs are shown only for the first {MAX_FOLLOWED} held leases; name a \
                     lease to see its steps"
                ));
            }
            return;
        }

        let leaders = self.leaders.entry(record.name.clone()).or_default();
        if leaders.current.as_ref() == Some(&leader) {
            return;
        }
        leaders.previous = leaders.current.replace(leader);

        let store = self.store.clone();
        let to = claim.replica.clone();
        let message = follow::encode(&record.name, &self.reply_to);
        // Ignore a failed send: it only means that the steps of this term are not shown.
        tokio::spawn(async move {
            drop(store.send(&to, &message).await);
        });
    }

    /// Waits for the next step of any followed lease, and skips other messages. Never returns if there is no
    /// inbox.
    pub(super) async fn next(&mut self) -> HandoffEvent {
        while let Some(inbox) = &mut self.inbox {
            let Some(message) = inbox.next().await else {
                self.inbox = None;
                break;
            };
            let Ok(news) = request::decode_news(&message).map(crate::verbs::handoff::without_passwords)
            else {
                continue;
            };
            // Ignore senders that were not asked.
            if let Some(leaders) = self.leaders.get(&message.lease)
                && let Some(sender) = leaders.find(&message.from)
            {
                return HandoffEvent {
                    lease: message.lease.clone(),
                    leader: sender.replica.clone(),
                    fence: sender.fence,
                    news,
                };
            }
        }
        std::future::pending().await
    }
}

impl HandoffEvent {
    /// Formats the step as a line of text or JSON, stamped with the current time.
    pub(super) fn line(&self, json: bool) -> String {
        let at = jiff::Timestamp::now();
        let Self { lease, leader, fence, news } = self;
        if json {
            return crate::events::line(at, lease, Some(leader), Some(*fence), &news.clone().into());
        }
        let description = crate::verbs::handoff::describe_step(news, lease, leader);
        format!("{at:.3}  {lease}  handoff: {description}\n")
    }
}
