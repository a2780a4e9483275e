//! Tells whether row-level security may hide rows, which a read would take for missing ones.

const EQ: &str = "OPERATOR(pg_catalog.=)";

/// Returns an SQL condition that is true if row-level security may hide rows of a table from the current role. `table`
/// is an SQL expression for the table's OID.
///
/// The condition is false if row-level security does not apply to the role. It is also false if the role has a
/// `USING (true)` policy for each command that it needs, and no restrictive policy.
#[doc(hidden)]
#[must_use]
pub fn may_hide_rows(table: &str, is_read_only: bool) -> String {
    // Patterns of `polcmd`: the policies that apply, and those that are needed. `r` is SELECT, `w` UPDATE,
    // `d` DELETE, and `*` all commands.
    let (applies, needed) = if is_read_only { ("[*r]", "[*r]") } else { (".", "[*]|d.*r.*w") };
    format!(
        "pg_catalog.row_security_active({table}) AND (SELECT pg_catalog.bool_and(p.polpermissive) \
           AND pg_catalog.string_agg(p.polcmd::pg_catalog.text, '' ORDER BY p.polcmd) \
             FILTER (WHERE pg_catalog.pg_get_expr(p.polqual, p.polrelid) {EQ} 'true') OPERATOR(pg_catalog.~) '{needed}' \
         FROM pg_catalog.pg_policy p WHERE p.polrelid {EQ} {table} AND p.polcmd::pg_catalog.text OPERATOR(pg_catalog.~) '{applies}' \
           AND EXISTS (SELECT FROM pg_catalog.unnest(p.polroles) r WHERE r {EQ} '0' OR pg_catalog.pg_has_role(r, 'USAGE'))) IS NOT TRUE"
    )
}
