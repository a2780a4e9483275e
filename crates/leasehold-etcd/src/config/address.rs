//! Parses an address. This uses no URL library, because a list of hosts is not a valid URL by RFC 3986.

use super::{Config, Limits, environment, members::parse_endpoints};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Parameters, normalize, refuse},
};
use leasehold_net::TlsClient;
use std::sync::Arc;

/// The longest prefix of keys, in bytes.
const MAX_PREFIX_BYTES: usize = 100;

/// Parses `etcd[s]://[USER:PASSWORD@][HOST:PORT,…][?PARAMETERS]`, and completes it from the environment.
pub(super) fn parse(address: &str) -> Result<Config, StoreErrorKind> {
    // Errors must not quote the address, because a malformed one may contain a password anywhere.
    let address = normalize(address)?;
    let Some((scheme, rest)) = address.split_once("://") else {
        return refuse("this is not the address of an etcd store: write etcd://HOST:PORT");
    };
    let has_tls_scheme = match scheme {
        "etcd" => false,
        "etcds" => true,
        _ => return refuse("this is not a scheme of etcd stores: write etcd:// or etcds://"),
    };

    let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut parameters = Parameters::read("an etcd store", query)?;
    let (user_info, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    parameters.alias("cacert", "ca")?;

    // Without hosts in the address, the environment names the members.
    let endpoints = match hosts {
        "" | "/" => environment::endpoints()?,
        _ => parse_endpoints(hosts)?,
    };
    let is_encrypted = has_tls_scheme || endpoints.requires_tls();
    let members = endpoints.members;
    let mut login = parameters.login(user_info)?;
    environment::fill(&members, is_encrypted, &mut parameters, &mut login);

    let config = Config {
        members,
        prefix: parse_prefix(parameters.take("prefix").as_deref().unwrap_or("leasehold/"))?,
        limits: Limits::read(&mut parameters)?,
        tls: TlsClient::read(&mut parameters, is_encrypted, "etcds")?,
        login: login.pair()?,
    };
    parameters.finish()?;
    Ok(config)
}

fn parse_prefix(text: &str) -> Result<Arc<str>, StoreErrorKind> {
    if !(1..=MAX_PREFIX_BYTES).contains(&text.len()) || text.chars().any(char::is_control) {
        return refuse(format!(
            "invalid prefix {text:?}: use 1 to {MAX_PREFIX_BYTES} bytes without control characters"
        ));
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::driver::address::Secret;
    use leasehold_net::Dialer;
    use std::time::Duration;

    #[test]
    fn parses_addresses_and_redacts_passwords() {
        for (address, shown) in [
            ("etcd://h", "etcd://h:2379"),
            ("etcd://a,b:7,[::1]:8/", "etcd://a:2379,b:7,[::1]:8"),
            ("etcd://u:canary@h:7?prefix=app/", "etcd://h:7"),
            ("etcds://u%40x:c%61nary@h", "etcds://h:2379"),
        ] {
            let config = parse(address).unwrap();
            assert_eq!(config.address(), shown);
            assert!(!format!("{config:?} {:?}", config.login).contains("canary"), "{address}");
            assert!(
                config.members.iter().all(|member| config.route(member, Dialer::default()).is_ok()),
                "{address}"
            );
        }
        let config = parse("etcd://u%40x:c%61nary@h?timeout=2s&response_timeout=50ms").unwrap();
        assert_eq!(config.login, Some(("u@x".into(), Secret::new("canary"))));
        assert_eq!(
            (config.limits.connect(1), config.limits.response().as_millis()),
            (Duration::from_secs(2), 50)
        );
    }

    #[test]
    fn rejects_invalid_addresses_without_leaking_passwords() {
        for (address, reason) in [
            ("h:2379", "not the address"),
            ("http://u:canary@h", "not a scheme"),
            ("etcd://", "names no host"),
            ("etcd://a,,b", "names no host"),
            ("etcd://u:canary@", "names no host"),
            ("etcd://h:0", "1 to 65535"),
            ("etcd://h:canary", "1 to 65535"),
            ("etcd://https://u:canary@h", "before https://"),
            ("etcd://u@h", "needs a password"),
            ("etcd://h/canary", "only parameters may follow"),
            ("etcd://h:7/canary/", "only parameters may follow"),
            ("etcd://h?prefix=", "1 to 100"),
            ("etcd://h?passwrod=canary", "no parameter"),
            ("etcd://u:12?canary@h", "as %3F"),
            ("etcd://h?ca=/x", "etcds://"),
        ] {
            let message = parse(address).expect_err(address).to_string();
            assert!(message.contains(reason), "{address}: {message}");
            assert!(!message.contains("canary"), "{address}: {message}");
        }
        // An unescaped slash in a password is unusual, but unambiguous, because it is before the last `@`.
        assert_eq!(parse("etcd://u:can/ary@h").unwrap().address(), "etcd://h:2379");
    }
}
