//! How the drivers of leasehold reach their servers.
//!
//! * [`lookup()`] resolves a host name, and [`Dialer`] chooses among its addresses.
//! * [`Batcher`] combines concurrent requests, and [`Pool`] replaces an HTTP client that has stopped answering.
//! * [`Credentials`] loads what a login needs, ahead of its expiry.
//! * [`unreachable()`] and [`untrusted`] explain why a connection has failed.
//! * [`TlsClient`] reads the TLS settings of a store's address, and builds a rustls configuration from them.
//! * [`Verify`] selects how much of the server's certificate is checked.
//! * `connector` (feature `http`) builds a hyper connector that uses those settings, and the proxy that the
//!   environment names.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod batch;
mod certificate;
mod connecting;
mod credentials;
mod dialer;
#[cfg(feature = "http")]
mod direct;
mod lookup;
mod pool;
#[cfg(feature = "http")]
mod proxy;
#[cfg(test)]
mod tests;
mod tls;
mod verifier;

pub use batch::{Batch, Batcher, Caller};
pub use certificate::untrusted;
pub use connecting::unreachable;
pub use credentials::{Credentials, LOGIN};
pub use dialer::Dialer;
#[cfg(feature = "http")]
#[doc(hidden)]
pub use direct::Direct;
pub use lookup::lookup;
pub use pool::{Pool, Reply, is_refusal};
#[cfg(feature = "http")]
#[doc(hidden)]
pub use proxy::connector_with;
#[cfg(feature = "http")]
pub use proxy::{Connector, Proxied, connector};
#[doc(hidden)]
pub use tls::ensure_provider;
pub use tls::{TlsClient, Verify};
