//! A run that hangs or dies has a report, hides no other failure, and leaves no process behind.

use crate::SECOND;
use leasehold::BoxError;
use leasehold_test_cluster::{Cluster, extension::search};
use leasehold_testkit::{
    needs,
    process::{Process, Signal, is_role},
    steps::{PATIENCE, blocking_eventually, blocking_poll},
};
use std::{env, fs, hint::black_box, path::PathBuf, process::Stdio, thread, time::Duration};
use tempfile::TempDir;
use tokio::time::sleep;

const ROLE: &str = "hangs::role_of_troubled_test";
/// The watchdog's patience, in seconds. Any process may stall for two.
const SHORT: u64 = 4;
/// A patience that no test outlasts.
const ENDLESS: u64 = 3600;

/// A program of tests with one troubled test, and its folder for temporary files.
struct Troubled {
    process: Process,
    folder: TempDir,
}

impl Troubled {
    fn start(case: &str, patience: u64) -> Self {
        needs::linux();
        let folder = tempfile::tempdir().unwrap();
        let mut command = Process::role(ROLE);
        command
            .env("CASE", case)
            .env("TMPDIR", folder.path())
            .env("LEASEHOLD_PATIENCE", patience.to_string());
        Self { process: Process::spawn(command.env_remove("LEASEHOLD_SEED")).unwrap(), folder }
    }

    /// Waits until the run is blocked, and returns the id of its process.
    fn blocked_process(&self) -> u32 {
        blocking_poll("the run blocks", || {
            fs::read_to_string(self.folder.path().join("pid")).ok()?.parse().ok()
        })
    }

    fn expect_to_print(&self, text: &str) {
        blocking_eventually(text, || self.process.printed().1.contains(text));
    }
}

fn file(name: &str) -> PathBuf {
    env::temp_dir().join(name)
}

/// Blocks this thread while another one works in real time, as the client of a real server does.
fn block_until_released() {
    let helper = thread::spawn(|| {
        // The watchdog gets some looks at this turn, both before the process is stopped and afterwards.
        thread::sleep(SECOND / 2);
        fs::write(file("pid"), std::process::id().to_string()).unwrap();
        blocking_eventually("the release", || file("release").exists());
        thread::sleep(SECOND / 2);
    });
    helper.join().unwrap();
}

fn block() {
    fs::write(file("pid"), std::process::id().to_string()).unwrap();
    loop {
        thread::park();
    }
}

fn overflow(depth: u64) -> u64 {
    if black_box(true) { overflow(black_box([depth; 64])[0] + 1) + 1 } else { 0 }
}

/// The trouble comes in r2, after a fault and a message.
async fn in_second_replica(
    cluster: &Cluster,
    trouble: impl AsyncFn() + Copy + 'static,
) -> Result<(), BoxError> {
    cluster.start(1, async |_| Ok(())).await;
    cluster.crash("r1").await;
    let main = async move |_| {
        tracing::info!("the last words");
        println!("the last print");
        sleep(SECOND).await;
        trouble().await;
        Ok(())
    };
    cluster.start(1, main).await;
    Ok(())
}

#[test]
#[ignore = "a process that another test starts"]
fn role_of_troubled_test() {
    if !is_role(ROLE) {
        return;
    }
    let case = &*env::var("CASE").unwrap().leak();
    if case == "before the run" && env::var_os("LEASEHOLD_TRIAL").is_some() {
        block();
    }
    let trouble = async move || match case {
        "spin" => loop {
            std::hint::spin_loop();
        },
        "yield" => loop {
            tokio::task::yield_now().await;
        },
        "blocking call" => tokio::task::spawn_blocking(block).await.unwrap(),
        "helper" => block_until_released(),
        _ => block(),
    };
    let seeds = if case == "beside a failure" { 0..2 } else { 0..1 };
    leasehold_test_cluster::run(seeds, async |cluster| match cluster.seed() {
        0 => in_second_replica(cluster, trouble).await,
        _ => Err("the other failure".into()),
    });
}

