//! A consumer as a child in a supervision tree.

use super::ledger::{Ledger, Summing};
use crate::{MS, SECOND, seeds};
use leasehold::{
    BoxError, Term, Tree,
    ractor::{Actor, ActorCell, ActorRef, SupervisionEvent},
};
use leasehold_test_cluster::{Replica, run};
use tokio::time::sleep;

pub(super) struct Parent;

impl Actor for Parent {
    type Msg = ();
    type State = ();
    type Arguments = Summing;

    async fn pre_start(&self, myself: ActorRef<()>, consumer: Summing) -> Result<(), BoxError> {
        consumer.spawn_linked(myself.get_cell()).await?;
        Ok(())
    }

    async fn post_stop(&self, myself: ActorRef<()>, (): &mut ()) -> Result<(), BoxError> {
        myself.stop_children_and_wait(None, None).await;
        Ok(())
    }
}

#[test]
fn a_child_finishes_its_batch_in_a_stop() {
    run(seeds(1), async |cluster| {
        let ledger = Ledger::new(cluster);
        let shared = ledger.clone();
        let main = async move |replica: Replica| {
            let ledger = shared.clone();
            let tree = move |term| Tree::new(Parent, ledger.consumer(0, term));
            Ok(replica.node.election("feed").lead_tree(tree).await?)
        };
        cluster.start(1, main).await;
        ledger.until_started().await;
        ledger.state().delay = 50 * MS;
        ledger.produce(1000);
        sleep(SECOND).await;
        cluster.stop("r1").await;
        assert_eq!(ledger.state().prepared, 100);
        assert_eq!(ledger.state().published[&0].len(), 100);
        Ok(())
    });
}

/// Kills its child at random times, and starts another in the same term.
struct Restarter(Ledger, Term);

impl Restarter {
    async fn spawn(&self, myself: &ActorRef<()>) -> Result<ActorCell, BoxError> {
        myself.send_after(rand::random_range(20..1500) * MS, || ());
        Ok(self
            .0
            .consumer(0, self.1.clone())
            .batch(3)
            .start_at_oldest()
            .spawn_linked(myself.get_cell())
            .await?)
    }
}

impl Actor for Restarter {
    type Msg = ();
    type State = ActorCell;
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, (): ()) -> Result<ActorCell, BoxError> {
        self.spawn(&myself).await
    }

    async fn handle(&self, _: ActorRef<()>, (): (), child: &mut ActorCell) -> Result<(), BoxError> {
        child.kill();
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<()>,
        event: SupervisionEvent,
        child: &mut ActorCell,
    ) -> Result<(), BoxError> {
        if matches!(event, SupervisionEvent::ActorTerminated(..)) {
            *child = self.spawn(&myself).await?;
        }
        Ok(())
    }
}

#[test]
#[ignore = "takes long"]
fn a_supervisor_restarts_a_child_whose_commit_is_under_way() {
    run(seeds(2), async |cluster| {
        let ledger = Ledger::new(cluster);
        ledger.state().ends.insert(0, 300);
        let shared = ledger.clone();
        let main = async move |replica: Replica| {
            let ledger = shared.clone();
            let tree = move |term| Tree::new(Restarter(ledger.clone(), term), ());
            Ok(replica.node.election("feed").lead_tree(tree).await?)
        };
        cluster.start(1, main).await;
        ledger.until_complete(300 * SECOND).await?;
        assert!(ledger.state().terms.len() > 10, "too few restarts");
        ledger.check()
    });
}
