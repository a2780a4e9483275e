//! Each night every customer gets one invoice, whatever becomes of the replica that writes them.
//!
//! ```text
//! cargo run --example nightly_invoices
//! cargo run --example nightly_invoices -- --store postgres://postgres@localhost/postgres
//! ```
//! Two replicas have the same schedule, with a night in each second. One of them is killed at the worst moment: the invoices of a night
//! are committed, and the schedule does not know it yet. The other one runs that night again, finds its mark in the database, and writes
//! nothing; then it catches up with the nights that were missed.
//!
//! On PostgreSQL it plays in a schema of its own, `nightly_invoices_example`, which it removes; the leases and the marks are in the schema
//! `leasehold`, which it installs where it is missing. It ends with status 0 if everything went like this, and with 1 if anything differed.

use clap::Parser;
use leasehold::BoxError;
use leasehold_demos::nightly_invoices::{
    replica::{self, Part},
    scene,
};
use std::{process::ExitCode, time::Duration};

/// Invoices by a schedule, exactly once in each night.
#[derive(Debug, Parser)]
#[command(name = "nightly_invoices", disable_version_flag = true)]
struct Args {
    /// Where the leases are kept, e.g. postgres://postgres@localhost/postgres, which then has the invoices, too [default: SQLite files in
    /// a temporary directory].
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// How many nights there are after the crash, 1 to 1000.
    #[arg(long, default_value = "3", value_parser = clap::value_parser!(u32).range(1..=1000))]
    nights: u32,
    /// How long the lease lives without renewal, 300ms to 1m.
    #[arg(long, default_value = "1s", value_parser = humantime::parse_duration)]
    ttl: Duration,
    /// Print one JSON object instead of a story.
    #[arg(long)]
    json: bool,
    /// How this program calls itself for a replica.
    #[command(flatten)]
    part: Option<Part>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(part) = args.part {
        return replica::live(part).await;
    }
    match run(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nnightly_invoices: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<(), BoxError> {
    if !(Duration::from_millis(300)..=Duration::from_secs(60)).contains(&args.ttl) {
        return Err(format!("--ttl {:?} is out of range: 300ms to 1m", args.ttl).into());
    }
    let dir = tempfile::tempdir()?;
    let in_dir = |name: &str| dir.path().join(name).display().to_string();
    let store = args.store.unwrap_or_else(|| format!("sqlite:{}", in_dir("leases.db")));
    let books = if store.starts_with("postgres") { store.clone() } else { in_dir("billing.db") };
    scene::play(scene::Plan { store, books, nights: args.nights, ttl: args.ttl, json: args.json }).await
}
