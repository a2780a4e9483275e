//! What a lock protects. It notices holders that overlap.

use anyhow::{Context, Result};
use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::RwLock;

#[derive(Default)]
pub(crate) struct Resource {
    /// Nobody waits for this lock, because the one that is measured must have kept the others out.
    users: RwLock<()>,
    uses: AtomicUsize,
}

impl Resource {
    pub(crate) async fn write(&self, takes: Duration) -> Result<()> {
        let _writing = self.users.try_write().context("a writer overlaps another holder")?;
        // tokio's timers would add up to a millisecond, which hides some of the gap between two holders.
        tokio::task::spawn_blocking(move || std::thread::sleep(takes)).await?;
        self.uses.fetch_add(1, Relaxed);
        Ok(())
    }

    pub(crate) async fn read(&self, takes: Duration) -> Result<()> {
        let _reading = self.users.try_read().context("a reader overlaps a writer")?;
        tokio::time::sleep(takes).await;
        self.uses.fetch_add(1, Relaxed);
        Ok(())
    }

    /// How many reads and writes have ended.
    pub(crate) fn uses(&self) -> usize {
        self.uses.load(Relaxed)
    }
}

#[tokio::test]
async fn only_readers_may_overlap() {
    let resource = Resource::default();
    let reading = resource.users.read().await;
    resource.read(Duration::ZERO).await.unwrap();
    resource.write(Duration::ZERO).await.unwrap_err();
    drop(reading);
    resource.write(Duration::ZERO).await.unwrap();
    let _writing = resource.users.write().await;
    resource.read(Duration::ZERO).await.unwrap_err();
    resource.write(Duration::ZERO).await.unwrap_err();
    assert_eq!(resource.uses(), 2);
}
