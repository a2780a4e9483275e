//! Connection settings and timeouts.

mod access;
mod address;

pub(crate) use access::load_client_config;

use leasehold_core::{StoreErrorKind, internal::link::Limits};
use std::{fmt, path::PathBuf};

/// The settings of a store, read from its [address](crate#addresses).
#[derive(Debug, Clone)]
pub struct Config {
    /// The namespace of the leases; `None` for that of the context or the pod.
    pub(crate) namespace: Option<String>,
    /// The context of the kubeconfig; `None` for the current one.
    pub(crate) context: Option<String>,
    /// The kubeconfig file; `None` to look for one as `kubectl` does.
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) limits: Limits,
}

impl Config {
    /// The schemes of the addresses that [`Self::parse`] reads.
    pub const SCHEMES: &[&str] = &["kubernetes"];

    /// Parses an address. The [crate documentation](crate#addresses) describes the syntax.
    ///
    /// ```
    /// let config = leasehold_kubernetes::Config::parse("kubernetes:my-app?timeout=3s").unwrap();
    /// assert_eq!(config.to_string(), "kubernetes:my-app");
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for an unknown scheme or parameter, or a value out of its range.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address)
    }
}

/// Formats the address for errors and spans, omitting all parameters except `context`.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kubernetes:{}", self.namespace.as_deref().unwrap_or_default())?;
        match &self.context {
            Some(context) => write!(f, "?context={context}"),
            None => Ok(()),
        }
    }
}
