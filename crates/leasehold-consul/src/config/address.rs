//! Parses a `consul://` or `consuls://` address into a [`Config`].

use super::{
    Config, Limits,
    environment::{self, Agent},
};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Parameters, Secret, decode, normalize, refuse, secret_variable},
};
use leasehold_net::TlsClient;
use std::sync::Arc;

/// The longest prefix of keys, in bytes.
const MAX_PREFIX_BYTES: usize = 100;
/// The default port of an agent.
const DEFAULT_PORT: u16 = 8500;
/// The default port of an agent for `consuls://`.
const DEFAULT_TLS_PORT: u16 = 8501;

/// Parses `consul[s]://[:TOKEN@][HOST][/PREFIX][?QUERY]`, and completes it from the environment.
pub(super) fn parse(address: &str) -> Result<Config, StoreErrorKind> {
    // Errors do not quote the address, because a malformed address may contain a token anywhere.
    let address = normalize(address)?;
    let Some((scheme, rest)) = address.split_once("://") else {
        return refuse("this is not the address of a Consul store: write consul://HOST:PORT");
    };
    let has_tls_scheme = match scheme {
        "consul" => false,
        "consuls" => true,
        _ => {
            return refuse("this is not a scheme of Consul stores: write consul:// or consuls://");
        }
    };

    let (before_query, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut parameters = Parameters::read("a Consul store", query)?;
    let (userinfo, location) = match before_query.rsplit_once('@') {
        Some((userinfo, location)) => (Some(userinfo), location),
        None => (None, before_query),
    };
    let (host, path) = location.split_once('/').unwrap_or((location, ""));
    if host.contains(',') {
        return refuse(
            "the address must name one agent, usually that of this host; the agent knows all servers, and \
             asks another one if the first fails",
        );
    }
    parameters.alias("dc", "datacenter")?;
    parameters.alias("ns", "namespace")?;

    let Agent { host: agent, is_encrypted } = resolve_agent(host, has_tls_scheme)?;
    // The `CONSUL_*` environment variables apply only if they are meant for this agent, so that their
    // credentials are not sent to another one.
    let uses_environment = environment::applies_to(&agent, is_encrypted);
    if uses_environment {
        environment::apply_scope_variables(&mut parameters, !host.is_empty())?;
    }

    // The token is taken from the first of: `token_env` or `token_file`, the userinfo, the `token` parameter,
    // and the `CONSUL_*` variables. Those come last, because they are not specific to this store.
    let query_token = parameters.take("token").map(Secret::new);
    let inline_token = userinfo.map(parse_userinfo_token).transpose()?.or(query_token);

    let config = Config {
        agent,
        prefix: parse_prefix(path)?,
        datacenter: take_name(&mut parameters, "datacenter")?,
        namespace: take_name(&mut parameters, "namespace")?,
        limits: Limits::read(&mut parameters)?,
        tls: if uses_environment && is_encrypted {
            environment::tls(&mut parameters)?
        } else {
            TlsClient::read(&mut parameters, is_encrypted, "consuls")?
        },
        token: match parameters.secret("token")?.or(inline_token) {
            None if uses_environment => environment::token(),
            token => token,
        },
        basic_auth: if uses_environment {
            secret_variable("CONSUL_HTTP_AUTH").map(Secret::new)
        } else {
            None
        },
    };
    parameters.finish()?;
    Ok(config)
}

/// Returns the agent at `host`, or the one that the environment names if `host` is empty.
fn resolve_agent(host: &str, has_tls_scheme: bool) -> Result<Agent, StoreErrorKind> {
    if host.is_empty() {
        let mut agent = environment::agent()?;
        agent.is_encrypted |= has_tls_scheme;
        return Ok(agent);
    }
    let default_port = if has_tls_scheme { DEFAULT_TLS_PORT } else { DEFAULT_PORT };
    Ok(Agent { host: Host::parse(host, default_port, "consul://HOST:PORT")?, is_encrypted: has_tls_scheme })
}

/// Parses the token before the `@`. It is written as a password, so that programs which hide passwords in
/// addresses also hide the token.
fn parse_userinfo_token(userinfo: &str) -> Result<Secret, StoreErrorKind> {
    match userinfo.strip_prefix(':') {
        Some(token) => decode(token).map(Secret::new),
        None => refuse("Consul has tokens instead of users: write consul://:TOKEN@HOST:PORT"),
    }
}

/// Parses the path of the address into the key prefix, which defaults to `leasehold`.
fn parse_prefix(path: &str) -> Result<Arc<str>, StoreErrorKind> {
    let prefix = decode(path.strip_suffix('/').unwrap_or(path))?;
    let is_valid_segment =
        |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_name_byte);
    if prefix.is_empty() {
        return Ok("leasehold".into());
    }
    if prefix.len() > MAX_PREFIX_BYTES || !prefix.split('/').all(is_valid_segment) {
        // The message omits the prefix, because it may be the rest of a token.
        return refuse(format!(
            "invalid prefix after the host: write one such as app/leases, of letters, digits, - _ . and at \
             most {MAX_PREFIX_BYTES} bytes"
        ));
    }
    Ok(prefix.into())
}

