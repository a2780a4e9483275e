//! The identity of a caller.

use std::{fmt, sync::Arc};

/// The process that sent a call, as identified by its verified TLS certificate. Clones are cheap.
#[derive(Clone)]
pub struct Peer(Arc<Identity>);

struct Identity {
    names: Vec<String>,
    certificate: Vec<u8>,
}

impl Peer {
    pub(crate) fn new(certificate: Vec<u8>) -> Self {
        Self(Arc::new(Identity { names: subject_alt_names(&certificate), certificate }))
    }

    /// Returns the DNS names and URIs among the certificate's subject alternative names, such as
    /// `billing.internal` or `spiffe://example.org/billing`. The common name is not among them.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.0.names
    }

    /// Returns whether `name` is exactly one of the [`names`](Self::names). Wildcards are not expanded.
    #[must_use]
    pub fn is(&self, name: &str) -> bool {
        self.names().iter().any(|known_name| known_name == name)
    }

    /// Returns the certificate, as DER.
    #[must_use]
    pub fn certificate(&self) -> &[u8] {
        &self.0.certificate
    }
}

/// Returns the DNS names and URIs of a DER certificate, or none if it cannot be parsed.
#[cfg(feature = "tls")]
fn subject_alt_names(certificate: &[u8]) -> Vec<String> {
    let der = certificate.into();
    let Ok(parsed) = webpki::EndEntityCert::try_from(&der) else { return Vec::new() };
    parsed.valid_dns_names().chain(parsed.valid_uri_names()).map(str::to_owned).collect()
}

#[cfg(not(feature = "tls"))]
const fn subject_alt_names(_: &[u8]) -> Vec<String> {
    Vec::new()
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Peer({:?})", self.0.names)
    }
}
