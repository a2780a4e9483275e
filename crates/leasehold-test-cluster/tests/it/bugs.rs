//! The power of the test cluster: with default settings, 20 seeds catch each of these bugs of users, and spare their correct forms.

mod feeds;

use crate::{MS, SECOND, databases::run};
use futures_util::future::join_all;
use leasehold::{
    Term,
    schedule::{self, AtLeastOnce},
};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{Cluster, extension::search};
use serde::{Deserialize, Serialize};
use std::{
    any::Any,
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};
use tokio::time::sleep;

const SEEDS: std::ops::Range<u64> = 0..20;
/// One each second.
const OPERATIONS: u32 = 60;
const SHARDS: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Bug {
    StateInMemory,
    EffectBeforeCommit,
    CallOvertakesMessage,
    TaskWithoutKey,
    CheckpointBeforeWork,
    WriteWithoutFence,
    JobNotIdempotent,
    RetryWithoutOnce,
}
use Bug::*;

const ALL: [Bug; 8] = [
    StateInMemory,
    EffectBeforeCommit,
    CallOvertakesMessage,
    TaskWithoutKey,
    CheckpointBeforeWork,
    WriteWithoutFence,
    JobNotIdempotent,
    RetryWithoutOnce,
];

/// The services outside, which no fault touches.
#[derive(Default)]
struct Outside {
    /// What each turn took for the history of its key.
    reports: Vec<Vec<String>>,
    /// Each with its idempotency key, if it has one.
    charges: Vec<(u32, Option<String>)>,
    imported: BTreeSet<u64>,
    fences: Vec<u64>,
    slots: Vec<i64>,
}

#[derive(Clone)]
struct Process {
    is_correct: bool,
    name: String,
    count: Arc<AtomicU32>,
    outside: Arc<Mutex<Outside>>,
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Count,
    Report(u32),
    Note(u32),
    Forward(String, u32),
    Charge(u32),
    Charged,
    Read(Reply<Vec<String>>),
}
protocol!(Msg, name = "desk");

#[derive(Default, Serialize, Deserialize)]
struct Desk(Vec<String>);

