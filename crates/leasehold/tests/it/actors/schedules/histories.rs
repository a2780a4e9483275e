//! I12: the real actors of up to three replicas go through random histories, which the [model](super::model) judges.
//!
//! `LEASEHOLD_HISTORIES=1000` sets the number of histories for each promise. The default has one for each pair of policies.

use super::super::stage::{SECOND, Stage};
use super::model::{Attempt, Model, OPEN};
use leasehold::{
    Node,
    observe::{Event, Happening},
    schedule::{
        AtLeastOnce, AtMostOnce, Committed, ExactlyOnce, Missed, Occasion, Overlap, Promise, Run, Schedule,
        Slot,
    },
    store::{
        StoreErrorKind, Verb,
        driver::{Collection, Condition, Driver, Key, Swap},
    },
};
use leasehold_core::backoff::Backoff;
use leasehold_testkit::Fault;
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, sleep_until, timeout};

/// Slots are multiples of this, and steps are taken halfway between, so that no clock puts them in another order.
const GRID: i64 = 30;
/// So long after the last fault, slots begin on time: a hanging job, a pause before a retry and a backlog are over.
const RECOVERY: i64 = 300;

#[derive(Debug, Clone, Copy)]
enum Job {
    Quick,
    Slow,
    Failing,
    Hanging,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Jobs(Job),
    Join,
    Leave,
    Outage,
    NewTimetable,
    Canary,
    Pause,
    ByHand,
    LoseLedger,
    Refuse(Verb),
}

const STEPS: [Step; 15] = [
    Step::Jobs(Job::Quick),
    Step::Jobs(Job::Slow),
    Step::Jobs(Job::Failing),
    Step::Jobs(Job::Hanging),
    Step::Join,
    Step::Leave,
    Step::Outage,
    Step::NewTimetable,
    Step::Canary,
    Step::Pause,
    Step::ByHand,
    Step::LoseLedger,
    Step::Refuse(Verb::Acquire),
    Step::Refuse(Verb::ReadSchedule),
    Step::Refuse(Verb::WriteSchedule),
];

/// What jobs and observers share with the history.
struct Record {
    begun: Instant,
    job: Mutex<Job>,
    model: Mutex<Model>,
}

fn seconds(slot: Slot) -> i64 {
    slot.unix() - 1_767_225_600
}

/// Notes the end of an attempt, also if it is dropped.
struct Ending(Arc<Record>, usize);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.model().attempts[self.1].ended = self.0.now();
    }
}

impl Record {
    fn now(&self) -> i64 {
        self.begun.elapsed().as_secs().cast_signed()
    }

    fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().unwrap()
    }

    fn observe(&self, event: &Event) {
        if let Happening::Slot(report) = &event.what
            && !report.is_open
            && seconds(report.slot) % GRID == 0
        {
            self.model().reports.push((seconds(report.slot), report.outcome.as_str(), self.now()));
        }
    }

    async fn work(self: Arc<Self>, run: &Run, is_exact: bool) -> Result<(), &'static str> {
        let (since, slot) = (seconds(run.since()), seconds(run.slot()));
        if run.occasion() == Occasion::ByHand {
            self.model().taken.extend(is_exact.then_some((since, slot)));
            return Ok(());
        }
        let _ending = Ending(self.clone(), self.model().attempts.len());
        self.model().attempts.push(Attempt { since, slot, began: self.now(), ended: OPEN });
        let job = *self.job.lock().unwrap();
        let (takes, result) = match job {
            Job::Quick => (1, Ok(())),
            Job::Slow => (100, Ok(())),
            Job::Failing => (20, Err("broken")),
            Job::Hanging => return std::future::pending().await,
        };
        timeout(SECOND * takes, run.term().quiescing()).await.map_or(result, |_| Err("stopped"))
    }
}

struct History<P: Promise> {
    stage: Stage,
    record: Arc<Record>,
    dice: Backoff,
    promise: P,
    done: fn(&Run) -> P::Done,
    every: u32,
    started: u32,
    replicas: Vec<(Node, Schedule)>,
    wrong: Vec<String>,
}

