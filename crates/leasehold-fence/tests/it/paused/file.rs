//! Lines of a file.

use crate::paused::resource::{Resource, mark, numbers};
use leasehold_fence::{Fence, FencedError, file::Fenced};
use std::{fs::File, io::Write, path::PathBuf};
use tempfile::TempDir;

pub(crate) struct Lines {
    path: PathBuf,
    fenced: Fenced,
}

impl Resource for Lines {
    type Server = TempDir;

    async fn start() -> (TempDir, String) {
        let dir = tempfile::tempdir().unwrap();
        let address = dir.path().to_str().unwrap().to_owned();
        (dir, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        let path = PathBuf::from(address).join(name);
        Self { fenced: Fenced::new(&path, mark()).unwrap(), path }
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        self.fenced.append(&fence, format!("{}\n", fence.get()))
    }

    async fn write_bare(&mut self, fence: Fence) {
        let mut file = File::options().create(true).append(true).open(&self.path).unwrap();
        file.write_all(format!("{}\n", fence.get()).as_bytes()).unwrap();
        file.sync_all().unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        numbers(str::from_utf8(&self.fenced.read().unwrap()).unwrap())
    }
}
