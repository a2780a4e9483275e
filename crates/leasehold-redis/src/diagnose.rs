//! Finds server settings that endanger leases.

use crate::{
    client::Client,
    error::failure,
    trust::{Opening, Run},
};
use futures_util::{StreamExt, future::join};
use leasehold_core::{
    AttemptId, BootClock, Clock, Durability, Finding, Severity, StoreErrorKind, Verb, driver::DriverError,
};
use redis::{FromRedisValue, Value};
use std::{collections::HashMap, time::Duration};

/// How long to wait for the test message after `PUBLISH` has returned.
const ECHO_TIMEOUT: Duration = Duration::from_secs(3);
/// An idle timeout below this is reported, because connections may be closed between two renewals.
const MIN_IDLE_TIMEOUT_SECS: f64 = 60.0;

pub(crate) type Settings = HashMap<String, String>;

/// The state and settings of one server.
struct Server {
    /// The server's address, if it is a node of a Cluster.
    address: Option<String>,
    /// The answer to `INFO`.
    info: Result<Settings, DriverError>,
    /// The answer to `CONFIG GET *`.
    settings: Result<Settings, DriverError>,
}

/// Checks the settings of all primaries, pub/sub, the sentinels and the verification of certificates. Returns
/// the findings, the worst first.
pub(crate) async fn findings(client: &Client, store: &str) -> Result<Vec<Finding>, DriverError> {
    let servers = inspect_servers(client).await?;
    // If the only server does not answer, the diagnosis fails. In a Cluster, such a server becomes a finding
    // instead, so that it does not hide the others.
    if let [Server { info: Err(error), address: None, .. }] = &servers[..]
        && !is_denied_or_unsupported(error)
    {
        return Err(error.clone());
    }

    let mut findings = collect_findings(&servers, store);
    findings.extend(check_pubsub(client).await);
    findings.extend(client.diagnose_sentinels().await);
    if client.config().skips_verify {
        findings.push(Finding::unverified_server("ssl_cert_reqs or skip_verify"));
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Tests the pub/sub commands by which processes learn of releases and crashes. The `redis` crate does not
/// report a refused subscription, so the test publishes a message and waits for it.
async fn check_pubsub(client: &Client) -> Option<Finding> {
    let channel = client.names().echo_channel(&AttemptId::random().to_hex());
    let echo_test = async {
        let (mut listener, _) = client.listen().await?;
        listener.subscribe(&channel).await.map_err(|error| failure(&error))?;
        client.execute(redis::cmd("PUBLISH").arg(&channel).arg("")).await?;
        let message = tokio::time::timeout(ECHO_TIMEOUT, listener.on_message().next()).await;
        // A message that does not arrive is taken to mean that the subscription was refused.
        message.ok().flatten().ok_or(DriverError::refused(StoreErrorKind::Denied))
    };
    let numsub_test = async { client.execute(redis::cmd("PUBSUB").arg("NUMSUB").arg(&channel)).await };

    let (severity, code, text) = match echo_test.await {
        Err(error) if is_denied_or_unsupported(&error) => (
            Severity::Warning,
            "no-channels",
            format!(
                "This user cannot use the store's channels, so waiting replicas notice a release late, and the crash witness \
                 does not work. Give it +publish, +subscribe and &{}.",
                client.names().channel_pattern()
            ),
        ),
        Err(error) => (Severity::Info, "blind", format!("Subscriptions were not checked: {}.", error.kind())),
        Ok(_) if numsub_test.await.is_err_and(|error| is_denied_or_unsupported(&error)) => (
            Severity::Info,
            "no-crash-witness",
            "This user may not run PUBSUB NUMSUB, so the crash witness does not work. Give it +pubsub|numsub.".to_owned(),
        ),
        Ok(_) => return None,
    };
    Some(Finding { severity, code, text })
}

/// Returns what the servers say of themselves, and whether all of them take snapshots. The durability is that
/// of the weakest. Also logs the findings above `Info`. Called once, when a store is opened.
pub(crate) async fn at_opening(client: &Client, store: &str) -> (Opening, bool) {
    let sent_at = BootClock.now();
    // A failure yields the weakest durability rather than an error, because a Cluster with one server down
    // must still be usable.
    let result = tokio::time::timeout(client.config().limits.connect(1), inspect_servers(client)).await;
    let Ok(Ok(servers)) = result else { return (Opening::default(), false) };
    for finding in collect_findings(&servers, store) {
        finding.log(store);
    }

    let strength = |durability: &Durability| match durability {
        Durability::PowerLoss => 2,
        Durability::ProcessCrash => 1,
        _ => 0,
    };
    let is_denied =
        |server: &Server| server.info.as_ref().is_err_and(|error| *error.kind() == StoreErrorKind::Denied);
    let evicting_policy = |server: &Server| {
        let info = |name: &str| server.info.as_ref().ok()?.get(name).map(String::as_str);
        let policy = server.setting("maxmemory-policy").or_else(|| info("maxmemory_policy"));
        Run::evicting_policy(policy, server.setting("maxmemory").or_else(|| info("maxmemory")))
    };
    let run = |server: &Server| {
        let mut run = Run::read(server.info.as_ref().ok()?, sent_at)?;
        run.durability = server.durability();
        Some(run)
    };
    let opening = Opening {
        runs: servers.iter().filter_map(run).collect(),
        durability: servers.iter().map(Server::durability).min_by_key(strength).unwrap_or(Durability::Server),
        is_denied: servers.iter().any(is_denied),
        evicting_policy: servers.iter().find_map(evicting_policy),
    };
    (opening, servers.iter().all(|server| server.setting("save").is_some_and(|save| !save.is_empty())))
}

/// Reads `INFO` and `CONFIG GET *` from each primary.
async fn inspect_servers(client: &Client) -> Result<Vec<Server>, DriverError> {
    let mut servers = Vec::new();
    for (node, connection) in client.connect_to_each().await? {
        let address = node.map(|node| node.to_string());
        let connection = match connection {
            Ok(connection) => connection,
            Err(error) => {
                servers.push(Server { address, info: Err(error.clone()), settings: Err(error) });
                continue;
            }
        };

        let execute = async |mut cmd: redis::Cmd| {
            connection.clone().execute(&(&mut cmd).into()).await.map_err(|error| failure(&error))
        };
        let config = std::mem::take(redis::cmd("CONFIG").arg("GET").arg("*"));
        let (info, settings) = join(execute(redis::cmd("INFO")), execute(config)).await;
        let info = info.map(|info| parse_info(&String::from_redis_value(info).unwrap_or_default()));
        let settings = settings.map(|all: Value| Settings::from_redis_value(all).unwrap_or_default());
        servers.push(Server { address, info, settings });
    }
    Ok(servers)
}

/// Returns the findings of all servers, the worst first. In a Cluster, each begins with its server's address.
fn collect_findings(servers: &[Server], store: &str) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for server in servers {
        for mut finding in server.findings(store) {
            if let Some(address) = &server.address {
                finding.text = format!("{address}: {}", finding.text);
            }
            findings.push(finding);
        }
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    findings
}

impl Server {
    fn findings(&self, store: &str) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (command, answer) in [("INFO", &self.info), ("CONFIG GET", &self.settings)] {
            match answer {
                Ok(_) => {}
                Err(error) if is_denied_or_unsupported(error) => findings.push(not_allowed_finding(command)),
                Err(error) => {
                    findings.push(unreachable_finding(error, store));
                    return findings;
                }
            }
        }

        let no_settings = Settings::new();
        let info = self.info.as_ref().unwrap_or(&no_settings);
        let settings = self.settings.as_ref().unwrap_or(&no_settings);
        findings.extend(check_settings(info, settings));
        findings
    }

    fn setting(&self, name: &str) -> Option<&str> {
        self.settings.as_ref().ok()?.get(name).map(String::as_str)
    }

    fn durability(&self) -> Durability {
        self.settings.as_ref().map_or(Durability::Server, durability)
    }
}

/// Returns which failures the data of a server with these settings survives. Assumes the worst for an unknown one.
pub(crate) fn durability(settings: &Settings) -> Durability {
    let setting = |name: &str| settings.get(name).map(String::as_str);
    let pauses_syncs = setting("no-appendfsync-on-rewrite") == Some("yes");
    match (setting("appendonly"), setting("appendfsync")) {
        (Some("yes"), Some("always")) if !pauses_syncs => Durability::PowerLoss,
        (Some("yes"), _) => Durability::ProcessCrash,
        _ => Durability::Server,
    }
}

/// The answers of one server to `INFO` and `CONFIG GET`.
struct ServerProperties<'a> {
    info: &'a Settings,
    settings: &'a Settings,
}

