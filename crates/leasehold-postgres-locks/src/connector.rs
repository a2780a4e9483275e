//! Abstracts over connection settings, so that this crate need not depend on `leasehold-postgres`.

use leasehold_core::StoreErrorKind;
use std::ops::Deref;
use tokio_postgres::Config;
use tokio_postgres_rustls::MakeRustlsConnect;

/// A source of connection settings for a session lock. `leasehold_postgres::Config` implements it.
pub trait Connector {
    /// Returns the configuration and the TLS connector for one new connection.
    ///
    /// # Errors
    /// If they cannot be used, for example because a certificate is unreadable.
    fn connector(&self) -> Result<(Config, MakeRustlsConnect), StoreErrorKind>;
}

impl<P: Deref<Target: Connector>> Connector for P {
    fn connector(&self) -> Result<(Config, MakeRustlsConnect), StoreErrorKind> {
        (**self).connector()
    }
}
