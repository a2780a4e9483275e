//! What leasehold costs, measured beside something else in the same run.
//!
//! `cargo xtask bench` runs it and keeps the tables in `docs/performance.md`. No test asserts any of these numbers: a
//! busy machine is not a bug. Every row has a yardstick from the same run where there is one, so that a ratio survives
//! a change of machine.
//!
//! | file | what it measures |
//! |---|---|
//! | `builds` | what a newcomer waits for: the demonstration and the program, built from nothing |
//! | `check` | a grant's check, beside one reading of the clock |
//! | `fenced` | a write to a fenced actor, beside a bare ractor call |
//! | `fences` | a write behind a fence on SQLite, Redis, PostgreSQL and in a service, beside the same write without one |
//! | `takeover` | how long nobody leads, after a release, a kill and an expiry; beside a polling coordinator |
//! | `handoff` | how long nobody leads when leadership is handed over; beside three other ways to move it |
//! | `holds` | short and contended holds, and semaphores, beside rslock and advisory locks; `round-trips` does so through a relay |
//! | `services` | calls to the elected actor, and its events; beside bare tonic and Redis |
//! | `idle` | what a waiting candidate writes |
//! | `memory` | what a held lease weighs |
//! | `scale` | what it costs one process to hold a thousand leases, and a hundred thousand |
//! | `pairs` | acquire and release on Redis, beside bare commands and two other libraries |
//! | `renewals` | ten thousand renewals on Redis, together and one by one |
//! | `postgres` | pairs, transactions and renewals on PostgreSQL, beside bare statements and sqlx |
//! | `waiters` | what a thousand candidates ask of a Redis server |
//! | `stores` | four numbers of each kind of store |
//! | `schedules` | ten thousand schedules, their punctuality, and a claim beside a bare conditional write |
//! | `shards` | the moves, takeovers and idle traffic of a group on Redis |
//! | `status` | `status` and `prune` of many names, beside the store's own listing |
//! | `telemetry` | what metrics and spans add to a renewal and to a fenced write |
//! | `child` | this program, started again for a part of a measurement |
//! | `cores` | a server on one core, its clients on the others |
//! | `crowd` | thousands of leases, held at once by one node |
//! | `table` | the rows, and the page they make |

mod builds;
mod check;
mod child;
mod cores;
mod crontab;
mod crowd;
mod fenced;
mod fences;
mod handoff;
mod holds;
mod idle;
mod memory;
mod pairs;
mod postgres;
mod renewals;
mod scale;
mod schedules;
mod services;
mod shards;
mod status;
mod stores;
mod table;
mod takeover;
mod telemetry;
mod waiters;

use anyhow::{Context, bail};
use table::Table;

/// The headings of `docs/performance.md`, and the parts that each table has.
const TOPICS: [(&str, &[&str]); 14] = [
    ("Short holds", &["holds"]),
    ("Takeover", &["takeover"]),
    ("Handoff", &["handoff"]),
    ("Services", &["services"]),
    ("Waiting", &["idle", "waiters"]),
    ("Checks and fenced writes", &["check", "fenced", "fences"]),
    ("Redis", &["pairs", "renewals"]),
    ("PostgreSQL", &["postgres"]),
    ("Many leases", &["memory", "scale"]),
    ("Many names", &["status"]),
    ("Schedules", &["schedules"]),
    ("Shards", &["shards", "shards-idle"]),
    ("Telemetry", &["telemetry"]),
    ("Builds", &["builds"]),
];

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        [] => measure_all(None)?,
        ["--keep", path] => measure_all(Some(path))?,
        ["--only", "scale", store, leases] if leases.starts_with(char::is_numeric) => {
            let mut table = Table::default();
            scale::row(&mut table, store, leases.parse()?)?;
            print!("{}", table.markdown());
        }
        ["--only", "pairs", url] if url.contains(':') => {
            let mut table = Table::default();
            pairs::at(&mut table, url)?;
            print!("{}", table.markdown());
        }
        ["--only", "status", program] if program.contains('/') => {
            let mut table = Table::default();
            status::run(&mut table, Some(program.as_ref()))?;
            print!("{}", table.markdown());
        }
        ["--only", parts @ ..] if !parts.is_empty() => print!("{}", measure(parts)?.markdown()),
        ["stores"] => stores::run(None)?,
        ["stores", kind] => stores::run(Some(kind))?,
        // The parts that need a process of their own.
        ["holder", rest @ ..] => takeover::holder(rest)?,
        ["callers", kind, url, count] => holds::callers(kind, url, count.parse()?)?,
        ["mover", rest @ ..] => handoff::mover(rest)?,
        ["scale", what, store, leases] => scale::child(what, store, leases)?,
        ["memory", what] => memory::child(what)?,
        ["list", url] => status::list(url)?,
        ["select", file] => status::select(file)?,
        ["schedules"] => schedules::child()?,
        ["shards", url, count] => shards::member(url, count)?,
        ["telemetry", what] => telemetry::child(what)?,
        _ => bail!(
            "usage: leasehold-bench [--keep FILE | --only PART… | stores [KIND] | --only pairs REDIS_URL | --only status PROGRAM | --only scale STORE LEASES]"
        ),
    }
    Ok(())
}

