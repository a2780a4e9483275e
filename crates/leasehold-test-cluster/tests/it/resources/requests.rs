//! What a test resource does with single requests.

use crate::{MS, SECOND};
use leasehold::{Fence, FencedError, Mark};
use leasehold_test_cluster::{extension::cut_off_database, run};
use std::sync::{Arc, Mutex};
use tokio::time::{Instant, sleep, timeout};

#[test]
fn a_write_outlives_its_future() {
    run(0..1, async |cluster| {
        let count = cluster.resource(0);
        assert!(timeout(MS, count.write(|count| *count += 1)).await.is_err());
        assert_eq!(count.with(|count| *count), 0);
        sleep(3 * SECOND).await;
        assert_eq!(count.read(|count| *count).await?, 1);
        Ok(())
    });
}

#[test]
fn without_faults_some_writes_are_slow_and_none_fails() {
    run(0..1, async |cluster| {
        let resource = cluster.resource(());
        let mut slow = 0;
        for _ in 0..100 {
            let start = Instant::now();
            resource.write(|()| ()).await?;
            slow += u32::from(start.elapsed() > 100 * MS);
        }
        assert!((5..40).contains(&slow), "{slow}");
        Ok(())
    });
}

#[test]
fn a_higher_token_waits_for_lower_ones_and_then_shuts_them_out() {
    run(0..1, async |cluster| {
        let resource = cluster.resource(0);
        let mark = Mark::new("count", "counter")?;
        for token in 1..30 {
            let lower = Fence::new(token)?;
            assert!(timeout(3 * MS, resource.write_fenced(&mark, lower, |count| *count += 1)).await.is_err());
            assert_eq!(resource.write_fenced(&mark, Fence::new(token + 1)?, |count| *count).await?, token);
            let late = resource.write_fenced(&mark, lower, |count| *count += 1).await;
            assert!(matches!(late, Err(FencedError::Stale(_))), "{late:?}");
        }
        Ok(())
    });
}

#[test]
fn a_refusal_ends_the_term_that_has_opened_the_resource() {
    run(0..1, async |cluster| {
        let resource = cluster.resource(0);
        let guard = cluster.node.lease("counter").acquire().await?;
        let opened = guard.term().open("count", resource.clone()).await?;
        let higher = Fence::new(guard.term().fence().get() + 5)?;
        resource.write_fenced(&Mark::new("count", "counter")?, higher, |_| ()).await?;

        assert!(matches!(opened.write(|count| *count += 1).await, Err(FencedError::Stale(_))));
        timeout(SECOND, guard.term().ended()).await?;
        assert_eq!(resource.with(|count| *count), 0);
        Ok(())
    });
}

#[test]
fn an_outage_fails_a_plain_write_and_delays_an_opened_one() {
    run(0..1, async |cluster| {
        let resource = cluster.resource(Vec::new());
        let plain_result = Arc::new(Mutex::new(None));
        let shared = (resource.clone(), plain_result.clone());
        let main = async move |replica: leasehold_test_cluster::Replica| {
            let (resource, plain_result) = shared.clone();
            let guard = replica.node.lease("writer").acquire().await?;
            let opened = guard.term().open("list", resource.clone()).await?;
            tokio::spawn(async move {
                sleep(SECOND).await;
                let result = resource.write(|list| list.push("plain")).await;
                *plain_result.lock().unwrap() = Some(result);
                opened.write(|list| list.push("opened")).await.unwrap();
            });
            Ok(guard)
        };
        cluster.start(1, main).await;

        cut_off_database(cluster, "r1", false);
        sleep(10 * SECOND).await;
        assert!(matches!(*plain_result.lock().unwrap(), Some(Err(FencedError::Failed(_)))));
        assert!(resource.with(|list| list.is_empty()));
        cluster.heal().await;
        sleep(10 * SECOND).await;
        assert_eq!(resource.with(|list| list.clone()), ["opened"]);
        Ok(())
    });
}
