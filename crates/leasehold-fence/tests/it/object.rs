//! An object behind a fence: in memory, and on a real server that speaks S3, with a connection that loses answers.

mod contract;

use crate::fence;
use bytes::Bytes;
use http_body_util::BodyExt;
use leasehold_core::{BoxFuture, FencedError, Mark, MemoryStore, TokioClock, Writer};
use leasehold_fence::object::Fenced;
use leasehold_testkit::{fenced::term, s3::S3, steps::within};
use object_store::{
    ClientOptions, ObjectStore, ObjectStoreExt,
    aws::AmazonS3Builder,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
    local::LocalFileSystem,
    memory::InMemory,
    path::Path,
    throttle::{ThrottleConfig, ThrottledStore},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::Notify;

async fn open(store: &Arc<dyn ObjectStore>) -> Fenced {
    under(store, "compaction").await.unwrap()
}

async fn under(store: &Arc<dyn ObjectStore>, lease: &str) -> Result<Fenced, FencedError> {
    let mark = Mark::new("manifest", lease).unwrap();
    Fenced::open(store.clone(), "tables/manifest", mark).await
}

/// What happens to a write between a client and its server.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// The server makes the write, and the client hears of an error, after which it repeats the write.
    Error,
    /// The server makes the write, and the client hears nothing.
    Silence,
    /// The server does not see the condition.
    Unconditional,
}

/// The connection to a server, with a fault for the next write.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wire {
    client: reqwest::Client,
    fault: Arc<Mutex<Option<Fault>>>,
    /// Notified when an answer was held back for [`Fault::Silence`].
    silenced: Arc<Notify>,
}

impl Wire {
    fn next(&self, fault: Fault) {
        *self.fault.lock().unwrap() = Some(fault);
    }

    fn store(&self, server: &S3) -> Arc<dyn ObjectStore> {
        self.bucket(&server.url(), S3::BUCKET)
    }

    pub(crate) fn bucket(&self, url: &str, name: &str) -> Arc<dyn ObjectStore> {
        let builder = AmazonS3Builder::new().with_endpoint(url).with_allow_http(true);
        let builder = builder.with_region("us-east-1").with_bucket_name(name);
        let builder = builder.with_access_key_id(S3::KEY_ID).with_secret_access_key(S3::SECRET);
        Arc::new(builder.with_http_connector(self.clone()).build().unwrap())
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut parts, body) = request.into_parts();
        let is_write = parts.method == http::Method::PUT;
        let fault = if is_write { self.fault.lock().unwrap().take() } else { None };
        if fault == Some(Fault::Unconditional) {
            parts.headers.remove("if-match");
            // The signature covers that header.
            parts.headers.remove("authorization");
            self.next(Fault::Unconditional);
        }
        let body = body.collect().await.unwrap().to_bytes();
        // MinIO closes a connection after a 412, and this client, unlike that of object_store, repeats nothing.
        let request = self
            .client
            .request(parts.method, parts.uri.to_string())
            .headers(parts.headers)
            .header("connection", "close")
            .body(body);
        let answer = request.send().await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        match fault {
            Some(Fault::Error) => {
                Ok(http::Response::builder().status(503).body(Bytes::new().into()).unwrap())
            }
            Some(Fault::Silence) => {
                self.silenced.notify_one();
                std::future::pending().await
            }
            _ => {
                let (parts, body) = http::Response::from(answer).into_parts();
                let body = body.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error));
                Ok(HttpResponse::from_parts(parts, HttpResponseBody::new(body)))
            }
        }
    }
}

impl HttpConnector for Wire {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Wire {
    fn call<'a: 'c, 'c>(&'a self, request: HttpRequest) -> BoxFuture<'c, Result<HttpResponse, HttpError>> {
        Box::pin(self.send(request))
    }
}

/// Adds a line, and so shows whatever is lost, doubled or late.
async fn append(object: &Fenced, writer: &impl Writer, line: &str) -> Result<(), FencedError> {
    let add =
        |content: Option<Bytes>| [content.unwrap_or_default(), format!("{line}\n").into()].concat().into();
    object.update(writer, add).await
}

async fn lines(object: &Fenced) -> Vec<String> {
    let content = object.get().await.unwrap().unwrap();
    str::from_utf8(&content).unwrap().lines().map(ToOwned::to_owned).collect()
}

