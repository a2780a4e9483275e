//! The result of a health check. `fitness` turns all of them into a verdict.

use std::sync::Arc;
use tokio::sync::watch;

/// Why a replica cannot do its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// The cause and its remedy, as shown to operators. It goes to the store, so it must not quote an error of
    /// the user's code.
    pub why: Arc<str>,
    /// If this is `false`, the replica only declines handoffs, and keeps its work.
    pub is_certain: bool,
}

/// Receives the latest result of one health check, which is `None` while it passes. Dropping the sender
/// unregisters the check.
pub(crate) type Check = watch::Receiver<Option<Unfit>>;
