//! The checks that `leasehold doctor` runs on a database of entities.

use super::{Admin, Error, Result, read_error};
use crate::database::{self, waits};
use leasehold_core::{
    Finding,
    Severity::{self, Danger, Warning},
};
use std::time::Duration;

/// Due work that has waited longer than this is reported. It exceeds the time that a message's retries take
/// by default.
const LONG_WAIT: Duration = Duration::from_mins(10);

impl Admin {
    /// Fails if a migration has left the tables outdated. Call this after migrating, because the PostgreSQL
    /// script only warns when it has to skip the upgrade.
    pub async fn need_upgraded_tables(&self) -> Result<()> {
        if self.has_current_tables().await? {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "{} still has the tables of an earlier release: this role does not own them, a backup is \
            running, or an open transaction has sent a message. Run this again as their owner, after any \
            such backup or transaction has ended",
            self.address()
        )))
    }

    async fn has_current_tables(&self) -> Result<bool> {
        Ok(self.tables().revision().await?.is_current())
    }

    /// Checks the tables, the database's settings and overdue work, and returns the problems found. Missing
    /// or unsupported tables are reported earlier, by [`open`](Self::open).
    pub async fn diagnose(&self) -> Result<Vec<Finding>> {
        let mut findings = self.diagnose_tables().await?;
        if self.database.is_postgres() {
            findings.extend(self.diagnose_postgres().await?);
        }
        findings.extend(self.diagnose_waits().await);
        Ok(findings)
    }

    /// Checks for outdated tables, a missing index and unfinished renamings.
    async fn diagnose_tables(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        if !self.has_current_tables().await? {
            let text = "The tables are those of an earlier release, which the next release may refuse. \
                Run `leasehold doctor --migrate --database URL` as their owner.";
            findings.push(finding(Warning, "old-tables", text));
        }
        if !database::has_receipt_index(&*self.database).await.map_err(read_error)? {
            let table = self.database.table("receipt");
            let text = format!(
                "The receipts have no index of their keys, so each erasure reads all of them. Run \
                `leasehold doctor --migrate --database URL` as their owner. If there are many receipts, run \
                this instead: CREATE INDEX CONCURRENTLY receipt_key ON {table} (key)"
            );
            findings.push(finding(Warning, "no-receipt-index", &text));
        }
        let kinds = self.kinds().await?;
        let mut commands: Vec<_> =
            kinds.iter().filter_map(|kind| database::rename::unfinished_command(&kind.group)).collect();
        // Both the old and the new name of a kind carry the command, so remove duplicates.
        commands.sort_unstable();
        commands.dedup();
        for command in commands {
            let text = format!(
                "A renaming is unfinished, so no replica can serve its kind. Let `{command}` finish, or \
                repeat it."
            );
            findings.push(finding(Warning, "unfinished-renaming", &text));
        }
        Ok(findings)
    }

    /// Checks indexes, logical replication, the role's access and durability.
    async fn diagnose_postgres(&self) -> Result<Vec<Finding>> {
        let tables = self.tables();
        let mut findings = Vec::new();
        for index in tables.invalid_indexes().await? {
            let text = format!(
                "The index {index} cannot be used, as after a build that has failed. Unless it is still \
                being built, run this as its owner: REINDEX INDEX CONCURRENTLY {index}"
            );
            findings.push(finding(Warning, "invalid-index", &text));
        }
        for statement in tables.missing_publications().await? {
            let text = format!(
                "A publication has only some of the tables, so its subscribers cannot take over the \
                entities. Unless you intend that, run this as its owner: {statement}"
            );
            findings.push(finding(Warning, "unpublished-tables", &text));
        }
        for table in tables.tables_without_replica_identity().await? {
            let text = format!(
                "The table {table} has lost its replica identity, so commits fail while it is published. \
                Run this as its owner: ALTER TABLE {table} REPLICA IDENTITY DEFAULT"
            );
            findings.push(finding(Warning, "no-replica-identity", &text));
        }
        let missing = tables.missing_rights().await?.join("; ");
        if !missing.is_empty() {
            let text = format!(
                "To serve entities, this role lacks {missing}. `leasehold doctor --print-sql --role ROLE \
                --database URL` prints the grants."
            );
            findings.push(finding(Danger, "rights-missing", &text));
        }
        #[cfg(feature = "postgres")]
        for table in tables.tables_with_hidden_rows().await? {
            let text = format!(
                "Row security may hide rows of {table} from this role, so the work that needs them fails. \
                Give the role a policy with `USING (true)`, and no restrictive one."
            );
            findings.push(finding(Danger, "row-security", &text));
        }
        if tables.is_fsync_off().await? {
            let text = "A crash of the machine may lose confirmed turns. Turn fsync on.";
            findings.push(finding(Danger, "fsync-off", text));
        }
        Ok(findings)
    }

    /// Reports each kind of entities whose due work has waited for more than [`LONG_WAIT`].
    async fn diagnose_waits(&self) -> Vec<Finding> {
        // Ignore a failure. The query fails for a role that lacks rights, which `diagnose_postgres` has
        // reported.
        let waits = waits::of_all_kinds(&*self.database).await.unwrap_or_default();
        let mut findings = Vec::new();
        for wait in waits.iter().filter(|wait| wait.turn_wait > LONG_WAIT) {
            let waits::Wait { kind, group, .. } = wait;
            let minutes = wait.turn_wait.as_secs() / 60;
            let text = format!(
                "Work of the kind `{kind}` has waited for {minutes} minutes. Check that a replica serves it, \
                in the group `{group}`. `leasehold entity stuck` lists its keys."
            );
            findings.push(finding(Warning, "work-waits", &text));
        }
        findings
    }
}

fn finding(severity: Severity, code: &'static str, text: &str) -> Finding {
    Finding { severity, code, text: text.into() }
}
