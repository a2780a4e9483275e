//! All processes and the database share one time of day, unless a fault shifts it. The clocks of std agree with those of the run.

use crate::{MS, SECOND};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::extension::search;
use leasehold_testkit::needs;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, timeout_at};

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
        sleep(60 * SECOND).await;
        let delays = call!(Entities::<Msg>::new(&cluster.network, "bells", 1)?.key("b"), Msg::Delays)?;
        assert!(delays.len() >= 4 && delays[1..].iter().all(|delay| *delay <= 2 * SECOND), "{delays:?}");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn the_code_of_a_replica_sees_the_fault_of_its_time_of_day() {
    needs::linux();
    let findings = search(0..40, async |cluster| {
        let began = Instant::now();
        let began_millis = SystemTime::UNIX_EPOCH.elapsed()?.as_millis();
        let offset = move || {
            let shown = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
            shown.cast_signed() - (began_millis + began.elapsed().as_millis()).cast_signed()
        };
        let compare = async move || {
            while offset() == 0 {
                sleep(107 * MS).await;
            }
            panic!("it sees ClockOffset {{ millis: {} }}", offset());
        };
        cluster.start(1, async move |_| Ok(tokio::spawn(async move { compare().await }))).await;
        cluster.with_faults(expect_true_time(120 * SECOND, offset)).await;
        Ok(())
    });
    let report = findings.failure.expect("no replica has seen an offset");
    let seen = report.split_once("it sees ").expect(&report).1.lines().next().unwrap();
    assert!(report.contains(&format!("+ r1: {seen}")), "{report}");
}

/// No fault shifts the time of day of the test itself.
async fn expect_true_time(length: Duration, offset: impl Fn() -> i128) {
    for _ in 0..length.as_secs() {
        sleep(SECOND).await;
        assert_eq!(offset(), 0);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "users call it")]
fn the_instants_of_std_and_tokio_agree_also_within_a_turn() {
    needs::linux();
    let compare = async || {
        timeout_at((std::time::Instant::now() + 5 * SECOND).into(), sleep(SECOND)).await?;
        for _ in 0..30 {
            sleep(3 * MS).await;
            assert_eq!(std::time::Instant::now(), Instant::now().into_std());
        }
        Ok::<_, BoxError>(())
    };
    leasehold_test_cluster::run(0..1, async |cluster| {
        cluster.start(2, async move |_| compare().await).await;
        cluster.restart("r1").await;
        compare().await
    });
}
