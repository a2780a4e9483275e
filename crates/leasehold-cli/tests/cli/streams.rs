//! Streams that are pipes, closed, or not read.

use crate::launch::{JOB, Running, Store, eventually, exits, in_shell, json_lines, output};
use std::{
    fs::{self, File},
    io::{PipeReader, PipeWriter},
};

#[test]
fn the_streams_and_a_file_that_was_passed_down_are_the_commands_own() {
    let store = Store::new();
    let wrapper = store.run(&["--log=trace"], "cat; echo err >&2; echo through >&7");
    let (_, stdout, stderr) = output(&mut in_shell("printf 'one\\ntwo' | \"$0\" \"$@\" 7>file", &wrapper));
    assert_eq!((&*stdout, &*store.lines("file").concat()), ("one\ntwo", "through"));
    assert!(stderr.contains("err\n"), "{stderr}");
}

/// Both the library's log and the program's own messages.
#[test]
fn a_log_of_json_is_json_to_its_last_line() {
    let store = Store::new();
    let options = ["--log=info", "--log-format=json"];
    let mut running = Running::until(store.run(&options, "echo up; exec sleep 100"), "up");
    assert_eq!(output(&mut store.leasehold(["release", JOB, "--force", "--reason=a test"])).0, 0);
    assert_eq!(running.code(), 76);
    let stderr = running.stderr();
    let lines = json_lines(&stderr);
    let of_library = |line: &&serde_json::Value| line["message"] == "lost" && line["lease"] == JOB;
    assert!(lines.iter().any(|line| of_library(&line)), "{stderr}");
    let last = lines.last().unwrap();
    assert_eq!((&last["level"], &last["target"]), (&"WARN".into(), &"leasehold".into()), "{stderr}");
    assert!(last["message"].as_str().unwrap().contains("was lost"), "{stderr}");
    // The program's messages appear at any level.
    let mut unknown = store.run(&["--log=off", "--log-format=json"], "true");
    let stderr = exits(unknown.env("LEASEHOLD_STORE", "sqlite:/dev/null/leases.db"), 64, "");
    assert!(serde_json::from_str::<serde_json::Value>(&stderr).is_ok(), "{stderr}");
}

#[test]
fn closed_streams_are_replaced_by_the_null_device() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    let inner = "for fd in 0 1 2; do readlink /proc/$$/fd/$fd; done > seen; echo lost; exit 4";
    // The redirection replaces fd 1 only for the loop, so the test looks at another descriptor.
    let wrapper = store.run(&[], inner);
    let mut shell = in_shell("exec \"$0\" \"$@\" <&- >&- 2>&-", &wrapper);
    assert_eq!(shell.status().unwrap().code(), Some(4));
    let seen = store.lines("seen");
    assert_eq!([&seen[0], &seen[2]], ["/dev/null"; 2]);
}

#[test]
fn a_stderr_that_nobody_reads_harms_nobody() {
    let store = Store::new();
    for (mut command, code) in [
        (store.run(&["--log=trace"], "exit 6"), 6),
        (store.command("run n -- no-such-command-anywhere"), 127),
        (store.command("no-such-verb"), 64),
    ] {
        assert_eq!(output(command.stderr(closed_pipe())).0, code);
    }
}

/// A script that saves the output must not take a part of it for the whole.
#[test]
fn an_unwritable_stdout_is_status_70_and_one_that_nobody_reads_ends_a_text_quietly() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    store.ok("run job -- true");
    for line in ["status", "status --json", "watch", "man", "completions bash", "--help", "run --help"] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        exits(store.command(line).stdout(full), 70, "No space left on device");
        assert_eq!(exits(store.command(line).stdout(closed_pipe()), 0, ""), "", "{line}");
    }
}

/// A pipe without a reader.
fn closed_pipe() -> PipeWriter {
    std::io::pipe().unwrap().1
}

/// A write to it blocks.
pub fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, writer) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while rustix::io::write(&writer, &[b'x'; 1 << 12]).is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    (reader, writer)
}

#[test]
fn a_watch_whose_reader_has_stopped_can_be_ended() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    assert_eq!(output(&mut store.run(&[], "true")).0, 0);
    let (_reader, writer) = full_pipe();
    let mut watch = store.leasehold(["watch"]);
    watch.stdout(writer);
    let mut watch = Running::start_as_given(watch);
    let threads = format!("/proc/{}/task", watch.pid().as_raw_pid());
    eventually("it waits for its reader", || {
        fs::read_dir(&threads).unwrap().any(|thread| {
            fs::read_to_string(thread.unwrap().path().join("wchan"))
                .is_ok_and(|at| at.ends_with("pipe_write"))
        })
    });
    watch.stop();
}
