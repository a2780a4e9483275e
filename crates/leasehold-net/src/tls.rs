//! The settings of a TLS client, and their conversion to a rustls configuration.

use crate::verifier::{Verifier, parse_public_key};
use leasehold_core::{
    Finding, StoreErrorKind,
    driver::address::{Parameters, Secret, Tls, refuse},
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{path::PathBuf, sync::Arc};

/// How much of the server's certificate is checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verify {
    /// Nothing is checked, so there is no protection against a man in the middle.
    Nothing,
    /// The certificate must be signed by a trusted authority.
    Authority,
    /// The certificate must be signed by a trusted authority, and match the server's name.
    #[default]
    Full,
}

/// The settings of a TLS client. By default, it trusts the system's authorities, and has no certificate.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TlsClient {
    /// The authorities and the client certificate.
    pub files: Tls,
    /// A directory of CA certificates, which is used only if `files` names no CA.
    pub ca_folder: Option<PathBuf>,
    /// How much of the server's certificate is checked.
    pub verify: Verify,
    /// The name in the server's certificate, if it is not that of the host.
    pub server_name: Option<ServerName<'static>>,
    /// The protocol to request via ALPN.
    pub protocol: Option<&'static str>,
}

impl TlsClient {
    /// Parses the TLS settings of an address, and removes them from `parameters`.
    ///
    /// The parameters are `ca`, `cert`, `key`, `server_name` and `skip_verify`. Returns `None` if
    /// `is_encrypted` is false. `scheme` is the URL scheme for encrypted connections, and is used only in
    /// error messages.
    ///
    /// # Errors
    /// Returns [`StoreErrorKind::Config`] if:
    /// * [`Parameters::tls`] fails, or a value is invalid,
    /// * `skip_verify=true` is combined with `ca`, or
    /// * `server_name` or `skip_verify` is set for an unencrypted connection.
    pub fn read(
        parameters: &mut Parameters,
        is_encrypted: bool,
        scheme: &str,
    ) -> Result<Option<Self>, StoreErrorKind> {
        let skip_verify = parameters.flag("skip_verify")?;
        if is_encrypted && skip_verify == Some(true) {
            parameters.refuse_unused_ca("skip_verify")?;
        }

        let files = parameters.tls(is_encrypted, scheme)?;
        let server_name = parameters.take("server_name");
        let Some(files) = files else {
            return match (server_name, skip_verify) {
                (None, None) => Ok(None),
                _ => refuse(format!(
                    "server_name and skip_verify need an encrypted connection: write {scheme}://"
                )),
            };
        };

        let server_name = server_name.map(ServerName::try_from).transpose();
        let server_name = server_name
            .or_else(|_| refuse("the server name for TLS must be a host name or an IP address"))?;
        let verify = if skip_verify == Some(true) { Verify::Nothing } else { Verify::Full };
        Ok(Some(Self { files, verify, server_name, ..Self::default() }))
    }

    /// Returns a finding for `leasehold doctor` if certificate verification is disabled. `setting` is the
    /// name of the option that disables it, for use in the message.
    #[must_use]
    pub fn finding(&self, setting: &str) -> Option<Finding> {
        (self.verify == Verify::Nothing).then(|| Finding::unverified_server(setting))
    }

    /// Builds a rustls configuration from the current contents of the files.
    ///
    /// The configuration does not contain [`Self::server_name`]: pass that to rustls when you connect.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if a certificate or the key cannot be used. The error omits their contents.
    pub fn config(&self) -> Result<ClientConfig, StoreErrorKind> {
        #[allow(deprecated, reason = "ring has no post-quantum key exchange, but is quick to build")]
        let provider = Arc::new(ring::default_provider());
        self.config_with(&provider)
    }

