//! Runs an actor on the replica that leads. Start it in two terminals, and end the leader with Ctrl-C.
//!
//! `cargo run --example election [STORE]`

use leasehold::{
    BoxError, Node, Notice, Term, Worker,
    ractor::{Actor, ActorRef},
    shutdown,
};
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    // Before the work starts, so that no signal is missed.
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    // Each term gets a new actor, which is killed if the lease is lost.
    let _election = node.election("indexer").lead_actor(|term| (Indexer, term)).await?;
    println!("{} campaigns", node.replica());

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

struct Indexer;

enum Message {
    Index,
    Lease(Notice),
}

impl Worker for Indexer {
    fn notice(notice: Notice) -> Message {
        Message::Lease(notice)
    }
}

impl Actor for Indexer {
    type Msg = Message;
    type State = Term;
    type Arguments = Term;

    async fn pre_start(&self, me: ActorRef<Message>, term: Term) -> Result<Term, BoxError> {
        // Not `tokio::spawn`: this task ends with the term, before the lease is released.
        term.spawn(async move {
            while me.cast(Message::Index).is_ok() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        Ok(term)
    }

    async fn handle(&self, me: ActorRef<Message>, message: Message, term: &mut Term) -> Result<(), BoxError> {
        match message {
            Message::Index => {
                let permit = term.check()?;
                println!("indexing under fence token {}", permit.fence());
            }
            Message::Lease(Notice::Quiesce { done, .. }) => {
                // The answer may carry a note for the next leader.
                let _ = done.send(None);
                me.stop(None);
            }
            Message::Lease(_) => {}
        }
        Ok(())
    }
}