fn assert_has_log(report: &str, cause: &str) {
    for part in ["seed 0 has failed", "+ r1: Crash", "r2 INFO the last words", "the last print", cause] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

fn assert_hang_is_reported(case: &str) {
    let mut troubled = Troubled::start(case, SHORT);
    assert!(!troubled.process.blocking_exit(PATIENCE).success());
    troubled.expect_to_print("This runs it alone");
    assert_has_log(&troubled.process.report(), "r2 hangs");
}

#[test]
#[ignore = "takes long"]
fn a_loop_that_spins_is_reported() {
    assert_hang_is_reported("spin");
}

#[test]
#[ignore = "takes long"]
fn a_loop_that_yields_is_reported() {
    assert_hang_is_reported("yield");
}

#[test]
#[ignore = "takes long"]
fn a_deadlock_is_reported() {
    assert_hang_is_reported("deadlock");
}

#[test]
#[ignore = "takes long"]
fn a_blocking_call_that_never_returns_is_reported() {
    assert_hang_is_reported("blocking call");
}

#[test]
fn a_process_that_does_not_reach_its_run_is_named() {
    Troubled::start("before the run", 1).expect_to_print("has not reached the call of `run`");
}

#[test]
#[ignore = "takes long"]
fn a_run_that_is_stopped_while_it_waits_for_a_thread_does_not_hang() {
    let mut troubled = Troubled::start("helper", SHORT);
    troubled.blocked_process();
    troubled.process.pause();
    thread::sleep(Duration::from_secs(SHORT + 1));
    fs::write(troubled.folder.path().join("release"), "").unwrap();
    troubled.process.resume();
    assert!(troubled.process.blocking_exit(PATIENCE).success(), "{}", troubled.process.report());
}

#[test]
fn a_failure_is_printed_while_an_earlier_seed_hangs() {
    // On one core, the second seed begins only after the first.
    let has_two_cores = thread::available_parallelism().unwrap().get() > 1;
    if has_two_cores {
        Troubled::start("beside a failure", ENDLESS).expect_to_print("seed 1 has failed: the other failure");
    } else {
        Troubled::start("beside a failure", SHORT).expect_to_print("seed 0 has failed: r2 hangs");
    }
}

#[test]
fn the_process_of_a_seed_ends_with_its_parent_and_leaves_no_files() {
    for signal in [Signal::TERM, Signal::KILL] {
        let troubled = Troubled::start("deadlock", ENDLESS);
        let stat = format!("/proc/{}/stat", troubled.blocked_process());
        troubled.process.signal(signal);
        // An orphan stays a zombie where nothing reaps it.
        let is_running = || fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
        blocking_eventually("the seed's process ends", || !is_running());
        let left: Vec<_> =
            troubled.folder.path().read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["pid"]);
    }
}

#[test]
fn a_run_whose_process_dies_has_its_log_and_names_the_replica() {
    needs::linux();
    let deaths: [(fn(), _); 3] = [
        (|| _ = overflow(0), "has overflowed its stack"),
        (|| std::process::abort(), "SIGABRT"),
        (|| std::process::exit(0), "exit status: 0"),
    ];
    for (die, cause) in deaths {
        let report = search(0..1, async |cluster| in_second_replica(cluster, async move || die()).await)
            .failure
            .unwrap();
        assert_has_log(&report, cause);
        assert!(report.contains("in the turn of r2"), "{report}");
    }
}

#[test]
fn a_program_that_a_run_leaves_behind_does_not_hold_up_the_search() {
    needs::linux();
    // The shell shares the output of the seed's process, and runs until the search has removed the folder of that process.
    let test = async |_: &Cluster| {
        let folder = env::var("LEASEHOLD_TRIAL")?;
        let script = r#"while [ -d "$0" ]; do sleep 0.1; done"#;
        std::process::Command::new("sh").args(["-c", script, &folder]).stdin(Stdio::null()).spawn()?;
        Ok(())
    };
    assert_eq!(search(0..1, test).failure, None);
}
