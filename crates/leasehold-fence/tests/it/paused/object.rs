//! Lines of an object in S3.

use crate::{
    object::Wire,
    paused::resource::{Resource, mark, numbers},
};
use bytes::Bytes;
use leasehold_fence::{Fence, FencedError, object::Fenced};
use leasehold_testkit::s3::S3;
use object_store::{Error, ObjectStore, ObjectStoreExt};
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
        let store = Wire::default().bucket(address, S3::BUCKET);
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
