//! TLS and proxies for the drivers of leasehold.
//!
//! * [`TlsClient`] reads the TLS settings of a store's address, and builds a rustls configuration from them.
//! * [`Verify`] selects how much of the server's certificate is checked.
//! * `connector` (feature `http`) builds a hyper connector that uses those settings, and the proxy that the
//!   environment names.

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "http")]
mod direct;
#[cfg(feature = "http")]
mod proxy;
mod tls;
mod verifier;

#[cfg(feature = "http")]
#[doc(hidden)]
pub use direct::Direct;
#[cfg(feature = "http")]
#[doc(hidden)]
pub use proxy::connector_with;
#[cfg(feature = "http")]
pub use proxy::{Connector, Proxied, connector};
#[doc(hidden)]
pub use tls::ensure_provider;
pub use tls::{TlsClient, Verify};
