//! The step from one lease to shards of the same name, and back.

use crate::actors::stage::{Lines, MS, SECOND, Stage, TTL};
use leasehold::{Election, Node, Term, shards::Shards};
use leasehold_testkit::Fault;
use std::sync::{Arc, Mutex};
use tokio::time::sleep;

const SINGLE: usize = 0;
const SHARD: usize = 1;

/// How many workers of each form run, and whether both ever have.
#[derive(Clone, Default)]
struct Workers(Arc<Mutex<([usize; 2], bool)>>);

struct Running(Workers, usize);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.0.lock().unwrap().0[self.1] -= 1;
    }
}

impl Workers {
    async fn work(self, form: usize, term: Term) {
        {
            let (counts, has_overlapped) = &mut *self.0.lock().unwrap();
            counts[form] += 1;
            *has_overlapped |= counts[1 - form] > 0;
        }
        let _running = Running(self, form);
        term.quiescing().await;
        sleep(500 * MS).await;
    }

    async fn elect(&self, node: &Node) -> Election {
        let workers = self.clone();
        node.election("feeds").lead(move |term| workers.clone().work(SINGLE, term)).await.unwrap()
    }

    async fn join(&self, node: &Node, replaces: bool) -> Shards {
        let workers = self.clone();
        let group = node.shards("feeds", 4).replacing_lease(replaces);
        group.lead(move |_, term| workers.clone().work(SHARD, term)).await.unwrap()
    }

    async fn at_rest(&self) -> [usize; 2] {
        sleep(6 * TTL).await;
        let (counts, has_overlapped) = *self.0.lock().unwrap();
        assert!(!has_overlapped, "both forms have run at once");
        counts
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deploy_and_its_rollback_never_run_both_forms() {
    let stage = Stage::new();
    let workers = Workers::default();
    let leader = workers.elect(&stage.node("old-1").await).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    let _standby = workers.elect(&stage.node("old-2").await).await;
    let first = stage.node("new-1").await;
    let _first = workers.join(&first, true).await;
    assert_eq!(workers.at_rest().await, [1, 0]);

    let _ = leader.stop(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let second = stage.node("new-2").await;
    let _second = workers.join(&second, true).await;
    assert_eq!(workers.at_rest().await, [0, 4]);

    // The member with the lease leaves, and then the last one.
    let _ = first.shutdown(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let _ = second.shutdown(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn all_shards_have_ended_when_the_lease_of_a_lost_member_expires() {
    let stage = Stage::new();
    let workers = Workers::default();
    let (holder, faults, _) = stage.apart("new-1").await;
    let _first = workers.join(&holder, true).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let (other, of_other, _) = stage.apart("new-2").await;
    let _second = workers.join(&other, true).await;
    let _old = workers.elect(&stage.node("old").await).await;
    assert_eq!(workers.at_rest().await, [0, 4]);

    // The other member renews its shards, but can neither read the lease nor win it.
    faults.everything(&Fault::Hang);
    of_other.always(leasehold::store::Verb::Acquire, Fault::Hang);
    of_other.always(leasehold::store::Verb::Inspect, Fault::Hang);
    assert_eq!(workers.at_rest().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn without_the_setting_both_run_and_the_group_warns_of_a_holder_that_is_no_member() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let workers = Workers::default();
    let _old = workers.elect(&stage.node("old").await).await;
    sleep(SECOND).await;
    let _new = workers.join(&stage.node("new").await, false).await;
    sleep(TTL).await;
    assert_eq!(*workers.0.lock().unwrap(), ([1, 4], true));
    assert_eq!(lines.with("replacing_lease").len(), 1);
}