/// I1: many writers of rising fences, each write made once or refused.
async fn writers_to_s3_are_never_late_lost_or_doubled_though_answers_are(server: &S3) {
    let wire = Wire::default();
    let store = wire.store(server);
    // Fewer writes in all than the object remembers, so that each has a known outcome however long its writer stalls.
    let writers = (1..=5_u64).map(|number| {
        let (store, wire) = (store.clone(), wire.clone());
        tokio::spawn(async move {
            let object = open(&store).await;
            let mut made = Vec::new();
            for at in 0..3 {
                wire.next(Fault::Error);
                let line = format!("{number} {at}");
                match append(&object, &fence(number), &line).await {
                    Ok(()) => made.push(line),
                    Err(FencedError::Stale(_)) => {}
                    Err(other) => panic!("{other}"),
                }
            }
            made
        })
    });
    let mut made = Vec::new();
    for writer in writers.collect::<Vec<_>>() {
        made.extend(writer.await.unwrap());
    }
    assert!(made.ends_with(&["5 2".to_owned()]), "the highest is never refused");
    let lines = lines(&open(&store).await).await;
    assert_eq!(lines, made, "sorted by fence, as they were collected");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn on_s3_every_case_holds() {
    let server = S3::start().await.unwrap();
    let emptied = || {
        server.ask("DELETE", "/tables/manifest", "").unwrap();
        &server
    };
    leasehold_testkit::run_cases!(
        writers_to_s3_are_never_late_lost_or_doubled_though_answers_are(emptied()),
        a_repeated_write_that_meets_itself_was_made(emptied()),
        a_write_without_an_answer_is_unknown_when_the_time_of_its_writer_is_over(emptied()),
        a_late_write_is_refused_though_the_successor_wrote_the_same_content(emptied()),
        a_store_that_cannot_compare_is_refused_at_the_door(emptied()),
    );
}

async fn a_repeated_write_that_meets_itself_was_made(server: &S3) {
    let wire = Wire::default();
    let object = open(&wire.store(server)).await;
    for line in ["created", "replaced"] {
        wire.next(Fault::Error);
        append(&object, &fence(7), line).await.unwrap();
        assert_eq!(*wire.fault.lock().unwrap(), None, "there was a fault");
    }
    assert_eq!(lines(&object).await, ["created", "replaced"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_sixteen_others_overtake_has_an_unknown_outcome() {
    for (others, known) in [(15, true), (16, false)] {
        let object = open(&(Arc::new(InMemory::new()) as Arc<dyn ObjectStore>)).await;
        let stalls = |_| {
            for _ in 0..others {
                let put = async { object.put(&fence(2), "new").await };
                tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(put)).unwrap();
            }
            "late".into()
        };
        let late = object.update(&fence(1), stalls).await.unwrap_err();
        assert!(
            matches!((known, &late), (true, FencedError::Stale(_)) | (false, FencedError::Unknown(_))),
            "{late}"
        );
        assert_eq!(object.get().await.unwrap().unwrap(), "new", "I1");
    }
}

async fn a_write_without_an_answer_is_unknown_when_the_time_of_its_writer_is_over(server: &S3) {
    let wire = Wire::default();
    let object = open(&wire.store(server)).await;
    wire.next(Fault::Silence);
    let writer = term(&Mark::new("manifest", "compaction").unwrap(), fence(7), Duration::from_secs(60));
    let (late, ()) = tokio::join!(append(&object, writer.grant(), "made"), async {
        within(wire.silenced.notified()).await;
        // The clock now jumps to the writer's deadline.
        tokio::time::pause();
    });
    tokio::time::resume();
    let late = late.unwrap_err();
    assert!(matches!(late, FencedError::Unknown(_)), "{late}");
    assert_eq!(lines(&object).await, ["made"]);
}

// S3 hashes the content only: a condition on the hash does not see who wrote it.
async fn a_late_write_is_refused_though_the_successor_wrote_the_same_content(server: &S3) {
    let object = open(&Wire::default().store(server)).await;
    object.put(&fence(1), "same").await.unwrap();
    let writes_late = |_| {
        // The old holder has compared, and now blocks this runtime.
        let successor = async { open(&Wire::default().store(server)).await.put(&fence(2), "same").await };
        let put = || tokio::runtime::Runtime::new().unwrap().block_on(successor);
        std::thread::scope(|scope| scope.spawn(put).join()).unwrap().unwrap();
        "late".into()
    };
    let late = object.update(&fence(1), writes_late).await;
    assert!(matches!(late, Err(FencedError::Stale(stale)) if stale.highest == fence(2)));
    assert_eq!(object.get().await.unwrap().unwrap(), "same");
}

async fn a_store_that_cannot_compare_is_refused_at_the_door(server: &S3) {
    let dir = tempfile::tempdir().unwrap();
    let files: Arc<dyn ObjectStore> = Arc::new(LocalFileSystem::new_with_prefix(dir.path()).unwrap());
    let refused = under(&files, "l").await.unwrap_err().to_string();
    assert!(refused.contains("for files, use `leasehold_fence::file`"), "{refused}");

    let wire = Wire::default();
    wire.next(Fault::Unconditional);
    let refused = under(&wire.store(server), "l").await.unwrap_err().to_string();
    assert!(refused.contains("ignores the condition"), "{refused}");

    let object = open(&Wire::default().bucket(&server.url(), "missing")).await;
    let refused = object.put(&fence(1), "new").await.unwrap_err();
    assert!(
        matches!(refused, FencedError::Failed(_)) && refused.to_string().contains("NoSuchBucket"),
        "{refused}"
    );
}

#[tokio::test]
async fn an_object_without_a_readable_mark_is_left_alone() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let object = open(&store).await;
    let path = Path::from("tables/manifest");
    let long = "x".repeat(5_000);
    for bad in ["plain", "\n", "{}\n", "{\"lease\":\"compaction\",\"fence\":0,\"writes\":[]}\n", &long] {
        store.put(&path, bad.to_owned().into()).await.unwrap();
        let refused = object.put(&fence(9), "new").await.unwrap_err();
        assert!(matches!(refused, FencedError::Unreadable { .. }), "{refused}");
        assert_eq!(store.get(&path).await.unwrap().bytes().await.unwrap(), bad);
    }
    store.delete(&path).await.unwrap();
    object.put(&fence(3), "kept").await.unwrap();
    let other = under(&store, "another").await.unwrap().put(&fence(9), "new").await.unwrap_err();
    assert!(other.to_string().contains("it belongs to lease compaction"), "{other}");
    assert_eq!(object.get().await.unwrap().unwrap(), "kept");
}

#[tokio::test]
async fn raising_the_mark_changes_no_content() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let object = open(&store).await;
    for token in [1, 2] {
        object.raise_mark(&fence(token)).await.unwrap();
        assert_eq!(object.get().await.unwrap(), None);
    }
    for (token, content) in [(2, String::new()), (3, "long".repeat(1_000))] {
        object.put(&fence(token), content.clone()).await.unwrap();
        object.raise_mark(&fence(token + 1)).await.unwrap();
        assert!(matches!(object.put(&fence(token), "late").await, Err(FencedError::Stale(_))));
        assert_eq!(object.get().await.unwrap().unwrap(), content);
    }
}

#[tokio::test]
async fn content_that_an_earlier_release_adds_to_a_bare_mark_is_read() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let object = open(&store).await;
    object.raise_mark(&fence(1)).await.unwrap();
    // Such a release adds the id of its write, and keeps the fields that it does not know.
    let path = Path::from("tables/manifest");
    let stored = store.get(&path).await.unwrap().bytes().await.unwrap();
    let mut header: serde_json::Value = serde_json::from_slice(&stored).unwrap();
    header["writes"]
        .as_array_mut()
        .unwrap()
        .insert(0, serde_json::json!(leasehold_core::AttemptId::random()));
    store.put(&path, format!("{header}\ncontent").into()).await.unwrap();
    assert_eq!(object.get().await.unwrap().unwrap(), "content");
}

#[tokio::test(start_paused = true)]
async fn an_upload_may_outlast_the_ttl_of_a_term_that_is_renewed() {
    let config = ThrottleConfig { wait_put_per_call: Duration::from_secs(60), ..ThrottleConfig::default() };
    let store: Arc<dyn ObjectStore> = Arc::new(ThrottledStore::new(InMemory::new(), config));
    let object = open(&store).await;
    let clock = Arc::new(TokioClock::new());
    let leases = Arc::new(MemoryStore::new(clock.clone()));
    let node = leasehold::Node::builder(leases).clock(clock).start().await.unwrap();
    let guard = node.lease("compaction").ttl(Duration::from_secs(10)).acquire().await.unwrap();
    object.put(guard.term(), "slow").await.unwrap();
    assert_eq!(object.get().await.unwrap().unwrap(), "slow");
}
