//! Work that ends its process is set aside, and work that is only there when a process is killed is not.

use crate::{MS, SECOND, databases::run};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{Cluster, abort, extension::sql};
use serde::{Deserialize, Serialize};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Trigger {
    Message,
    Timer,
    Task,
    Alarm,
}

const TRIGGERS: [Trigger; 4] = [Trigger::Message, Trigger::Timer, Trigger::Task, Trigger::Alarm];

#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
enum Deed {
    #[default]
    Nothing,
    /// Waits so often for so long.
    Waits(u32, Duration),
    /// After so many waits.
    Aborts(u32),
    /// While its own code waits, as a native library on another thread would.
    AbortsElsewhere,
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Arrange(Trigger, Deed),
    Do(Deed),
    Done(Reply<u32>),
}
protocol!(Msg, name = "suspect");

#[derive(Default)]
struct Facts {
    aborts: u32,
    /// Several deeds can abort one process at the same moment.
    starts: u32,
    /// The replica that has begun a deed last.
    runner: Option<String>,
}

type Shared = (String, Arc<Mutex<Facts>>);

impl Deed {
    async fn commit(self, (replica, facts): &Shared) {
        facts.lock().unwrap().runner = Some(replica.clone());
        let facts = facts.clone();
        let aborts = async move {
            facts.lock().unwrap().aborts += 1;
            match abort().await {}
        };
        let wait = async |times, time| {
            for _ in 0..times {
                sleep(time).await;
            }
        };
        match self {
            Self::Nothing => {}
            Self::Waits(times, time) => wait(times, time).await,
            Self::Aborts(times) => {
                wait(times, 50 * MS).await;
                aborts.await;
            }
            Self::AbortsElsewhere => {
                _ = tokio::spawn(async {
                    sleep(SECOND).await;
                    aborts.await;
                })
                .await;
            }
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Suspect {
    on_alarm: Deed,
    done: u32,
}

impl Entity for Suspect {
    const KIND: &str = "suspect";
    type Protocol = Msg;
    type Shared = Shared;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Arrange(Trigger::Message, deed) => {
                let own = turn.key().to_owned();
                turn.send::<Self>(own, Msg::Do(deed));
            }
            Msg::Arrange(Trigger::Timer, deed) => turn.timer("t", SECOND, Msg::Do(deed)),
            Msg::Arrange(Trigger::Task, deed) => turn.start("t", deed),
            Msg::Arrange(Trigger::Alarm, deed) => {
                self.on_alarm = deed;
                turn.alarm_in(SECOND);
            }
            Msg::Do(deed) => {
                deed.commit(turn.shared()).await;
                self.done += 1;
            }
            Msg::Done(reply) => reply.send(self.done),
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        self.handle(Msg::Do(self.on_alarm), turn).await
    }
}

impl Task for Deed {
    const KIND: &str = "deed";
    type Entity = Suspect;

    async fn run(self, run: &Run<Suspect>) -> Result<Msg, BoxError> {
        assert_eq!(run.failures(), 0, "a crash is no failure");
        self.commit(run.shared()).await;
        Ok(Msg::Do(Self::Nothing))
    }
}

async fn start(cluster: &Cluster) -> Result<(Entities<Msg>, Arc<Mutex<Facts>>), BoxError> {
    let facts = Arc::<Mutex<Facts>>::default();
    let shared = facts.clone();
    let main = async move |replica: Replica| {
        shared.lock().unwrap().starts += 1;
        let host = replica.storage.host::<Suspect>((replica.node.replica().to_string(), shared.clone()));
        let group = replica.node.shards("suspects", 1).ttl(3 * SECOND).crash_witness(true);
        Ok(replica.serve_entities(group, host.task::<Deed>().max_failures(1)).await?)
    };
    cluster.start(2, main).await;
    Ok((cluster.network.entities("suspects", 1)?, facts))
}

async fn until_done(all: &Entities<Msg>, key: &str, within: Duration) -> Result<(), BoxError> {
    let began = Instant::now();
    while call!(all.key(key), Msg::Done) != Ok(1) {
        if began.elapsed() > within {
            return Err(format!("the work of `{key}` is not done").into());
        }
        sleep(SECOND).await;
    }
    Ok(())
}

#[test]
#[ignore = "takes long"]
fn work_that_aborts_is_set_aside_after_a_few_crashes_and_the_work_beside_it_is_done() {
    run(crate::seeds(8), async |cluster| {
        let (all, facts) = start(cluster).await?;
        let bystanders: Vec<_> = (0..12).map(|n| (format!("bystander {n}"), TRIGGERS[n % 4])).collect();
        for (key, trigger) in &bystanders {
            all.key(key).tell(Msg::Arrange(*trigger, Deed::Waits(2, 2 * SECOND))).await?;
        }
        let (trigger, waits) = (TRIGGERS[cluster.seed() as usize % 4], cluster.seed() as u32 / 4 % 2 * 3);
        for (id, trigger, deed) in
            [("1", trigger, Deed::Aborts(waits)), ("2", Trigger::Message, Deed::Nothing)]
        {
            while all.key("guilty").once(id).tell(Msg::Arrange(trigger, deed)).await.is_err() {}
        }
        for key in bystanders.iter().map(|(key, _)| &**key).chain(["guilty"]) {
            until_done(&all, key, 75 * SECOND).await?;
        }
        sleep(30 * SECOND).await;
        let aborts = facts.lock().unwrap().aborts;
        assert!((5..=6).contains(&aborts), "{trigger:?}: {aborts}");
        Ok(())
    });
}

/// Each crash also interrupts the others.
#[test]
#[ignore = "takes long"]
fn several_that_abort_after_a_wait_are_all_set_aside() {
    run(crate::seeds(2), async |cluster| {
        let (all, facts) = start(cluster).await?;
        let arrange = async |n: usize| {
            while all
                .key(n.to_string())
                .once("1")
                .tell(Msg::Arrange(TRIGGERS[n % 4], Deed::Aborts(6)))
                .await
                .is_err()
            {}
        };
        futures_util::future::join_all((0..6).map(arrange)).await;
        let began = Instant::now();
        while sql(&["SELECT count(*) FROM @message WHERE due_at IS NULL"])? < Some(6) {
            assert!(began.elapsed() < 600 * SECOND, "{} aborts", facts.lock().unwrap().aborts);
            sleep(SECOND).await;
        }
        let restarts = facts.lock().unwrap().starts - 2;
        assert!(restarts <= 6 * 5, "{restarts} restarts");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn work_that_is_killed_again_and_again_is_never_set_aside() {
    run(crate::seeds(8), async |cluster| {
        let (all, facts) = start(cluster).await?;
        // The second is ready at almost any time.
        let deed = [Deed::Waits(1, 5 * SECOND), Deed::Waits(300, 10 * MS)][cluster.seed() as usize / 4 % 2];
        all.key("innocent").tell(Msg::Arrange(TRIGGERS[cluster.seed() as usize % 4], deed)).await?;
        for kill in 0..7 {
            let runner = loop {
                sleep(100 * MS).await;
                if let Some(runner) = facts.lock().unwrap().runner.take() {
                    break runner;
                }
            };
            sleep(kill * 130 * MS).await;
            cluster.crash(&runner).await;
            cluster.restart(&runner).await;
        }
        // If three kills fall into its steps, each further step waits for a second, and the second deed has 300.
        until_done(&all, "innocent", (180 + 300) * SECOND).await
    });
}

/// That cannot be told from a kill, so it is no dead letter.
#[test]
#[ignore = "takes long"]
fn work_whose_process_always_ends_while_it_waits_runs_ever_more_rarely() {
    run(crate::seeds(4), async |cluster| {
        let (all, facts) = start(cluster).await?;
        all.key("guilty")
            .tell(Msg::Arrange(TRIGGERS[cluster.seed() as usize % 4], Deed::AbortsElsewhere))
            .await?;
        sleep(200 * SECOND).await;
        assert!((6..=10).contains(&facts.lock().unwrap().aborts), "{}", facts.lock().unwrap().aborts);
        Ok(())
    });
}

#[test]
fn a_call_that_aborts_ends_with_its_repetitions() {
    leasehold_test_cluster::run(crate::seeds(1), async |cluster| {
        let (all, facts) = start(cluster).await?;
        let error = all.key("guilty").timeout(120 * SECOND).tell(Msg::Do(Deed::Aborts(0))).await.unwrap_err();
        sleep(30 * SECOND).await;
        assert!(
            error.is_unknown() && facts.lock().unwrap().aborts == 4,
            "{error}, {}",
            facts.lock().unwrap().aborts
        );
        Ok(all.key("guilty").tell(Msg::Do(Deed::Nothing)).await?)
    });
}
