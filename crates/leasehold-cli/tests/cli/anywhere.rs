//! Tests that run on every kind of server.

pub use crate::launch::on;

use crate::launch::{Running, leasehold, output};
use rustix::process::Signal;

pub fn a_killed_wrapper_is_followed_at_once_by_one_that_knows_of_the_crash(url: &str) {
    let script = "echo \"after $LEASEHOLD_PREDECESSOR\"; exec sleep 100";
    let start = |id: &str| {
        let replica = format!("--replica={id}");
        let words = ["elect", "witnessed", "--crash-witness", &replica, "--", "sh", "-c", script];
        Running::start(on(url, &words))
    };
    let first = start("a");
    first.expect_line("after none");
    let mut second = start("b");
    // The ttl is longer than any test waits.
    first.signal(Signal::KILL);
    second.expect_line("after crashed");
    second.signal(Signal::TERM);
    assert_eq!(second.code(), 0);
}

pub fn run_status_release_and_fence_check_work_as_on_any_store(url: &str) {
    let mut run = on(url, &["run", "job", "--", "sh", "-c"]);
    let inside = format!(
        "'{0}' fence check ledger $LEASEHOLD_FENCE -- echo written $LEASEHOLD_FENCE; '{0}' status --json",
        env!("CARGO_BIN_EXE_leasehold")
    );
    let (code, out, err) = output(run.arg(inside));
    assert_eq!(code, 0, "{err}");
    assert!(out.contains("held"), "{out}");
    let token = out.lines().find_map(|line| line.strip_prefix("written ")).expect("the fence").to_owned();
    let again = on(url, &["run", "job", "--", "true"]).status().unwrap();
    assert!(again.success());
    let mut late = on(url, &["fence", "check", "ledger", &token, "--lease", "job", "--", "echo", "late"]);
    let (code, out, err) = output(&mut late);
    assert!(code == 0 && out.contains("late"), "the mark is that one still: {code} {out} {err}");
    let mut next = on(url, &["fence", "check", "ledger", &token, "--lease", "job", "--try", "--", "true"]);
    assert_eq!(output(&mut next).0, 0, "whoever goes through a gate opens it behind him");
    let (code, out, err) = output(&mut on(url, &["doctor", "--for=1ms"]));
    assert!(code == 0 && out.contains("many hosts"), "{code} {out} {err}");
}

/// The secret in `url` contains `canary`.
pub fn a_secret_is_in_no_argument_and_in_no_output(url: &str) {
    let run = |url: &str| {
        let mut command = leasehold();
        command.args(["run", "secret", "--ttl=60s", "--store", url, "--"]).env("RUST_LOG", "trace");
        let (code, out, err) = output(command.args(["sh", "-c", "tr '\\0' ' ' </proc/$PPID/cmdline; echo"]));
        assert!(!out.contains("canary") && !err.contains("canary"), "{out}{err}");
        (code, err)
    };
    let (code, err) = run(url);
    assert_eq!(code, 0, "{err}");
    let (code, err) = run(&url.replace("canary", "canary2"));
    assert!(code != 0 && err.contains("denied access"), "{code} {err}");
}

pub fn a_run_in_which_nothing_was_wrong_writes_nothing(url: &str) {
    assert_eq!(output(&mut on(url, &["run", "quiet", "--", "true"])), (0, String::new(), String::new()));
}
