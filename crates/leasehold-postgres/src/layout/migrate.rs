//! The migration of layout 1 to layout 2.
//!
//! Layout 1 was accessed through SQL functions, and layout 2 is a plain table of entries. The migration
//! refuses to run while a lease or a *gate* (a lock on a resource, held while a writer's command runs) is
//! held.

use super::{grants_sql, identifier, tables_sql};
use crate::{config::Schema, error::Fault};
use leasehold_core::{driver::DriverError, internal::format::still_held};
use leasehold_fence::postgres as fences;
use tokio_postgres::{Client, Row};

/// Switches to the owner of the old tables, so that it owns the new ones even if an administrator migrates.
/// Also pins the search path and lifts the statement timeout, until the transaction ends.
const PREPARE_TRANSACTION: &str = "SET LOCAL search_path = pg_catalog, pg_temp; \
    SET LOCAL statement_timeout = 0; \
    SELECT set_config('role', pg_get_userbyid(relowner), true) FROM pg_class WHERE oid = '@schema@.lease'::regclass";

/// Finds a lease that fails the consistency check of layout 1.
const FIND_CORRUPT: &str =
    "SELECT name, problem FROM @schema@.lease l, @schema@.problem(l) WHERE problem IS NOT NULL LIMIT 1";

/// Finds a held lease or gate. In layout 1 a gate was an advisory lock, and its command may outlive the
/// lease.
const FIND_HELD: &str = "\
    SELECT 'lease', name FROM @schema@.lease l WHERE (@schema@.standing(l, clock_timestamp())).replica IS NOT NULL \
    UNION ALL \
    SELECT 'the gate of resource', resource FROM @schema@.mark \
    WHERE substr(sha256(convert_to(concat_ws(' ', 'leasehold gate', (parse_ident('@schema@'))[1], \
            octet_length(convert_to(resource, 'UTF8')), resource, lease), 'UTF8')), 1, 8) \
        = ANY (ARRAY(SELECT oidsend(classid) || oidsend(objid) FROM pg_locks JOIN pg_database d ON d.oid = database \
            WHERE locktype = 'advisory' AND datname = current_database())) \
    LIMIT 1";

/// Lists each function of layout 1 with the roles that may call it. Those roles now need table privileges.
const LIST_GRANTS: &str = "SELECT proname::text, coalesce(rolname::text, 'public') \
    FROM pg_proc, aclexplode(proacl) LEFT JOIN pg_roles r ON r.oid = grantee \
    WHERE pronamespace = '@schema@'::regnamespace AND grantee <> proowner";

/// Converts the schema in the open transaction of `client`. The usual time limit of a request does not apply.
pub(super) async fn convert(client: &Client, schema: &Schema) -> Result<(), Fault> {
    let quoted = schema.quoted();
    let in_schema = |sql: &str| sql.replace("@schema@", &quoted);
    client.batch_execute(&in_schema(PREPARE_TRANSACTION)).await?;
    if let Some((name, problem)) = query_pairs(client, &in_schema(FIND_CORRUPT)).await?.pop() {
        return Err(DriverError::corrupt(format!("table lease, row {name:?}"), problem).into());
    }

    // The first check runs without the table lock, which would block the renewals of a holder. The second
    // finds what was acquired before the lock was granted.
    check_nothing_held(client, &in_schema(FIND_HELD)).await?;
    client.batch_execute(&in_schema("LOCK TABLE @schema@.lease")).await?;
    check_nothing_held(client, &in_schema(FIND_HELD)).await?;

    let schema_identifier = identifier(schema)?;
    let mut sql = in_schema("DROP TABLE @schema@.layout;\n") + &tables_sql(schema);
    sql += &in_schema(include_str!("migrate.sql"));
    sql += &fences::marks_sql(&schema_identifier);

    // Each role gets the privileges that correspond to the old functions it could call: `acquire` stands for
    // write access, `look` for read access, and `guard` and `fenced` for fenced writes.
    for (function, role) in query_pairs(client, &in_schema(LIST_GRANTS)).await? {
        let to_role = format!("TO \"{}\";\n", role.replace('"', "\"\""));
        match &*function {
            "acquire" => sql += &grants_sql(schema, &role)?,
            "look" => sql += &format!("GRANT SELECT ON {quoted}.layout, {quoted}.entry {to_role}"),
            "guard" => {
                sql += &format!("GRANT EXECUTE ON FUNCTION {quoted}.guard, {quoted}.guard_table {to_role}");
            }
            "fenced" => sql += &fences::mark_grants_sql(&schema_identifier, &role),
            _ => {}
        }
    }
    Ok(client.batch_execute(&sql).await?)
}

async fn check_nothing_held(client: &Client, sql: &str) -> Result<(), Fault> {
    match query_pairs(client, sql).await?.pop() {
        Some((kind, name)) => Err(still_held(format_args!("{kind} {name:?}")).into()),
        None => Ok(()),
    }
}

/// Runs a query that returns two text columns.
async fn query_pairs(client: &Client, sql: &str) -> Result<Vec<(String, String)>, Fault> {
    let pair = |row: &Row| Ok((row.try_get(0)?, row.try_get(1)?));
    client.query_typed(sql, &[]).await?.iter().map(pair).collect()
}
