//! Hosts on which the job cannot succeed. The first host has the clock that is furthest ahead.

use super::super::stage::{MS, SECOND, Stage, leads, obeys};
use super::MINUTE;
use leasehold::{
    BoxError, Election, FencedError,
    resource::{Access, Resource},
    schedule::{
        AtLeastOnce, AtMostOnce, Committed, ExactlyOnce, Missed, Overlap, Promise, Run, Schedule, Slot,
    },
};
use std::{
    collections::BTreeSet,
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Error,
    Panic,
    Timeout,
    /// The run waits in `open`.
    Unreachable,
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    hosts: usize,
    fault: Fault,
    is_led: bool,
    interval: Duration,
    takes: Duration,
    jitter: Duration,
    overlap: Overlap,
    missed: Missed,
}

const THREE: Setup = Setup {
    hosts: 3,
    fault: Fault::Error,
    is_led: false,
    interval: MINUTE,
    takes: MS,
    jitter: Duration::from_millis(10),
    overlap: Overlap::Skip,
    missed: Missed::Skip,
};
const LED: Setup = Setup { is_led: true, fault: Fault::Unreachable, ..THREE };

/// One host's way to the database.
#[derive(Clone, Default)]
struct Database {
    is_broken: Arc<AtomicBool>,
}

impl Resource for Database {
    type Handle = ();

    async fn open(&self, _: Access) -> Result<(), FencedError> {
        self.probe().await
    }

    async fn settle(&self, _: &Access, _: u64) -> Result<(), FencedError> {
        self.probe().await
    }

    async fn probe(&self) -> Result<(), FencedError> {
        if self.is_broken.load(Relaxed) { Err(FencedError::unknown("connection refused")) } else { Ok(()) }
    }
}

#[derive(Default)]
struct Record {
    tried: BTreeSet<Slot>,
    done: BTreeSet<Slot>,
    longest_open: Duration,
}

struct Host {
    database: Database,
    election: Option<Election>,
    _schedule: Schedule,
}

struct Fleet {
    _stage: Stage,
    interval: Duration,
    hosts: Vec<Host>,
    record: Arc<Mutex<Record>>,
}

async fn job(run: &Run, setup: Setup, database: Database, record: &Mutex<Record>) -> Result<(), BoxError> {
    record.lock().unwrap().tried.insert(run.slot());
    sleep(setup.takes).await;
    match setup.fault {
        Fault::Unreachable => {
            let begun = Instant::now();
            let result = run.term().open("database", database).await;
            let mut record = record.lock().unwrap();
            record.longest_open = record.longest_open.max(begun.elapsed());
            result?;
        }
        _ if !database.is_broken.load(Relaxed) => {}
        Fault::Error => return Err("the disk is full".into()),
        Fault::Panic => panic!("the disk is full"),
        Fault::Timeout => pending().await,
    }
    record.lock().unwrap().done.insert(run.slot());
    Ok(())
}

impl Fleet {
    /// Starts the hosts, of which the first `broken` are broken. The first one leads.
    async fn start<P>(promise: P, done: fn(&Run) -> P::Done, setup: Setup, broken: usize) -> Self
    where
        P: Promise + Copy,
        P::Done: 'static,
    {
        let stage = Stage::new();
        let record = Arc::<Mutex<Record>>::default();
        let mut hosts = Vec::new();
        for number in 0..setup.hosts {
            let wall = stage.wall.apart();
            wall.set_by([40, 20, 0][number]);
            let node = stage.at(&format!("r{number}"), wall).await;

            let mut schedule = node.schedule("job", promise).every(setup.interval).jitter(setup.jitter);
            schedule = schedule.overlap(setup.overlap).missed(setup.missed);
            let mut election = None;
            if setup.is_led {
                let election = election.insert(node.election("leader").lead(obeys).await.unwrap());
                if number == 0 {
                    leads(election).await;
                }
                schedule = schedule.led_by(election);
            }
            if setup.fault == Fault::Timeout {
                schedule = schedule.at_most_for(5 * SECOND);
            }
            let database = Database { is_broken: Arc::new(AtomicBool::new(number < broken)) };
            let client = database.clone();
            let record = record.clone();
            let schedule = schedule.run(move |run| {
                let database = client.clone();
                let record = record.clone();
                async move { job(&run, setup, database, &record).await.map(|()| done(&run)) }
            });
            hosts.push(Host { database, election, _schedule: schedule.await.unwrap() });
        }
        // The counts are taken shortly before a slot.
        sleep(setup.interval * 9 / 10).await;
        Self { _stage: stage, interval: setup.interval, hosts, record }
    }

