//! The certificates that a store's address names for TLS.

use super::{Secret, refuse};
use crate::StoreErrorKind;

/// Trusted authorities and the client certificate, in PEM.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The trusted certificate authorities, or `None` to use the system's.
    pub ca: Option<Secret>,
    /// The client certificate and its key.
    pub client: Option<(Secret, Secret)>,
}

impl Tls {
    /// Reads three PEM files, in this order: the authorities, the client certificate, and its key. Each is
    /// given as the name of its parameter, which errors show, and its path, if it is set.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if a file cannot be read or contains nothing in PEM format, or if only one
    /// of the client certificate and its key is given.
    pub fn in_files(files: [(&str, Option<String>); 3]) -> Result<Self, StoreErrorKind> {
        let [_, (certificate_param, _), (key_param, _)] = files;
        let read =
            |(name, path): (&str, Option<String>)| path.map(|path| Secret::in_pem(name, &path)).transpose();
        let [ca, certificate, key] = files.map(read);
        let client = match (certificate?, key?) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return refuse(format!("{certificate_param} and {key_param} must be given together")),
        };
        Ok(Self { ca: ca?, client })
    }

    /// Returns whether any certificate is set. Certificates are assumed to come from [files](Self::in_files),
    /// which may be rotated while the process runs.
    #[must_use]
    pub const fn is_in_files(&self) -> bool {
        self.ca.is_some() || self.client.is_some()
    }
}
