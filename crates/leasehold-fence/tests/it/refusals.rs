//! Each plain adapter reports a refusal to its writer, once.

use crate::fence;
use leasehold_fence::{
    Fence, FencedError, Lost, Mark, Stale, Writer, file, http, idempotent::Journal, object, redis, sqlite,
};
use leasehold_testkit::{redis::Redis, steps::ok};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tower::{Layer, ServiceExt, service_fn};

/// A writer with token 1, for resources that have accepted 2.
#[derive(Default)]
struct LateWriter(Mutex<Vec<(Mark, Stale)>>);

impl Writer for LateWriter {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        Ok((fence(1), None))
    }

    fn refused(&self, mark: &Mark, stale: Stale) {
        self.0.lock().unwrap().push((mark.clone(), stale));
    }
}

impl LateWriter {
    #[track_caller]
    fn assert_told<T>(&self, result: Result<T, FencedError>) {
        assert!(matches!(result, Err(FencedError::Stale(_))));
        let reports = std::mem::take(&mut *self.0.lock().unwrap());
        assert_eq!(reports, [(mark(), Stale { presented: fence(1), highest: fence(2) })]);
    }
}

fn mark() -> Mark {
    Mark::new("d", "l").unwrap()
}

#[tokio::test]
async fn a_file_and_its_journal_tell_the_writer() {
    let dir = tempfile::tempdir().unwrap();
    let file = file::Fenced::new(dir.path().join("data"), mark()).unwrap();
    file.raise_mark(&fence(2)).unwrap();
    let late = LateWriter::default();
    late.assert_told(file.append(&late, "x"));
    late.assert_told(file.replace(&late, "x"));
    late.assert_told(file.raise_mark(&late));
    late.assert_told(Journal::<_, u8>::open(file, mark(), &late).await);
}

#[tokio::test]
async fn an_object_and_its_journal_tell_the_writer() {
    let store = Arc::new(object_store::memory::InMemory::new());
    let object = object::Fenced::open(store, "data", mark()).await.unwrap();
    object.raise_mark(&fence(2)).await.unwrap();
    let late = LateWriter::default();
    late.assert_told(object.put(&late, "x").await);
    late.assert_told(Journal::<_, u8>::open(object, mark(), &late).await);
}

#[test]
fn a_mark_and_a_floor_in_sqlite_tell_the_writer() {
    let mut db = rusqlite::Connection::open_in_memory().unwrap();
    sqlite::write(&mut db, &mark(), fence(2), |_| ok(())).unwrap();
    let late = LateWriter::default();
    late.assert_told(sqlite::write(&mut db, &mark(), &late, |_| ok(())));
    sqlite::retire(&mut db, &leasehold_fence::Retirement::of("l").unwrap()).unwrap();
    late.assert_told(sqlite::write(&mut db, &mark(), &late, |_| ok(())));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_tells_the_writer() {
    let server = Redis::new().start().await.unwrap();
    let data = redis::Fenced::new(crate::redis::connect(&server.url()).await, mark());
    data.set(fence(2), "key", 1).await.unwrap();
    let late = LateWriter::default();
    late.assert_told(data.set(&late, "key", 2).await);
}

#[tokio::test]
async fn the_check_of_a_response_tells_the_writer() {
    let service = http::FenceLayer::new(mark(), http::InProcess::default())
        .layer(service_fn(|_| async { ok(::http::Response::new(())) }));
    let send = async |writer: &dyn Writer| {
        let client = http::PresentLayer::new(mark().lease, writer).layer(service.clone());
        let response = client.oneshot(::http::Request::new(())).await.unwrap();
        http::check(&mark(), &writer, response.status(), response.headers())
    };
    send(&fence(2)).await.unwrap();
    let late = LateWriter::default();
    late.assert_told(send(&late).await);
}
