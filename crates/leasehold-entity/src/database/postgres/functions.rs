//! The functions in `sql`: their installation, and the statements that call them.

use super::{NUMBERS, TEXTS, history, invalid, messages};
use crate::{StorageError, database::IS_CURRENT};
use leasehold_postgres::{
    Schema,
    extension::{Query, may_hide_rows},
};
use std::ops::RangeInclusive;
use tokio_postgres::types::Type;

/// Plans are kept, so none may depend on a table that is still small.
const SETTINGS: &str = "SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off \
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET enable_sort = off";
/// Only a warning shows that a commit has stopped waiting for a standby.
const FOR_WRITES: &str = "set_config('client_min_messages', 'warning', true)";
/// A policy that is added while a read waits for the table then makes it fail. Writes cannot have this, because the user's
/// triggers may rely on policies. The time limit is that of commits, for the reason that `commits.sql` gives.
const FOR_READS: &str =
    "set_config('row_security', @has_policies@::text, true), set_config('lock_timeout', '500ms', true)";

/// The tables have a schema of their own, because a store of leases refuses one that has other tables.
pub(crate) fn schema_of(leases: &Schema) -> String {
    format!("{leases}_entity")
}

pub(crate) fn install_sql(leases: &str) -> Result<String, StorageError> {
    let name = schema_of(&Schema::new(leases).map_err(invalid)?);
    let parts = [
        include_str!("sql/tables.sql"),
        include_str!("sql/commits.sql"),
        include_str!("sql/reads.sql"),
        include_str!("sql/searches.sql"),
        include_str!("sql/upkeep.sql"),
        include_str!("sql/sending.sql"),
        include_str!("sql/upgrade.sql"),
    ];
    let sql = include_str!("sql/install.sql").replace("@parts@", &parts.join("\n"));
    let sql =
        sql.replace("@is current@", &IS_CURRENT.replace('@', "@schema@.")).replace("@settings@", SETTINGS);
    Ok(sql.replace("@schema@", &format!("\"{name}\"")).replace("@name@", &name))
}

pub(super) struct Functions {
    // On the session for commits. The earlier ones are those of release 0.1.5.
    pub(super) commit: Commit,
    pub(super) commit_messages: Commit,
    pub(super) commit_call: Commit,
    pub(super) earlier_commit: Commit,
    pub(super) earlier_commit_messages: Commit,
    // On the session for reads.
    pub(super) read: Function,
    pub(super) read_messages: Function,
    pub(super) earlier_read: Function,
    pub(super) earlier_read_messages: Function,
    pub(super) mark: Function,
    // In the background.
    pub(super) assign: Function,
    pub(super) due_alarms: Function,
    pub(super) sweep: Function,
    pub(super) due_messages: Function,
    pub(super) count_messages: Function,
    pub(super) due_tasks: Function,
}

impl Functions {
    pub(super) fn new(schema: &str) -> Self {
        const TEXT: Type = Type::TEXT;
        const NUMBER: Type = Type::INT8;
        let writes =
            |name, place, types: &[&[Type]]| Function::new(schema, name, place, FOR_WRITES, &types.concat());
        let reads = |name, place, types: &[&[Type]]| {
            Function::new(schema, name, Some(place), FOR_READS, &types.concat())
        };
        let commits = |name, place, unwritten: Option<&str>, types: &[&[Type]]| Commit {
            plain: writes(name, Some(place), types),
            with_history: unwritten
                .map(|unwritten| Function::with_history(schema, name, place + 5, unwritten, &types.concat())),
        };
        let of_batch = Some("SELECT at_position FROM committed");
        let commit: [&[Type]; 4] = [
            &[TEXT, TEXTS, TEXTS, NUMBERS, NUMBERS, NUMBERS],
            &[NUMBERS, TEXTS, NUMBERS, TEXTS],
            &[NUMBERS, TEXTS, NUMBERS, NUMBERS, NUMBERS],
            &[NUMBERS, TEXTS, TEXTS, TEXTS, NUMBERS],
        ];
        let packs: &[&[Type]] = &[&[TEXTS, TEXTS]];
        let shards: &[Type] = &[TEXT, NUMBER, NUMBERS];
        Self {
            commit: commits("commit_batch", 0, of_batch, &[&commit[..], packs].concat()),
            commit_messages: commits(
                "commit_messages",
                1,
                of_batch,
                &[&commit[..], &messages::COMMIT, packs].concat(),
            ),
            earlier_commit: commits("commit_batch", 3, None, &commit),
            earlier_commit_messages: commits(
                "commit_messages",
                4,
                None,
                &[commit, messages::COMMIT].concat(),
            ),
            commit_call: commits(
                "commit_call",
                2,
                Some("SELECT 1::bigint FROM committed WHERE commit_call IS NULL"),
                &[&[TEXT; 3], &[NUMBER; 3], &[TEXT, NUMBER, TEXT], &[TEXT, TEXT, NUMBER]],
            ),
            read: reads("read_batch", 0, &[&[TEXTS; 4], &[NUMBERS]]),
            read_messages: reads(
                "read_due_messages",
                1,
                &[&[TEXTS; 4], &[NUMBERS; 4], &[TEXTS, NUMBERS, NUMBERS, NUMBER, NUMBER]],
            ),
            earlier_read: reads("read_batch", 2, &[&[TEXTS; 4]]),
            earlier_read_messages: reads("read_messages", 3, &[&[TEXTS; 4], &[NUMBERS; 4], &[NUMBER; 2]]),
            mark: writes("mark_suspects", Some(4), &[&[TEXTS, TEXTS, NUMBERS, NUMBERS]]),
            assign: writes("assign", None, &[&[TEXT, TEXT, TEXTS, TEXT]]),
            due_alarms: reads("due_alarms", 0, &[shards, &[TEXTS, NUMBER]]),
            sweep: writes("sweep_receipts", Some(1), &[&[NUMBER]]),
            due_messages: reads("due_messages", 2, &[shards, &[NUMBER, TEXT, TEXTS, NUMBERS, TEXTS, NUMBER]]),
            count_messages: reads("count_messages", 3, &[&[TEXT, NUMBER, NUMBER]]),
            due_tasks: reads("due_tasks", 4, &[shards, &[NUMBERS, TEXTS, TEXTS, TEXTS, NUMBER]]),
        }
    }
}

