//! Whatever blocks in the program, its leases are renewed.

use crate::launch::{RENEWALS, Running, Store, eventually, with_env_of};
use leasehold_testkit::{needs, steps::blocking_poll_within};
use rustix::{
    fs::{Mode, OFlags},
    process::Signal,
};
use std::{fs, process::Command, time::Duration};

/// Writes a script that creates the file `ran`. Until the input of the result is closed, a file lease blocks any process
/// that executes the script. The result prints `blocked` when one tries.
fn blocking_script(store: &Store) -> Running {
    let perl = r##"
        $| = 1;
        open(F, ">", "script"); print F "#!/bin/sh\necho >> ran\n"; close F; chmod 0755, "script";
        $SIG{IO} = sub { print "blocked\n" };
        open(F, "<", "script"); fcntl(F, 1024, 1) or die "F_SETLEASE: $!";
        print "held\n";
        1 until defined sysread(STDIN, $_, 1);
    "##;
    let mut command = Command::new(needs::program("perl", "perl"));
    command.args(["-e", perl]).current_dir(store.path(""));
    let holder = Running::with_input(command);
    holder.expect_line("held");
    holder
}

/// A host whose crontab has a job that runs on, and `more`. That job prints `up`.
fn host(store: &Store, more: &str) -> Running {
    let long = "# leasehold: long --ttl 12s\n@every 1s echo up; exec sleep 1000\n";
    let host = store.host_with(&format!("{long}{more}"), &RENEWALS);
    host.expect_line("up");
    host
}

#[test]
#[ignore = "needs perl"]
fn real_deadline_a_start_that_blocks_holds_up_neither_renewals_nor_other_jobs() {
    let store = Store::new();
    let mut script = blocking_script(&store);
    let mut host =
        host(&store, "@every 1s echo >> ticks\nSHELL=./script\n# leasehold: stuck --ttl 1m\n@every 1s x\n");
    script.expect_line("blocked");
    host.expect_renewal();
    let before = store.lines("ticks").len();
    eventually("another job starts", || store.lines("ticks").len() > before);
    assert!(!store.path("ran").exists());
    script.close_stdin();
    eventually("the job starts after all", || store.path("ran").exists());
}

#[test]
#[ignore = "needs perl"]
fn real_deadline_a_lease_that_is_lost_during_the_start_starts_nothing() {
    let store = Store::new();
    let mut script = blocking_script(&store);
    let mut run = Running::start(store.command("run job --ttl=12s -- ./script"));
    script.expect_line("blocked");
    store.ok("release job --force --reason=test");
    assert_eq!(run.code(), 76);
    script.close_stdin();
    // A command that had started would keep this output open.
    assert_eq!(run.stdout(), "");
    assert!(!store.path("ran").exists());
}

#[test]
fn real_deadline_a_reload_that_blocks_holds_up_neither_renewals_nor_the_end() {
    let store = Store::new();
    let mut host = host(&store, "");
    let path = store.path("crontab");
    fs::remove_file(&path).unwrap();
    leasehold_testkit::process::make_fifo(&path);
    host.signal(Signal::HUP);
    // This succeeds once the host has opened the FIFO. The host then waits for text that never comes.
    let open =
        || rustix::fs::open(&path, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok();
    let _writer = leasehold_testkit::steps::blocking_poll("the crontab is read", open);
    host.expect_renewal();
    host.stop();
}

/// Many jobs fall due together on one core.
#[test]
#[ignore = "extended"]
fn extended_forty_busy_jobs_that_start_together_on_one_core_lose_no_lease() {
    needs::linux();
    let store = Store::new();
    let at = (jiff::Timestamp::now() + Duration::from_secs(8)).strftime("%S %M %H * * * *");
    let busy = "timeout --foreground 10 sh -c 'while :; do :; done'; echo >> ended";
    let jobs: String = (0..40).map(|n| format!("# leasehold: busy-{n}\n{at} {busy}\n")).collect();
    fs::write(store.path("crontab"), jobs + "# leasehold: long\n@every 1s echo >> begun; exec sleep 1000")
        .unwrap();
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let cores = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    let crontab = store.leasehold(["crontab", "crontab", "--events=events"]);
    let mut pinned = Command::new(needs::program("util-linux", "taskset"));
    pinned.args(["-c", cores.trim().split([',', '-']).next().unwrap()]);
    pinned.arg(crontab.get_program()).args(crontab.get_args());
    with_env_of(&mut pinned, &crontab);
    let _host = Running::start(pinned);
    let lost = || {
        Vec::from_iter(store.lines("events").into_iter().filter(|event| event.contains(r#""event":"lost""#)))
    };
    let is_over = || (store.lines("ended").len() >= 40 || !lost().is_empty()).then_some(());
    blocking_poll_within(Duration::from_secs(120), is_over).expect("the jobs end");
    assert_eq!((lost(), store.lines("begun").len()), (vec![], 1));
}