impl ServerProperties<'_> {
    /// Looks a name up in both answers, because the user may have permission for only one of the commands.
    fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).or_else(|| self.info.get(name)).map(String::as_str)
    }
}

fn check_settings(info: &Settings, settings: &Settings) -> Vec<Finding> {
    let properties = ServerProperties { info, settings };
    let mut findings = Vec::new();
    check_eviction(&properties, &mut findings);
    check_persistence(&properties, &mut findings);
    check_idle_timeout(&properties, &mut findings);
    check_replication(&properties, &mut findings);
    findings
}

fn check_eviction(properties: &ServerProperties<'_>, findings: &mut Vec<Finding>) {
    let policy = properties
        .get("maxmemory_policy")
        .or_else(|| properties.get("maxmemory-policy"))
        .unwrap_or("noeviction");
    if policy.starts_with("volatile-") {
        let text = format!(
            "maxmemory-policy is {policy}. Leases, marks and gates have no expiry in Redis, and are not evicted. At its memory \
             limit, the server may evict candidates and messages, which delays handoffs."
        );
        findings.push(Finding { severity: Severity::Info, code: "eviction", text });
    } else if Run::evicting_policy(Some(policy), None).is_some() {
        let has_memory_limit = properties.get("maxmemory") != Some("0");
        let severity = if has_memory_limit { Severity::Danger } else { Severity::Warning };
        let mut text = format!(
            "maxmemory-policy is {policy}. At its memory limit, the server may evict leases and fence counters, so \
             no lease is granted while it has a limit. "
        );
        if !has_memory_limit {
            text += "No limit is set now. ";
        }
        text += "Set maxmemory-policy to noeviction, or use a separate server for leases.";
        findings.push(Finding { severity, code: "eviction", text });
    }
}

