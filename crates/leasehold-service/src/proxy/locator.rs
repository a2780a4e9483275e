//! Finds the [`Hub`] for a call or a subscription, and follows an entity that has moved to another group of
//! shards.
//!
//! A hub is the caller's state for one lease. When a group has been replaced, calls to it are refused with
//! the name of the new group, which acts like an HTTP redirect.

use super::relay::{Hub, Start};
use crate::{Reason, limits::DEFAULT_TIMEOUT};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

/// The pause before each redirect after the first. For a few seconds after a change, two groups can redirect
/// to each other.
const REDIRECT_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a subscription has failed to find its key. No call waits for this search, so the pause can
/// be long.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// Tracks the redirects of one call or subscription.
pub(super) struct KeyLocator<'a> {
    /// The hub in the group that the proxy was created for.
    origin: &'a Hub,
    /// The key of an entity or of a subscription, if there is one.
    key: Option<&'a str>,
    /// The key's hub in the group that has replaced the original one, if there is such a group.
    successor: Option<Arc<Hub>>,
    /// Whether a redirect was already followed, so that the next one must pause first.
    was_redirected: bool,
}

impl<'a> KeyLocator<'a> {
    pub(super) fn new(origin: &'a Hub, key: Option<&'a str>) -> Self {
        let mut locator = Self { origin, key, successor: None, was_redirected: false };
        locator.update_successor();
        locator
    }

    /// Looks up the key's hub in the origin's `follower`, which remembers the redirects of the whole group.
    fn update_successor(&mut self) {
        if let Some(follower) = &self.origin.follower
            && let Some(key) = self.key
        {
            self.successor = follower.hub_of(key);
        }
    }

    /// Returns the hub that serves the key, as far as this process knows.
    pub(super) fn hub(&self) -> &Hub {
        self.successor.as_deref().unwrap_or(self.origin)
    }

    /// Follows the redirect in `refusal`, and returns whether to try again at the new [`hub`](Self::hub).
    /// Returns `false` if the refusal is not a redirect, or if the pause would reach `deadline`.
    pub(super) async fn follow(&mut self, refusal: &Reason, deadline: Instant) -> bool {
        let Some(follower) = &self.origin.follower else { return false };
        if !follower.follow(&self.hub().target.leases.label, refusal) {
            return false;
        }
        if self.was_redirected {
            if Instant::now() + REDIRECT_PAUSE >= deadline {
                return false;
            }
            sleep(REDIRECT_PAUSE).await;
        }
        self.was_redirected = true;
        self.update_successor();
        true
    }

    /// Connects to the leader, and returns the position at which a new subscriber starts. Follows redirects,
    /// and gives up after `timeout`.
    pub(super) async fn join(mut self, timeout: Duration) -> Result<Start, Reason> {
        let deadline = Instant::now() + timeout;
        loop {
            let reason = match timeout_at(deadline, Box::pin(self.hub().join(self.key))).await {
                Ok(Ok(start)) => return Ok(start),
                Ok(Err(reason)) => reason,
                Err(_) => return Err(self.hub().target.wait_reason()),
            };
            let is_redirected = self.follow(&reason, deadline).await;
            if !is_redirected {
                return Err(reason);
            }
        }
    }
}

/// Connects to the leader of `key`, and retries until that succeeds.
pub(super) async fn find(origin: Arc<Hub>, key: Arc<str>) -> Start {
    loop {
        if let Ok(start) = KeyLocator::new(&origin, Some(&key)).join(DEFAULT_TIMEOUT).await {
            return start;
        }
        sleep(SEARCH_PAUSE).await;
    }
}
