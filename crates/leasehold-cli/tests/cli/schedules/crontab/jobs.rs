//! A job's result, user, input and output.

use crate::launch::{Running, Store, eventually, exits, output, program, with_env_of};
use leasehold_testkit::{needs, steps::blocking_poll};
use serde_json::Value;
use std::{fs, os::unix::fs::PermissionsExt, process::Stdio};

const NAMED: &str = "# leasehold: job --ttl 5m --grace 1m";
const SLOT: &str = "2026-03-01T02:00:00Z";

#[test]
fn after_term_the_result_is_that_of_the_job_and_not_of_its_shell() {
    for (command, is_done, rest) in [
        ("sh clean", true, 0),
        ("cd . && sh clean 2>&1", true, 0),
        ("true; sh clean", true, 0),
        ("sh clean && echo >> rest", true, 1),
        ("sh killed; echo >> rest", false, 0),
        ("sh killed || true", false, 0),
    ] {
        let store = Store::new();
        fs::write(store.path("clean"), "trap 'exit 0' TERM; echo up; while :; do sleep 0.05; done").unwrap();
        fs::write(store.path("killed"), "echo up; exec sleep 1000").unwrap();
        let mut host = store.host_with(&format!("{NAMED}\n@every 1s {command}"), &[]);
        host.expect_line("up");
        host.stop();
        let outcome = store.history("outcome").pop().unwrap();
        assert_eq!((outcome == "done", store.lines("rest").len()), (is_done, rest), "{command}: {outcome}");
    }
}

#[test]
fn the_history_names_the_signal_that_ended_a_job() {
    for (rest, expected) in
        [("", "signal KILL"), ("; exit $?", "status 137, which is how a shell reports signal KILL")]
    {
        let store = Store::new();
        let text = format!("{NAMED} --attempts 1\n@every 1s cd . && sh -c 'kill -KILL $$'{rest}");
        let _host = store.host_with(&text, &[]);
        let why = blocking_poll("the job fails", || store.history("why").pop().filter(Value::is_string));
        assert_eq!(why, format!("the command ended with {expected}"));
    }
}

#[test]
fn a_job_with_input_needs_no_temporary_directory() {
    let store = Store::new();
    fs::write(store.path("crontab"), format!("{NAMED} --keep-stderr 1\n@every 1s cat%hello")).unwrap();
    let mut command = store.leasehold(["crontab", "crontab"]);
    command.env("TMPDIR", "/proc");
    Running::start(command).expect_line("hello");
}

#[test]
fn a_job_is_told_its_own_shell_and_not_that_of_a_service_account() {
    for (setting, shell) in [("", "/bin/sh"), ("SHELL=", "/bin/sh"), ("SHELL=sh", "sh")] {
        let store = Store::new();
        fs::write(store.path("crontab"), format!("{setting}\n{NAMED}\n@every 1s $SHELL -c 'echo in $SHELL'"))
            .unwrap();
        let mut command = store.command("crontab crontab");
        command.env("SHELL", "/usr/sbin/nologin");
        Running::start(command).expect_line(&format!("in {shell}"));
    }
}

#[test]
fn a_job_is_run_by_hand_with_its_variables_and_input() {
    let store = Store::new();
    let text = format!("WORD=one\n{NAMED}\n0 2 1 3 * echo $WORD $LEASEHOLD_SLOT $(cat); exit 7%two\n");
    let mut host = store.host_with(&text, &[]);
    eventually("the job is known", || !store.schedule().is_null());
    host.stop();
    let (code, stdout, stderr) = output(store.command("crontab crontab --run job --at").arg(SLOT));
    assert_eq!((code, stdout), (7, format!("one {SLOT} two\n")), "{stderr}");
    assert_eq!(store.history("manual").pop().unwrap(), true);
    exits(store.command("crontab crontab --run other --at").arg(SLOT), 64, "no job other");
    exits(&mut store.command("crontab crontab --run=job --prefix=other/"), 64, "same --prefix");
}

#[test]
fn a_system_job_of_our_own_user_runs_in_its_home() {
    let store = Store::new();
    let user = output(program("id").arg("-un")).1;
    let text = format!("HOME=/usr\n{NAMED}\n@every 1s {} echo $LOGNAME $(pwd)", user.trim());
    store.host_with(&text, &["--system"]).expect_line(&format!("{} /usr", user.trim()));
}

#[test]
#[ignore = "needs root"]
fn a_system_job_runs_as_its_user_or_not_at_all() {
    needs::root();
    let store = Store::new();
    let text = format!(
        "A=set\n{NAMED}\n@every 1s nobody echo $(id) $USER $A ${{LEASEHOLD_STORE-none}} ${{TMPDIR-none}}"
    );
    let id = output(program("id").arg("nobody")).1;
    store.host_with(&text, &["--system"]).expect_line(&format!("{} nobody set none none", id.trim()));

    // A copy, because the build directory may be closed to other users.
    fs::copy(env!("CARGO_BIN_EXE_leasehold"), store.path("leasehold")).unwrap();
    fs::write(store.path("crontab"), "@daily root true\n@hourly root true").unwrap();
    for (name, mode) in [("", 0o755), ("crontab", 0o644)] {
        fs::set_permissions(store.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let mut command = program(needs::program("util-linux", "setpriv").to_str().unwrap());
    command.args(["--reuid=nobody", "./leasehold", "crontab", "--system", "crontab"]);
    with_env_of(&mut command, &store.leasehold(["crontab"]));
    exits(&mut command, 64, "crontab:1: the job must run as root");
    let (code, stdout, stderr) = output(command.arg("--check"));
    assert_eq!(
        (code, stdout.matches("as root").count(), stderr.matches("warning: the job must").count()),
        (0, 2, 1)
    );
}

#[test]
fn labelled_output_is_complete_and_stays_on_its_stream() {
    let store = Store::new();
    let script = "seq 100000; echo oops >&2; head -c 20000 /dev/zero | tr '\\0' x";
    let (code, stdout, stderr) = output(&mut store.slot(SLOT, &["--label-output"], script));
    let lines = (1..=100_000).map(|n| n.to_string()).chain(["x".repeat(16_384), "x".repeat(3_616)]);
    assert!(stdout.lines().eq(lines.map(|line| format!("job {SLOT} | {line}"))), "{stderr}");
    assert!(code == 0 && stderr.lines().any(|line| line == format!("job {SLOT} | oops")), "{stderr}");
}

#[test]
fn a_daemon_that_keeps_the_pipes_open_does_not_hold_up_the_result() {
    let store = Store::new();
    let daemon = "setsid sh -c 'touch up; while test -e up; do sleep 0.05; done' &";
    let script = format!("{daemon} until test -e up; do sleep 0.05; done; printf last");
    let mut slot = Running::start(store.slot(SLOT, &["--label-output"], &script));
    assert_eq!(slot.code(), 0);
    slot.expect_line(&format!("job {SLOT} | last"));
}

#[test]
fn a_job_ends_although_nobody_reads_its_standard_error() {
    let store = Store::new();
    let (_unread, writer) = std::io::pipe().unwrap();
    let script = "head -c 20000000 /dev/zero >&2; echo >&2; echo the reason >&2; exit 3";
    let mut command = store.slot(SLOT, &["--keep-stderr=1", "--attempts=1"], script);
    command.stdout(Stdio::null()).stderr(writer);
    assert_eq!(Running::start_as_given(command).code(), 3);
    let history = output(&mut store.command("schedule history job --json --stderr")).1;
    assert!(history.contains("\"the reason\""), "{history}");
}
