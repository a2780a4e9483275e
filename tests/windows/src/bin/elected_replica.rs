//! A replica that campaigns on the store that its argument names, and prints each step of its terms.

use leasehold::{BoxError, Node, Term, shutdown};
// Only the tests call it, and an optional dependency cannot be one of the tests alone.
#[cfg(feature = "all-libraries")]
use leasehold_test_cluster as _;
use std::{env, time::Duration};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let node = Node::connect(&env::args().nth(1).ok_or("name a store")?).await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(30));
    let _election = node.election("writer").lead(lead).await?;
    println!("{:?}", stopped.await?);
    Ok(())
}

async fn lead(term: Term) -> Result<(), BoxError> {
    let note = term.inherited_as::<String>(1)?.unwrap_or_default();
    println!("leading after {} with note {note:?}", term.predecessor().end_reason().as_str());
    tokio::select! {
        _ = term.quiescing() => {}
        () = report_renewals(&term) => {}
    }
    Ok(term.leave_as(1, env::consts::OS)?)
}

async fn report_renewals(term: &Term) {
    loop {
        let before = term.remaining();
        tokio::time::sleep(Duration::from_millis(100)).await;
        if term.remaining() > before {
            println!("renewed");
        }
    }
}
