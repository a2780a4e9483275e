//! Finds server settings that endanger leases.

use crate::{
    error::Fault, layout::lagging_sequence, pool::Pool, pooler::POOLER_NOTICE, statements::Statements,
};
use leasehold_core::{Finding, Severity, driver::DriverError};
use std::{collections::HashMap, fmt::Write};

/// The settings that are checked.
const SETTINGS_SQL: &str = "SELECT s.name, s.setting FROM pg_catalog.pg_settings s WHERE s.name OPERATOR(pg_catalog.=) ANY ('{\
    fsync, synchronous_commit, full_page_writes, synchronous_standby_names, default_transaction_read_only, \
    idle_session_timeout, statement_timeout, max_connections, superuser_reserved_connections, server_encoding, \
    transaction_timeout}'::pg_catalog.text[])";

/// The server's state, in the same form as settings.
const STATE_SQL: &str = "SELECT 'recovery', pg_catalog.pg_is_in_recovery()::pg_catalog.text UNION ALL \
    SELECT 'clients', pg_catalog.count(*)::pg_catalog.text FROM pg_catalog.pg_stat_activity WHERE datid IS NOT NULL UNION ALL \
    SELECT 'sees-all', pg_catalog.pg_has_role('pg_read_all_stats', 'USAGE')::pg_catalog.text UNION ALL \
    SELECT 'standbys', pg_catalog.count(*)::pg_catalog.text FROM pg_catalog.pg_stat_replication";

/// Returns up to two rows:
///
/// - `notify-queue`: how full the notification queue is, in percent;
/// - `oldest-transaction`: the age of the oldest open transaction in seconds, then a description of its
///   session.
///
/// A role without `pg_read_all_stats` sees only the pid of other users' sessions, and so misses their
/// transactions.
const NOTIFY_QUEUE_SQL: &str = "SELECT 'notify-queue', (100 OPERATOR(pg_catalog.*) pg_catalog.pg_notification_queue_usage())::pg_catalog.int4::pg_catalog.text \
    UNION ALL (SELECT 'oldest-transaction', pg_catalog.format('%s process %s of user %s in database %s', \
      EXTRACT(epoch FROM pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.xact_start)::pg_catalog.int8, a.pid, a.usename, a.datname) \
      FROM pg_catalog.pg_stat_activity a WHERE a.xact_start IS NOT NULL AND a.backend_type OPERATOR(pg_catalog.=) 'client backend' \
        AND a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid() ORDER BY a.xact_start LIMIT 1)";

/// The warning threshold for the usage of the notification queue. PostgreSQL uses the same one.
const QUEUE_WARNING_PERCENT: i64 = 50;
/// A transaction at least this old is reported. It delays the vacuum of its database, while each renewal
/// leaves a dead row.
const OLD_TRANSACTION_SECS: i64 = 3_600;
/// A statement or transaction timeout below this is reported, because it may cancel renewals.
const MIN_STATEMENT_TIMEOUT_MS: i64 = 1_000;
/// An idle timeout below this is reported, because listening connections are only used once a second.
const MIN_IDLE_TIMEOUT_MS: i64 = 2_000;
/// The warning threshold for the share of the server's connections that are in use.
const CONNECTIONS_WARNING_PERCENT: i64 = 90;

/// The server's settings and state by name, as the query in [`diagnose`] returns them.
type Facts = HashMap<String, String>;

/// Returns the settings and conditions that endanger leases, the worst first.
pub(crate) async fn diagnose(pool: &Pool) -> Result<Vec<Finding>, DriverError> {
    let mut facts = HashMap::new();
    let sequence =
        format!("SELECT 'lagging-sequence', ids {}", lagging_sequence(pool.server.config.schema()));
    let sql =
        format!("{SETTINGS_SQL} UNION ALL {STATE_SQL} UNION ALL {NOTIFY_QUEUE_SQL} UNION ALL {sequence}");
    for row in pool.query(pool.renewal_slot(), &Statements::read(sql), &[]).await?.rows {
        let name: String = row.try_get(0).map_err(Fault::from)?;
        let value: Option<String> = row.try_get(1).map_err(Fault::from)?;
        facts.insert(name, value.unwrap_or_default());
    }

    let mut findings = check_facts(&facts);
    match has_transaction_pooler(pool).await {
        Ok(false) => {}
        Ok(true) => findings.push(Finding {
            severity: Severity::Warning,
            code: "pooler",
            text: format!("{}.", capitalize(POOLER_NOTICE)),
        }),
        // The check needs further connections. Its failure must not hide the other findings, which may show
        // that the server has none left.
        Err(error) => {
            // The code `blind` marks a check that could not be made.
            let text = format!("The mode of the pooler was not checked: {}.", error.kind());
            findings.push(Finding { severity: Severity::Info, code: "blind", text });
        }
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Whether a pooler switches sessions between transactions. Unless the connection is direct, this opens up to
/// two more, and records a detected pooler in `pool.server`.
async fn has_transaction_pooler(pool: &Pool) -> Result<bool, DriverError> {
    let connection = pool.renewal_slot().connection(&pool.server).await?;
    if connection.is_direct() {
        return Ok(false);
    }
    // The check needs a connection that no other request uses meanwhile.
    let connection = pool.server.connect().await?;
    Ok(!pool.server.is_one_session(&connection).await?)
}

fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}

fn fact<'a>(facts: &'a Facts, name: &str) -> Option<&'a str> {
    facts.get(name).map(String::as_str)
}

