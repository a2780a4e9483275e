//! The test cluster finds faults in a user's code, and says how they came about.

use crate::SECOND;
use leasehold::BoxError;
use leasehold_test_cluster::{
    Cluster, Replica,
    extension::{search, search_and_shrink},
};
use leasehold_testkit::needs;
use std::{
    collections::{BTreeSet, HashSet},
    panic::{UnwindSafe, catch_unwind},
    process::Command,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use tokio::time::sleep;

fn report_of(run: impl FnOnce() -> u64 + UnwindSafe) -> String {
    *catch_unwind(run).unwrap_err().downcast().unwrap()
}

/// Fails at the end if a replica was started again, and says so in its own log when that happens.
async fn forgets_at_a_restart(cluster: &Cluster) -> Result<(), BoxError> {
    let starts = Arc::new(Mutex::new(0));
    let counted = starts.clone();
    let main = async move |replica: Replica| {
        *counted.lock().unwrap() += 1;
        if *counted.lock().unwrap() > 2 {
            tracing::warn!("the cache is empty again");
        }
        Ok(replica.node.election("l").lead(|_| std::future::pending::<()>()).await?)
    };
    cluster.start(2, main).await;
    cluster.with_faults(sleep(100 * SECOND)).await;
    if *starts.lock().unwrap() > 2 { Err("something was forgotten".into()) } else { Ok(()) }
}

#[test]
#[ignore = "takes long"]
fn a_failure_is_shrunk_to_the_fault_that_it_needs_and_has_the_log_of_the_user() {
    let report = report_of(|| leasehold_test_cluster::run(0..20, forgets_at_a_restart));
    for part in [", also with only 1 of its ", "WARN the cache is empty again", "something was forgotten"] {
        assert!(report.contains(part), "{part}: {report}");
    }
    let faults = |report: &str| {
        report.lines().filter(|line| line.contains(" s  + ")).map(String::from).collect::<Vec<_>>()
    };
    assert!(
        faults(&report).iter().all(|fault| fault.contains("Crash") || fault.contains("Shutdown")),
        "{report}"
    );

    let trial = report.rsplit_once("LEASEHOLD_SEED=").unwrap().1.split(' ').next().unwrap();
    let mut alone = Command::new(std::env::current_exe().unwrap());
    alone.args(["--ignored", "--exact", "findings::role_of_forgetful_test"]).env("LEASEHOLD_SEED", trial);
    let again = String::from_utf8(alone.output().unwrap().stdout).unwrap();
    assert!(again.contains(&format!("(fault {})", trial.split_once(':').unwrap().1)), "{again}");
    assert!(again.contains("something was forgotten") && faults(&again) == faults(&report), "{again}");
}

#[test]
#[ignore = "a process that another test starts"]
fn role_of_forgetful_test() {
    if std::env::var_os("LEASEHOLD_SEED").is_some() {
        leasehold_test_cluster::run(0..1, forgets_at_a_restart);
    }
}

#[test]
fn a_run_has_the_randomness_of_its_seed_and_the_simulated_time() {
    let test = async |cluster: &Cluster| {
        let began =
            (SystemTime::UNIX_EPOCH.elapsed()?, SystemTime::UNIX_EPOCH + Duration::from_hours(525_960));
        sleep(60 * SECOND).await;
        assert_eq!((began.0.as_secs(), began.1.elapsed()?.as_secs_f64().round()), (525_960 * 3600, 60.0));
        let order: Vec<_> = (0..20).collect::<HashSet<u8>>().into_iter().collect();
        cluster.note(format_args!("{order:?} {}", rand::random::<u64>()));
        Ok(())
    };
    let [first, second] = [(); 2].map(|()| search(0..2, test));
    assert_eq!((first.failure, &first.digests), (None, &second.digests));
    assert_ne!(first.digests[&0], first.digests[&1]);
    assert!(
        SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 60 != 525_960 * 60,
        "the test itself has the real time"
    );
}

#[test]
fn a_run_that_ends_its_real_process_or_is_on_another_thread_is_named() {
    let on_another_thread = std::thread::scope(|scope| {
        let is_parent = std::env::var_os("LEASEHOLD_TRIAL").is_none();
        is_parent.then(|| scope.spawn(|| search(0..1, async |_| Ok(())).failure.unwrap()).join().unwrap())
    });
    assert!(on_another_thread.is_none_or(|report| report.contains("on the thread of a `#[test]`")));
    let report = search(0..1, async |_| std::process::exit(3)).failure.unwrap();
    assert!(report.contains("its process has ended with exit status: 3"), "{report}");
}

#[test]
#[ignore = "takes long"]
fn a_seed_repeats_its_faults_and_another_has_others() {
    let faults = |seed| {
        let test = async |cluster: &Cluster| {
            cluster.start(3, async |_| Ok(())).await;
            cluster.with_faults(sleep(60 * SECOND)).await;
            Err("to see them".into())
        };
        let report = search(seed..seed + 1, test).failure.unwrap();
        report.lines().filter_map(|line| Some(line.split_once(" s  + ")?.1.to_owned())).collect::<Vec<_>>()
    };
    assert!(faults(7).len() > 2);
    assert_eq!([7, 7, 8].map(faults).into_iter().collect::<BTreeSet<_>>().len(), 2);
}

#[test]
fn a_mistake_in_a_test_is_named_and_never_passes() {
    let report = report_of(|| {
        leasehold_test_cluster::run(0..1, async |cluster| {
            cluster
                .start(1, async |replica| Ok(replica.node.shards("g", 0).lead(|_, _| async {}).await?))
                .await;
            Ok(())
        })
    });
    assert!(report.contains("r1 did not start"), "{report}");

    let causes =
        ["r1 panicked at", "`main` of r1 keeps failing or does not return", "ended before the first fault"];
    for (seed, cause) in (0..).zip(causes) {
        let test = async |cluster: &Cluster| {
            let main = async move |_| match seed {
                0 => Ok(Some(tokio::spawn(async { panic!("in a task") }))),
                1 => std::future::pending().await,
                _ => Ok(None),
            };
            cluster.start(1, main).await;
            cluster.with_faults(sleep(if seed == 2 { Duration::ZERO } else { 10 * SECOND })).await;
            Ok(())
        };
        let report = report_of(|| leasehold_test_cluster::run(seed..seed + 1, test));
        assert!(report.contains(cause), "{cause}: {report}");
    }
}

#[test]
fn a_panic_on_any_thread_fails_the_run() {
    needs::linux();
    fn fail() {
        assert_eq!(1, 2, "on a thread");
    }
    for seed in 0..4 {
        let work = move |term: leasehold::Term| async move {
            match seed {
                0 => _ = term.spawn_blocking(|_| fail()).await,
                1 => _ = tokio::task::spawn_blocking(fail).await,
                2 => _ = std::thread::spawn(fail).join(),
                _ => {}
            }
            // The last seed fails only while the processes are ended, after the test has returned.
            let _guard = (seed == 3).then(|| OnDrop(|| _ = std::thread::spawn(fail).join()));
            std::future::pending::<()>().await;
        };
        let test = async |cluster: &Cluster| {
            cluster.start(1, async move |replica| Ok(replica.node.election("l").lead(work).await?)).await;
            sleep(SECOND).await;
            Ok(())
        };
        let report = search(seed..seed + 1, test).failure.unwrap_or_else(|| panic!("seed {seed} has passed"));
        assert!(report.contains("a thread panicked at") && report.contains("on a thread"), "{report}");
    }
}

struct OnDrop(fn());

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0();
    }
}