fn measure(parts: &[&str]) -> anyhow::Result<Table> {
    let mut table = Table::default();
    for part in parts {
        match *part {
            "builds" => builds::run(&mut table)?,
            "check" => check::run(&mut table),
            "fenced" => fenced::run(&mut table)?,
            "fences" => fences::run(&mut table)?,
            "memory" => memory::run(&mut table)?,
            "scale" => scale::run(&mut table)?,
            "schedules" => schedules::run(&mut table)?,
            "shards" => shards::run(&mut table)?,
            "shards-large" => shards::large(&mut table)?,
            "shards-idle" => shards::idle(&mut table)?,
            "status" => status::run(&mut table, Some(&builds::program()?))?,
            "listing" => status::run(&mut table, None)?,
            "telemetry" => telemetry::run(&mut table)?,
            "holds" => holds::run(&mut table)?,
            "round-trips" => holds::round_trips::run(&mut table)?,
            "idle" => idle::run(&mut table)?,
            "takeover" => takeover::run(&mut table, None)?,
            "takeover-sqlite" => takeover::run(&mut table, Some("sqlite"))?,
            "takeover-redis" => takeover::run(&mut table, Some("redis"))?,
            "takeover-postgres" => takeover::run(&mut table, Some("postgres"))?,
            "handoff" => handoff::run(&mut table)?,
            "services" => services::run(&mut table)?,
            "pairs" => pairs::run(&mut table)?,
            "renewals" => renewals::run(&mut table)?,
            "waiters" => waiters::run(&mut table)?,
            "postgres" => postgres::run(&mut table)?,
            _ => bail!("there is no part {part}"),
        }
    }
    Ok(table)
}

fn measure_all(page: Option<&str>) -> anyhow::Result<()> {
    for (heading, parts) in TOPICS {
        let table = measure(parts)?;
        println!("## {heading}\n\n{}", table.markdown());
        if let Some(path) = page {
            let updated = table.replace_in(&std::fs::read_to_string(path)?, heading);
            std::fs::write(path, updated.with_context(|| format!("{path} has no table `{heading}`"))?)?;
        }
    }
    Ok(())
}

#[test]
fn a_run_replaces_the_table_of_each_topic_and_keeps_the_prose() {
    let page = include_str!("../../docs/performance.md");
    let is_prose = |line: &&str| !line.starts_with('|') && !line.starts_with("Machine: ");
    let mut table = Table::default();
    table.row("a pair", "1 ms", "2 ms", 3);
    for (heading, _) in TOPICS {
        let updated = table.replace_in(page, heading).unwrap();
        let section = updated.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        assert!(section.contains("---|\n| a pair | 1 ms | 2 ms | 3 |\n"), "{section}");
        assert_eq!(section.matches("\n|").count(), 3, "{section}");
        assert!(updated.lines().filter(is_prose).eq(page.lines().filter(is_prose)));
    }
}
