//! Starts the work of a case on its replicas, and follows who leads.

use super::{
    case::{Case, Fault, Work},
    journal::{Journal, Tokens},
    servers::Account,
    workers::{Database, Program, Tally, call_tally, key_of},
};
use crate::launch::Store;
use leasehold::{
    Election, Leader, LeaderElector, MemoryStore, Node,
    handoff::To,
    schedule::{AtLeastOnce, Run},
    shards::Layout,
    store::TokioClock,
};
use leasehold_entity::{
    Entities, Storage,
    prelude::{Network, Transport},
};
use leasehold_testkit::{process::Process, steps::PATIENCE};
use std::{
    any::Any,
    fs,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::watch;

const SECOND: Duration = Duration::from_secs(1);

/// What the replicas of a case share.
pub struct Fleet {
    case: Case,
    journal: Journal,
    store: Arc<MemoryStore>,
    /// The store and the directory of crontabs.
    files: Store,
    /// The leader of each lane. A schedule without `led_by` has none.
    leaders: Vec<watch::Receiver<Option<Leader>>>,
    _observer: Node,
    _caller: Option<Network>,
}

impl Fleet {
    pub async fn start(case: Case, journal: &Journal) -> Self {
        let id = case.id();
        let store = Arc::new(MemoryStore::new(Arc::new(TokioClock::new())));
        let observer = Node::builder(store.clone()).replica("observer").start().await.unwrap();
        let mut leaders = Vec::new();
        if case.work.has_one_leader() {
            leaders.push(observer.leaders(&id).unwrap());
        } else if case.work.lanes() > 1 {
            let layout = Layout::new(&id, case.work.lanes()).unwrap();
            for lane in 0..layout.count() {
                leaders.push(observer.leaders(layout.lease(lane).as_str()).unwrap());
            }
        }
        for (lane, leader) in leaders.iter().enumerate() {
            tokio::spawn(record_terms(lane, leader.clone(), journal.clone()));
        }

        let mut caller = None;
        if case.work == Work::Entities {
            let network = caller.insert(network(&observer).await);
            let tallies = Entities::new(network, &id, case.work.lanes()).unwrap();
            for lane in 0..case.work.lanes() {
                tokio::spawn(call_tally(tallies.key(key_of(&id, lane)), lane, journal.clone()));
            }
        }
        let journal = journal.clone();
        Self { case, journal, store, files: Store::new(), leaders, _observer: observer, _caller: caller }
    }

    /// Returns the name of each lane's leader, which is empty for a vacancy.
    pub fn leaders(&self) -> Vec<String> {
        let leaders = self.leaders.iter().map(|leader| leader.borrow().clone());
        leaders.map(|leader| leader.map(|leader| leader.replica.to_string()).unwrap_or_default()).collect()
    }

    pub fn tokens(&self) -> Tokens {
        let leaders = self.leaders.iter().map(|leader| leader.borrow().clone());
        leaders.enumerate().map(|(lane, leader)| (lane, leader.expect("a leader").fence)).collect()
    }
}

async fn record_terms(lane: usize, mut leader: watch::Receiver<Option<Leader>>, journal: Journal) {
    while leader.changed().await.is_ok() {
        if let Some(leader) = &*leader.borrow_and_update() {
            journal.on_term(lane, leader.fence);
        }
    }
}

async fn network(node: &Node) -> Network {
    Network::builder(node, Transport::in_process()).start().await.unwrap()
}

pub struct Replica<'a> {
    fleet: &'a Fleet,
    account: &'a Account<'a>,
    election: Option<Election>,
    elector: Option<Arc<LeaderElector>>,
    /// The handles that keep the work running.
    handles: Vec<Box<dyn Any>>,
}

impl<'a> Replica<'a> {
    pub const fn new(fleet: &'a Fleet, account: &'a Account<'a>) -> Self {
        Self { fleet, account, election: None, elector: None, handles: Vec::new() }
    }

    pub async fn start(&mut self) {
        let case = self.fleet.case;
        if case.work == Work::Crontab {
            return self.start_crontab().await;
        }
        let id = case.id();
        let replica = self.account.replica;
        let node = Node::builder(self.fleet.store.clone()).replica(replica).start().await.unwrap();
        self.handles.push(Box::new(node.clone()));
        let shards = node.shards(&id, case.work.lanes()).settle(SECOND);
        if case.work == Work::Entities {
            let storage = Storage::connect(&self.account.url).await.unwrap();
            let network = network(&node).await;
            let shards = Box::pin(storage.host::<Tally>(replica).serve(&network, shards)).await.unwrap();
            self.handles.push(Box::new(shards));
            self.handles.push(Box::new(network));
            return;
        }

        let program = Program {
            replica,
            case_id: id.clone(),
            db: Database::new(case.client, &self.account.url),
            is_failing: self.account.is_failing.clone(),
            journal: self.fleet.journal.clone(),
        };
        match case.work {
            Work::Election => {
                let election = node.election(&id).lead(move |term| program.clone().work(term, 0));
                self.election = Some(election.await.unwrap());
            }
            Work::Shards => {
                let shards = shards.lead(move |shard, term| program.clone().work(term, shard));
                self.handles.push(Box::new(shards.await.unwrap()));
            }
            Work::Guard => {
                let elector = Arc::new(node.election(&id).campaign().await.unwrap());
                tokio::spawn(program.run_rounds(elector.clone()));
                self.elector = Some(elector);
            }
            _ => self.start_schedule(&node, program).await,
        }
    }

