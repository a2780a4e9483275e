//! A replica: has the schedule, and writes the invoices of a night when it is its turn.

use super::{SCHEDULE, books::Books};
use leasehold::{
    BoxError, Node,
    schedule::{Committed, ExactlyOnce, Missed, Overlap, Run, Slot},
};
use leasehold_examples_common::{cast::say, hold::Hold, process::obey};
use serde::{Deserialize, Serialize};
use std::{process::ExitCode, sync::Arc, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

/// What a replica is told on its command line.
#[derive(Debug, Clone, clap::Args)]
#[group(requires_all = ["replica", "leases", "books", "lease_ttl"])]
pub struct Part {
    /// Its id.
    #[arg(long, hide = true, required = false)]
    pub replica: String,
    /// Where the leases and the schedule's ledger are.
    #[arg(long, hide = true, required = false)]
    pub leases: String,
    /// Where the invoices are.
    #[arg(long, hide = true, required = false)]
    pub books: String,
    /// How long its lease lives without renewal.
    #[arg(long, hide = true, required = false, value_parser = humantime::parse_duration)]
    pub lease_ttl: Duration,
}

/// What a replica says.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Said {
    /// The invoices of a night are committed. It stands still before the schedule hears of it.
    Committed {
        /// Which night.
        night: Slot,
    },
    /// The job of a night is done.
    Done {
        /// Which night.
        night: Slot,
        /// Which try this was.
        attempt: u32,
        /// Whether this try wrote the invoices, and not an earlier one.
        is_new: bool,
    },
    /// It could not go on.
    Failed {
        /// Why.
        why: String,
    },
}

/// Runs until SIGTERM.
pub async fn live(part: Part) -> ExitCode {
    let hold = Arc::new(Hold::default());
    obey(hold.clone());
    match act(part, hold).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&Said::Failed { why: error.to_string() });
            ExitCode::FAILURE
        }
    }
}

async fn act(part: Part, hold: Arc<Hold>) -> Result<(), BoxError> {
    let mut told_to_end = signal(SignalKind::terminate())?;
    let node = Node::builder(leasehold::connect(&part.leases).await?).replica(&*part.replica).start().await?;
    let books = Books::at(&part.books);
    let _schedule = node
        .schedule(SCHEDULE, ExactlyOnce::default())
        // A service would say: .cron("0 2 * * *", "Europe/Berlin")
        .every(Duration::from_secs(1))
        .ttl(part.lease_ttl)
        .missed(Missed::CatchUp { max: 1000, window: Duration::from_secs(3600) })
        .overlap(Overlap::Queue)
        .run(move |run| bill(run, books.clone(), hold.clone()))
        .await?;
    told_to_end.recv().await;
    let _ = node.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

/// The job. What it returns proves that the invoices of this night are committed.
async fn bill(run: Run, books: Books, hold: Arc<Hold>) -> Result<Committed, BoxError> {
    let committed = books.bill(run.id()).await?;
    // Between the commit and the ledger: no program can close this window, and with the mark none has to.
    hold.pass(|| say(&Said::Committed { night: run.slot() }));
    say(&Said::Done { night: run.slot(), attempt: run.attempt(), is_new: committed.is_new() });
    Ok(committed)
}
