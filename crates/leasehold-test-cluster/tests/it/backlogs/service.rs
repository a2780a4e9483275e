//! The wards, whose work fails until it is mended.

use super::SHARDS;
use crate::{
    MS, SECOND,
    support::{
        keys::{Address, KINDS},
        time::{HOUR, now, since_1970},
        waits::TTL,
    },
};
use leasehold_entity::prelude::*;
use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

/// By side. The messages of the first kind soon become dead letters. One of the second kind holds up those behind it.
pub(super) const MAX_FAILURES: [u32; 2] = [2, 100];

/// What an entity begins with. It also sets a timer that is not due within the run.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) messages: u8,
    pub(super) has_timer: bool,
    pub(super) has_task: bool,
    pub(super) has_alarm: bool,
    /// It runs until the work is mended.
    pub(super) has_slow_task: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Work {
    Message(u8),
    Timer,
    Task,
    Alarm,
    SlowTask,
}

impl Plan {
    pub(super) fn choose(rng: &mut StdRng) -> Self {
        Self {
            messages: rng.random_range(0..=3),
            has_timer: rng.random(),
            has_task: rng.random(),
            has_alarm: rng.random(),
            has_slow_task: rng.random_bool(0.3),
        }
    }

    /// Those that fail.
    pub(super) fn works(self) -> Vec<Work> {
        let mut works: Vec<_> = (0..self.messages).map(Work::Message).collect();
        works.extend(self.has_timer.then_some(Work::Timer));
        works.extend(self.has_task.then_some(Work::Task));
        works.extend(self.has_alarm.then_some(Work::Alarm));
        works
    }

    pub(super) fn slow(self) -> Option<Work> {
        self.has_slow_task.then_some(Work::SlowTask)
    }
}

impl Work {
    /// In milliseconds.
    pub(super) const fn pause(self, failures: usize) -> i64 {
        match (self, failures) {
            // A task chooses its first pause.
            (Self::Task, 1) => 300,
            _ => 1000 << (failures - 1),
        }
    }

    /// Whether it ends up in a pause, and neither as a dead letter nor behind another message.
    pub(super) const fn pauses(self, side: usize) -> bool {
        match self {
            Self::Message(position) => position == 0 && side == 1,
            _ => true,
        }
    }

    pub(super) const fn trigger(self) -> &'static str {
        match self {
            Self::Message(_) => "message",
            Self::Timer => "timer",
            Self::Task | Self::SlowTask => "task",
            Self::Alarm => "alarm",
        }
    }

    /// That of this attempt, which is counted from 1.
    pub(super) fn error(self, entity: Address, attempt: usize) -> String {
        format!("planned failure {attempt} of {self:?} in {} {}", entity.kind(), entity.key)
    }
}

#[derive(Default)]
pub(super) struct Shared(Mutex<Record>);

#[derive(Default)]
struct Record {
    is_mended: bool,
    /// The times of the attempts that have failed.
    attempts: BTreeMap<(Address, Work), Vec<i64>>,
}

impl Shared {
    pub(super) fn attempts(&self, entity: Address, work: Work) -> Vec<i64> {
        self.0.lock().unwrap().attempts.get(&(entity, work)).cloned().unwrap_or_default()
    }

    pub(super) fn mend(&self) {
        self.0.lock().unwrap().is_mended = true;
    }

    fn is_mended(&self) -> bool {
        self.0.lock().unwrap().is_mended
    }

    fn attempt(&self, entity: Address, work: Work, time: i64) -> Result<(), BoxError> {
        if self.is_mended() {
            return Ok(());
        }
        let mut record = self.0.lock().unwrap();
        let times = record.attempts.entry((entity, work)).or_default();
        times.push(time);
        Err(work.error(entity, times.len()).into())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Msg {
    /// Answers with its time.
    Arrange(Plan, Reply<i64>),
    Do(Work),
    Erase,
    Read(Reply<Vec<Work>>),
}
protocol!(Msg, name = "ward");

#[derive(Default, Serialize, Deserialize)]
struct Ward<const SIDE: usize> {
    plan: Option<Plan>,
    done: Vec<Work>,
}

impl<const SIDE: usize> Entity for Ward<SIDE> {
    const KIND: &str = KINDS[SIDE];
    type Protocol = Msg;
    type Shared = Arc<Shared>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let entity = Address::of(SIDE, turn.key());
        match message {
            Msg::Arrange(plan, reply) => {
                for work in plan.works().into_iter().chain(plan.slow()) {
                    match work {
                        Work::Message(_) => turn.send::<Self>(entity.key, Msg::Do(work)),
                        Work::Timer => turn.timer("timer", Duration::ZERO, Msg::Do(work)),
                        Work::Task => turn.start("task", Treatment::<SIDE>(work)),
                        Work::SlowTask => turn.start("slow", Treatment::<SIDE>(work)),
                        Work::Alarm => turn.alarm_in(Duration::ZERO),
                    }
                }
                turn.timer("distant", HOUR, Msg::Erase);
                self.plan = Some(plan);
                reply.send(since_1970(turn.now()));
            }
            Msg::Do(work) => {
                turn.shared().attempt(entity, work, since_1970(turn.now()))?;
                self.done.push(work);
            }
            Msg::Erase => turn.erase(),
            Msg::Read(reply) => reply.send(self.done.clone()),
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        self.handle(Msg::Do(Work::Alarm), turn).await
    }
}

#[derive(Serialize, Deserialize)]
struct Treatment<const SIDE: usize>(Work);

impl<const SIDE: usize> Task for Treatment<SIDE> {
    const KIND: &str = "treatment";
    type Entity = Ward<SIDE>;

    async fn run(self, run: &Run<Ward<SIDE>>) -> Result<Msg, BoxError> {
        while self.0 == Work::SlowTask && !run.shared().is_mended() {
            sleep(SECOND).await;
        }
        if run.failures() == 0 {
            run.retry_in(300 * MS);
        }
        run.shared().attempt(Address::of(SIDE, run.key()), self.0, now())?;
        Ok(Msg::Do(self.0))
    }
}

/// Returns what must be kept.
pub(super) async fn start(replica: Replica, shared: Arc<Shared>) -> Result<impl Sized, BoxError> {
    Ok((serve::<0>(&replica, shared.clone()).await?, serve::<1>(&replica, shared).await?))
}

async fn serve<const SIDE: usize>(replica: &Replica, shared: Arc<Shared>) -> Result<Entities<Msg>, BoxError> {
    let host =
        replica.storage.host::<Ward<SIDE>>(shared).task::<Treatment<SIDE>>().max_failures(MAX_FAILURES[SIDE]);
    Ok(replica.serve_entities(replica.node.shards(KINDS[SIDE], SHARDS).ttl(TTL).settle(SECOND), host).await?)
}
