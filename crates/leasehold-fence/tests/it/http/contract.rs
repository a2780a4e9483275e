//! The contract of a fenced resource, over the handlers of a service.

use axum::body::Body;
use http::{Request, Response};
use leasehold_core::{
    FencedError, Mark, MemoryStore, Writer,
    driver::{Collection, Condition, Driver, Key, Swap},
};
use leasehold_fence::http::{FenceLayer, InProcess, PresentLayer, is_unknown, stale};
use leasehold_testkit::fenced::{Counter, Halfway, Resource};
use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
};
use tokio::sync::watch;
use tower::{Layer, ServiceExt, service_fn};

struct Service {
    layer: FenceLayer,
    store: Option<Arc<MemoryStore>>,
    number: Arc<Mutex<Option<u64>>>,
    /// Each running handler has a receiver.
    handlers: watch::Sender<()>,
}

impl Service {
    fn new(store: Option<Arc<MemoryStore>>) -> Self {
        let mark = Mark::new("invoices", "invoice-run").unwrap();
        let layer = match store.clone() {
            Some(store) => FenceLayer::new(mark, store),
            None => FenceLayer::new(mark, InProcess::default()),
        };
        Self { layer, store, number: Arc::default(), handlers: watch::Sender::default() }
    }

    async fn request(
        &self,
        mark: &Mark,
        writer: &dyn Writer,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), FencedError> {
        let work = Arc::new(Mutex::new(Some((work, self.handlers.subscribe()))));
        let handler = service_fn(move |_: Request<Body>| {
            let (work, running) = work.lock().unwrap().take().unwrap();
            async move {
                work.await;
                drop(running);
                Ok::<_, Infallible>(Response::new(Body::empty()))
            }
        });
        let mut client =
            PresentLayer::new(mark.lease.clone(), writer).layer(self.layer.layer(handler).boxed());
        let answer = tower::Service::call(&mut client, Request::put("/").body(Body::empty()).unwrap());
        let answer = answer.await.map_err(|error| *error.downcast::<FencedError>().unwrap())?;
        match stale(answer.status(), answer.headers()) {
            Some(stale) => Err(stale.into()),
            None if answer.status().is_success() => Ok(()),
            None if is_unknown(answer.headers()) => Err(FencedError::unknown(answer.status().to_string())),
            None => Err(FencedError::failed(answer.status().to_string())),
        }
    }
}

impl Resource for Service {
    async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
        let number = self.number.clone();
        self.request(mark, writer, async move {
            // Like a statement at a database, it runs on if the handler is dropped.
            tokio::spawn(async move { *number.lock().unwrap() = Some(value) }).await.unwrap();
        })
        .await
    }

    async fn read(&self, _: &Mark) -> Option<u64> {
        *self.number.lock().unwrap()
    }
}

impl Counter for Service {
    async fn increment(&self, mark: &Mark, writer: &dyn Writer, halfway: Halfway) -> Result<(), FencedError> {
        let number = self.number.clone();
        self.request(mark, writer, async move {
            let read = number.lock().unwrap().unwrap();
            halfway.wait().await;
            *number.lock().unwrap() = Some(read + 1);
        })
        .await
    }

    async fn lose_guard(&self, mark: &Mark) {
        if let Some(store) = &self.store {
            let gate = Key::new(Collection::Gate, mark.lease.as_str(), mark.resource.as_str());
            store.driver().compare_and_swap(&[Swap::delete(gate, Condition::Always)]).await;
            self.handlers.closed().await;
        }
    }
}

async fn in_process() -> Service {
    Service::new(None)
}

async fn in_a_store() -> Service {
    Service::new(Some(super::store_after(100, "invoice-run").await))
}

mod marks_in_process {
    under_trouble!(super::in_process);
}

mod marks_in_a_store {
    under_trouble!(super::in_a_store);
}
