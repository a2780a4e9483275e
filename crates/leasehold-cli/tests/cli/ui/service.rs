//! A service with orders, some of which fail.

use super::HOSTILE;
use crate::launch::{block_on, leasehold, succeeds};
use leasehold::{BoxError, Node, shards::Shards};
use leasehold_entity::{Entity, Storage, Turn};
use leasehold_service::{Network, Transport, protocol};
use leasehold_testkit::steps::TTL;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Note(String),
    Remind,
    Fail,
}
protocol!(Step, name = "order");

#[derive(Default, Serialize, Deserialize)]
struct Order {
    notes: Vec<String>,
    total: u128,
}

impl Entity for Order {
    const KIND: &str = "order";
    type Protocol = Step;
    type Shared = ();

    async fn handle(&mut self, step: Step, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match step {
            Step::Note(note) => {
                turn.record(&note);
                (self.notes, self.total) = (vec![note], u128::MAX);
            }
            Step::Remind => turn.timer("reminder", Duration::from_hours(24), Step::Fail),
            Step::Fail => {
                return Err(format!("{HOSTILE} at postgres://app:canary@db/app\nin a second line").into());
            }
        }
        Ok(())
    }
}

pub(super) struct Service {
    database: String,
    node: Node,
    _running: (Network, Shards),
}

impl Service {
    /// A message becomes a dead letter after `max_failures`.
    pub(super) fn start(store: &str, database: &str, max_failures: u32) -> Self {
        let start = async {
            let host = Storage::connect(database)
                .await?
                .host::<Order>(())
                .max_failures(max_failures)
                .keep_history(Duration::from_hours(1));
            let node = Node::builder(leasehold::connect(store).await?).replica("shop").start().await?;
            let network = Network::builder(&node, Transport::in_process()).start().await?;
            let shards =
                host.serve(&network, node.shards("orders", 4).settle(Duration::ZERO).ttl(TTL)).await?;
            Ok::<_, BoxError>((node, network, shards))
        };
        let (node, network, shards) = block_on(Box::pin(start)).unwrap();
        Self { database: database.to_owned(), node, _running: (network, shards) }
    }

    pub(super) fn stop(self) {
        _ = block_on(self.node.shutdown(TTL));
    }

    pub(super) fn send(&self, key: &str, step: &Step) {
        let json = serde_json::to_string(step).unwrap();
        succeeds(leasehold().args(["entity", "send", "--database", &self.database, "order", key, &json]));
    }
}
