//! Requests to a service that compares no fences, but knows idempotency keys.

use crate::paused::resource::{BARE, FENCED, Resource, mark, numbers};
use axum::{Router, http::HeaderMap, routing::get};
use leasehold_fence::{
    Fence, FencedError, file,
    idempotent::{Journal, Key},
};
use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};
use tempfile::TempDir;

const KEY: &str = "idempotency-key";

pub(crate) struct Payments {
    service: Service,
    file: PathBuf,
    journal: Option<Journal<file::Fenced, u64>>,
}

struct Service {
    client: reqwest::Client,
    url: String,
}

/// Notes the fence of each request that has an effect: one whose key was never seen.
fn service() -> Router {
    let (effects, keys) = (Arc::<Mutex<String>>::default(), Arc::<Mutex<HashSet<String>>>::default());
    let noted = effects.clone();
    let pay = async move |headers: HeaderMap, fence: String| {
        let is_new =
            headers.get(KEY).is_none_or(|key| keys.lock().unwrap().insert(key.to_str().unwrap().to_owned()));
        if is_new {
            *noted.lock().unwrap() += &format!("{fence}\n");
        }
    };
    Router::new().route("/", get(async move || effects.lock().unwrap().clone()).put(pay))
}

impl Service {
    async fn pay(&self, fence: u64, key: Option<&Key>) {
        let mut request = self.client.put(&self.url).body(fence.to_string());
        if let Some(key) = key {
            request = request.header(KEY, key.as_str());
        }
        request.send().await.unwrap().error_for_status().unwrap();
    }
}

impl Resource for Payments {
    type Server = TempDir;

    async fn start() -> (TempDir, String) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let app = Router::new().nest(&format!("/{FENCED}"), service()).nest(&format!("/{BARE}"), service());
        tokio::spawn(async { axum::serve(listener, app).await.unwrap() });
        let dir = tempfile::tempdir().unwrap();
        let address = format!("{address} {}", dir.path().display());
        (dir, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        let (service, dir) = address.split_once(' ').unwrap();
        let url = format!("http://{service}/{name}");
        let service = Service { client: reqwest::Client::new(), url };
        Self { service, file: Path::new(dir).join("payments.json"), journal: None }
    }

    /// A new holder first sends again what the last one may have left undone.
    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        if self.journal.is_none() {
            let mut journal =
                Journal::open(file::Fenced::new(&self.file, mark()).unwrap(), mark(), &fence).await?;
            for (key, left) in journal.unfinished() {
                self.service.pay(left, Some(&key)).await;
                journal.finish(&fence, &key).await?;
            }
            self.journal = Some(journal);
        }
        let journal = self.journal.as_mut().unwrap();
        let key = journal.note(&fence, fence.get()).await?;
        self.service.pay(fence.get(), Some(&key)).await;
        journal.finish(&fence, &key).await
    }

    async fn write_bare(&mut self, fence: Fence) {
        self.service.pay(fence.get(), None).await;
    }

    async fn history(&mut self) -> Vec<u64> {
        numbers(&self.service.client.get(&self.service.url).send().await.unwrap().text().await.unwrap())
    }
}