fn number(facts: &Facts, name: &str) -> Option<i64> {
    fact(facts, name)?.parse().ok()
}

fn check_facts(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    check_writable(facts, &mut findings);
    check_sequence(facts, &mut findings);
    check_durability(facts, &mut findings);
    check_replication(facts, &mut findings);
    check_encoding(facts, &mut findings);
    check_timeouts(facts, &mut findings);
    check_open_transactions(facts, &mut findings);
    check_connections(facts, &mut findings);
    findings
}

fn check_writable(facts: &Facts, findings: &mut Vec<Finding>) {
    if fact(facts, "recovery") == Some("true") {
        let text = "This server is a standby, which accepts no writes. Use the address of the primary, or \
                    list all hosts in one address.";
        findings.push(Finding { severity: Severity::Danger, code: "standby", text: text.to_owned() });
    }
    if fact(facts, "default_transaction_read_only") == Some("on") {
        let text = "default_transaction_read_only is on for this user, so no lease can be acquired. Turn it off for \
                    the user or the database.";
        findings.push(Finding { severity: Severity::Danger, code: "read-only", text: text.to_owned() });
    }
}

fn check_sequence(facts: &Facts, findings: &mut Vec<Finding>) {
    if let Some(sequence) = fact(facts, "lagging-sequence") {
        let text = format!(
            "The sequence {sequence} is behind its table, as after logical replication, so new candidates and messages \
             overtake earlier ones. Run `leasehold doctor --migrate --store URL` as its owner."
        );
        findings.push(Finding { severity: Severity::Warning, code: "sequence-behind", text });
    }
}

fn check_durability(facts: &Facts, findings: &mut Vec<Finding>) {
    if fact(facts, "fsync") == Some("off") {
        let text = "fsync is off. A crash of the machine may damage the whole database, including leases and fence \
                    counters. Turn it on.";
        findings.push(Finding { severity: Severity::Danger, code: "fsync-off", text: text.to_owned() });
    } else if fact(facts, "full_page_writes") == Some("off") {
        let text = "full_page_writes is off. A power loss may damage pages with leases, unless the file system \
                    prevents it. Turn it on.";
        findings.push(Finding {
            severity: Severity::Warning,
            code: "full-page-writes-off",
            text: text.to_owned(),
        });
    }
}

fn check_replication(facts: &Facts, findings: &mut Vec<Finding>) {
    if number(facts, "standbys").is_some_and(|standbys| standbys > 0)
        && fact(facts, "synchronous_standby_names").is_none_or(str::is_empty)
    {
        let text = "Replication is asynchronous. A standby that is promoted may lack the latest leases and fence \
                    tokens. Replicas that are still running restore the counters that they know. Set \
                    synchronous_standby_names, and none is lost.";
        findings.push(Finding { severity: Severity::Info, code: "failover-may-lose", text: text.to_owned() });
    }
    if fact(facts, "synchronous_commit") == Some("local")
        && fact(facts, "synchronous_standby_names").is_some_and(|names| !names.is_empty())
    {
        let text = "synchronous_commit is local for this user, so its commits do not wait for the synchronous standby, and a \
                    failover may lose leases. Turn it on for the user that leasehold connects as.";
        findings.push(Finding {
            severity: Severity::Warning,
            code: "failover-may-lose",
            text: text.to_owned(),
        });
    }
}

fn check_encoding(facts: &Facts, findings: &mut Vec<Finding>) {
    if fact(facts, "server_encoding").is_some_and(|encoding| encoding != "UTF8") {
        let text = "The encoding of the database is not UTF8, so names with characters outside its encoding cannot be \
                    stored. Use a database with encoding UTF8.";
        findings.push(Finding { severity: Severity::Warning, code: "encoding", text: text.to_owned() });
    }
}

/// Reports timeouts that are too short. A value of 0 turns a timeout off.
fn check_timeouts(facts: &Facts, findings: &mut Vec<Finding>) {
    for (name, code) in
        [("statement_timeout", "statement-timeout"), ("transaction_timeout", "transaction-timeout")]
    {
        if let Some(millis) =
            number(facts, name).filter(|millis| (1..MIN_STATEMENT_TIMEOUT_MS).contains(millis))
        {
            let text = format!(
                "{name} is {millis} ms for this user, so renewals that take longer are cancelled. Set it to 0, or to \
                 more than a second, for the user that leasehold connects as."
            );
            findings.push(Finding { severity: Severity::Warning, code, text });
        }
    }
    if let Some(millis) =
        number(facts, "idle_session_timeout").filter(|millis| (1..MIN_IDLE_TIMEOUT_MS).contains(millis))
    {
        let text = format!(
            "idle_session_timeout is {millis} ms. It ends the connection that listens for changes and serves as the \
             crash witness. Set it to 0, or to more than ten seconds, for the user that leasehold connects as."
        );
        findings.push(Finding { severity: Severity::Warning, code: "idle-session-timeout", text });
    }
}

