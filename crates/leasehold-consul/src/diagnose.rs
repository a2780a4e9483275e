//! Finds conditions of a cluster that endanger leases.

use crate::{error::Failure, keys::Keys, kv::recurse_path, link::Link};
use bytes::Bytes;
use http::{Method, StatusCode};
use leasehold_core::{
    Finding, Severity,
    driver::{Collection, DriverError, Key, address::Host},
};
use serde::{Deserialize, de::DeserializeOwned};

/// The lowest connection limit that causes no warning. A dozen busy processes on one host need this many
/// connections.
const MIN_CONNECTION_LIMIT: i64 = 100;
/// The lowest rate limit that causes no warning. A hundred leases with a ttl of 3 s need this many requests a
/// second.
const MIN_RATE_LIMIT: f64 = 100.0;

/// The response of `/v1/agent/self`, which requires the `agent:read` permission.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Agent {
    debug_config: Settings,
}

/// The settings that matter. If a release does not report one, it is assumed to be harmless.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Settings {
    #[serde(rename = "DevMode")]
    is_in_memory: bool,
    #[serde(rename = "ACLsEnabled")]
    has_acls: Option<bool>,
    #[serde(rename = "ServerMode")]
    is_server: bool,
    #[serde(rename = "HTTPMaxConnsPerClient")]
    connection_limit: Option<i64>,
    /// The limit of requests a second that the agent forwards to the servers; below 0: no limit.
    #[serde(rename = "RPCRateLimit")]
    rate_limit: Option<f64>,
}