/// Removes a parameter that names a datacenter or a namespace, and validates its value.
fn take_name(parameters: &mut Parameters, parameter: &str) -> Result<Option<String>, StoreErrorKind> {
    match parameters.take(parameter) {
        // Dots are accepted too, although the message does not suggest them.
        Some(name) if name.is_empty() || !name.bytes().all(is_name_byte) => {
            refuse(format!("{parameter}={name:?} is not a valid name: use letters, digits, - and _"))
        }
        name => Ok(name),
    }
}

const fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.')
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn parses_addresses_and_redacts_the_token() {
        for (address, expected) in [
            ("consul://h", "consul://h:8500/leasehold"),
            ("consuls://h/", "consuls://h:8501/leasehold"),
            ("consul://[::1]:8/app/leases/", "consul://[::1]:8/app/leases"),
            ("consul://:canary@h:7/app?datacenter=east", "consul://h:7/app"),
            ("consul://:c%61nary@h", "consul://h:8500/leasehold"),
        ] {
            let config = parse(address).unwrap();
            assert_eq!(config.address(), expected);
            assert!(!format!("{config:?} {:?}", config.token).contains("canary"), "{address}");
            let has_token = config.token == Some(Secret::new("canary"));
            assert_eq!(has_token, address.contains('@'), "{address}");
        }
        let config = parse("consul://h?timeout=2s&response_timeout=50ms&namespace=team-a").unwrap();
        assert_eq!(
            (config.limits.connect(1), config.limits.response().as_millis()),
            (Duration::from_secs(2), 50)
        );
        assert_eq!(config.namespace.as_deref(), Some("team-a"));
    }

    #[test]
    fn rejects_invalid_addresses_without_leaking_secrets() {
        for (address, reason) in [
            ("h:8500", "not the address"),
            ("http://canary@h", "not a scheme"),
            ("consul://", "names no host"),
            ("consul://:canary@", "names no host"),
            ("consul://canary@h", "write consul://:TOKEN@HOST"),
            ("consul://a,b", "name one agent"),
            ("consul://h:0", "1 to 65535"),
            ("consul://h:canary", "1 to 65535"),
            ("consul://h//canary", "invalid prefix"),
            ("consul://h/../canary", "invalid prefix"),
            ("consul://h/can ary", "invalid prefix"),
            ("consul://h?datacenter=", "not a valid name"),
            ("consul://h?tokn=canary", "no parameter"),
            ("consul://:12?canary@h", "as %3F"),
            ("consul://h?ca=/x", "consuls://"),
        ] {
            let problem = parse(address).expect_err(address).to_string();
            assert!(problem.contains(reason), "{address}: {problem}");
            assert!(!problem.contains("canary"), "{address}: {problem}");
        }
    }
}
