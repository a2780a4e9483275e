//! Parses and compares the `HOST:PORT` part of a store's address.

use super::{decode, refuse};
use crate::StoreErrorKind;
use std::{fmt, net::IpAddr};

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    /// The host name or IP address. An IPv6 address has no brackets.
    pub name: String,
    /// The port.
    pub port: u16,
}

impl Host {
    /// Parses `NAME`, `NAME:PORT` or `[ADDRESS]:PORT`. `default_port` applies if `text` has no port, and
    /// `example` shows a valid address in the error message.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the host is missing or the port is invalid. The error does not quote
    /// `text`, because the supposed port may be a password.
    pub fn parse(text: &str, default_port: u16, example: &str) -> Result<Self, StoreErrorKind> {
        let (name, port_text) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((name, "")) => (name, None),
            // Text without a colon after the bracket counts as an empty port, which is refused below.
            Some((name, rest)) => (name, Some(rest.strip_prefix(':').unwrap_or(""))),
            None => text.split_once(':').map_or((text, None), |(name, port)| (name, Some(port))),
        };

        let port = match port_text.map(str::parse) {
            None => default_port,
            Some(Ok(port)) if port > 0 => port,
            Some(_) => {
                return refuse(
                    "a port must be a number from 1 to 65535 (in a password, write / as %2F, ? as %3F and % as %25)",
                );
            }
        };

        if name.is_empty() {
            return refuse(format!("the address names no host: write {example}"));
        }
        Ok(Self { name: decode(name)?, port })
    }

    /// Returns whether both refer to the same server. Names are compared case-insensitively and are not
    /// resolved. All loopback addresses count as the same host.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.port == other.port
            && (self.name.eq_ignore_ascii_case(&other.name) || (self.is_loopback() && other.is_loopback()))
    }

    /// Returns whether the host is `localhost` or a loopback address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.name == "localhost" || self.name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}