/// Returns the conditions that endanger leases, the worst first.
///
/// A failure to read the agent's settings becomes a finding instead of an error, because that request needs
/// the `agent:read` permission, which leases do not.
pub(crate) async fn findings(link: &Link, keys: &Keys) -> Result<Vec<Finding>, DriverError> {
    let leader: String = get_json(link, "status/leader").await?;
    let servers: Vec<String> = get_json(link, "status/peers").await?;
    let settings = match get_json::<Agent>(link, "agent/self").await {
        Ok(agent) => Some(agent.debug_config),
        Err(_) => None,
    };

    let mut findings = check_servers(&leader, servers.len());
    findings.extend(check_agent(link.agent(), settings.as_ref(), servers.len()));
    findings.extend(check_key_validation(link, keys).await);
    findings.extend(link.tls().and_then(|tls| tls.finding("skip_verify or CONSUL_HTTP_SSL_VERIFY")));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Checks whether the agent refuses `%` in keys, as Consul 1.21.5 does. This tries such a key instead of
/// comparing versions, because older lines of the Enterprise edition got the same validation.
async fn check_key_validation(link: &Link, keys: &Keys) -> Option<Finding> {
    let target = recurse_path(&keys.path(&Key::new(Collection::Lease, "leasehold/probe", "")));
    let answer = link.call(&Method::GET, &target, Bytes::new()).await.ok()?;
    String::from_utf8_lossy(&answer.body).contains("invalid key name").then(|| Finding {
        severity: Severity::Warning,
        code: "restricted-names",
        text: "The agent refuses `%` in keys, as Consul 1.21.5 does. Names with other characters than \
               letters, digits, `-`, `_` and `.` cannot be used, and neither can shards and semaphores. \
               Install a later release."
            .to_owned(),
    })
}

/// Fetches and parses `/v1/{target}`. Any status but 200 is an error.
async fn get_json<T: DeserializeOwned>(link: &Link, target: &str) -> Result<T, DriverError> {
    let answer = link.call(&Method::GET, target, Bytes::new()).await?;
    match serde_json::from_slice(&answer.body) {
        Ok(parsed) if answer.status == StatusCode::OK => Ok(parsed),
        _ => Err(DriverError::from(Failure::from_response(answer.status, &answer.body)).with_unknown(false)),
    }
}

/// Checks that the cluster has a leader and enough servers. `leader` is its address, or empty if it has none.
fn check_servers(leader: &str, servers: usize) -> Vec<Finding> {
    let mut findings = Vec::new();
    if leader.is_empty() {
        let text = "The servers have no leader, so no lease is granted or renewed. More than half of them \
                    must be able to reach each other. Start the missing servers, and check the network \
                    between them.";
        findings.push(Finding { severity: Severity::Danger, code: "no-leader", text: text.to_owned() });
    }

    let text = match servers {
        1 => {
            "There is only one server. While it is down, no lease is granted or renewed, and if its disk \
             fails, all leases are lost. Three servers tolerate the loss of one."
        }
        2 => {
            "There are only two servers. While either is down, no lease is granted or renewed. Three servers \
             tolerate the loss of one."
        }
        _ => return findings,
    };
    findings.push(Finding { severity: Severity::Info, code: "standalone", text: text.to_owned() });
    findings
}

/// Checks the settings of the agent. `settings` is `None` if they could not be read.
fn check_agent(agent: &Host, settings: Option<&Settings>, servers: usize) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |severity, code, text: String| findings.push(Finding { severity, code, text });
    let Some(settings) = settings else {
        let text = format!(
            "{agent} shows its settings only to tokens with the permission `agent:read`, so they were not \
             checked."
        );
        add(Severity::Info, "blind", text);
        return findings;
    };

    if settings.is_in_memory {
        let text = format!(
            "{agent} runs with -dev and keeps all data in memory. After a restart, a lease that is still \
             held can be granted to another replica. Use -data-dir instead."
        );
        add(Severity::Danger, "no-persistence", text);
    }

    let is_local_single_server = agent.is_loopback() && servers == 1;
    if settings.has_acls == Some(false) && !is_local_single_server {
        let text = "The cluster requires no authentication, so anyone who can reach one of its agents can \
                    take, end or damage every lease. Enable access control lists, and put a token in the \
                    address.";
        add(Severity::Warning, "no-authentication", text.to_owned());
    }

    if let Some(connection_limit) = settings.connection_limit
        && (1..MIN_CONNECTION_LIMIT).contains(&connection_limit)
    {
        let text = format!(
            "{agent} accepts at most {connection_limit} connections from one host, and each process here \
             may need 10. Further connections are refused, and leases can be lost. Raise \
             `limits.http_max_conns_per_client`."
        );
        add(Severity::Warning, "few-connections", text);
    }

    if let Some(rate_limit) = settings.rate_limit
        && !settings.is_server
        && (0.0..MIN_RATE_LIMIT).contains(&rate_limit)
    {
        let text = format!(
            "{agent} forwards at most {rate_limit} requests a second to the servers, and each renewal is \
             one. Further requests are refused, and leases can be lost. Raise `limits.rpc_rate`."
        );
        add(Severity::Warning, "rate-limit", text);
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(findings: &[Finding]) -> Vec<&'static str> {
        findings.iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn reports_missing_leader_and_too_few_servers() {
        assert_eq!(codes(&check_servers("10.0.0.1:8300", 3)), [""; 0]);
        assert_eq!(codes(&check_servers("10.0.0.1:8300", 2)), ["standalone"]);
        assert_eq!(codes(&check_servers("", 1)), ["no-leader", "standalone"]);
    }

    #[test]
    fn reports_risky_agent_settings() {
        for (settings, expected) in [
            (r#"{"ACLsEnabled":true,"HTTPMaxConnsPerClient":200,"RPCRateLimit":-1}"#, &[][..]),
            (r#"{"DevMode":true,"ACLsEnabled":false}"#, &["no-persistence", "no-authentication"]),
            (r#"{"HTTPMaxConnsPerClient":20,"RPCRateLimit":50}"#, &["few-connections", "rate-limit"]),
            (r#"{"HTTPMaxConnsPerClient":0,"RPCRateLimit":50,"ServerMode":true}"#, &[]),
            ("{}", &[]),
        ] {
            let settings: Settings = serde_json::from_str(settings).unwrap();
            let agent = Host { name: "h".to_owned(), port: 1 };
            assert_eq!(codes(&check_agent(&agent, Some(&settings), 3)), expected, "{settings:?}");
        }
        let local_agent = Host { name: "127.0.0.1".to_owned(), port: 1 };
        let without_acls = Settings { has_acls: Some(false), ..Settings::default() };
        assert_eq!(codes(&check_agent(&local_agent, Some(&without_acls), 1)), [""; 0]);
        assert_eq!(codes(&check_agent(&local_agent, None, 1)), ["blind"]);
    }
}
