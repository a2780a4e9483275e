//! Two containers have a file of leases each, and write to one database.

use crate::postgres::{
    fenced::invoices,
    support::{Adapter, url_of, with_roles},
};
use leasehold_core::{Fence, SystemWallClock, WallClock};
use leasehold_fence::FencedError;
use leasehold_sqlite::SqliteStore;
use leasehold_testkit::{
    postgres::Postgres,
    steps::{eventually, win},
};
use std::{future::ready, time::Duration};
use tempfile::TempDir;

async fn token_of_a_new_file() -> Fence {
    let dir = TempDir::new().unwrap();
    let url = format!("sqlite:{}", dir.path().join("leases.db").display());
    win(&SqliteStore::open(&url).await.unwrap(), invoices().lease.as_str()).await.claim.fence
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn of_the_holders_of_two_files_the_earlier_is_refused() {
    let earlier = token_of_a_new_file().await;
    // The tokens of two files are in the order of their grants only if those are a second apart.
    let later_from = SystemWallClock.time() + Duration::from_millis(1_010);
    let server = Postgres::new().start().await.unwrap();
    let url = url_of(with_roles(&server), "app");
    eventually("a second has passed", async || SystemWallClock.time() > later_from).await;
    let later = token_of_a_new_file().await;

    Adapter::Tokio.write(&url, &invoices(), later, ready(())).await.unwrap();
    let refused = Adapter::Tokio.write(&url, &invoices(), earlier, ready(())).await;
    assert!(matches!(refused, Err(FencedError::Stale(_))), "I1: {earlier} beside {later}: {refused:?}");
}
