//! Logs a [`Finding`], and creates the findings that several drivers report.

use crate::{Finding, Severity};

impl Finding {
    /// The log target, below [`LOG_TARGET`](Self::LOG_TARGET), for findings of [`Severity::Danger`].
    pub const DANGER_LOG_TARGET: &'static str = "leasehold::findings::danger";

    /// Logs the finding as a warning, unless its severity is [`Severity::Info`]. `store` is the store's
    /// address.
    pub fn log(&self, store: &str) {
        let Self { severity, code, text } = self;
        match severity {
            Severity::Info => {}
            Severity::Warning => tracing::warn!(target: Finding::LOG_TARGET, %store, code, "{text}"),
            Severity::Danger => tracing::warn!(target: Finding::DANGER_LOG_TARGET, %store, code, "{text}"),
        }
    }

    /// Returns the finding for a `setting` that disables verification of the server's certificate.
    #[must_use]
    pub fn unverified_server(setting: &str) -> Self {
        let text = format!(
            "The server's certificate is not checked ({setting}), so anyone on the network path can take every lease, and the \
             credentials. Name the server's certificate authority instead."
        );
        Self { severity: Severity::Warning, code: "unverified-server", text }
    }
}