#[test]
fn a_shrunk_report_has_the_notable_messages_since_the_first_fault_and_a_whole_command() {
    needs::linux();
    let main = async |replica: Replica| {
        Ok(replica.node.election("l").lead(|_| std::future::pending::<()>()).await?)
    };
    let findings = search_and_shrink(0..1, async |cluster| {
        cluster.start(1, main).await;
        sleep(SECOND).await;
        cluster.start(1, main).await;
        cluster.crash("r1").await;
        tracing::warn!(target: "leasehold", "the explanation");
        sleep(15 * SECOND).await;
        (0..100).for_each(|number| tracing::info!(target: "leasehold", "recovery {number}."));
        Err("the end".into())
    });
    let report = findings.failure.unwrap();
    for part in ["WARN the explanation", "r2 INFO acquired", "recovery 99."] {
        assert!(report.contains(part), "{part}: {report}");
    }
    for part in ["r1 INFO acquired", "recovery 0.", "does not repeat"] {
        assert!(!report.contains(part), "{part}: {report}");
    }
    let command = report.lines().last().unwrap();
    let filter = format!(" -- --include-ignored --exact {}", std::thread::current().name().unwrap());
    assert!(command.starts_with("LEASEHOLD_SEED=0 cargo test") && command.ends_with(&filter), "{command}");
}

#[test]
fn a_failure_that_does_not_repeat_has_a_warning() {
    needs::linux();
    // The id of the process stands for any number that does not come from the seed.
    let findings = search_and_shrink(0..1, async |cluster| {
        cluster.note(std::process::id());
        Err("always".into())
    });
    let report = findings.failure.unwrap();
    assert!(report.contains("does not repeat. A second run has failed after other events"), "{report}");
}
