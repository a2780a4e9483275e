//! The contract of a fenced resource, over files whose lines add up to the number.

use leasehold_core::{FencedError, Mark, Writer};
use leasehold_fence::file::Fenced;
use leasehold_testkit::fenced::{Counter, Halfway, Resource};
use std::{
    hash::{BuildHasher, RandomState},
    path::PathBuf,
};
use tokio::task::block_in_place;

struct Files(tempfile::TempDir, RandomState);

impl Files {
    fn path(&self, mark: &Mark) -> PathBuf {
        self.0.path().join(self.1.hash_one(mark).to_string())
    }
}

impl Resource for Files {
    async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
        block_in_place(|| Fenced::new(self.path(mark), mark.clone())?.replace(&writer, format!("{value}\n")))
    }

    async fn read(&self, mark: &Mark) -> Option<u64> {
        let lines = std::fs::read_to_string(self.path(mark)).ok()?;
        Some(lines.lines().map(|line| line.parse::<u64>().unwrap()).sum())
    }
}

/// The content is asked for after the fence was compared.
struct One(Halfway);

impl AsRef<[u8]> for One {
    fn as_ref(&self) -> &[u8] {
        self.0.block();
        b"1\n"
    }
}

impl Counter for Files {
    async fn increment(&self, mark: &Mark, writer: &dyn Writer, halfway: Halfway) -> Result<(), FencedError> {
        block_in_place(|| Fenced::new(self.path(mark), mark.clone())?.append(&writer, One(halfway)))
    }
}

async fn files() -> Files {
    Files(tempfile::tempdir().unwrap(), RandomState::new())
}

leasehold_testkit::fenced_resource!(files, halfway);
