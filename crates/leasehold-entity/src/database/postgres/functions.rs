//! Builds the script that installs the functions of the folder `sql`, and the statements that call them.
//!
//! Each call is guarded by a check that no table is still being restored, and that row security hides no
//! rows. The *cheap* check passes only unmodified tables. The *thorough* one is its fallback.

use super::{
    config_error, history,
    locks::{Access, LockCheck},
    messages,
    revision::{INFERRED_REVISION, STORED_REVISION},
};
use crate::{StorageError, database::Revision};
use leasehold_fence::postgres::{Installer, Scope};
use leasehold_postgres::{
    Schema,
    extension::{FLUSH, Query, may_hide_rows},
};
use tokio_postgres::types::Type;

/// The settings of each function that searches a table. `idioms.sql` says why.
const FUNCTION_SETTINGS: &str = "SET search_path = pg_catalog, pg_temp \
    SET plan_cache_mode = force_generic_plan SET jit = off \
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET enable_sort = off \
    SET enable_incremental_sort = off";
/// The settings of writes. They enable warnings, because only a warning shows that a commit has stopped
/// waiting for a standby.
const WRITE_SETTINGS: &str = "set_config('client_min_messages', 'warning', true)";
/// The settings of reads. They turn `row_security` off unless the check has found it active. A read then
/// fails, rather than missing rows, if a policy is added while it waits for the table. Writes cannot turn it
/// off, because the user's triggers may rely on policies. The lock timeout is the same as for commits;
/// `commits.sql` explains it.
const READ_SETTINGS: &str =
    "set_config('row_security', @has_policies@::text, true), set_config('lock_timeout', '500ms', true)";
/// The settings of sweeps. They share their session with the searches, so they must not wait long for a lock.
const SWEEP_SETTINGS: &str = "set_config('lock_timeout', '500ms', true)";

/// The name of the entities' schema. They need their own, because a store of leases refuses a schema that has
/// other tables.
pub(crate) fn schema_of(lease_schema: &Schema) -> String {
    format!("{lease_schema}_entity")
}

/// The script that creates or upgrades the entities' schema. `lease_schema` names the schema of the lease
/// store.
pub(crate) fn install_sql(lease_schema: &str) -> Result<String, StorageError> {
    let name = schema_of(&Schema::new(lease_schema).map_err(config_error)?);
    let parts = [
        include_str!("sql/tables.sql"),
        include_str!("sql/idioms.sql"),
        include_str!("sql/commits.sql"),
        include_str!("sql/reads.sql"),
        include_str!("sql/searches.sql"),
        include_str!("sql/upkeep.sql"),
        include_str!("sql/retention.sql"),
        include_str!("sql/sending.sql"),
        include_str!("sql/upgrade.sql"),
    ];
    // The functions run with the rights of their caller, so a role that could call any of them may call the new ones.
    let installer = Installer { script: parts.join("\n"), model_table: "owner", scope: Scope::WholeSchema };
    let sql = include_str!("sql/install.sql")
        .replace("@installer@", &installer.block())
        .replace("@inferred revision@", &INFERRED_REVISION.replace('@', "@schema@."))
        .replace("@stored revision@", &STORED_REVISION.replace('@', "@schema@."))
        .replace("@revision@", &Revision::CURRENT.0.to_string())
        .replace("@settings@", FUNCTION_SETTINGS)
        .replace("@schema@", &format!("\"{name}\""))
        .replace("@name@", &name);
    Ok(sql)
}

/// The tables that are checked before every call. A statement may add others.
const CORE_TABLES: [&str; 5] = ["state", "receipt", "alarm", "owner", "assignment"];
const MESSAGES: &[&str] = &["message"];
const HISTORIES: &[&str] = &["history", "history_floor"];

// Parameter lists shared by several functions, as declared in SQL. A call passes its values in this order.
// Arrays with the same prefix are parallel: in `BATCH`, `s_` is for states, `a_` for alarms and `r_` for
// receipts.
const BATCH: &str =
    "sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
    s_part bigint[], s_key text[], s_version bigint[], s_state text[],
    a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
    r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[]";
const UNUSED: &str = "p_id text[], p_replies text[]";
const KEYS: &str = "tables text[], kinds text[], keys text[], ids text[]";
const ALLOWANCES: &str = "allowances bigint[]";
const PAGES: &str = "p_position bigint[], p_slot bigint[]";
const PAGE_LIMITS: &str = "running bigint[], most_rows bigint, most_bytes bigint";
const SHARDS: &str = "of_kind text, shard_count bigint, shards bigint[]";
const LIMIT: &str = "most bigint";

