//! Names and paths are data.

use crate::support::{AHEAD, counted_request, lease, open, request, won};
use leasehold_core::{Fence, FenceChecks, LeaseStore, ResourceName};
use leasehold_sqlite::SqliteStore;
use leasehold_testkit::steps::within;

#[tokio::test]
async fn odd_paths_are_ordinary_and_one_file_is_one_store() {
    let dir = tempfile::tempdir().unwrap();
    for name in
        ["a b.db", "a?x=1&y#z", "ünï 🦀", "%41.db", ":memory:.db", "quote'\"", "file:x", "-wal", "semi;colon"]
    {
        let path = dir.path().join(name);
        let store = open(&path).await;
        let fence = won(store.acquire(&counted_request("feed", name)).await).claim.fence;
        assert_eq!(fence.get(), AHEAD + 1, "{name}: it is a file of its own");
        assert!(path.is_file(), "{name}");
        assert_eq!(store.address(), format!("sqlite:{}", path.canonicalize().unwrap().display()));
    }
    // By other ways to the same file, and by its address.
    let path = dir.path().join("a b.db");
    std::os::unix::fs::symlink(&path, dir.path().join("link")).unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    let address = format!("sqlite://{}/a%20b.db?busy_timeout=500ms", dir.path().display());
    for same in [
        open(&dir.path().join("link")).await,
        open(&dir.path().join("sub/../a b.db")).await,
        SqliteStore::open(&address).await.unwrap(),
    ] {
        let record = same.inspect(&lease("feed")).await.unwrap();
        assert_eq!(record.counter.map(Fence::get), Some(AHEAD + 1));
        assert_eq!(same.address(), format!("sqlite:{}", path.canonicalize().unwrap().display()));
    }
}

#[tokio::test]
async fn resources_that_differ_in_case_or_form_have_gates_of_their_own() {
    let (_dir, _, store) = crate::support::fresh().await;
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    let mut held = Vec::new();
    for name in ["Dev", "dev", "a/b", "a%2Fb", "e\u{301}", "é", &"é".repeat(100)] {
        // All at once: each finds its gate free.
        let resource = ResourceName::new(name).unwrap();
        held.push(within(store.hold_gate(&resource, &claim.name, claim.fence)).await.unwrap());
    }
}

#[tokio::test]
async fn an_empty_file_in_utf_16_is_a_store_like_any_other() {
    let (_dir, path) = crate::support::home();
    let empty = "PRAGMA encoding = 'UTF-16le'; CREATE TABLE t (a); DROP TABLE t";
    crate::support::raw(&path).execute_batch(empty).unwrap();
    let store = open(&path).await;
    for name in ["ü/🦀", "ü/a", "ü", "Ā", "z"] {
        let claim = won(store.acquire(&request(name, "ñ")).await).claim;
        assert_eq!(open(&path).await.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
    }
    assert_eq!(store.list("ü/").await.unwrap().iter().flatten().count(), 2);
}
