//! Fencing tokens follow the host's clock, so they rise beyond what one file remembers (I2).

use crate::support::{eventually, fresh, home, open, raw, release, request, won};
use leasehold_core::{AcquireRequest, Fence, LeaseStore, SystemWallClock, WallClock};
use leasehold_sqlite::SqliteStore;
use std::{collections::BTreeSet, time::UNIX_EPOCH};
use tokio::task::JoinSet;

fn now_ms() -> u64 {
    SystemWallClock.time().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

async fn term(store: &SqliteStore) -> Fence {
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    release(store, &claim).await;
    claim.fence
}

#[tokio::test]
async fn a_token_is_the_time_of_its_grant_less_under_a_second() {
    let (_dir, _, store) = fresh().await;
    let before = now_ms();
    let token = term(&store).await.get();
    assert!((before - 999..=now_ms()).contains(&token), "{token} at {before}");
}

#[tokio::test]
async fn a_restored_file_gives_a_higher_token_although_the_lease_was_busy() {
    let (dir, path, store) = fresh().await;
    let mut lost = term(&store).await;
    let backup = dir.path().join("backup.db");
    raw(&path).execute("VACUUM INTO ?1", [backup.to_str().unwrap()]).unwrap();
    for _ in 0..50 {
        lost = term(&store).await;
    }
    drop(store);
    let stopped_at = now_ms();
    eventually("the clock has advanced", async || now_ms() > stopped_at + 5).await;

    let file = raw(&path);
    file.execute("ATTACH ?1 AS backup", [backup.to_str().unwrap()]).unwrap();
    file.execute_batch("DELETE FROM entry; INSERT INTO entry SELECT * FROM backup.entry").unwrap();
    let next = term(&open(&path).await).await;
    assert!(next > lost, "I2: {next} after {lost}");
}

#[tokio::test]
async fn tables_without_rows_open_and_give_a_higher_token() {
    // The shell's `.schema` and `.dump` leave out the numbers in the file's header.
    for header in ["", "PRAGMA application_id = 0; PRAGMA user_version = 0"] {
        let (_dir, path, store) = fresh().await;
        let lost = term(&store).await;
        drop(store);
        let stopped_at = now_ms();
        eventually("the clock has advanced", async || now_ms() > stopped_at + 5).await;

        let sql = format!("DELETE FROM entry; DELETE FROM attachment; DELETE FROM sqlite_sequence; {header}");
        raw(&path).execute_batch(&sql).unwrap();
        let next = term(&open(&path).await).await;
        assert!(next > lost, "I2: {next} after {lost}");
        let version: i64 = raw(&path).query_row("PRAGMA user_version", (), |row| row.get(0)).unwrap();
        assert_eq!(version, 2);
    }
}

#[tokio::test]
async fn the_counter_covers_a_clock_that_went_back() {
    let (_dir, path, store) = fresh().await;
    let tomorrow = Fence::new(now_ms() + 86_400_000).ok();
    let claim = won(store.acquire(&AcquireRequest { floor: tomorrow, ..request("feed", "a") }).await).claim;
    release(&store, &claim).await;
    assert_eq!(term(&open(&path).await).await.get(), claim.fence.get() + 1, "I2");
}

/// Each pair has the same token once in a thousand times, so six repeats occur in one run of ten million.
#[tokio::test(flavor = "multi_thread")]
async fn files_that_grant_at_the_same_time_give_different_tokens() {
    let homes = [(); 20].map(|()| home());
    let mut stores = Vec::new();
    for (_, path) in &homes {
        stores.push(open(path).await);
    }
    let terms: JoinSet<_> = stores.into_iter().map(|store| async move { term(&store).await }).collect();
    let tokens = BTreeSet::from_iter(terms.join_all().await);
    assert!(tokens.len() >= 15, "{tokens:?}");
}
