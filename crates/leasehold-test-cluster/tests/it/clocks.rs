//! All processes and the database share one time of day.

use crate::SECOND;
use leasehold_entity::prelude::*;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

#[derive(Serialize, Deserialize)]
enum Msg {
    Set(SystemTime),
    Ring(SystemTime),
    Delays(Reply<Vec<Duration>>),
}
protocol!(Msg, name = "bell");

/// How late each timer was.
#[derive(Default, Serialize, Deserialize)]
struct Bell(Vec<Duration>);

impl Entity for Bell {
    const KIND: &str = "bell";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Set(time) => turn.timer_at(format!("{time:?}"), time, Msg::Ring(time)),
            Msg::Ring(time) => self.0.push(turn.now().duration_since(time)?),
            Msg::Delays(reply) => reply.send(self.0.clone()),
        }
        Ok(())
    }
}

#[test]
fn a_timer_for_the_time_of_a_slot_rings_at_that_time() {
    leasehold_test_cluster::run(0..1, async |cluster| {
        let main = async |replica: Replica| {
            let host = replica.storage.host::<Bell>(());
            let bell = replica.serve_entities(replica.node.shards("bells", 1), host).await?.key("b");
            let job = move |run: leasehold::schedule::Run| {
                let bell = bell.clone();
                async move { bell.tell(Msg::Set(run.slot().time() + 10 * SECOND)).await }
            };
            Ok(replica
                .node
                .schedule("job", leasehold::schedule::AtLeastOnce::default())
                .every(10 * SECOND)
                .run(job)
                .await?)
        };
        cluster.start(2, main).await;
        tokio::time::sleep(60 * SECOND).await;
        let delays = call!(Entities::<Msg>::new(&cluster.network, "bells", 1)?.key("b"), Msg::Delays)?;
        assert!(delays.len() >= 4 && delays[1..].iter().all(|delay| *delay <= 2 * SECOND), "{delays:?}");
        Ok(())
    });
}