pub(super) struct Commit {
    pub(super) plain: Function,
    /// The functions of release 0.1.5 have none.
    pub(super) with_history: Option<Function>,
}

/// The call of a function, behind each of the two checks.
pub(super) struct Function {
    pub(super) cheap: Query,
    pub(super) thorough: Query,
}

/// A function's place is below this, and differs from that of the session's other functions.
const PLACES: usize = 8;

fn parameters(numbers: RangeInclusive<usize>) -> String {
    numbers.map(|number| format!("${number}")).collect::<Vec<_>>().join(", ")
}

impl Function {
    fn new(schema: &str, name: &str, place: Option<usize>, setting: &str, types: &[Type]) -> Self {
        let call = format!("SELECT * FROM \"{schema}\".{name}({})", parameters(1..=types.len()));
        Self::checked(schema, name, &call, place, setting, types)
    }

    /// Calls a function that commits, and then `append_history`. `unwritten` selects the positions of the parts that are left out.
    fn with_history(schema: &str, name: &str, place: usize, unwritten: &str, types: &[Type]) -> Self {
        let (own, types) = (types.len(), [types, &history::APPEND].concat());
        let call = format!(
            "WITH committed AS MATERIALIZED (SELECT * FROM \"{schema}\".{name}({})) \
             SELECT committed.* FROM \"{schema}\".append_history(ARRAY({unwritten}), {}) LEFT JOIN committed ON true",
            parameters(1..=own),
            parameters(own + 1..=types.len())
        );
        Self::checked(schema, name, &call, Some(place), FOR_WRITES, &types)
    }

    fn checked(
        schema: &str,
        name: &str,
        call: &str,
        place: Option<usize>,
        setting: &str,
        types: &[Type],
    ) -> Self {
        let tables = ["state", "receipt", "alarm", "owner", "assignment"]
            .into_iter()
            .chain((name.ends_with("_messages") || name.ends_with("_tasks")).then_some("message"))
            .chain(call.contains(".append_history(").then_some("history"));
        let tables: Vec<_> = tables.map(|table| format!("\"{schema}\".{table}")).collect();
        let query = |check: String, has_policies, place| {
            let setting = setting.replace("@has_policies@", has_policies);
            let sql = format!(
                "SELECT /* {name}() */ f.*, g.unfinished, g.hidden, now() AS began FROM (SELECT {setting}, {check}) g LEFT JOIN LATERAL \
                 ({call} WHERE g.unfinished IS NULL AND g.hidden IS NULL OFFSET 0) f ON true"
            );
            Query::new(sql, types, place)
        };
        let is_plain = |table| {
            format!(
                "to_regclass('{table}_pkey') IS NOT NULL AND NOT row_security_active('{table}'::regclass::oid)"
            )
        };
        let are_plain = tables.iter().map(is_plain).collect::<Vec<_>>().join(" AND ");
        let cheap =
            format!("CASE WHEN NOT ({are_plain}) THEN '' END AS unfinished, NULL::text AS hidden OFFSET 0");
        let thorough = format!(
            "min(t::text) FILTER (WHERE to_regclass(t::text || '_pkey') IS NULL \
               AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t AND indisunique)) AS unfinished, \
             min(t::text) FILTER (WHERE {}) AS hidden FROM unnest(ARRAY['{}']::regclass[]) t",
            may_hide_rows("t::oid"),
            tables.join("', '")
        );
        Self {
            cheap: query(cheap, "false", place.map(|place| place + PLACES)),
            thorough: query(thorough, "bool_or(row_security_active(t))", place),
        }
    }
}
