//! Notices a handle that its caller has not kept, as after `let _ =`, which the compiler itself suggests.

use leasehold_core::LeaseName;
use std::time::Duration;
use tokio::time::Instant;

/// Hardly anybody stops an election on purpose so soon after its start.
const AT_ONCE: Duration = Duration::from_millis(100);

/// When a handle was given to the user. `None` if its drop is no mistake.
#[derive(Debug)]
pub(crate) struct EarlyDrop(Option<Instant>);

impl EarlyDrop {
    pub(crate) const ALLOWED: Self = Self(None);

    pub(crate) fn from_now() -> Self {
        Self(Some(Instant::now()))
    }

    /// The drop of the handle stops this kind of thing, such as an election.
    pub(crate) fn warn_if_early(&self, kind: &str, lease: &LeaseName) {
        if self.0.is_some_and(|since| since.elapsed() < AT_ONCE) && !std::thread::panicking() {
            tracing::warn!(
                %lease,
                "the {kind} stops, because its handle was dropped right after its start; if it should go on, \
                 keep the handle in a variable, which `let _ =` does not do"
            );
        }
    }
}
