//! Lines of an object in S3.

use crate::paused::resource::{Resource, mark, numbers};
use bytes::Bytes;
use http_body_util::BodyExt;
use leasehold_core::BoxFuture;
use leasehold_fence::{Fence, FencedError, object::Fenced};
use leasehold_testkit::s3::S3;
use object_store::{
    ClientOptions, Error, ObjectStore, ObjectStoreExt,
    aws::AmazonS3Builder,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use std::sync::Arc;

pub(crate) struct Lines {
    store: Arc<dyn ObjectStore>,
    fenced: Fenced,
    name: &'static str,
}

impl Lines {
    async fn content(&self) -> Option<Bytes> {
        match self.store.get(&self.name.into()).await {
            Ok(found) => Some(found.bytes().await.unwrap()),
            Err(Error::NotFound { .. }) => None,
            Err(other) => panic!("{other}"),
        }
    }
}

fn with_line(content: Option<Bytes>, fence: Fence) -> Bytes {
    [content.unwrap_or_default(), format!("{}\n", fence.get()).into()].concat().into()
}

impl Resource for Lines {
    type Server = S3;

    async fn start() -> (S3, String) {
        let server = S3::start().await.unwrap();
        let address = server.url();
        (server, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        let builder = AmazonS3Builder::new().with_endpoint(address).with_allow_http(true);
        let builder = builder.with_region("us-east-1").with_bucket_name(S3::BUCKET);
        let builder = builder.with_access_key_id(S3::KEY_ID).with_secret_access_key(S3::SECRET);
        let store: Arc<dyn ObjectStore> =
            Arc::new(builder.with_http_connector(Client::default()).build().unwrap());
        Self { fenced: Fenced::open(store.clone(), name, mark()).await.unwrap(), store, name }
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        self.fenced.update(&fence, |content| with_line(content, fence)).await
    }

    /// Replaces whatever is there by what it had read, and its line.
    async fn write_bare(&mut self, fence: Fence) {
        let content = with_line(self.content().await, fence);
        self.store.put(&self.name.into(), content.into()).await.unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        numbers(str::from_utf8(&self.content().await.unwrap()).unwrap())
    }
}

/// The connection to the server, since these tests have an `object_store` without one.
#[derive(Debug, Clone, Default)]
struct Client(reqwest::Client);

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Client {
    fn call<'a: 'c, 'c>(&'a self, request: HttpRequest) -> BoxFuture<'c, Result<HttpResponse, HttpError>> {
        let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            // MinIO closes a connection after a 412, and this client, unlike that of object_store, repeats nothing.
            let request = self
                .0
                .request(parts.method, parts.uri.to_string())
                .headers(parts.headers)
                .header("connection", "close");
            let answer = request.body(body).send().await.map_err(failed)?;
            let (parts, body) = http::Response::from(answer).into_parts();
            Ok(HttpResponse::from_parts(parts, HttpResponseBody::new(body.map_err(failed))))
        })
    }
}
