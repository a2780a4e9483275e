//! What the test asks of a resource.

use leasehold_fence::{Fence, FencedError, Mark};

/// Keeps the fence of each write that it accepted, in order.
pub(crate) trait Resource: Sized + 'static {
    /// What must live as long as the resource is used.
    type Server;

    /// A fresh one, with a place for each [name](Self::open), and its address.
    async fn start() -> (Self::Server, String);

    /// Writes go to the place `name`: [`FENCED`] or [`BARE`]. Waits for no other writer.
    async fn open(address: &str, name: &'static str) -> Self;

    /// A write behind the fence.
    async fn write(&mut self, fence: Fence) -> Result<(), FencedError>;

    /// The same write without the comparison.
    async fn write_bare(&mut self, fence: Fence);

    /// The fences of all writes that were accepted, in order.
    async fn history(&mut self) -> Vec<u64>;
}

/// Where all write behind the fence.
pub(crate) const FENCED: &str = "fenced";
/// Where nobody does.
pub(crate) const BARE: &str = "bare";

pub(crate) fn mark() -> Mark {
    Mark::new("history", "writer").unwrap()
}

/// The lines that are numbers. The header of an object is none.
pub(crate) fn numbers(lines: &str) -> Vec<u64> {
    lines.lines().filter_map(|line| line.parse().ok()).collect()
}
