//! Completes an address from the environment variables of the `consul` command.

use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Parameters, Secret, refuse, variable, warn_once},
};
use leasehold_net::TlsClient;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Where an agent listens, and whether it speaks TLS.
pub(super) struct Agent {
    pub(super) host: Host,
    pub(super) is_encrypted: bool,
}

/// Returns the agent that `CONSUL_HTTP_ADDR` names.
pub(super) fn agent() -> Result<Agent, StoreErrorKind> {
    let Some(address) = variable("CONSUL_HTTP_ADDR") else {
        return refuse("the address names no host: write consul://HOST:PORT, or set CONSUL_HTTP_ADDR");
    };
    let (scheme, authority) = address.split_once("://").unwrap_or(("http", &address));
    let is_encrypted = scheme == "https" || is_set_to("CONSUL_HTTP_SSL", true);
    let default_port = if is_encrypted { HTTPS_PORT } else { HTTP_PORT };
    // The parser's error is replaced below, so it needs no example of an address.
    match (scheme, Host::parse(authority.trim_end_matches('/'), default_port, "")) {
        ("http" | "https", Ok(host)) if !host.name.contains(['/', '@']) => Ok(Agent { host, is_encrypted }),
        _ => refuse(
            "CONSUL_HTTP_ADDR must be HOST:PORT, with http:// or https://; sockets and paths are not \
             supported",
        ),
    }
}

/// Returns whether the `CONSUL_*` variables may be used for this agent. They may not in these cases:
///
/// - `CONSUL_HTTP_ADDR` is invalid or names another agent, so the credentials may be for another server.
/// - The variables ask for TLS but the address does not, so the token would be sent in plain text. If
///   `CONSUL_HTTP_SSL` is the cause, this also logs a warning.
pub(super) fn applies_to(address_agent: &Host, is_encrypted: bool) -> bool {
    if !is_encrypted && is_set_to("CONSUL_HTTP_SSL", true) {
        warn_once(
            "CONSUL_HTTP_SSL asks for TLS, but the address does not, so the CONSUL_… variables are not used: \
             write consuls://",
        );
        return false;
    }
    if variable("CONSUL_HTTP_ADDR").is_none() {
        // The variables are not tied to any agent.
        return true;
    }
    let Ok(env_agent) = agent() else { return false };
    let is_downgrade = env_agent.is_encrypted && !is_encrypted;
    env_agent.host.is_same(address_agent) && !is_downgrade
}

/// Applies `CONSUL_NAMESPACE` unless the address names a namespace, and rejects `CONSUL_PARTITION`. The value
/// `default` counts as unset.
///
/// If the address has a host, both are ignored with a warning instead. Earlier versions ignored them for such
/// an address, so applying them would give old and new replicas different sets of leases.
pub(super) fn apply_scope_variables(
    parameters: &mut Parameters,
    has_host: bool,
) -> Result<(), StoreErrorKind> {
    let is_set = |name| variable(name).is_some_and(|value| value != "default");
    if is_set("CONSUL_PARTITION") {
        let problem = "CONSUL_PARTITION is not supported; leases are in the partition of the agent or the \
                       token: unset it for this process";
        if !has_host {
            return refuse(problem);
        }
        warn_once(problem);
    }

    if is_set("CONSUL_NAMESPACE") && !parameters.has("namespace") {
        if has_host {
            warn_once(
                "CONSUL_NAMESPACE is not used for an address with a host: add namespace= to the address on \
                 all replicas, or unset it",
            );
        } else {
            parameters.or_variable("namespace", "CONSUL_NAMESPACE");
        }
    }
    Ok(())
}

/// Reads the TLS settings from the address, and takes the missing ones from the environment.
///
/// `CONSUL_HTTP_SSL_VERIFY=false` turns verification off, unless the address has `ca` or `skip_verify`. A
/// warning is logged if that overrides a CA from the environment.
pub(super) fn tls(parameters: &mut Parameters) -> Result<Option<TlsClient>, StoreErrorKind> {
    let address_sets_verification = parameters.has("ca") || parameters.has("skip_verify");
    let skips_verification = is_set_to("CONSUL_HTTP_SSL_VERIFY", false) && !address_sets_verification;
    parameters.or_variable("ca", "CONSUL_CACERT");
    if skips_verification && (parameters.has("ca") || variable("CONSUL_CAPATH").is_some()) {
        warn_once(
            "CONSUL_HTTP_SSL_VERIFY=false turns off the check against CONSUL_CACERT or CONSUL_CAPATH: unset \
             it",
        );
    }

    parameters.or_variable("cert", "CONSUL_CLIENT_CERT");
    parameters.or_variable("key", "CONSUL_CLIENT_KEY");
    parameters.or_variable("server_name", "CONSUL_TLS_SERVER_NAME");
    let is_encrypted = true;
    let Some(mut client) = TlsClient::read(parameters, is_encrypted, "consuls")? else { return Ok(None) };
    client.ca_folder = variable("CONSUL_CAPATH").map(Into::into);
    if skips_verification {
        client.verify = leasehold_net::Verify::Nothing;
    }
    Ok(Some(client))
}

/// Reads the token from `CONSUL_HTTP_TOKEN_FILE`, or from `CONSUL_HTTP_TOKEN` if that yields none. An
/// unreadable file causes only a warning, because the agent may need no token.
pub(super) fn token() -> Option<Secret> {
    const FILE_VARIABLE: &str = "CONSUL_HTTP_TOKEN_FILE";
    let read = |path: String| {
        Secret::in_file(FILE_VARIABLE, &path).inspect_err(|problem| warn_once(&problem.to_string())).ok()
    };
    match (variable(FILE_VARIABLE).and_then(read), variable("CONSUL_HTTP_TOKEN")) {
        (Some(file), _) if !file.reveal().is_empty() => Some(file),
        (_, Some(env_token)) => Some(Secret::new(env_token)),
        // An empty file is kept, because a token may be written to it later.
        (empty_file, None) => empty_file,
    }
}

/// Whether a variable is set to the boolean `expected`, in one of Go's spellings.
fn is_set_to(name: &str, expected: bool) -> bool {
    let spellings = if expected { ["1", "t", "true"] } else { ["0", "f", "false"] };
    variable(name).is_some_and(|value| spellings.contains(&&*value.to_ascii_lowercase()))
}
