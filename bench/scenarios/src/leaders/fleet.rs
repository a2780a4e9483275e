//! The replicas of one run, as an operator starts, stops and loses them.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold::{MemoryStore, Node};
use tokio::time::{Instant, sleep};

use super::record::Record;
use super::tree::Root;
use super::worker::{Program, Source, WarmUpFault, Workload};
use crate::link::LinkState;
use crate::process::Process;
use crate::report::Figure;
use crate::scenario::{MS, SECOND};

/// By default, a member of a group counts as new for this time.
pub(super) const SETTLE: Duration = Duration::from_secs(30);
const STOP_WITHIN: Duration = Duration::from_secs(20);
/// A run goes on for this time after its event, which covers an expiry and the slowest start.
const AFTERMATH: Duration = Duration::from_secs(25);
const NAME: &str = "feed";

#[derive(Debug, Clone, Copy)]
pub(super) enum Layout {
    Election,
    Shards {
        count: u32,
        replicas: u32,
    },
    /// An election of [`Root`].
    TreeWithStuckChild,
}

impl Layout {
    pub(super) fn replicas(self) -> u32 {
        if let Self::Shards { replicas, .. } = self { replicas } else { 4 }
    }

    fn leases(self) -> u32 {
        if let Self::Shards { count, .. } = self { count } else { 1 }
    }

    /// Runs the program on the node, and returns the handle that keeps it running.
    async fn lead(self, node: &Node, program: Program) -> Result<Box<dyn Any>> {
        let warming = program.clone();
        Ok(match self {
            Self::Election => {
                let mut election = node.election(NAME);
                if program.workload.has_warm_up() {
                    election = election.warm_up(move || warming.clone().warm_up());
                    election = election.keep_warm(program.workload.keeps_warm);
                }
                Box::new(election.lead(move |term| program.clone().work(0, term)).await?)
            }
            Self::Shards { count, .. } => {
                let mut group = node.shards(NAME, count);
                if program.workload.has_warm_up() {
                    group = group.warm_up(move |_| warming.clone().warm_up());
                    group = group.keep_warm(program.workload.keeps_warm);
                }
                Box::new(group.lead(move |shard, term| program.clone().work(shard, term)).await?)
            }
            Self::TreeWithStuckChild => {
                Box::new(node.election(NAME).lead_actor(move |_| (Root, program.clone())).await?)
            }
        })
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Election => f.write_str("election"),
            Self::Shards { count, replicas } => write!(f, "shards-{count}-on-{replicas}"),
            Self::TreeWithStuckChild => f.write_str("tree-with-stuck-child"),
        }
    }
}

struct Replica {
    process: Process,
    program: Program,
    _handle: Box<dyn Any>,
}

pub(super) struct Fleet {
    pub(super) layout: Layout,
    pub(super) workload: Workload,
    store: MemoryStore,
    source: Source,
    record: Record,
    running: RefCell<BTreeMap<u32, Replica>>,
}

impl Fleet {
    /// Returns when the fleet is at rest. The figures count from then.
    pub(super) async fn start(layout: Layout, workload: Workload, phase: Duration) -> Result<Self> {
        let share = layout.leases().div_ceil(layout.replicas());
        let fleet = Self {
            layout,
            workload,
            store: MemoryStore::default(),
            source: Source::new(if workload.shares_source { share } else { u32::MAX }),
            record: Record::new(layout.leases()),
            running: RefCell::default(),
        };
        for number in 0..layout.replicas() {
            fleet.add(number).await?;
            sleep(30 * MS).await;
        }
        let began = Instant::now();
        sleep(SETTLE + 2 * SECOND).await;
        while !fleet.record.is_at_rest(share) || fleet.is_loading() {
            ensure!(began.elapsed() < 10 * SETTLE, "the new fleet does not come to rest");
            sleep(SECOND).await;
        }
        sleep(phase).await;
        fleet.record.reset();
        Ok(fleet)
    }

    pub(super) async fn add(&self, number: u32) -> Result<()> {
        let process = Process::start(&self.store, &format!("r{number}")).await?;
        let program = Program::new(number, self.workload, self.source.clone(), self.record.clone());
        let handle = self.layout.lead(&process.node, program.clone()).await?;
        self.running.borrow_mut().insert(number, Replica { process, program, _handle: handle });
        Ok(())
    }

    fn is_loading(&self) -> bool {
        self.workload.keeps_warm && self.running.borrow().values().any(|replica| replica.program.is_loading())
    }

    /// Waits until a replica that keeps warm has no running warm-up, as its readiness probe would. This asks the
    /// program, because 0.1.10 does not say when it has warmed up.
    pub(super) async fn until_warm(&self, number: u32) {
        while self.workload.keeps_warm && self.running.borrow()[&number].program.is_loading() {
            sleep(250 * MS).await;
        }
    }

    /// Shuts a replica down, and then ends its process.
    pub(super) async fn stop(&self, number: u32) {
        let node = self.running.borrow()[&number].process.node.clone();
        let began = Instant::now();
        let result = node.shutdown(STOP_WITHIN).await;
        self.record.on_stopped(result, began.elapsed());
        self.kill(number);
    }

    pub(super) fn kill(&self, number: u32) {
        self.running.borrow_mut().remove(&number).expect("the replica runs").process.kill();
    }

    pub(super) fn break_warm_ups(&self, number: u32, fault: WarmUpFault) {
        self.running.borrow()[&number].program.break_warm_ups(fault);
    }

    pub(super) fn set_links(&self, state: LinkState) {
        for replica in self.running.borrow().values() {
            replica.process.set_link(state);
        }
    }

    pub(super) async fn finish(self) -> Result<Vec<Figure>> {
        if !self.running.borrow().is_empty() {
            sleep(AFTERMATH).await;
            self.record.close_gaps();
        }
        self.record.figures()
    }
}
