//! What the tables say of a task whose process is killed twice: its mark as a suspect, and where it runs.
//!
//! This has no other faults, because each could cost a mark, or add an interruption.

use crate::{
    SECOND,
    support::{
        tables::{count, execute, number, time},
        time::now,
        waits::{TTL, until_count, within},
    },
};
use leasehold_entity::{extension::admin::Admin, prelude::*};
use leasehold_test_cluster::Cluster;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

/// Long enough for a replica to list the run, and for the test to kill it.
const TAKES: Duration = Duration::from_secs(8);
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

#[test]
#[ignore = "takes long"]
fn a_mark_counts_each_interruption_and_goes_with_its_work() {
    crate::databases::run(crate::seeds(1), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Start,
    Done,
}
protocol!(Msg, name = "kiln");

#[derive(Default, Serialize, Deserialize)]
struct Kiln {}

impl Entity for Kiln {
    const KIND: &str = "kiln";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        if matches!(message, Msg::Start) {
            turn.start("firing", Firing {});
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Firing {}

impl Task for Firing {
    const KIND: &str = "firing";
    type Entity = Kiln;

    async fn run(self, _: &Run<Kiln>) -> Result<Msg, BoxError> {
        sleep(TAKES).await;
        Ok(Msg::Done)
    }
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let main = async |replica: Replica| {
        let host = replica.storage.host::<Kiln>(()).task::<Firing>();
        Ok(replica.serve_entities(replica.node.shards("kilns", 1).ttl(TTL), host).await?)
    };
    cluster.start(3, main).await;
    let admin = Admin::beside(&cluster.storage).await?;
    cluster.network.entities::<Msg>("kilns", 1)?.key("kiln").tell(Msg::Start).await?;
    let id = number("SELECT id FROM @message").unwrap();
    // One has the same work, and the other one the same kind.
    let marked_at = time(now());
    execute(&format!(
        "INSERT INTO @suspect VALUES ('other', '{id}', 3, 7, {marked_at}), ('kiln', '0', 3, 7, {marked_at})"
    ));
    let own = format!("@suspect WHERE kind = 'kiln' AND work = '{id}'");

    let mut killed = Vec::new();
    for interruptions in 1..=2 {
        let find_runner = async || {
            let [_, mut tasks, ..] = admin.entity("kiln", "kiln", 1).await?.rows;
            let runner = tasks.pop().and_then(|task| task.run).map(|run| run.replica);
            runner.filter(|runner| !killed.contains(runner)).ok_or_else(|| BoxError::from("no run is listed"))
        };
        let runner = within(NOTICED_WITHIN, "I25", find_runner).await;
        cluster.crash(&runner).await;
        killed.push(runner);
        let mark = format!(
            "{own} AND crashes = 0 AND interruptions = {interruptions} AND marked_at > {}",
            time(now())
        );
        until_count(NOTICED_WITHIN, "I27", &mark, 1).await;
    }

    until_count(NOTICED_WITHIN, "I25", "@message", 0).await;
    until_count(SECOND, "I27", &own, 0).await;
    assert_eq!(count("@suspect WHERE crashes = 3 AND interruptions = 7"), 2, "I27: the marks of other work");
    // The lists of the replicas that were killed stay for an hour.
    until_count(3 * SECOND, "a run is still listed", "@task_run", killed.len()).await;
    Ok(())
}
