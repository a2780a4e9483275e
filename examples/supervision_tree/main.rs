//! Makes a plain ractor service of three levels highly available. Only this file knows of leasehold; `service.rs` depends on `ractor`.
//! Start it in two terminals, and end the leader with Ctrl-C.
//!
//! `cargo run --example supervision_tree [STORE]`

mod service;

use leasehold::{BoxError, Node, Tree, shutdown};
use service::Importer;
use std::time::Duration;

const FEEDS: &[&str] = &["orders", "prices"];

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    // On a single host, this would be `Actor::spawn(Some("importer".into()), Importer, FEEDS)`.
    let _election =
        node.election("importer").lead_tree(|_term| Tree::new(Importer, FEEDS).named("importer")).await?;
    println!("{} campaigns", node.replica());

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}
