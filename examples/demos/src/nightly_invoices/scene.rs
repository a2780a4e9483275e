//! What is done to the replicas, and what is expected of the invoices.

use super::{CUSTOMERS, books::Books, replica::Said};
use leasehold::BoxError;
use leasehold_examples_common::{cast::Cast, store};
use leasehold_postgres::{Config, migrate};
use std::{
    io::{Write as _, stdout},
    time::Duration,
};

/// What to play.
#[derive(Debug)]
pub struct Plan {
    /// Where the leases are kept.
    pub store: String,
    /// Where the invoices are.
    pub books: String,
    /// How many nights there are after the crash.
    pub nights: u32,
    /// Of the lease.
    pub ttl: Duration,
    /// One object at the end instead of lines.
    pub json: bool,
}

/// Plays it.
///
/// # Errors
/// If anything differs from what is expected.
pub async fn play(plan: Plan) -> Result<(), BoxError> {
    if plan.store.starts_with("postgres") {
        migrate(&Config::parse(&plan.store)?).await?;
    }
    store::open(&plan.store).await?;
    let books = Books::at(&plan.books);
    books.begin().await?;

    let mut cast = Cast::new(plan.json);
    let ttl = format!("{}ms", plan.ttl.as_millis());
    for name in ["A", "B"] {
        let args = ["--replica", name, "--leases", &plan.store, "--books", &plan.books, "--lease-ttl", &ttl];
        let at = cast.start(name, &args)?;
        // Whoever runs first stands still when the invoices are committed.
        cast.process(at)?.hold().await?;
    }
    let (first, night) = cast
        .until("the invoices of a night", |at, said| match said {
            Said::Committed { night } => Some((at, night)),
            _ => None,
        })
        .await?;
    let other = 1 - first;
    cast.process(other)?.go().await?;
    cast.tell(&format!("{} has committed the invoices of night {night}", cast.name(first)));
    cast.kill(first).await?;
    cast.tell(&format!("{} is killed before the schedule hears of it (SIGKILL)", cast.name(first)));

    let again = cast.until("the night to be run again", |_, said| match said {
        Said::Done { night: run, attempt, is_new } if run == night => Some((attempt, is_new)),
        _ => None,
    });
    let (attempt, is_new) = again.await?;
    if is_new || attempt != 2 {
        return Err(format!("night {night}, try {attempt}: the invoices were written once more").into());
    }
    cast.tell(&format!("{} runs night {night} again, finds its mark, and writes nothing", cast.name(other)));
    for _ in 0..plan.nights {
        let next = cast.until("the next night", |_, said| match said {
            Said::Done { night, is_new: true, .. } => Some(night),
            _ => None,
        });
        let next = next.await?;
        cast.tell(&format!("{} writes the invoices of night {next}", cast.name(other)));
    }
    cast.end().await?;

    let nights = books.nights().await?;
    books.end().await?;
    let billed_once = nights.iter().all(|(_, invoices)| *invoices == CUSTOMERS);
    let none_missing = nights.windows(2).all(|pair| pair[1].0 == pair[0].0.plus(1));
    if !billed_once || !none_missing {
        return Err(format!("invoices by night: {nights:?}").into());
    }
    let text = if plan.json {
        serde_json::json!({ "ok": true, "nights": nights.len(), "customers": CUSTOMERS }).to_string()
    } else {
        format!("\n{} nights without a gap, and one invoice for each customer in each", nights.len())
    };
    let _ = writeln!(stdout(), "{text}");
    Ok(())
}