    /// Builds the configuration as [`config`](Self::config) does, with `provider` instead of *ring*.
    #[doc(hidden)]
    pub fn config_with(&self, provider: &Arc<CryptoProvider>) -> Result<ClientConfig, StoreErrorKind> {
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { algorithms, roots: self.load_roots()?, verify: self.verify };
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .or_else(|error| refuse(format!("cannot set up TLS: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));

        let mut config = match &self.files.client {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                builder.with_client_cert_resolver(Arc::new(load_identity(certificate, key, provider)?))
            }
        };
        config.alpn_protocols.extend(self.protocol.map(Vec::from));
        Ok(config)
    }

    /// Loads the configured authorities. Returns `None` if the system's are used, or if nothing is verified.
    fn load_roots(&self) -> Result<Option<RootCertStore>, StoreErrorKind> {
        let authorities = match (&self.files.ca, &self.ca_folder) {
            _ if self.verify == Verify::Nothing => return Ok(None),
            (None, None) => return Ok(None),
            (Some(pem), _) => parse_certificates("the certificate authorities", pem)?,
            (None, Some(folder)) => rustls_native_certs::load_certs_from_paths(None, Some(folder)).certs,
        };
        let mut roots = RootCertStore::empty();
        let (added, _ignored) = roots.add_parsable_certificates(authorities);
        if added == 0 {
            return refuse(
                "the file or folder of the certificate authorities contains no usable certificate",
            );
        }
        Ok(Some(roots))
    }
}

/// Returns the process-wide crypto provider, first installing *ring* if there is none. Call this before
/// a client sets up TLS by itself, because rustls panics if the build has two providers, and none is
/// installed.
#[doc(hidden)]
pub fn ensure_provider() -> &'static Arc<CryptoProvider> {
    if CryptoProvider::get_default().is_none() {
        // This fails only if another thread has just installed a provider, which works as well.
        #[allow(deprecated, reason = "ring has no post-quantum key exchange, but is quick to build")]
        ring::default_provider().install_default().ok();
    }
    CryptoProvider::get_default().expect("a crypto provider was installed above")
}

/// Loads the client's certificate and key, and checks that they match. The check is made here, because rustls
/// cannot parse X.509 v1 certificates, which servers accept.
fn load_identity(
    certificate: &Secret,
    key: &Secret,
    provider: &CryptoProvider,
) -> Result<SingleCertAndKey, StoreErrorKind> {
    let chain = parse_certificates("the client certificate", certificate)?;
    let key_der = PrivateKeyDer::from_pem_slice(key.reveal().as_bytes()).or_else(|_| {
        refuse("the file of the client's key contains no PEM private key, or an encrypted one")
    })?;
    let signing_key = provider.key_provider.load_private_key(key_der).or_else(|_| {
        refuse("the client's key must be RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519")
    })?;
    if let Some(public_key) = signing_key.public_key()
        && let Some(certificate_key) = parse_public_key(&chain[0])
        && public_key != certificate_key
    {
        return refuse("the client certificate and its key do not match");
    }
    Ok(CertifiedKey::new(chain, signing_key).into())
}

/// Parses at least one PEM certificate. `what` names the file in the error.
fn parse_certificates(what: &str, pem: &Secret) -> Result<Vec<CertificateDer<'static>>, StoreErrorKind> {
    match CertificateDer::pem_slice_iter(pem.reveal().as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => refuse(format!("the file of {what} contains no PEM certificates")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Option<TlsClient>, StoreErrorKind> {
        TlsClient::read(&mut Parameters::read("a test", query)?, true, "tests")
    }

    #[test]
    fn rejects_ca_combined_with_skip_verify() {
        let problem = read("ca=/x&skip_verify=true").unwrap_err().to_string();
        assert!(
            problem.contains("skip_verify turns off") && problem.contains("ca has no effect"),
            "{problem}"
        );
        assert_eq!(read("skip_verify=true").unwrap().unwrap().verify, Verify::Nothing);
        assert!(read("ca=/x&skip_verify=false").unwrap_err().to_string().contains("cannot be read"));
    }
}
