//! The result of a health check. A replica with a failing check is *unfit*, and leads only if no other
//! replica can.

use std::sync::Arc;
use tokio::sync::watch;

/// Why a replica cannot do its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// The cause and its remedy, as shown to operators.
    pub why: Arc<str>,
    /// Has no effect: an unfit replica declines to take over from a leader, whatever this says.
    pub is_certain: bool,
}

/// The latest result of one health check; `None` while it passes. The check counts only while its sender
/// exists.
pub(crate) type Check = watch::Receiver<Option<Unfit>>;