fn check_persistence(properties: &ServerProperties<'_>, findings: &mut Vec<Finding>) {
    // This is `None` if the user may not read the setting, which is reported separately.
    let is_append_only = properties
        .get("appendonly")
        .map(|on| on == "yes")
        .or_else(|| properties.get("aof_enabled").map(|on| on == "1"));
    if is_append_only == Some(false) {
        let text = if properties.get("save").is_none_or(|save| !save.is_empty()) {
            "The server saves only snapshots. A restart loses all leases acquired since the last one, so no \
             lease is granted for a ttl afterwards. Until the first snapshot, a new process notices a restart only if \
             this user has +config|get and +bgsave. Set appendonly to yes, and appendfsync to always."
        } else {
            "The server saves nothing to disk. A restart loses all leases, and a process that starts afterwards can \
             acquire one while it is still held. Set appendonly to yes, and appendfsync to always."
        };
        findings.push(Finding { severity: Severity::Warning, code: "no-persistence", text: text.to_owned() });
    } else if let Some(text) =
        unsynced_writes(properties.get("appendfsync"), properties.get("no-appendfsync-on-rewrite"))
    {
        let text = format!("{text} So no lease is granted for a ttl after a restart.");
        findings.push(Finding { severity: Severity::Info, code: "last-second", text });
    }
}

fn check_idle_timeout(properties: &ServerProperties<'_>, findings: &mut Vec<Finding>) {
    if let Some(timeout) = properties.get("timeout").and_then(|timeout| timeout.parse::<f64>().ok())
        && timeout > 0.0
        && timeout < MIN_IDLE_TIMEOUT_SECS
    {
        let text = format!(
            "The server closes connections that are idle for {timeout} s, so each renewal may have to reconnect first. \
             Subscriptions are not affected. Set timeout to 0, or to more than your ttl."
        );
        findings.push(Finding { severity: Severity::Warning, code: "idle-timeout", text });
    }
}

