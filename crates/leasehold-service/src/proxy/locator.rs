//! Finds the hub for one call or subscription, whose key may have moved to another group.

use super::relay::{Hub, Start};
use crate::{Reason, limits::DEFAULT_TIMEOUT};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

/// The pause before each move but the first. For a few seconds after a change, two groups can each name the
/// other.
const MOVE_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a subscription has looked for its key in vain. Nobody waits for an answer, so it can be
/// long.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct KeyLocator<'a> {
    /// The hub in the group that the caller has named.
    origin: &'a Hub,
    /// `None` if the call is not for an entity.
    key: Option<&'a str>,
    successor: Option<Arc<Hub>>,
    has_moved: bool,
}

impl<'a> KeyLocator<'a> {
    pub(super) fn new(origin: &'a Hub, key: Option<&'a str>) -> Self {
        let mut locator = Self { origin, key, successor: None, has_moved: false };
        locator.find_successor();
        locator
    }

    fn find_successor(&mut self) {
        if let Some(follower) = &self.origin.follower
            && let Some(key) = self.key
        {
            self.successor = follower.hub_of(key);
        }
    }

    /// Where the key is, as far as this process knows.
    pub(super) fn hub(&self) -> &Hub {
        self.successor.as_deref().unwrap_or(self.origin)
    }

    /// Goes on to the group that a refusal names. Returns false if it names none, or if the time is up.
    pub(super) async fn follow(&mut self, refusal: &Reason, deadline: Instant) -> bool {
        let Some(follower) = &self.origin.follower else { return false };
        if !follower.follow(&self.hub().target.leases.label, refusal) {
            return false;
        }
        if self.has_moved {
            if Instant::now() + MOVE_PAUSE >= deadline {
                return false;
            }
            sleep(MOVE_PAUSE).await;
        }
        self.has_moved = true;
        self.find_successor();
        true
    }

    /// Reaches the leader. Returns where a new subscriber begins.
    pub(super) async fn join(mut self, timeout: Duration) -> Result<Start, Reason> {
        let deadline = Instant::now() + timeout;
        loop {
            let reason = match timeout_at(deadline, Box::pin(self.hub().join())).await {
                Ok(Ok(start)) => return Ok(start),
                Ok(Err(reason)) => reason,
                Err(_) => return Err(self.hub().target.obstacle()),
            };
            if !self.follow(&reason, deadline).await {
                return Err(reason);
            }
        }
    }
}

/// Reaches the leader of a key, however long that takes.
pub(super) async fn find(origin: Arc<Hub>, key: Arc<str>) -> Start {
    loop {
        if let Ok(start) = KeyLocator::new(&origin, Some(&key)).join(DEFAULT_TIMEOUT).await {
            return start;
        }
        sleep(SEARCH_PAUSE).await;
    }
}
