//! Encrypted connections.

use hyper_rustls::ConfigBuilderExt;
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Secret, Tls, refuse},
};
use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::sync::OnceLock;

/// Includes the system's authorities, which take long to read.
static USUAL: OnceLock<ClientConfig> = OnceLock::new();

/// The settings for encryption, with the current certificates. No error quotes them.
pub(crate) fn client(tls: Option<&Tls>) -> Result<ClientConfig, StoreErrorKind> {
    match tls {
        // Without encryption, no authority is trusted, so none is read.
        None => Ok(builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth()),
        Some(tls) if tls.is_in_files() => read(tls),
        Some(tls) => match USUAL.get() {
            Some(usual) => Ok(usual.clone()),
            None => read(tls).map(|read| USUAL.get_or_init(|| read).clone()),
        },
    }
}

fn read(tls: &Tls) -> Result<ClientConfig, StoreErrorKind> {
    let builder = builder()?;
    let builder = match &tls.ca {
        Some(ca) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates("ca", ca)? {
                roots.add(certificate).or_else(|error| {
                    refuse(format!("ca contains no usable certificate authority: {error}"))
                })?;
            }
            builder.with_root_certificates(roots)
        }
        None => builder.with_native_roots().or_else(|error| {
            refuse(format!("this host has no trusted certificate authorities ({error}): name one with ca="))
        })?,
    };
    let Some((certificate, key)) = &tls.client else { return Ok(builder.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_slice(key.reveal().as_bytes())
        .or_else(|_| refuse("key contains no PEM private key, or an encrypted one"))?;
    builder
        .with_client_auth_cert(certificates("cert", certificate)?, key)
        .or_else(|error| refuse(format!("cert and key do not match: {error}")))
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, but is quick to build")]
fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, StoreErrorKind> {
    ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .or_else(|error| refuse(format!("cannot set up TLS: {error}")))
}

fn certificates(parameter: &str, pem: &Secret) -> Result<Vec<CertificateDer<'static>>, StoreErrorKind> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.reveal().as_bytes()).collect();
    match read {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => refuse(format!("{parameter} contains no PEM certificates")),
    }
}
