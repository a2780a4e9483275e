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
fn without_a_store_each_verb_refuses_and_prints_an_option_that_works() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("jobs"), "CRON_TZ=UTC\n* * * * * echo ran\n").unwrap();
    let without_store = |line: &str| {
        let mut command = leasehold();
        command.current_dir(&home).env("XDG_STATE_HOME", home.path().join("my state"));
        command.args(line.split(' '));
        command
    };
    let option = format!("--store sqlite:{}/my%20state/leasehold/leases.db", home.path().display());
    for line in [
        "run job -- echo ran",
        "run job --try -- echo ran",
        "elect job -- echo ran",
        "elect job --shards=2 -- echo ran",
        "cron job --every=1s -- echo ran",
        "crontab jobs",
        "slot job --at=2026-03-01T02:00Z -- echo ran",
        "fence check door 1 --lease=job -- echo ran",
        "fence raise job 5",
        "release job --force --reason=test",
        "handoff job",
        "status",
        "watch",
        "schedule list",
        "doctor",
        "doctor --migrate",
        "ui --listen=127.0.0.1:0",
    ] {
        let mut refused = Running::start(without_store(line));
        assert_eq!((refused.code(), &*refused.stdout()), (64, ""), "{line}");
        let said = refused.stderr();
        assert!(said.contains("LEASEHOLD_STORE") && said.trim_end().ends_with(&option), "{line}: {said}");
    }
    assert!(!home.path().join("my state").exists());
    assert_eq!(output(&mut without_store("crontab jobs --check")).0, 0, "a check needs no store");
    let mut run = without_store(&format!("run job --ttl=60s {option} -- echo ran"));
    assert_eq!(output(&mut run), (0, "ran\n".into(), String::new()));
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
    assert_eq!(handoff.code(), 79);
    let said = handoff.stderr();
    assert!(said.contains("three leads") && said.contains("not the requested successor"), "{said}");
}
