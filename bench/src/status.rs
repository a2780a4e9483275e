//! `status` and `prune` of many names, beside the store's own listing.

use crate::table::{Table, median, ms};
use anyhow::ensure;
use leasehold::store::{BootClock, Clock};
use leasehold_testkit::{needs, postgres::Postgres, redis::Redis};
use std::{
    io::{BufWriter, Write},
    path::Path,
    process::Command,
    time::Duration,
};

const SAMPLES: usize = 5;
/// The lease that the program writes. The others are copies of it.
const FIRST: &str = "order-1";

#[tokio::main]
pub(crate) async fn run(table: &mut Table, program: &Path) -> anyhow::Result<()> {
    for count in [10_000, 100_000] {
        let mut measure = |store: &str,
                           url: &str,
                           copy: &dyn Fn() -> anyhow::Result<()>,
                           own: (&str, &mut Command)| {
            let verb = |words: &[&str], lines| {
                timed(Command::new(program).args(["--store", url]).args(words), lines)
            };
            verb(&["run", FIRST, "--", "true"], 0)?;
            copy()?;
            let (mut ours, mut theirs, mut one) = (Vec::new(), Vec::new(), Vec::new());
            for _ in 0..SAMPLES {
                ours.push(verb(&["status"], count)?);
                theirs.push(timed(own.1, count)?);
                one.push(verb(&["status", FIRST], 1)?);
            }
            let [ours, theirs, one] = [ours, theirs, one].map(|mut times| median(&mut times));
            let pruned = verb(&["prune", "--retired", "order-"], count)?;
            table.row(
                format!("{count} names on {store}: `status`; `status NAME`; `prune`, once"),
                [ours, one, pruned].map(ms).join("; "),
                format!("{}: {} (`status`: {:.1} times)", own.0, ms(theirs), ours.div_duration_f64(theirs)),
                SAMPLES,
            );
            anyhow::Ok(())
        };
        let numbers =
            format!("WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < {count})");
        let insert = |table, columns| {
            format!(
                "{numbers} INSERT INTO {table} (name, collection, item, {columns}) \
                 SELECT 'order-' || i, collection, item, {columns} FROM n, {table} WHERE collection = 'lease'"
            )
        };

        let dir = tempfile::tempdir()?;
        let file = dir.path().join("leases.db");
        let copy = || Ok(rusqlite::Connection::open(&file)?.execute_batch(&insert("entry", "value"))?);
        let mut own = Command::new(std::env::current_exe()?);
        measure(
            "SQLite",
            &format!("sqlite:{}", file.display()),
            &copy,
            ("`SELECT`", own.arg("select").arg(&file)),
        )?;

        let redis = Redis::new().start().await?;
        let script = format!(
            "for i = 2, {count} do redis.call('COPY', KEYS[1], 'leasehold:{{order-' .. i .. '}}:lease') \
             redis.call('SADD', 'leasehold:leases', 'order-' .. i) end"
        );
        let copy = || {
            Ok(redis.try_cli(&["EVAL", &script, "1", &format!("leasehold:{{{FIRST}}}:lease")]).map(drop)?)
        };
        let mut own = Command::new(needs::program("redis", "redis-cli"));
        own.args([
            "-u",
            &redis.url(),
            "SORT",
            "leasehold:leases",
            "ALPHA",
            "GET",
            "#",
            "GET",
            "leasehold:{*}:lease",
        ]);
        measure("Redis", &redis.url(), &copy, ("`redis-cli SORT … GET`", &mut own))?;

        let postgres = Postgres::new().start().await?;
        leasehold::connect(&format!("{}?migrate=yes", postgres.url())).await?;
        let copy = || {
            postgres.try_sql(&insert("leasehold.entry", "value, stamp")).map(drop).map_err(anyhow::Error::msg)
        };
        let mut own = Command::new(needs::program("postgres", "psql"));
        own.args([
            &postgres.url(),
            "-Xc",
            "SELECT name, value, expires_at FROM leasehold.entry WHERE collection = 'lease' ORDER BY name",
        ]);
        measure("PostgreSQL", &postgres.url(), &copy, ("`psql`", &mut own))?;
    }
    Ok(())
}

/// Runs a command that must print this many names.
fn timed(command: &mut Command, names: usize) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    let output = command.output()?;
    let took = BootClock.now().since(begun);
    let printed = String::from_utf8_lossy(&output.stdout).matches("order-").count();
    ensure!(
        output.status.success() && printed == names,
        "{command:?} printed {printed} names: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(took)
}

/// The yardstick on SQLite.
pub(crate) fn select(file: &str) -> anyhow::Result<()> {
    let (database, mut out) = (rusqlite::Connection::open(file)?, BufWriter::new(std::io::stdout().lock()));
    let mut select =
        database.prepare("SELECT name, value FROM entry WHERE collection = 'lease' ORDER BY name")?;
    let mut rows = select.query(())?;
    while let Some(row) = rows.next()? {
        writeln!(out, "{} {}", row.get::<_, String>(0)?, row.get::<_, String>(1)?)?;
    }
    Ok(out.flush()?)
}