impl Entity for Desk {
    const KIND: &str = "desk";
    type Protocol = Msg;
    type Shared = Process;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let process = turn.shared().clone();
        match message {
            Msg::Count if process.is_correct => self.0.push(self.0.len().to_string()),
            Msg::Count => self.0.push(process.count.fetch_add(1, Relaxed).to_string()),
            Msg::Report(number) => {
                if process.is_correct {
                    turn.committed().await?;
                }
                process.outside.lock().unwrap().reports.push(self.0.clone());
                self.0.push(format!("{number} by {}", process.name));
            }
            Msg::Note(number) => self.0.push(number.to_string()),
            Msg::Forward(to, number) => turn.send::<Self>(to, Msg::Note(number)),
            Msg::Charge(number) => turn.start(number.to_string(), Charge(number)),
            Msg::Charged => {}
            Msg::Read(reply) => reply.send(self.0.clone()),
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Charge(u32);

impl Task for Charge {
    const KIND: &str = "charge";
    type Entity = Desk;

    async fn run(self, run: &Run<Desk>) -> Result<Msg, BoxError> {
        let charge = (self.0, run.shared().is_correct.then(|| run.id().to_owned()));
        let charges = &mut run.shared().outside.lock().unwrap().charges;
        if charge.1.is_none() || !charges.contains(&charge) {
            charges.push(charge);
        }
        Ok(Msg::Charged)
    }
}

async fn import(term: Term, storage: Storage, process: Process) -> Result<(), BoxError> {
    let mut checkpoint = storage.checkpoint(&term).await?;
    let mut offset: u64 = checkpoint.load(1)?.unwrap_or(0);
    while tokio::time::timeout(SECOND, term.quiescing()).await.is_err() {
        if !process.is_correct {
            checkpoint.save(1, &(offset + 1)).await?;
        }
        process.outside.lock().unwrap().imported.insert(offset);
        offset += 1;
        if process.is_correct {
            checkpoint.save(1, &offset).await?;
        }
    }
    Ok(())
}

async fn write(term: Term, process: Process) {
    while term.check().is_ok() && !term.is_quiescing() {
        sleep(100 * MS).await;
        let fences = &mut process.outside.lock().unwrap().fences;
        if !process.is_correct || fences.last() <= Some(&term.fence().get()) {
            fences.push(term.fence().get());
        }
    }
}

/// Starts only what these bugs need.
async fn serve(replica: Replica, bugs: &[Bug], process: Process) -> Result<Vec<Box<dyn Any>>, BoxError> {
    let (node, mut kept) = (&replica.node, Vec::<Box<dyn Any>>::new());
    if bugs.iter().any(|bug| !matches!(bug, CheckpointBeforeWork | WriteWithoutFence | JobNotIdempotent)) {
        let host = replica.storage.host::<Desk>(process.clone()).task::<Charge>();
        replica.serve_entities(node.shards("desks", SHARDS), host).await?;
    }
    if bugs.contains(&CheckpointBeforeWork) {
        let (storage, process) = (replica.storage.clone(), process.clone());
        kept.push(Box::new(
            node.election("import").lead(move |term| import(term, storage.clone(), process.clone())).await?,
        ));
    }
    if bugs.contains(&WriteWithoutFence) {
        let process = process.clone();
        kept.push(Box::new(node.election("writer").lead(move |term| write(term, process.clone())).await?));
    }
    if bugs.contains(&JobNotIdempotent) {
        let job = move |run: schedule::Run| {
            let slots = &mut process.outside.lock().unwrap().slots;
            if !process.is_correct || !slots.contains(&run.slot().unix()) {
                slots.push(run.slot().unix());
            }
            std::future::ready(Ok::<_, BoxError>(()))
        };
        kept.push(Box::new(node.schedule("job", AtLeastOnce::default()).every(5 * SECOND).run(job).await?));
    }
    Ok(kept)
}

async fn operate(desks: &Entities<Msg>, bug: Bug, is_correct: bool, number: u32) {
    let key = format!("{bug:?}");
    let until_done = async |desk: EntityRef<Msg>, message: &dyn Fn() -> Msg| {
        while desk.tell(message()).await.is_err() {
            sleep(SECOND).await;
        }
    };
    let once = |key: &str, part: u32| desks.key(key).once(format!("{number}-{part}"));
    match bug {
        StateInMemory => until_done(once(&key, 0), &|| Msg::Count).await,
        EffectBeforeCommit => {
            _ = join_all(
                [0, 1].map(async |part| until_done(once(&key, part), &|| Msg::Report(number)).await),
            )
            .await;
        }
        CallOvertakesMessage if is_correct || number.is_multiple_of(2) => {
            until_done(once(&format!("sender {}", u32::from(!is_correct) * number), 0), &|| {
                Msg::Forward(key.clone(), number)
            })
            .await;
        }
        CallOvertakesMessage => until_done(once(&key, 0), &|| Msg::Note(number)).await,
        TaskWithoutKey => until_done(once(&key, 0), &|| Msg::Charge(number)).await,
        RetryWithoutOnce => {
            until_done(if is_correct { once(&key, 0) } else { desks.key(&key) }, &|| Msg::Note(number)).await;
        }
        CheckpointBeforeWork | WriteWithoutFence | JobNotIdempotent => {}
    }
}

async fn holds(desks: &Entities<Msg>, bug: Bug, outside: &Mutex<Outside>) -> Result<bool, BoxError> {
    let read = async || call!(desks.key(format!("{bug:?}")), Msg::Read);
    let are_distinct =
        |all: Vec<i64>| !all.is_empty() && all.iter().collect::<BTreeSet<_>>().len() == all.len();
    Ok(match bug {
        StateInMemory | CallOvertakesMessage | RetryWithoutOnce => {
            read().await?.into_iter().eq((0..OPERATIONS).map(|n| n.to_string()))
        }
        EffectBeforeCommit => {
            let history = read().await?;
            outside.lock().unwrap().reports.iter().all(|report| history.starts_with(report))
        }
        TaskWithoutKey => {
            are_distinct(outside.lock().unwrap().charges.iter().map(|(number, _)| (*number).into()).collect())
        }
        CheckpointBeforeWork => {
            let imported = &outside.lock().unwrap().imported;
            imported.last().is_some_and(|last| *last + 1 == imported.len() as u64)
        }
        WriteWithoutFence => outside.lock().unwrap().fences.is_sorted(),
        JobNotIdempotent => are_distinct(outside.lock().unwrap().slots.clone()),
    })
}

async fn test(cluster: &Cluster, bugs: &'static [Bug], is_correct: bool) -> Result<(), BoxError> {
    let outside = Arc::<Mutex<Outside>>::default();
    let shared = outside.clone();
    let main = async move |replica: Replica| {
        let name = replica.node.replica().to_string();
        Box::pin(serve(
            replica,
            bugs,
            Process { is_correct, name, count: Arc::default(), outside: shared.clone() },
        ))
        .await
    };
    cluster.start(3, main).await;
    let desks = cluster.network.entities("desks", SHARDS)?;
    let work = join_all(bugs.iter().map(async |bug| {
        for number in 0..OPERATIONS {
            Box::pin(operate(&desks, *bug, is_correct, number)).await;
            sleep(SECOND).await;
        }
    }));
    cluster.with_faults(work).await;
    for bug in bugs {
        if !holds(&desks, *bug, &outside).await? {
            return Err(format!("{bug:?} has done harm").into());
        }
    }
    Ok(())
}

macro_rules! caught {
    ($($name:ident: $bug:ident,)*) => {$(
        #[test]
        #[ignore = "takes long"]
        fn $name() {
            let findings = search(SEEDS, async |cluster| test(cluster, &[$bug], false).await);
            let report = findings.failure.expect("no seed has caught it");
            assert!(report.contains(&format!("{:?} has done harm", $bug)), "{report}");
            assert!(report.contains(" s  + "), "it needs no fault: {report}");
            println!("caught by seed {:?}", findings.digests.keys().last());
        }
    )*};
}

caught! {
    a_state_in_shared_memory_is_caught: StateInMemory,
    an_effect_that_does_not_await_the_commit_is_caught: EffectBeforeCommit,
    a_call_that_overtakes_a_message_is_caught: CallOvertakesMessage,
    a_task_without_its_idempotency_key_is_caught: TaskWithoutKey,
    a_checkpoint_before_its_work_is_caught: CheckpointBeforeWork,
    a_write_without_a_fence_is_caught: WriteWithoutFence,
    a_job_that_is_not_idempotent_is_caught: JobNotIdempotent,
    a_retry_without_once_is_caught: RetryWithoutOnce,
}

#[test]
#[ignore = "takes long"]
fn the_correct_forms_raise_no_alarm() {
    run(SEEDS, async |cluster| test(cluster, &ALL, true).await);
}
