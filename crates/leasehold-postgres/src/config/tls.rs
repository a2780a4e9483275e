//! Maps `sslmode` and the certificate files to a TLS connector.

use leasehold_core::{StoreErrorKind, driver::address};
use leasehold_net::{TlsClient, Verify};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

/// Whether the connection is encrypted, and how the server's certificate is verified: libpq's `sslmode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Nothing is encrypted.
    Disable,
    /// Encrypted if the server supports it. The certificate is not checked, so this does not protect against
    /// a man in the middle.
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
    /// Whether the TLS handshake starts without a preceding `SSLRequest` (`sslnegotiation=direct`).
    pub(crate) is_direct: bool,
    /// Whether the handshake names the host (Server Name Indication).
    pub(crate) sends_sni: bool,
}

impl Trust {
    /// Parses `sslmode`, or the `ssl` parameter of other clients. The error is a phrase that follows the
    /// setting's name in a message.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        Ok(match text {
            "disable" | "false" | "0" => Self::Disable,
            "prefer" | "allow" => Self::Prefer,
            "require" | "no-verify" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            // `ssl=true` checks the certificate in JDBC and Node, and not in libpq. The stricter meaning is
            // used, so that no check is lost silently.
            "verify-full" | "true" | "1" => Self::VerifyFull,
            _ => return Err("must be disable, prefer, require, verify-ca or verify-full"),
        })
    }

    /// Returns the mode that the client requests from the server.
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
        let mut client = TlsClient::default();
        client.files = self.files.clone();
        // The server accepts direct TLS only with this ALPN protocol.
        client.protocol = self.is_direct.then_some("postgresql");
        client.verify = match self.trust {
            Trust::Disable | Trust::Prefer | Trust::Require => Verify::Nothing,
            Trust::VerifyCa => Verify::Authority,
            Trust::VerifyFull => Verify::Full,
        };
        let mut config = client.config()?;
        config.enable_sni = self.sends_sni;
        Ok(MakeRustlsConnect::new(config))
    }
}
