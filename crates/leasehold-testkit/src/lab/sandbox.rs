//! Runs a test in namespaces of its own, so that nothing in a lab can touch the machine.

use crate::{
    needs,
    process::{Process, is_role},
    server::output,
};
use std::{
    fs,
    net::Ipv4Addr,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    time::Duration,
};

/// The folder for the files of the lab. It is in memory, and is gone with the lab.
pub(super) const DIR: &str = "/run/lab";
/// The file from which all hosts of the lab resolve names.
pub(super) const HOSTS_FILE: &str = "/run/lab/hosts";
/// The file that tells the lab's resolver where to look.
const SOURCES_FILE: &str = "/run/lab/nsswitch.conf";
/// The options of `unshare`. The end of the first process in a PID namespace kills all others.
const NAMESPACES: [&str; 6] = ["--net", "--mount", "--ipc", "--pid", "--mount-proc", "--kill-child"];
/// The lab cannot reach the proxies that these variables name.
const PROXY_VARIABLES: [&str; 6] =
    ["http_proxy", "https_proxy", "all_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"];

/// Returns whether [`run_inside`] has started this process for that test.
pub(super) fn is_inside(test: &str) -> bool {
    // The variable of the role is inherited, so it alone does not show that the namespaces are new.
    is_role(test) && std::process::id() == 1
}

/// Runs a test of this binary in new namespaces, and panics unless it passes.
pub(super) fn run_inside(test: &str) {
    needs::namespaces(&NAMESPACES);
    let mut unshare = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        // The user is not mapped to root, because PostgreSQL refuses to run as root.
        unshare.args(["--user", "--map-current-user", "--keep-caps"]);
    }
    unshare.args(NAMESPACES);
    append_command(&mut unshare, &Process::role(test));
    for variable in PROXY_VARIABLES {
        unshare.env_remove(variable);
    }

    // Without this, glibc may return only the first address of a name in the lab's file.
    unshare.env("RESOLV_MULTI", "on");

    // Standard error is inherited, so that an unmet need reaches the runner of the tests.
    unshare.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut process = Process::spawn_as_given(&mut unshare).expect("a process for the lab");
    let printed = process.stdout().blocking_to_end(Duration::MAX).unwrap_or_default();
    let status = process.blocking_exit(crate::steps::PATIENCE);
    // The harness also succeeds if no test has that name.
    assert!(status.success() && printed.contains(" 1 passed;"), "the test failed in its lab:\n{printed}");
}

/// Gives the sandbox its own `/run` for the namespaces of the hosts, its own shared memory, and its own
/// names.
pub(super) fn mount_private_files() {
    mount(&["-t", "tmpfs", "lab", "/run"]);
    mount(&["-t", "tmpfs", "lab", "/dev/shm"]);
    fs::create_dir(DIR).expect("the lab's folder");

    fs::write(SOURCES_FILE, "hosts: files\n").expect("a file in the lab's folder");
    fs::write(HOSTS_FILE, "").expect("a file in the lab's folder");
    mount(&["--bind", SOURCES_FILE, "/etc/nsswitch.conf"]);
    mount(&["--bind", HOSTS_FILE, "/etc/hosts"]);
}

/// Makes the resolver ask `server` for names that [`HOSTS_FILE`] lacks, and wait 30 s for its answer.
pub(super) fn use_name_server(server: Ipv4Addr) {
    // With systemd's resolver, `/etc/resolv.conf` is a link into `/run`, which is empty here.
    fs::create_dir_all("/run/systemd/resolve").expect("a folder in the lab's `/run`");
    let file = "/run/systemd/resolve/stub-resolv.conf";
    let settings = format!("nameserver {server}\noptions timeout:30 attempts:1\n");
    fs::write(file, settings).expect("a file in the lab's `/run`");
    mount(&["--bind", file, "/etc/resolv.conf"]);
    fs::write(SOURCES_FILE, "hosts: files dns\n").expect("a file in the lab's folder");
}

fn mount(args: &[&str]) {
    run(Command::new(needs::system_program("mount", "mount")).args(args));
}

/// Makes `wrapper` run `command`, with its arguments, its environment and its directory.
pub(super) fn append_command(wrapper: &mut Command, command: &Command) {
    wrapper.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
    if let Some(dir) = command.get_current_dir() {
        wrapper.current_dir(dir);
    }
}

/// Runs a command, and returns its standard output. Panics if it fails.
#[track_caller]
pub(super) fn run(command: &mut Command) -> String {
    match output(command) {
        Ok(printed) => printed,
        Err(error) => panic!("{command:?}: {error}"),
    }
}