fn check_replication(properties: &ServerProperties<'_>, findings: &mut Vec<Finding>) {
    if properties.get("role") == Some("slave") {
        let text = "This server is a replica, which accepts no writes. Use the address of the primary, or of its sentinels.";
        findings.push(Finding { severity: Severity::Danger, code: "replica", text: text.to_owned() });
    }

    let replicas =
        properties.get("connected_slaves").and_then(|count| count.parse::<u32>().ok()).unwrap_or(0);
    if replicas > 0 && properties.get("min-replicas-to-write").is_none_or(|minimum| minimum == "0") {
        let text = "Replication is asynchronous. A replica that takes over may lack the latest leases and fence \
                    tokens, and a primary that is cut off from its sentinels goes on renewing leases. Fenced resources stay \
                    safe. To lose fewer, set min-replicas-to-write on the server and \
                    wait= in the address.";
        findings.push(Finding { severity: Severity::Info, code: "failover-may-lose", text: text.to_owned() });
    }
}

/// Describes what a power loss may undo. Without a sync, Linux writes data out after 30 s by default.
fn unsynced_writes(appendfsync: Option<&str>, no_sync_on_rewrite: Option<&str>) -> Option<&'static str> {
    match (appendfsync?, no_sync_on_rewrite) {
        ("no", _) => Some(
            "appendfsync is set to no. A power loss may undo the last 30 s, including leases acquired in them.",
        ),
        (_, Some("yes")) => Some(
            "no-appendfsync-on-rewrite is set to yes. While the server saves a snapshot or rewrites its log, a power loss may \
             undo the last 30 s, including leases acquired in them.",
        ),
        ("always", _) => None,
        _ => Some(
            "appendfsync is not set to always. A power loss may undo the last second, including leases acquired in it.",
        ),
    }
}

fn not_allowed_finding(command: &str) -> Finding {
    let mut text = format!(
        "This user may not run {command}, so eviction and persistence of the server were not checked."
    );
    if command == "INFO" {
        text += " A restart that loses leases goes unnoticed. Give it +info.";
    } else {
        text += " So no lease is granted for a ttl after a restart. If appendfsync is always, +config|get spares that wait.";
    }
    Finding { severity: Severity::Info, code: "not-allowed-to-look", text }
}

/// Returns the finding for a server of a Cluster that does not answer. The leases in its slots are
/// unavailable.
fn unreachable_finding(error: &DriverError, store: &str) -> Finding {
    let error = error.clone().into_store_error(Verb::Diagnose, store, None);
    let text = format!("This server does not answer, so its leases cannot be renewed or acquired: {error}");
    Finding { severity: Severity::Danger, code: "unreachable", text }
}

/// Whether the server refused a command or does not know it. Managed servers often have no `CONFIG`.
pub(crate) const fn is_denied_or_unsupported(error: &DriverError) -> bool {
    !error.is_unknown() && matches!(error.kind(), StoreErrorKind::Denied | StoreErrorKind::Other)
}

/// Parses the `key:value` lines of `INFO`.
pub(crate) fn parse_info(info: &str) -> Settings {
    let pairs = info.lines().filter_map(|line| line.trim_end().split_once(':'));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(info: &str, settings: &[(&str, &str)]) -> Vec<&'static str> {
        let settings = settings.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        check_settings(&parse_info(info), &settings).into_iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn reports_only_risky_settings() {
        let safe_settings = [
            ("maxmemory-policy", "noeviction"),
            ("appendonly", "yes"),
            ("appendfsync", "always"),
            ("timeout", "0"),
        ];
        assert_eq!(codes("role:master\r\nconnected_slaves:0", &safe_settings), [""; 0]);
        let risky_settings = [
            ("maxmemory-policy", "allkeys-lru"),
            ("maxmemory", "100"),
            ("appendonly", "no"),
            ("save", ""),
            ("timeout", "5"),
        ];
        assert_eq!(
            codes("role:slave", &risky_settings),
            ["eviction", "no-persistence", "idle-timeout", "replica"]
        );
        assert_eq!(
            codes("maxmemory_policy:volatile-ttl\r\naof_enabled:1\r\nconnected_slaves:1", &[]),
            ["eviction", "failover-may-lose"]
        );
        assert_eq!(codes("", &[]), [""; 0], "nobody may look");
    }
}
