//! TLS and proxies for the drivers of leasehold.
//!
//! # Modules
//! * `tls`: TLS client settings.
//! * `verifier`: server certificate verification.
//! * `proxy`: TCP through the proxy configured in the environment (feature `http`).
//! * `direct`: TCP without a proxy (feature `http`).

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
pub use proxy::{Connector, Proxied, connector};
#[doc(hidden)]
pub use tls::ensure_provider;
pub use tls::{TlsClient, Verify};