    /// The replica `a` has hardly any jitter, and so goes first like one whose clock is ahead.
    fn jitter(&self) -> Duration {
        Duration::from_millis(if self.account.replica == "a" { 1 } else { 200 })
    }

    async fn start_schedule(&mut self, node: &Node, program: Program) {
        let id = self.fleet.case.id();
        let mut schedule =
            node.schedule(format!("{id}-job"), AtLeastOnce::default()).every(SECOND).jitter(self.jitter());
        if self.fleet.case.work == Work::LedSchedule {
            let elector = node.election(&id).campaign().await.unwrap();
            schedule = schedule.led_by(&elector);
            self.elector = Some(Arc::new(elector));
        }
        let schedule = schedule.run(move |run: Run| {
            let program = program.clone();
            async move { program.add_one(run.term(), Some(run.slot().to_string())).await }
        });
        self.handles.push(Box::new(schedule.await.unwrap()));
    }

    async fn start_crontab(&mut self) {
        let Fleet { case, journal, files, .. } = self.fleet;
        let replica = self.account.replica;
        let full_disk = files.path(&format!("{replica}.full"));
        let script = format!(
            "if test -e {replica}.full; then echo the disk is full >&2; exit 1; fi
             number=$(\"$PSQL\" \"$URL\" -XAtq -c \"WITH added AS (UPDATE progress SET last = last + 1
                 WHERE lane = '{}/0' RETURNING *) INSERT INTO entry TABLE added RETURNING number\") || exit
             echo $number $LEASEHOLD_SLOT",
            case.id()
        );
        fs::write(files.path(&format!("{replica}.sh")), script).unwrap();
        let jitter = self.jitter().as_millis();
        // The hosts must have the same line, or the one that starts first would stand by.
        let options = format!("--jitter {jitter}ms --at-most-for 10s --attempts 5");
        let crontab = format!("# leasehold: job {options}\n@every 2s . ./$LEASEHOLD_REPLICA.sh\n");
        fs::write(files.path(replica), crontab).unwrap();
        let mut command = files.leasehold(["crontab", replica]);
        command.env("PSQL", self.account.psql().await).env("URL", &self.account.url);
        command.env("PGCONNECT_TIMEOUT", "3").env("LEASEHOLD_REPLICA", replica).env("TMPDIR", files.path(""));
        let process = Process::spawn(&mut command).unwrap();

        let (mut stdout, records) = (process.stdout(), journal.clone());
        tokio::spawn(async move {
            while let Some(line) = stdout.next_line().await {
                let (number, slot) = line.trim().split_once(' ').unwrap();
                records.on_record(replica, 0, number.parse().unwrap(), Some(slot.to_owned()));
            }
        });
        // Only the job knows the cause, and its standard error goes to the host's log.
        let (mut stderr, log) = (process.stderr(), journal.clone());
        tokio::spawn(async move {
            while let Some(line) = stderr.next_line().await {
                log.log(format!("WARN {replica}: {line}"));
            }
        });
        if case.fault == Fault::FailingJob {
            let is_failing = self.account.is_failing.clone();
            tokio::spawn(async move {
                loop {
                    let _ = if is_failing.load(Relaxed) {
                        fs::write(&full_disk, "")
                    } else {
                        fs::remove_file(&full_disk)
                    };
                    tokio::time::sleep(SECOND / 10).await;
                }
            });
        }
        self.handles.push(Box::new(process));
    }

    /// Hands the lead of an election to the other replica, as a deploy does. Other work moves by itself.
    pub async fn hand_over(&self) {
        let of_elector = self.elector.as_ref().map(|elector| -> &Election { elector });
        let Some(election) = self.election.as_ref().or(of_elector) else { return };
        let token = election.leading();
        // The other replica may not have announced itself yet.
        leasehold_testkit::steps::eventually("the lead is handed over", async || {
            let _ = election.hand_off(To::Anyone, PATIENCE, "a deploy").await;
            election.leading() != token
        })
        .await;
    }
}
