//! What a schedule keeps of failed attempts, and when it calls `on_failure`.

use super::super::stage::{MS, SECOND, Stage, name_of, until};
use super::{MINUTE, Runs, minute, minutely};
use leasehold::{
    BoxError,
    schedule::{AtLeastOnce, AtMostOnce, Failure, Missed, Run, Slot, SlotOutcome},
};
use std::{
    future::{Ready, pending, ready},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

/// The calls of `on_failure` on all replicas.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<String>>>);

impl Calls {
    fn callback(&self) -> impl Fn(Failure) -> Ready<()> + Send + Sync + 'static {
        let calls = self.clone();
        move |failure| {
            calls.0.lock().unwrap().push(match failure {
                Failure::GivenUp { run, output, .. } => {
                    format!("{} {} {} {output:?}", minute(run.slot), run.outcome.as_str(), run.attempts)
                }
                Failure::Overdue { slot, .. } => format!("{} overdue", minute(slot)),
                other => panic!("{other:?}"),
            });
            ready(())
        }
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn each_failed_attempt_keeps_its_replica_even_if_that_crashed() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let job = |runs: Runs| {
        move |run: Run| {
            runs.note(&run);
            run.keep_output(format!("output {}", run.attempt()));
            async move {
                match run.attempt() {
                    1 => pending().await,
                    2 => Err("no"),
                    _ => Ok(()),
                }
            }
        }
    };
    let _crashing = minutely(&a, AtLeastOnce::default()).run(job(runs.clone())).await.unwrap();
    sleep(MINUTE + SECOND).await;
    let schedule = minutely(&b, AtLeastOnce::default()).run(job(runs.clone())).await.unwrap();
    let _ = a.shutdown(Duration::ZERO).await;
    until("the third attempt begins", || runs.all().len() == 3).await;
    sleep(SECOND).await;
    let attempts = schedule.failed_attempts().await.unwrap();
    let attempts = attempts.iter().map(|failed| {
        (
            failed.run.attempts,
            failed.run.outcome.clone(),
            failed.run.replica.as_str(),
            failed.output.as_deref(),
        )
    });
    let expected = [
        (2, SlotOutcome::Failed("see the log of replica b".into()), "b", Some("output 2")),
        (1, SlotOutcome::Crashed, "a", None),
    ];
    assert_eq!(Vec::from_iter(attempts), expected);
    let past = schedule.past().await.unwrap();
    assert_eq!((past.len(), &past[0].outcome, past[0].attempts), (1, &SlotOutcome::Done, 3));
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_is_given_up_is_reported_by_one_replica() {
    let (stage, calls) = (Stage::new(), Calls::default());
    let job = |run: Run| {
        run.keep_output("disk full");
        ready(if minute(run.slot()) == 2 { Ok(()) } else { Err("no") })
    };
    let mut schedules = Vec::new();
    for replica in ["a", "b", "c"] {
        let schedule = minutely(&stage.node(replica).await, AtLeastOnce::attempts(3));
        schedules.push(schedule.on_failure(calls.callback()).run(job).await.unwrap());
    }
    sleep(MINUTE * 3 + SECOND * 40).await;
    schedules[0].run_now().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(calls.all(), [r#"1 failed 3 Some("disk full")"#, r#"3 failed 3 Some("disk full")"#]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_hanging_job_is_reported_once_until_the_schedule_has_caught_up() {
    let (stage, calls) = (Stage::new(), Calls::default());
    let job = |run: Run| async move {
        sleep(if minute(run.slot()) % 30 == 10 { MINUTE * 15 } else { MS }).await;
        Ok::<_, BoxError>(())
    };
    let mut schedules = Vec::new();
    for (replica, behind) in [("a", 0), ("b", -20_000), ("c", 0)] {
        let wall = stage.wall.apart();
        wall.set_by(behind);
        let schedule = minutely(&stage.at(replica, wall).await, AtMostOnce).every(MINUTE * 10);
        schedules.push(schedule.on_failure(calls.callback()).run(job).await.unwrap());
    }
    sleep(MINUTE * 21 - SECOND).await;
    assert_eq!(calls.all(), [""; 0]);
    sleep(SECOND * 3).await;
    assert_eq!(calls.all(), ["10 overdue"]);
    sleep(MINUTE * 40).await;
    assert_eq!(calls.all(), ["10 overdue", "40 overdue"]);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_after_an_outage_is_reported_once() {
    let (stage, calls, runs) = (Stage::new(), Calls::default(), Runs::default());
    let node = stage.node("a").await;
    let start = || {
        let schedule = minutely(&node, AtMostOnce).missed(Missed::CatchUp { max: 99, window: MINUTE * 99 });
        schedule.on_failure(calls.callback()).run(runs.job(SECOND * 30))
    };
    let before = start().await.unwrap();
    sleep(SECOND).await;
    before.drain().await;
    sleep(MINUTE * 10).await;
    let _after = start().await.unwrap();
    sleep(MINUTE * 20).await;
    assert!(runs.slots().len() >= 29, "{:?}", runs.slots());
    assert_eq!(calls.all(), ["1 overdue"]);
}

#[tokio::test(start_paused = true)]
async fn a_single_slot_waits_for_the_callback_and_survives_its_panic() {
    let (stage, calls) = (Stage::new(), Calls::default());
    let record = calls.callback();
    let record = Arc::new(record);
    let callback = move |failure| {
        let record = record.clone();
        async move {
            sleep(MINUTE).await;
            record(failure).await;
            panic!("the callback fails");
        }
    };
    let schedule = stage.node("a").await.schedule("external", AtMostOnce).on_failure(callback);
    let outcome = schedule.run_slot(Slot::from_unix(1_767_225_600), |_| ready(Err("no"))).await.unwrap();
    assert_eq!(outcome, Some(SlotOutcome::Failed("no".into())));
    assert_eq!(calls.all(), ["0 failed 1 None"]);
    assert_eq!(stage.store.ledger(&name_of("external")).await.unwrap().unwrap().ledger.failures, 1);
}
