//! The statement that renews a row without reading it must follow the same rule of liveness as a read (I3).

use crate::support::{LONG, Part, config, fresh, home, lease, raw, request, won};
use leasehold_core::{
    LeaseStore, ManualClock, Moment,
    driver::{Driver, DriverError, Key, Swap, Swapped},
};
use leasehold_sqlite::SqliteStore;
use std::{path::Path, sync::Arc};

/// An extension of the lease `feed` in its present version.
async fn extension(store: &SqliteStore) -> Swap {
    let key = Key::lease(&lease("feed"));
    let entry = store.driver().get(std::slice::from_ref(&key)).await.remove(0).unwrap().unwrap();
    Swap::extend(key, entry.version, 2 * LONG)
}

/// Whether the extension was made. The row must agree with the answer.
async fn extends(store: &SqliteStore, path: &Path, swap: Swap) -> Result<bool, DriverError> {
    let until = || -> Option<i64> {
        raw(path).query_row("SELECT until FROM entry WHERE name = 'feed'", (), |row| row.get(0)).unwrap()
    };
    let before = until();
    let answer = store.driver().compare_and_swap(&[swap]).await.remove(0);
    let is_done = matches!(answer, Ok(Swapped::Done(_)));
    assert_eq!(until() != before, is_done, "{answer:?}");
    answer.map(|_| is_done)
}

#[tokio::test]
async fn only_a_live_row_of_this_boot_and_version_is_extended() {
    // `None` stands for damage.
    let cases = [
        ("until = 1001", Some(true)),
        ("until = 1000", Some(false)),
        ("until = NULL", Some(false)),
        ("boot = 'another'", Some(false)),
        ("version = ~version", Some(false)),
        ("until = 1 << 62", None),
    ];
    for (change, expected) in cases {
        let (_dir, path) = home();
        let clock = Arc::new(ManualClock::starting_at(Moment::from_nanos(1000)));
        let store = SqliteStore::with(&config(&path).with_clock(clock)).await.unwrap();
        won(store.acquire(&request("feed", "a")).await);
        let swap = extension(&store).await;
        raw(&path).execute(&format!("UPDATE entry SET {change}"), ()).unwrap();
        assert_eq!(extends(&store, &path, swap).await.ok(), expected, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_of_another_session_is_extended_only_while_its_process_runs() {
    let (_dir, path, store) = fresh().await;
    let mut holder = Part::start("hold", &path, "feed");
    holder.says().await;
    let swap = extension(&store).await;
    assert!(extends(&store, &path, swap.clone()).await.unwrap());
    holder.kill();
    holder.end_killed().await;
    assert!(!extends(&store, &path, swap).await.unwrap());
}