// Parameter lists of individual functions.
const SINGLE_CALL: &str =
    "sender text, of_kind text, of_lease text, its_fence bigint, previous bigint, number bigint,
    of_key text, new_version bigint, new_state text, its_id text, its_reply text, millis bigint";
const TASKS: &str = "t_position bigint[], t_task text[], t_most bigint[]";
const MARKS: &str = "m_kind text[], m_work text[], m_crashes bigint[], m_interruptions bigint[]";
const GROUP: &str = "of_kind text, to_group text, leases text[], replacing text";
const MAILBOXES: &str =
    "after_slot bigint, after_key text, except_keys text[], running bigint[], full_keys text[]";
const KNOWN_TASKS: &str = "running bigint[], except_tasks text[], e_task text[], e_key text[]";
const EXPIRIES: &str =
    "of_kind text, keep_millis bigint, shortens boolean, from_key text, from_sequence bigint";

// A *part* is the writes of one shard or checkpoint in a batch. These queries select the positions of the
// unwritten parts from the result of a commit function.
const UNWRITTEN_IN_BATCH: &str = "SELECT at_position FROM committed";
const UNWRITTEN_IN_CALL: &str = "SELECT 1::bigint FROM committed WHERE commit_call IS NULL";

/// Each function's index among the prepared statements of its session. The indexes of one session must be
/// distinct, and below [`FUNCTIONS_PER_SESSION`].
mod cache_index {
    /// The indexes of a function's two variants.
    pub(super) struct Pair {
        pub(super) plain: usize,
        pub(super) with_history: usize,
    }

    // The session for commits.
    pub(super) const COMMIT: Pair = Pair { plain: 0, with_history: 5 };
    pub(super) const COMMIT_MESSAGES: Pair = Pair { plain: 1, with_history: 6 };
    pub(super) const COMMIT_CALL: Pair = Pair { plain: 2, with_history: 7 };

    // The session for reads.
    pub(super) const READ: Pair = Pair { plain: 0, with_history: 5 };
    pub(super) const READ_MESSAGES: Pair = Pair { plain: 1, with_history: 6 };
    pub(super) const MARK: usize = 4;

    // The background session.
    pub(super) const DUE_ALARMS: usize = 0;
    pub(super) const CORRECT_EXPIRIES: usize = 1;
    pub(super) const DUE_MESSAGES: usize = 2;
    pub(super) const COUNT_MESSAGES: usize = 3;
    pub(super) const DUE_TASKS: usize = 4;
    pub(super) const SWEEP_RECEIPTS: usize = 5;
    pub(super) const SWEEP_HISTORY: usize = 6;
}

/// The statements that call the installed functions.
pub(super) struct Functions {
    // These functions run on the session for commits.
    pub(super) commit: Variants,
    pub(super) commit_messages: Variants,
    pub(super) commit_call: Variants,
    // These functions run on the session for reads.
    pub(super) read: Variants,
    pub(super) read_messages: Variants,
    pub(super) mark: Function,
    // The remaining functions run on the background session.
    pub(super) assign: Function,
    pub(super) due_alarms: Function,
    pub(super) sweep_receipts: Function,
    pub(super) sweep_history: Function,
    pub(super) due_messages: Function,
    pub(super) count_messages: Function,
    pub(super) due_tasks: Function,
    pub(super) correct_expiries: Function,
}

