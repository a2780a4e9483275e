//! A value behind an actor, in a process that others write to.

use crate::paused::resource::{BARE, FENCED, Resource, mark, numbers};
use axum::{
    Router,
    http::StatusCode,
    routing::{get, put},
};
use leasehold::{Node, store::Stale};
use leasehold_fence::{Fence, FencedError};
use std::sync::{Arc, Mutex};

pub(crate) struct Value {
    client: reqwest::Client,
    url: String,
}

type Lines = Arc<Mutex<String>>;

impl Resource for Value {
    type Server = Node;

    async fn start() -> (Node, String) {
        let node = Node::connect("memory:").await.unwrap();
        let (fenced, bare) = (Lines::default(), Lines::default());
        let actor = node.fenced(mark().resource, mark().lease, fenced.clone()).await.unwrap();
        let behind_the_actor = async move |number: String| {
            let fence: u64 = number.parse().unwrap();
            let add = move |lines: &mut Lines| *lines.lock().unwrap() += &format!("{number}\n");
            match actor.write(Fence::new(fence).unwrap(), add).await {
                Ok(()) => (StatusCode::OK, String::new()),
                Err(FencedError::Stale(stale)) => (StatusCode::CONFLICT, stale.highest.to_string()),
                Err(other) => panic!("{other}"),
            }
        };
        let noted = bare.clone();
        let app = Router::new()
            .route(
                &format!("/{FENCED}"),
                put(behind_the_actor).get(async move || fenced.lock().unwrap().clone()),
            )
            .route(
                &format!("/{BARE}"),
                get(async move || bare.lock().unwrap().clone())
                    .put(async move |number: String| *noted.lock().unwrap() += &format!("{number}\n")),
            );
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async { axum::serve(listener, app).await.unwrap() });
        (node, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        Self { client: reqwest::Client::new(), url: format!("{address}/{name}") }
    }

    async fn write(&mut self, presented: Fence) -> Result<(), FencedError> {
        let answer = self.client.put(&self.url).body(presented.to_string()).send().await.unwrap();
        if answer.status() == StatusCode::CONFLICT {
            let highest = answer.text().await.unwrap().parse().unwrap();
            return Err(Stale { presented, highest: Fence::new(highest).unwrap() }.into());
        }
        answer.error_for_status().map(drop).map_err(FencedError::failed)
    }

    async fn write_bare(&mut self, fence: Fence) {
        self.write(fence).await.unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        numbers(&self.client.get(&self.url).send().await.unwrap().text().await.unwrap())
    }
}
