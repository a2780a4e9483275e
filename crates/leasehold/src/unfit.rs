//! The evidence by which `health` judges a replica.

use std::sync::Arc;
use tokio::sync::watch;

/// Why a replica cannot do its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// The cause and its remedy, for people.
    pub why: Arc<str>,
    /// Ignored: every unfit replica declines handoffs.
    pub is_certain: bool,
}

/// Says whether a replica is unfit, for as long as its sender exists.
pub(crate) type Check = watch::Receiver<Option<Unfit>>;
