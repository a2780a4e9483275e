//! The process that holds, is paused, and writes on.

use crate::paused::resource::{BARE, FENCED, Resource};
use leasehold_fence::{Fence, FencedError};
use leasehold_testkit::process::Process;
use std::{env, io, os::unix::process::CommandExt, path::Path, process::Stdio};

pub(crate) const ROLE: &str = "paused::role_of_holder";

/// Starts a holder that writes to the place `name` of a resource. It stops writing in a loop while the file `stop` exists.
pub(crate) fn start(resource: &str, address: &str, name: &str, stop: &Path) -> Process {
    let mut command = Process::role(ROLE);
    command.env("RESOURCE", resource).env("ADDRESS", address).env("NAME", name).env("STOP", stop);
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Process::spawn_as_given(&mut command).unwrap()
}

/// Plays one round for each two lines of its input. The first line is its fence. The second says that the successor has written.
pub(crate) async fn write_on<R: Resource>() {
    let [address, name, stop] = ["ADDRESS", "NAME", "STOP"].map(|name| env::var(name).unwrap());
    let name = if name == FENCED { FENCED } else { BARE };
    let mut lines = io::stdin().lines().map(Result::unwrap);
    while let Some(line) = lines.next() {
        let fence = Fence::new(line.parse().unwrap()).unwrap();
        let is_overtaken = |answer: &Result<(), FencedError>| matches!(answer, Err(FencedError::Stale(stale)) if stale.highest.get() == fence.get() + 1);
        let mut resource = R::open(&address, name).await;
        write(&mut resource, name, fence).await.unwrap();
        println!("has written");
        while !Path::new(&stop).exists() {
            let answer = write(&mut resource, name, fence).await;
            assert!(answer.is_ok() || is_overtaken(&answer), "{answer:?}");
        }
        println!("is idle");
        lines.next().unwrap();
        let late = write(&mut resource, name, fence).await;
        assert!(if name == FENCED { is_overtaken(&late) } else { late.is_ok() }, "{late:?}");
        println!("was late");
    }
}

pub(crate) async fn write(resource: &mut impl Resource, name: &str, fence: Fence) -> Result<(), FencedError> {
    if name == FENCED {
        return resource.write(fence).await;
    }
    resource.write_bare(fence).await;
    Ok(())
}
