//! What is wrong with the tables of a database.

use super::{Admin, Error, Result, unchanged};
use crate::{
    StorageError,
    database::{self, columns::Columns, waits},
};
use leasehold::store::{
    Finding,
    Severity::{Danger, Warning},
};
use std::time::Duration;

/// It is longer than the retries of a message take by default.
const LONG_WAIT: Duration = Duration::from_mins(10);

impl Admin {
    /// Fails for the tables of an earlier release. A verb that needs what this release has added calls it first.
    pub async fn need_current_tables(&self) -> Result<()> {
        database::require_current_tables(&*self.database).await.map_err(|error| match error {
            StorageError::Config(why) => Error::Unavailable(why),
            other => other.into(),
        })
    }

    /// Fails unless an installation has had its effect. PostgreSQL only warns if it leaves an upgrade out.
    pub async fn need_upgraded_tables(&self) -> Result<()> {
        if self.has_current_tables().await? {
            return Ok(());
        }
        let why = "still has the tables of an earlier release: this role does not own them, a backup is running, or an open \
            transaction has sent a message. Run this again as their owner, when that has ended";
        Err(Error::Unavailable(format!("{} {why}", self.address())))
    }

    async fn has_current_tables(&self) -> Result<bool> {
        Ok(self.database.revision().await.map_err(unchanged)?.is_current())
    }

    #[cfg(feature = "postgres")]
    async fn tables_with_hidden_rows(&self) -> Result<Vec<String>> {
        static HIDDEN: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
            format!(
                "SELECT t::text FROM (SELECT to_regclass('@' || name) FROM unnest('{{message,suspect,history,history_floor}}'::text[]) name) tables(t)
                WHERE {} ORDER BY 1",
                leasehold_postgres::extension::may_hide_rows("t::oid")
            )
        });
        self.query(&HIDDEN, &[], Columns::get).await
    }

    /// What is wrong with the tables, beyond what keeps them from being opened.
    pub async fn diagnose(&self) -> Result<Vec<Finding>> {
        const DENIED: &str = "SELECT concat(string_agg(p, ', '), ' on ', t)
            FROM unnest('{state,alarm,receipt,assignment,owner,lease_store,message,suspect,history,history_floor,task_run}'::text[]) t,
                unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p
            WHERE NOT has_table_privilege(to_regclass('@' || t), p) GROUP BY t
            UNION SELECT concat('EXECUTE on ', proname) FROM pg_proc
            WHERE pronamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('@layout'))
                AND proname ~ '^(assign|(commit|append|read|due|count|sweep|mark)_.*)$' AND NOT has_function_privilege(oid, 'EXECUTE')
            ORDER BY 1";
        const INVALID: &str = "SELECT indexrelid::regclass::text FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            WHERE NOT indisvalid AND relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('@layout')) ORDER BY 1";
        let mut findings = Vec::new();
        let mut add =
            |severity, code, text: &str| findings.push(Finding { severity, code, text: text.into() });
        if !self.has_current_tables().await? {
            let text = "The tables are those of an earlier release, so newer features are refused, and outdated statistics can slow \
                reads down. Run `leasehold doctor --migrate --database URL` as their owner.";
            add(Warning, "old-tables", text);
        }
        if !database::has_receipt_index(&*self.database).await.map_err(unchanged)? {
            let text = "The receipts have no index of their keys, so each erasure reads all of them. Run `leasehold doctor \
                --migrate` as their owner, or with many receipts: CREATE INDEX CONCURRENTLY receipt_key ON";
            add(Warning, "no-receipt-index", &format!("{text} {} (key)", self.database.table("receipt")));
        }
        if self.database.is_postgres() {
            for index in self.query(INVALID, &[], Columns::get::<String>).await? {
                let remedy = format!(
                    "Unless it is still being built, run this as its owner: REINDEX INDEX CONCURRENTLY {index}"
                );
                add(
                    Warning,
                    "invalid-index",
                    &format!("The index {index} cannot be used, as after a build that has failed. {remedy}"),
                );
            }
            let denied = self.query(DENIED, &[], Columns::get::<String>).await?.join("; ");
            if !denied.is_empty() {
                let remedy = "`leasehold doctor --print-sql --role ROLE` prints the grants.";
                add(
                    Danger,
                    "rights-missing",
                    &format!("To serve entities, this role lacks {denied}. {remedy}"),
                );
            }
            #[cfg(feature = "postgres")]
            for table in self.tables_with_hidden_rows().await? {
                let remedy = "Give the role a policy with `USING (true)`, and no restrictive one.";
                let text = format!(
                    "Row security may hide rows of {table} from this role, so the work that needs them fails. {remedy}"
                );
                add(Danger, "row-security", &text);
            }
            if self.query("SELECT current_setting('fsync')", &[], Columns::get::<String>).await? == ["off"] {
                add(Danger, "fsync-off", "A crash of the machine may lose confirmed turns. Turn fsync on.");
            }
        }
        // A role without the rights has its finding already.
        for wait in waits::of_all_kinds(&*self.database).await.unwrap_or_default() {
            let (kind, minutes) = (&wait.kind, wait.of_turn.as_secs() / 60);
            if wait.of_turn > LONG_WAIT {
                let remedy = format!(
                    "Check that a replica serves it, in the group `{}`. `leasehold entity stuck` lists its keys.",
                    wait.group
                );
                add(
                    Warning,
                    "work-waits",
                    &format!("Work of the kind `{kind}` has waited for {minutes} minutes. {remedy}"),
                );
            }
        }
        Ok(findings)
    }
}
