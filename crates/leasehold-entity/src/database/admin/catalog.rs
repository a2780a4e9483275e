//! Queries PostgreSQL's catalog for `leasehold doctor`: missing rights, invalid indexes, replication and row
//! security.
//!
//! In these statements, `@` expands to the entities' schema. `to_regclass('@layout')` serves to find that
//! schema in the catalog.

use super::Tables;
use crate::database::{Fault, columns::Columns};

impl Tables<'_> {
    /// Lists the rights that the role needs to serve entities and does not have, such as `DELETE on message`.
    pub(crate) async fn missing_rights(&self) -> Result<Vec<String>, Fault> {
        const MISSING_RIGHTS: &str = "SELECT concat(string_agg(p, ', '), ' on ', t)
            FROM unnest('{state,alarm,receipt,assignment,owner,lease_store,message,suspect,history,history_floor,task_run}'::text[]) t,
                unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p
            WHERE NOT has_table_privilege(to_regclass('@' || t), p) GROUP BY t
            UNION SELECT concat('EXECUTE on ', proname) FROM pg_proc
            WHERE pronamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('@layout'))
                AND proname ~ '^(assign|(commit|append|read|due|count|sweep|mark)_.*)$' AND NOT has_function_privilege(oid, 'EXECUTE')
            ORDER BY 1";
        self.query(MISSING_RIGHTS, &[], Columns::get).await
    }

    /// Lists the indexes that cannot be used, as after a failed `CREATE INDEX CONCURRENTLY`.
    pub(crate) async fn invalid_indexes(&self) -> Result<Vec<String>, Fault> {
        const INVALID: &str = "SELECT indexrelid::regclass::text FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            WHERE NOT indisvalid AND relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('@layout')) ORDER BY 1";
        self.query(INVALID, &[], Columns::get).await
    }

    /// Finds the publications that include the table `owner` but omit others of its schema. Returns the
    /// `ALTER PUBLICATION` statements that add those.
    pub(crate) async fn missing_publications(&self) -> Result<Vec<String>, Fault> {
        const MISSING: &str = "SELECT format('ALTER PUBLICATION %I ADD TABLE %s', p.pubname, string_agg(c.oid::regclass::text, ', ' ORDER BY c.relname))
            FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid JOIN pg_class o ON o.oid = r.prrelid
                JOIN pg_namespace n ON n.oid = o.relnamespace JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind = 'r'
            WHERE o.oid = to_regclass('@owner') AND NOT EXISTS (
                SELECT FROM pg_publication_tables t WHERE t.pubname = p.pubname AND t.schemaname = n.nspname AND t.tablename = c.relname)
            GROUP BY p.pubname ORDER BY 1";
        self.query(MISSING, &[], Columns::get).await
    }

    /// Lists the tables whose replica identity was an index that has been dropped.
    pub(crate) async fn tables_without_replica_identity(&self) -> Result<Vec<String>, Fault> {
        const NO_REPLICA_IDENTITY: &str = "SELECT c.oid::regclass::text FROM pg_class c
            WHERE relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('@layout')) AND relreplident = 'i'
                AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisreplident) ORDER BY 1";
        self.query(NO_REPLICA_IDENTITY, &[], Columns::get).await
    }

    /// Lists the tables whose row security may hide rows from the role.
    #[cfg(feature = "postgres")]
    pub(crate) async fn tables_with_hidden_rows(&self) -> Result<Vec<String>, Fault> {
        static HIDDEN: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
            format!(
                "SELECT t::text FROM (SELECT to_regclass('@' || name) FROM unnest('{{message,suspect,history,history_floor}}'::text[]) name) tables(t)
                WHERE {} ORDER BY 1",
                leasehold_postgres::extension::may_hide_rows("t::oid")
            )
        });
        self.query(&HIDDEN, &[], Columns::get).await
    }

    /// Whether the server runs with `fsync = off`, and so can lose commits in a crash.
    pub(crate) async fn is_fsync_off(&self) -> Result<bool, Fault> {
        let setting: Vec<String> = self.query("SELECT current_setting('fsync')", &[], Columns::get).await?;
        Ok(setting == ["off"])
    }
}