    /// Lets `slots` slots pass, and returns what has happened in that time.
    async fn pass(&self, slots: u32) -> Record {
        sleep(self.interval * slots).await;
        std::mem::take(&mut self.record.lock().unwrap())
    }

    fn mend(&self, host: usize) {
        self.hosts[host].database.is_broken.store(false, Relaxed);
    }

    fn term(&self) -> u64 {
        self.hosts.iter().find_map(|host| host.election.as_ref()?.leading()).unwrap().get()
    }
}

/// Starts a fleet for each promise in turn.
async fn with_each_promise(setup: Setup, broken: usize, check: impl AsyncFn(Fleet)) {
    check(Fleet::start(AtMostOnce, |_| (), setup, broken).await).await;
    check(Fleet::start(AtLeastOnce::default(), |_| (), setup, broken).await).await;
    check(Fleet::start(ExactlyOnce::default(), |run| Committed::new(run.id()), setup, broken).await).await;
}

async fn the_others_do_the_slots(setup: Setup) {
    with_each_promise(setup, 1, async |fleet| {
        let record = fleet.pass(30).await;
        println!("{} of 30 slots are done: {setup:?}", record.done.len());
        assert!(record.done.len() >= 28, "{} slots: {setup:?}", record.done.len());
        assert!(record.longest_open <= MINUTE + SECOND, "{:?}", record.longest_open);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_job_fails_leaves_the_slots_to_the_others() {
    for fault in [Fault::Error, Fault::Panic, Fault::Timeout] {
        the_others_do_the_slots(Setup { fault, ..THREE }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_job_waits_in_open_leaves_the_slots_to_the_others() {
    the_others_do_the_slots(Setup { fault: Fault::Unreachable, ..THREE }).await;
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_job_fails_goes_last_whatever_the_interval_and_the_jitter() {
    for setup in [Setup { interval: SECOND, ..THREE }, Setup { jitter: 10 * SECOND, ..THREE }] {
        let done = Fleet::start(AtMostOnce, |_| (), setup, 1).await.pass(30).await.done.len();
        assert!(done >= 29, "{done} slots: {setup:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_job_fails_leaves_queued_slots_to_the_others() {
    let setup = Setup { fault: Fault::Unreachable, interval: 10 * SECOND, overlap: Overlap::Queue, ..THREE };
    assert_eq!(Fleet::start(AtMostOnce, |_| (), setup, 1).await.pass(30).await.done.len(), 29);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_has_succeeded_again_does_not_wait() {
    let fleet = Fleet::start(AtMostOnce, |_| (), Setup { hosts: 1, ..THREE }, 1).await;
    fleet.pass(1).await;
    fleet.mend(0);
    fleet.pass(1).await;
    sleep(MINUTE / 10 + 100 * MS).await;
    assert_eq!(fleet.pass(0).await.done.len(), 1);
}

/// All have a failure to their name, so the one that is mended must still get a turn.
#[tokio::test(start_paused = true)]
async fn hosts_that_all_fail_try_each_slot_and_the_first_that_is_mended_takes_over() {
    with_each_promise(THREE, 3, async |fleet| {
        assert_eq!(fleet.pass(20).await.tried.len(), 20);
        fleet.mend(2);
        assert!(fleet.pass(30).await.done.len() >= 28);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_costs_no_slot_of_a_job_that_takes_nearly_its_interval() {
    for hosts in [1, 3] {
        for interval in [SECOND, 2 * SECOND, MINUTE] {
            let setup = Setup { hosts, interval, takes: interval - 80 * MS, ..THREE };
            let fleet = Fleet::start(AtMostOnce, |_| (), setup, hosts).await;
            let mut tried = fleet.pass(10).await.tried;
            (0..hosts).for_each(|host| fleet.mend(host));
            let mut record = fleet.pass(20).await;
            tried.append(&mut record.tried);
            assert_eq!(tried.len(), 30, "{setup:?}");
            assert!(record.done.len() >= 20, "{setup:?}");
        }
    }
}

/// The second attempt ends half a second before the next slot.
#[tokio::test(start_paused = true)]
async fn the_wait_costs_no_slot_of_a_lone_host_that_retries() {
    let setup = Setup { hosts: 1, interval: 15 * SECOND, takes: 6_500 * MS, ..THREE };
    let fleet = Fleet::start(AtLeastOnce::attempts(2), |_| (), setup, 1).await;
    assert!(fleet.pass(20).await.tried.len() >= 20);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_lead_moves_from_a_host_whose_runs_cannot_reach_their_database() {
    the_others_do_the_slots(LED).await;
}

/// The run has the schedule's lease, so the new leader could not begin before the run's wait has ended.
#[tokio::test(start_paused = true)]
async fn a_run_stops_waiting_for_its_database_when_the_lead_has_moved() {
    let fleet = Fleet::start(AtLeastOnce::default(), |_| (), LED, 1).await;
    sleep(LED.interval / 10 + 20 * SECOND).await;
    assert_eq!(fleet.pass(0).await.done.len(), 1);
}

/// A host learns of the fault by its own run, so each of them may lead once.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_lead_comes_to_rest_if_no_host_reaches_the_database() {
    with_each_promise(LED, 3, async |fleet| {
        fleet.pass(7).await;
        let term = fleet.term();
        let record = fleet.pass(7).await;
        assert_eq!(fleet.term(), term);
        assert!(!record.tried.is_empty() && record.longest_open <= MINUTE + SECOND);

        (0..3).for_each(|host| fleet.mend(host));
        fleet.pass(1).await;
        assert_eq!(fleet.pass(10).await.done.len(), 10);
        assert_eq!(fleet.term(), term);
    })
    .await;
}

/// The run of minute 1 fails at 2:30 and pauses the schedule, with minute 2 queued.
#[tokio::test(start_paused = true)]
async fn a_schedule_that_a_failure_has_paused_beside_a_backlog_does_not_spin() {
    let stage = Stage::new();
    // Without any latency, a loop would never let the paused clock advance.
    stage.faults.always(leasehold::store::Verb::Acquire, leasehold_testkit::Fault::Slow(MS));
    let node = stage.node("a").await;
    let schedule = super::minutely(&node, AtMostOnce).overlap(Overlap::Queue).pause_after(1);
    let job = async |_: Run| {
        sleep(90 * SECOND).await;
        Err::<(), BoxError>("broken".into())
    };
    let _schedule = schedule.run(job).await.unwrap();
    sleep(175 * SECOND).await;
    let before = stage.faults.count(leasehold::store::Verb::Acquire);
    sleep(10 * SECOND).await;
    let acquired = stage.faults.count(leasehold::store::Verb::Acquire) - before;
    assert!(acquired <= 2, "the lease was acquired {acquired} times for one skipped slot");
}

#[tokio::test(start_paused = true)]
async fn a_lone_replica_loses_no_slot_by_waiting_out_a_long_jitter() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let (tried_tx, tried) = std::sync::mpsc::channel();
    let job = move |run: Run| {
        tried_tx.send(run.slot()).unwrap();
        async {
            sleep(52 * SECOND).await;
            Err::<(), BoxError>("broken".into())
        }
    };
    let _schedule = super::minutely(&node, AtMostOnce).jitter(9 * SECOND).run(job).await.unwrap();
    sleep(20 * 60 * SECOND + 30 * SECOND).await;
    // The first run begins within its jitter, so it may overlap the second slot.
    let count = tried.try_iter().count();
    assert!(count >= 19, "{count} of 20 slots were tried");
}
