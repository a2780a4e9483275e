//! Checks and creates the tables of entities.

use super::{finding_json, finding_text, layout};
use crate::{exit::Exit, say};
use leasehold::store::Finding;
use leasehold_entity::extension::admin::Admin;
use serde_json::{Value, json};

pub(super) struct Report {
    address: String,
    findings: Vec<Finding>,
}

pub(super) async fn migrate(url: &str) -> Result<Exit, Exit> {
    let admin = Admin::open(url, true).await?;
    admin.need_upgraded_tables().await?;
    Ok(say::answer(&format!("{} has the tables of entities of this version\n", admin.address()), Exit::Done))
}

pub(super) async fn check(url: &str) -> Result<Report, Exit> {
    let admin = Admin::open(url, false).await?;
    let mut findings = admin.diagnose().await?;
    findings.extend(layout::old_snapshot(url, "commits of entities").await);
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(Report { address: admin.address().into(), findings })
}

impl Report {
    pub(super) fn json(&self) -> Value {
        json!({ "database": self.address, "findings": self.findings.iter().map(finding_json).collect::<Vec<_>>() })
    }

    pub(super) fn text(&self) -> String {
        let lines: String = self.findings.iter().map(|finding| finding_text(finding) + "\n").collect();
        format!(
            "entities     {}\n{}",
            self.address,
            if lines.is_empty() { "findings     none\n" } else { &lines }
        )
    }
}
