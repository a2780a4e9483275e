//! Checks a bucket for settings and faults that put leases at risk.

use crate::{bucket::Bucket, conditions, config::Config};
use leasehold_core::{Finding, Severity, StoreErrorKind, driver::DriverError};

/// A store that has this rule is not opened. The diagnosis finds one that was added later.
pub(crate) const EXPIRING_OBJECTS: &str = "a lifecycle rule of the bucket deletes objects below the store's prefix, \
    which would lose the highest tokens seen and the record of scheduled runs: limit the rule to another prefix, \
    or use another bucket";

/// Runs all checks and returns the findings, most severe first. The atomicity check writes temporary objects.
pub(crate) async fn findings(bucket: &Bucket, config: &Config) -> Result<Vec<Finding>, DriverError> {
    let is_versioned = bucket.is_versioned().await?;
    let mut findings = Vec::new();
    match conditions::is_atomic(bucket).await {
        Ok(true) => {}
        Ok(false) => {
            let text = format!("The service {}.", conditions::TWO_WINNERS);
            findings.push(new_finding(Severity::Danger, "not-atomic", &text));
        }
        Err(error) if *error.kind() == StoreErrorKind::Denied => {
            let text = "This user may not write, so conditional writes were not tested. Run the check again \
                        as a user that holds leases.";
            findings.push(new_finding(Severity::Info, "conditions-untested", text));
        }
        Err(error) => return Err(error),
    }
    if bucket.has_expiration_rule() {
        findings.push(new_finding(Severity::Danger, "expiring-objects", &format!("Now {EXPIRING_OBJECTS}.")));
    }
    if is_versioned {
        let text = "The bucket keeps old versions of objects. Each renewal adds one of some hundred \
                    bytes, which costs money. Add a lifecycle rule that deletes noncurrent versions \
                    below the store's prefix after a day.";
        findings.push(new_finding(Severity::Info, "versioned", text));
    }
    findings.extend(check_endpoint(config));
    findings.extend(config.tls.finding("skip_verify"));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Checks that requests are signed and encrypted, unless the service runs on this host.
fn check_endpoint(config: &Config) -> Vec<Finding> {
    let endpoint = config.endpoint.as_deref().and_then(|endpoint| endpoint.parse::<http::Uri>().ok());
    let host = endpoint.as_ref().and_then(http::Uri::host).unwrap_or_default();
    if matches!(host, "localhost" | "127.0.0.1" | "[::1]") {
        return Vec::new();
    }

    let mut findings = Vec::new();
    if !config.is_signed {
        let text = "Requests are not signed (sign=no), so anyone who can reach this bucket can take, \
                    end or damage every lease. Restrict access to the bucket, and remove sign=no from \
                    the address.";
        findings.push(new_finding(Severity::Warning, "no-authentication", text));
    }
    if endpoint.as_ref().and_then(http::Uri::scheme_str) == Some("http") {
        let text = "The connection to the endpoint is not encrypted, so anyone on the network path \
                    can read and change every lease. Use an https endpoint.";
        findings.push(new_finding(Severity::Warning, "no-encryption", text));
    }
    findings
}

fn new_finding(severity: Severity, code: &'static str, text: &str) -> Finding {
    Finding { severity, code, text: text.to_owned() }
}
