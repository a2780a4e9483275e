//! The hints of `CLIENT TRACKING`: Redis remembers which keys a connection has read, and reports the next change of each.
//!
//! It sends that report before the reply to any later request. So if no hint has come with a reply, the key has not changed
//! since the read before it.

use ::redis::{Cmd, PushInfo, PushKind, aio::AsyncPushSender};
use leasehold_core::internal::sync::lock;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};
use tokio::sync::watch;

/// The keys that are awaited on one dialled connection. Dropping this gives all hints.
pub(super) struct Tracking {
    /// A hint is given by dropping its sender. `None` after the [end](Self::end).
    keys: Mutex<Option<HashMap<Vec<u8>, watch::Sender<()>>>>,
}

/// Comes when its key may have changed.
#[derive(Clone)]
pub(super) struct Hint(watch::Receiver<()>);

impl Tracking {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { keys: Mutex::new(Some(HashMap::new())) })
    }

    pub(super) fn enable_command() -> Cmd {
        ::redis::cmd("CLIENT").arg("TRACKING").arg("ON").take()
    }

    pub(super) fn push_sender(self: &Arc<Self>) -> impl AsyncPushSender + use<> {
        let tracking = Arc::downgrade(self);
        move |push: PushInfo| {
            if let Some(tracking) = tracking.upgrade() {
                tracking.on_push(push);
            }
            Ok::<_, ()>(())
        }
    }

    /// Call this before the read of the key, so that no report is missed.
    pub(super) fn expect(&self, key: &str) -> Option<Hint> {
        let mut keys = lock(&self.keys);
        let keys = keys.as_mut()?;
        // A key that never changes again is removed only here.
        if keys.len() == keys.capacity() {
            keys.retain(|_, sender| !sender.is_closed());
        }
        Some(Hint(keys.entry(key.into()).or_default().subscribe()))
    }

    /// Gives all hints, and promises no further ones.
    pub(super) fn end(&self) {
        *lock(&self.keys) = None;
    }

    pub(super) fn has_ended(&self) -> bool {
        lock(&self.keys).is_none()
    }

    /// A lost connection and a flush name no key.
    fn on_push(&self, push: PushInfo) {
        let changed = push.data.into_iter().next().filter(|_| push.kind == PushKind::Invalidate);
        let changed: Option<Vec<Vec<u8>>> = changed.and_then(|keys| ::redis::from_redis_value(keys).ok()?);
        let Some(keys) = &mut *lock(&self.keys) else { return };
        let Some(changed) = changed else { return keys.clear() };
        for key in changed {
            keys.remove(&key);
        }
    }
}

impl Hint {
    pub(super) fn has_come(&self) -> bool {
        self.0.has_changed().is_err()
    }

    pub(super) async fn wait(mut self) {
        let _ = self.0.changed().await;
    }
}
