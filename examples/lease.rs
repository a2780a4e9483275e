//! Holds a lease for one job. Start it in two terminals: the second waits until the first has finished.
//!
//! `cargo run --example lease [STORE]`

use leasehold::{BoxError, Lost, Node, Term};
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;

    // The ttl is how long others wait after a crash. The job may take longer: the lease is renewed.
    let lease = node.lease("invoices").ttl(Duration::from_secs(10)).wait(Duration::from_secs(60));
    let finished = lease.hold(send_invoices).await;

    println!("stopped: {:?}", node.shutdown(Duration::from_secs(10)).await);
    println!("sent {} invoices", finished?.output);
    Ok(())
}

/// Dropped at its next `.await` if the lease is lost.
async fn send_invoices(term: Term) -> Result<usize, Lost> {
    println!("end of the previous term: {}", term.predecessor().end_reason());
    let invoices = [1001, 1002, 1003];
    for invoice in invoices {
        // A check cannot stop a late write. To write data, open its database with `term.open`, as `fenced_write.rs` does.
        let permit = term.check()?;
        println!("sending invoice {invoice} under fence token {}", permit.fence());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(invoices.len())
}