impl<P: Promise + Copy> History<P> {
    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.dice.jitter(SECOND).as_micros() as usize % of.len()]
    }

    async fn wait(&self, seconds: i64) {
        let until = (self.record.now() + seconds) / GRID * GRID + GRID / 2;
        sleep_until(self.record.begun + Duration::from_secs(until.cast_unsigned())).await;
    }

    async fn join(&mut self, every: u32, revision: u32) {
        self.started += 1;
        let wall = self.stage.wall.apart();
        wall.set_by(self.pick(&[0, 0, 500, -2_000, 2_000]));
        let record = self.record.clone();
        let node = Node::builder(self.stage.store.clone())
            .replica(format!("r{}", self.started).as_str())
            .clock(self.stage.clock.clone())
            .wall_clock(Arc::new(wall))
            .observe(move |event| record.observe(event));
        let node = node.start().await.unwrap();
        let (record, done) = (self.record.clone(), self.done);
        let is_exact = self.promise.stated().as_str() == "exactly-once";
        let job = move |run: Run| {
            let record = record.clone();
            async move { record.work(&run, is_exact).await.map(|()| done(&run)) }
        };
        let schedule = node.schedule("job", self.promise).every(SECOND * every).revision(revision);
        let schedule = schedule.missed(self.record.model().missed).ttl(SECOND * 30);
        let schedule = schedule.overlap(self.record.model().overlap).at_most_for(SECOND * 160);
        self.replicas.push((node, schedule.run(job).await.unwrap()));
    }

    /// The job has time to say that it was interrupted, or has none.
    async fn leave(&mut self, place: usize) {
        let (node, schedule) = self.replicas.remove(place);
        let _ = schedule.stop(self.pick(&[Duration::ZERO, SECOND])).await;
        let _ = node.shutdown(SECOND).await;
    }

    async fn calm_down(&self) {
        *self.record.job.lock().unwrap() = Job::Quick;
        self.wait(RECOVERY).await;
    }

    async fn take(&mut self, step: Step) {
        let (from, length) = (self.record.now(), self.pick(&[0, 30, 120, 300]));
        let other = if self.every == 60 { 150 } else { 60 };
        match step {
            Step::Jobs(job) => *self.record.job.lock().unwrap() = job,
            Step::Join if self.replicas.len() < 3 => self.join(self.every, 0).await,
            Step::Leave if self.replicas.len() > 1 => self.leave(0).await,
            Step::Outage | Step::NewTimetable => {
                while !self.replicas.is_empty() {
                    self.leave(0).await;
                }
                self.wait(length).await;
                if matches!(step, Step::NewTimetable) {
                    self.every = other;
                    self.record.model().intervals.push((self.record.now(), other.into()));
                }
                self.join(self.every, 0).await;
            }
            Step::Canary if self.replicas.len() < 3 => {
                let (every, revision) = (self.pick(&[other, 86_400]), self.pick(&[0, 1]));
                self.join(every, revision).await;
                self.wait(GRID + length).await;
                self.leave(self.replicas.len() - 1).await;
                self.wait(i64::from(self.every) + GRID).await;
                self.record.model().disputed.push(from..=self.record.now());
            }
            Step::Pause => {
                self.replicas[0].1.pause("repair").await.unwrap();
                self.wait(length).await;
                // By a process that does not stay, so that the others must find it out.
                self.join(self.every, 0).await;
                self.replicas.last().unwrap().1.resume().await.unwrap();
                self.leave(self.replicas.len() - 1).await;
                self.record.model().pauses.push((from, self.record.now()));
            }
            Step::ByHand => drop(timeout(SECOND, self.replicas[0].1.run_now()).await),
            Step::LoseLedger => self.lose_ledger().await,
            Step::Refuse(verb) => {
                let before = self.stage.faults.count(verb);
                self.stage.faults.always(verb, Fault::Error(StoreErrorKind::Denied));
                self.wait(180).await;
                self.stage.faults.heal();
                // Each is a warning, too.
                let refused = self.stage.faults.count(verb) - before;
                if refused > 60 * self.replicas.len() as u64 {
                    self.wrong.push(format!("{refused} requests were refused in three minutes"));
                }
            }
            Step::Join | Step::Leave | Step::Canary => {}
        }
    }

    /// Replicas can restore only what they have seen, so they get the time to see it.
    async fn lose_ledger(&mut self) {
        self.calm_down().await;
        let lose = Swap::delete(Key::new(Collection::Schedule, "job", ""), Condition::Always);
        self.stage.memory.driver().compare_and_swap(&[lose]).await;
        let before = self.stage.faults.count(Verb::WriteSchedule);
        let schedule = &self.replicas[0].1;
        tokio::try_join!(schedule.past(), schedule.next(1), schedule.paused(), schedule.definition())
            .unwrap();
        if self.stage.faults.count(Verb::WriteSchedule) > before {
            self.wrong.push("a read wrote".to_owned());
        }
        self.wait(self.every.into()).await;
    }
}

async fn check<P: Promise + Copy>(promise: P, done: fn(&Run) -> P::Done, first_seed: usize) {
    let count = std::env::var("LEASEHOLD_HISTORIES").map_or(9, |count| count.parse().unwrap());
    let mut failures = Vec::new();
    for seed in first_seed..first_seed + count {
        let catch_up = Missed::CatchUp { max: 1_000, window: SECOND * 86_400 };
        let missed = [Missed::Skip, Missed::RunLatest, catch_up][seed % 3];
        let overlap = [Overlap::Skip, Overlap::Queue, Overlap::Allow][seed / 3 % 3];
        let repeats = promise.stated().attempts() > 1;
        let model = Model { missed, overlap, repeats, intervals: vec![(0, 60)], ..Model::default() };
        let record = Arc::new(Record { begun: Instant::now(), job: Job::Quick.into(), model: model.into() });
        let mut history = History {
            stage: Stage::new(),
            record: record.clone(),
            dice: Backoff::new(SECOND, SECOND, seed as u64),
            promise,
            done,
            every: 60,
            started: 0,
            replicas: Vec::new(),
            wrong: Vec::new(),
        };
        history.wait(0).await;
        history.join(60, 0).await;
        let mut steps = Vec::new();
        for number in 0..10 {
            let pause = history.pick(&[30, 60, 90]);
            history.wait(pause).await;
            let step = history.pick(if number == 0 { &STEPS[1..4] } else { &STEPS });
            steps.push((record.now(), step));
            history.take(step).await;
        }
        history.calm_down().await;
        let calm = record.now();
        history.wait(150).await;
        history.wrong.extend(record.model().violations(calm..=record.now()));
        if !history.wrong.is_empty() {
            history.wrong.truncate(4);
            failures.push(format!(
                "seed {seed}, {missed:?}, {overlap:?}: {:?}\n  after {steps:?}",
                history.wrong
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn at_most_once_holds_in_every_history() {
    check(AtMostOnce, |_| (), 0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn at_least_once_holds_in_every_history() {
    check(AtLeastOnce::default(), |_| (), 1_000_000).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn exactly_once_holds_in_every_history() {
    check(ExactlyOnce::attempts(2), |run| Committed::new(run.id()), 2_000_000).await;
}
