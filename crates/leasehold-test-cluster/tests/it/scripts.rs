//! Faults by a script: of a chosen replica, at a chosen time.

use crate::SECOND;
use leasehold::Term;
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{Cluster, abort, extension::search, run};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex};
use tokio::time::sleep;

#[test]
fn a_successor_learns_how_the_script_has_ended_its_predecessor() {
    run(0..1, async |cluster| {
        let terms = Arc::new(Mutex::new(Vec::<Term>::new()));
        let seen = terms.clone();
        let work = move |term: Term| {
            seen.lock().unwrap().push(term.clone());
            async move { _ = term.quiescing().await }
        };
        cluster.start(3, async move |replica| Ok(replica.node.election("l").lead(work.clone()).await?)).await;
        let leader = async || {
            sleep(15 * SECOND).await;
            let term = terms.lock().unwrap().last().unwrap().clone();
            (term.replica().clone(), term.predecessor().end_reason().as_str())
        };
        let (first, _) = leader().await;
        cluster.crash(&first).await;
        let (second, how) = leader().await;
        assert_eq!((second != first, how), (true, "expired"));
        cluster.stop(&second).await;
        let (third, how) = leader().await;
        assert_eq!((third != first && third != second, how), (true, "handed-off"));
        cluster.restart(&first).await;
        let ((), meanwhile) = tokio::join!(cluster.pause(&third, 20 * SECOND), leader());
        assert_eq!(meanwhile, (first.clone(), "expired"));
        leader().await;
        cluster.restart(&first).await;
        assert_eq!(leader().await.0, third, "the second is still down");
        Ok(())
    });
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Answers with the count, and the version of the program.
    Add(Reply<(u32, u8)>),
    AbortOnce,
}
protocol!(Msg, name = "counter");

#[derive(Default, Serialize, Deserialize)]
struct Counter(u32);

/// The version, and whether a replica has aborted.
type Program = (u8, Arc<Mutex<bool>>);

impl Entity for Counter {
    const KIND: &str = "counter";
    type Protocol = Msg;
    type Shared = Program;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        self.0 += 1;
        match message {
            Msg::Add(reply) => reply.send((self.0, turn.shared().0)),
            Msg::AbortOnce if !std::mem::replace(&mut *turn.shared().1.lock().unwrap(), true) => {
                match abort().await {}
            }
            Msg::AbortOnce => {}
        }
        Ok(())
    }
}

fn version(number: u8) -> impl AsyncFn(Replica) -> Result<Entities<Msg>, BoxError> {
    let program = (number, Arc::default());
    async move |replica| {
        Ok(replica
            .serve_entities(
                replica.node.shards("counters", 1),
                replica.storage.host::<Counter>(program.clone()),
            )
            .await?)
    }
}

fn counter(cluster: &Cluster) -> EntityRef<Msg> {
    cluster.network.entities("counters", 1).unwrap().key("c")
}

#[test]
#[ignore = "takes long"]
fn no_call_fails_while_a_second_version_is_rolled_out() {
    run(0..2, async |cluster| {
        cluster.start(2, version(1)).await;
        let calls = async {
            let mut versions = Vec::new();
            for count in 1..=40 {
                let (counted, version) = call!(counter(cluster), Msg::Add).unwrap();
                assert_eq!(counted, count);
                versions.push(version);
                sleep(SECOND / 2).await;
            }
            versions.dedup();
            versions
        };
        let rollout = async {
            sleep(10 * SECOND).await;
            cluster.roll_out(["r1", "r2"], version(2)).await;
        };
        assert_eq!(tokio::join!(calls, rollout).0, [1, 2]);
        cluster.crash("r1").await;
        cluster.crash("r2").await;
        cluster.heal().await;
        assert_eq!(call!(counter(cluster), Msg::Add)?, (41, 2));
        Ok(())
    });
}

#[test]
fn a_turn_that_aborts_its_process_has_no_effect_and_the_process_returns() {
    run(0..1, async |cluster| {
        cluster.start(1, version(1)).await;
        counter(cluster).timeout(60 * SECOND).tell(Msg::AbortOnce).await?;
        assert_eq!(call!(counter(cluster), Msg::Add)?, (2, 1));
        Ok(())
    });
}

#[test]
fn a_mistake_in_a_script_is_named() {
    let causes = [
        "there is no replica \"2\"",
        "r1 did not start: a bug",
        "only a replica of a test cluster can abort",
    ];
    for (seed, cause) in (0..).zip(causes) {
        let test = async |cluster: &Cluster| {
            cluster.start(2, async |_| Ok(())).await;
            match seed {
                0 => cluster.crash("2").await,
                1 => cluster.roll_out(["r1"], async |_| Err::<(), _>("a bug".into())).await,
                _ => match abort().await {},
            }
            Ok(())
        };
        let report = search(seed..seed + 1, test).failure.unwrap();
        assert!(report.contains(cause), "{cause}: {report}");
    }
}

#[test]
fn a_short_pause_does_not_end_a_longer_one() {
    run(0..1, async |cluster| {
        cluster.start(1, version(1)).await;
        call!(counter(cluster), Msg::Add)?;
        let meanwhile = async {
            cluster.pause("r1", SECOND).await;
            call!(counter(cluster).timeout(3 * SECOND), Msg::Add)
        };
        let ((), answer) = tokio::join!(cluster.pause("r1", 20 * SECOND), meanwhile);
        assert!(answer.is_err(), "{answer:?}");
        Ok(())
    });
}
