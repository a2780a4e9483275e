//! Hands leadership over with its state. Start it in two terminals, and end the leader with Ctrl-C: the other one
//! continues at the next offset. `leasehold handoff feed --store sqlite:leases.db` does the same while both stay.
//!
//! `cargo run --example handoff [STORE]`

use leasehold::{BoxError, Node, Term, shutdown};
use std::time::Duration;

/// The version of the note. Change it whenever an older program would misread the value.
const SCHEMA: u32 = 1;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    // A node that shuts down hands its leases over to candidates that are ready.
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    let _election = node.election("feed").warm_up(warm_up).lead(read_feed).await?;
    println!("{} campaigns", node.replica());

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

/// Runs on the successor while the old leader still leads: open connections and fill caches here, but write nothing.
async fn warm_up() {
    println!("warming up");
}

async fn read_feed(term: Term) -> Result<(), BoxError> {
    // A crash leaves no note, and a newer program may leave one that this cannot read. A real service then starts from
    // its last checkpoint.
    let mut offset: u64 = term.inherited_as(SCHEMA).ok().flatten().unwrap_or(0);
    loop {
        let permit = term.check()?;
        println!("under fence token {}: delivering offset {offset}", permit.fence());
        offset += 1;
        tokio::select! {
            _ = term.quiescing() => break,
            () = tokio::time::sleep(Duration::from_millis(500)) => {}
        }
    }
    // Stored with the release of the lease.
    term.leave_as(SCHEMA, &offset)?;
    Ok(())
}
