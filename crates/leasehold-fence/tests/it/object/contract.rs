//! The contract of a fenced resource, over objects.

use leasehold_core::{FencedError, Mark, Writer};
use leasehold_fence::object::Fenced;
use leasehold_testkit::fenced::{Counter, Halfway, Resource};
use object_store::memory::InMemory;
use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

#[derive(Default)]
struct Objects(Arc<InMemory>, RandomState);

impl Objects {
    async fn open(&self, mark: &Mark) -> Fenced {
        Fenced::open(self.0.clone(), self.1.hash_one(mark).to_string(), mark.clone()).await.unwrap()
    }
}

fn number(content: Option<bytes::Bytes>) -> Option<u64> {
    str::from_utf8(&content?).unwrap().parse().ok()
}

impl Resource for Objects {
    async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
        self.open(mark).await.put(&writer, value.to_string()).await
    }

    async fn read(&self, mark: &Mark) -> Option<u64> {
        number(self.open(mark).await.get().await.unwrap())
    }
}

impl Counter for Objects {
    async fn increment(&self, mark: &Mark, writer: &dyn Writer, halfway: Halfway) -> Result<(), FencedError> {
        let increment = |content| {
            halfway.block();
            (number(content).unwrap() + 1).to_string().into()
        };
        self.open(mark).await.update(&writer, increment).await
    }
}

async fn objects() -> Objects {
    Objects::default()
}

leasehold_testkit::fenced_resource!(objects, halfway);
