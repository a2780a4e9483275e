//! Each failure to start names its cause.

use crate::launch::{JOB, Store, exits, in_shell, output};
use std::process::Command;

#[test]
fn a_command_that_cannot_start_is_explained() {
    let store = Store::new();
    // By another process: a file that this one has open for writing cannot be executed.
    let script = r"printf '#!/bin/sh\r\n' >dos; echo '#!/no/python -u' >lost; chmod +x dos lost; touch plain";
    assert_eq!(output(Command::new("sh").args(["-ec", script]).current_dir(store.path(""))).0, 0);
    for (command, status, cause) in [
        ("./dos", 127, "CRLF"),
        ("./lost", 127, "interpreter /no/python does not exist"),
        ("./plain", 126, "chmod +x"),
        ("lost", 127, "write ./"),
        ("TOKEN=hunter2", 127, "TOKEN=…: "),
        ("/no/such/path", 127, "leasehold: /no/such/path"),
        ("no-such-command", 127, "leasehold: no-such-command"),
        ("/", 126, "a directory"),
        ("echo a && echo b", 127, "sh -c"),
    ] {
        let said = exits(store.command("run job --events=- --").arg(command), status, cause);
        assert!(said.contains("not-started"), "{command}: {said}");
    }
}

#[test]
fn a_lack_of_file_descriptors_is_named_wherever_it_strikes() {
    let is_too_low = |limit: &u32| {
        let store = Store::new();
        let script = format!("ulimit -n {limit}; exec \"$0\" \"$@\"");
        let (code, _, said) = output(&mut in_shell(&script, &store.run(&["--try"], "true")));
        assert!(
            code == 0 || (matches!(code, 69 | 70) && said.contains("Too many open files")),
            "{limit}: {code} {said}"
        );
        code != 0
    };
    assert!((3..60).contains(&(8..80).take_while(is_too_low).count()));
}

#[test]
fn a_complaint_quotes_an_argument_in_one_short_line() {
    let (store, long) = (Store::new(), "x".repeat(5_000));
    for text in ["a\nFAKE", "a\x1b[31m\nFAKE", &long] {
        let option = format!("--{text}");
        for args in [
            &["run", text][..],
            &["run", JOB, "--ttl", text],
            &["run", JOB, &option],
            &[text],
            &["--log", text],
        ] {
            let (code, _, said) = output(store.leasehold(args).args(["--", "true"]));
            assert!(code == 64 && said.len() < 2_000 && !said.contains("\nFAKE"), "{said:.2000}");
        }
    }
}

#[test]
#[ignore = "needs namespaces"]
fn without_a_shell_a_plain_health_command_runs_and_another_is_refused_before_the_start() {
    leasehold_testkit::needs::namespaces(&["--mount"]);
    let store = Store::new();
    for (check, status, cause) in [
        ("./sleep never", 76, "ended with status 1"),
        ("./sleep 0 && x", 64, "no /bin/sh"),
        ("missing", 64, "no /bin/sh"),
    ] {
        let mut unshare = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            unshare.arg("--map-root-user");
        }
        let script = "cp /bin/sleep .; mount -t tmpfs none /bin/; exec \"$0\" \"$@\"";
        unshare.args(["--mount", "sh", "-ec", script, env!("CARGO_BIN_EXE_leasehold")]);
        // The first check runs after a third of the ttl.
        unshare.args(["run", JOB, "--ttl=30s", "--health-retries=1", "--health-cmd", check]);
        unshare.args(["--", "./sleep", "100"]);
        exits(unshare.env("LEASEHOLD_STORE", store.url()).current_dir(store.path("")), status, cause);
    }
}
