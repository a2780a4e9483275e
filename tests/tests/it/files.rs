//! Faults of a store that is a file: missing rights, a full disk, and removal while a lease is held.

use crate::sqlite;
use leasehold_tests::{Replica, What};
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// Asserts that the replica fails with a message that names the problem, the file and the remedy.
fn fails_saying(replica: &mut Replica, problem: &str) {
    let status = replica.exit();
    let failed = replica.heard("a reason", |said| matches!(said.what, What::Failed { .. }));
    let What::Failed { error } = failed.what else { unreachable!() };
    assert!(error.contains(problem), "{error}");
    assert!(error.contains("leases.db"), "it names the store: {error}");
    assert!(!replica.complaints().contains("panicked"), "{}", replica.complaints());
    assert_eq!(status.code(), Some(1));
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a file of this test");
}

#[test]
fn a_directory_that_may_not_be_written_is_named_with_the_reason() {
    let site = sqlite();
    fs::create_dir(site.store_dir()).unwrap();
    set_mode(&site.store_dir(), 0o555);
    let mut replica = site.replica("a").unprivileged(site.dir()).elect();
    fails_saying(&mut replica, "denied access; check the credentials and permissions");
    // No file was created.
    assert_eq!(fs::read_dir(site.store_dir()).unwrap().count(), 0);
}

#[test]
fn a_store_that_may_only_be_read_is_named_with_the_reason() {
    let site = sqlite();
    let mut owner = site.replica("owner").elect();
    let fence = owner.acquired().fence;
    owner.stop();
    // All files, also those that SQLite creates beside a read-only database with the same mode.
    let set_modes = |of_dirs, of_files| {
        set_mode(&site.store_dir(), of_dirs);
        for file in fs::read_dir(site.store_dir()).unwrap() {
            let path = file.unwrap().path();
            set_mode(&path, if path.is_dir() { of_dirs } else { of_files });
        }
    };
    set_modes(0o555, 0o444);
    let mut replica = site.replica("a").unprivileged(site.dir()).elect();
    fails_saying(&mut replica, "read-only; make it writable");
    set_modes(0o755, 0o644);
    assert_eq!(site.inspect().counter.map(|fence| fence.get()), Some(fence), "nothing was changed");
}

#[test]
#[cfg(target_os = "linux")] // The disk is filled through the dynamic loader.
fn a_disk_that_is_full_at_the_start_is_named_with_the_reason() {
    let site = sqlite();
    let disk = leasehold_tests::FullDisk::new(site.dir(), "disk");
    disk.set(true);
    let mut replica = site.replica("a").on(&disk).elect();
    fails_saying(&mut replica, "full; free some space");
    // What the failed attempt left behind does not hinder the next replica.
    disk.set(false);
    let mut replica = site.replica("a").on(&disk).elect();
    assert_eq!(replica.acquired().after, ("none".into(), None));
}

/// I2: the store loses its counter, and the replicas restore it.
#[test]
fn a_store_removed_under_a_holder_is_known_lost_and_fences_go_on_growing() {
    let site = sqlite();
    // Only what the replicas remember can keep a token rising that is ahead of the clock.
    let ahead = 5_000_000_000_000;
    site.raise_counter(ahead);
    let mut a = site.replica("a").renewing_often().elect();
    let first = a.acquired().fence;
    assert_eq!(first, ahead + 1);
    let mut b = site.replica("b").elect();
    site.wait_until_in_line(&b);
    site.wipe();
    assert_eq!(a.lost(first), "not-holder");
    // Either replica may win.
    let second = site.wait_for_fence_above(0);
    assert!(second > first, "fence {second} after {first}");
    b.stop();
    a.stop();
    assert!(site.replica("c").elect().acquired().fence > second);
}

#[cfg(target_os = "linux")]
mod real_deadline {
    use leasehold_tests::{Replica, Said, What};
    use std::time::Duration;

    /// I4: renewals fail. The holder reports the cause while it still holds the lease, and stops at its deadline.
    #[test]
    fn a_disk_that_fills_under_a_holder_costs_it_the_lease_and_no_more() {
        let site = crate::sqlite();
        let disk = leasehold_tests::FullDisk::new(site.dir(), "disk");
        let mut a = site
            .replica("a")
            .ttl(Duration::from_secs(8))
            .renewing_often()
            .on(&disk)
            .flags("--sample")
            .elect();
        let first = a.acquired().fence;
        a.renews(2);
        disk.set(true);
        a.wait("the jeopardy", |said| {
            matches!(&said.what, What::Jeopardy { detail } if detail.contains("full; free some space"))
        });
        assert_eq!(a.lost(first), "expired");
        a.heard("the worker's end", |said| said.what == What::Ended);
        trust_ended_in_time(&a, first);
        site.wait_until_vacant();
        disk.set(false);
        assert_eq!(a.acquired().after, ("expired".into(), Some(first)));
    }

    /// I4: no instant of trust after the deadline that the last renewal gave.
    fn trust_ended_in_time(replica: &Replica, fence: u64) {
        let trusted = replica.heard("the end of trust", |said| {
            said.fence == Some(fence) && matches!(said.what, What::TrustedUntil { .. })
        });
        let What::TrustedUntil { last } = trusted.what else { unreachable!() };
        let until = |said: &Said| match said.what {
            What::Acquired { trusted_ns: left, .. } | What::Renewed { remaining_ns: left } => said.at + left,
            _ => 0,
        };
        let until = replica.said().iter().filter(|said| said.fence == Some(fence)).map(until).max().unwrap();
        assert!(last > 0 && last <= until, "trusted at {last}, but only until {until}");
    }
}
