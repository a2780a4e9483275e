//! Serves a queue that is so long that callers share roster entries. It is also built with a release.

use futures_util::future::join_all;
use leasehold::{LeaseName, MemoryStore, Node, TokioClock, store::LeaseState};
use std::{cell::RefCell, sync::Arc, time::Duration};

pub(crate) const CALLERS: usize = 140;

#[allow(dead_code, reason = "only `write.sh` runs it")]
pub(crate) fn main() {
    println!("{}", record());
}

/// Returns a line for each entry of the full queue, and then one for each granted attempt.
#[tokio::main(flavor = "current_thread", start_paused = true)]
pub(crate) async fn record() -> String {
    let clock = Arc::new(TokioClock::new());
    let node = Node::builder(Arc::new(MemoryStore::new(clock.clone()))).clock(clock).start().await.unwrap();
    let name = LeaseName::new("stock").unwrap();
    let lines = RefCell::new(Vec::new());

    let first = node.lease(&name).acquire().await.unwrap();
    let callers = join_all((0..CALLERS).map(|_| async {
        let guard = node.lease(&name).acquire().await.unwrap();
        let state = node.store().inspect(&name).await.unwrap().state;
        let LeaseState::Held { claim, .. } = state else { panic!("{state:?}") };
        lines.borrow_mut().push(format!("attempt {}", claim.attempt.to_hex()));
        guard.release().await.unwrap();
    }));
    let release = async {
        // The paused clock moves only when all callers wait.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let roster = node.store().candidates(&name).await.unwrap();
        lines.borrow_mut().extend(roster.iter().map(|entry| format!("entry {}", entry.id.to_hex())));
        first.release().await.unwrap();
    };
    tokio::join!(callers, release);
    lines.take().join("\n")
}
