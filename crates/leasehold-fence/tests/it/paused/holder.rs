//! The process that holds, is paused, and writes on.

use super::Resource;
use leasehold_fence::{Fence, FencedError};
use leasehold_testkit::process::Process;
use std::{env, io, os::unix::process::CommandExt, path::Path, process::Stdio};

pub(super) const ROLE: &str = "paused::role_of_holder";

/// Starts a holder that writes to a resource. It stops writing in a loop while the file `stop` exists.
pub(super) fn start(resource: &str, address: &str, stop: &Path) -> Process {
    let mut command = Process::role(ROLE);
    command.env("RESOURCE", resource).env("ADDRESS", address).env("STOP", stop);
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Process::spawn_as_given(&mut command).unwrap()
}

/// Plays one round for each two lines of its input. The first line is its fence. The second says that the successor has written.
pub(super) async fn write_on<R: Resource>() {
    let [address, stop] = ["ADDRESS", "STOP"].map(|name| env::var(name).unwrap());
    let mut lines = io::stdin().lines().map(Result::unwrap);
    while let Some(line) = lines.next() {
        let fence = Fence::new(line.parse().unwrap()).unwrap();
        let is_overtaken = |answer: &Result<(), FencedError>| matches!(answer, Err(FencedError::Stale(stale)) if stale.highest.get() == fence.get() + 1);
        let mut resource = R::open(&address).await;
        resource.write(fence).await.unwrap();
        println!("has written");
        while !Path::new(&stop).exists() {
            let answer = resource.write(fence).await;
            assert!(answer.is_ok() || is_overtaken(&answer), "{answer:?}");
        }
        println!("is idle");
        lines.next().unwrap();
        let late = resource.write(fence).await;
        assert!(is_overtaken(&late), "{late:?}");
        println!("was late");
    }
}
