//! What `exact_replay!` does to the program around a run.

use crate::SECOND;
use leasehold_test_cluster::extension::search;
use leasehold_testkit::{
    needs,
    process::{Process, is_role},
    steps::{PATIENCE, blocking_poll},
};
use std::{
    collections::HashSet,
    env, fs,
    process::Command,
    time::{Duration, SystemTime},
};

const PRINTER: &str = "replay::role_of_printing_test";
const BYSTANDER: &str = "replay::role_of_other_test";

/// A library for `LD_PRELOAD`, like that of `faketime`.
const FAKES: &str = "
    #include <string.h>
    #include <sys/types.h>
    #include <time.h>
    int clock_gettime(clockid_t clock, struct timespec *time) { time->tv_sec = 1234; time->tv_nsec = 0; return 0; }
    ssize_t getrandom(void *buffer, size_t length, unsigned flags) { memset(buffer, 7, length); return length; }
";

#[test]
#[ignore = "a process that another test starts"]
fn role_of_printing_test() {
    if is_role(PRINTER) {
        let findings = search(3..4, async |cluster| {
            cluster
                .start(2, async |replica| {
                    Ok(replica.node.election("l").lead(|_| std::future::pending::<()>()).await?)
                })
                .await;
            tokio::time::sleep(5 * SECOND).await;
            cluster.note(format_args!("{:?}", (0..20).collect::<HashSet<u8>>()));
            println!("process: {}", std::process::id());
            Ok(())
        });
        println!("digests: {:?}", findings.digests);
    }
}

/// Runs the printing test, and returns whether its run was in the test's own process, and its digest.
fn run_printer(variables: &[(&str, &str)]) -> (bool, String) {
    needs::linux();
    let mut command = Process::role(PRINTER);
    command.env_remove("LEASEHOLD_SEED").envs(variables.iter().copied());
    let mut process = Process::spawn(&mut command).unwrap();
    assert!(process.blocking_exit(PATIENCE).success(), "{}", process.report());
    let printed =
        blocking_poll("the digests", || Some(process.printed().0).filter(|text| text.contains("digests: ")));
    let value = |name| printed.lines().find_map(|line| line.strip_prefix(name)).expect(&printed).to_owned();
    (value("process: ") == process.id().to_string(), value("digests: "))
}

#[test]
fn a_seed_that_passes_shows_what_it_has_printed() {
    let (is_in_own_process, _) = run_printer(&[]);
    assert!(!is_in_own_process);
}

#[test]
fn for_a_debugger_a_seed_has_the_same_run_in_the_process_of_the_test() {
    let (_, digest) = run_printer(&[("LEASEHOLD_SEED", "3")]);
    assert_eq!(run_printer(&[("LEASEHOLD_SEED", "3"), ("LEASEHOLD_DEBUG", "1")]), (true, digest));
}

#[test]
#[ignore = "a process that another test starts"]
fn role_of_other_test() {
    if is_role(BYSTANDER) {
        use rand::TryRng;
        assert_eq!(SystemTime::UNIX_EPOCH.elapsed().unwrap(), Duration::from_secs(1234));
        assert_eq!(rand::rngs::SysRng.try_next_u32().unwrap(), 0x0707_0707);
    }
}

#[test]
fn another_test_gets_the_functions_that_it_would_get_without_the_macro() {
    needs::linux();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("fakes.c"), FAKES).unwrap();
    let mut compiler = Command::new(env::var_os("CC").unwrap_or_else(|| "cc".into()));
    compiler.args(["-shared", "-fPIC", "-o", "fakes.so", "fakes.c"]).current_dir(&folder);
    assert!(compiler.status().unwrap().success());
    let mut process =
        Process::spawn(Process::role(BYSTANDER).env("LD_PRELOAD", folder.path().join("fakes.so"))).unwrap();
    assert!(process.blocking_exit(PATIENCE).success(), "{}", process.report());
}
