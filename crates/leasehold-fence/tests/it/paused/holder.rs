//! The process that holds, is paused, and writes on.

use crate::paused::resource::{BARE, FENCED, Resource};
use leasehold_core::{BootClock, Clock};
use leasehold_fence::{Fence, FencedError};
use leasehold_testkit::process::Process;
use std::{env, fs, path::Path, time::Duration};

pub(crate) const ROLE: &str = "paused::writes_on";

/// How many writes a holder begins after its successor has written.
const LATE: usize = 3;

/// A write that takes longer was interrupted by a pause, or by somebody else's.
const LONGEST: Duration = Duration::from_millis(10);

/// Starts a holder that writes to the place `name` of a resource. `notes` is a folder in which each holder notes that it has written.
pub(crate) fn start(resource: &str, address: &str, name: &str, fence: u64, notes: &Path) -> Process {
    let mut command = Process::role(ROLE);
    command.env("RESOURCE", resource).env("ADDRESS", address).env("NAME", name);
    Process::spawn(command.env("FENCE", fence.to_string()).env("NOTES", notes)).unwrap()
}

/// Writes in a loop. The note of its successor tells it when to end, and nothing else: it writes as if it still held the lease.
pub(crate) async fn write_on<R: Resource>() {
    let var = |name| env::var(name).unwrap();
    let number: u64 = var("FENCE").parse().unwrap();
    let (fence, notes) = (Fence::new(number).unwrap(), var("NOTES"));
    let note_of = |number: u64| Path::new(&notes).join(number.to_string());
    let is_fenced = var("NAME") == FENCED;
    let mut resource = R::open(&var("ADDRESS"), if is_fenced { FENCED } else { BARE }).await;
    println!("begins");
    let (mut has_written, mut late) = (false, 0);
    while late < LATE {
        let is_late = note_of(number + 1).exists();
        let begun = BootClock.now();
        let answer = if is_fenced {
            resource.write(fence).await
        } else {
            resource.write_bare(fence).await;
            Ok(())
        };
        match answer {
            Ok(()) => assert!(!(is_fenced && is_late), "accepted after a higher fence"),
            Err(FencedError::Stale(stale)) => assert!(has_written && stale.highest.get() == number + 1),
            Err(other) => panic!("{other}"),
        }
        if !has_written {
            has_written = true;
            fs::write(note_of(number), "").unwrap();
            println!("wrote");
        }
        late += usize::from(is_late);
        // The rest of its work takes longer than a write. Otherwise nearly every pause would hit one that keeps the successor out.
        tokio::time::sleep(2 * BootClock.now().since(begun).min(LONGEST)).await;
    }
}
