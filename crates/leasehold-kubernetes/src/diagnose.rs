//! Finds conditions of a cluster that endanger leases.

use crate::{
    error::failure,
    link::{Link, post_params},
};
use futures_util::future::try_join_all;
use k8s_openapi::api::{
    authorization::v1::{ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec},
    coordination::v1::Lease,
};
use kube::{Api, Error, api::PostParams};
use leasehold_core::{Finding, Severity, StoreErrorKind, driver::DriverError, internal::sync::spawn};
use std::{cmp::Reverse, sync::Arc};
use tokio::time::timeout;

/// The verbs that the store needs.
const REQUIRED_VERBS: [&str; 6] = ["get", "list", "watch", "create", "update", "delete"];
/// The oldest release that was tested.
const MIN_VERSION: (u32, u32) = (1, 20);

/// Returns the conditions that endanger leases, the worst first.
pub(crate) async fn findings(link: &Arc<Link>) -> Result<Vec<Finding>, DriverError> {
    let mut findings = Vec::new();
    let finding = |severity, code, text| Finding { severity, code, text };
    if let Err(error) = check_namespace(link).await {
        // `NotLaidOut` means that the namespace is missing. Any other error fails the diagnosis.
        let StoreErrorKind::NotLaidOut(why) = error.kind() else { return Err(error) };
        findings.push(finding(Severity::Danger, "no-namespace", format!("No lease can be stored: {why}.")));
    }

    findings.extend(missing_rights(link).await?);

    // Ask the server for its version. If that fails, this check is skipped.
    if let Ok(client) = link.client().await
        && let Ok(version) = client.apiserver_version().await
        && is_old(&version.major, &version.minor)
    {
        let text = format!(
            "The server runs Kubernetes {}, but leasehold needs 1.20 or later. Update it.",
            version.git_version
        );
        findings.push(finding(Severity::Danger, "old-version", text));
    }

    if link.client_config().accept_invalid_certs {
        findings.push(Finding::unverified_server("insecure-skip-tls-verify in the kubeconfig"));
    }

    findings.sort_by_key(|finding| Reverse(finding.severity));
    Ok(findings)
}

/// Checks that the namespace exists, with a dry run of creating an object in it. If the user may not create
/// objects, the namespace is assumed to exist.
pub(crate) async fn check_namespace(link: &Arc<Link>) -> Result<(), DriverError> {
    let mut object = Lease::default();
    object.metadata.name = Some("leasehold.nothing".into());
    let params = &PostParams { dry_run: true, ..post_params() };
    let object = &object;
    match link.read(move |leases| async move { leases.create(params, object).await }).await {
        Ok(_) => Ok(()),
        // A missing namespace gives 404. These statuses (bad request, forbidden, conflict, invalid) refuse
        // only the object or the user.
        Err(Error::Api(status)) if matches!(status.code, 400 | 403 | 409 | 422) => Ok(()),
        // A dry run stores nothing, so its outcome is never unknown.
        Err(error) => Err(failure(&error).with_unknown(false)),
    }
}

/// Logs the missing rights, in the background. Without `delete`, handing a lease over to a successor would
/// fail with no other sign.
pub(crate) fn warn_of_missing_rights(link: Arc<Link>, address: String) {
    spawn(async move {
        if let Ok(Ok(Some(finding))) = timeout(link.limits().operation(), missing_rights(&link)).await {
            finding.log(&address);
        }
    });
}

/// Returns a finding that lists the RBAC verbs that the user lacks, or `None` if all are granted.
async fn missing_rights(link: &Arc<Link>) -> Result<Option<Finding>, DriverError> {
    let missing = missing_verbs(link).await?;
    if missing.is_empty() {
        return Ok(None);
    }
    let text = format!(
        "This user may not {} leases in namespace {}, so some requests are refused. Give the user a Role \
         with the verbs {}.",
        missing.join(", "),
        link.client_config().default_namespace,
        REQUIRED_VERBS.join(", "),
    );
    Ok(Some(Finding { severity: Severity::Danger, code: "missing-rights", text }))
}

/// Returns the verbs that the user may not use.
async fn missing_verbs(link: &Arc<Link>) -> Result<Vec<&'static str>, DriverError> {
    let reviews: Api<SelfSubjectAccessReview> =
        Api::all(link.client().await.map_err(|error| failure(&error))?);
    let namespace = &link.client_config().default_namespace;
    let checks = REQUIRED_VERBS.map(async |verb| {
        let attributes = ResourceAttributes {
            group: Some("coordination.k8s.io".into()),
            resource: Some("leases".into()),
            namespace: Some(namespace.clone()),
            verb: Some(verb.into()),
            ..ResourceAttributes::default()
        };
        let spec =
            SelfSubjectAccessReviewSpec { resource_attributes: Some(attributes), ..Default::default() };
        let review = SelfSubjectAccessReview { spec, ..Default::default() };
        let response =
            reviews.create(&PostParams::default(), &review).await.map_err(|error| failure(&error))?;
        let is_allowed = response.status.is_none_or(|status| status.allowed);
        Ok::<_, DriverError>(if is_allowed { None } else { Some(verb) })
    });
    Ok(try_join_all(checks).await?.into_iter().flatten().collect())
}

/// Whether a version is below [`MIN_VERSION`]. Some clusters report a minor version such as `27+`. A version
/// that cannot be parsed is assumed to be recent.
fn is_old(major: &str, minor: &str) -> bool {
    let parse_number = |text: &str| text.trim_end_matches(|c: char| !c.is_ascii_digit()).parse::<u32>().ok();
    match (parse_number(major), parse_number(minor)) {
        (Some(major), Some(minor)) => (major, minor) < MIN_VERSION,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::is_old;

    #[test]
    fn detects_versions_below_the_minimum() {
        assert!(is_old("1", "19") && is_old("1", "19+"));
        assert!(!is_old("1", "20") && !is_old("1", "33+") && !is_old("2", "0") && !is_old("", ""));
    }
}
