//! Requests to a service of one's own.

use crate::paused::resource::{BARE, FENCED, Resource, mark, numbers};
use axum::{Router, http::HeaderMap, routing::get};
use leasehold_fence::{
    Fence, FencedError,
    http::{FenceLayer, InProcess, TOKEN, headers, stale},
};
use std::sync::{Arc, Mutex};

pub(crate) struct Requests {
    client: reqwest::Client,
    url: String,
}

/// Notes the token of each request that reaches the handler.
fn history() -> Router {
    let tokens = Arc::<Mutex<String>>::default();
    let noted = tokens.clone();
    let put = async move |headers: HeaderMap| {
        *noted.lock().unwrap() += &format!("{}\n", headers[TOKEN].to_str().unwrap());
    };
    Router::new().route("/", get(async move || tokens.lock().unwrap().clone()).put(put))
}

impl Resource for Requests {
    type Server = ();

    async fn start() -> ((), String) {
        let fenced = history().layer(FenceLayer::new(mark(), InProcess::default()));
        let app = Router::new().nest(&format!("/{FENCED}"), fenced).nest(&format!("/{BARE}"), history());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async { axum::serve(listener, app).await.unwrap() });
        ((), address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        Self { client: reqwest::Client::new(), url: format!("{address}/{name}") }
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        let (headers, _) = headers(&mark().lease, &fence)?;
        let answer =
            self.client.put(&self.url).headers(headers).send().await.map_err(FencedError::unknown)?;
        if let Some(stale) = stale(answer.status(), answer.headers()) {
            return Err(stale.into());
        }
        answer.error_for_status().map(drop).map_err(FencedError::failed)
    }

    /// The same request, to a service without the layer.
    async fn write_bare(&mut self, fence: Fence) {
        self.write(fence).await.unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        numbers(&self.client.get(&self.url).send().await.unwrap().text().await.unwrap())
    }
}
