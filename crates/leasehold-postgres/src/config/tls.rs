//! Encrypted connections.

use leasehold_core::{
    StoreErrorKind,
    driver::address::{self, Secret, refuse},
};
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, ring},
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime, pem::PemObject,
    },
};
use std::sync::Arc;
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;
use x509_cert::der::{Decode, Encode};

/// How much of the server's certificate is checked: `sslmode`, with the meaning that PostgreSQL's own clients give it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Nothing is encrypted.
    Disable,
    /// Encrypted if the server supports it. The certificate is not checked, so this does not protect against a man in
    /// the middle.
    Prefer,
    /// Always encrypted. The certificate is not checked.
    Require,
    /// The certificate must be signed by a trusted authority.
    VerifyCa,
    /// The certificate must also be for the host name of the address.
    VerifyFull,
}

/// All settings for encryption.
#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) trust: Trust,
    pub(crate) files: address::Tls,
}

impl Trust {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        Ok(match text {
            "disable" => Self::Disable,
            "prefer" => Self::Prefer,
            "require" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            "verify-full" => Self::VerifyFull,
            "allow" => return Err("cannot be allow, which prefers no encryption: write prefer or require"),
            _ => return Err("must be disable, prefer, require, verify-ca or verify-full"),
        })
    }

    /// The mode that the client requests from the server.
    pub(crate) const fn mode(self) -> SslMode {
        match self {
            Self::Disable => SslMode::Disable,
            Self::Prefer => SslMode::Prefer,
            Self::Require | Self::VerifyCa | Self::VerifyFull => SslMode::Require,
        }
    }
}

impl Tls {
    /// Creates the TLS connector.
    pub(crate) fn connector(&self) -> Result<MakeRustlsConnect, StoreErrorKind> {
        #[allow(deprecated, reason = "ring has no post-quantum key exchange, but is quick to build")]
        let provider = Arc::new(ring::default_provider());
        let verifier = Arc::new(Verifier::new(self, provider.clone())?);
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .or_else(|error| refuse(format!("cannot set up TLS: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let config = match &self.files.client {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let certificates = certificates("sslcert", certificate)?;
                let key = PrivateKeyDer::from_pem_slice(key.reveal().as_bytes())
                    .or_else(|_| refuse("sslkey contains no PEM private key, or an encrypted one"))?;
                builder
                    .with_client_auth_cert(certificates, key)
                    .or_else(|error| refuse(format!("sslcert and sslkey do not match: {error}")))?
            }
        };
        Ok(MakeRustlsConnect::new(config))
    }
}

fn certificates(key: &str, pem: &Secret) -> Result<Vec<CertificateDer<'static>>, StoreErrorKind> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.reveal().as_bytes()).collect();
    match read {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => refuse(format!("{key} contains no PEM certificates")),
    }
}

/// Checks the certificate as `sslmode` demands. The signature of the handshake is always checked, so the server has the
/// key of its certificate.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    chain: Option<Arc<WebPkiServerVerifier>>,
    checks_name: bool,
}

impl Verifier {
    fn new(tls: &Tls, provider: Arc<CryptoProvider>) -> Result<Self, StoreErrorKind> {
        let chain = match tls.trust {
            Trust::Disable | Trust::Prefer | Trust::Require => None,
            Trust::VerifyCa | Trust::VerifyFull => {
                let roots = Arc::new(roots(tls.files.ca.as_ref())?);
                let built = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build();
                Some(built.or_else(|error| refuse(format!("sslrootcert cannot be used: {error}")))?)
            }
        };
        Ok(Self { provider, chain, checks_name: tls.trust == Trust::VerifyFull })
    }
}

fn roots(ca: Option<&Secret>) -> Result<RootCertStore, StoreErrorKind> {
    let mut roots = RootCertStore::empty();
    match ca {
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Some(pem) => {
            for certificate in certificates("sslrootcert", pem)? {
                roots.add(certificate).or_else(|error| {
                    refuse(format!("sslrootcert contains no usable certificate authority: {error}"))
                })?;
            }
        }
    }
    Ok(roots)
}

/// The public key in a certificate of any version.
fn key_of(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    certificate.tbs_certificate.subject_public_key_info.to_der().ok().map(Into::into)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        use rustls::{CertificateError as Bad, Error};
        let Some(chain) = &self.chain else { return Ok(ServerCertVerified::assertion()) };
        match chain.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The name is checked last, so everything else about the certificate is valid.
            Err(Error::InvalidCertificate(Bad::NotValidForName | Bad::NotValidForNameContext { .. }))
                if !self.checks_name =>
            {
                Ok(ServerCertVerified::assertion())
            }
            checked => checked,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(
            message,
            cert,
            dss,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        // Without a check of the authority, the certificate only carries a key. It may then have X.509 version 1, which
        // the library does not read, but which the commands in PostgreSQL's manual create.
        match key_of(cert).filter(|_| self.chain.is_none()) {
            Some(key) => rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, dss, algorithms),
            None => rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
