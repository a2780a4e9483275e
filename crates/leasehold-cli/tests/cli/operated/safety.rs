//! Mistakes that could let two commands run at once.

use super::containers::where_it_reads;
use crate::launch::{JOB, Running, Store, leasehold, nth_token, output};
use rustix::process::Signal;
use std::process::Command;

/// A container, or a hardened unit, may have a boot id of its own over the kernel's. It is the same boot all the same.
#[test]
#[ignore = "needs namespaces"]
fn a_lease_is_held_for_neighbours_that_were_told_of_another_boot() {
    const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
    const ANOTHER: &str = "01234567-89ab-4cde-8f01-23456789abcd\n";
    for holder_is_inside in [true, false] {
        let store = Store::counting();
        let inside = |command: Command| where_it_reads(BOOT_ID, ANOTHER, &store.path("boot"), &command);
        let (holder, rival) =
            (store.run(&[], "echo up; exec sleep 100"), store.run(&["--try"], "echo beside it"));
        let (holder, mut rival) = match holder_is_inside {
            true => (inside(holder), rival),
            false => (holder, inside(rival)),
        };
        let _holder = Running::until(holder, "up");
        let (code, out, err) = output(&mut rival);
        assert_eq!((code, &*out), (75, ""), "the holder is inside: {holder_is_inside}: {err}");
        assert_eq!(store.status()["fence"], nth_token(1));
    }
}

/// Without a store of their own, hosts would each run the job on a file that no other one sees.
#[test]
fn the_default_store_draws_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let mut run = leasehold();
    run.env("XDG_STATE_HOME", home.path()).args(["run", JOB, "--ttl=60s", "--", "echo", "ran"]);
    let (code, out, err) = output(&mut run);
    assert_eq!((code, &*out), (0, "ran\n"), "{err}");
    let file = format!("sqlite:{}/leasehold/leases.db", home.path().display());
    assert!(err.contains(&file) && err.contains("LEASEHOLD_STORE") && err.lines().count() == 1, "{err}");
    run.env("LEASEHOLD_STORE", file);
    assert_eq!(output(&mut run), (0, "ran\n".into(), String::new()), "asked for by name, it is no news");
}

/// Status 0 means that the requested successor leads.
#[test]
fn a_handoff_to_one_replica_is_none_if_another_leads() {
    let store = Store::new();
    let replica = |id: &str, options: &[&str]| {
        let id = format!("--replica={id}");
        let options = [&[&*id, "--crash-witness"], options].concat();
        Running::start(store.elect(&options, "echo leads; exec sleep 100"))
    };
    let one = replica("one", &[]);
    one.expect_line("leads");
    let two = replica("two", &[]);
    let three = replica("three", &["--priority=9"]);
    store.wait_for_candidates(2);
    store.pause(&one);
    let mut handoff = Running::start(store.leasehold(["handoff", JOB, "--to=two"]));
    store.wait_for_message_to("one");
    // The order of candidates is not guaranteed, so on a busy machine the requested successor may be first.
    store.pause(&two);
    one.signal(Signal::KILL);
    three.expect_line("leads");
    assert_eq!(handoff.code(), 78);
    let said = handoff.stderr();
    assert!(said.contains("three leads") && said.contains("not the requested successor"), "{said}");
}
