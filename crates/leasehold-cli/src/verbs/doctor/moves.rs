//! The part of `doctor` that finds what a move of a PostgreSQL database can leave behind. Each finding makes it fail.

use super::{finding_json, finding_text, layout};
use crate::{
    feeds::{FeedDatabase, SEQUENCE_IS_BEHIND},
    session,
};
use leasehold_core::{Finding, Severity};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The findings in one database, of which there is at least one.
pub(super) struct Report {
    address: String,
    findings: Vec<Finding>,
}

/// Returns `None` if all is well, or if the database cannot be read, which the other checks report.
pub(super) async fn check(url: &str) -> Option<Report> {
    if !layout::is_postgres(url) {
        return None;
    }
    let mut findings = Vec::new();
    let database = FeedDatabase::open(&session::allow_read_only(url)).await.ok()?;
    if let Ok(Ok(Some(true))) = timeout(READ_TIMEOUT, database.is_sequence_behind()).await {
        let text = SEQUENCE_IS_BEHIND.to_owned();
        findings.push(Finding { severity: Severity::Danger, code: "topic-sequence", text });
    }
    findings.extend(layout::check_public_functions(url).await);
    if findings.is_empty() { None } else { Some(Report { address: database.address, findings }) }
}

impl Report {
    pub(super) fn json(&self) -> Value {
        json!({ "database": self.address, "findings": Vec::from_iter(self.findings.iter().map(finding_json)) })
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("schema       {}\n", self.address);
        text.extend(self.findings.iter().map(|finding| finding_text(finding) + "\n"));
        text
    }
}