/// Reports long transactions, which delay vacuum and can fill the notification queue.
fn check_open_transactions(facts: &Facts, findings: &mut Vec<Finding>) {
    if fact(facts, "sees-all") == Some("false") {
        let text = "This user cannot see the sessions of other users, so their old transactions, which slow down renewals, \
                    were not checked. Ask as a user with the role pg_read_all_stats.";
        findings.push(Finding { severity: Severity::Info, code: "blind", text: text.to_owned() });
    }

    let oldest = oldest_transaction(facts);
    if let Some(percent) = number(facts, "notify-queue").filter(|percent| *percent >= QUEUE_WARNING_PERCENT) {
        let mut text = format!(
            "The server's notification queue is {percent} % full. When it is full, replicas find changes only by \
             polling. A session that listens in a transaction that stays open prevents the queue from being emptied"
        );
        let _ = match oldest {
            Some((secs, session)) => {
                write!(text, ": probably {session}, open for {}. End that session.", format_age(secs))
            }
            None => write!(text, "; a superuser finds it in pg_stat_activity."),
        };
        findings.push(Finding { severity: Severity::Warning, code: "notify-queue", text });
    }
    if let Some((secs, session)) = oldest.filter(|(secs, _)| *secs >= OLD_TRANSACTION_SECS) {
        let text = format!(
            "A transaction has been open for {}, by {session}. Until it ends, old versions of renewed leases cannot be \
             cleaned up, and renewals become slower. End that session.",
            format_age(secs)
        );
        findings.push(Finding { severity: Severity::Warning, code: "old-transaction", text });
    }
}

/// Returns the age in seconds of the oldest open transaction, and a description of its session.
fn oldest_transaction(facts: &Facts) -> Option<(i64, &str)> {
    let (secs, session) = fact(facts, "oldest-transaction")?.split_once(' ')?;
    Some((secs.parse().ok()?, session))
}

fn check_connections(facts: &Facts, findings: &mut Vec<Finding>) {
    if let (Some(clients), Some(max_connections)) =
        (number(facts, "clients"), number(facts, "max_connections"))
    {
        let usable_connections =
            max_connections - number(facts, "superuser_reserved_connections").unwrap_or(0);
        if usable_connections > 0 && clients * 100 >= usable_connections * CONNECTIONS_WARNING_PERCENT {
            let text = format!(
                "{clients} of {usable_connections} connections are in use. When none is left, replicas can neither renew nor \
                 acquire leases. Raise max_connections, or put the other clients behind a pooler."
            );
            findings.push(Finding { severity: Severity::Warning, code: "connections-nearly-full", text });
        }
    }
}

/// Formats a duration in the largest unit that gives at least 2, for example `119 minutes` or `2 hours`.
fn format_age(secs: i64) -> String {
    let units = [("days", 86_400), ("hours", 3_600), ("minutes", 60)];
    match units.iter().find(|(_, unit)| secs >= unit * 2) {
        Some((name, unit)) => format!("{} {name}", secs / unit),
        None => format!("{secs} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(facts: &[(&str, &str)]) -> Vec<&'static str> {
        let facts = facts.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        check_facts(&facts).into_iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn reports_only_risky_settings() {
        let safe_facts = [
            ("recovery", "false"),
            ("fsync", "on"),
            ("full_page_writes", "on"),
            ("synchronous_commit", "off"),
            ("standbys", "1"),
            ("synchronous_standby_names", "*"),
            ("server_encoding", "UTF8"),
            ("statement_timeout", "0"),
            ("idle_session_timeout", "0"),
            ("clients", "10"),
            ("notify-queue", "49"),
            ("oldest-transaction", "3599 process 7 of user app in database app"),
            ("max_connections", "100"),
        ];
        assert_eq!(codes(&safe_facts), [""; 0]);
        assert_eq!(
            codes(&[("synchronous_commit", "local"), ("synchronous_standby_names", "*")]),
            ["failover-may-lose"]
        );
        let risky_facts = [
            ("recovery", "true"),
            ("default_transaction_read_only", "on"),
            ("fsync", "off"),
            ("standbys", "1"),
            ("server_encoding", "LATIN1"),
            ("statement_timeout", "100"),
            ("idle_session_timeout", "500"),
            ("notify-queue", "50"),
            ("oldest-transaction", "3600 process 7 of user app in database app"),
            ("clients", "91"),
            ("max_connections", "100"),
            ("superuser_reserved_connections", "3"),
        ];
        assert_eq!(
            codes(&risky_facts),
            [
                "standby",
                "read-only",
                "fsync-off",
                "failover-may-lose",
                "encoding",
                "statement-timeout",
                "idle-session-timeout",
                "notify-queue",
                "old-transaction",
                "connections-nearly-full"
            ]
        );
    }
}
