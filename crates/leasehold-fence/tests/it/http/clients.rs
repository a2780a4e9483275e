//! Clients that disconnect, stall, or come all at once, over real connections.

use super::{layer, layer_with, lease, request, serve, status};
use axum::{
    Extension, Router,
    extract::Request,
    middleware::{Next, from_fn},
};
use http_body_util::{BodyExt, StreamBody};
use leasehold_core::Fence;
use leasehold_fence::http::{FenceLayer, interruptible};
use leasehold_testkit::steps::{round, within};
use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{Barrier, Notify, watch},
};
use tower::{Layer, ServiceExt, service_fn};

/// The layers of two replicas: with marks in the process, and with two connections to a store.
async fn replicas(dir: &TempDir) -> [[FenceLayer; 2]; 2] {
    let url = format!("sqlite:{}?busy_timeout=30s", dir.path().join("leases.db").display());
    let open = async || {
        let store = leasehold_sqlite::SqliteStore::open(&url).await.unwrap();
        round(&store, lease().as_str()).await;
        layer_with(Arc::new(store))
    };
    let shared = layer();
    [[shared.clone(), shared], [open().await, open().await]]
}

/// Sends the head of a request under token 1.
async fn begin(url: &str, length: usize) -> TcpStream {
    let mut client = TcpStream::connect(url.split('/').nth(2).unwrap()).await.unwrap();
    let fence = "fence-lease: price%20feed\r\nfence-token: 1";
    let head = format!("PUT /prices HTTP/1.1\r\nhost: prices\r\n{fence}\r\ncontent-length: {length}\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
    client
}

// I1
#[tokio::test]
async fn the_statement_of_a_client_that_has_left_ends_before_its_successor_begins() {
    let dir = TempDir::new().unwrap();
    for [one, other] in replicas(&dir).await {
        let (rows, turn) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Barrier::new(2)));
        let (table, slow) = (rows.clone(), turn.clone());
        let app = Router::new().fallback(async move |Extension(fence): Extension<Fence>| {
            let statement = tokio::spawn(async move {
                if fence == Fence::FIRST {
                    slow.wait().await;
                    slow.wait().await;
                }
                table.lock().unwrap().push(fence.get());
            });
            statement.await.unwrap();
        });
        let requests = watch::Sender::new(());
        let counted = requests.clone();
        let counted = from_fn(move |request: Request, next: Next| {
            let open = counted.subscribe();
            async move { (next.run(request).await, open).0 }
        });
        let old = begin(&serve(app.clone().layer(one).layer(counted)).await, 0).await;
        turn.wait().await;
        drop(old);
        within(requests.closed()).await;
        let url = serve(app.layer(other)).await;
        let mut new = std::pin::pin!(status(&url, "2"));
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut new).await.is_err(), "it waits");
        turn.wait().await;
        assert_eq!(new.await, 200);
        assert_eq!(*rows.lock().unwrap(), [1, 2]);
    }
}

#[tokio::test]
async fn an_upload_that_stalls_is_refused_when_its_successor_comes() {
    let dir = TempDir::new().unwrap();
    for [one, other] in replicas(&dir).await {
        let admitted = Arc::new(Notify::new());
        let told = admitted.clone();
        let app = Router::new().fallback(async move |request: Request| {
            told.notify_one();
            request.into_body().collect().await.map(drop).map_err(|_| http::StatusCode::BAD_REQUEST)
        });
        let mut old = begin(&serve(app.clone().layer(one)).await, 5).await;
        admitted.notified().await;
        assert_eq!(status(&serve(app.layer(other)).await, "2").await, 200);
        let mut answer = [0; 12];
        old.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 409");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_is_refused_with_the_body_of_tonic_or_of_any_other_type() {
    async fn read<B: http_body::Body>(request: Request<B>) -> Result<http::Response<()>, Infallible> {
        if request.headers()["fence-token"] == "1" {
            assert!(request.into_body().collect().await.is_err());
        }
        Ok(http::Response::new(()))
    }
    let never = futures_util::stream::pending::<Result<http_body::Frame<bytes::Bytes>, Infallible>>;
    let request = |token| request(token, StreamBody::new(never()));
    let other = layer().layer(service_fn(|request| read(interruptible(request).map(axum::body::Body::new))));
    let tonic = layer()
        .layer(service_fn(read))
        .map_request(|request: Request<_>| request.map(tonic::body::Body::new));
    for service in [other.boxed_clone(), tonic.boxed_clone()] {
        let both =
            futures_util::future::join(service.clone().oneshot(request(1)), service.oneshot(request(2)));
        let (old, new) = within(both).await;
        let (old, new) = (old.unwrap(), new.unwrap());
        assert_eq!([old.status(), new.status()], [409, 200]);
        assert!(leasehold_fence::http::is_unknown(old.headers()), "its handler had begun");
    }
}

#[tokio::test]
async fn requests_under_one_token_are_handled_together_on_all_replicas() {
    let dir = TempDir::new().unwrap();
    for [one, other] in replicas(&dir).await {
        let all = Arc::new(Barrier::new(50));
        let app = Router::new().fallback(async move || _ = all.wait().await);
        let urls = [serve(app.clone().layer(one)).await, serve(app.layer(other)).await];
        let requests = urls.iter().cycle().take(50).map(|url| status(url, "2"));
        assert_eq!(futures_util::future::join_all(requests).await, [200; 50]);
    }
}