impl Functions {
    pub(super) fn new(schema: &str) -> Self {
        // These settings are for the functions that do not have their commit flushed by themselves.
        let flushed_write_settings = format!("{WRITE_SETTINGS}, {FLUSH}");
        let statement = |setting| {
            move |name, tables: &[&'static str], arguments: &[&str]| {
                Statement::new(schema, name, setting, tables, &arguments.join(","))
            }
        };
        let write = statement(WRITE_SETTINGS);
        let flushed_write = statement(&flushed_write_settings);
        let read = statement(READ_SETTINGS);
        let sweep = statement(SWEEP_SETTINGS);
        // `sweep_expired` also takes the table to sweep, which is passed as a literal.
        let sweep_receipts = Statement {
            call: format!("SELECT * FROM \"{schema}\".sweep_expired('\"{schema}\".receipt', $1)"),
            ..sweep("sweep_expired", &[], &[LIMIT])
        };
        Self {
            commit: write("commit_batch", &[], &[BATCH, UNUSED])
                .commit_variants(cache_index::COMMIT, UNWRITTEN_IN_BATCH),
            commit_messages: write("commit_messages", MESSAGES, &[BATCH, messages::COMMIT, UNUSED])
                .commit_variants(cache_index::COMMIT_MESSAGES, UNWRITTEN_IN_BATCH),
            commit_call: write("commit_call", &[], &[SINGLE_CALL])
                .commit_variants(cache_index::COMMIT_CALL, UNWRITTEN_IN_CALL),

            read: read("read_batch", &[], &[KEYS, ALLOWANCES]).read_variants(cache_index::READ),
            read_messages: read(
                "read_due_messages",
                MESSAGES,
                &[KEYS, ALLOWANCES, PAGES, TASKS, PAGE_LIMITS],
            )
            .read_variants(cache_index::READ_MESSAGES),
            mark: write("mark_suspects", &["suspect"], &[MARKS]).prepared(cache_index::MARK),

            assign: flushed_write("assign", &[], &[GROUP]).checked(None),
            due_alarms: read("due_alarms", &[], &[SHARDS, "except_keys text[]", LIMIT])
                .prepared(cache_index::DUE_ALARMS),
            due_messages: read("due_messages", MESSAGES, &[SHARDS, MAILBOXES, LIMIT])
                .prepared(cache_index::DUE_MESSAGES),
            count_messages: read("count_messages", MESSAGES, &["of_kind text, most_of_key bigint", LIMIT])
                .prepared(cache_index::COUNT_MESSAGES),
            due_tasks: read("due_tasks", MESSAGES, &[SHARDS, KNOWN_TASKS, LIMIT])
                .prepared(cache_index::DUE_TASKS),
            sweep_receipts: sweep_receipts.prepared(cache_index::SWEEP_RECEIPTS),
            sweep_history: sweep("sweep_history", HISTORIES, &[LIMIT]).prepared(cache_index::SWEEP_HISTORY),
            correct_expiries: flushed_write("correct_expiries", HISTORIES, &[EXPIRIES, LIMIT])
                .prepared(cache_index::CORRECT_EXPIRIES),
        }
    }
}

/// A function with and without the check of the history tables. Only a request that concerns a history checks
/// those tables, so a problem with them does not fail other requests. For a commit, `with_history` also
/// appends the new entries.
pub(super) struct Variants {
    pub(super) plain: Function,
    pub(super) with_history: Function,
}

/// The call of a function, behind each of the two checks.
pub(super) struct Function {
    pub(super) cheap: Query,
    pub(super) thorough: Query,
    /// The call behind the thorough check, for a session that keeps other functions prepared.
    pub(super) unprepared: Query,
    /// The check for locks on the function's tables. `None` if it uses only the tables that all requests
    /// need.
    pub(super) locks: Option<LockCheck>,
}

/// A session keeps 16 prepared statements, and each function needs two: one for each check.
const FUNCTIONS_PER_SESSION: usize = 8;

/// Adds a parameter to `types` for each of the declared arguments, and returns them as `name => $1, …`.
fn add_parameters(arguments: &str, types: &mut Vec<Type>) -> String {
    let mut named = Vec::new();
    for argument in arguments.split(',') {
        let (name, type_name) = argument.trim().split_once(' ').expect("an argument has a name and a type");
        types.push(match type_name {
            "text" => Type::TEXT,
            "text[]" => Type::TEXT_ARRAY,
            "bigint" => Type::INT8,
            "bigint[]" => Type::INT8_ARRAY,
            "boolean" => Type::BOOL,
            "boolean[]" => Type::BOOL_ARRAY,
            other => unreachable!("no function takes a {other}"),
        });
        named.push(format!("{name} => ${}", types.len()));
    }
    named.join(", ")
}

/// The call of a function, without the checks.
struct Statement<'a> {
    schema: &'a str,
    name: &'static str,
    call: String,
    /// The `set_config` calls that run before the function.
    setting: &'a str,
    /// The tables to check: [`CORE_TABLES`], followed by the function's extra ones.
    tables: Vec<&'static str>,
    types: Vec<Type>,
}

