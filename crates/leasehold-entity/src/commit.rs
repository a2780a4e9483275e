//! Batches the database requests of one process. All its terms (the periods in which it holds a lease) share
//! one stream of commits, and one of reads.
//!
//! Each stream has one batch in flight. There is no batching delay: the next batch is made of the requests
//! that arrived in the meantime.
//!
//! This layer treats shards and keys as opaque names. A term writes through an [`Owner`], which reserves
//! [memory](budget) for a [`change`] (the writes of one handler run or checkpoint save) and submits it. The
//! [`queue`] chooses the changes of the next batch, within a [`limit`]. The [`batcher`] commits them and
//! reports each outcome, and [`destinations`] wakes the receivers of their messages.
//!
//! The [`reader`] batches reads with a queue of its own. The batcher, the reader and the jobs of [`upkeep`]
//! report their failures to [`health`].

mod batcher;
pub(crate) mod budget;
mod change;
mod destinations;
pub(crate) mod failure_log;
pub(crate) mod health;
pub(crate) mod limit;
mod owner;
mod queue;
mod reader;
pub(crate) mod upkeep;

pub(crate) use change::{Lineage, Rejection, RowChange, Writes};
pub(crate) use destinations::Receiver;
pub(crate) use owner::{Owner, ShardHandles, new_sequence};

use crate::database::{Database, Swept};
use budget::MemoryBudget;
use change::Change;
use destinations::{Destinations, count_backlogs};
use health::Health;
use reader::ReadRequest;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;

/// The memory budget for all uncommitted changes. It holds four full batches of 4 MiB (1,024 changes of 4 KiB
/// each). A single [`budget::Party`] may use half of it, so it can fill one batch while another is in flight.
const UNCOMMITTED_BYTES: usize = 16 << 20;

/// The class of a key's work, for fair scheduling. Queues serve the classes in rotation, so that a backlog in
/// one class does not delay the others.
///
/// Stored work is either announced by its sender, found by the periodic search of the database, or left over
/// after a key has handled one page of its due rows.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum WorkClass {
    /// A caller waits for the work. A term's own bookkeeping, such as claiming its rows, and checkpoint saves
    /// count as calls too.
    Call,
    /// Work that a local commit or a notification from another replica has announced.
    Announced,
    /// Messages that the search has found, or that are left over.
    Mailbox,
    /// A due timer that the search has found.
    Timer,
    /// A due alarm that the search has found, or that is left over.
    Alarm,
}

impl WorkClass {
    const fn name(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Announced => "announced",
            Self::Mailbox => "mailbox",
            Self::Timer => "timer",
            Self::Alarm => "alarm",
        }
    }
}

/// A database, and the tasks that use it. They end when this is dropped.
pub(crate) struct Backend {
    pub(crate) database: Arc<dyn Database>,
    pub(crate) health: Arc<Health>,
    pub(crate) destinations: Destinations,
    /// Bounds the memory of the changes that wait for their commit.
    uncommitted: Arc<MemoryBudget>,
    changes: UnboundedSender<Change>,
    read_requests: UnboundedSender<ReadRequest>,
}

impl Backend {
    /// Starts the tasks that serve commits and reads, on the current runtime.
    pub(crate) fn start(database: Arc<dyn Database>) -> Arc<Self> {
        let health = Health::start();
        Arc::new(Self {
            read_requests: reader::start(database.clone(), &health),
            changes: batcher::start(database.clone(), &health),
            uncommitted: MemoryBudget::new(UNCOMMITTED_BYTES),
            destinations: Destinations::default(),
            database,
            health,
        })
    }

    /// Starts the background jobs: deleting expired receipts and history entries, and counting waiting
    /// messages.
    pub(crate) fn start_upkeep(self: &Arc<Self>) {
        let sweeps =
            [("the sweep of receipts", Swept::Receipts), ("the sweep of histories", Swept::Histories)];
        for (name, swept) in sweeps {
            let weak = Arc::downgrade(self);
            self.health.supervise(name, move |check| upkeep::sweep(weak.clone(), swept, check));
        }
        let weak = Arc::downgrade(self);
        self.health.supervise("the count of messages", move |_| count_backlogs(weak.clone()));
    }

    /// Uses up the budget of uncommitted changes until the result is dropped, for the test cluster.
    /// Meanwhile, each [`budget::Party`] can reserve memory for only one small change at a time.
    pub(crate) fn exhaust_budget(&self) -> budget::Reservation {
        self.uncommitted.charge(budget::Party::new(budget::NO_OWNER, WorkClass::Call, 0), UNCOMMITTED_BYTES)
    }
}
