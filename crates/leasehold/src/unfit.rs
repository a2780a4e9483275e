//! The result of a health check. A replica with a failing check is *unfit*, and leads only if no other
//! replica can.

use std::sync::Arc;
use tokio::sync::watch;

/// Why a replica cannot do its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// The cause and its remedy, as shown to operators. It goes to the store, so it must not quote an error of
    /// the user's code.
    pub why: Arc<str>,
    /// Ignored. An unfit replica declines to take over from a leader regardless of this value.
    pub is_certain: bool,
}

/// Receives the latest result of one health check, which is `None` while it passes. Dropping the sender
/// unregisters the check.
pub(crate) type Check = watch::Receiver<Option<Unfit>>;
