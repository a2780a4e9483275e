//! Parses the address of a ZooKeeper store into a [`Config`].
//!
//! No URL library is used, because RFC 3986 does not allow a list of hosts.

use super::{Config, Limits, Sasl};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Parameters, check_literal, decode, normalize, refuse},
};
use leasehold_net::TlsClient;
use std::sync::Arc;

/// The longest chroot, in bytes.
const MAX_CHROOT_BYTES: usize = 100;
/// The default port of a server.
const DEFAULT_PORT: u16 = 2181;

/// Parses `zookeeper[s]://[USER:PASSWORD@]HOST[:PORT],…[/CHROOT][?PARAMETERS]`.
pub(super) fn parse(address: &str) -> Result<Config, StoreErrorKind> {
    // The error does not quote the address, because a malformed one may contain a password anywhere.
    let address = normalize(address)?;
    let Some((scheme, rest)) =
        address.split_once("://").filter(|(scheme, _)| Config::SCHEMES.contains(scheme))
    else {
        return refuse("this is not the address of a ZooKeeper store: write zookeeper://HOST:PORT/CHROOT");
    };

    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut parameters = Parameters::read("a ZooKeeper store", query)?;
    let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (hosts, path) = location.split_once('/').unwrap_or((location, ""));
    check_literal("chroot", path)?;

    let parse_member = |text| Host::parse(text, DEFAULT_PORT, "zookeeper://HOST:PORT");
    let config = Config {
        members: hosts.split(',').map(parse_member).collect::<Result<_, _>>()?,
        chroot: parse_chroot(&decode(path)?)?,
        limits: Limits::read(&mut parameters)?,
        login: parameters.login(login)?.pair()?,
        sasl: match parameters.flag("sasl")? {
            Some(true) => Sasl::Required,
            Some(false) => Sasl::Disabled,
            None => Sasl::Fallback,
        },
        tls: TlsClient::read(&mut parameters, scheme == "zookeepers", "zookeepers")?,
    };
    parameters.finish()?;
    check_credentials(&config)?;
    Ok(config)
}

/// Rejects logins and certificates that cannot work, before any connection is made.
fn check_credentials(config: &Config) -> Result<(), StoreErrorKind> {
    if config.sasl == Sasl::Required && config.login.is_none() {
        return refuse("sasl needs a user and a password: write USER:PASSWORD@HOST");
    }
    if let Some(tls) = &config.tls {
        // Build the TLS configuration only to validate it.
        tls.config()?;
    }
    // The client sends USER:PASSWORD, and the server splits it at the first colon.
    if config.login.as_ref().is_some_and(|(user, _)| user.contains(':')) {
        return refuse("a user name must not contain a colon");
    }
    Ok(())
}

/// Validates the chroot, the node that contains all nodes of the store, and returns it as an absolute path.
/// An empty `path` selects the default.
fn parse_chroot(path: &str) -> Result<Arc<str>, StoreErrorKind> {
    if path.is_empty() {
        return Ok("/leasehold".into());
    }
    let is_valid_segment = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(is_path_char);

    // The length limit includes the leading slash, which `path` lacks.
    let is_too_long = path.len() >= MAX_CHROOT_BYTES;
    let is_reserved = path.starts_with("zookeeper/");
    if !path.split('/').all(is_valid_segment) || is_too_long || is_reserved {
        // The message omits the path, because it may be the rest of a password.
        return refuse(format!(
            "invalid chroot after the hosts: write a path such as /app/leases, of at most \
             {MAX_CHROOT_BYTES} bytes"
        ));
    }
    Ok(format!("/{path}").into())
}

/// Whether `c` may occur in a path. ZooKeeper rejects control characters and most characters from U+E000 on.
/// The few that it allows in that range are rejected here too.
fn is_path_char(c: char) -> bool {
    !c.is_control() && c < '\u{e000}'
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn parses_valid_addresses_and_redacts_password() {
        for (address, shown) in [
            ("zookeeper://h", "zookeeper://h:2181/leasehold"),
            ("zookeeper://a,b:7,[::1]:8/", "zookeeper://a:2181,b:7,[::1]:8/leasehold"),
            ("zookeeper://u:canary@h:7/app/lea%20ses", "zookeeper://h:7/app/lea ses"),
            ("zookeeper://u%40x:c%61nary/@h/app", "zookeeper://h:2181/app"),
        ] {
            let config = parse(address).unwrap();
            assert_eq!(config.address(), shown);
            assert!(!format!("{config:?} {:?}", config.login).contains("canary"), "{address}");
        }
        let config = parse("zookeeper://u%40x:c%61nary@h?timeout=3s&response_timeout=50ms").unwrap();
        let (user, password) = config.login.unwrap();
        assert_eq!((&*user, &*password.reveal()), ("u@x", "canary"));
        assert_eq!(
            (config.limits.connect(1), config.limits.response().as_millis()),
            (Duration::from_secs(3), 50)
        );
    }

    #[test]
    fn rejects_invalid_addresses_without_leaking_password() {
        for (address, reason) in [
            ("h:2181", "not the address"),
            ("http://u:canary@h", "not the address"),
            ("zookeeper://", "names no host"),
            ("zookeeper://a,,b", "names no host"),
            ("zookeeper://u:canary@", "names no host"),
            ("zookeeper://h:0", "1 to 65535"),
            ("zookeeper://h:canary", "1 to 65535"),
            ("zookeeper://u@h", "needs a password"),
            ("zookeeper://a%3Ab:canary@h", "a colon"),
            ("zookeeper://h/a//b", "invalid chroot"),
            ("zookeeper://h/a/", "invalid chroot"),
            ("zookeeper://h/../b", "invalid chroot"),
            ("zookeeper://h/zookeeper/quota", "invalid chroot"),
            ("zookeeper://h?passwrod=canary", "no parameter"),
            ("zookeeper://u:12?canary@h", "as %3F"),
        ] {
            let error = parse(address).map(|config| panic!("{address}: {config:?} was taken")).unwrap_err();
            assert!(error.to_string().contains(reason), "{address}: {error}");
            assert!(!error.to_string().contains("canary"), "{address}: {error}");
        }
    }
}
