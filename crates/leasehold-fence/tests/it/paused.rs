//! A holder is paused at any point of its writes, its successor writes, and the holder wakes and writes on: none of that is accepted.
//!
//! The holder is a real process. Nobody waits for a lease to expire: the successor simply has the higher fence.
//!
//! These adapters take several steps under a lock. The others compare and write in one request, which a pause cannot split, so the
//! writer that stalls halfway in their contract stands for every pause.

mod file;
mod holder;
mod postgres;
mod rounds;
mod sqlite;

use leasehold_fence::{Fence, FencedError, Mark};

/// Keeps the fence of each write that it accepted, in order.
trait Resource: Sized + 'static {
    /// Waits for no other writer.
    async fn open(address: &str) -> Self;

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError>;

    /// The fences of all writes that were accepted, in order.
    async fn history(&mut self) -> Vec<u64>;
}

fn mark() -> Mark {
    Mark::new("history", "writer").unwrap()
}

#[tokio::test]
#[ignore = "the part of a holder that is paused"]
async fn role_of_holder() {
    if !leasehold_testkit::process::is_role(holder::ROLE) {
        return;
    }
    match std::env::var("RESOURCE").unwrap().as_str() {
        "file" => holder::write_on::<file::Lines>().await,
        "postgres" => holder::write_on::<postgres::Rows>().await,
        "sqlite" => holder::write_on::<sqlite::Rows>().await,
        other => panic!("there is no {other}"),
    }
}
