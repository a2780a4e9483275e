//! Finds conditions of an ensemble that endanger leases.

use crate::{config::Config, error::unsent_error, member};
use futures_util::future::join_all;
use leasehold_core::{
    Finding, Severity,
    driver::{DriverError, address::Host},
};
use std::io;

/// The major and minor version of the oldest release that supports everything used here.
const MIN_VERSION: (u32, u32) = (3, 6);

/// Queries each member and inspects `config`. Returns the findings, the worst first.
pub(crate) async fn findings(config: &Config) -> Result<Vec<Finding>, DriverError> {
    let requests = config
        .members
        .iter()
        .map(|member| member::status(member, config.tls.as_ref(), config.limits.response()));
    let answers = join_all(requests).await;
    // If no member answers, there is nothing to diagnose, so fail with the first error.
    if let Some(Err(error)) = answers.first()
        && answers.iter().all(Result::is_err)
    {
        return Err(unsent_error(&error.to_string()));
    }

    let mut findings: Vec<_> = config
        .members
        .iter()
        .zip(&answers)
        .filter_map(|(member, answer)| check_member(member, answer))
        .collect();
    findings.extend(check_authentication(config));
    findings.extend(config.tls.as_ref().and_then(|tls| tls.finding("skip_verify")));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Returns the worst problem that a member's answer to the `srvr` command shows, if any.
fn check_member(member: &Host, answer: &io::Result<String>) -> Option<Finding> {
    let status = match answer {
        Ok(status) => status,
        Err(error) => {
            let text = format!(
                "{member} does not answer ({error}). Leases keep working as long as more than half of all \
                 members do. Start it."
            );
            return Some(Finding { severity: Severity::Warning, code: "unreachable", text });
        }
    };

    let finding = |severity, code, text: String| Some(Finding { severity, code, text });
    if status.contains("not currently serving") {
        let text = format!(
            "{member} accepts no requests, so no lease is granted or renewed. More than half of all members \
             must be able to reach each other. Start the missing members, and check the network between them."
        );
        return finding(Severity::Danger, "no-quorum", text);
    }

    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let Some(version) = field("Zookeeper version:") else {
        let text = format!(
            "{member} does not show its state, so its version was not checked. Add `srvr` to its \
             4lw.commands.whitelist."
        );
        return finding(Severity::Info, "blind", text);
    };
    // A version in an unknown format ends the check without a finding.
    if parse_version(version)? < MIN_VERSION {
        let version = version.split(['-', ',']).next().unwrap_or_default();
        let text = format!("{member} runs ZooKeeper {version}, but leasehold needs 3.6 or later. Update it.");
        return finding(Severity::Danger, "old-version", text);
    }

    if field("Mode:") != Some("standalone") {
        return None;
    }
    let text = format!(
        "{member} is the only member. While it is down, no lease is granted or renewed, and if its disk \
         fails, all leases are lost. An ensemble of three tolerates the loss of one."
    );
    finding(Severity::Info, "standalone", text)
}

/// Parses the major and minor version from a text such as `3.9.3-c26634f, built on …`.
fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut parts = text.split(['.', '-']);
    let major = parts.next()?.parse().ok()?;
    let minor = parts.next()?.parse().ok()?;
    Some((major, minor))
}

/// Checks whether the store's nodes can be written without authentication, from other hosts.
fn check_authentication(config: &Config) -> Option<Finding> {
    if config.login.is_some() || config.members.iter().all(Host::is_loopback) {
        return None;
    }
    Some(Finding {
        severity: Severity::Warning,
        code: "no-authentication",
        text: "The address names no user, so the store's nodes are writable for all. Anyone who can reach \
               the ensemble can take, end or damage every lease. Put a user and a password in the address."
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_srvr_output_to_finding_code() {
        let member = Host { name: "h".to_owned(), port: 1 };
        for (status, expected) in [
            ("Zookeeper version: 3.8.0-${mvngit.commit.id}, built on x\nMode: follower\n", None),
            ("Zookeeper version: 3.9.3-c26634f, built on x\nMode: standalone\n", Some("standalone")),
            ("Zookeeper version: 3.4.14-4c25d48, built on x\nMode: leader\n", Some("old-version")),
            ("This ZooKeeper instance is not currently serving requests\n", Some("no-quorum")),
            ("srvr is not executed because it is not in the whitelist.\n", Some("blind")),
        ] {
            let found = check_member(&member, &Ok(status.to_owned()));
            assert_eq!(found.map(|finding| finding.code), expected, "{status}");
        }
    }
}
