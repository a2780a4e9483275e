//! Names and paths are data.

use crate::support::{lease, open, request, won};
use leasehold_core::{Admit, Fence, FenceChecks, LeaseStore, ResourceName};
use leasehold_sqlite::SqliteStore;
use std::sync::Arc;

#[tokio::test]
async fn odd_paths_are_ordinary_and_one_file_is_one_store() {
    let dir = tempfile::tempdir().unwrap();
    for name in
        ["a b.db", "a?x=1&y#z", "ünï 🦀", "%41.db", ":memory:.db", "quote'\"", "file:x", "-wal", "semi;colon"]
    {
        let path = dir.path().join(name);
        let store = open(&path).await;
        let fence = won(store.acquire(&request("feed", name)).await).claim.fence;
        assert_eq!(fence, Fence::FIRST, "{name}: it is a file of its own");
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
        assert_eq!(record.counter, Some(Fence::FIRST));
        assert_eq!(same.address(), format!("sqlite:{}", path.canonicalize().unwrap().display()));
    }
}

#[tokio::test]
async fn odd_resources_have_gates_of_their_own() {
    let (_dir, path) = crate::support::home();
    let store = Arc::new(open(&path).await);
    let fence = won(store.acquire(&request("feed", "a")).await).claim.fence;
    let longest = "é".repeat(100);
    let odd = [
        "Dev",
        "dev",
        "dev ",
        "../../x",
        "/",
        "a/b",
        "a%2Fb",
        "*",
        "'; DROP TABLE entry; --",
        "e\u{301}",
        "é",
        &longest,
    ];
    let mut held = Vec::new();
    for name in odd {
        // All at once: each finds its gate free.
        held.push(store.hold_gate(&ResourceName::new(name).unwrap(), &lease("feed"), fence).await.unwrap());
    }
    let gates = "SELECT count(*) FROM entry WHERE collection = 'gate'";
    let gates: i64 = crate::support::raw(&path).query_row(gates, (), |row| row.get(0)).unwrap();
    assert_eq!(usize::try_from(gates), Ok(odd.len()));
    for name in odd {
        let again = store.admit(&ResourceName::new(name).unwrap(), &lease("feed"), fence).await;
        assert_eq!(again, Admit::Accepted, "{name}");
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