impl<'a> Statement<'a> {
    fn new(
        schema: &'a str,
        name: &'static str,
        setting: &'a str,
        tables: &[&'static str],
        arguments: &str,
    ) -> Self {
        let mut types = Vec::new();
        let call = format!("SELECT * FROM \"{schema}\".{name}({})", add_parameters(arguments, &mut types));
        Self { schema, name, call, setting, tables: [&CORE_TABLES, tables].concat(), types }
    }

    /// Adds the checks, and has the session keep the statements prepared at `index`.
    fn prepared(&self, index: usize) -> Function {
        self.checked(Some(index))
    }

    /// Builds both variants of a function that reads.
    fn read_variants(mut self, indexes: cache_index::Pair) -> Variants {
        let plain = self.prepared(indexes.plain);
        self.tables.extend(HISTORIES);
        Variants { plain, with_history: self.prepared(indexes.with_history) }
    }

    /// Builds both variants of a function that commits. With a history, `append_history` follows the
    /// function. `unwritten` selects the positions of the unwritten parts, whose entries must not be
    /// appended.
    fn commit_variants(mut self, indexes: cache_index::Pair, unwritten: &str) -> Variants {
        let plain = self.prepared(indexes.plain);
        let entries = add_parameters(history::APPEND, &mut self.types);
        self.tables.push("history");
        self.call = format!(
            "WITH committed AS MATERIALIZED ({}) \
             SELECT committed.* FROM \"{}\".append_history(unwritten => ARRAY({unwritten}), \
             {entries}) LEFT JOIN committed ON true",
            self.call, self.schema
        );
        Variants { plain, with_history: self.prepared(indexes.with_history) }
    }

    /// Wraps the call in each of the two checks. Without an index, the statements are not prepared.
    fn checked(&self, index: Option<usize>) -> Function {
        let tables: Vec<_> = self.tables.iter().map(|table| format!("\"{}\".{table}", self.schema)).collect();
        let cheap = self.guarded_sql(&cheap_check(&tables), "false");
        let thorough = self.guarded_sql(&thorough_check(&tables), "bool_or(row_security_active(t))");
        let access = if self.setting == READ_SETTINGS { Access::Read } else { Access::Write };
        let extra_tables = &tables[CORE_TABLES.len()..];
        Function {
            locks: LockCheck::new(extra_tables, access),
            cheap: Query::new(cheap, &self.types, index.map(|index| index + FUNCTIONS_PER_SESSION)),
            thorough: Query::new(thorough.clone(), &self.types, index),
            unprepared: Query::new(thorough, &self.types, None),
        }
    }

    /// A statement that calls the function only if `check` names no table as `unfinished` or `hidden`. It has
    /// at least one row. `has_policies` is the expression for whether row security applies to any of the
    /// tables.
    fn guarded_sql(&self, check: &str, has_policies: &str) -> String {
        let Self { name, call, .. } = self;
        let setting = self.setting.replace("@has_policies@", has_policies);
        // `OFFSET 0` keeps the planner from calling the function before the check.
        format!(
            "SELECT /* {name}() */ f.*, g.unfinished, g.hidden, now() AS began \
             FROM (SELECT {setting}, {check}) g LEFT JOIN LATERAL \
             ({call} WHERE g.unfinished IS NULL AND g.hidden IS NULL OFFSET 0) f ON true"
        )
    }
}

/// Passes only if the tables are as they were installed. Otherwise `unfinished` is the empty string, which
/// triggers the thorough check.
fn cheap_check(tables: &[String]) -> String {
    let is_plain = |table| {
        format!(
            "to_regclass('{table}_pkey') IS NOT NULL AND NOT row_security_active('{table}'::regclass::oid)"
        )
    };
    let are_plain = tables.iter().map(is_plain).collect::<Vec<_>>().join(" AND ");
    format!("CASE WHEN NOT ({are_plain}) THEN '' END AS unfinished, NULL::text AS hidden OFFSET 0")
}

/// Names a table without a unique index as `unfinished`, and one whose policies may hide rows as `hidden`.
fn thorough_check(tables: &[String]) -> String {
    format!(
        "min(t::text) FILTER (WHERE to_regclass(t::text || '_pkey') IS NULL \
           AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t AND indisunique)) AS unfinished, \
         min(t::text) FILTER (WHERE {}) AS hidden FROM unnest(ARRAY['{}']::regclass[]) t",
        may_hide_rows("t::oid"),
        tables.join("', '")
    )
}

#[test]
fn a_change_of_the_sql_raises_the_revision() {
    crate::database::revision::assert_describes(&install_sql("leasehold").unwrap(), (4, 2_073_901_345));
}
