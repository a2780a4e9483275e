//! The test cluster finds faults in a user's code, and says how they came about.

use crate::{MS, SECOND};
use leasehold::{BoxError, Term};
use leasehold_test_cluster::Cluster;
use std::{
    collections::BTreeSet,
    panic::{UnwindSafe, catch_unwind},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

fn report_of(run: impl FnOnce() -> u64 + UnwindSafe) -> String {
    *catch_unwind(run).unwrap_err().downcast().unwrap()
}

/// The leader checks its lease, waits, and then writes its fence token.
async fn write_after_check(cluster: &Cluster, is_fenced: bool) -> Result<(), BoxError> {
    let written = Arc::new(Mutex::new(Vec::new()));
    let resource = written.clone();
    let work = move |term: Term| {
        let resource = resource.clone();
        async move {
            while term.check().is_ok() && !term.is_quiescing() {
                sleep(100 * MS).await;
                let mut resource = resource.lock().unwrap();
                if !is_fenced || resource.last() <= Some(&term.fence()) {
                    resource.push(term.fence());
                }
            }
        }
    };
    cluster
        .start(2, async move |replica| {
            Ok(replica.node.election("writer").ttl(3 * SECOND).lead(work.clone()).await?)
        })
        .await;
    cluster.with_faults(sleep(120 * SECOND)).await;
    assert!(written.lock().unwrap().is_sorted(), "a former leader has written");
    Ok(())
}

#[test]
#[ignore = "takes long"]
fn a_paused_leader_wakes_up_and_writes_unless_the_resource_is_fenced() {
    let report = report_of(|| {
        leasehold_test_cluster::run(0..100, async |cluster| write_after_check(cluster, false).await)
    });
    for part in ["has failed", ": Pause\n", "a former leader has written", "LEASEHOLD_SEED="] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert!(leasehold_test_cluster::run(0..10, async |cluster| write_after_check(cluster, true).await) > 100);
}

#[test]
fn a_seed_repeats_its_faults_and_another_has_others() {
    let faults = |seed| {
        let report = report_of(|| {
            leasehold_test_cluster::run(seed..seed + 1, async |cluster| {
                cluster.start(3, async |_| Ok(())).await;
                cluster.with_faults(sleep(60 * SECOND)).await;
                Err("to see them".into())
            })
        });
        report.lines().filter_map(|line| Some(line.split_once(" s  + ")?.1.to_owned())).collect::<Vec<_>>()
    };
    assert!(faults(7).len() > 5);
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
