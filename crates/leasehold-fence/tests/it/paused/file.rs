//! Lines of a file.

use super::{Resource, mark, rounds::play};
use leasehold_fence::{Fence, FencedError, file::Fenced};

pub(super) struct Lines(Fenced);

impl Resource for Lines {
    async fn open(address: &str) -> Self {
        Self(Fenced::new(address, mark()).unwrap())
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        self.0.append(&fence, format!("{}\n", fence.get()))
    }

    async fn history(&mut self) -> Vec<u64> {
        str::from_utf8(&self.0.read().unwrap()).unwrap().lines().map(|line| line.parse().unwrap()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_holder_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    play::<Lines>("file", dir.path().join("lines").to_str().unwrap()).await;
}
