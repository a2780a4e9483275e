//! The statements for the [head](leasehold_core::internal::head) of a roster.
//!
//! The *place* of a labelled entry is a text that sorts as the waiters do: its rank, and then the number of
//! its creation. A *node* is the address and the queue in its label.

use super::{Builder, EQ, Effect, GE, GT, NE, NOW, PLUS, Statement, same_key, set_local};
use crate::channel::{ADDRESS_DIGITS, WAKE_UP_DIGIT};
use leasehold_core::internal::head::{FIELD_LEN, LABEL_PREFIX, WAKE_UP_PREFIX};
use tokio_postgres::types::Type;

/// Where the rank begins in a value, and where the node does. SQL counts from 1.
const RANK_START: usize = LABEL_PREFIX.len() + 1;
const NODE_START: usize = RANK_START + FIELD_LEN;

/// Returns the place of `e`, or null if it has no label or has expired.
fn place() -> String {
    format!(
        "(CASE WHEN pg_catalog.starts_with(e.value, '{LABEL_PREFIX}') AND e.expires_at {GT} {NOW} \
           THEN pg_catalog.textcat(pg_catalog.substr(e.value, {RANK_START}, {FIELD_LEN}), \
             pg_catalog.lpad(e.created::pg_catalog.text, 19, '0')) END COLLATE pg_catalog.\"C\")"
    )
}

fn node() -> String {
    format!("pg_catalog.substr(e.value, {NODE_START}, {})", 2 * FIELD_LEN)
}

impl Builder {
    pub(super) fn head(&self) -> Statement {
        let Self { table, fail_if_hidden, require_primary, columns, .. } = self;
        Statement::new(
            Effect::None,
            format!(
                "WITH line AS MATERIALIZED (SELECT e.name, e.item, e.value, e.version, e.expires_at, e.session, e.created, \
                     {place} AS place FROM {table} e WHERE e.collection {EQ} 'candidate' AND e.name {EQ} $1), \
                 cut AS MATERIALIZED (SELECT pg_catalog.min(e.place) AS place FROM line e WHERE e.place IS NOT NULL \
                   GROUP BY {node} ORDER BY 1 OFFSET $2 LIMIT 1) \
                 SELECT e.created, {columns}, e.name, e.item, (SELECT pg_catalog.substr(place, 1, {FIELD_LEN}) FROM cut), \
                   (SELECT pg_catalog.count(*) FROM line WHERE place {GE} (SELECT place FROM cut)) \
                 FROM line e WHERE (e.place {GE} (SELECT place FROM cut)) IS NOT TRUE AND e.expires_at {GT} {NOW} \
                   AND {require_primary} ORDER BY e.created {fail_if_hidden}",
                place = place(),
                node = node(),
            ),
            &[Type::TEXT, Type::INT8],
        )
    }

    pub(super) fn delete_and_wake(&self) -> Statement {
        let Self { table, class, .. } = self;
        // `line` has the nodes of the head, and the first node behind it. The statement still sees the rows
        // that it deletes, so it leaves them out by their items.
        //
        // The collection is a parameter. With a constant, and statistics from a time without waiters, the
        // planner would read the candidates of all leases.
        //
        // As for other changes, the lock of a channel shows whether anybody listens. Transactions that notify
        // commit one after another, so this one does not wait for the disk. An entry that a crash of the server
        // brings back expires by itself.
        Statement::new(
            Effect::Idempotent,
            format!(
                "WITH gone AS (DELETE FROM {table} e USING unnest($1, $2, $3, $4) AS a (collection, name, item, nodes) \
                   WHERE {is_leaver} AND {without_flush} AND {short_lock_timeout} \
                   RETURNING e.name, a.nodes, {place} AS place), \
                 roster AS (SELECT name, pg_catalog.max(nodes) AS nodes, pg_catalog.min(place) AS foremost FROM gone \
                   WHERE place IS NOT NULL AND nodes {GT} 0 GROUP BY name), \
                 line AS MATERIALIZED (SELECT r.*, n.* FROM roster r, LATERAL (SELECT node, pg_catalog.min(place) AS place, \
                       pg_catalog.row_number() OVER (ORDER BY pg_catalog.min(place)) AS position \
                     FROM (SELECT {node} AS node, {place} AS place FROM {table} e \
                       WHERE e.collection {EQ} 'candidate' AND e.name {EQ} r.name AND e.item {NE} ALL ($3) OFFSET 0) e \
                     WHERE place IS NOT NULL GROUP BY node ORDER BY 2 LIMIT r.nodes {PLUS} 1) n) \
                 SELECT pg_catalog.pg_notify(pg_catalog.concat($5, channel), \
                   pg_catalog.concat(E'message\\n{WAKE_UP_PREFIX}', pg_catalog.substr(node, 1, {FIELD_LEN}), E'\\n', \
                     pg_catalog.substr(node, {queue_start}), ' ', nodes)) \
                 FROM (SELECT node, nodes, pg_catalog.concat('{WAKE_UP_DIGIT}', pg_catalog.substr(node, 1, {ADDRESS_DIGITS})) AS channel \
                   FROM line l WHERE l.nodes {GE} l.position AND NOT EXISTS (SELECT FROM line behind \
                     WHERE behind.name {EQ} l.name AND behind.position {GT} l.nodes AND l.foremost {GT} behind.place) OFFSET 0) woken \
                 WHERE CASE WHEN channel OPERATOR(pg_catalog.~) '^[0-9]+$' \
                   THEN NOT pg_catalog.pg_try_advisory_xact_lock({class}, channel::pg_catalog.int4) END",
                is_leaver = same_key("a"),
                without_flush = set_local("synchronous_commit", "off"),
                short_lock_timeout = set_local("lock_timeout", "100"),
                place = place(),
                node = node(),
                queue_start = FIELD_LEN + 1,
            ),
            &[Type::TEXT_ARRAY, Type::TEXT_ARRAY, Type::TEXT_ARRAY, Type::INT8_ARRAY, Type::TEXT],
        )
    }
}
