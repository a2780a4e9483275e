//! Verbs that only read leave the store as it is.

use crate::launch::{JOB, Running, Store, on, output};

/// If root created the directory, the service's user would be locked out.
#[test]
fn a_verb_that_needs_an_existing_store_creates_none() {
    let store = Store::new();
    let url = format!("sqlite:{}?busy_timeout=30s", store.path("state/leases.db").display());
    let watch = Running::start(on(&url, &["watch", JOB]));
    watch.wait_until_it_handles_signals();
    for (line, expected) in [
        ("status", 0),
        ("status job", 0),
        ("schedule list", 0),
        ("schedule list --check", 64),
        ("schedule history job", 64),
        ("schedule next job", 64),
        ("schedule run job -- true", 64),
        ("schedule remove job", 64),
        ("pause job --reason=test", 64),
        ("release job --force --reason=test", 0),
        ("handoff job", 79),
        ("fence check door 1 --lease=job", 64),
        ("prune --retired=job --dry-run", 0),
    ] {
        let (code, _, stderr) = output(&mut on(&url, &Vec::from_iter(line.split(' '))));
        assert_eq!((code, store.path("state").exists()), (expected, false), "{line}: {stderr}");
    }
    let _holder = Running::start(on(&url, &["run", JOB, "--", "sleep", "1000"]));
    while !watch.line().contains("held by") {}
}

#[test]
fn a_verb_that_reads_creates_the_file_if_the_address_asks() {
    let store = Store::new();
    store.ok(&format!("status --store={}&mode=rwc", store.url()));
    assert!(store.path("leases.db").exists());
}

#[test]
fn a_dry_run_names_what_prune_then_removes() {
    let store = Store::new();
    for name in ["old/1", "old/2", "new"] {
        assert_eq!(output(&mut store.leasehold(["run", name, "--", "true"])).0, 0);
    }
    store.ok("fence check door 1 --lease=old/1");
    let prune =
        |options: &[&str]| output(store.leasehold(["prune", "--retired=old/", "--log=info"]).args(options));
    let before = output(&mut store.leasehold(["status", "--json"])).1;
    let (code, names, stderr) = prune(&["--dry-run"]);
    assert_eq!(
        (code, &*names, stderr.contains("marks to remove: 1")),
        (0, "old/1\nold/2\n", true),
        "{stderr}"
    );
    assert_eq!(output(&mut store.leasehold(["status", "--json"])).1, before);
    let (code, removed, stderr) = prune(&[]);
    assert_eq!((code, removed, stderr.contains("marks removed: 1")), (0, names, true), "{stderr}");
}
